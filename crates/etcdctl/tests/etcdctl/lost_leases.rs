//! What `lock` and `lease keep-alive` do when their lease is lost. These tests have a member in
//! their own process.

#![cfg(unix)]

use std::os::unix::process::CommandExt as _;
use std::process::Command;

use rustix::process::{Pid, kill_process_group};
use testkit::etcd::embedded::{Endpoints as _, TestCluster};
use testkit::process::{End, Process, Signal, signal_id};

use crate::mock::at;

/// A job prints this when its traps are set.
const STARTED: &str = r#"echo "started ${ETCD_LOCK_KEY#*/} $$ $PPID" >&2"#;
const IDLE: &str = "while :; do sleep 0.1; done";
/// For a test that waits for the lease to expire. A job's deadline is set before the job starts and
/// never moves closer, so the TTL must also cover the start on a machine that stalls.
const SHORT_TTL: &str = "--ttl=10";

/// etcdctl with a job that has started.
struct LockHolder {
    etcdctl: Process,
    lease: String,
    job: u32,
    supervisor_pid: u32,
}

impl LockHolder {
    fn start(endpoint: &str, arguments: &[&str], job: &str) -> Self {
        let mut command = Command::new(env!("CARGO_BIN_EXE_etcdctl"));
        command.args(["--endpoints", endpoint, "--dial-timeout=60s", "lock"]).args(arguments);
        command.args(["--", "sh", "-c", job]).process_group(0);
        let mut etcdctl = Process::spawn(&mut command).expect("etcdctl runs");
        let line = etcdctl.read_until("the start of the job", |line| line.starts_with("started "));
        let Some(line) = testkit::must(line) else {
            panic!("the job has not started:\n{}", etcdctl.log())
        };
        let args: Vec<&str> = line.split(' ').collect();
        let lease = args[1].to_owned();
        let job = args[2].parse().expect("a PID");
        let supervisor_pid = args[3].parse().expect("a PID");
        Self { etcdctl, lease, job, supervisor_pid }
    }

    /// Waits for the end of standard error, which all processes of the job keep open.
    fn finish(mut self) -> End {
        self.etcdctl.finish().expect("all processes end")
    }

    fn expect_expiry(self) -> End {
        let end = self.finish();
        assert_eq!(end.code(), 1, "{}", end.log());
        assert!(end.log().contains("Error: session expired"), "{}", end.log());
        end
    }
}

/// A job that ignores SIGTERM. On Linux it has a child, an orphan, and an orphan in another
/// session.
fn sigterm_ignoring_job() -> String {
    let others =
        if platform::is_linux() { "sleep 600 & (sleep 600 &); (setsid sleep 600 &);" } else { "" };
    format!("trap '' TERM HUP; {others} {STARTED}; exec sleep 600")
}

#[test]
fn a_job_whose_lease_is_revoked_gets_sigterm_and_then_sigkill() {
    let cluster = TestCluster::start(1).expect("a cluster");
    let endpoint = cluster.endpoint(0);
    let handles_sigterm = LockHolder::start(
        &endpoint,
        &["a"],
        &format!("trap 'echo asked >&2' TERM; {STARTED}; {IDLE}"),
    );
    let ignores_sigterm = LockHolder::start(&endpoint, &["b"], &sigterm_ignoring_job());
    for holder in [&handles_sigterm, &ignores_sigterm] {
        assert_eq!(at(&[&endpoint], &format!("lease revoke {}", holder.lease)).code, 0);
    }
    assert!(handles_sigterm.expect_expiry().lines.iter().any(|line| line == "asked"));
    ignores_sigterm.expect_expiry();
}

#[test]
fn a_waiter_that_loses_its_key_fails_with_the_message_of_its_command() {
    let cluster = TestCluster::start(1).expect("a cluster");
    let endpoint = cluster.endpoint(0);
    for (line, message) in [
        ("lock a", "Error: mutex: session is expired\n"),
        ("elect a me", "Error: elect: session expired\n"),
    ] {
        assert_eq!(at(&[&endpoint], "put a/holder v").code, 0);
        let run = std::thread::scope(|scope| {
            let waiter = scope.spawn(|| at(&[&endpoint], line));
            testkit::eventually("the waiter's key", || {
                let keys = at(&[&endpoint], "get a/ --prefix --keys-only").stdout;
                keys.matches("a/").count() == 2
            });
            assert_eq!(at(&[&endpoint], "del a/ --prefix").code, 0);
            waiter.join().expect("the waiter ends")
        });
        assert_eq!(run.code, 1, "{}", run.stderr);
        assert!(run.stderr.ends_with(message), "{}", run.stderr);
    }
}

#[test]
fn a_job_ends_when_the_cluster_is_gone() {
    let mut cluster = TestCluster::start(1).expect("a cluster");
    let holder =
        LockHolder::start(&cluster.endpoint(0), &["a", SHORT_TTL], &sigterm_ignoring_job());
    cluster.stop(0);
    holder.expect_expiry();
}

#[test]
fn a_job_ends_while_etcdctl_is_stopped() {
    let cluster = TestCluster::start(1).expect("a cluster");
    let holder =
        LockHolder::start(&cluster.endpoint(0), &["a", SHORT_TTL], &sigterm_ignoring_job());
    holder.etcdctl.signal(Signal::STOP).expect("a signal");
    testkit::eventually("the end of the job", || signal_id(holder.job, Signal::CONT).err());
    holder.etcdctl.signal(Signal::CONT).expect("a signal");
    holder.expect_expiry();
}

#[test]
fn no_process_of_a_job_is_left_whichever_process_is_killed() {
    let cluster = TestCluster::start(1).expect("a cluster");
    let start = |name| {
        LockHolder::start(&cluster.endpoint(0), &[name, "--ttl=600"], &sigterm_ignoring_job())
    };
    let [killed, whole_group, crashed] = ["a", "b", "c"].map(start);
    killed.etcdctl.signal(Signal::KILL).expect("a signal");
    signal_id(crashed.job, Signal::KILL).expect("a signal");
    // The supervisor leaves etcdctl's process group just after it has started the job.
    let pid = |id: u32| Pid::from_raw(id.cast_signed()).expect("a PID");
    let group = pid(whole_group.etcdctl.pid());
    testkit::eventually("the supervisor to leave the group", || {
        rustix::process::getpgid(Some(pid(whole_group.supervisor_pid))) != Ok(group)
    });
    kill_process_group(group, Signal::KILL).expect("a signal");
    if platform::is_linux() {
        let unsupervised = start("d");
        signal_id(unsupervised.supervisor_pid, Signal::KILL).expect("a signal");
        assert_eq!(unsupervised.finish().code(), 1);
    }
    killed.finish();
    whole_group.finish();
    assert_eq!(crashed.finish().log().lines().last(), Some("Error: signal: killed"));
}

#[test]
fn a_job_that_exits_keeps_its_exit_code_and_its_daemon() {
    let cluster = TestCluster::start(1).expect("a cluster");
    // The daemon prints a line once the supervisor has exited.
    let daemon = "(while kill -0 $PPID 2>/dev/null; do sleep 0.1; done; echo alive)";
    let job = format!("{STARTED}; {daemon} & exit 7");
    let end = LockHolder::start(&cluster.endpoint(0), &["a", "--ttl=600"], &job).finish();
    assert_eq!(end.code(), 7);
    assert_eq!(end.stdout, "alive\n");
}

#[test]
fn keep_running_lets_a_job_outlive_its_lease() {
    let cluster = TestCluster::start(1).expect("a cluster");
    let endpoint = cluster.endpoint(0);
    let job = format!("trap 'exit 0' USR1; {STARTED}; {IDLE}");
    let holder = LockHolder::start(&endpoint, &["a", SHORT_TTL, "--keep-running"], &job);
    holder.etcdctl.signal(Signal::STOP).expect("a signal");
    assert_eq!(at(&[&endpoint], "lock a --ttl=600 true").code, 0);
    holder.etcdctl.signal(Signal::CONT).expect("a signal");
    signal_id(holder.job, Signal::USR1).expect("the job runs");
    let end = holder.finish();
    assert_eq!(end.code(), 0, "{}", end.log());
}

#[test]
fn keep_alive_fails_when_the_lease_is_gone() {
    let cluster = TestCluster::start(1).expect("a cluster");
    let endpoint = cluster.endpoint(0);
    for (format, stdout) in
        [("simple", "lease 0000000000000077 expired or revoked.\n"), ("json", "")]
    {
        let run = at(&[&endpoint], &format!("lease keep-alive 77 --dial-timeout=60s -w {format}"));
        assert_eq!((run.code, run.stdout.as_str()), (1, stdout));
        assert!(run.stderr.contains("is no longer kept alive"), "{run:?}");
    }
}

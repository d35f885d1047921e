//! What `lock` and `lease keep-alive` do when their lease is lost. These tests have a member in their own process.

#![cfg(unix)]

use std::process::Command;

use testkit::etcd::embedded::{self, Cluster};
use testkit::process::Process;

use crate::mock::at;

#[test]
fn a_job_whose_lease_is_lost_is_asked_to_end_and_then_killed() {
    const STARTED: &str = r#"echo "started $ETCD_LOCK_KEY" >&2"#;
    let cluster = Cluster::start("lost-lock", 1, &embedded::config());
    let endpoint = cluster.endpoint(0);
    // The first job only reports SIGTERM. The child of the second ignores it, and outlives its parent.
    let mut jobs =
        vec![(format!("trap 'echo asked >&2' TERM; {STARTED}; while :; do sleep 0.1; done"), true)];
    if platform::is_linux() {
        jobs.push((format!("(trap '' TERM; {STARTED}; exec sleep 600); true"), false));
    }
    for (job, reports) in jobs {
        let mut command = Command::new(env!("CARGO_BIN_EXE_etcdctl"));
        command.args(["--endpoints", &endpoint, "lock", "nightly", "--", "sh", "-c", &job]);
        let mut holder = Process::spawn(&mut command).expect("etcdctl runs");
        let line = holder.wait_for_line(|line| line.starts_with("started ")).expect("no hang");
        let lease = line.and_then(|line| line.strip_prefix("started nightly/")).expect("the key");
        assert_eq!(at(&[&endpoint], &format!("lease revoke {lease}")).code, 0);

        // This waits for the end of standard error, which all processes of the job keep open.
        let end = holder.finish().expect("all processes end");
        assert_eq!(end.code(), 1, "{}", end.log());
        assert!(end.log().contains("Error: session expired"), "{}", end.log());
        assert_eq!(end.lines.iter().any(|line| line == "asked"), reports, "{}", end.log());
    }
}

#[test]
fn keep_alive_fails_when_the_lease_is_gone() {
    let cluster = Cluster::start("lost-lease", 1, &embedded::config());
    let endpoint = cluster.endpoint(0);
    for (format, stdout) in
        [("simple", "lease 0000000000000077 expired or revoked.\n"), ("json", "")]
    {
        let run = at(&[&endpoint], &format!("lease keep-alive 77 -w {format}"));
        assert_eq!((run.code, run.stdout.as_str()), (1, stdout));
        assert!(run.stderr.contains("is no longer kept alive"), "{run:?}");
    }
}

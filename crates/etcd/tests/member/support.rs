//! Clusters and signals whose effects do not depend on the speed of the machine.

use std::process::Command;
use std::{fs, panic, thread};

use api::etcdserverpb as pb;
use pb::AlarmType;
use pb::alarm_request::AlarmAction;
use testkit::etcd::{Client, Cluster, Launch, Server};
use testkit::process::{self, Signal};
use testkit::{PATIENCE, Scratch, eventually, http};

/// Lets the membership change at once. By default, the members must have been connected for five
/// seconds.
pub(crate) const NO_HEALTH_CHECK: &str = "--strict-reconfig-check=false";

/// Keeps a leader in its role on a machine that slows it down.
pub(crate) const NO_SLOW_TRANSFER: &str = "--slow-leader-transfer=false";

/// The flags of a member that waits as long as possible before an election, and gives its requests
/// as much time.
pub(crate) const NO_ELECTIONS: [&str; 3] =
    ["--election-timeout=50000", "--initial-election-tick-advance=false", NO_SLOW_TRANSFER];

/// Starts a cluster in which only member 0 has the usual election timeout, so that it leads.
pub(crate) fn led_by_first(name: &str, size: usize, flags: &[&'static str]) -> Cluster {
    let mut cluster = Cluster::start(name, 0, &[&NO_ELECTIONS, flags].concat());
    cluster.start_together(0..size, |cluster, number| {
        let launch = cluster.launch(number, size, "new");
        if number == 0 { launch.flags(&["--election-timeout=1000"]) } else { launch }
    });
    cluster
}

/// Starts a cluster for a test that counts on one leader. With the defaults, a second's stall of a
/// member causes an election. Here all members have [`NO_ELECTIONS`], but do not wait that long for
/// their first leader. Leases and some retries of the members grow with the election timeout.
pub(crate) fn with_one_leader(name: &str, size: usize, flags: &[&'static str]) -> Cluster {
    let mut cluster = led_by_first(name, size, flags);
    cluster.make_leader(1);
    cluster.stop(0);
    cluster.restart(0);
    cluster
}

/// Adds the member `number` through the member `via`.
pub(crate) fn add_member(
    cluster: &Cluster,
    via: usize,
    number: usize,
    is_learner: bool,
) -> pb::MemberAddResponse {
    let request = pb::MemberAddRequest { peer_urls: vec![cluster.peer_url(number)], is_learner };
    cluster.change(via, "Cluster/MemberAdd", &request)
}

/// Adds a learner through a member, and returns its ID when it may start.
pub(crate) fn add_learner(cluster: &Cluster, via: usize, number: usize) -> u64 {
    let id = add_member(cluster, via, number, true).member.expect("the new member").id;
    wait_until_known(cluster, id);
    id
}

/// Waits until all running members know a new one, which may query any of them when it starts.
pub(crate) fn wait_until_known(cluster: &Cluster, id: u64) {
    for number in cluster.running() {
        let address = cluster.host.address(cluster.place(number).peer_port());
        eventually(&format!("member {number} to know of {id:x}"), || {
            http(&address, "GET /members").1.contains(&format!(r#""id":{id},"#))
        });
    }
}

/// Stops a server with SIGSTOP. Its threads go on until the kernel has delivered the signal, so
/// this waits for all of them.
pub(crate) fn freeze(server: &Server) {
    server.send(Signal::STOP);
    let is_stopped = |task: fs::DirEntry| {
        let status = fs::read_to_string(task.path().join("status"));
        status.is_ok_and(|status| status.contains("State:\tT"))
    };
    eventually("all threads to stop", || {
        let tasks = fs::read_dir(format!("/proc/{}/task", server.pid())).expect("the server lives");
        tasks.flatten().all(is_stopped)
    });
}

#[track_caller]
pub(crate) fn compact(client: &Client, revision: i64, physical: bool) {
    let request = pb::CompactionRequest { revision, physical };
    client.call::<pb::CompactionResponse>("KV/Compact", &request).expect("a compaction");
}

#[track_caller]
pub(crate) fn change_alarm(client: &Client, action: AlarmAction, member_id: u64, alarm: AlarmType) {
    let request = pb::AlarmRequest { action: action.into(), member_id, alarm: alarm.into() };
    client.call::<pb::AlarmResponse>("Maintenance/Alarm", &request).expect("a change of an alarm");
}

/// Writes `etcd.yml` with these lines, and returns the command line of a member that reads it.
pub(crate) fn configure(scratch: &Scratch, lines: &str) -> Launch {
    let urls = "listen-client-urls: http://127.0.0.1:0\nlisten-peer-urls: http://127.0.0.1:0";
    fs::write(scratch.join("etcd.yml"), format!("{urls}\n{lines}\n")).expect("a file");
    Launch::bare(scratch.path()).flags(&["--config-file=etcd.yml"])
}

#[track_caller]
pub(crate) fn assert_contains(text: &str, part: &str) {
    assert!(text.contains(part), "{part:?} is not in:\n{text}");
}

/// Whether a command works on this machine.
pub(crate) fn works(command: &mut Command) -> bool {
    process::succeed(command, PATIENCE).is_ok()
}

/// Runs a test whose calls of an embedded member have no timeout of their own.
pub(crate) fn with_timeout(what: &str, test: impl FnOnce() + Send + 'static) {
    let thread = thread::spawn(test);
    eventually(what, || thread.is_finished());
    thread.join().unwrap_or_else(|reason| panic::resume_unwind(reason));
}

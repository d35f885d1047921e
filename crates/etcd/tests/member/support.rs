//! What the tests share: RPCs, commands, and clusters and signals whose effects do not depend on
//! the speed of the machine.

use std::fmt::Debug;
use std::path::Path;
use std::process::Command;
use std::{fs, panic, thread};

use api::etcdserverpb as pb;
use pb::AlarmType;
use pb::alarm_request::AlarmAction;
use rustix::fs::{CWD, Mode, mkfifoat};
use testkit::etcd::{Authority, Client, Cluster, Failure, Launch, Server, with};
use testkit::process::{self, Signal};
use testkit::{PATIENCE, Scratch, eventually, http, must};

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

/// Starts these members of a cluster of three together, as they were started first.
pub(crate) fn start_all(cluster: &mut Cluster, numbers: &[usize]) {
    cluster.start_together(numbers.to_vec(), |cluster, number| cluster.launch(number, 3, "new"));
}

pub(crate) fn kill_all(cluster: &mut Cluster, numbers: impl IntoIterator<Item = usize>) {
    numbers.into_iter().for_each(|number| drop(cluster.take(number).kill()));
}

/// Kills a member, and deletes its data.
pub(crate) fn empty(cluster: &mut Cluster, number: usize) {
    cluster.take(number).kill();
    fs::remove_dir_all(cluster.data(number)).expect("emptied");
}

/// Writes one key through each running member: this prefix, and the member's number.
pub(crate) fn put_through_each(cluster: &Cluster, prefix: &str) {
    for number in cluster.running() {
        cluster.put(number, &format!("{prefix}{number}"));
    }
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

pub(crate) fn promote_member(cluster: &Cluster, via: usize, id: u64) -> pb::MemberPromoteResponse {
    cluster.change(via, "Cluster/MemberPromote", &pb::MemberPromoteRequest { id })
}

pub(crate) fn remove_member(cluster: &Cluster, via: usize, id: u64) -> pb::MemberRemoveResponse {
    cluster.change(via, "Cluster/MemberRemove", &pb::MemberRemoveRequest { id })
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

pub(crate) fn try_promote(client: &Client, id: u64) -> Result<pb::MemberPromoteResponse, Failure> {
    client.call("Cluster/MemberPromote", &pb::MemberPromoteRequest { id })
}

pub(crate) fn try_remove(client: &Client, id: u64) -> Result<pb::MemberRemoveResponse, Failure> {
    client.call("Cluster/MemberRemove", &pb::MemberRemoveRequest { id })
}

pub(crate) fn members(client: &Client, linearizable: bool) -> Result<Vec<pb::Member>, Failure> {
    let list = client.call("Cluster/MemberList", &pb::MemberListRequest { linearizable });
    list.map(|list: pb::MemberListResponse| list.members)
}

/// Returns the ID of the lease, which the member chooses if `id` is 0.
pub(crate) fn grant(client: &Client, id: i64, ttl: i64) -> Result<i64, Failure> {
    let granted = client.call("Lease/LeaseGrant", &pb::LeaseGrantRequest { id, ttl });
    granted.map(|lease: pb::LeaseGrantResponse| lease.id)
}

pub(crate) fn defragment(client: &Client) -> Result<pb::DefragmentResponse, Failure> {
    client.call("Maintenance/Defragment", &pb::DefragmentRequest {})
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

/// Makes a member serve its clients with TLS, on any port.
pub(crate) fn with_client_tls(launch: Launch, authority: &Authority) -> Launch {
    with(launch, &authority.flags("")).flags(&["--listen-client-urls=https://127.0.0.1:0"])
}

pub(crate) fn make_pipe(path: &Path) {
    mkfifoat(CWD, path, Mode::RUSR | Mode::WUSR).expect("a named pipe");
}

#[track_caller]
pub(crate) fn assert_unavailable(result: Result<impl Debug, Failure>, reason: &str) {
    let is_refused = matches!(&result, Err(Failure::Status(14, text)) if text.contains(reason));
    assert!(is_refused, "{result:?} is no refusal for {reason:?}");
}

#[track_caller]
pub(crate) fn assert_contains(text: &str, part: &str) {
    assert!(text.contains(part), "{part:?} is not in:\n{text}");
}

/// Runs a command that must succeed, and returns its standard output.
#[track_caller]
pub(crate) fn succeed(command: &mut Command) -> String {
    must(process::succeed(command, PATIENCE))
}

/// Runs a command, and returns its exit code and all that it has printed.
#[track_caller]
pub(crate) fn code_and_text(command: &mut Command) -> (i32, String) {
    let output = process::output_of(command);
    (output.code, String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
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

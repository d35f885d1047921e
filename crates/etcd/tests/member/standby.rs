//! Tests of `--standby` and `etcdctl standby`. `tests/kube` has those with a distant site,
//! Kubernetes and etcd voters.

mod moving;
mod serving;
mod takeover;
mod unhealthy;

use std::ops::Range;
use std::process::{Command, Stdio};

use api::etcdserverpb as pb;
use testkit::etcd::{Client, Cluster, Launch, Stream};
use testkit::process::{Output, output_of};
use testkit::{PATIENCE, eventually, kv};

use crate::support::{assert_contains, wait_until_known};

const FLAGS: [&str; 3] = ["--max-learners=4", "--strict-reconfig-check=false", "--bcrypt-cost=4"];

/// The tests look for no finding that needs a long observation.
const DOCTOR: &str = "doctor --observe=1s";
/// For a command that waits out its timeout for a member that is down.
const SHORT_TIMEOUT: &str = "--command-timeout=10s";

/// A cluster whose first members vote, and whose others are standbys.
fn sites(name: &str, voters: usize, standbys: usize, flags: &[&'static str]) -> Cluster {
    let mut cluster = Cluster::start(name, voters, &[&FLAGS, flags].concat());
    cluster.put(0, "first");
    for number in voters..voters + standbys {
        add_learner(&cluster, number);
        cluster.insert(number, standby(&cluster, number).start());
    }
    cluster
}

/// Returns the new member's ID.
pub(crate) fn add_learner(cluster: &Cluster, number: usize) -> u64 {
    let request =
        pb::MemberAddRequest { peer_urls: vec![cluster.peer_url(number)], is_learner: true };
    let add = || cluster.server(0).client().call("Cluster/MemberAdd", &request).ok();
    let added: pb::MemberAddResponse = eventually("room for a learner", add);
    let id = added.member.expect("the member").id;
    wait_until_known(cluster, id);
    id
}

/// The command line of a standby, which is the same at each startup.
pub(crate) fn standby(cluster: &Cluster, number: usize) -> Launch {
    cluster.launch(number, number + 1, "existing").flags(&["--standby"])
}

pub(crate) fn etcdctl(cluster: &Cluster, members: Range<usize>, line: &str) -> Command {
    let endpoints: Vec<String> = members.map(|number| cluster.endpoint(number)).collect();
    let mut command = Command::new(testkit::program("etcdctl"));
    command.env_clear().stdin(Stdio::null()).args(["--endpoints", &endpoints.join(",")]);
    command.args(["--command-timeout=30s", "--dial-timeout=30s"]).args(line.split(' '));
    command
}

/// Runs a command, and returns what it has printed: as an error if it has failed.
fn run(cluster: &Cluster, members: Range<usize>, line: &str) -> Result<String, String> {
    outcome(output_of(&mut etcdctl(cluster, members, line)))
}

fn outcome(output: Output) -> Result<String, String> {
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    if output.code == 0 { Ok(text) } else { Err(text) }
}

#[track_caller]
fn assert_rejected(result: Result<String, String>, reason: &str) {
    assert_contains(&result.expect_err("a refusal"), reason);
}

fn header(cluster: &Cluster, number: usize) -> pb::ResponseHeader {
    cluster.server(number).client().status().header.expect("a header")
}

/// The names of the voters.
fn voters(cluster: &Cluster, through: usize) -> Vec<String> {
    let voters = cluster.list(through).into_iter().filter(|member| !member.is_learner);
    let mut names: Vec<String> = voters.map(|member| member.name).collect();
    names.sort();
    names
}

/// Watches all keys.
fn watch(client: &Client, start_revision: i64) -> Stream<'_> {
    let mut stream = client.stream("Watch/Watch", &kv::watch("\0", "\0", start_revision));
    assert!(stream.next::<pb::WatchResponse>().expect("a response").created);
    stream
}

/// The revisions of the next events, up to `last`.
fn revisions_until(stream: &mut Stream<'_>, last: i64) -> Vec<i64> {
    let mut revisions = Vec::new();
    while revisions.last() < Some(&last) {
        let events = stream.next::<pb::WatchResponse>().expect("a response").events;
        revisions.extend(events.into_iter().filter_map(|event| Some(event.kv?.mod_revision)));
    }
    revisions
}

/// Raises an alarm of the first voter, and returns when the first standby has it.
fn raise_alarm(cluster: &Cluster, alarm: pb::AlarmType) {
    let action = pb::alarm_request::AlarmAction::Activate.into();
    let request = pb::AlarmRequest { action, member_id: cluster.id(0), alarm: alarm.into() };
    let _: pb::AlarmResponse = cluster.change(1, "Maintenance/Alarm", &request);
}

/// Renews a lease, and returns its TTL.
fn renew(client: &Client, id: i64) -> i64 {
    let mut stream = client.stream("Lease/LeaseKeepAlive", &pb::LeaseKeepAliveRequest { id });
    stream.next::<pb::LeaseKeepAliveResponse>().expect("a renewal").ttl
}

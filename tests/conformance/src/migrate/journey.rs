//! The whole move, in the order that `etcdctl migrate plan` gives.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use harness::process::{self, KillOnDrop};
use serde_json::Value;

use super::cluster::{Cluster, Kind, PATIENCE, ensure, eventually, expect};

/// More writes than the 5,000 entries that etcd keeps before a snapshot, so that the shadow is sent a database.
const FIRST_WRITES: &str = "5500";
/// Makes our leader send a database to a member that was down briefly.
const SHORT_LOG: &str = "--snapshot-catchup-entries=20";

pub(super) fn there_and_back(cluster: &mut Cluster<'_>) -> Result<(), String> {
    let (old, version) = (cluster.kind, cluster.kind.version());
    let hold = format!("--max-cluster-version={version}");
    let ours = [hold.as_str(), SHORT_LOG];
    cluster.flags = vec!["--snapshot-count=100".to_owned()];
    cluster.found(3)?;
    let record = cluster.folder.join("record");
    let mut fill = writer(cluster, "load", &cluster.endpoints(), &record);
    process::succeed(fill.args(["-ops", FIRST_WRITES, "-workers", "64"]), PATIENCE)?;
    // Hashes depend on the last compaction.
    cluster.succeed(&["compaction", "1000"])?;
    let writers = Writers::start(cluster, record)?;

    // These two checks depend on how busy this machine is.
    let result = cluster.succeed(&["doctor", "--skip=disk,network"]).map(drop);
    cluster.case("the doctor finds nothing", result);
    let result = cluster.shadow_agrees(&[]);
    cluster.case("the shadow agrees under writes", result);
    follow_plan(cluster, &[], Kind::Ours, &ours, Some(&writers))?;

    // etcd will read these changes from our snapshots, and the last one probably from our log.
    let result = exchange_member(cluster, &ours);
    cluster.case("all are ours: a member is exchanged", result);
    writers.wait_for_more()?;
    let result = cluster.shadow_agrees(&[]);
    cluster.case("all are ours: the shadow agrees", result);
    let result = cluster.has_version(version);
    cluster.case("all are ours: the version is held", result);
    let members = cluster.members()?;

    let back = format!("--back-to={version}");
    let result = return_by_snapshot(cluster, &back, &writers);
    cluster.case("etcd takes a database from our leader", result);
    follow_plan(cluster, &[&back], old, &[], Some(&writers))?;
    let record = writers.stop();
    (0..cluster.nodes.len()).try_for_each(|number| cluster.stop(number))?;
    cluster.start_all()?;
    let result = cluster.is_as_before(&members);
    cluster.case("etcd alone starts again, with the same members", result);
    cluster.succeed(&["migrate", "plan", &back, "--wait=60s"])?;
    for number in 0..cluster.nodes.len() {
        let member = &cluster.nodes[number].member;
        let name = format!("{} has every acknowledged write", member.name);
        let mut verify = writer(cluster, "verify", &member.endpoint(), &record);
        let result = process::succeed(&mut verify, PATIENCE).map(drop);
        cluster.case(&name, result);
    }
    Ok(())
}

/// The plan, as soon as it says to go on.
fn plan(cluster: &Cluster<'_>, goal: &[&str]) -> Result<Value, String> {
    cluster.json(&[&["migrate", "plan", "--wait=60s"], goal].concat())
}

/// Replaces the member that the plan names, until it names none. The leader must come last.
fn follow_plan(
    cluster: &mut Cluster<'_>,
    goal: &[&str],
    kind: Kind,
    flags: &[&str],
    writers: Option<&Writers>,
) -> Result<(), String> {
    let mut replaced = Vec::new();
    loop {
        let plan = plan(cluster, goal)?;
        let steps = plan["steps"].as_array().ok_or("no steps")?;
        let to_do: Vec<&Value> = steps.iter().filter(|step| step["done"] == false).collect();
        let Some(name) = plan["next"].as_str() else {
            return ensure(to_do.is_empty() && !replaced.is_empty(), || plan.to_string());
        };
        let is_in_order = !replaced.contains(&name.to_owned())
            && to_do.first().is_some_and(|step| step["name"] == name)
            && (to_do.len() == 1 || to_do[0]["role"] == "follower");
        ensure(is_in_order, || format!("after {replaced:?}: {plan}"))?;
        let number = cluster.number(name)?;
        cluster.stop(number)?;
        cluster.start(number, kind, flags)?;
        let result = writers.map_or(Ok(()), Writers::wait_for_more);
        cluster.case(&format!("{name} becomes {kind:?} {flags:?}"), result);
        replaced.push(name.to_owned());
    }
}

/// Adds n4 as a learner, promotes it, and removes n1.
fn exchange_member(cluster: &mut Cluster<'_>, flags: &[&str]) -> Result<(), String> {
    let url = format!("--peer-urls={}", cluster.add_node("n4").peer_url());
    eventually("addition", || cluster.succeed(&["member", "add", "n4", "--learner", &url]))?;
    cluster.start(3, Kind::Ours, &[flags, &["--initial-cluster-state=existing"]].concat())?;
    let (new, old) = (cluster.id(", n4, ")?, cluster.id(", n1, ")?);
    eventually("promotion", || cluster.succeed(&["member", "promote", &new]))?;
    cluster.stop(0)?;
    cluster.nodes.remove(0);
    eventually("removal", || cluster.succeed(&["member", "remove", &old])).map(drop)
}

/// Takes the first step back after so many writes that the leader no longer has the entries.
fn return_by_snapshot(
    cluster: &mut Cluster<'_>,
    back: &str,
    writers: &Writers,
) -> Result<(), String> {
    let plan = plan(cluster, &[back])?;
    let number = cluster.number(plan["next"].as_str().ok_or("no next member")?)?;
    cluster.stop(number)?;
    writers.wait_for_more()?;
    writers.wait_for_more()?;
    cluster.start(number, cluster.kind, &[])?;
    let server = cluster.nodes[number].server.as_ref().ok_or("it is down")?;
    ensure(server.log().contains("applied snapshot"), || server.log_tail())
}

/// The plan notices a member that does not hold the version, and the version rises only with the last of them.
pub(super) fn close_the_way_back(cluster: &mut Cluster<'_>) -> Result<(), String> {
    const HOLD: &str = "--max-cluster-version=3.6";
    cluster.found(3)?;
    cluster.stop(0)?;
    cluster.start(0, Kind::Ours, &[])?;
    plan(cluster, &["--close"])?;
    let output = cluster.run(&["migrate", "plan"])?;
    let result = expect(&output, 1, &["n1 does not hold the version", HOLD, "Do not replace"]);
    cluster.case("the plan stops at a member without the setting", result);
    cluster.stop(0)?;
    cluster.start(0, Kind::Ours, &[HOLD])?;
    follow_plan(cluster, &[], Kind::Ours, &[HOLD], None)?;
    let result =
        expect(&cluster.run(&["migrate", "plan", "--back-to=3.5"])?, 1, &["does not start"]);
    cluster.case("there is no way back to an older release", result);

    follow_plan(cluster, &["--close"], Kind::Ours, &[], None)?;
    let result = eventually("higher version", || cluster.has_version("3.7"));
    cluster.case("without the setting, the version rises", result);
    let output = cluster.run(&["migrate", "plan", "--back-to=3.6"])?;
    let result = expect(&output, 1, &["etcdctl downgrade enable 3.6"]);
    cluster.case("the way back then needs a downgrade", result);
    cluster.succeed(&["downgrade", "enable", "3.6"])?;
    follow_plan(cluster, &["--back-to=3.6"], Kind::Etcd36, &[], None)
}

/// etcd does not know the setting, and still sets the version of a new cluster to that of our follower.
pub(super) fn hold_under_a_leader_of_etcd(cluster: &mut Cluster<'_>) -> Result<(), String> {
    for name in ["n1", "n2"] {
        cluster.add_node(name);
    }
    cluster.launch(0, Kind::Ours, &["--max-cluster-version=3.6", "--election-timeout=50000"])?;
    cluster.launch(1, Kind::Etcd37, &[])?;
    eventually("cluster version", || cluster.has_version("3.6"))?;
    let plan = plan(cluster, &[])?;
    let last = &plan["steps"][1];
    let result = ensure(last["name"] == "n2" && last["role"] == "leader", || plan.to_string());
    cluster.case("etcd leads, and the version is held", result);
    cluster.stop(0)?;
    cluster.start(0, Kind::Ours, &["--election-timeout=50000"])?;
    let result = eventually("higher version", || cluster.has_version("3.7"));
    cluster.case("without the setting, the version rises", result);
    Ok(())
}

fn writer(cluster: &Cluster<'_>, verb: &str, endpoints: &str, record: &Path) -> Command {
    let mut command = Command::new(cluster.setup.tools.bin("writer"));
    command.args([verb, "-endpoint", endpoints, "-record"]).arg(record);
    command
}

/// A program that writes through all members until it is stopped, and records what was acknowledged.
struct Writers {
    _child: KillOnDrop,
    record: PathBuf,
}

impl Writers {
    fn start(cluster: &Cluster<'_>, record: PathBuf) -> Result<Self, String> {
        let mut command = writer(cluster, "load", &cluster.endpoints(), &record);
        command.args(["-for", "20m", "-persist", "-workers", "1", "-seed", "2"]);
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        let child = command.spawn().map_err(|e| format!("writer: {e}"))?;
        Ok(Self { _child: KillOnDrop(child), record })
    }

    /// Waits for more writes than lie between two snapshots.
    fn wait_for_more(&self) -> Result<(), String> {
        let count = || fs::read_to_string(&self.record).map_or(0, |text| text.lines().count());
        let wanted = count() + 150;
        eventually("writes", || ensure(count() >= wanted, || format!("{} of {wanted}", count())))
    }

    /// Returns the record.
    fn stop(self) -> PathBuf {
        self.record
    }
}

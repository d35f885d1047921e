//! The whole migration, in the order that `etcdctl migrate plan` gives.

use std::path::Path;
use std::process::Command;

use harness::process;
use serde_json::Value;

use super::trial::{PATIENCE, Trial, WAIT, expect};
use crate::story::{Kind, Writers, ensure};

/// More writes than the 5,000 entries that etcd keeps before a snapshot, so that the shadow is sent
/// a database.
const FIRST_WRITES: &str = "5500";
/// More writes than lie between two snapshots.
const STEP: usize = 150;
/// Makes our leader send a database to a member that was down briefly.
const SHORT_LOG: &str = "--snapshot-catchup-entries=20";

pub(super) fn there_and_back(trial: &mut Trial<'_>) -> Result<(), String> {
    let old = trial.kind;
    let version = trial.kind.version();
    let hold = format!("--max-cluster-version={version}");
    let ours = [hold.as_str(), SHORT_LOG];
    trial.cluster.flags = vec!["--snapshot-count=100".to_owned()];
    trial.found(3)?;
    let record = trial.folder.join("record");
    let mut fill = writer(trial, "load", &trial.endpoints(), &record);
    process::succeed(fill.args(["-ops", FIRST_WRITES, "-workers", "64"]), PATIENCE)?;
    // Hashes depend on the last compaction.
    trial.succeed(&["compaction", "1000"])?;
    let mut load = Command::new(trial.setup.tools.bin("writer"));
    load.args(["load", "-endpoint", &trial.endpoints(), "-for", "20m"]);
    let writers = Writers::start(load.args(["-workers", "1", "-seed", "2"]), &record, STEP, WAIT)?;

    // These two checks depend on how busy this machine is.
    let result = trial.succeed(&["doctor", "--skip=disk,network"]).map(drop);
    trial.case("the doctor finds nothing", result);
    let result = trial.shadow_agrees(&[]);
    trial.case("the shadow agrees under writes", result);
    follow_plan(trial, &[], Kind::Ours, &ours, Some(&writers))?;

    // etcd will read these changes from our snapshots, and the last one probably from our WAL.
    let result = exchange_member(trial, 0, "n4", Kind::Ours, &ours);
    trial.case("all are ours: a member is exchanged", result);
    writers.wait_for_more()?;
    let result = trial.shadow_agrees(&[]);
    trial.case("all are ours: the shadow agrees", result);
    let result = trial.has_version(version);
    trial.case("all are ours: the version is held", result);
    let members = trial.members()?;

    let back = format!("--back-to={version}");
    let result = return_by_snapshot(trial, &back, &writers);
    trial.case("etcd takes a database from our leader", result);
    follow_plan(trial, &[&back], old, &[], Some(&writers))?;
    drop(writers);
    (0..trial.cluster.nodes.len()).try_for_each(|number| trial.cluster.stop(number))?;
    trial.start_all()?;
    let result = trial.is_as_before(&members);
    trial.case("etcd alone starts again, with the same members", result);
    trial.succeed(&["migrate", "plan", &back, "--wait=60s"])?;
    for number in 0..trial.cluster.nodes.len() {
        let member = trial.cluster.member(number);
        let name = format!("{} has every acknowledged write", member.name);
        let mut verify = writer(trial, "verify", &member.endpoint(), &record);
        let result = process::succeed(&mut verify, PATIENCE).map(drop);
        trial.case(&name, result);
    }
    Ok(())
}

/// The plan, as soon as it says to go on.
pub(super) fn plan(trial: &Trial<'_>, goal: &[&str]) -> Result<Value, String> {
    trial.json(&[&["migrate", "plan", "--wait=60s"], goal].concat())
}

/// Replaces the member that the plan names, until it names none. The leader must come last.
fn follow_plan(
    trial: &mut Trial<'_>,
    goal: &[&str],
    kind: Kind,
    flags: &[&str],
    writers: Option<&Writers>,
) -> Result<(), String> {
    let mut replaced = Vec::new();
    loop {
        let plan = plan(trial, goal)?;
        let steps = plan["steps"].as_array().ok_or("no steps")?;
        let to_do: Vec<&Value> = steps.iter().filter(|step| step["done"] == false).collect();
        let Some(name) = plan["next"].as_str() else {
            return ensure(to_do.is_empty() && !replaced.is_empty(), || plan.to_string());
        };
        let is_in_order = !replaced.contains(&name.to_owned())
            && to_do.first().is_some_and(|step| step["name"] == name)
            && (to_do.len() == 1 || to_do[0]["role"] == "follower");
        ensure(is_in_order, || format!("after {replaced:?}: {plan}"))?;
        let number = trial.number(name)?;
        trial.replace(number, kind, flags)?;
        let result = writers.map_or(Ok(()), Writers::wait_for_more);
        trial.case(&format!("{name} becomes {kind:?} {flags:?}"), result);
        replaced.push(name.to_owned());
    }
}

/// Adds a member of this name and kind as a learner, promotes it, and removes the member with the
/// number `leaving`.
pub(super) fn exchange_member(
    trial: &mut Trial<'_>,
    leaving: usize,
    name: &str,
    kind: Kind,
    flags: &[&str],
) -> Result<(), String> {
    let url = format!("--peer-urls={}", trial.add_node(name).peer_url());
    WAIT.until("addition", || trial.succeed(&["member", "add", name, "--learner", &url]))?;
    let number = trial.number(name)?;
    let flags = [flags, &["--initial-cluster-state=existing"]].concat();
    // etcd exits if the member that it asks has not applied the addition yet.
    WAIT.until("learner", || trial.start(number, kind, &flags))?;
    let new = WAIT.until("its name", || trial.id(&format!(", {name}, ")))?;
    let old = trial.id(&format!(", {}, ", trial.cluster.member(leaving).name))?;
    WAIT.until("promotion", || trial.succeed(&["member", "promote", &new]))?;
    trial.cluster.stop(leaving)?;
    trial.cluster.nodes.remove(leaving);
    WAIT.until("removal", || trial.succeed(&["member", "remove", &old])).map(drop)
}

/// Begins the rollback after so many writes that the leader no longer has the entries.
fn return_by_snapshot(trial: &mut Trial<'_>, back: &str, writers: &Writers) -> Result<(), String> {
    let plan = plan(trial, &[back])?;
    let number = trial.number(plan["next"].as_str().ok_or("no next member")?)?;
    trial.cluster.stop(number)?;
    writers.wait_for_more()?;
    writers.wait_for_more()?;
    trial.start(number, trial.kind, &[])?;
    let server = trial.cluster.server(number)?;
    server.wait_for_log("applied snapshot")
}

/// The plan notices a member that does not pin the cluster version, and the version rises only with
/// the last of them.
pub(super) fn close_the_way_back(trial: &mut Trial<'_>) -> Result<(), String> {
    const HOLD: &str = "--max-cluster-version=3.6";
    trial.found(3)?;
    trial.replace(0, Kind::Ours, &[])?;
    plan(trial, &["--close"])?;
    let output = trial.run(&["migrate", "plan"])?;
    let result = expect(&output, 1, &["n1 does not hold the version", HOLD, "Do not replace"]);
    trial.case("the plan stops at a member without the setting", result);
    trial.replace(0, Kind::Ours, &[HOLD])?;
    follow_plan(trial, &[], Kind::Ours, &[HOLD], None)?;
    let result = expect(&trial.run(&["migrate", "plan", "--back-to=3.5"])?, 1, &["does not start"]);
    trial.case("there is no way back to an older release", result);

    follow_plan(trial, &["--close"], Kind::Ours, &[], None)?;
    let result = WAIT.until("higher version", || trial.has_version("3.7"));
    trial.case("without the setting, the version rises", result);
    let output = trial.run(&["migrate", "plan", "--back-to=3.6"])?;
    let result = expect(&output, 1, &["etcdctl downgrade enable 3.6"]);
    trial.case("the way back then needs a downgrade", result);
    trial.succeed(&["downgrade", "enable", "3.6"])?;
    follow_plan(trial, &["--back-to=3.6"], Kind::Etcd36, &[], None)
}

/// etcd does not know the setting, and still sets the version of a new cluster to that of our
/// follower.
pub(super) fn hold_under_a_leader_of_etcd(trial: &mut Trial<'_>) -> Result<(), String> {
    for name in ["n1", "n2"] {
        trial.add_node(name);
    }
    trial.launch(0, Kind::Ours, &["--max-cluster-version=3.6", "--election-timeout=50000"])?;
    trial.launch(1, Kind::Etcd37, &[])?;
    WAIT.until("cluster version", || trial.has_version("3.6"))?;
    let plan = plan(trial, &[])?;
    let last = &plan["steps"][1];
    let result = ensure(last["name"] == "n2" && last["role"] == "leader", || plan.to_string());
    trial.case("etcd leads, and the version is held", result);
    trial.replace(0, Kind::Ours, &["--election-timeout=50000"])?;
    let result = WAIT.until("higher version", || trial.has_version("3.7"));
    trial.case("without the setting, the version rises", result);
    Ok(())
}

pub(super) fn writer(trial: &Trial<'_>, verb: &str, endpoints: &str, record: &Path) -> Command {
    let mut command = Command::new(trial.setup.tools.bin("writer"));
    command.args([verb, "-endpoint", endpoints, "-record"]).arg(record);
    command
}

//! The whole migration, in the order that `etcdctl migrate plan` gives.

use std::process::Command;

use harness::process;
use serde_json::Value;

use super::fixture::{Fixture, TIMEOUT, WAIT, expect};
use crate::scenario::{Kind, Writers, ensure};

/// More writes than the 5,000 entries that etcd keeps before a snapshot, so that the shadow is sent
/// a database.
const FIRST_WRITES: &str = "5500";
/// More writes than lie between two snapshots.
const STEP: usize = 150;
/// Makes our leader send a database to a member that was down briefly.
const SHORT_LOG: &str = "--snapshot-catchup-entries=20";

pub(super) fn migrate_and_roll_back(fixture: &mut Fixture<'_>) -> Result<(), String> {
    let old = fixture.kind;
    let version = fixture.kind.version();
    let pin_version = format!("--max-cluster-version={version}");
    let quorate_flags = [pin_version.as_str(), SHORT_LOG];
    fixture.cluster.flags = vec!["--snapshot-count=100".to_owned()];
    fixture.bootstrap(3)?;
    let record = fixture.dir.join("record");
    let mut fill = fixture.setup.tools.writer("load", &fixture.endpoints(), &record);
    process::succeed(fill.args(["-ops", FIRST_WRITES, "-workers", "64"]), TIMEOUT)?;
    // Hashes depend on the last compaction.
    fixture.succeed(&["compaction", "1000"])?;
    let mut load = Command::new(fixture.setup.tools.bin("writer"));
    load.args(["load", "-endpoint", &fixture.endpoints(), "-for", "20m"]);
    let writers = Writers::start(load.args(["-workers", "1", "-seed", "2"]), &record, STEP, WAIT)?;

    // These two checks depend on how busy this machine is.
    let result = fixture.succeed(&["doctor", "--skip=disk,network"]).map(drop);
    fixture.case("the doctor finds nothing", result);
    let result = fixture.expect_shadow_matches(&[]);
    fixture.case("the shadow agrees under writes", result);
    follow_plan(fixture, &[], Kind::Ours, &quorate_flags, Some(&writers))?;

    // etcd will read these changes from our snapshots, and the last one probably from our WAL.
    let result = replace_with_new_member(fixture, 0, "n4", Kind::Ours, &quorate_flags);
    fixture.case("all are ours: a member is exchanged", result);
    writers.wait_for_more()?;
    let result = fixture.expect_shadow_matches(&[]);
    fixture.case("all are ours: the shadow agrees", result);
    let result = fixture.has_version(version);
    fixture.case("all are ours: the version is held", result);
    let members = fixture.members()?;

    let rollback_flag = format!("--back-to={version}");
    let result = roll_back_by_snapshot(fixture, &rollback_flag, &writers);
    fixture.case("etcd takes a database from our leader", result);
    follow_plan(fixture, &[&rollback_flag], old, &[], Some(&writers))?;
    drop(writers);
    (0..fixture.cluster.size()).try_for_each(|index| fixture.cluster.stop(index))?;
    fixture.start_all()?;
    let result = fixture.expect_unchanged(&members);
    fixture.case("etcd alone starts again, with the same members", result);
    fixture.succeed(&["migrate", "plan", &rollback_flag, "--wait=60s"])?;
    for index in 0..fixture.cluster.size() {
        let member = fixture.cluster.member(index);
        let name = format!("{} has every acknowledged write", member.name);
        let mut verify = fixture.setup.tools.writer("verify", &member.endpoint(), &record);
        let result = process::succeed(&mut verify, TIMEOUT).map(drop);
        fixture.case(&name, result);
    }
    Ok(())
}

/// The plan, as soon as it says to go on.
pub(super) fn plan(fixture: &Fixture<'_>, plan_flags: &[&str]) -> Result<Value, String> {
    fixture.json(&[&["migrate", "plan", "--wait=60s"], plan_flags].concat())
}

/// Replaces the member that the plan names, until it names none. The leader must come last.
fn follow_plan(
    fixture: &mut Fixture<'_>,
    plan_flags: &[&str],
    kind: Kind,
    flags: &[&str],
    writers: Option<&Writers>,
) -> Result<(), String> {
    let mut replaced = Vec::new();
    loop {
        let plan = plan(fixture, plan_flags)?;
        let steps = plan["steps"].as_array().ok_or("no steps")?;
        let to_do: Vec<&Value> = steps.iter().filter(|step| step["done"] == false).collect();
        let Some(name) = plan["next"].as_str() else {
            return ensure(to_do.is_empty() && !replaced.is_empty(), || plan.to_string());
        };
        let is_in_order = !replaced.contains(&name.to_owned())
            && to_do.first().is_some_and(|step| step["name"] == name)
            && (to_do.len() == 1 || to_do[0]["role"] == "follower");
        ensure(is_in_order, || format!("after {replaced:?}: {plan}"))?;
        let index = fixture.index_of(name)?;
        fixture.replace(index, kind, flags)?;
        let result = writers.map_or(Ok(()), Writers::wait_for_more);
        fixture.case(&format!("{name} becomes {kind:?} {flags:?}"), result);
        replaced.push(name.to_owned());
    }
}

/// Adds a member of this name and kind as a learner, promotes it, and removes the member at index
/// `leaving`.
pub(super) fn replace_with_new_member(
    fixture: &mut Fixture<'_>,
    leaving: usize,
    name: &str,
    kind: Kind,
    flags: &[&str],
) -> Result<(), String> {
    let url = format!("--peer-urls={}", fixture.add_node(name).peer_url());
    WAIT.until("addition", || fixture.succeed(&["member", "add", name, "--learner", &url]))?;
    let index = fixture.index_of(name)?;
    let flags = [flags, &["--initial-cluster-state=existing"]].concat();
    // etcd exits if the member that it asks has not applied the addition yet.
    WAIT.until("learner", || fixture.start(index, kind, &flags))?;
    let new = WAIT.until("its name", || fixture.id(&format!(", {name}, ")))?;
    let old = fixture.id(&format!(", {}, ", fixture.cluster.member(leaving).name))?;
    WAIT.until("promotion", || fixture.succeed(&["member", "promote", &new]))?;
    fixture.cluster.stop(leaving)?;
    fixture.cluster.nodes.remove(leaving);
    WAIT.until("removal", || fixture.succeed(&["member", "remove", &old])).map(drop)
}

/// Begins the rollback after so many writes that the leader no longer has the entries.
fn roll_back_by_snapshot(
    fixture: &mut Fixture<'_>,
    rollback_flag: &str,
    writers: &Writers,
) -> Result<(), String> {
    let plan = plan(fixture, &[rollback_flag])?;
    let index = fixture.index_of(plan["next"].as_str().ok_or("no next member")?)?;
    fixture.cluster.stop(index)?;
    writers.wait_for_more()?;
    writers.wait_for_more()?;
    fixture.start(index, fixture.kind, &[])?;
    let server = fixture.cluster.try_server(index)?;
    server.wait_for_log("applied snapshot")
}

/// The plan notices a member that does not pin the cluster version, and the version rises only with
/// the last of them.
pub(super) fn finalize_migration(fixture: &mut Fixture<'_>) -> Result<(), String> {
    const PIN_VERSION: &str = "--max-cluster-version=3.6";
    fixture.bootstrap(3)?;
    fixture.replace(0, Kind::Ours, &[])?;
    plan(fixture, &["--close"])?;
    let output = fixture.run(&["migrate", "plan"])?;
    let result =
        expect(&output, 1, &["n1 does not hold the version", PIN_VERSION, "Do not replace"]);
    fixture.case("the plan stops at a member without the setting", result);
    fixture.replace(0, Kind::Ours, &[PIN_VERSION])?;
    follow_plan(fixture, &[], Kind::Ours, &[PIN_VERSION], None)?;
    let result =
        expect(&fixture.run(&["migrate", "plan", "--back-to=3.5"])?, 1, &["does not start"]);
    fixture.case("there is no way back to an older release", result);

    follow_plan(fixture, &["--close"], Kind::Ours, &[], None)?;
    let result = WAIT.until("higher version", || fixture.has_version("3.7"));
    fixture.case("without the setting, the version rises", result);
    let output = fixture.run(&["migrate", "plan", "--back-to=3.6"])?;
    let result = expect(&output, 1, &["etcdctl downgrade enable 3.6"]);
    fixture.case("the way back then needs a downgrade", result);
    fixture.succeed(&["downgrade", "enable", "3.6"])?;
    follow_plan(fixture, &["--back-to=3.6"], Kind::Etcd36, &[], None)
}

/// etcd does not know the setting, and still sets the version of a new cluster to that of our
/// follower.
pub(super) fn pin_version_under_etcd_leader(fixture: &mut Fixture<'_>) -> Result<(), String> {
    for name in ["n1", "n2"] {
        fixture.add_node(name);
    }
    fixture.launch(0, Kind::Ours, &["--max-cluster-version=3.6", "--election-timeout=50000"])?;
    fixture.launch(1, Kind::Etcd37, &[])?;
    WAIT.until("cluster version", || fixture.has_version("3.6"))?;
    let plan = plan(fixture, &[])?;
    let last = &plan["steps"][1];
    let result = ensure(last["name"] == "n2" && last["role"] == "leader", || plan.to_string());
    fixture.case("etcd leads, and the version is held", result);
    fixture.replace(0, Kind::Ours, &["--election-timeout=50000"])?;
    let result = WAIT.until("higher version", || fixture.has_version("3.7"));
    fixture.case("without the setting, the version rises", result);
    Ok(())
}

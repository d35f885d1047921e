//! A cluster with a release of etcd that is not safe beside ours: the rejections, the remedies, and
//! the differences that follow.

use harness::process;
use harness::server::{free_port, http_page};

use super::trial::{ALLOW, PATIENCE, SHORT, Trial, WAIT, expect};
use crate::story::{Kind, ensure};

const HOLD: &str = "--max-cluster-version=3.5";
const PLAN: [&str; 3] = ["migrate", "plan", "--wait=60s"];
/// The release, the one to upgrade to, and one of the old rules.
const FINDING: [&str; 3] = ["etcd 3.5.1 ", "3.5.36", "can lose a write when it is killed"];

pub(super) fn run(trial: &mut Trial<'_>) -> Result<(), String> {
    trial.allows_unsafe_release = false;
    trial.found(3)?;
    trial.succeed(&["put", "k", "v"])?;
    before_the_move(trial)?;
    trial.replace(0, Kind::Ours, &[HOLD])?;
    different_lists(trial)?;
    half_moved(trial)?;
    old_learner(trial)
}

fn plan(trial: &Trial<'_>, flags: &[&str], code: i32, texts: &[&str]) -> Result<(), String> {
    expect(&trial.run(&[&PLAN, flags].concat())?, code, texts)
}

fn before_the_move(trial: &mut Trial<'_>) -> Result<(), String> {
    let members = trial.members()?;
    let texts = [&FINDING[..], &["n1, n2, n3: "]].concat();
    for (flags, [of_doctor, of_others], verb) in
        [(&[][..], [2, 1], "refuses"), (&[ALLOW], [0, 0], "goes on with the flag")]
    {
        let doctor = trial.run(&[&["doctor", "--skip=disk,network"], flags].concat())?;
        trial.case(&format!("the doctor {verb}"), expect(&doctor, of_doctor, &texts));
        let shadow = trial.run_shadow(&[&SHORT, flags].concat())?;
        let result = expect(&shadow, of_others, &texts).and(trial.is_as_before(&members));
        trial.case(&format!("the shadow {verb}"), result);
        let result = plan(trial, flags, of_others, &texts);
        trial.case(&format!("the plan {verb}"), result);
    }
    Ok(())
}

/// After an update of a learner, 3.5.1 takes it for a voter, and our member does not.
fn different_lists(trial: &mut Trial<'_>) -> Result<(), String> {
    let url = || format!("--peer-urls=http://127.0.0.1:{}", free_port());
    WAIT.until("addition", || through_n2(trial, &["member", "add", "n4", "--learner", &url()]))?;
    let id = WAIT.until("learner", || trial.id("unstarted"))?;
    through_n2(trial, &["member", "update", &id, &url()])?;
    let ours = format!("only on n1: the learner {id}");
    let theirs = format!("only on n2, n3: the voter {id}");
    let texts = ["FAILED  the lists of members", &ours, &theirs, "runbooks.md"];
    let result = expect(&trial.run(&["migrate", "plan", ALLOW])?, 1, &texts);
    trial.case("the plan finds different lists of members", result);
    WAIT.until("removal", || through_n2(trial, &["member", "remove", &id]))
}

fn half_moved(trial: &mut Trial<'_>) -> Result<(), String> {
    for goal in [&[][..], &["--close"], &["--back-to=3.5"]] {
        let texts = [&FINDING[..], &["n2, n3: ", "Upgrade first: stop n"]].concat();
        let allowing = [goal, &[ALLOW]].concat();
        let result = plan(trial, goal, 1, &texts).and(plan(trial, &allowing, 0, &["Next: "]));
        trial.case(&format!("half moved, {goal:?} names an upgrade or takes the flag"), result);
    }
    for _ in 0..2 {
        let text = trial.run(&PLAN)?.text();
        let name = text.split("Upgrade first: stop ").nth(1).and_then(|it| it.split(' ').next());
        let number = trial.number(name.ok_or_else(|| text.clone())?)?;
        trial.replace(number, Kind::Etcd35, &[])?;
    }
    let result = plan(trial, &[], 0, &["ok      the releases are safe"]);
    trial.case("after the upgrades that it names, the plan goes on", result);
    let result = plan(trial, &["--back-to=3.5"], 0, &["start etcd 3.5.36 or a later"])
        .and(plan(trial, &["--back-to=3.5.17"], 1, &["Go back to etcd 3.5.36"]))
        .and(plan(trial, &["--back-to=3.5.17", ALLOW], 0, &["start etcd 3.5.17 with"]))
        .and(plan(trial, &["--back-to=3.5.21"], 0, &["start etcd 3.5.21 with", "assumed "]));
    trial.case("the way back leads to a safe release", result);
    let text = trial.succeed(&[&PLAN[..], &["--max-hash-bytes=1"]].concat())?;
    let is_told = text.lines().last().is_some_and(|it| it.contains("hashes were not compared"));
    trial.case("the last line says that hashes were left out", ensure(is_told, || text));
    Ok(())
}

/// Only 3.5.1 stores a permission whose range ends before it begins.
fn old_learner(trial: &mut Trial<'_>) -> Result<(), String> {
    let url = format!("--peer-urls={}", trial.add_node("n5").peer_url());
    WAIT.until("addition", || through_n2(trial, &["member", "add", "n5", "--learner", &url]))?;
    let existing = ["--initial-cluster-state=existing"];
    WAIT.until("learner", || trial.start(3, Kind::Etcd351, &existing))?;
    let texts = [&FINDING[..], &["n5: "]].concat();
    let result = plan(trial, &[], 1, &texts)
        .and(expect(&trial.run(&["doctor"])?, 2, &texts))
        .and(expect(&trial.run_shadow(&["--max-learners=2"])?, 1, &texts));
    trial.case("all three refuse an old learner", result);

    through_n2(trial, &["role", "add", "r"])?;
    let refused = through_n2(trial, &["role", "grant-permission", "r", "read", "z", "a"]);
    ensure(refused.is_err(), || "n2 has stored the permission".to_owned())?;
    let texts = ["FAILED  users and roles", "only on n5: revision 3", "runbooks.md"];
    let result = expect(&trial.run(&["migrate", "plan", ALLOW])?, 1, &texts);
    trial.case("the plan finds different revisions of users and roles", result);
    Ok(())
}

/// Tools that replace whole machines leave only members that have got the cluster's version in a
/// snapshot.
pub(super) fn only_joined_members(trial: &mut Trial<'_>) -> Result<(), String> {
    trial.allows_unsafe_release = false;
    trial.found(1)?;
    trial.replace(0, trial.kind, &["--snapshot-count=1", "--snapshot-catchup-entries=1"])?;
    for _ in 0..5 {
        trial.succeed(&["put", "k", "v"])?;
    }
    let founder = trial.id("n1")?;
    let url = format!("--peer-urls={}", trial.add_node("n2").peer_url());
    WAIT.until("addition", || trial.succeed(&["member", "add", "n2", "--learner", &url]))?;
    trial.launch(1, trial.kind, &["--initial-cluster-state=existing"])?;
    let id = WAIT.until("learner", || trial.id("n2"))?;
    WAIT.until("promotion", || trial.succeed(&["member", "promote", &id]))?;
    // The response may be lost, because the initial member exits.
    WAIT.until("removal", || {
        let removal = through_n2(trial, &["member", "remove", &founder]);
        ensure(trial.members()?.lines().count() == 1, || format!("{removal:?}"))
    })?;
    trial.cluster.kill(0);
    let member = trial.cluster.member(1);
    let page = http_page(member.client_port, "/metrics", PATIENCE).map_err(|it| it.to_string())?;
    ensure(!page.contains("etcd_cluster_version{"), || "n2 has the metric".to_owned())?;
    let result = plan(trial, &[], 0, &["--max-cluster-version=3.6"]);
    trial.case("the plan knows the version", result);
    let doctor = trial.run(&["doctor", "--skip=disk,network"])?;
    let result = ensure(doctor.code < 2, || doctor.text());
    trial.case("the doctor completes its checks", result);
    Ok(())
}

/// Runs a command against n2, which is always a voter of etcd.
fn through_n2(trial: &Trial<'_>, args: &[&str]) -> Result<(), String> {
    let mut command = trial.command(args);
    command.env("ETCDCTL_ENDPOINTS", trial.cluster.member(1).client_url());
    process::succeed(&mut command, PATIENCE).map(drop)
}

//! A cluster with a release of etcd that is not safe beside ours: the refusals, the ways on, and the differences that follow.

use harness::process;
use harness::server::free_port;

use super::cluster::{ALLOW, Cluster, Kind, PATIENCE, SHORT, ensure, eventually, expect};

const HOLD: &str = "--max-cluster-version=3.5";
const PLAN: [&str; 3] = ["migrate", "plan", "--wait=60s"];
/// The release, the one to upgrade to, and one of the old rules.
const FINDING: [&str; 3] = ["etcd 3.5.1 ", "3.5.36", "checks no permissions in a nested"];

pub(super) fn run(cluster: &mut Cluster<'_>) -> Result<(), String> {
    cluster.allows_unsafe_release = false;
    cluster.found(3)?;
    cluster.succeed(&["put", "k", "v"])?;
    before_the_move(cluster)?;
    cluster.stop(0)?;
    cluster.start(0, Kind::Ours, &[HOLD])?;
    different_lists(cluster)?;
    half_moved(cluster)?;
    old_learner(cluster)
}

fn plan(cluster: &Cluster<'_>, flags: &[&str], code: i32, texts: &[&str]) -> Result<(), String> {
    expect(&cluster.run(&[&PLAN, flags].concat())?, code, texts)
}

fn before_the_move(cluster: &mut Cluster<'_>) -> Result<(), String> {
    let members = cluster.members()?;
    let texts = [&FINDING[..], &["n1, n2, n3: "]].concat();
    for (flags, [of_doctor, of_others], verb) in
        [(&[][..], [2, 1], "refuses"), (&[ALLOW], [0, 0], "goes on with the flag")]
    {
        let doctor = cluster.run(&[&["doctor", "--skip=disk,network"], flags].concat())?;
        cluster.case(&format!("the doctor {verb}"), expect(&doctor, of_doctor, &texts));
        let shadow = cluster.run_shadow(&[&SHORT, flags].concat())?;
        let result = expect(&shadow, of_others, &texts).and(cluster.is_as_before(&members));
        cluster.case(&format!("the shadow {verb}"), result);
        let result = plan(cluster, flags, of_others, &texts);
        cluster.case(&format!("the plan {verb}"), result);
    }
    Ok(())
}

/// After an update of a learner, 3.5.1 takes it for a voter, and our member does not.
fn different_lists(cluster: &mut Cluster<'_>) -> Result<(), String> {
    let url = || format!("--peer-urls=http://127.0.0.1:{}", free_port());
    eventually("addition", || through_n2(cluster, &["member", "add", "n4", "--learner", &url()]))?;
    let id = eventually("learner", || cluster.id("unstarted"))?;
    through_n2(cluster, &["member", "update", &id, &url()])?;
    let ours = format!("only on n1: the learner {id}");
    let theirs = format!("only on n2, n3: the voter {id}");
    let texts = ["FAILED  the lists of members", &ours, &theirs, "runbooks.md"];
    let result = expect(&cluster.run(&["migrate", "plan", ALLOW])?, 1, &texts);
    cluster.case("the plan finds different lists of members", result);
    eventually("removal", || through_n2(cluster, &["member", "remove", &id]))
}

fn half_moved(cluster: &mut Cluster<'_>) -> Result<(), String> {
    for goal in [&[][..], &["--close"], &["--back-to=3.5"]] {
        let texts = [&FINDING[..], &["n2, n3: ", "Upgrade first: stop n"]].concat();
        let allowing = [goal, &[ALLOW]].concat();
        let result = plan(cluster, goal, 1, &texts).and(plan(cluster, &allowing, 0, &["Next: "]));
        cluster.case(&format!("half moved, {goal:?} names an upgrade or takes the flag"), result);
    }
    for _ in 0..2 {
        let text = cluster.run(&PLAN)?.text();
        let name = text.split("Upgrade first: stop ").nth(1).and_then(|it| it.split(' ').next());
        let number = cluster.number(name.ok_or_else(|| text.clone())?)?;
        cluster.stop(number)?;
        cluster.start(number, Kind::Etcd35, &[])?;
    }
    let result = plan(cluster, &[], 0, &["ok      the releases are safe"]);
    cluster.case("after the upgrades that it names, the plan goes on", result);
    let result = plan(cluster, &["--back-to=3.5"], 0, &["start etcd 3.5.36 or a later"])
        .and(plan(cluster, &["--back-to=3.5.21"], 1, &["Go back to etcd 3.5.36"]))
        .and(plan(cluster, &["--back-to=3.5.21", ALLOW], 0, &["start etcd 3.5.21 with"]));
    cluster.case("the way back leads to a safe release", result);
    let text = cluster.succeed(&[&PLAN[..], &["--max-hash-bytes=1"]].concat())?;
    let is_told = text.lines().last().is_some_and(|it| it.contains("hashes were not compared"));
    cluster.case("the last line says that hashes were left out", ensure(is_told, || text));
    Ok(())
}

/// Only 3.5.1 stores a permission whose range ends before it begins.
fn old_learner(cluster: &mut Cluster<'_>) -> Result<(), String> {
    let url = format!("--peer-urls={}", cluster.add_node("n5").peer_url());
    eventually("addition", || through_n2(cluster, &["member", "add", "n5", "--learner", &url]))?;
    let existing = ["--initial-cluster-state=existing"];
    eventually("learner", || cluster.start(3, Kind::Etcd351, &existing))?;
    let texts = [&FINDING[..], &["n5: "]].concat();
    let result = plan(cluster, &[], 1, &texts)
        .and(expect(&cluster.run(&["doctor"])?, 2, &texts))
        .and(expect(&cluster.run_shadow(&["--max-learners=2"])?, 1, &texts));
    cluster.case("all three refuse an old learner", result);

    through_n2(cluster, &["role", "add", "r"])?;
    let refused = through_n2(cluster, &["role", "grant-permission", "r", "read", "z", "a"]);
    ensure(refused.is_err(), || "n2 has stored the permission".to_owned())?;
    let texts = ["FAILED  users and roles", "only on n5: revision 3", "runbooks.md"];
    let result = expect(&cluster.run(&["migrate", "plan", ALLOW])?, 1, &texts);
    cluster.case("the plan finds different revisions of users and roles", result);
    Ok(())
}

/// Runs a command against n2, which is always a voter of etcd.
fn through_n2(cluster: &Cluster<'_>, args: &[&str]) -> Result<(), String> {
    let mut command = cluster.command(args);
    command.env("ETCDCTL_ENDPOINTS", format!("http://{}", cluster.nodes[1].member.endpoint()));
    process::succeed(&mut command, PATIENCE).map(drop)
}

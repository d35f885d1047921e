//! Migration and rollback, beside a release that is safe only for what Kubernetes does.
//!
//! Each plan compares the hashes of all voters, so each step proves that the members are still
//! equal.

mod load;

use client::maintenance::{AlarmMember, AlarmType};
use client::{Client, EtcdError, Put, Txn, TxnResponse};
use harness::process::{self, Output, Signal};

use self::load::{Load, call};
use super::journey::{exchange_member, plan};
use super::trial::{PATIENCE, Trial, WAIT, expect};
use crate::story::{Kind, ensure};

const ROOT: &str = "--user=root:r";
/// These two checks depend on how busy this machine is.
const DOCTOR: [&str; 2] = ["doctor", "--skip=disk,network"];

pub(super) fn there_and_back(trial: &mut Trial<'_>) -> Result<(), String> {
    let old = trial.kind;
    let hold = format!("--max-cluster-version={}", old.version());
    let ours = [hold.as_str()];
    let back = format!("--back-to={}", old.name());
    let back = [back.as_str()];
    trial.cluster.flags = ["--snapshot-count=100", "--bcrypt-cost=4"].map(str::to_owned).into();
    trial.found(3)?;
    before_the_move(trial)?;

    step(trial, &[], Kind::Ours, &ours)?;
    alarm(trial, &[], old)?;
    users(trial)?;
    exchange(trial, &[], "n4", old, &[])?;
    step(trial, &[], Kind::Ours, &ours)?;
    alarm(trial, &[], Kind::Ours)?;
    step(trial, &[], Kind::Ours, &ours)?;
    is_done(trial, &[])?;

    step(trial, &back, old, &[])?;
    alarm(trial, &back, old)?;
    exchange(trial, &back, "n5", Kind::Ours, &ours)?;
    step(trial, &back, old, &[])?;
    alarm(trial, &back, Kind::Ours)?;
    nested_transactions(trial, &back)?;
    // The plan rejects this step now, but no alarm has met the transaction.
    let last = running(trial, Kind::Ours)?;
    trial.replace(last, old, &[])?;
    is_done(trial, &back)
}

fn before_the_move(trial: &mut Trial<'_>) -> Result<(), String> {
    let load = Load::start(&trial.endpoints());
    load.wait_for_writes()?;
    let assumed = ["is safe beside quorate as long as", "nested transaction"];
    let result = expect(&trial.run(&DOCTOR)?, 0, &assumed);
    trial.case("the doctor accepts the release, and names its assumptions", result);
    let result = trial.shadow_agrees(&[]);
    trial.case("the shadow agrees", result);
    let output = trial.run(&["migrate", "plan", "--wait=60s"])?;
    let result = expect(&output, 0, &assumed).and(expect(&output, 0, &["assumed the releases"]));
    trial.case("the plan accepts the release, and names its assumptions", result);
    Ok(())
}

/// Replaces the member that the plan names, under load, and compacts the history afterwards.
fn step(trial: &mut Trial<'_>, goal: &[&str], kind: Kind, flags: &[&str]) -> Result<(), String> {
    let load = Load::start(&trial.endpoints());
    load.wait_for_writes()?;
    let before = plan(trial, goal)?;
    let name = before["next"].as_str().ok_or_else(|| before.to_string())?;
    let number = trial.number(name)?;
    trial.replace(number, kind, flags)?;
    let revision = load.wait_for_writes()?;
    trial.succeed(&["compaction", "--physical", &revision.to_string()])?;
    let result = load.wait_for_writes().map(drop);
    trial.case(&format!("{name} becomes {}, and the writes go on", kind.name()), result);
    Ok(())
}

fn is_done(trial: &mut Trial<'_>, goal: &[&str]) -> Result<(), String> {
    Load::start(&trial.endpoints()).wait_for_writes()?;
    let output = trial.run(&[&["migrate", "plan", "--wait=60s"], goal].concat())?;
    let result = expect(&output, 0, &["ok      the hashes are equal", "Done: "]);
    trial.case(&format!("the plan {goal:?} is done, with equal hashes"), result);
    Ok(())
}

/// Raises NOSPACE through a member of this kind, under load.
fn alarm(trial: &mut Trial<'_>, goal: &[&str], through: Kind) -> Result<(), String> {
    let title = format!("{goal:?}, NOSPACE through {}", through.name());
    let load = Load::start(&trial.endpoints());
    load.wait_for_writes()?;
    let raised = AlarmMember { member_id: 1, alarm: AlarmType::Nospace.into() };
    let raiser = url(trial, through)?;
    call(&raiser, async |client| client.alarm_activate(raised).await).map_err(|e| e.to_string())?;
    load.wait_for_refusals()?;
    // If this entered the Raft log as it is, the members of etcd would apply it.
    let nested = call(&url(trial, Kind::Ours)?, nested_put);
    let is_refused = nested.as_ref().is_err_and(|error| error.is(EtcdError::NoSpace));
    let result = ensure(is_refused, || format!("{nested:?}"));
    trial.case(&format!("{title}: ours refuse a nested put"), result);
    let output = trial.run(&[&["migrate", "plan"], goal].concat())?;
    let result = expect(&output, 1, &["FAILED  no alarm", "etcdctl alarm disarm"]);
    trial.case(&format!("{title}: the plan refuses, and names the way out"), result);

    WAIT.until("the end of the alarm", || trial.succeed(&["alarm", "disarm"]))?;
    load.wait_for_writes()?;
    let result = plan(trial, goal).map(drop);
    trial.case(&format!("{title}: the hashes are equal afterwards"), result);
    Ok(())
}

/// Authentication is turned on halfway. Of these releases, only 3.7.0 checks permissions as ours
/// do.
fn users(trial: &mut Trial<'_>) -> Result<(), String> {
    trial.succeed(&["user", "add", "root:r"])?;
    trial.succeed(&["role", "add", "root"])?;
    trial.succeed(&["user", "grant-role", "root", "root"])?;
    let plan_as_root = ["migrate", "plan", "--wait=60s", ROOT];
    let enabled = enable_through(trial, Kind::Ours)?;
    if trial.kind.version() == "3.7" {
        let result = expect(&enabled, 0, &[]).and(trial.succeed(&plan_as_root).map(drop));
        trial.case("the plan accepts users", result);
    } else {
        let result = expect(&enabled, 1, &["authentication cannot be enabled", "upgrade it to"]);
        trial.case("ours refuse to enable authentication", result);
        expect(&enable_through(trial, trial.kind)?, 0, &[])?;
        let result = has_warned(trial, "because authentication is on");
        trial.case("ours warn of authentication that etcd has enabled", result);
        let texts = ["because authentication is on", "etcdctl auth disable"];
        let output = trial.run(&plan_as_root)?;
        let result = expect(&output, 1, &texts).and(expect(&output, 1, &["Upgrade first: stop n"]));
        trial.case("with users, the plan refuses, and names the ways out", result);
        let result = expect(&trial.run(&[&DOCTOR[..], &[ROOT]].concat())?, 2, &texts);
        trial.case("with users, the doctor refuses", result);
        let result = expect(&trial.run_shadow(&[ROOT])?, 1, &texts);
        trial.case("with users, the shadow refuses", result);
    }
    trial.succeed(&["auth", "disable", ROOT])?;
    let result = WAIT.until("a plan that goes on", || plan(trial, &[])).map(drop);
    trial.case("without users, the plan goes on", result);
    Ok(())
}

fn enable_through(trial: &Trial<'_>, kind: Kind) -> Result<Output, String> {
    let mut command = trial.command(&["auth", "enable"]);
    process::run(command.env("ETCDCTL_ENDPOINTS", url(trial, kind)?), b"", PATIENCE)
}

/// Replaces a member of this kind by a new one under load, as kubeadm does.
fn exchange(
    trial: &mut Trial<'_>,
    goal: &[&str],
    name: &str,
    kind: Kind,
    flags: &[&str],
) -> Result<(), String> {
    let load = Load::start(&trial.endpoints());
    let leaving = running(trial, kind)?;
    exchange_member(trial, leaving, name, kind, flags)?;
    load.wait_for_writes()?;
    let result = plan(trial, goal).map(drop);
    trial.case(&format!("{name} joins as {}, and another member leaves", kind.name()), result);
    Ok(())
}

/// Ours make a nested transaction safe, and notice one that has entered through etcd.
fn nested_transactions(trial: &mut Trial<'_>, goal: &[&str]) -> Result<(), String> {
    const BECAUSE: &str = "because a client has sent a nested transaction";
    let shadow = trial.start_shadow()?;
    call(&url(trial, Kind::Ours)?, nested_put).map_err(|e| e.to_string())?;
    shadow.wait_for_comparisons(3)?;
    let log = trial.cluster.server(running(trial, Kind::Ours)?)?.log();
    let result = ensure(!log.contains(BECAUSE), || "it has warned".to_owned());
    trial.case("a nested transaction through ours breaks no assumption", result);

    call(&url(trial, trial.kind)?, nested_put).map_err(|e| e.to_string())?;
    let result = has_warned(trial, BECAUSE);
    trial.case("ours warn of a nested transaction through etcd", result);
    shadow.wait_for_comparisons(3)?;
    let result = expect(&shadow.signal(Signal::INT)?, 1, &[BECAUSE]);
    trial.case("the shadow fails for it", result);
    let output = trial.run(&[&["migrate", "plan", "--wait=60s"], goal].concat())?;
    let result = expect(&output, 1, &["ok      the hashes are equal", BECAUSE]);
    trial.case("the plan refuses for it", result);
    Ok(())
}

async fn nested_put(client: &Client) -> client::Result<TxnResponse> {
    client.txn().then(Txn::new().then(Put::new("nested", "put"))).await
}

fn has_warned(trial: &Trial<'_>, text: &str) -> Result<(), String> {
    let server = trial.cluster.server(running(trial, Kind::Ours)?)?;
    WAIT.until("a warning", || ensure(server.log().contains(text), || server.log_tail()))
}

/// The number of the first member of this kind.
fn running(trial: &Trial<'_>, kind: Kind) -> Result<usize, String> {
    let binary = kind.binary(trial.setup);
    let found = trial.cluster.nodes.iter().position(|node| node.binary == binary);
    found.ok_or_else(|| format!("no member runs {}", kind.name()))
}

fn url(trial: &Trial<'_>, kind: Kind) -> Result<String, String> {
    Ok(trial.cluster.member(running(trial, kind)?).client_url())
}

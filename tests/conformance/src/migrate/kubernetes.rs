//! Migration and rollback, beside a release that is safe only for what Kubernetes does.
//!
//! Each plan compares the hashes of all voters, so each step proves that the members are still
//! equal.

mod load;

use client::maintenance::{AlarmMember, AlarmType};
use client::{Client, EtcdError, Put, Txn, TxnResponse};
use harness::process::{self, Output, Signal};

use self::load::{Load, call};
use super::fixture::{Fixture, TIMEOUT, WAIT, expect};
use super::rolling::{plan, replace_with_new_member};
use crate::scenario::{Kind, ensure};

const ROOT: &str = "--user=root:r";
/// These two checks depend on how busy this machine is.
const DOCTOR: [&str; 2] = ["doctor", "--skip=disk,network"];

pub(super) fn migrate_and_roll_back(fixture: &mut Fixture<'_>) -> Result<(), String> {
    let old = fixture.kind;
    let pin_version = format!("--max-cluster-version={}", old.version());
    let quorate_flags = [pin_version.as_str()];
    let rollback_flag = format!("--back-to={}", old.name());
    let rollback_flag = [rollback_flag.as_str()];
    fixture.cluster.flags = ["--snapshot-count=100", "--bcrypt-cost=4"].map(str::to_owned).into();
    fixture.bootstrap(3)?;
    before_migration(fixture)?;

    step(fixture, &[], Kind::Ours, &quorate_flags)?;
    alarm(fixture, &[], old)?;
    users(fixture)?;
    exchange(fixture, &[], "n4", old, &[])?;
    step(fixture, &[], Kind::Ours, &quorate_flags)?;
    alarm(fixture, &[], Kind::Ours)?;
    step(fixture, &[], Kind::Ours, &quorate_flags)?;
    is_done(fixture, &[])?;

    step(fixture, &rollback_flag, old, &[])?;
    alarm(fixture, &rollback_flag, old)?;
    exchange(fixture, &rollback_flag, "n5", Kind::Ours, &quorate_flags)?;
    step(fixture, &rollback_flag, old, &[])?;
    alarm(fixture, &rollback_flag, Kind::Ours)?;
    nested_transactions(fixture, &rollback_flag)?;
    // The plan rejects this step now, but no alarm has met the transaction.
    let last = running(fixture, Kind::Ours)?;
    fixture.replace(last, old, &[])?;
    is_done(fixture, &rollback_flag)
}

fn before_migration(fixture: &mut Fixture<'_>) -> Result<(), String> {
    let load = Load::start(&fixture.endpoints());
    load.wait_for_writes()?;
    let assumptions = ["is safe beside quorate as long as", "nested transaction"];
    let result = expect(&fixture.run(&DOCTOR)?, 0, &assumptions);
    fixture.case("the doctor accepts the release, and names its assumptions", result);
    let result = fixture.expect_shadow_matches(&[]);
    fixture.case("the shadow agrees", result);
    let output = fixture.run(&["migrate", "plan", "--wait=60s"])?;
    let result =
        expect(&output, 0, &assumptions).and(expect(&output, 0, &["assumed the releases"]));
    fixture.case("the plan accepts the release, and names its assumptions", result);
    Ok(())
}

/// Replaces the member that the plan names, under load, and compacts the history afterwards.
fn step(
    fixture: &mut Fixture<'_>,
    plan_flags: &[&str],
    kind: Kind,
    flags: &[&str],
) -> Result<(), String> {
    let load = Load::start(&fixture.endpoints());
    load.wait_for_writes()?;
    let before = plan(fixture, plan_flags)?;
    let name = before["next"].as_str().ok_or_else(|| before.to_string())?;
    let index = fixture.index_of(name)?;
    fixture.replace(index, kind, flags)?;
    let revision = load.wait_for_writes()?;
    fixture.succeed(&["compaction", "--physical", &revision.to_string()])?;
    let result = load.wait_for_writes().map(drop);
    fixture.case(&format!("{name} becomes {}, and the writes go on", kind.name()), result);
    Ok(())
}

fn is_done(fixture: &mut Fixture<'_>, plan_flags: &[&str]) -> Result<(), String> {
    Load::start(&fixture.endpoints()).wait_for_writes()?;
    let output = fixture.run(&[&["migrate", "plan", "--wait=60s"], plan_flags].concat())?;
    let result = expect(&output, 0, &["ok      the hashes are equal", "Done: "]);
    fixture.case(&format!("the plan {plan_flags:?} is done, with equal hashes"), result);
    Ok(())
}

/// Raises NOSPACE through a member of this kind, under load.
fn alarm(fixture: &mut Fixture<'_>, plan_flags: &[&str], through: Kind) -> Result<(), String> {
    let title = format!("{plan_flags:?}, NOSPACE through {}", through.name());
    let load = Load::start(&fixture.endpoints());
    load.wait_for_writes()?;
    let raised = AlarmMember { member_id: 1, alarm: AlarmType::Nospace.into() };
    let raiser = url(fixture, through)?;
    call(&raiser, async |client| client.alarm_activate(raised).await).map_err(|e| e.to_string())?;
    load.wait_for_rejections()?;
    // If this entered the Raft log as it is, the members of etcd would apply it.
    let nested = call(&url(fixture, Kind::Ours)?, nested_put);
    let is_rejected = nested.as_ref().is_err_and(|error| error.is(EtcdError::NoSpace));
    let result = ensure(is_rejected, || format!("{nested:?}"));
    fixture.case(&format!("{title}: ours refuse a nested put"), result);
    let output = fixture.run(&[&["migrate", "plan"], plan_flags].concat())?;
    let result = expect(&output, 1, &["FAILED  no alarm", "etcdctl alarm disarm"]);
    fixture.case(&format!("{title}: the plan refuses, and names the way out"), result);

    WAIT.until("the end of the alarm", || fixture.succeed(&["alarm", "disarm"]))?;
    load.wait_for_writes()?;
    let result = plan(fixture, plan_flags).map(drop);
    fixture.case(&format!("{title}: the hashes are equal afterwards"), result);
    Ok(())
}

/// Authentication is turned on halfway. Of these releases, only 3.7.0 checks permissions as ours
/// do.
fn users(fixture: &mut Fixture<'_>) -> Result<(), String> {
    fixture.succeed(&["user", "add", "root:r"])?;
    fixture.succeed(&["role", "add", "root"])?;
    fixture.succeed(&["user", "grant-role", "root", "root"])?;
    let plan_as_root = ["migrate", "plan", "--wait=60s", ROOT];
    let enabled = enable_through(fixture, Kind::Ours)?;
    if fixture.kind.version() == "3.7" {
        let result = expect(&enabled, 0, &[]).and(fixture.succeed(&plan_as_root).map(drop));
        fixture.case("the plan accepts users", result);
    } else {
        let result = expect(&enabled, 1, &["authentication cannot be enabled", "upgrade it to"]);
        fixture.case("ours refuse to enable authentication", result);
        expect(&enable_through(fixture, fixture.kind)?, 0, &[])?;
        let result = has_warned(fixture, "because authentication is on");
        fixture.case("ours warn of authentication that etcd has enabled", result);
        let texts = ["because authentication is on", "etcdctl auth disable"];
        let output = fixture.run(&plan_as_root)?;
        let result = expect(&output, 1, &texts).and(expect(&output, 1, &["Upgrade first: stop n"]));
        fixture.case("with users, the plan refuses, and names the ways out", result);
        let result = expect(&fixture.run(&[&DOCTOR[..], &[ROOT]].concat())?, 2, &texts);
        fixture.case("with users, the doctor refuses", result);
        let result = expect(&fixture.run_shadow(&[ROOT])?, 1, &texts);
        fixture.case("with users, the shadow refuses", result);
    }
    fixture.succeed(&["auth", "disable", ROOT])?;
    let result = WAIT.until("a plan that goes on", || plan(fixture, &[])).map(drop);
    fixture.case("without users, the plan goes on", result);
    Ok(())
}

fn enable_through(fixture: &Fixture<'_>, kind: Kind) -> Result<Output, String> {
    let mut command = fixture.command(&["auth", "enable"]);
    process::run(command.env("ETCDCTL_ENDPOINTS", url(fixture, kind)?), b"", TIMEOUT)
}

/// Replaces a member of this kind by a new one under load, as kubeadm does.
fn exchange(
    fixture: &mut Fixture<'_>,
    plan_flags: &[&str],
    name: &str,
    kind: Kind,
    flags: &[&str],
) -> Result<(), String> {
    let load = Load::start(&fixture.endpoints());
    let leaving = running(fixture, kind)?;
    replace_with_new_member(fixture, leaving, name, kind, flags)?;
    load.wait_for_writes()?;
    let result = plan(fixture, plan_flags).map(drop);
    fixture.case(&format!("{name} joins as {}, and another member leaves", kind.name()), result);
    Ok(())
}

/// Ours make a nested transaction safe, and notice one that has entered through etcd.
fn nested_transactions(fixture: &mut Fixture<'_>, plan_flags: &[&str]) -> Result<(), String> {
    const WARNING: &str = "because a client has sent a nested transaction";
    let shadow = fixture.start_shadow()?;
    call(&url(fixture, Kind::Ours)?, nested_put).map_err(|e| e.to_string())?;
    shadow.wait_for_comparisons(3)?;
    let log = fixture.cluster.try_server(running(fixture, Kind::Ours)?)?.log();
    let result = ensure(!log.contains(WARNING), || "it has warned".to_owned());
    fixture.case("a nested transaction through ours breaks no assumption", result);

    call(&url(fixture, fixture.kind)?, nested_put).map_err(|e| e.to_string())?;
    let result = has_warned(fixture, WARNING);
    fixture.case("ours warn of a nested transaction through etcd", result);
    shadow.wait_for_comparisons(3)?;
    let result = expect(&shadow.signal(Signal::INT)?, 1, &[WARNING]);
    fixture.case("the shadow fails for it", result);
    let output = fixture.run(&[&["migrate", "plan", "--wait=60s"], plan_flags].concat())?;
    let result = expect(&output, 1, &["ok      the hashes are equal", WARNING]);
    fixture.case("the plan refuses for it", result);
    Ok(())
}

async fn nested_put(client: &Client) -> client::Result<TxnResponse> {
    client.txn().then(Txn::new().then(Put::new("nested", "put"))).await
}

fn has_warned(fixture: &Fixture<'_>, text: &str) -> Result<(), String> {
    let server = fixture.cluster.try_server(running(fixture, Kind::Ours)?)?;
    WAIT.until("a warning", || server.has_logged(text))
}

/// The index of the first member of this kind.
fn running(fixture: &Fixture<'_>, kind: Kind) -> Result<usize, String> {
    let binary = kind.binary(fixture.setup);
    let position = fixture.cluster.nodes.iter().position(|node| node.plan.binary == binary);
    position.ok_or_else(|| format!("no member runs {}", kind.name()))
}

fn url(fixture: &Fixture<'_>, kind: Kind) -> Result<String, String> {
    Ok(fixture.cluster.member(running(fixture, kind)?).client_url())
}

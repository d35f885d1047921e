//! What a shadow finds, and where it works.

use std::path::Path;

use harness::certificates::Certificates;
use harness::process::Signal;

use super::trial::{SHORT, Trial, WAIT, expect};
use crate::database;
use crate::story::{Kind, ensure};

/// The value is changed in the databases, but not in the Raft log, from which the shadow gets its
/// data.
pub(super) fn planted_difference(trial: &mut Trial<'_>) -> Result<(), String> {
    trial.found(3)?;
    trial.succeed(&["put", "planted", "secret-1"])?;
    trial.succeed(&["put", "other", "v"])?;
    trial.succeed(&["migrate", "plan", "--wait=60s"])?;
    let members = trial.members()?;

    trial.cluster.stop(1)?;
    plant(&trial.cluster.member(1).dir)?;
    trial.start(1, trial.kind, &[])?;
    let output = trial.run_shadow(&SHORT)?;
    let texts =
        ["the same hash as n1, n3", "n2 has the hash", "differ in the value of \"planted\""];
    let result = expect(&output, 1, &texts)
        .and(ensure(!output.text().contains("secret"), || output.text()))
        .and(trial.is_as_before(&members));
    trial.case("the shadow names the member and the key", result);
    let output = trial.run(&["migrate", "plan"])?;
    let result =
        expect(&output, 1, &["FAILED  the hashes are equal", "Do not replace", "runbooks.md"]);
    trial.case("the plan stops", result);

    for number in [0, 2] {
        trial.cluster.stop(number)?;
        plant(&trial.cluster.member(number).dir)?;
        trial.start(number, trial.kind, &[])?;
    }
    trial.succeed(&["migrate", "plan", "--wait=60s"])?;
    let output = trial.run_shadow(&SHORT)?;
    let result = expect(&output, 1, &["n1 has the hash", "n2 has the hash", "n3 has the hash"]);
    trial.case("the shadow differs from members that agree", result);
    let output = trial.run_shadow(&[&SHORT[..], &["--max-hash-bytes=1"]].concat())?;
    let result = expect(&output, 1, &["hashes are left out", "the value of \"planted\""])
        .and(trial.is_as_before(&members));
    trial.case("ranges alone find it too", result);
    Ok(())
}

/// Changes the value `secret-1` in a database that is not in use.
fn plant(dir: &Path) -> Result<(), String> {
    let (key, mut row) = database::rows(dir, b"key")?.into_iter().next().ok_or("no row")?;
    ensure(row.ends_with(b"secret-1"), || format!("another row: {row:?}"))?;
    row.pop();
    row.push(b'2');
    database::put_keys(dir, &[(key, row)])
}

pub(super) fn tls_and_users(trial: &mut Trial<'_>) -> Result<(), String> {
    let certificates = Certificates::make(&trial.folder.join("tls"))?;
    let peer_flags = certificates.peer_flags();
    let cheap_logins = vec!["--bcrypt-cost=4".to_owned()];
    trial.cluster.flags = [certificates.server_flags(), peer_flags.clone(), cheap_logins].concat();
    trial.variables = certificates.etcdctl("root").into();
    for name in ["n1", "n2", "n3"] {
        let member = trial.add_node(name);
        *member = member.clone().secured();
        member.peer_scheme = "https";
    }
    trial.start_all()?;
    for line in [
        "put k v",
        "user add root:r",
        "user add alice:a",
        "role add root",
        "user grant-role root root",
        "auth enable",
    ] {
        trial.succeed(&line.split(' ').collect::<Vec<_>>())?;
    }
    let members = trial.members()?;
    let tls: Vec<&str> = ["--"].into_iter().chain(peer_flags.iter().map(String::as_str)).collect();

    let result = trial.shadow_agrees(&tls);
    trial.case("root by its certificate: the shadow agrees", result);
    let missing = ["--", "--peer-cert-file=none.crt", "--peer-key-file=none.key"];
    let result = expect(&trial.run_shadow(&missing)?, 1, &["server has ended", "none.crt"])
        .and(trial.is_as_before(&members));
    trial.case("a server that does not start is removed", result);
    let stranger = ["--catch-up-timeout=2s", "--", "--peer-auto-tls"];
    let result = expect(&trial.run_shadow(&stranger)?, 1, &["its log says", "Removed the learner"])
        .and(trial.is_as_before(&members));
    trial.case("a server that the members do not accept is removed", result);

    trial.variables = certificates.etcdctl("alice").into();
    let password = [&["--user=root:r"], &tls[..]].concat();
    let result = if trial.kind == Kind::Etcd351 {
        // 3.5.1 puts another index into a simple token than 3.7 and our server do.
        let output = trial.run_shadow(&[&SHORT[..], &password[..]].concat())?;
        expect(
            &output,
            0,
            &["the same hash as n1, n2, n3", "Not compared: the shadow gives no range"],
        )
    } else {
        trial.shadow_agrees(&password)
    };
    trial.case("root by its password: the shadow agrees", result);
    let result = trial.succeed(&["migrate", "plan", "--user=root:r", "--wait=60s"]).map(drop);
    trial.case("root by its password: the plan goes on", result);
    let result = expect(&trial.run_shadow(&tls)?, 1, &["role root"])
        .and(expect(&trial.run(&["migrate", "plan"])?, 1, &["role root"]))
        .and(trial.is_as_before(&members));
    trial.case("another user is refused", result);
    let output = trial.run_shadow(&[&["--user=root:wrong"], &tls[..]].concat())?;
    let result = expect(&output, 2, &["cannot log in"]).and(trial.is_as_before(&members));
    trial.case("a wrong password is refused", result);
    Ok(())
}

/// Our leader promotes another learner by itself, but not the shadow, which has caught up before
/// that one.
pub(super) fn promotion(trial: &mut Trial<'_>) -> Result<(), String> {
    const EXISTING: &str = "--initial-cluster-state=existing";
    trial.cluster.flags = vec!["--feature-gates=AutoPromoteLearners=true".to_owned()];
    trial.found(1)?;
    trial.succeed(&["put", "k", "v"])?;
    let members = trial.members()?;

    let shadow = trial.start_shadow()?;
    trial.succeed(&["member", "promote", &trial.id("quorate-shadow")?])?;
    let result = expect(&shadow.wait()?, 1, &["has promoted the shadow"])
        .and(trial.is_as_before(&members))
        .and(trial.succeed(&["put", "k", "v"]).map(drop));
    trial.case("a shadow that an operator promotes leaves, and the quorum stays", result);

    trial.cluster.flags.push("--max-learners=2".to_owned());
    trial.replace(0, trial.kind, &[])?;
    let shadow = trial.start_shadow()?;
    let url = format!("--peer-urls={}", trial.add_node("n2").peer_url());
    let added = trial.succeed(&["member", "add", "n2", "--learner", &url])?;
    let list = added.split("ETCD_INITIAL_CLUSTER=\"").nth(1).and_then(|it| it.split('"').next());
    trial.start(1, trial.kind, &[EXISTING, "--initial-cluster", list.ok_or("no list")?])?;
    let learners = |trial: &Trial<'_>| {
        let members = trial.members()?;
        let learners: Vec<&str> = members.lines().filter(|it| it.ends_with("true")).collect();
        ensure(matches!(learners[..], [only] if only.contains("quorate-shadow")), || {
            members.clone()
        })
    };
    WAIT.until("promotion", || learners(trial))?;
    // These take longer than the leader needs to choose its next learner.
    shadow.wait_for_comparisons(8)?;
    let result = learners(trial).and(expect(&shadow.signal(Signal::TERM)?, 0, &["Equal in"]));
    trial.case("the leader does not promote the shadow", result);
    Ok(())
}

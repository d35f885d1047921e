//! What a shadow finds, and where it works.

use std::path::Path;

use harness::certificates::Certificates;
use platform::OsDisk;

use super::cluster::{Cluster, Kind, SHORT, ensure, eventually, expect};

/// The value is changed in the databases, but not in the log, from which the shadow gets its data.
pub(super) fn planted_difference(cluster: &mut Cluster<'_>) -> Result<(), String> {
    cluster.found(3)?;
    cluster.succeed(&["put", "planted", "secret-1"])?;
    cluster.succeed(&["put", "other", "v"])?;
    cluster.succeed(&["migrate", "plan", "--wait=60s"])?;
    let members = cluster.members()?;

    cluster.stop(1)?;
    plant(&cluster.nodes[1].member.dir)?;
    cluster.start(1, cluster.kind, &[])?;
    let output = cluster.run_shadow(&SHORT)?;
    let texts =
        ["the same hash as n1, n3", "n2 has the hash", "differ in the value of \"planted\""];
    let result = expect(&output, 1, &texts)
        .and(ensure(!output.text().contains("secret"), || output.text()))
        .and(cluster.is_as_before(&members));
    cluster.case("the shadow names the member and the key", result);
    let output = cluster.run(&["migrate", "plan"])?;
    let result =
        expect(&output, 1, &["FAILED  the hashes are equal", "Do not replace", "runbooks.md"]);
    cluster.case("the plan stops", result);

    for number in [0, 2] {
        cluster.stop(number)?;
        plant(&cluster.nodes[number].member.dir)?;
        cluster.start(number, cluster.kind, &[])?;
    }
    cluster.succeed(&["migrate", "plan", "--wait=60s"])?;
    let output = cluster.run_shadow(&SHORT)?;
    let result = expect(&output, 1, &["n1 has the hash", "n2 has the hash", "n3 has the hash"]);
    cluster.case("the shadow differs from members that agree", result);
    let output = cluster.run_shadow(&[&SHORT[..], &["--max-hash-bytes=1"]].concat())?;
    let result = expect(&output, 1, &["hashes are left out", "the value of \"planted\""])
        .and(cluster.is_as_before(&members));
    cluster.case("ranges alone find it too", result);
    Ok(())
}

/// Changes the value `secret-1` in a database that is not in use.
fn plant(dir: &Path) -> Result<(), String> {
    let path = dir.join("member/snap/db");
    let failed = |error: bolt::Error| format!("{}: {error}", path.display());
    let mut db = bolt::Db::open(OsDisk, &path, bolt::Options::default()).map_err(failed)?;
    let (key, mut row) = {
        let tx = db.begin_read();
        let mut cursor = tx.cursor(b"key").map_err(failed)?.ok_or("no bucket of keys")?;
        let first = cursor.first().map_err(failed)?.ok_or("no row")?;
        (first.key.to_vec(), first.value.to_vec())
    };
    ensure(row.ends_with(b"secret-1"), || format!("another row: {row:?}"))?;
    row.pop();
    row.push(b'2');
    let mut tx = db.begin_write().map_err(failed)?;
    let mut bucket = tx.bucket(b"key").map_err(failed)?.ok_or("no bucket of keys")?;
    bucket.put(&key, &row).map_err(failed)?;
    tx.commit().map_err(failed)
}

pub(super) fn tls_and_users(cluster: &mut Cluster<'_>) -> Result<(), String> {
    let certificates = Certificates::make(&cluster.folder.join("tls"))?;
    let peer_flags = certificates.peer_flags();
    let cheap_logins = vec!["--bcrypt-cost=4".to_owned()];
    cluster.flags = [certificates.server_flags(), peer_flags.clone(), cheap_logins].concat();
    cluster.variables = certificates.etcdctl("root").into();
    for name in ["n1", "n2", "n3"] {
        let member = cluster.add_node(name);
        *member = member.clone().secured();
        member.peer_scheme = "https";
    }
    cluster.start_all()?;
    for line in [
        "put k v",
        "user add root:r",
        "user add alice:a",
        "role add root",
        "user grant-role root root",
        "auth enable",
    ] {
        cluster.succeed(&line.split(' ').collect::<Vec<_>>())?;
    }
    let members = cluster.members()?;
    let tls: Vec<&str> = ["--"].into_iter().chain(peer_flags.iter().map(String::as_str)).collect();

    let result = cluster.shadow_agrees(&tls);
    cluster.case("root by its certificate: the shadow agrees", result);
    let missing = ["--", "--peer-cert-file=none.crt", "--peer-key-file=none.key"];
    let result = expect(&cluster.run_shadow(&missing)?, 1, &["server has ended", "none.crt"])
        .and(cluster.is_as_before(&members));
    cluster.case("a server that does not start is removed", result);
    let stranger = ["--catch-up-timeout=2s", "--", "--peer-auto-tls"];
    let result =
        expect(&cluster.run_shadow(&stranger)?, 1, &["its log says", "Removed the learner"])
            .and(cluster.is_as_before(&members));
    cluster.case("a server that the members do not accept is removed", result);

    cluster.variables = certificates.etcdctl("alice").into();
    let password = [&["--user=root:r"], &tls[..]].concat();
    let result = if cluster.kind == Kind::Etcd351 {
        // 3.5.1 puts another index into a simple token than 3.7 and our server do.
        let output = cluster.run_shadow(&[&SHORT[..], &password[..]].concat())?;
        expect(
            &output,
            0,
            &["the same hash as n1, n2, n3", "Not compared: the shadow gives no range"],
        )
    } else {
        cluster.shadow_agrees(&password)
    };
    cluster.case("root by its password: the shadow agrees", result);
    let result = cluster.succeed(&["migrate", "plan", "--user=root:r", "--wait=60s"]).map(drop);
    cluster.case("root by its password: the plan goes on", result);
    let result = expect(&cluster.run_shadow(&tls)?, 1, &["role root"])
        .and(expect(&cluster.run(&["migrate", "plan"])?, 1, &["role root"]))
        .and(cluster.is_as_before(&members));
    cluster.case("another user is refused", result);
    let output = cluster.run_shadow(&[&["--user=root:wrong"], &tls[..]].concat())?;
    let result = expect(&output, 2, &["cannot log in"]).and(cluster.is_as_before(&members));
    cluster.case("a wrong password is refused", result);
    Ok(())
}

/// Our leader promotes another learner by itself, but not the shadow, which has caught up before that one.
pub(super) fn promotion(cluster: &mut Cluster<'_>) -> Result<(), String> {
    const EXISTING: &str = "--initial-cluster-state=existing";
    cluster.flags = vec!["--feature-gates=AutoPromoteLearners=true".to_owned()];
    cluster.found(1)?;
    cluster.succeed(&["put", "k", "v"])?;
    let members = cluster.members()?;

    let shadow = cluster.start_shadow()?;
    cluster.succeed(&["member", "promote", &cluster.id("quorate-shadow")?])?;
    let result = expect(&shadow.wait()?, 1, &["has promoted the shadow"])
        .and(cluster.is_as_before(&members))
        .and(cluster.succeed(&["put", "k", "v"]).map(drop));
    cluster.case("a shadow that an operator promotes leaves, and the quorum stays", result);

    cluster.flags.push("--max-learners=2".to_owned());
    cluster.stop(0)?;
    cluster.start(0, cluster.kind, &[])?;
    let shadow = cluster.start_shadow()?;
    let url = format!("--peer-urls={}", cluster.add_node("n2").peer_url());
    let added = cluster.succeed(&["member", "add", "n2", "--learner", &url])?;
    let list = added.split("ETCD_INITIAL_CLUSTER=\"").nth(1).and_then(|it| it.split('"').next());
    cluster.start(1, cluster.kind, &[EXISTING, "--initial-cluster", list.ok_or("no list")?])?;
    let learners = |cluster: &Cluster<'_>| {
        let members = cluster.members()?;
        let learners: Vec<&str> = members.lines().filter(|it| it.ends_with("true")).collect();
        ensure(matches!(learners[..], [only] if only.contains("quorate-shadow")), || {
            members.clone()
        })
    };
    eventually("promotion", || learners(cluster))?;
    // These take longer than the leader needs to choose its next learner.
    shadow.wait_for_comparisons(8)?;
    let result = learners(cluster).and(expect(&shadow.signal("-TERM")?, 0, &["Equal in"]));
    cluster.case("the leader does not promote the shadow", result);
    Ok(())
}

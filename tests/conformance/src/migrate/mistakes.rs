//! Mistakes and accidents. Each must get a clear message, and leave the cluster as it was.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use harness::process;
use harness::server::free_port;

use super::cluster::{ALLOW, Cluster, PATIENCE, SHORT, ensure, eventually, expect};

const CLEAN_UP: [&str; 3] = ["migrate", "shadow", "--clean-up"];

pub(super) fn run(cluster: &mut Cluster<'_>) -> Result<(), String> {
    cluster.found(3)?;
    cluster.succeed(&["put", "k", "v"])?;
    let members = cluster.members()?;
    wrong_flags(cluster, &members)?;
    two_shadows(cluster, &members)?;
    killed_shadows(cluster, &members)?;
    no_room(cluster)?;
    members_down(cluster, &members)
}

fn wrong_flags(cluster: &mut Cluster<'_>, members: &str) -> Result<(), String> {
    let etcd = format!("--server={}", cluster.setup.tools.bin("etcd").display());
    let of_member = format!("--peer-url={}", cluster.nodes[0].member.peer_url());
    let taken = format!("--peer-url=http://{}", cluster.nodes[0].member.endpoint());
    let cases: [(&str, &[&str], i32, &str); 5] = [
        ("etcd as the server", &[&etcd], 128, "is not quorate"),
        ("no server", &["--server=./none"], 128, "cannot run ./none"),
        ("a member's URL", &[&of_member], 1, "belongs to n1"),
        ("a port in use", &[&taken], 1, "cannot listen"),
        ("a data directory", &["--", "--data-dir=n1"], 128, "does not take --data-dir"),
    ];
    for (name, args, code, text) in cases {
        let result = expect(&cluster.run_shadow(args)?, code, &[text]);
        cluster.case(name, result.and(cluster.is_as_before(members)));
    }

    let file = cluster.shadow_folder().join("notes");
    fs::create_dir(cluster.shadow_folder()).map_err(|e| e.to_string())?;
    fs::write(&file, "x").map_err(|e| e.to_string())?;
    let result = expect(&cluster.run_shadow(&SHORT)?, 1, &["is not the folder of a shadow"])
        .and(ensure(file.exists(), || "the file is gone".to_owned()));
    cluster.case("a folder of that name is not deleted", result);
    fs::remove_dir_all(cluster.shadow_folder()).map_err(|e| e.to_string())?;

    let mut shadow = cluster.shadow(&SHORT);
    shadow.env("ETCD_CONFIG_FILE", "none.yml").env("ETCD_DATA_DIR", "n1");
    let result = expect(&process::run(&mut shadow, b"", PATIENCE)?, 0, &["Equal in"]);
    cluster.case("a member's variables are ignored", result.and(cluster.is_as_before(members)));
    Ok(())
}

fn two_shadows(cluster: &mut Cluster<'_>, members: &str) -> Result<(), String> {
    let first = cluster.start_shadow()?;
    let with_shadow = cluster.members()?;
    let is_hidden = |line: &str| line.contains("quorate-shadow") && line.ends_with(", , true");
    let result = ensure(with_shadow.lines().any(is_hidden), || with_shadow.clone());
    cluster.case("it is a learner without client URLs", result);
    let mode =
        fs::metadata(cluster.shadow_folder()).map_err(|e| e.to_string())?.permissions().mode();
    cluster.case("the copy is private", ensure(mode & 0o777 == 0o700, || format!("{mode:o}")));

    let result = expect(&cluster.run_shadow(&SHORT)?, 1, &["another shadow is running"])
        .and(expect(&cluster.run(&CLEAN_UP)?, 1, &["another shadow is running"]));
    cluster.case("a second shadow in the same folder", result);
    fs::create_dir(cluster.folder.join("b")).map_err(|e| e.to_string())?;
    let named = format!("the cluster has the shadow {}", cluster.id("quorate-shadow")?);
    let result = expect(&cluster.run_shadow(&["--work-dir=b"])?, 1, &[&named]).and(expect(
        &cluster.run(&[&CLEAN_UP[..], &["--work-dir=b"]].concat())?,
        1,
        &[&named],
    ));
    cluster.case("a second shadow in another folder", result);
    let result = expect(&cluster.run(&["migrate", "plan"])?, 1, &[&named]);
    cluster.case("the plan stops at a shadow", result);

    // A compaction at the current revision is the one for which the releases answer differently.
    let revision = cluster.json(&["put", "k", "v"])?["header"]["revision"].to_string();
    cluster.succeed(&["compaction", &revision])?;
    let result = first
        .wait_for_comparisons(2)
        .and(ensure(cluster.members()? == with_shadow, || "the members have changed".to_owned()));
    cluster.case("the first shadow goes on, also after a compaction", result);
    let result = expect(&first.signal("-INT")?, 0, &["Removed the learner", "Equal in"]);
    cluster.case("Ctrl-C removes it", result.and(cluster.is_as_before(members)));
    Ok(())
}

fn killed_shadows(cluster: &mut Cluster<'_>, members: &str) -> Result<(), String> {
    for is_clean_up in [true, false] {
        let shadow = cluster.start_shadow()?;
        let named = format!("Removed the learner {} at", cluster.id("quorate-shadow")?);
        let server = shadow.server_id()?;
        let is_running = || platform::process_state(server).is_some_and(|(runs, _)| runs);
        eventually("server", || ensure(is_running(), String::new))?;
        shadow.signal("-KILL")?;
        eventually("end of the server", || ensure(!is_running(), || format!("process {server}")))?;
        let (name, output) = match is_clean_up {
            true => ("--clean-up", cluster.run(&CLEAN_UP)?),
            false => ("the next shadow", cluster.run_shadow(&SHORT)?),
        };
        let result = expect(&output, 0, &[&named]).and(cluster.is_as_before(members));
        cluster.case(&format!("after SIGKILL, {name} removes what is left"), result);
    }

    let shadow = cluster.start_shadow()?;
    let mut kill = std::process::Command::new("kill");
    process::succeed(kill.args(["-KILL", &shadow.server_id()?.to_string()]), PATIENCE)?;
    let result = expect(&shadow.wait()?, 1, &["server has ended"]);
    cluster.case("the server is killed", result.and(cluster.is_as_before(members)));
    Ok(())
}

fn no_room(cluster: &mut Cluster<'_>) -> Result<(), String> {
    const TWO: &str = "--max-learners=2";
    let url = format!("--peer-urls=http://127.0.0.1:{}", free_port());
    eventually("addition", || cluster.succeed(&["member", "add", "n4", "--learner", &url]))?;
    let (members, id) = (cluster.members()?, cluster.id("unstarted")?);
    let result = expect(&cluster.run_shadow(&SHORT)?, 1, &["no room for another learner", &id])
        .and(expect(&cluster.run_shadow(&[TWO])?, 1, &["release of a learner is unknown", &id]))
        .and(expect(&cluster.run_shadow(&[TWO, ALLOW])?, 1, &["no room for another"]))
        .and(expect(&cluster.run(&CLEAN_UP)?, 0, &["No shadow has left anything"]))
        .and(cluster.is_as_before(&members));
    cluster.case("no room for a learner", result);
    let result = expect(&cluster.run(&["migrate", "plan"])?, 1, &["has never started"]);
    cluster.case("the plan stops at a member that has not started", result);
    cluster.succeed(&["member", "remove", &id]).map(drop)
}

fn members_down(cluster: &mut Cluster<'_>, members: &str) -> Result<(), String> {
    const QUICK: &str = "--command-timeout=2s";
    cluster.stop(2)?;
    cluster.members()?;
    let result =
        expect(&cluster.run_shadow(&[QUICK])?, 1, &["healthy cluster", "n3 does not answer"])
            .and(expect(&cluster.run(&["migrate", "plan", QUICK])?, 1, &["n3 does not answer"]))
            .and(cluster.is_as_before(members));
    cluster.case("a member is down", result);

    cluster.take(1)?.kill();
    let result = expect(&cluster.run_shadow(&[QUICK])?, 1, &["no quorum"]).and(expect(
        &cluster.run(&["migrate", "plan", QUICK])?,
        1,
        &["no quorum"],
    ));
    cluster.start(1, cluster.kind, &[])?;
    cluster.case("no quorum", result.and(cluster.is_as_before(members)));

    cluster.launch(2, cluster.kind, &["--quota-backend-bytes=1"])?;
    let endpoint = format!("http://{}", cluster.nodes[2].member.endpoint());
    eventually("alarm", || {
        let mut put = cluster.command(&["put", "k", "v"]);
        let output = process::run(put.env("ETCDCTL_ENDPOINTS", &endpoint), b"", PATIENCE)?;
        expect(&output, 1, &["database space exceeded"])?;
        expect(&cluster.run(&["alarm", "list"])?, 0, &["NOSPACE"])
    })?;
    let result = expect(&cluster.run_shadow(&SHORT)?, 1, &["healthy cluster", "NOSPACE"])
        .and(expect(&cluster.run(&["migrate", "plan"])?, 1, &["FAILED  no alarm", "NOSPACE"]))
        .and(cluster.is_as_before(members));
    cluster.case("an alarm is raised", result);
    Ok(())
}

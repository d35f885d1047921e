//! Mistakes and accidents. Each must get a clear message, and leave the cluster as it was.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use harness::process::{self, Signal};
use harness::server::free_port;

use super::fixture::{ALLOW_UNSAFE, Fixture, SHORT_SHADOW, TIMEOUT, WAIT, expect};
use crate::scenario::ensure;

const CLEAN_UP: [&str; 3] = ["migrate", "shadow", "--clean-up"];

pub(super) fn run(fixture: &mut Fixture<'_>) -> Result<(), String> {
    fixture.bootstrap(3)?;
    fixture.succeed(&["put", "k", "v"])?;
    let members = fixture.members()?;
    wrong_flags(fixture, &members)?;
    two_shadows(fixture, &members)?;
    killed_shadows(fixture, &members)?;
    too_many_learners(fixture)?;
    members_down(fixture, &members)
}

fn wrong_flags(fixture: &mut Fixture<'_>, members: &str) -> Result<(), String> {
    let etcd = format!("--server={}", fixture.setup.tools.bin("etcd").display());
    let member_url = format!("--peer-url={}", fixture.cluster.member(0).peer_url());
    let port_in_use = format!("--peer-url=http://{}", fixture.cluster.member(0).endpoint());
    let cases: [(&str, &[&str], i32, &str); 5] = [
        ("etcd as the server", &[&etcd], 128, "is not quorate"),
        ("no server", &["--server=./none"], 128, "cannot run ./none"),
        ("a member's URL", &[&member_url], 1, "belongs to n1"),
        ("a port in use", &[&port_in_use], 1, "cannot listen"),
        ("a data directory", &["--", "--data-dir=n1"], 128, "does not take --data-dir"),
    ];
    for (name, args, code, text) in cases {
        let result = expect(&fixture.run_shadow(args)?, code, &[text]);
        fixture.case(name, result.and(fixture.expect_unchanged(members)));
    }

    let file = fixture.shadow_dir().join("notes");
    fs::create_dir(fixture.shadow_dir()).map_err(|e| e.to_string())?;
    fs::write(&file, "x").map_err(|e| e.to_string())?;
    let result = expect(&fixture.run_shadow(&SHORT_SHADOW)?, 1, &["is not the folder of a shadow"])
        .and(ensure(file.exists(), || "the file is gone".to_owned()));
    fixture.case("a folder of that name is not deleted", result);
    fs::remove_dir_all(fixture.shadow_dir()).map_err(|e| e.to_string())?;

    let mut shadow = fixture.shadow(&SHORT_SHADOW);
    shadow.env("ETCD_CONFIG_FILE", "none.yml").env("ETCD_DATA_DIR", "n1");
    let result = expect(&process::run(&mut shadow, b"", TIMEOUT)?, 0, &["Equal in"]);
    fixture.case("a member's variables are ignored", result.and(fixture.expect_unchanged(members)));
    Ok(())
}

fn two_shadows(fixture: &mut Fixture<'_>, members: &str) -> Result<(), String> {
    let first = fixture.start_shadow()?;
    let with_shadow = fixture.members()?;
    let is_hidden = |line: &str| line.contains("quorate-shadow") && line.ends_with(", , true");
    let result = ensure(with_shadow.lines().any(is_hidden), || with_shadow.clone());
    fixture.case("it is a learner without client URLs", result);
    let mode = fs::metadata(fixture.shadow_dir()).map_err(|e| e.to_string())?.permissions().mode();
    fixture.case("the copy is private", ensure(mode & 0o777 == 0o700, || format!("{mode:o}")));

    let result = expect(&fixture.run_shadow(&SHORT_SHADOW)?, 1, &["another shadow is running"])
        .and(expect(&fixture.run(&CLEAN_UP)?, 1, &["another shadow is running"]));
    fixture.case("a second shadow in the same folder", result);
    fs::create_dir(fixture.dir.join("b")).map_err(|e| e.to_string())?;
    let message = format!("the cluster has the shadow {}", fixture.id("quorate-shadow")?);
    let result = expect(&fixture.run_shadow(&["--work-dir=b"])?, 1, &[&message]).and(expect(
        &fixture.run(&[&CLEAN_UP[..], &["--work-dir=b"]].concat())?,
        1,
        &[&message],
    ));
    fixture.case("a second shadow in another folder", result);
    let result = expect(&fixture.run(&["migrate", "plan"])?, 1, &[&message]);
    fixture.case("the plan stops at a shadow", result);

    // A compaction at the current revision is the one for which the releases answer differently.
    let revision = fixture.json(&["put", "k", "v"])?["header"]["revision"].to_string();
    fixture.succeed(&["compaction", &revision])?;
    let result = first
        .wait_for_comparisons(2)
        .and(ensure(fixture.members()? == with_shadow, || "the members have changed".to_owned()));
    fixture.case("the first shadow goes on, also after a compaction", result);
    let result = expect(&first.signal(Signal::INT)?, 0, &["Removed the learner", "Equal in"]);
    fixture.case("Ctrl-C removes it", result.and(fixture.expect_unchanged(members)));
    Ok(())
}

fn killed_shadows(fixture: &mut Fixture<'_>, members: &str) -> Result<(), String> {
    for is_clean_up in [true, false] {
        let shadow = fixture.start_shadow()?;
        let message = format!("Removed the learner {} at", fixture.id("quorate-shadow")?);
        let server = shadow.server_id()?;
        let is_running = || platform::process_state(server).is_some_and(|(runs, _)| runs);
        WAIT.until("server", || ensure(is_running(), String::new))?;
        shadow.signal(Signal::KILL)?;
        WAIT.until("end of the server", || ensure(!is_running(), || format!("process {server}")))?;
        let (name, output) = match is_clean_up {
            true => ("--clean-up", fixture.run(&CLEAN_UP)?),
            false => ("the next shadow", fixture.run_shadow(&SHORT_SHADOW)?),
        };
        let result = expect(&output, 0, &[&message]).and(fixture.expect_unchanged(members));
        fixture.case(&format!("after SIGKILL, {name} removes what is left"), result);
    }

    let shadow = fixture.start_shadow()?;
    process::signal_id(shadow.server_id()?, Signal::KILL).map_err(|e| e.to_string())?;
    let result = expect(&shadow.wait()?, 1, &["server has ended"]);
    fixture.case("the server is killed", result.and(fixture.expect_unchanged(members)));
    Ok(())
}

fn too_many_learners(fixture: &mut Fixture<'_>) -> Result<(), String> {
    const TWO: &str = "--max-learners=2";
    let url = format!("--peer-urls=http://127.0.0.1:{}", free_port());
    WAIT.until("addition", || fixture.succeed(&["member", "add", "n4", "--learner", &url]))?;
    let members = fixture.members()?;
    let id = fixture.id("unstarted")?;
    let result =
        expect(&fixture.run_shadow(&SHORT_SHADOW)?, 1, &["no room for another learner", &id])
            .and(expect(&fixture.run_shadow(&[TWO])?, 1, &["release of a learner is unknown", &id]))
            .and(expect(&fixture.run_shadow(&[TWO, ALLOW_UNSAFE])?, 1, &["no room for another"]))
            .and(expect(&fixture.run(&CLEAN_UP)?, 0, &["No shadow has left anything"]))
            .and(fixture.expect_unchanged(&members));
    fixture.case("no room for a learner", result);
    let result = expect(&fixture.run(&["migrate", "plan"])?, 1, &["has never started"]);
    fixture.case("the plan stops at a member that has not started", result);
    fixture.succeed(&["member", "remove", &id]).map(drop)
}

fn members_down(fixture: &mut Fixture<'_>, members: &str) -> Result<(), String> {
    const QUICK: &str = "--command-timeout=2s";
    fixture.cluster.stop(2)?;
    fixture.members()?;
    let result =
        expect(&fixture.run_shadow(&[QUICK])?, 1, &["healthy cluster", "n3 does not answer"])
            .and(expect(&fixture.run(&["migrate", "plan", QUICK])?, 1, &["n3 does not answer"]))
            .and(fixture.expect_unchanged(members));
    fixture.case("a member is down", result);

    fixture.cluster.try_take(1)?.kill();
    let result = expect(&fixture.run_shadow(&[QUICK])?, 1, &["no quorum"]).and(expect(
        &fixture.run(&["migrate", "plan", QUICK])?,
        1,
        &["no quorum"],
    ));
    fixture.start(1, fixture.kind, &[])?;
    fixture.case("no quorum", result.and(fixture.expect_unchanged(members)));

    fixture.launch(2, fixture.kind, &["--quota-backend-bytes=1"])?;
    let endpoint = fixture.cluster.member(2).client_url();
    WAIT.until("alarm", || {
        let mut put = fixture.command(&["put", "k", "v"]);
        let output = process::run(put.env("ETCDCTL_ENDPOINTS", &endpoint), b"", TIMEOUT)?;
        expect(&output, 1, &["database space exceeded"])?;
        expect(&fixture.run(&["alarm", "list"])?, 0, &["NOSPACE"])
    })?;
    let result = expect(&fixture.run_shadow(&SHORT_SHADOW)?, 1, &["healthy cluster", "NOSPACE"])
        .and(expect(&fixture.run(&["migrate", "plan"])?, 1, &["FAILED  no alarm", "NOSPACE"]))
        .and(fixture.expect_unchanged(members));
    fixture.case("an alarm is raised", result);
    Ok(())
}

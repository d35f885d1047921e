//! Mistakes and accidents. Each must get a clear message, and leave the cluster as it was.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use harness::process::{self, Signal};
use harness::server::free_port;

use super::trial::{ALLOW, PATIENCE, SHORT, Trial, WAIT, expect};
use crate::story::ensure;

const CLEAN_UP: [&str; 3] = ["migrate", "shadow", "--clean-up"];

pub(super) fn run(trial: &mut Trial<'_>) -> Result<(), String> {
    trial.found(3)?;
    trial.succeed(&["put", "k", "v"])?;
    let members = trial.members()?;
    wrong_flags(trial, &members)?;
    two_shadows(trial, &members)?;
    killed_shadows(trial, &members)?;
    no_room(trial)?;
    members_down(trial, &members)
}

fn wrong_flags(trial: &mut Trial<'_>, members: &str) -> Result<(), String> {
    let etcd = format!("--server={}", trial.setup.tools.bin("etcd").display());
    let of_member = format!("--peer-url={}", trial.cluster.member(0).peer_url());
    let taken = format!("--peer-url=http://{}", trial.cluster.member(0).endpoint());
    let cases: [(&str, &[&str], i32, &str); 5] = [
        ("etcd as the server", &[&etcd], 128, "is not quorate"),
        ("no server", &["--server=./none"], 128, "cannot run ./none"),
        ("a member's URL", &[&of_member], 1, "belongs to n1"),
        ("a port in use", &[&taken], 1, "cannot listen"),
        ("a data directory", &["--", "--data-dir=n1"], 128, "does not take --data-dir"),
    ];
    for (name, args, code, text) in cases {
        let result = expect(&trial.run_shadow(args)?, code, &[text]);
        trial.case(name, result.and(trial.is_as_before(members)));
    }

    let file = trial.shadow_folder().join("notes");
    fs::create_dir(trial.shadow_folder()).map_err(|e| e.to_string())?;
    fs::write(&file, "x").map_err(|e| e.to_string())?;
    let result = expect(&trial.run_shadow(&SHORT)?, 1, &["is not the folder of a shadow"])
        .and(ensure(file.exists(), || "the file is gone".to_owned()));
    trial.case("a folder of that name is not deleted", result);
    fs::remove_dir_all(trial.shadow_folder()).map_err(|e| e.to_string())?;

    let mut shadow = trial.shadow(&SHORT);
    shadow.env("ETCD_CONFIG_FILE", "none.yml").env("ETCD_DATA_DIR", "n1");
    let result = expect(&process::run(&mut shadow, b"", PATIENCE)?, 0, &["Equal in"]);
    trial.case("a member's variables are ignored", result.and(trial.is_as_before(members)));
    Ok(())
}

fn two_shadows(trial: &mut Trial<'_>, members: &str) -> Result<(), String> {
    let first = trial.start_shadow()?;
    let with_shadow = trial.members()?;
    let is_hidden = |line: &str| line.contains("quorate-shadow") && line.ends_with(", , true");
    let result = ensure(with_shadow.lines().any(is_hidden), || with_shadow.clone());
    trial.case("it is a learner without client URLs", result);
    let mode = fs::metadata(trial.shadow_folder()).map_err(|e| e.to_string())?.permissions().mode();
    trial.case("the copy is private", ensure(mode & 0o777 == 0o700, || format!("{mode:o}")));

    let result = expect(&trial.run_shadow(&SHORT)?, 1, &["another shadow is running"]).and(expect(
        &trial.run(&CLEAN_UP)?,
        1,
        &["another shadow is running"],
    ));
    trial.case("a second shadow in the same folder", result);
    fs::create_dir(trial.folder.join("b")).map_err(|e| e.to_string())?;
    let named = format!("the cluster has the shadow {}", trial.id("quorate-shadow")?);
    let result = expect(&trial.run_shadow(&["--work-dir=b"])?, 1, &[&named]).and(expect(
        &trial.run(&[&CLEAN_UP[..], &["--work-dir=b"]].concat())?,
        1,
        &[&named],
    ));
    trial.case("a second shadow in another folder", result);
    let result = expect(&trial.run(&["migrate", "plan"])?, 1, &[&named]);
    trial.case("the plan stops at a shadow", result);

    // A compaction at the current revision is the one for which the releases answer differently.
    let revision = trial.json(&["put", "k", "v"])?["header"]["revision"].to_string();
    trial.succeed(&["compaction", &revision])?;
    let result = first
        .wait_for_comparisons(2)
        .and(ensure(trial.members()? == with_shadow, || "the members have changed".to_owned()));
    trial.case("the first shadow goes on, also after a compaction", result);
    let result = expect(&first.signal(Signal::INT)?, 0, &["Removed the learner", "Equal in"]);
    trial.case("Ctrl-C removes it", result.and(trial.is_as_before(members)));
    Ok(())
}

fn killed_shadows(trial: &mut Trial<'_>, members: &str) -> Result<(), String> {
    for is_clean_up in [true, false] {
        let shadow = trial.start_shadow()?;
        let named = format!("Removed the learner {} at", trial.id("quorate-shadow")?);
        let server = shadow.server_id()?;
        let is_running = || platform::process_state(server).is_some_and(|(runs, _)| runs);
        WAIT.until("server", || ensure(is_running(), String::new))?;
        shadow.signal(Signal::KILL)?;
        WAIT.until("end of the server", || ensure(!is_running(), || format!("process {server}")))?;
        let (name, output) = match is_clean_up {
            true => ("--clean-up", trial.run(&CLEAN_UP)?),
            false => ("the next shadow", trial.run_shadow(&SHORT)?),
        };
        let result = expect(&output, 0, &[&named]).and(trial.is_as_before(members));
        trial.case(&format!("after SIGKILL, {name} removes what is left"), result);
    }

    let shadow = trial.start_shadow()?;
    process::signal_id(shadow.server_id()?, Signal::KILL).map_err(|e| e.to_string())?;
    let result = expect(&shadow.wait()?, 1, &["server has ended"]);
    trial.case("the server is killed", result.and(trial.is_as_before(members)));
    Ok(())
}

fn no_room(trial: &mut Trial<'_>) -> Result<(), String> {
    const TWO: &str = "--max-learners=2";
    let url = format!("--peer-urls=http://127.0.0.1:{}", free_port());
    WAIT.until("addition", || trial.succeed(&["member", "add", "n4", "--learner", &url]))?;
    let members = trial.members()?;
    let id = trial.id("unstarted")?;
    let result = expect(&trial.run_shadow(&SHORT)?, 1, &["no room for another learner", &id])
        .and(expect(&trial.run_shadow(&[TWO])?, 1, &["release of a learner is unknown", &id]))
        .and(expect(&trial.run_shadow(&[TWO, ALLOW])?, 1, &["no room for another"]))
        .and(expect(&trial.run(&CLEAN_UP)?, 0, &["No shadow has left anything"]))
        .and(trial.is_as_before(&members));
    trial.case("no room for a learner", result);
    let result = expect(&trial.run(&["migrate", "plan"])?, 1, &["has never started"]);
    trial.case("the plan stops at a member that has not started", result);
    trial.succeed(&["member", "remove", &id]).map(drop)
}

fn members_down(trial: &mut Trial<'_>, members: &str) -> Result<(), String> {
    const QUICK: &str = "--command-timeout=2s";
    trial.cluster.stop(2)?;
    trial.members()?;
    let result =
        expect(&trial.run_shadow(&[QUICK])?, 1, &["healthy cluster", "n3 does not answer"])
            .and(expect(&trial.run(&["migrate", "plan", QUICK])?, 1, &["n3 does not answer"]))
            .and(trial.is_as_before(members));
    trial.case("a member is down", result);

    trial.cluster.take(1)?.kill();
    let result = expect(&trial.run_shadow(&[QUICK])?, 1, &["no quorum"]).and(expect(
        &trial.run(&["migrate", "plan", QUICK])?,
        1,
        &["no quorum"],
    ));
    trial.start(1, trial.kind, &[])?;
    trial.case("no quorum", result.and(trial.is_as_before(members)));

    trial.launch(2, trial.kind, &["--quota-backend-bytes=1"])?;
    let endpoint = trial.cluster.member(2).client_url();
    WAIT.until("alarm", || {
        let mut put = trial.command(&["put", "k", "v"]);
        let output = process::run(put.env("ETCDCTL_ENDPOINTS", &endpoint), b"", PATIENCE)?;
        expect(&output, 1, &["database space exceeded"])?;
        expect(&trial.run(&["alarm", "list"])?, 0, &["NOSPACE"])
    })?;
    let result = expect(&trial.run_shadow(&SHORT)?, 1, &["healthy cluster", "NOSPACE"])
        .and(expect(&trial.run(&["migrate", "plan"])?, 1, &["FAILED  no alarm", "NOSPACE"]))
        .and(trial.is_as_before(members));
    trial.case("an alarm is raised", result);
    Ok(())
}

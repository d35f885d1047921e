//! Offline migration with all members stopped, as docs/tasks/move-stopped.md describes it, from
//! releases that are never safe beside ours.

use std::fs;
use std::path::Path;
use std::process::Command;

use harness::process;

use super::journey::{exchange_member, writer};
use super::trial::{ALLOW, PATIENCE, Trial, WAIT, expect};
use crate::story::{Kind, ensure};

/// Unpacks the package `etcd-server` of this machine's distribution into `folder`, unless that is
/// done. It must have etcd 3.4, as that of Debian 12 has. Nothing is installed.
pub(super) fn unpack_34(folder: &Path) -> Result<(), String> {
    let binary = folder.join("usr/bin/etcd");
    if !binary.exists() {
        fs::create_dir_all(folder).map_err(|e| format!("{}: {e}", folder.display()))?;
        let script = "apt-get download etcd-server && dpkg-deb --extract etcd-server_*.deb .";
        process::succeed(Command::new("sh").current_dir(folder).args(["-c", script]), PATIENCE)?;
    }
    let version = process::succeed(Command::new(binary).arg("--version"), PATIENCE)?;
    ensure(version.contains("etcd Version: 3.4."), || format!("the package has {version}"))
}

pub(super) fn run(trial: &mut Trial<'_>) -> Result<(), String> {
    let old = trial.kind;
    let has_way_back = old.version() == "3.5";
    trial.cluster.flags = vec!["--snapshot-count=100".to_owned()];
    trial.found(3)?;
    let record = trial.folder.join("record");
    write(trial, &record, "1")?;
    trial.succeed(&["compaction", "--physical", "200"])?;
    // These releases go on storing a promoted learner as a learner, or keep members only in their
    // WAL.
    exchange_member(trial, 0, "n4", old, &[])?;
    write(trial, &record, "2")?;
    let members = trial.members()?;
    let result = WAIT.until("a plan with this advice", || {
        expect(&trial.run(&["migrate", "plan"])?, 1, &["docs/tasks/move-stopped.md"])
    });
    trial.case("the plan refuses the release, and names this way", result);

    let doctor = ["doctor", ALLOW, "--max-hash-bytes=0", "--skip=disk,network,elections"];
    let result = expect(&trial.run(&doctor)?, 0, &["alarms, hashes"]);
    trial.case("the doctor finds equal hashes before the move", result);
    let flags: &[&str] = if has_way_back { &["--max-cluster-version=3.5"] } else { &[] };
    replace_all(trial, Kind::Ours, flags)?;
    write(trial, &record, "3")?;
    let output = trial.run(&["migrate", "plan", "--wait=60s"])?;
    let result = expect(&output, 0, &["ok      the hashes are equal", "Done: all members run"])
        .and(trial.is_as_before(&members))
        .and(verify(trial, &record));
    trial.case("ours have the same members, equal hashes and every write", result);

    if has_way_back {
        replace_all(trial, old, &[])?;
        write(trial, &record, "4")?;
        let result = expect(&trial.run(&doctor)?, 0, &["alarms, hashes"])
            .and(trial.is_as_before(&members))
            .and(verify(trial, &record));
        trial.case("so has etcd after the way back", result);
    }
    Ok(())
}

/// Stops all members before it starts any with this server.
fn replace_all(trial: &mut Trial<'_>, kind: Kind, flags: &[&str]) -> Result<(), String> {
    let numbers = trial.cluster.running();
    numbers.iter().try_for_each(|number| trial.cluster.stop(*number))?;
    numbers.iter().try_for_each(|number| trial.launch(*number, kind, flags))?;
    trial.cluster.wait_all_healthy()
}

fn write(trial: &Trial<'_>, record: &Path, seed: &str) -> Result<(), String> {
    let mut load = writer(trial, "load", &trial.endpoints(), record);
    process::succeed(load.args(["-ops", "500", "-persist", "-seed", seed]), PATIENCE).map(drop)
}

/// Checks that each member has every acknowledged write.
fn verify(trial: &Trial<'_>, record: &Path) -> Result<(), String> {
    trial.cluster.servers().try_for_each(|server| {
        let mut verify = writer(trial, "verify", &server.endpoint(), record);
        process::succeed(&mut verify, PATIENCE).map(drop)
    })
}

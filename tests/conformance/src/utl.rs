//! Part `utl`: compares our etcdutl with etcd's, on backups and data directories that each kind of
//! server has written.
//!
//! Both tools run `conformance/utl.txt` on copies of the same files. Then each server must form a
//! cluster on the directories that our tool restores, and serve every acknowledged write.
//! [`inspection`] compares the commands that are separate programs in etcd.

mod inspection;
mod repair;

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use harness::process::{self, Output};
use harness::server::{Member, Server, restore_as};
use harness::{Cluster, Outcome};

use super::Setup;

const TIMEOUT: Duration = Duration::from_secs(60);
/// Defines the command of `utl.txt`.
const UTL: &str = r#"utl() { "$TOOL" "$@"; }"#;

pub(super) fn run(setup: &Setup<'_>, outcome: &mut Outcome) -> Result<(), String> {
    let Setup { tools, quorate, work, .. } = *setup;
    let official = tools.bin("etcdutl");
    let our_tool = setup.our_tool("etcdutl")?;
    let lines = script(setup, "utl.txt")?;
    tools.inspection_tools()?;
    let current = [("3.7.5", tools.bin("etcd")), ("ours", quorate.to_owned())];
    let old = tools.has_35().then(|| ("3.5.1", tools.bin35("etcd")));
    for (name, server) in current.iter().chain(&old) {
        let files = work.join(name);
        write_files(setup, server, &files)?;
        let outputs = run_script(&official, UTL, &files, &lines)?
            .into_iter()
            .zip(run_script(&our_tool, UTL, &files, &lines)?);
        for (line, (want, got)) in lines.iter().zip(outputs) {
            outcome.case(&format!("files of {name}: {line}"), compare(&want, &got));
        }
        for (reader, server) in &current {
            let result = serve_restored(setup, &our_tool, server, &files);
            outcome.case(&format!("three members of {reader} serve a backup of {name}"), result);
        }
        inspection::compare(setup, &our_tool, (name, server), outcome)?;
    }
    for (name, server) in &current {
        let result = repair::compare(setup, &our_tool, server);
        outcome.case(
            &format!("a flipped bit in each page of {name} costs no more than with bbolt"),
            result,
        );
    }
    outcome.case("dump-metrics starts a cluster", inspection::list_metrics(&our_tool));
    Ok(())
}

/// The commands of a script.
fn script(setup: &Setup<'_>, name: &str) -> Result<Vec<String>, String> {
    let text =
        fs::read_to_string(setup.tools.source.join(name)).map_err(|e| format!("{name}: {e}"))?;
    Ok(text
        .lines()
        .filter(|line| !line.is_empty() && !line.starts_with('#'))
        .map(str::to_owned)
        .collect())
}

/// Lets a server write the data directory `data` and the backup `backup.db`. `record` lists the
/// acknowledged writes.
fn write_files(setup: &Setup<'_>, server: &Path, files: &Path) -> Result<(), String> {
    let server = Server::start(server, &Member::new(files.join("data")), &[])?;
    finish(writer(setup, "load", &server, files).args(["-ops", "500", "-big", "2"]))?;
    for line in [
        "put gone soon",
        "del gone",
        "user add ann:secret",
        "compaction 10 --physical",
        "snapshot save backup.db",
    ] {
        finish(setup.tools.etcdctl(&server.endpoint()).current_dir(files).args(line.split(' ')))?;
    }
    server.stop()
}

fn writer(setup: &Setup<'_>, verb: &str, server: &Server, files: &Path) -> Command {
    setup.tools.writer(verb, &server.endpoint(), &files.join("record"))
}

/// Runs the lines in a shell, in a new copy of the files. `functions` defines their commands, and
/// can use `$TOOL`.
fn run_script(
    tool: &Path,
    functions: &str,
    files: &Path,
    lines: &[String],
) -> Result<Vec<Output>, String> {
    let copy = files.with_file_name("copy");
    let _ = fs::remove_dir_all(&copy);
    finish(Command::new("cp").arg("-R").arg(files).arg(&copy))?;
    let run = |line: &String| {
        let mut shell = Command::new("sh");
        shell.current_dir(&copy).env("TOOL", tool).arg("-c");
        process::run(shell.arg(format!("{functions}\n{line}")), b"", TIMEOUT)
    };
    lines.iter().map(run).collect()
}

/// Compares exit codes, results and errors. The log is left out, since etcd's has lines of its
/// libraries.
fn compare(want: &Output, got: &Output) -> Result<(), String> {
    let describe = |output: &Output| {
        let stderr = without_additions(&String::from_utf8_lossy(&output.stderr));
        let is_log = |line: &str| matches!(line.split('\t').nth(1), Some("info" | "warn"));
        let errors: Vec<&str> = stderr.lines().filter(|line| !is_log(line)).collect();
        format!(
            "exit {}, stdout {:?}, stderr {errors:?}",
            output.code,
            without_additions(&output.text())
        )
    };
    let want = describe(want);
    let got = describe(got);
    if want == got { Ok(()) } else { Err(format!("\n    etcd: {want}\n    ours: {got}")) }
}

/// Removes the paragraph of the usage that lists the commands which etcd's tool lacks.
fn without_additions(text: &str) -> String {
    text.split_inclusive("\n\n")
        .filter(|part| !part.starts_with("Additional Commands:\n"))
        .collect()
}

fn serve_restored(
    setup: &Setup<'_>,
    tool: &Path,
    server: &Path,
    files: &Path,
) -> Result<(), String> {
    let dir = setup.work.join("restored");
    let _ = fs::remove_dir_all(&dir);
    let members = ["a", "b", "c"].map(|name| Member::named(name, dir.join(name)));
    for member in &members {
        let mut restore = Command::new(tool);
        restore.args(["snapshot", "restore"]).arg(files.join("backup.db"));
        finish(restore_as(&mut restore, member, &members))?;
    }
    for server in Cluster::found(server, members, &[])?.servers() {
        finish(&mut writer(setup, "verify", server, files))?;
        finish(setup.tools.etcdctl(&server.endpoint()).args(["user", "get", "ann"]))?;
    }
    Ok(())
}

fn finish(command: &mut Command) -> Result<String, String> {
    process::succeed(command, TIMEOUT)
}

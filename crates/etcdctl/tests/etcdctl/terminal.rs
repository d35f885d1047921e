//! etcd's commands print the same on a terminal as into a pipe. The program `script` is the
//! terminal.

#![cfg(unix)]

use std::process::Command;
use std::time::{Duration, Instant};

use testkit::etcd::embedded::{Endpoints as _, TestCluster};
use testkit::process::output_of;
use testkit::{PATIENCE, process};

use crate::mock::down;

/// Runs a line of the shell. Returns its output without the log and the durations, which differ
/// each time.
fn output(shell: &[&str], line: &str) -> Vec<String> {
    let mut command = Command::new(shell[0]);
    command.args(&shell[1..]).arg(format!("exec 2>&1; {line}"));
    command.env("TERM", "xterm").env("SHELL", "/bin/sh").env_remove("NO_COLOR");
    let output = output_of(command.current_dir(env!("CARGO_TARGET_TMPDIR")));
    let text = String::from_utf8(output.stdout).expect("text");
    let lines = text.lines().filter(|line| !line.starts_with(r#"{"level""#));
    lines.map(|line| line.split("took").next().unwrap_or(line).to_owned()).collect()
}

#[test]
fn a_terminal_gets_the_same_lines_as_a_pipe() {
    const TERMINAL: &[&str] = &["script", "/dev/null", "-qc"];
    let version = process::run(Command::new("script").arg("--version"), b"", PATIENCE);
    if !platform::is_linux() || version.is_err() {
        return testkit::skip("script of util-linux");
    }
    let cluster = TestCluster::start(1).expect("a cluster");
    let etcdctl = env!("CARGO_BIN_EXE_etcdctl");
    let up = format!("'{etcdctl}' --command-timeout 60s --endpoints {}", cluster.endpoint(0));
    let down = format!("'{etcdctl}' --command-timeout 100ms --endpoints '{}'", down());
    for line in [
        format!("{up} version"),
        format!(r"printf '\nput a b\n\n\n' | {up} txn"),
        format!("{up} watch a --rev 3 -- false"),
        format!("{up} endpoint health"),
        format!("{up} defrag"),
        format!("{up} snapshot save terminal.db && rm terminal.db"),
        format!("{up} compact 3 >/dev/null 2>&1; {up} get a --rev 1"),
        format!("{down} endpoint health"),
        format!("{down} defrag"),
    ] {
        let started_at = Instant::now();
        let mut terminal_lines = output(TERMINAL, &line);
        // On a busy machine, a command may be slow enough for a line of progress.
        if started_at.elapsed() >= Duration::from_secs(2) {
            terminal_lines.retain(|line| !line.contains('\r'));
        }
        assert!(!terminal_lines.is_empty(), "{line}");
        assert_eq!(terminal_lines, output(&["sh", "-c"], &line), "{line}");
    }
    let terminal_lines = output(TERMINAL, &format!("{up} --debug get a --rev 1"));
    assert!(terminal_lines.iter().any(|line| line.contains("Hint: ")), "{terminal_lines:?}");
}

//! Runs the tools that do the work.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use crate::Result;

/// The timeout for a tool or a check.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(900);

/// A binary that runs in `dir`, with output that does not depend on the locale.
pub(crate) fn tool(name: &str, dir: &Path) -> Command {
    let mut command = Command::new(name);
    command.current_dir(dir).env("LC_ALL", "C");
    command
}

pub(crate) fn cargo(dir: &Path) -> Command {
    let mut cargo = harness::cargo();
    cargo.current_dir(dir);
    cargo
}

pub(crate) fn git(args: &[&str]) -> Result<String> {
    Ok(output(tool("git", &harness::root()).args(args))?.trim().to_owned())
}

/// Returns the standard output of a command that must succeed.
pub(crate) fn output(command: &mut Command) -> Result<String> {
    harness::process::succeed(command, TIMEOUT)
}

/// Runs a command that must succeed, and lets it show its progress.
pub(crate) fn run(command: &mut Command) -> Result {
    match command.stdin(Stdio::null()).status() {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => Err(format!("{command:?}: {status}")),
        Err(err) => Err(format!("cannot run {}: {err}", command.get_program().display())),
    }
}

/// Finds a binary in `PATH`. The error names the Debian package that has it.
pub(crate) fn find(program: &str, package: &str) -> Result<PathBuf> {
    harness::on_path(program)
        .ok_or_else(|| format!("{program} is missing: apt-get install {package}"))
}

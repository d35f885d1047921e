//! Runs the tools that do the work.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use crate::Result;

/// The timeout for a tool or a check.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(900);

/// A binary that runs in `folder`, with output that does not depend on the locale.
pub(crate) fn tool(name: &str, folder: &Path) -> Command {
    let mut command = Command::new(name);
    command.current_dir(folder).env("LC_ALL", "C");
    command
}

pub(crate) fn cargo(folder: &Path) -> Command {
    let mut cargo = harness::cargo();
    cargo.current_dir(folder);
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
    let path = std::env::var_os("PATH").unwrap_or_default();
    let found = std::env::split_paths(&path).map(|dir| dir.join(program)).find(|it| it.is_file());
    found.ok_or_else(|| format!("{program} is missing: apt-get install {package}"))
}

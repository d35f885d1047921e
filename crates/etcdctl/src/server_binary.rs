//! Runs the `etcd` binary, and distinguishes quorate's from upstream's. `doctor config` and the
//! commands of `migrate` need quorate's. `etcdutl` is found in the same way.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::{env, io};

use serde::Deserialize;

/// Why [`find`] has no result.
pub(crate) const NOT_FOUND: &str = "quorate's server is neither beside this program nor on PATH";

/// The output of `etcd check-config`.
#[derive(Deserialize)]
pub(crate) struct CheckConfigOutput {
    pub(crate) starts: bool,
    pub(crate) problems: Vec<Problem>,
}

#[derive(Deserialize)]
pub(crate) struct Problem {
    pub(crate) stops_start: bool,
    pub(crate) message: String,
    pub(crate) details: Vec<String>,
    pub(crate) advice: Option<String>,
}

/// A command for the server that does not inherit etcd's variables. On a member's machine they may
/// name that member's configuration file or data directory, and those of etcdctl may hold a
/// password.
pub(crate) fn command(binary: &Path) -> Command {
    let mut command = Command::new(binary);
    for (name, _) in env::vars_os() {
        if name.as_encoded_bytes().starts_with(b"ETCD") || name == "NOTIFY_SOCKET" {
            command.env_remove(name);
        }
    }
    command.stdin(Stdio::null());
    command
}

/// Whether the binary is quorate's. Each of etcd's exits after `--version`, and only ours print a
/// line about quorate.
pub(crate) fn is_quorate(binary: &Path) -> io::Result<bool> {
    let output = command(binary).arg("--version").output()?;
    let text = String::from_utf8_lossy(&output.stdout);
    Ok(text.lines().any(|line| line.to_ascii_lowercase().starts_with("quorate version: ")))
}

/// Finds quorate's server.
pub(crate) fn find() -> Option<PathBuf> {
    find_program("etcd")
}

/// Finds one of quorate's binaries. Before a migration, the first one on PATH is usually
/// upstream's. A binary that cannot be run is skipped too.
pub(crate) fn find_program(name: &str) -> Option<PathBuf> {
    let exe_dir = env::current_exe().ok().and_then(|exe| Some(exe.parent()?.to_owned()));
    let path = env::var_os("PATH").unwrap_or_default();
    let dirs = exe_dir.into_iter().chain(env::split_paths(&path)).filter(|dir| dir.is_absolute());
    let mut binaries = dirs.map(|dir| dir.join(format!("{name}{}", env::consts::EXE_SUFFIX)));
    binaries.find(|binary| is_quorate(binary).unwrap_or(false))
}

/// Runs `check-config` with these arguments. `server` is a command without any.
pub(crate) fn check_config(
    server: &mut Command,
    arguments: &[String],
) -> Result<CheckConfigOutput, String> {
    let output = server.arg("check-config").args(arguments).output();
    let result = output.map_err(|error| error.to_string()).and_then(|output| {
        serde_json::from_slice(&output.stdout)
            .map_err(|_| explain_missing_result(output.status.code(), &output.stderr))
    });
    result.map_err(|reason| format!("{} check-config: {reason}", server.get_program().display()))
}

/// Explains a run of `etcd check-config` that has printed no result. etcd's own server takes the
/// word for an invalid flag, and exits with 1. Ours exits with 1 only after printing a result.
fn explain_missing_result(exit_code: Option<i32>, stderr: &[u8]) -> String {
    let stderr_text = String::from_utf8_lossy(stderr);
    match exit_code == Some(1) || stderr_text.trim().is_empty() {
        true => "no verdict; use the server of this release".to_owned(),
        false => stderr_text.trim().to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::explain_missing_result;

    #[test]
    fn the_exit_code_distinguishes_the_server_of_etcd_from_an_unreadable_source() {
        let too_old = "no verdict; use the server of this release";
        assert_eq!(explain_missing_result(Some(1), b"failed to verify flags\n"), too_old);
        assert_eq!(explain_missing_result(None, b""), too_old);
        let unreadable = "check-config.env: no such file or directory";
        assert_eq!(explain_missing_result(Some(2), unreadable.as_bytes()), unreadable);
    }
}

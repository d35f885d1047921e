//! Runs the `etcd` binary, and distinguishes quorate's from upstream's. `doctor config` and
//! `migrate shadow` both need quorate's.

use std::path::Path;
use std::process::{Command, Stdio};
use std::{env, io};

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

/// Whether the binary is quorate's server. Every etcd exits after `--version`, and only ours prints
/// a line about quorate.
pub(crate) fn is_quorate(binary: &Path) -> io::Result<bool> {
    let output = command(binary).arg("--version").output()?;
    let text = String::from_utf8_lossy(&output.stdout);
    Ok(text.lines().any(|line| line.starts_with("quorate Version: ")))
}

//! Kills a child process even if this process dies.

use std::os::unix::process::CommandExt as _;
use std::process::{Command, Stdio};

use crate::process::KillOnDrop;

/// Starts a shell that kills a member when its input closes, which happens if this process dies by
/// a signal or a panic. Nothing is dropped then, and a stopped member does not react to Ctrl-C. The
/// shell has a process group of its own, so Ctrl-C does not reach it.
pub fn guard(pid: u32) -> Result<KillOnDrop, String> {
    let mut shell = Command::new("sh");
    shell.args(["-c", &format!("read -r line; kill -KILL {pid}")]).process_group(0);
    KillOnDrop::spawn(shell.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()))
}

//! Sets up a process as Go's runtime does before `main`. Each of our programs begins with this.
//!
//! A process inherits its limits, its signal mask and its ignored signals. Rust's runtime keeps
//! them, and Go's replaces those that would break a program.

use std::ffi::OsStr;
use std::process::Command;

/// Raises the limit on open files, and sets the signal dispositions and the signal mask. The main
/// thread must call this first, because other threads inherit its mask.
pub fn set_up_process() {
    #[cfg(unix)]
    {
        crate::raise_descriptor_limit();
        crate::signals::set_dispositions();
        // After a restart, signals stay pending until the program has its own handlers.
        if !crate::program::is_restarted() {
            crate::Program::accept_signals();
        }
    }
}

/// A command that runs a program of the user. It gets the limit on open files that this process has
/// inherited, because a program that calls `select` fails with high descriptors.
#[must_use]
pub fn user_command(program: impl AsRef<OsStr>) -> Command {
    #[cfg_attr(not(unix), expect(unused_mut, reason = "Windows has no such limit"))]
    let mut command = Command::new(program);
    #[cfg(unix)]
    crate::process::restore_descriptor_limit(&mut command);
    command
}

//! Restarts the program in its own process after a panic, so that `--self-heal` and a takeover need no supervisor.
//!
//! Storage code panics at a damaged page. The start checks all data, and so finds out whether damage was the cause.

use std::os::unix::process::CommandExt;
use std::process::Command;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};
use std::{env, io};

use tracing::{error, warn};

use crate::EXIT_PANIC;

/// The environment variable that counts the restarts after short runs.
const COUNT_VARIABLE: &str = "QUORATE_RESTARTS";
/// A run that is longer than this sets the count back.
const SHORT_RUN: Duration = Duration::from_secs(60);
/// The most restarts in a row after short runs. Repeated replacements stay below this, because their pauses grow.
const COUNT_MAX: u32 = 8;

/// Restarts the program with the arguments of its start.
#[derive(Debug)]
pub(crate) struct Restarter {
    /// A second thread that panics waits for this lock until the program is replaced.
    command: Mutex<Command>,
    started: Instant,
}

impl Restarter {
    pub(crate) fn start() -> io::Result<Self> {
        let mut command = Command::new(env::current_exe()?);
        let mut arguments = env::args_os();
        command.arg0(arguments.next().unwrap_or_default()).args(arguments);
        Ok(Self { command: Mutex::new(command), started: Instant::now() })
    }

    /// Restarts the program, or ends it. The lines in the log begin with `feature`.
    pub(crate) fn restart(&self, feature: &str) -> ! {
        let mut command = self.command.lock().unwrap_or_else(PoisonError::into_inner);
        let error = exec(&mut command, self.started.elapsed(), feature);
        error!(level = "fatal", error, "{feature}: failed to restart");
        std::process::exit(EXIT_PANIC);
    }
}

/// Whether a [`Restarter`] has started this program.
pub(crate) fn has_restarted() -> bool {
    env::var_os(COUNT_VARIABLE).is_some()
}

/// Replaces the program. Returns only if it does not, with the reason.
fn exec(command: &mut Command, uptime: Duration, feature: &str) -> String {
    let count = env::var(COUNT_VARIABLE).ok().and_then(|count| count.parse::<u32>().ok());
    let count = count.filter(|_| uptime < SHORT_RUN).unwrap_or(0);
    if count >= COUNT_MAX {
        return format!("{count} restarts in a row have not helped; see the errors above");
    }
    warn!("{feature}: restarting");
    command.env(COUNT_VARIABLE, (count + 1).to_string()).exec().to_string()
}

//! The disaster recovery commands for a standby site. Upstream etcdctl does not have them.
//!
//! They only send requests and print results. The safety decisions are made in
//! [`standby`].

mod failover;
mod lost;
mod site;
mod status;
mod switchover;

use std::fmt::Display;
use std::time::{Duration, Instant};
use std::{io, thread};

use cobra::{Command, Flag, Kind};
use platform::Throttle;
use standby::MemberEntry;

use crate::exit::{ERROR, Exit};
use crate::session::{Action, Session};
use crate::{output, printable};

pub(crate) const COMMAND: Command<Action> = Command::parent(
    "standby <subcommand>",
    "Disaster recovery commands: standby status, switchover and failover",
    &[status::COMMAND, switchover::COMMAND, failover::COMMAND, lost::COMMAND],
)
.extra();

const YES: Flag = Flag::switch("yes", "do not ask for confirmation");
const WAIT: Flag = Flag::new("wait", Kind::Duration, "5m0s", "timeout for each step");
const EXCLUDE_FLAG: Flag =
    Flag::new("without", Kind::List, "[]", "names or IDs of standbys to exclude");

/// Appended to advice to pass more endpoints, because a flag is rejected while its environment
/// variable is set.
const ENDPOINTS_VARIABLE_ADVICE: &str =
    "If ETCDCTL_ENDPOINTS is exported, change that variable instead of giving --endpoints";

/// The delay before a blocked step is retried.
const RETRY_DELAY: Duration = Duration::from_millis(300);
/// The time after which the same reason to wait is shown again.
const REMINDER_INTERVAL: Duration = Duration::from_secs(10);

/// Prints a line that may quote a server.
fn print_line(line: &str) {
    output::line(&printable::escape(line));
}

/// Appends a sentence to a string that may lack its final punctuation.
fn add_sentence(text: &str, sentence: &str) -> String {
    let period = if text.ends_with(['.', '?']) { "" } else { "." };
    format!("{text}{period} {sentence}")
}

fn failure(reason: impl Display) -> Exit {
    Exit::new(ERROR, reason).printable()
}

/// The error for a command that has changed nothing.
fn failure_without_changes(reason: impl Display) -> Exit {
    failure(format!("{reason}. This command has changed nothing"))
}

fn names<'a>(members: impl IntoIterator<Item = &'a MemberEntry>) -> String {
    members.into_iter().map(MemberEntry::to_string).collect::<Vec<_>>().join(", ")
}

/// A standby's staleness. It is an upper bound, so it is rounded up.
fn format_staleness(age: Duration) -> String {
    gotext::std_duration(Duration::from_secs(age.as_secs().min(u32::MAX.into()) + 1))
}

/// Reports why a step is blocked, times out after `--wait`, and tracks whether the command has
/// changed anything.
struct StepTracker {
    step_timeout: Duration,
    last_step_at: Instant,
    wait_throttle: Throttle<Instant, String>,
    /// Set before each request that may change something.
    may_have_changed_cluster: bool,
}

impl StepTracker {
    fn new(session: &Session) -> Self {
        Self {
            step_timeout: session.input.duration("wait"),
            last_step_at: Instant::now(),
            wait_throttle: Throttle::new(REMINDER_INTERVAL),
            may_have_changed_cluster: false,
        }
    }

    fn failure(&self, reason: impl Display) -> Exit {
        if self.may_have_changed_cluster {
            failure(reason)
        } else {
            failure_without_changes(reason)
        }
    }

    /// Prompts the operator to confirm what was printed, unless `--yes` is given. Returns whether
    /// it has prompted, which may have taken arbitrarily long.
    fn confirm(&mut self, session: &Session) -> Result<bool, Exit> {
        if session.input.bool("yes") {
            return Ok(false);
        }
        output::stderr("Type yes to go on: ");
        let mut input = String::new();
        if io::stdin().read_line(&mut input).is_err() || input.trim() != "yes" {
            return Err(self.failure("not confirmed; type yes, or add --yes"));
        }
        self.last_step_at = Instant::now();
        Ok(true)
    }

    fn on_step(&mut self, message: &str) {
        print_line(message);
        self.last_step_at = Instant::now();
    }

    fn wait(&mut self, reason: &str) -> Result<(), Exit> {
        if self.last_step_at.elapsed() >= self.step_timeout {
            return Err(self.failure(format!(
                "stopped after --wait; the command can be repeated. Held up by: {reason}"
            )));
        }
        if self.wait_throttle.is_due_for(reason.to_owned(), Instant::now()) {
            output::stderr(&format!("Waiting: {}\n", printable::escape(reason)));
        }
        thread::sleep(RETRY_DELAY);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::add_sentence;

    #[test]
    fn a_question_mark_gets_no_period() {
        assert_eq!(add_sentence("Is it up?", "Wait"), "Is it up? Wait");
        assert_eq!(add_sentence("It is down", "Wait"), "It is down. Wait");
    }
}

//! Runs the command given to `lock`, and terminates it before the lock's lease can expire.
//!
//! DIFF(etcd): etcd lets the command keep running concurrently with that of the next holder, and
//! does not report the loss.

mod schedule;
#[cfg(unix)]
pub(crate) mod supervisor;
#[cfg(unix)]
mod tree;
#[cfg(unix)]
mod unix;
#[cfg(windows)]
mod windows;

use std::process::{Command, Stdio};

use client::concurrency::{Mutex, Session};
use platform::uptime;
use serde::{Deserialize, Serialize};
use stdio::words::os_str;

use self::schedule::Schedule;
#[cfg(unix)]
use self::unix as native;
#[cfg(windows)]
use self::windows as native;
use super::child::{Failure, failure};
use crate::exit::{ERROR, Exit};

/// The user's command, and the lock that is held for it.
pub(super) struct Job<'a> {
    pub(super) program: &'a [u8],
    pub(super) arguments: &'a [Vec<u8>],
    pub(super) mutex: &'a Mutex,
}

/// How a job has ended.
#[derive(Debug, Deserialize, Serialize)]
enum Outcome {
    /// It exited, or could not be started.
    Finished(Option<Failure>),
    /// It was terminated at its deadline.
    Ended,
    /// Some of its processes could not be killed.
    Survived,
}

impl Job<'_> {
    /// Runs the job whatever happens to the lock.
    pub(super) async fn run_unsupervised(&self) -> Option<Failure> {
        let mut command = self.command();
        // Another thread waits, because the lease must be kept alive at the same time.
        let status = tokio::task::spawn_blocking(move || command.status()).await;
        failure(self.program, status.unwrap_or_else(|error| Err(error.into())))
    }

    /// Runs the job for as long as the session's lease is guaranteed to be valid.
    ///
    /// # Errors
    /// If the lease was lost or about to expire. The lock must not be released then, since a
    /// process may have survived.
    pub(super) async fn run_while_locked(
        &self,
        lease_session: &Session,
    ) -> Result<Option<Failure>, Exit> {
        let lock_lost_error = |consequence: &str| {
            let cause = "session expired: the lock's lease was revoked or not renewed in time";
            Err(Exit::new(ERROR, format!("{cause}, {consequence}")))
        };
        let mut schedule = Schedule { expiry: uptime(), ttl: lease_session.ttl() };
        while schedule.terminate_at() <= uptime() {
            let Some(expiry) = lease_session.renewed_beyond(schedule.expiry).await else {
                return lock_lost_error("so the command was not started");
            };
            schedule.expiry = expiry;
        }
        match native::run(self, lease_session, schedule).await {
            Ok(Outcome::Finished(_)) if lease_session.is_done() => {
                lock_lost_error("so the command may have run without the lock")
            }
            Ok(Outcome::Finished(failure)) => Ok(failure),
            Ok(Outcome::Ended) => {
                lock_lost_error("so the command was ended; see --ttl and --keep-running")
            }
            Ok(Outcome::Survived) => {
                let text = "the lock is lost, but the command could not be killed; end its processes as their user";
                Err(Exit::new(ERROR, text))
            }
            Err(error) => {
                let advice = "--keep-running runs it without supervision";
                Err(Exit::new(ERROR, format!("cannot supervise the command: {error}; {advice}")))
            }
        }
    }

    fn command(&self) -> Command {
        let mut command = platform::user_command(os_str(self.program));
        self.add_arguments_and_variables(command.stdin(Stdio::null()));
        command
    }

    fn add_arguments_and_variables(&self, command: &mut Command) {
        command
            .args(self.arguments.iter().map(|argument| os_str(argument)))
            .env("ETCD_LOCK_KEY", os_str(self.mutex.key()))
            .env("ETCD_LOCK_REV", self.mutex.header().revision.to_string());
    }
}

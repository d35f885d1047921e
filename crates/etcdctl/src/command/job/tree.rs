//! Reaps and terminates all descendants of this process. Outside Linux, only the job's first
//! process is known.

use std::os::unix::process::ExitStatusExt as _;
use std::process::ExitStatus;
use std::thread;
use std::time::Duration;

use platform::uptime;
use rustix::io::Errno;
use rustix::process::{Pid, Signal, WaitOptions, kill_process, wait};

use super::schedule::Schedule;

const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// How long SIGKILL is retried. It cannot kill another user's process, or one that hangs in the
/// kernel.
const KILL_TIMEOUT: Duration = Duration::from_secs(5);

/// The processes of a job.
#[derive(Debug, Default)]
pub(super) struct ProcessTree {
    /// The first process, until it is reaped.
    root: Option<Pid>,
    status: Option<ExitStatus>,
}

impl ProcessTree {
    pub(super) fn new(root: Pid) -> Self {
        Self { root: Some(root), status: None }
    }

    /// The exit status of the first process; `None` while it runs.
    pub(super) fn status(&mut self) -> Option<ExitStatus> {
        self.reap();
        self.status
    }

    /// Sends SIGTERM to all processes, and SIGKILL after the grace period. Returns whether all have
    /// exited.
    pub(super) fn terminate(&mut self, schedule: Schedule) -> bool {
        let kill_at = schedule.kill_at(uptime());
        if uptime() < kill_at {
            // A stopped process handles SIGTERM only when it continues.
            self.signal_all(&[Signal::TERM, Signal::CONT]);
        }
        while self.reap() && uptime() < kill_at {
            thread::sleep(POLL_INTERVAL);
        }
        let give_up_at = uptime() + KILL_TIMEOUT;
        // A process may fork after the list was made. The next round finds its child.
        while self.reap() {
            if uptime() > give_up_at {
                return false;
            }
            self.signal_all(&[Signal::KILL]);
            thread::sleep(POLL_INTERVAL);
        }
        true
    }

    /// Reaps the children that have exited, and returns whether any are left. A subreaper without
    /// children has no descendants.
    fn reap(&mut self) -> bool {
        loop {
            match wait(WaitOptions::NOHANG) {
                Ok(Some((pid, status))) if self.root == Some(pid) => {
                    self.root = None;
                    self.status = Some(ExitStatus::from_raw(status.as_raw()));
                }
                Ok(Some(_)) => {}
                Err(Errno::CHILD) => return false,
                Ok(None) | Err(_) => return true,
            }
        }
    }

    fn signal_all(&self, signals: &[Signal]) {
        let descendants =
            platform::descendants().into_iter().filter_map(|id| Pid::from_raw(id.cast_signed()));
        let others = descendants.filter(|pid| Some(*pid) != self.root);
        for pid in self.root.into_iter().chain(others) {
            for &signal in signals {
                // The process may have exited, or belong to another user.
                let _ = kill_process(pid, signal);
            }
        }
    }
}

//! Reports startup progress to systemd, and extends the start timeout while the member makes
//! progress.
//!
//! systemd stops a service that is not ready after `TimeoutStartSec`. A member would then repeat
//! its WAL replay, snapshot transfer or backoff, and might never finish. Waiting for other members
//! is different: a restart loses nothing, and `systemctl start` and the boot must not hang for a
//! quorum that may never come. So waiting does not extend the timeout.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use daemon::systemd::{Delivery, Manager};
use parking_lot::Mutex;
use rpc::State;

use crate::shared::spawn::{join, start_thread};
use crate::{Config, LaunchError};

/// The interval between reports. A faster startup sends none.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// A report extends the timeout by as much time as startup has taken, within these bounds. The
/// lower one leaves a short timeout of the unit in force for a member that had little to do. The
/// upper one is systemd's default timeout.
const EXTENSION_MIN: Duration = Duration::from_secs(15);
const EXTENSION_MAX: Duration = Duration::from_secs(90);
/// Work counts as stuck after this time, unless a snapshot has grown since.
const STALL_TIMEOUT: Duration = Duration::from_secs(3600);

/// What startup is doing.
enum Stage {
    /// Work that a restart would have to repeat.
    Working(String),
    /// Waiting for other members or for the operator.
    Waiting(String),
    /// The member's threads are running, and progress is read from their state.
    Running(Arc<State>),
}

/// Reports the progress of one startup. The default value reports nothing.
#[derive(Clone, Debug, Default)]
pub(crate) struct StartReport(Arc<Mutex<Option<ReporterHandle>>>);

#[derive(Debug)]
struct ReporterHandle {
    stages: Sender<Stage>,
    thread: JoinHandle<()>,
}

impl StartReport {
    /// Starts reporting, if a service manager has started this process. `has_status` says that it
    /// may still show the status of an earlier startup.
    pub(crate) fn start(config: &Config, has_status: bool) -> Result<Self, LaunchError> {
        let Some(manager) = Manager::find() else { return Ok(Self::default()) };
        let (sender, stages) = mpsc::channel();
        let snap_dir = config.files().snap_dir();
        let reporter = Reporter { manager, snap_dir, has_status };
        let thread = start_thread("systemd", move || reporter.run(&stages))?;
        Ok(Self(Arc::new(Mutex::new(Some(ReporterHandle { stages: sender, thread })))))
    }

    /// The member does work that a restart would have to repeat.
    pub(crate) fn working(&self, status: &str) {
        self.enter(Stage::Working(status.to_owned()));
    }

    /// The member waits for other members or for the operator.
    pub(crate) fn waiting(&self, status: &str) {
        self.enter(Stage::Waiting(status.to_owned()));
    }

    /// All threads of the member run.
    pub(crate) fn running(&self, state: &Arc<State>) {
        self.enter(Stage::Running(Arc::clone(state)));
    }

    fn enter(&self, stage: Stage) {
        if let Some(ReporterHandle { stages, .. }) = &*self.0.lock() {
            let _ = stages.send(stage);
        }
    }

    /// Clears the status. No report follows.
    pub(crate) fn end(&self) {
        if let Some(ReporterHandle { stages, thread }) = self.0.lock().take() {
            drop(stages);
            join(thread);
        }
    }
}

/// The thread `systemd`.
struct Reporter {
    manager: Manager,
    snap_dir: PathBuf,
    has_status: bool,
}

impl Reporter {
    /// A send failure is not logged here, because the readiness notification will hit the same
    /// error.
    fn run(mut self, stages: &Receiver<Stage>) {
        let started_at = Instant::now();
        let mut stage = Stage::Working("starting".to_owned());
        let mut formatter = StatusFormatter::default();
        let mut next_report_at = REPORT_INTERVAL;
        loop {
            match stages.recv_timeout(next_report_at.saturating_sub(started_at.elapsed())) {
                Ok(next) => stage = next,
                Err(RecvTimeoutError::Timeout) => {
                    let elapsed = started_at.elapsed();
                    let message = formatter.next(&stage, received_bytes(&self.snap_dir), elapsed);
                    let _ = self.manager.send(&message, Delivery::Optional);
                    self.has_status = true;
                    next_report_at = elapsed + REPORT_INTERVAL;
                }
                Err(RecvTimeoutError::Disconnected) => break,
            }
        }
        if self.has_status {
            let _ = self.manager.send("STATUS=", Delivery::Optional);
        }
    }
}

/// The size of the snapshot that is being received.
fn received_bytes(snap_dir: &Path) -> u64 {
    let files = fs::read_dir(snap_dir).into_iter().flatten().flatten();
    let temp_files = files.filter(|file| file.file_name().as_encoded_bytes().starts_with(b"tmp"));
    temp_files.filter_map(|file| Some(file.metadata().ok()?.len())).max().unwrap_or(0)
}

/// Decides what is reported.
#[derive(Default)]
struct StatusFormatter {
    /// The largest size that a snapshot has reached, and when. Transfers that keep failing do not
    /// count as progress.
    max_received_bytes: u64,
    last_growth_at: Duration,
}

impl StatusFormatter {
    /// The message for a startup that has taken `elapsed`, and has `received_len` bytes of a
    /// snapshot.
    fn next(&mut self, stage: &Stage, received_len: u64, elapsed: Duration) -> String {
        let (status, is_working) = match stage {
            Stage::Working(status) => (status.clone(), true),
            Stage::Waiting(status) => (status.clone(), false),
            Stage::Running(_) if received_len > 0 => {
                if received_len > self.max_received_bytes {
                    self.max_received_bytes = received_len;
                    self.last_growth_at = elapsed;
                }
                (format!("receiving a snapshot: {} MiB so far", received_len >> 20), true)
            }
            Stage::Running(state) => match state.progress() {
                (committed, applied) if applied < committed => {
                    (format!("applying the log: at entry {applied} of {committed}"), true)
                }
                // The leader may have to prepare a snapshot first.
                _ if state.has_leader() => ("catching up with the leader".to_owned(), true),
                _ => ("waiting for a quorum of the members".to_owned(), false),
            },
        };
        // A line break would start another assignment.
        let status = status.replace('\n', " ");
        if is_working && elapsed < self.last_growth_at + STALL_TIMEOUT {
            let extension = elapsed.clamp(EXTENSION_MIN, EXTENSION_MAX).as_micros();
            format!("STATUS={status}\nEXTEND_TIMEOUT_USEC={extension}")
        } else {
            format!("STATUS={status}")
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::Ordering;

    use super::*;

    /// The seconds that a message asks for.
    fn extension(message: &str) -> Option<u64> {
        let (_, microseconds) = message.split_once("\nEXTEND_TIMEOUT_USEC=")?;
        Some(microseconds.parse::<u64>().expect("a number") / 1_000_000)
    }

    fn running(leader: u64, committed: u64, applied: u64) -> Stage {
        let state = State::new(1, 1, "");
        state.leader.store(leader, Ordering::Relaxed);
        state.committed.store(committed, Ordering::Relaxed);
        state.applied.store(applied, Ordering::Relaxed);
        Stage::Running(Arc::new(state))
    }

    #[test]
    fn work_extends_the_limit_and_waiting_does_not() {
        for (stage, received_len, status, extends) in [
            (Stage::Working("a".to_owned()), 0, "a", true),
            (Stage::Waiting("a\nREADY=1".to_owned()), 1, "a READY=1", false),
            (running(0, 9, 9), 0, "waiting for a quorum of the members", false),
            (running(0, 9, 4), 0, "applying the log: at entry 4 of 9", true),
            (running(2, 9, 9), 0, "catching up with the leader", true),
            (running(0, 0, 0), 5 << 20, "receiving a snapshot: 5 MiB so far", true),
        ] {
            let message = StatusFormatter::default().next(&stage, received_len, REPORT_INTERVAL);
            assert_eq!(message.lines().next(), Some(&*format!("STATUS={status}")));
            assert_eq!(extension(&message).is_some(), extends, "{status}");
        }
    }

    #[test]
    fn only_a_growing_snapshot_is_extended_for_more_than_an_hour() {
        let mut messages = StatusFormatter::default();
        let stage = running(2, 0, 0);
        for (second, received_len, expected) in [
            (1, 0, Some(15)),
            (40, 0, Some(40)),
            (3599, 0, Some(90)),
            (3600, 0, None),
            (3610, 100, Some(90)),
            (7000, 200, Some(90)),
            // The transfer begins again, and gets no further.
            (10_000, 50, Some(90)),
            (10_600, 200, None),
        ] {
            let message = messages.next(&stage, received_len, Duration::from_secs(second));
            assert_eq!(extension(&message), expected, "{second}");
        }
    }
}

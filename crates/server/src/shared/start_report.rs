//! Knows what a starting member does or waits for. It reports that to systemd, and extends the
//! start timeout while the member makes progress.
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
use gate::Wait;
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
#[derive(Clone, Debug)]
enum Stage {
    /// Work that a restart would have to repeat.
    Working(String),
    /// Waiting for other members or for the operator.
    Waiting(Wait, String),
    /// The member's threads are running, and progress is read from their state. Without a leader,
    /// it waits for this.
    Running(Wait, Arc<State>),
}

/// Reports the progress of one startup. Clones share it.
#[derive(Clone, Debug)]
pub(crate) struct StartReport {
    stage: Arc<Mutex<Stage>>,
    reporter: Arc<Mutex<Option<ReporterThread>>>,
}

/// The thread `systemd`, which ends with its sender.
type ReporterThread = (Sender<()>, JoinHandle<()>);

impl StartReport {
    /// `manager` is the service manager that has started this process. With self-healing it may
    /// still show the status of an earlier startup, because the process executes its binary again.
    pub(crate) fn start(config: &Config, manager: Option<Manager>) -> Result<Self, LaunchError> {
        let stage = Arc::new(Mutex::new(Stage::Working("starting".to_owned())));
        let start = |manager| {
            let (sender, ended) = mpsc::channel();
            let snap_dir = config.files().snap_dir();
            let reporter = Reporter { manager, snap_dir, has_status: config.self_heal };
            let stage = Arc::clone(&stage);
            start_thread("systemd", move || reporter.run(&stage, &ended)).map(|it| (sender, it))
        };
        let reporter = Arc::new(Mutex::new(manager.map(start).transpose()?));
        Ok(Self { stage, reporter })
    }

    /// The member does work that a restart would have to repeat.
    pub(crate) fn working(&self, status: &str) {
        *self.stage.lock() = Stage::Working(status.to_owned());
    }

    /// The member waits for other members or for the operator.
    pub(crate) fn waiting(&self, wait: Wait, status: &str) {
        *self.stage.lock() = Stage::Waiting(wait, status.to_owned());
    }

    /// All threads of the member run. `is_restored` says that it has not served since a restore.
    pub(crate) fn running(&self, state: &Arc<State>, is_restored: bool) {
        let wait = if is_restored { Wait::Restore } else { Wait::Quorum };
        *self.stage.lock() = Stage::Running(wait, Arc::clone(state));
    }

    /// Why the member is not ready, in words that need no login.
    pub(crate) fn reason(&self) -> String {
        let wait = match &*self.stage.lock() {
            Stage::Working(_) => Wait::Work,
            Stage::Waiting(wait, _) => *wait,
            Stage::Running(wait, state) => match state.self_heal().and_then(|it| it.alarm) {
                _ if !state.has_leader() && state.has_met_other_cluster() => Wait::OtherCluster,
                Some(_) => Wait::Healing,
                None if state.has_leader() => Wait::Work,
                None => *wait,
            },
        };
        format!("{wait}\n")
    }

    /// Clears the status. No report follows.
    pub(crate) fn end(&self) {
        if let Some((sender, thread)) = self.reporter.lock().take() {
            drop(sender);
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
    fn run(mut self, stage: &Mutex<Stage>, ended: &Receiver<()>) {
        let started_at = Instant::now();
        let mut formatter = StatusFormatter::default();
        while ended.recv_timeout(REPORT_INTERVAL) == Err(RecvTimeoutError::Timeout) {
            let stage = stage.lock().clone();
            let message =
                formatter.next(&stage, received_bytes(&self.snap_dir), started_at.elapsed());
            let _ = self.manager.send(&message, Delivery::Optional);
            self.has_status = true;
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
            Stage::Waiting(_, status) => (status.clone(), false),
            Stage::Running(..) if received_len > 0 => {
                if received_len > self.max_received_bytes {
                    self.max_received_bytes = received_len;
                    self.last_growth_at = elapsed;
                }
                (format!("receiving a snapshot: {} MiB so far", received_len >> 20), true)
            }
            Stage::Running(_, state) => match state.progress() {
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
        Stage::Running(Wait::Quorum, Arc::new(state))
    }

    #[test]
    fn work_extends_the_limit_and_waiting_does_not() {
        for (stage, received_len, status, extends) in [
            (Stage::Working("a".to_owned()), 0, "a", true),
            (Stage::Waiting(Wait::Quorum, "a\nREADY=1".to_owned()), 1, "a READY=1", false),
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

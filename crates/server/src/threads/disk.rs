//! The disk thread: runs the [`DiskWriter`] on all queued inputs, so that appends share one fsync.
//! It adds the timer of purges, the metrics, the log messages and the failpoints.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::thread::JoinHandle;
use std::time::Duration;

use datadir::{LogStep, LogWriter};
use metrics::Metrics;
use platform::{Clock, Disk, Layered, OsClock};
use replica::{DiskError, DiskInput, DiskProgress, DiskWriter, Event, Preallocation, PurgeOptions};
use rpc::SharedTask;
use tokio::sync::mpsc::error::TrySendError;
use tracing::{info, warn};
use wal::SEGMENT_BYTES;
use wal::snap::Snapshotter;

use super::reclaim::Reclaimer;
use crate::LaunchError;
use crate::error::disk_full;
use crate::shared::Shared;
use crate::shared::failpoint::failpoint;
use crate::shared::fatal::fatal;
use crate::shared::spawn::start_thread;
use crate::storage::SystemDisk;
use crate::storage::disk_guard::DiskGuard;
use crate::storage::metered_disk::{IoTime, Meter, MeteredDisk};

/// An fsync that takes longer is logged as a warning, as in etcd.
const SLOW_SYNC: Duration = Duration::from_secs(1);

/// How often old files are purged, as in etcd.
const PURGE_INTERVAL: Duration = Duration::from_secs(30);
/// The interval while the WAL is retained for the receiver of a snapshot, and so may outgrow the
/// disk, or while a purge is unfinished.
const SHORT_PURGE_INTERVAL: Duration = Duration::from_millis(250);

/// Starts the thread and returns its queue. The thread closes the WAL and exits once consensus has
/// stopped.
pub(crate) fn start<D: Disk>(
    shared: &Shared<'_>,
    disk: MeteredDisk<D, OsClock>,
    writer: LogWriter<MeteredDisk<D, OsClock>>,
    wal_dir: PathBuf,
    reclaimer: &Reclaimer,
    guard: DiskGuard,
) -> Result<(Sender<DiskInput>, JoinHandle<()>), LaunchError> {
    let (queue, inputs) = mpsc::channel();
    let local_snapshotter =
        Snapshotter::new(SystemDisk::default(), &shared.config.files().snap_dir());
    let options = PurgeOptions {
        wal_dir: wal_dir.clone(),
        segment_bytes: SEGMENT_BYTES,
        max_wals: shared.config.max_wals as usize,
        max_snapshots: shared.config.max_snapshots as usize,
    };
    let reporter = Reporter {
        meter: disk.layer().meter(),
        guard,
        purge_at: shared.clock.monotonic() + PURGE_INTERVAL,
        clock: shared.clock,
        consensus: shared.consensus.clone(),
        consensus_task: shared.consensus_task.clone(),
        metrics: Arc::clone(&shared.metrics),
    };
    let thread = DiskThread {
        writer: DiskWriter::new(writer, local_snapshotter, options),
        disk: Layered::new(disk, reclaimer.clone()),
        wal_dir,
        inputs,
        reporter,
    };
    let run = move || {
        if let Err(DiskError { context, source }) = thread.run() {
            fail(context, &source);
        }
    };
    Ok((queue, start_thread("disk", run)?))
}

struct DiskThread<D: Disk, C> {
    writer: DiskWriter<D, SystemDisk>,
    /// The disk on which old segments are removed.
    disk: Layered<D, Reclaimer>,
    wal_dir: PathBuf,
    inputs: Receiver<DiskInput>,
    reporter: Reporter<C>,
}

impl<D: Disk, C: Clock> DiskThread<D, C> {
    fn run(mut self) -> Result<(), DiskError> {
        let mut batch = Vec::new();
        self.reporter.guard.set_purge_limit(self.writer.purge_limit());
        // The ballast needs the space of a segment that the last process has prepared.
        if self.reporter.guard.is_enabled() {
            self.write(&mut batch)?;
        }
        loop {
            let Reporter { purge_at, clock, .. } = &self.reporter;
            match receive_before(&self.inputs, *purge_at, clock.monotonic()) {
                Ok(input) => {
                    batch.push(input);
                    // Everything queued during the last fsync shares the next one. Consensus bounds
                    // its size.
                    batch.extend(self.inputs.try_iter());
                    self.write(&mut batch)?;
                }
                Err(RecvTimeoutError::Timeout) => self.purge()?,
                Err(RecvTimeoutError::Disconnected) => return self.writer.close(),
            }
            // No request waits for a preallocation or a purge, so their time is not measured.
            self.reporter.meter.take();
        }
    }

    fn write(&mut self, batch: &mut Vec<DiskInput>) -> Result<(), DiskError> {
        let guard = &self.reporter.guard;
        let preallocation = if guard.is_enabled() {
            Preallocation::Deferred { is_short: guard.needs_short_segments() }
        } else {
            Preallocation::Ahead
        };
        let report = &mut |progress: DiskProgress<'_>| self.reporter.report(progress);
        self.writer.write(batch.drain(..), preallocation, report)
    }

    /// Purges, and schedules the next purge.
    fn purge(&mut self) -> Result<(), DiskError> {
        let free_bytes = self.disk.free_bytes(&self.wal_dir);
        let report = &mut |progress: DiskProgress<'_>| self.reporter.report(progress);
        let purged = self.writer.purge(&self.disk, free_bytes, report)?;
        let is_urgent = purged.has_more || self.writer.is_retaining();
        let interval = if is_urgent { SHORT_PURGE_INTERVAL } else { PURGE_INTERVAL };
        self.reporter.purge_at = self.reporter.clock.monotonic() + interval;
        for id in purged.given_up {
            warn!(
                "remote-peer-id" = cluster::hex(id),
                "free-bytes" = free_bytes,
                advice = "if this repeats, enlarge the disk of the WAL, or write less until that member has caught up",
                "too little disk space to keep the WAL for the receiver of a snapshot; it will need another one"
            );
        }
        purged.names.iter().for_each(|name| info!(path = %name, "purged"));
        Ok(())
    }
}

/// Passes the writer's progress on to the rest of the member.
struct Reporter<C> {
    meter: Meter,
    guard: DiskGuard,
    purge_at: Duration,
    clock: C,
    consensus: tokio::sync::mpsc::Sender<Event>,
    consensus_task: SharedTask,
    metrics: Arc<Metrics>,
}

impl<C: Clock> Reporter<C> {
    fn report(&mut self, progress: DiskProgress<'_>) {
        match progress {
            DiskProgress::StepBegins(LogStep::RecordSnapshot(_)) => {
                failpoint!(raftBeforeSaveSnap);
            }
            DiskProgress::StepDone(LogStep::RecordSnapshot(_)) => {
                failpoint!(raftAfterSaveSnap);
            }
            DiskProgress::StepBegins(LogStep::Release(_)) => {
                // Raft has already restored the snapshot in memory.
                failpoint!(raftBeforeApplySnap, raftAfterApplySnap);
            }
            DiskProgress::StepDone(LogStep::Release(_)) => {
                failpoint!(raftAfterWALRelease);
            }
            DiskProgress::StepBegins(_) | DiskProgress::StepDone(_) => {}
            DiskProgress::Persisted { responses, is_synced, bytes } => {
                let io_time = self.meter.take();
                if bytes > 0 || is_synced {
                    self.observe_write(io_time, is_synced, bytes);
                }
                if !responses.is_empty() {
                    self.notify_consensus(Event::Persisted(responses));
                }
            }
            DiskProgress::SnapshotPostponed(err) => {
                if !self.guard.is_enabled() && !self.guard.purge_excess() {
                    fail("failed to save snapshot", &err);
                }
            }
            DiskProgress::SnapshotRecordBegins => {
                failpoint!(raftBeforeWALSaveSnaphot);
            }
            DiskProgress::SnapshotSaved(index) => {
                info!("snapshot-index" = index, "saved snapshot to disk");
            }
            DiskProgress::RetentionChanged => {
                self.purge_at = self.purge_at.min(self.clock.monotonic() + SHORT_PURGE_INTERVAL);
            }
            DiskProgress::BatchWritten(index) => self.guard.set_purge_limit(index),
            DiskProgress::RemovalFailed(err) => warn!(error = %err, "failed to purge files"),
        }
    }

    /// Runs consensus inline for `event`, if it is idle. Consensus may have ended, and does not
    /// need the event then.
    fn notify_consensus(&self, event: Event) {
        let inline_run = self.consensus_task.try_inline();
        let result = self.consensus.try_send(event);
        drop(inline_run);
        if let Err(TrySendError::Full(event)) = result {
            let _ = self.consensus.blocking_send(event);
        }
    }

    fn observe_write(&self, io_time: IoTime, was_synced: bool, bytes: u64) {
        self.metrics.disk_wal_write_bytes_total.add(bytes as i64);
        self.metrics.disk_wal_write_duration_seconds.observe(io_time.writes.as_secs_f64());
        if !was_synced {
            return;
        }
        self.metrics.disk_wal_fsync_duration_seconds.observe(io_time.syncs.as_secs_f64());
        if io_time.syncs > SLOW_SYNC {
            warn!(
                took = format!("{:?}", io_time.syncs),
                "expected-duration" = format!("{SLOW_SYNC:?}"),
                "slow fdatasync"
            );
        }
    }
}

/// Waits for an input. Unlike [`Receiver::recv_timeout`], it reports the deadline even if the queue
/// is never empty.
fn receive_before<T>(
    inputs: &Receiver<T>,
    deadline: Duration,
    now: Duration,
) -> Result<T, RecvTimeoutError> {
    match deadline.checked_sub(now) {
        Some(wait) => inputs.recv_timeout(wait),
        None => Err(RecvTimeoutError::Timeout),
    }
}

/// Exits the process, and says what to do if the disk is full.
fn fail(context: &str, err: &wal::Error) -> ! {
    if err.is_disk_full() {
        let mut words = shell::MemberWords::default();
        if let wal::Error::Io { path, .. } = err {
            words.path = shell::path(path.parent().unwrap_or(path));
        }
        fatal(context, &format!("{err}; {}", disk_full(&words)));
    }
    fatal(context, err)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waiting_appends_do_not_put_off_a_purge() {
        let (queue, inputs) = mpsc::channel();
        queue.send(()).expect("an open queue");
        let overdue = receive_before(&inputs, PURGE_INTERVAL, 2 * PURGE_INTERVAL);
        assert_eq!(overdue, Err(RecvTimeoutError::Timeout));
        assert_eq!(receive_before(&inputs, PURGE_INTERVAL, Duration::ZERO), Ok(()));
    }
}

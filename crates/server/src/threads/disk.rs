//! The disk thread: writes the WAL with group commit, so that all queued appends share one fsync.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::thread::JoinHandle;
use std::time::Duration;

use metrics::Metrics;
use platform::{Clock, Disk, Layered, OsClock};
use replica::{Event, LogStep, LogWriter, Persist, Purged, Retention};
use rpc::SharedTask;
use tokio::sync::mpsc::error::TrySendError;
use tracing::{info, warn};
use wal::snap::Snapshotter;
use wal::{SEGMENT_BYTES, SnapshotRecord};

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

/// The thread's inputs, which it handles in order.
#[derive(Debug)]
pub(crate) enum DiskInput {
    /// Append to the WAL.
    Persist(Persist),
    /// Save a snapshot file, record it, and release the segments before it.
    SaveSnapshot(raft::Snapshot),
    /// Purge with this retention from now on.
    Retain(Retention),
}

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
    let unguarded = MeteredDisk::new(SystemDisk::default(), disk.layer().clone());
    let thread = DiskThread {
        local_snapshotter: Snapshotter::new(unguarded, &shared.config.files().snap_dir()),
        postponed_snapshot: None,
        retention: Retention::default(),
        purge_at: shared.clock.monotonic() + PURGE_INTERVAL,
        meter: disk.layer().meter(),
        disk: Layered::new(disk, reclaimer.clone()),
        writer,
        guard,
        wal_dir,
        max_wals: shared.config.max_wals as usize,
        max_snapshots: shared.config.max_snapshots as usize,
        clock: shared.clock,
        inputs,
        consensus: shared.consensus.clone(),
        consensus_task: shared.consensus_task.clone(),
        metrics: Arc::clone(&shared.metrics),
    };
    Ok((queue, start_thread("disk", move || thread.run())?))
}

struct DiskThread<D: Disk, C> {
    /// The disk on which old segments are removed.
    disk: Layered<D, Reclaimer>,
    meter: Meter,
    writer: LogWriter<D>,
    /// Saves the member's own snapshots. It does not wait for space, which would hold up appends to
    /// a preallocated segment.
    local_snapshotter: Snapshotter<MeteredDisk<SystemDisk, OsClock>>,
    /// A local snapshot that could not be saved for lack of disk space.
    postponed_snapshot: Option<raft::Snapshot>,
    retention: Retention,
    purge_at: Duration,
    guard: DiskGuard,
    wal_dir: PathBuf,
    max_wals: usize,
    max_snapshots: usize,
    clock: C,
    inputs: Receiver<DiskInput>,
    consensus: tokio::sync::mpsc::Sender<Event>,
    consensus_task: SharedTask,
    metrics: Arc<Metrics>,
}

impl<D: Disk, C: Clock> DiskThread<D, C> {
    fn run(mut self) {
        let mut batch = Vec::new();
        self.guard.set_snapshot_index(self.writer.log.snapshot_index());
        self.defer_preallocation();
        loop {
            match receive_before(&self.inputs, self.purge_at, self.clock.monotonic()) {
                Ok(input) => batch.push(input),
                Err(RecvTimeoutError::Timeout) => {
                    self.retry_snapshot();
                    self.guard.set_snapshot_index(self.writer.log.snapshot_index());
                    self.purge();
                    continue;
                }
                Err(RecvTimeoutError::Disconnected) => break,
            }
            // Everything queued during the last fsync shares the next one. Consensus bounds its
            // size.
            batch.extend(self.inputs.try_iter());
            self.defer_preallocation();
            self.write(&mut batch);
            self.retry_snapshot();
            self.guard.set_snapshot_index(self.writer.log.snapshot_index());
            if !self.guard.is_enabled()
                && let Err(err) = self.writer.log.prepare_next()
            {
                fail("failed to prepare the next log segment", &err);
            }
            // No request waits for this, so its time is not measured.
            self.meter.take();
        }
        if let Err(err) = self.writer.log.close() {
            fail("failed to close the log", &err);
        }
    }

    /// While the guard is on, its ballast file replaces the preallocated segment.
    fn defer_preallocation(&mut self) {
        if self.guard.is_enabled()
            && let Err(err) = self.writer.log.defer_next(self.guard.needs_short_segments())
        {
            fail("failed to remove the prepared log segment", &err);
        }
    }

    /// Writes a batch. Appends that arrived together are merged into one append with one fsync.
    fn write(&mut self, batch: &mut Vec<DiskInput>) {
        let mut merged = Persist::default();
        for input in batch.drain(..) {
            match input {
                DiskInput::Persist(persist) => {
                    if let Some(unmergeable) = merged.merge(persist) {
                        self.append(std::mem::replace(&mut merged, unmergeable));
                    }
                }
                DiskInput::SaveSnapshot(snapshot) => {
                    self.append(std::mem::take(&mut merged));
                    self.save_snapshot(snapshot);
                }
                DiskInput::Retain(retention) => {
                    self.retention = retention;
                    let soon = self.clock.monotonic() + SHORT_PURGE_INTERVAL;
                    self.purge_at = self.purge_at.min(soon);
                }
            }
        }
        self.append(merged);
    }

    fn append(&mut self, persist: Persist) {
        let must_sync = persist.must_sync;
        let bytes_before = self.writer.log.bytes_written();
        if let Err(err) = self.perform(&persist) {
            fail("failed to save hard state and entries", &err);
        }
        let responses = persist.responses;
        let written_bytes = self.writer.log.bytes_written() - bytes_before;
        let io_time = self.meter.take();
        if written_bytes > 0 || must_sync {
            self.observe_write(io_time, must_sync, written_bytes);
        }
        if !responses.is_empty() {
            self.notify_consensus(Event::Persisted(responses));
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

    fn perform(&mut self, persist: &Persist) -> Result<(), wal::Error> {
        for step in persist.steps() {
            match step {
                LogStep::RecordSnapshot(_) => {
                    // The leader's snapshot is newer.
                    self.postponed_snapshot = None;
                    failpoint!(raftBeforeSaveSnap);
                    self.writer.perform(step)?;
                    failpoint!(raftAfterSaveSnap);
                }
                LogStep::Save { .. } => self.writer.perform(step)?,
                LogStep::Release(_) => {
                    // Raft has already restored the snapshot in memory.
                    failpoint!(raftBeforeApplySnap, raftAfterApplySnap);
                    self.writer.perform(step)?;
                    failpoint!(raftAfterWALRelease);
                }
            }
        }
        Ok(())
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

    fn retry_snapshot(&mut self) {
        if let Some(snapshot) = self.postponed_snapshot.take() {
            self.save_snapshot(snapshot);
        }
    }

    /// Saves the file first and then its record, because a record without a file could not be
    /// opened.
    fn save_snapshot(&mut self, snapshot: raft::Snapshot) {
        let started_at = self.clock.monotonic();
        self.meter.take();
        match self.local_snapshotter.save(&snapshot) {
            Ok(()) => self.postponed_snapshot = None,
            // Until it is saved, the WAL keeps the entries that it covers.
            Err(err)
                if err.is_disk_full() && (self.guard.is_enabled() || self.guard.purge_excess()) =>
            {
                self.postponed_snapshot = Some(snapshot);
                return;
            }
            Err(err) => fail("failed to save snapshot", &err),
        }
        let took = self.clock.monotonic() - started_at;
        let io_time = self.meter.take();
        let marshalling = took.saturating_sub(io_time.writes + io_time.syncs).as_secs_f64();
        self.metrics.debugging_snap_save_marshalling_duration_seconds.observe(marshalling);
        self.metrics.snap_fsync_duration_seconds.observe(io_time.syncs.as_secs_f64());
        let metadata = &snapshot.metadata;
        failpoint!(raftBeforeWALSaveSnaphot);
        if let Err(err) = self.writer.log.save_snapshot(&SnapshotRecord::from(&snapshot)) {
            fail("failed to record snapshot", &err);
        }
        self.writer.log.release(metadata.index);
        self.meter.take();
        let seconds = (self.clock.monotonic() - started_at).as_secs_f64();
        self.metrics.debugging_snap_save_total_duration_seconds.observe(seconds);
        info!("snapshot-index" = metadata.index, "saved snapshot to disk");
    }

    /// Purges, and schedules the next purge.
    fn purge(&mut self) {
        let free_bytes = self.disk.free_bytes(&self.wal_dir);
        let purged = match self.max_wals {
            0 => Ok(Purged::default()),
            keep => {
                self.retention.purge(&self.disk, &self.wal_dir, keep, SEGMENT_BYTES, free_bytes)
            }
        };
        let has_more = purged.as_ref().is_ok_and(|purged| purged.has_more);
        let is_urgent = has_more || !self.retention.is_empty();
        let interval = if is_urgent { SHORT_PURGE_INTERVAL } else { PURGE_INTERVAL };
        self.purge_at = self.clock.monotonic() + interval;
        for id in purged.iter().flat_map(|purged| &purged.given_up) {
            warn!(
                "remote-peer-id" = cluster::hex(*id),
                "free-bytes" = free_bytes,
                advice = "if this repeats, enlarge the disk of the WAL, or write less until that member has caught up",
                "too little disk space to keep the WAL for the receiver of a snapshot; it will need another one"
            );
        }
        let purged_wals = purged.map(|purged| purged.names);
        let purged_snapshots = match self.max_snapshots {
            0 => Ok(Vec::new()),
            keep => {
                let snapshot_index = self.writer.log.snapshot_index();
                self.writer.snapshotter.purge(keep, snapshot_index)
            }
        };
        for result in [purged_wals, purged_snapshots] {
            match result {
                Ok(names) => names.iter().for_each(|name| info!(path = %name, "purged")),
                Err(err) => warn!(error = %err, "failed to purge files"),
            }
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

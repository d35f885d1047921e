//! The work of the disk thread: appends with group commit, local snapshots, and purges.
//!
//! The server and the simulator both write through a [`DiskWriter`]. They decide only when it runs,
//! and what to make of its [`DiskProgress`].

use std::mem::{replace, take};
use std::path::PathBuf;

use datadir::{LogStep, LogWriter, Persist};
use known_bugs::known_bug;
use platform::Disk;
use raft::{Message, Snapshot};
use wal::SnapshotRecord;
use wal::snap::Snapshotter;

use crate::{Purged, Retention};

/// The inputs of a [`DiskWriter`], which it handles in order.
#[derive(Debug)]
pub enum DiskInput {
    /// Append to the WAL.
    Persist(Persist),
    /// Record a local snapshot whose file is saved, and release the files before it.
    RecordSnapshot(Snapshot),
    /// The same for one whose file has yet to be saved, because the disk was full.
    SaveSnapshot(Snapshot),
    /// Purge with this retention from now on.
    Retain(Retention),
}

impl DiskInput {
    /// Saves the file of a local snapshot, and returns the input that must follow. This takes two
    /// fsyncs, so it runs beside the writer. The disk must not wait for space.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn save_file(
        files: &Snapshotter<impl Disk>,
        snapshot: Snapshot,
    ) -> Result<Self, DiskError> {
        match files.save(&snapshot) {
            Ok(()) => Ok(Self::RecordSnapshot(snapshot)),
            Err(error) if error.is_disk_full() => Ok(Self::SaveSnapshot(snapshot)),
            Err(error) => Err(failed("failed to save snapshot")(error)),
        }
    }
}

/// Which files a purge keeps.
#[derive(Clone, Debug)]
pub struct PurgeOptions {
    /// The directory of the WAL.
    pub wal_dir: PathBuf,
    /// The size of a WAL segment in bytes.
    pub segment_bytes: u64,
    /// `--max-wals`; 0 keeps all.
    pub max_wals: usize,
    /// `--max-snapshots`; 0 keeps all.
    pub max_snapshots: usize,
}

/// When the space of the next WAL segment is allocated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Preallocation {
    /// After each batch, unless that is done.
    Ahead,
    /// When it is needed, because a [`Ballast`](datadir::Ballast) holds the space.
    Deferred {
        /// See [`wal::Wal::defer_next`].
        is_short: bool,
    },
}

/// What a [`DiskWriter`] reports while it works.
#[derive(Debug)]
pub enum DiskProgress<'a> {
    /// A step of an append begins.
    StepBegins(LogStep<'a>),
    /// That step is done.
    StepDone(LogStep<'a>),
    /// An append is done.
    Persisted {
        /// The argument of [`Event::Persisted`](crate::Event::Persisted), unless it is empty.
        responses: Vec<Message>,
        /// Whether it had to be fsynced.
        is_synced: bool,
        /// The bytes that were written to the WAL.
        bytes: u64,
    },
    /// The disk is too full for the file of a local snapshot. Each batch and each purge tries
    /// again, and until then the WAL keeps the entries that it covers.
    SnapshotPostponed(wal::Error),
    /// A local snapshot is about to be recorded.
    SnapshotRecordBegins,
    /// The snapshot at this index is recorded, and the files before it are released.
    SnapshotSaved(u64),
    /// The retention has changed, so a purge should follow soon.
    RetentionChanged,
    /// The inputs are written. This is the [`wal::Wal::purge_limit`] after them.
    BatchWritten(u64),
    /// Files that are no longer needed could not be removed.
    RemovalFailed(wal::Error),
}

/// A failed write, after which the process must stop.
#[derive(Debug, thiserror::Error)]
#[error("{context}: {source}")]
pub struct DiskError {
    /// What has failed, in etcd's words.
    pub context: &'static str,
    /// The cause.
    pub source: Box<wal::Error>,
}

fn failed(context: &'static str) -> impl FnOnce(wal::Error) -> DiskError {
    move |source| DiskError { context, source: Box::new(source) }
}

/// The owner of a running member's WAL and snapshot files.
#[derive(Debug)]
pub struct DiskWriter<D: Disk, L: Disk> {
    files: LogWriter<D>,
    local_snapshotter: Snapshotter<L>,
    options: PurgeOptions,
    /// A local snapshot that could not be saved for lack of disk space.
    postponed_snapshot: Option<Snapshot>,
    /// The index of the leader's last snapshot, which can overtake the file of a local one.
    received_index: u64,
    retention: Retention,
}

impl<D: Disk, L: Disk> DiskWriter<D, L> {
    /// `local_snapshotter` saves postponed snapshots. Its disk must not wait for space,
    /// which would hold up appends to a preallocated segment.
    pub fn new(
        files: LogWriter<D>,
        local_snapshotter: Snapshotter<L>,
        options: PurgeOptions,
    ) -> Self {
        let retention = Retention::default();
        Self {
            files,
            local_snapshotter,
            options,
            postponed_snapshot: None,
            received_index: 0,
            retention,
        }
    }

    /// See [`wal::Wal::snapshot_index`].
    pub fn snapshot_index(&self) -> u64 {
        self.files.log.snapshot_index()
    }

    /// See [`wal::Wal::purge_limit`].
    pub fn purge_limit(&self) -> u64 {
        self.files.log.purge_limit()
    }

    /// The directory of the snapshot files.
    pub fn snapshotter(&self) -> &Snapshotter<D> {
        &self.files.snapshotter
    }

    /// Whether the WAL is retained for the receiver of a snapshot, and so may outgrow the disk.
    pub fn is_retaining(&self) -> bool {
        !self.retention.is_empty()
    }

    /// Writes a batch. Consecutive appends are merged, and share their fsync with each other and
    /// with the record of a local snapshot.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn write(
        &mut self,
        batch: impl IntoIterator<Item = DiskInput>,
        preallocation: Preallocation,
        report: &mut impl FnMut(DiskProgress<'_>),
    ) -> Result<(), DiskError> {
        if let Preallocation::Deferred { is_short } = preallocation {
            let deferred = self.files.log.defer_next(is_short);
            deferred.map_err(failed("failed to remove the prepared log segment"))?;
        }
        let mut merged = Persist::default();
        let mut local = None;
        for input in batch {
            match input {
                DiskInput::Persist(persist) => {
                    if let Some(unmergeable) = merged.merge(persist) {
                        self.append(replace(&mut merged, unmergeable), local.take(), report)?;
                    }
                }
                DiskInput::RecordSnapshot(snapshot) => {
                    self.postponed_snapshot = None;
                    if let earlier @ Some(_) = local.replace(snapshot) {
                        self.append(take(&mut merged), earlier, report)?;
                    }
                }
                DiskInput::SaveSnapshot(snapshot) => self.postponed_snapshot = Some(snapshot),
                DiskInput::Retain(retention) => {
                    self.retention = retention;
                    report(DiskProgress::RetentionChanged);
                }
            }
        }
        self.append(merged, local, report)?;
        self.finish_batch(report)?;
        if preallocation == Preallocation::Ahead {
            let prepared = self.files.log.prepare_next();
            prepared.map_err(failed("failed to prepare the next log segment"))?;
        }
        Ok(())
    }

    /// Removes old segments and snapshot files. The segments are removed through `wal_disk`, which
    /// has `free_bytes` if that is known.
    ///
    /// # Errors
    /// If the disk fails to save a postponed snapshot.
    pub fn purge(
        &mut self,
        wal_disk: &impl Disk,
        free_bytes: Option<u64>,
        report: &mut impl FnMut(DiskProgress<'_>),
    ) -> Result<Purged, DiskError> {
        self.finish_batch(report)?;
        let PurgeOptions { ref wal_dir, segment_bytes, max_wals, max_snapshots } = self.options;
        let mut purged = Purged::default();
        if max_wals > 0 {
            match self.retention.purge(wal_disk, wal_dir, max_wals, segment_bytes, free_bytes) {
                Ok(segments) => purged = segments,
                Err(error) => report(DiskProgress::RemovalFailed(error)),
            }
        }
        if max_snapshots > 0 {
            match self.files.snapshotter.purge(max_snapshots, self.snapshot_index()) {
                Ok(names) => purged.names.extend(names),
                Err(error) => report(DiskProgress::RemovalFailed(error)),
            }
        }
        Ok(purged)
    }

    /// Fsyncs and closes the WAL.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn close(self) -> Result<(), DiskError> {
        self.files.log.close().map_err(failed("failed to close the log"))
    }

    /// Appends, and then records the `local` snapshot. Its file must be saved, because a record
    /// without a file could not be opened.
    fn append(
        &mut self,
        mut persist: Persist,
        local: Option<Snapshot>,
        report: &mut impl FnMut(DiskProgress<'_>),
    ) -> Result<(), DiskError> {
        if let Some(received) = &persist.snapshot {
            self.received_index = received.metadata.index;
        }
        let local = local.filter(|local| self.is_current(local));
        let is_synced = persist.must_sync || local.is_some();
        persist.must_sync &= local.is_none() || persist.snapshot.is_some();
        let bytes_before = self.files.log.bytes_written();
        for step in persist.steps() {
            report(DiskProgress::StepBegins(step));
            self.files.perform(step).map_err(failed("failed to save hard state and entries"))?;
            report(DiskProgress::StepDone(step));
        }
        if let Some(snapshot) = &local {
            report(DiskProgress::SnapshotRecordBegins);
            let recorded = self.files.log.save_snapshot(&SnapshotRecord::from(snapshot));
            recorded.map_err(failed("failed to record snapshot"))?;
        }
        let bytes = self.files.log.bytes_written() - bytes_before;
        report(DiskProgress::Persisted { responses: persist.responses, is_synced, bytes });
        if let Some(snapshot) = local {
            self.release(snapshot.metadata.index, report);
        }
        Ok(())
    }

    fn is_current(&self, local: &Snapshot) -> bool {
        local.metadata.index > self.received_index
    }

    fn finish_batch(&mut self, report: &mut impl FnMut(DiskProgress<'_>)) -> Result<(), DiskError> {
        if let Some(snapshot) = self.postponed_snapshot.take().filter(|it| self.is_current(it)) {
            match self.local_snapshotter.save(&snapshot) {
                Ok(()) => self.append(Persist::default(), Some(snapshot), report)?,
                Err(error) if error.is_disk_full() => {
                    self.postponed_snapshot = Some(snapshot);
                    report(DiskProgress::SnapshotPostponed(error));
                }
                Err(error) => return Err(failed("failed to save snapshot")(error)),
            }
        }
        report(DiskProgress::BatchWritten(self.purge_limit()));
        Ok(())
    }

    /// Releases the files before the local snapshot at `index`.
    fn release(&mut self, index: u64, report: &mut impl FnMut(DiskProgress<'_>)) {
        self.files.log.release(index);
        // The member's database has passed the earlier ones that it has received, so Raft has
        // ignored them, or will.
        if !known_bug!("ignored-snapshot-stays-on-disk")
            && let Err(error) = self.local_snapshotter.release_dbs(index)
        {
            report(DiskProgress::RemovalFailed(error));
        }
        report(DiskProgress::SnapshotSaved(index));
    }
}

#[cfg(test)]
mod tests;

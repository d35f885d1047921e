//! The work of the disk thread: appends with group commit, local snapshots, and purges.
//!
//! The server and the simulator both write through a [`DiskWriter`]. They decide only when it runs,
//! and what to make of its [`DiskProgress`].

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
    /// Save a snapshot file, record it, and release the files before it.
    SaveSnapshot(Snapshot),
    /// Purge with this retention from now on.
    Retain(Retention),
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
    /// The saving of a local snapshot begins.
    SnapshotBegins,
    /// The disk is too full for its file. Each batch and each purge tries again, and until then the
    /// WAL keeps the entries that it covers.
    SnapshotPostponed(wal::Error),
    /// Its file is saved.
    SnapshotFileSaved,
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
    retention: Retention,
}

impl<D: Disk, L: Disk> DiskWriter<D, L> {
    /// `local_snapshotter` saves the member's own snapshots. Its disk must not wait for space,
    /// which would hold up appends to a preallocated segment.
    pub fn new(
        files: LogWriter<D>,
        local_snapshotter: Snapshotter<L>,
        options: PurgeOptions,
    ) -> Self {
        let retention = Retention::default();
        Self { files, local_snapshotter, options, postponed_snapshot: None, retention }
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

    /// Writes a batch. Consecutive appends are merged, and share their fsync.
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
        for input in batch {
            match input {
                DiskInput::Persist(persist) => {
                    if let Some(unmergeable) = merged.merge(persist) {
                        self.append(std::mem::replace(&mut merged, unmergeable), report)?;
                    }
                }
                DiskInput::SaveSnapshot(snapshot) => {
                    self.append(std::mem::take(&mut merged), report)?;
                    self.save_snapshot(snapshot, report)?;
                }
                DiskInput::Retain(retention) => {
                    self.retention = retention;
                    report(DiskProgress::RetentionChanged);
                }
            }
        }
        self.append(merged, report)?;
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

    fn append(
        &mut self,
        persist: Persist,
        report: &mut impl FnMut(DiskProgress<'_>),
    ) -> Result<(), DiskError> {
        if persist.snapshot.is_some() {
            // The leader's snapshot is newer.
            self.postponed_snapshot = None;
        }
        let bytes_before = self.files.log.bytes_written();
        for step in persist.steps() {
            report(DiskProgress::StepBegins(step));
            self.files.perform(step).map_err(failed("failed to save hard state and entries"))?;
            report(DiskProgress::StepDone(step));
        }
        report(DiskProgress::Persisted {
            responses: persist.responses,
            is_synced: persist.must_sync,
            bytes: self.files.log.bytes_written() - bytes_before,
        });
        Ok(())
    }

    fn finish_batch(&mut self, report: &mut impl FnMut(DiskProgress<'_>)) -> Result<(), DiskError> {
        if let Some(snapshot) = self.postponed_snapshot.take() {
            self.save_snapshot(snapshot, report)?;
        }
        report(DiskProgress::BatchWritten(self.purge_limit()));
        Ok(())
    }

    /// Saves the file first and then its record, because a record without a file could not be
    /// opened.
    fn save_snapshot(
        &mut self,
        snapshot: Snapshot,
        report: &mut impl FnMut(DiskProgress<'_>),
    ) -> Result<(), DiskError> {
        report(DiskProgress::SnapshotBegins);
        match self.local_snapshotter.save(&snapshot) {
            Err(error) if error.is_disk_full() => {
                self.postponed_snapshot = Some(snapshot);
                report(DiskProgress::SnapshotPostponed(error));
                return Ok(());
            }
            saved => saved.map_err(failed("failed to save snapshot"))?,
        }
        self.postponed_snapshot = None;
        report(DiskProgress::SnapshotFileSaved);
        let index = snapshot.metadata.index;
        let recorded = self.files.log.save_snapshot(&SnapshotRecord::from(&snapshot));
        recorded.map_err(failed("failed to record snapshot"))?;
        self.files.log.release(index);
        // The member's database has passed the earlier ones that it has received, so Raft has
        // ignored them, or will.
        if !known_bug!("ignored-snapshot-stays-on-disk")
            && let Err(error) = self.local_snapshotter.release_dbs(index)
        {
            report(DiskProgress::RemovalFailed(error));
        }
        report(DiskProgress::SnapshotSaved(index));
        Ok(())
    }
}

#[cfg(test)]
mod tests;

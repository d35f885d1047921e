//! The files of a member that starts, and the first changes to them.

use backend::Committer;
use known_bugs::known_bug;
use platform::Disk;
use wal::{Metadata, Reading, Wal};

use super::force::{Changes, Forced};
use crate::survey::Refusal;
use crate::{DataDir, LogWriter, Persist, StateFile};

/// The locked files of a member that does not run yet.
#[derive(Debug)]
pub struct Storage<D: Disk> {
    /// Where they are.
    pub dir: DataDir<D>,
    /// Writes the database file.
    pub committer: Committer<D>,
    pub(super) log: Log<D>,
    pub(super) log_options: wal::Options,
    /// The names of the temporary files that were removed.
    pub(super) orphans: Vec<String>,
}

/// The WAL of a member that starts. Opening it truncates a torn tail, and so comes last.
#[derive(Debug)]
pub(super) enum Log<D: Disk> {
    Missing,
    Read { reading: Reading, lock: wal::Lock<D::File> },
    Open { wal: Wal<D>, is_repaired: bool },
}

/// What a running member writes its files with.
#[derive(Debug)]
pub struct Writers<D: Disk> {
    /// Writes the database file.
    pub committer: Committer<D>,
    /// Appends to the WAL, and saves snapshots.
    pub log: LogWriter<D>,
    /// Whether a torn record at the end of the WAL was truncated.
    pub is_repaired: bool,
    /// The names of the temporary files that were removed.
    pub orphans: Vec<String>,
}

impl<D: Disk> Storage<D> {
    /// Removes the temporary files that a crash has left. This comes before any other change: it
    /// frees space, and keeps a defragmentation by etcd from replacing the database afterwards.
    ///
    /// # Errors
    /// If the disk fails, or the database has been replaced.
    pub fn remove_orphans(&mut self) -> Result<(), Refusal> {
        let removed = self.dir.snapshotter().remove_orphans();
        self.committer.check_in_place()?;
        self.orphans.extend(removed?);
        Ok(())
    }

    /// Removes the index cache, which serves one start, and opens the WAL for appending.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn into_writers(self) -> Result<Writers<D>, Refusal> {
        if self.dir.has(StateFile::IndexCache) && !known_bug!("stale-index-cache-trusted") {
            // A cache that stays is of an earlier commit by the next start, which ignores it.
            let _ = self.dir.disk.remove(&self.dir.state_path(StateFile::IndexCache));
        }
        let Self { dir, committer, log, orphans, .. } = self.open_log()?;
        let Log::Open { wal, is_repaired } = log else { unreachable!("a member has a WAL") };
        let log = LogWriter { log: wal, snapshotter: dir.snapshotter() };
        Ok(Writers { committer, log, is_repaired, orphans })
    }

    /// Opens a WAL that has been read. That fsyncs what a killed process has left unsynced.
    pub(super) fn open_log(mut self) -> Result<Self, wal::Error> {
        if let Log::Read { reading, lock } = self.log {
            // The WAL takes the locks itself.
            drop(lock);
            let DataDir { disk, wal_dir, .. } = &self.dir;
            let (wal, replay) = Wal::open_after(disk.clone(), wal_dir, reading, self.log_options)?;
            self.log = Log::Open { wal, is_repaired: replay.is_repaired };
        }
        Ok(self)
    }

    /// Writes the changes of a forced start to the WAL, which must be open.
    pub(super) fn force(&mut self, changes: Changes) -> Result<Forced, wal::Error> {
        let Log::Open { wal, .. } = &mut self.log else { unreachable!("the WAL is open") };
        changes.write(wal, &self.dir.snapshotter())
    }

    /// Writes to the WAL, which must be open.
    pub(super) fn persist(mut self, persist: &Persist) -> Result<Self, wal::Error> {
        let Log::Open { wal, is_repaired } = self.log else { unreachable!("the WAL is open") };
        let mut writer = LogWriter { log: wal, snapshotter: self.dir.snapshotter() };
        persist.steps().try_for_each(|step| writer.perform(step))?;
        self.log = Log::Open { wal: writer.log, is_repaired };
        Ok(self)
    }

    /// Creates the WAL with these IDs, unless there is one.
    pub(super) fn create_log(&mut self, ids: &Metadata) -> Result<(), Refusal> {
        if matches!(self.log, Log::Missing) {
            self.remove_orphans()?;
            let DataDir { disk, wal_dir, .. } = &self.dir;
            let wal = Wal::create(disk.clone(), wal_dir, ids, self.log_options)?;
            self.log = Log::Open { wal, is_repaired: false };
        }
        Ok(())
    }
}

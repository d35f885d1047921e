//! The files of self-healing: the journal, and quarantined data.

use std::io;
use std::path::PathBuf;

use platform::{Disk, File, Open};

use super::History;
use super::journal::{Journal, Stage};
use super::local_data::{add_missing_checksum, last_applied};
use crate::FILE_MODE;
use crate::boot::Files;

/// The name of the quarantine directory.
const QUARANTINE_DIR: &str = "damaged";

/// Why a member stops.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Loss {
    /// Its files are corrupted.
    Corruption,
    /// The leader refers to entries that its WAL does not have, or its WAL is of another history.
    Entries,
    /// The cluster has replaced it by a successor, whose data is no longer there.
    Membership,
}

impl Loss {
    pub(super) fn record(self, reason: &str, journal: &mut Journal) {
        journal.stage = match self {
            Self::Corruption => Stage::Corrupted,
            Self::Entries => Stage::Lost,
            Self::Membership => Stage::Removed,
        };
        reason.clone_into(&mut journal.meta.reason);
        journal.meta.removed_in = None;
    }
}

impl<D: Disk> Files<D> {
    /// Records a loss, so that the next start tries to repair or replace the member.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn record_loss(&self, loss: Loss, reason: &str) -> io::Result<()> {
        let mut journal = self.load()?;
        // A start that fails on corrupted data is not tried again.
        let has_failed_to_resume = journal.stage == Stage::Resuming && loss == Loss::Corruption;
        if !has_failed_to_resume {
            loss.record(reason, &mut journal);
        }
        self.save(&journal)
    }

    /// The terms that the member has applied in earlier runs.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn history(&self) -> io::Result<History> {
        let mut history = self.load()?.meta.history;
        let file = bolt::open_read_only(&self.disk, &self.database_path()).ok();
        let applied = file.and_then(|file| last_applied(&backend::Reader::of_file(file)));
        add_missing_checksum(&mut history, self, applied);
        Ok(history)
    }

    /// Reads the journal. One that cannot be decoded shows only that the member has run.
    pub(super) fn load(&self) -> io::Result<Journal> {
        let Some(bytes) = self.read(&self.journal_path())? else { return Ok(Journal::default()) };
        Ok(Journal::decode(&bytes)
            .unwrap_or(Journal { stage: Stage::Healthy, ..Journal::default() }))
    }

    /// Makes the stored journal stop claiming a known origin. This overwrites one byte, so it is
    /// atomic.
    ///
    /// It needs free space only on a copy-on-write file system, such as Btrfs or ZFS. If it fails,
    /// the member must not keep running: its WAL may still have space for entries of another
    /// history, and the stale flag would then let a later start discard its data.
    pub(super) fn revoke_known_origin(&self) -> io::Result<()> {
        let bytes = self.read(&self.journal_path())?.unwrap_or_default();
        let Some(offset) = Journal::find_known_origin(&bytes) else { return Ok(()) };
        let file = self.disk.open(&self.journal_path(), Open::ReadWrite)?;
        file.write_all_at(b"_", offset as u64)?;
        file.sync_data()
    }

    /// Replaces the journal atomically and durably.
    pub(super) fn save(&self, journal: &Journal) -> io::Result<()> {
        self.make_dir(&self.member_dir)?;
        self.replace(&self.journal_path(), journal.encode().as_bytes())
    }

    /// Whether the database was deleted. A running member would go on writing to an unlinked file.
    pub(super) fn is_database_gone(&self) -> bool {
        self.disk.exists(&self.database_path()).is_ok_and(|exists| !exists)
    }

    /// Where another member's database is received. Startup removes a file of this name.
    pub(super) fn copy_path(&self) -> PathBuf {
        self.snap_dir().join("db.tmp.copy")
    }

    /// Creates the file for a database of `bytes` that [`Step::Copy`](super::Step::Copy) has
    /// requested.
    ///
    /// # Errors
    /// If the disk fails or is full.
    pub fn receive_copy(&self, bytes: u64) -> io::Result<D::File> {
        self.make_dir(&self.snap_dir())?;
        let file = self.disk.open(&self.copy_path(), Open::Truncate(FILE_MODE))?;
        let snapshotter = wal::snap::Snapshotter::new(self.disk.clone(), &self.snap_dir());
        snapshotter.check_room(bytes).map_err(io::Error::other)?;
        Ok(file)
    }

    pub(super) fn discard_copy(&self) -> io::Result<()> {
        match self.disk.exists(&self.copy_path())? {
            true => self.disk.remove(&self.copy_path()),
            false => Ok(()),
        }
    }

    /// Quarantines only the database, replacing anything quarantined before.
    pub(super) fn quarantine_database(&self) -> io::Result<()> {
        if !self.disk.exists(&self.database_path())? {
            return Ok(());
        }
        self.discard_quarantine()?;
        let quarantine_dir = self.snap_data_dir(QUARANTINE_DIR).quarantine_dir;
        self.make_dir(&quarantine_dir)?;
        self.disk.rename(&self.database_path(), &quarantine_dir.join("db"))?;
        self.disk.sync_dir_if_possible(&quarantine_dir)
    }

    /// Deletes what an earlier replacement has quarantined, so that there is never more than one
    /// copy.
    pub(super) fn discard_quarantine(&self) -> io::Result<()> {
        self.data_dirs(QUARANTINE_DIR)
            .iter()
            .try_for_each(|dir| self.disk.remove_dir_all(&dir.quarantine_dir))
    }

    /// Quarantines the WAL, the database and the snapshots.
    pub(super) fn quarantine_data(&self) -> io::Result<()> {
        self.move_data(QUARANTINE_DIR)
    }
}

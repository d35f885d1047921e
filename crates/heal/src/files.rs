//! The files of self-healing: the journal, and quarantined data.

use std::io;
use std::path::PathBuf;

use audit::History;
use datadir::survey::{Access, Refusal};
use datadir::{CORRUPTED_QUARANTINE, DataDir, FILE_MODE, StateFile};
use platform::{Disk, File, Open};

use crate::journal::{Journal, Stage};
use crate::local_data::{add_missing_checksum, last_applied};

/// Whether a refusal proves that data is lost, so that the member may be repaired or replaced. New
/// data would not fix a failing disk, a wrong flag or a mixed-up volume, and must not replace the
/// files of another release. Without a WAL, startup recovery runs before any start.
#[must_use]
pub fn is_data_loss(refusal: &Refusal) -> bool {
    match refusal {
        Refusal::Corrupted(_) | Refusal::Behind { .. } | Refusal::Ahead { .. } => true,
        Refusal::InUse(_)
        | Refusal::Disk(_)
        | Refusal::Newer(_)
        | Refusal::Older(_)
        | Refusal::Foreign(_)
        | Refusal::LostWal { .. }
        | Refusal::NeedsEtcd { .. }
        | Refusal::CommitBeyondWal { .. }
        | Refusal::NoMemberId => false,
    }
}

/// Where the member with this journal had its WAL when it last ran. The path is relative to the
/// data directory if the WAL was in there.
#[must_use]
pub fn recorded_wal_dir(journal: &[u8]) -> Option<PathBuf> {
    Journal::decode(journal)?.meta.wal_dir.map(PathBuf::from)
}

/// Why a member stops.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Loss {
    /// Its files are corrupted.
    Corruption,
    /// The leader refers to entries that its WAL does not have, or its WAL is of another history.
    Entries,
    /// It has started without data, and a peer has [seen it run](replica::identity).
    Identity,
    /// The cluster has replaced it by a replacement, whose data is no longer there.
    Membership,
}

impl Loss {
    pub(crate) fn record(self, reason: &str, journal: &mut Journal) {
        journal.stage = match self {
            Self::Corruption => Stage::Corrupted,
            Self::Entries => Stage::Lost,
            Self::Identity => Stage::Emptied,
            Self::Membership => Stage::Removed,
        };
        reason.clone_into(&mut journal.meta.reason);
        journal.meta.removed_in = None;
    }
}

/// The files of a member with self-healing.
#[derive(Clone, Debug)]
pub struct HealFiles<D>(pub DataDir<D>);

impl<D: Disk> HealFiles<D> {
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

    /// Whether the journal can be read, and records neither a loss nor unverified data.
    #[must_use]
    pub fn is_intact(&self) -> bool {
        self.load().is_ok_and(|Journal { stage, meta, .. }| {
            matches!(stage, Stage::New | Stage::Healthy) && !meta.is_provisional
        })
    }

    /// The terms that the member has applied in earlier runs.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn history(&self) -> io::Result<History> {
        let mut history = self.load()?.meta.history;
        let file = self.0.try_lock(Access::Read).ok().and_then(|locked| locked.database().ok()?);
        let applied = file.and_then(|file| last_applied(&backend::Reader::of_file(file)));
        add_missing_checksum(&mut history, &self.0, applied);
        Ok(history)
    }

    /// Reads the journal. One that cannot be decoded shows only that the member has run.
    pub(crate) fn load(&self) -> io::Result<Journal> {
        let Some(bytes) = self.0.read(StateFile::Journal)? else {
            return Ok(Journal::default());
        };
        Ok(Journal::decode(&bytes)
            .unwrap_or(Journal { stage: Stage::Healthy, ..Journal::default() }))
    }

    /// Makes the stored journal stop claiming a known origin. This overwrites one byte, so it is
    /// atomic.
    ///
    /// It needs free space only on a copy-on-write file system, such as Btrfs or ZFS. If it fails,
    /// the member must not keep running: its WAL may still have space for entries of another
    /// history, and the stale flag would then let a later start discard its data.
    pub(crate) fn revoke_known_origin(&self) -> io::Result<()> {
        let bytes = self.0.read(StateFile::Journal)?.unwrap_or_default();
        let Some(offset) = Journal::find_known_origin(&bytes) else { return Ok(()) };
        let file = self.0.disk.open(&self.0.state_path(StateFile::Journal), Open::ReadWrite)?;
        file.write_all_at(b"_", offset as u64)?;
        file.sync_data()
    }

    /// Replaces the journal atomically and durably.
    pub(crate) fn save(&self, journal: &Journal) -> io::Result<()> {
        self.0.make_dir(&self.0.member_dir())?;
        self.0.replace(StateFile::Journal, journal.encode().as_bytes())
    }

    /// Where the WAL is, in a form that stays the same if the data directory is moved.
    pub(crate) fn wal_location(&self) -> String {
        let DataDir { path, wal_dir, .. } = &self.0;
        wal_dir.strip_prefix(path).unwrap_or(wal_dir).components().as_path().display().to_string()
    }

    /// Whether the WAL is missing, and nothing shows that it was where the flags expect it.
    pub(crate) fn may_have_wal_elsewhere(
        &self,
        journal: &Journal,
        has_data: bool,
    ) -> io::Result<bool> {
        let DataDir { disk, wal_dir, .. } = &self.0;
        if self.0.has_wal().map_err(io::Error::other)? {
            return Ok(false);
        }
        Ok(match (&journal.meta.wal_dir, journal.stage) {
            (Some(last), _) => *last != self.wal_location(),
            // The member itself has begun to move its files away.
            (None, Stage::Replacing { .. }) => false,
            (None, _) if journal.meta.is_provisional || !has_data => false,
            (None, _) => *wal_dir != self.0.default_wal_dir() || !disk.exists(wal_dir)?,
        })
    }

    /// Where another member's database is received. Startup removes a file of this name.
    pub(crate) fn copy_path(&self) -> PathBuf {
        self.0.snap_dir().join("db.tmp.copy")
    }

    /// Creates the file for a database of `bytes` that [`Step::Copy`](crate::Step::Copy) has
    /// requested.
    ///
    /// # Errors
    /// If the disk fails or is full.
    pub fn receive_copy(&self, bytes: u64) -> io::Result<D::File> {
        self.0.make_dir(&self.0.snap_dir())?;
        let file = self.0.disk.open(&self.copy_path(), Open::Truncate(FILE_MODE))?;
        self.0.snapshotter().check_room(bytes).map_err(io::Error::other)?;
        Ok(file)
    }

    pub(crate) fn discard_copy(&self) -> io::Result<()> {
        match self.0.disk.exists(&self.copy_path())? {
            true => self.0.disk.remove(&self.copy_path()),
            false => Ok(()),
        }
    }

    /// Quarantines only the database, replacing anything quarantined before.
    pub(crate) fn quarantine_database(&self) -> io::Result<()> {
        if !self.0.disk.exists(&self.0.database_path())? {
            return Ok(());
        }
        self.discard_quarantine()?;
        let quarantined = self.0.quarantined_database_path(CORRUPTED_QUARANTINE);
        let quarantine_dir = quarantined.parent().expect("it is in a directory");
        self.0.make_dir(quarantine_dir)?;
        self.0.disk.rename(&self.0.database_path(), &quarantined)?;
        self.0.disk.sync_dir_if_possible(quarantine_dir)
    }

    /// Deletes what an earlier replacement has quarantined, so that there is never more than one
    /// copy.
    pub(crate) fn discard_quarantine(&self) -> io::Result<()> {
        self.0.discard_quarantine(CORRUPTED_QUARANTINE)
    }

    /// Quarantines the WAL, the database and the snapshots.
    pub(crate) fn quarantine_data(&self) -> io::Result<()> {
        self.0.move_data(CORRUPTED_QUARANTINE)
    }
}

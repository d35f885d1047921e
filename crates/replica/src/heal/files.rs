//! The files that healing touches: the journal, and damaged files that are kept aside.

use std::io;
use std::path::{Path, PathBuf};

use platform::{Disk, File, Open};

use super::History;
use super::holdings::{add_missing_stamp, applied_in};
use super::journal::{Journal, Stage};
use crate::{DIR_MODE, FILE_MODE};

/// The name of a folder with damaged files.
const ASIDE: &str = "damaged";
const JOURNAL: &str = "self-heal";
/// How much of a journal is read. A longer one is damaged.
const JOURNAL_BYTES_MAX: u64 = 1 << 20;

/// Why a member stops.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Loss {
    /// Its files are damaged.
    Damage,
    /// The leader refers to entries that its log does not have, or its log is of another history.
    Entries,
    /// The cluster has replaced it by a successor, whose data is no longer there.
    Membership,
}

impl Loss {
    pub(super) fn record(self, reason: &str, journal: &mut Journal) {
        journal.stage = match self {
            Self::Damage => Stage::Damaged,
            Self::Entries => Stage::Lost,
            Self::Membership => Stage::Removed,
        };
        reason.clone_into(&mut journal.notes.reason);
        journal.notes.removed_in = None;
    }
}

/// A folder with data.
struct DataFolder {
    path: PathBuf,
    /// Where its files are kept aside, on the same file system.
    aside: PathBuf,
}

/// The files of a member.
#[derive(Clone, Debug)]
pub struct Files<D> {
    /// The disk.
    pub disk: D,
    /// The folder `member` in the data directory.
    pub member_dir: PathBuf,
    /// The directory of the log.
    pub wal_dir: PathBuf,
}

impl<D: Disk> Files<D> {
    /// The path of the journal.
    pub fn journal_path(&self) -> PathBuf {
        self.member_dir.join(JOURNAL)
    }

    /// Records a loss, so that the next start tries to repair or replace the member.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn record_loss(&self, loss: Loss, reason: &str) -> io::Result<()> {
        let mut journal = self.load()?;
        // A start that fails on damaged data is not tried again.
        let has_failed_to_resume = journal.stage == Stage::Resuming && loss == Loss::Damage;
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
        let mut history = self.load()?.notes.history;
        let file = bolt::open_read_only(&self.disk, &self.database_path()).ok();
        let applied = file.and_then(|it| applied_in(&backend::Reader::of_file(it)));
        add_missing_stamp(&mut history, self, applied);
        Ok(history)
    }

    /// Reads the journal. One that cannot be decoded shows only that the member has run.
    pub(super) fn load(&self) -> io::Result<Journal> {
        let Some(bytes) = self.read(&self.journal_path())? else { return Ok(Journal::default()) };
        Ok(Journal::decode(&bytes).unwrap_or(Journal { stage: Stage::Sound, ..Journal::default() }))
    }

    /// Reads a small file in the folder `member`, if it exists.
    pub(crate) fn read(&self, path: &Path) -> io::Result<Option<Vec<u8>>> {
        if !self.disk.exists(path)? {
            return Ok(None);
        }
        // The process that wrote it may have ended before it synced the name.
        self.disk.sync_dir(&self.member_dir)?;
        let file = self.disk.open(path, Open::Read)?;
        let mut bytes = vec![0; file.len()?.min(JOURNAL_BYTES_MAX) as usize];
        file.read_exact_at(&mut bytes, 0)?;
        Ok(Some(bytes))
    }

    /// Replaces the journal atomically and durably.
    pub(super) fn save(&self, journal: &Journal) -> io::Result<()> {
        self.make_dir(&self.member_dir)?;
        self.replace(&self.journal_path(), journal.encode().as_bytes())
    }

    /// Replaces a file in the folder `member` atomically and durably.
    pub(crate) fn replace(&self, path: &Path, bytes: &[u8]) -> io::Result<()> {
        let temporary = path.with_extension("tmp");
        let file = self.disk.open(&temporary, Open::Truncate(FILE_MODE))?;
        file.write_all_at(bytes, 0)?;
        file.sync_all()?;
        self.disk.rename(&temporary, path)?;
        self.disk.sync_dir(&self.member_dir)
    }

    pub(super) fn has_log(&self) -> io::Result<bool> {
        wal::exists(&self.disk, &self.wal_dir).map_err(io::Error::other)
    }

    /// Whether the database was deleted. A running member would go on writing to a file without a name.
    pub(super) fn is_database_gone(&self) -> bool {
        self.disk.exists(&self.database_path()).is_ok_and(|exists| !exists)
    }

    /// The path of the database.
    pub fn database_path(&self) -> PathBuf {
        self.snap_dir().join("db")
    }

    pub(crate) fn snap_dir(&self) -> PathBuf {
        self.member_dir.join("snap")
    }

    /// Where another member's database is received. A start removes a file of this name.
    pub(super) fn copy_path(&self) -> PathBuf {
        self.snap_dir().join("db.tmp.copy")
    }

    /// Creates the file for a database of `bytes` that [`Step::Copy`](super::Step::Copy) has asked for.
    ///
    /// # Errors
    /// If the disk fails or has no room.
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

    /// Moves only the database aside, in the place of all that was kept before.
    pub(super) fn set_database_aside(&self) -> io::Result<()> {
        if !self.disk.exists(&self.database_path())? {
            return Ok(());
        }
        self.discard_aside()?;
        let aside = self.snap_folder(ASIDE).aside;
        self.make_dir(&aside)?;
        self.disk.rename(&self.database_path(), &aside.join("db"))?;
        self.disk.sync_dir(&aside)
    }

    /// Deletes what an earlier replacement has kept aside, so that there is never more than one copy.
    pub(super) fn discard_aside(&self) -> io::Result<()> {
        self.folders(ASIDE).iter().try_for_each(|folder| self.disk.remove_dir_all(&folder.aside))
    }

    /// Moves the log, the database and the snapshots aside. The folders stay, because they may be mount points.
    pub(super) fn set_aside(&self) -> io::Result<()> {
        self.move_data(ASIDE)
    }

    /// Like [`Files::set_aside`], into a folder with this name, and with the journal.
    pub(crate) fn set_all_aside(&self, name: &str) -> io::Result<()> {
        self.move_data(name)?;
        let aside = self.member_dir.join(name);
        if self.disk.exists(&self.journal_path())? {
            self.disk.rename(&self.journal_path(), &aside.join(JOURNAL))?;
        }
        // An earlier attempt may have ended between its last rename and the syncs.
        for folder in self.folders(name) {
            self.disk.sync_dir(&folder.aside)?;
            self.disk.sync_dir(&folder.path)?;
        }
        self.disk.sync_dir(&aside)?;
        self.disk.sync_dir(&self.member_dir)
    }

    fn move_data(&self, aside_name: &str) -> io::Result<()> {
        for DataFolder { path: folder, aside } in self.folders(aside_name) {
            let names = self.data_in(&folder)?;
            if names.is_empty() {
                continue;
            }
            self.make_dir(&aside)?;
            for name in names {
                self.disk.rename(&folder.join(&name), &aside.join(&name))?;
            }
            self.disk.sync_dir(&aside)?;
            self.disk.sync_dir(&folder)?;
        }
        Ok(())
    }

    /// Deletes the log, the database and the snapshots of a successor that was never verified, or of an interrupted takeover.
    pub(crate) fn discard_data(&self) -> io::Result<()> {
        for DataFolder { path: folder, .. } in self.folders(ASIDE) {
            for name in self.data_in(&folder)? {
                self.disk.remove(&folder.join(&name))?;
            }
            if self.disk.exists(&folder)? {
                self.disk.sync_dir(&folder)?;
            }
        }
        Ok(())
    }

    fn data_in(&self, folder: &Path) -> io::Result<Vec<String>> {
        let mut names =
            if self.disk.exists(folder)? { self.disk.list(folder)? } else { Vec::new() };
        names.retain(|name| {
            matches!(name.rsplit('.').next(), Some("wal" | "snap" | "db" | "broken"))
        });
        Ok(names)
    }

    fn folders(&self, aside_name: &str) -> [DataFolder; 2] {
        [self.log_folder(aside_name), self.snap_folder(aside_name)]
    }

    fn log_folder(&self, aside_name: &str) -> DataFolder {
        let is_inside = self.wal_dir.starts_with(&self.member_dir);
        let aside = if is_inside {
            self.member_dir.join(aside_name).join("wal")
        } else {
            self.wal_dir.join(aside_name)
        };
        DataFolder { path: self.wal_dir.clone(), aside }
    }

    fn snap_folder(&self, aside_name: &str) -> DataFolder {
        DataFolder { path: self.snap_dir(), aside: self.member_dir.join(aside_name).join("snap") }
    }

    /// Creates a folder and its missing parents, durably.
    fn make_dir(&self, dir: &Path) -> io::Result<()> {
        let parent = dir.parent().filter(|parent| !parent.as_os_str().is_empty());
        let parent = parent.unwrap_or(Path::new("."));
        if parent.file_name().is_some() && !self.disk.exists(parent)? {
            self.make_dir(parent)?;
        }
        self.disk.create_dir_all(dir, DIR_MODE)?;
        self.disk.sync_dir(parent)
    }
}

//! The directories that a restore writes to.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use cobra::Input;
use datadir::restore::OldData;
use datadir::{DIR_MODE, DataDir, StateFile};
use platform::fs::{self, DirEntry, File, Stat as _, TryLockError};
use platform::{Disk, Open, OsDisk};

use super::set_aside::{OldDataDir, SEPARATE_WAL_ADVICE};
use crate::command::{path_flag, quoted};
use crate::database::LockTimeout;
use crate::failure::{Failure, Result};
use crate::log;

/// The directory in which `fsck` puts the files that it recovers. A new ext4 volume has it, and
/// only root can read it.
const LOST_AND_FOUND: &str = "lost+found";
/// The directories in which file systems and file servers show their snapshots.
const SNAPSHOT_DIRS: [&str; 4] = [".snapshot", ".snapshots", ".zfs", "#snapshot"];

/// The data directory and the WAL directory. Unless [`Destination::commit`] is called, dropping it
/// removes the files of the restore.
///
/// DIFF(etcd): after a failure the upstream tool leaves its files, and then rejects the next
/// attempt.
#[derive(Debug)]
pub(super) struct Destination {
    pub(super) dir: DataDir<OsDisk>,
    /// The directories that this process has created, and that hold only its own files.
    created_dirs: Vec<PathBuf>,
    /// The lock on a WAL directory that existed before. Such a directory may be a mount point, and
    /// is never removed.
    existing_wal_dir: Option<File>,
    /// Whether this process created the WAL segments in that directory.
    has_started_wal: bool,
    /// With `--set-aside`, `data_dir` is a directory within this one until the restore is complete.
    old_data_dir: Option<OldDataDir>,
}

impl Destination {
    /// Reads the flags, and rejects directories that may have data.
    pub(super) fn of(input: &Input) -> Result<Self> {
        let flag_path = |flag| path_flag(input, flag).map(Path::to_owned);
        let data_dir =
            flag_path("data-dir").unwrap_or_else(|| format!("{}.etcd", input.text("name")).into());
        if input.bool("set-aside") && flag_path("wal-dir").is_some() {
            return Err(Failure::arguments("--set-aside cannot be used with --wal-dir")
                .with_advice(SEPARATE_WAL_ADVICE));
        }
        let preserves_old_data = input.bool("set-aside") && OldDataDir::has_member_data(&data_dir);
        let old_data_dir = if preserves_old_data {
            Some(OldDataDir::create(&data_dir, LockTimeout::of(input))?)
        } else {
            None
        };
        let data_dir = old_data_dir.as_ref().map_or(data_dir, OldDataDir::new_dir);
        let dir = DataDir::new(OsDisk, &data_dir, flag_path("wal-dir").as_deref());
        if has_data(&data_dir, &dir.wal_dir) {
            let message = format!("data-dir {} not empty or could not be read", quoted(&data_dir));
            return Err(Failure::new(message));
        }
        let created_dirs = Vec::new();
        let destination = Self {
            dir,
            created_dirs,
            existing_wal_dir: None,
            has_started_wal: false,
            old_data_dir,
        };
        destination.check_wal_dir()?;
        Ok(destination)
    }

    /// The data that will be set aside.
    pub(super) fn old_data(&self) -> OldData {
        self.old_data_dir.as_ref().and_then(OldDataDir::read).unwrap_or_default()
    }

    fn check_wal_dir(&self) -> Result {
        if has_data(&self.dir.wal_dir, &self.dir.wal_dir) {
            Err(self.wal_dir_exists())
        } else {
            Ok(())
        }
    }

    fn wal_dir_exists(&self) -> Failure {
        Failure::new(format!("wal-dir {} exists", quoted(&self.dir.wal_dir)))
    }

    /// Creates the directories. Of two restores to the same place, only one passes this step.
    pub(super) fn create(&mut self) -> Result {
        let member = self.dir.member_dir();
        // `member` exists if the WAL volume is mounted inside it.
        let mut dirs = if member.is_directory() { Vec::new() } else { vec![member] };
        dirs.push(self.dir.snap_dir());
        if self.dir.wal_dir.is_directory() {
            let dir = platform::open_folder(&self.dir.wal_dir)
                .map_err(Failure::disk("open", &self.dir.wal_dir))?;
            // Windows and some network file systems cannot lock a directory. The check in
            // `start_wal` remains there.
            if matches!(fs::try_lock(&dir), Err(TryLockError::WouldBlock)) {
                return Err(self.wal_dir_exists().with_advice("Another restore is writing to it."));
            }
            self.existing_wal_dir = Some(dir);
        } else {
            dirs.push(self.dir.wal_dir.clone());
        }
        for dir in dirs {
            let dir = fs::absolute(&dir).map_err(Failure::disk("mkdir", &dir))?;
            let parent = dir.parent().unwrap_or(&dir);
            let missing = dir.ancestors().take_while(|dir| !dir.is_present()).count();
            OsDisk.create_dir_all(parent, DIR_MODE).map_err(Failure::disk("mkdir", parent))?;
            fs::create_dir_with_mode(&dir, DIR_MODE).map_err(Failure::disk("mkdir", &dir))?;
            self.created_dirs.push(dir.clone());
            for changed in parent.ancestors().take(missing) {
                OsDisk.sync_dir_if_possible(changed).map_err(Failure::disk("sync", changed))?;
            }
        }
        self.check_wal_dir()
    }

    /// Checks that no other process has written a WAL while the database was restored.
    pub(super) fn start_wal(&mut self) -> Result {
        self.check_wal_dir()?;
        self.has_started_wal = true;
        Ok(())
    }

    /// Whether a member has started in the directories that this process has created.
    fn has_member(&self, db_path: &Path) -> bool {
        let has_other_wal = !self.has_started_wal
            && self.existing_wal_dir.is_none()
            && wal::exists(&OsDisk, &self.dir.wal_dir).unwrap_or(false);
        has_other_wal
            || matches!(
                bolt::open_locked(&OsDisk, db_path, Open::Read),
                Err(bolt::Error::Locked(_))
            )
    }

    /// Marks the restore as complete, and puts it in its place.
    pub(super) fn commit(mut self) -> Result {
        self.created_dirs.clear();
        self.has_started_wal = false;
        match self.old_data_dir.take() {
            Some(old_data_dir) => old_data_dir.swap(),
            None => Ok(()),
        }
    }
}

impl Drop for Destination {
    fn drop(&mut self) {
        // Errors are ignored: the one that has ended the restore is more useful.
        let db_path = self.dir.database_path();
        if !db_path.is_present() || self.has_member(&db_path) {
            // Any file is another process's, so only empty directories are removed.
            for dir in self.created_dirs.iter().rev() {
                let _ = fs::remove_dir(dir);
            }
            return;
        }
        // `member` itself stays if it existed before.
        let _ = fs::remove_file(self.dir.state_path(StateFile::Restore));
        if self.has_started_wal && self.existing_wal_dir.is_some() {
            for entry in fs::read_dir(&self.dir.wal_dir).into_iter().flatten().flatten() {
                if entry
                    .path()
                    .extension()
                    .is_some_and(|extension| extension == "wal" || extension == "tmp")
                {
                    let _ = fs::remove_file(entry.path());
                }
            }
        }
        for dir in self.created_dirs.iter().rev() {
            let _ = fs::remove_dir_all(dir);
        }
    }
}

/// Whether a directory may hold data. The reason goes to the log, so that the error keeps etcd's
/// message.
fn has_data(dir: &Path, wal_dir: &Path) -> bool {
    let Some(reason) = find_data(dir, wal_dir) else { return false };
    log::warn(&reason, &[]);
    true
}

/// Describes the first thing in a directory that may be data. The directories that lead to
/// `wal_dir` don't count.
///
/// DIFF(etcd): the upstream tool rejects any entry in the data directory, and any existing WAL
/// directory. So it cannot restore to the root of a volume.
fn find_data(dir: &Path, wal_dir: &Path) -> Option<String> {
    let unreadable = |error| format!("cannot read {}: {}", quoted(dir), gotext::os_error(&error));
    let mut entries = match fs::read_dir(dir) {
        Ok(entries) => entries,
        // Creating the directory reports a file that is in its way.
        Err(_) if dir == wal_dir && !dir.is_present() => return None,
        Err(error) if error.kind() == ErrorKind::NotFound => return None,
        Err(error) => return Some(unreadable(error)),
    };
    entries.find_map(|entry| match entry {
        Err(error) => Some(unreadable(error)),
        Ok(entry) if belongs_to_volume(&entry) => None,
        Ok(entry) if leads_to(&entry, wal_dir) && find_data(&entry.path(), wal_dir).is_none() => {
            None
        }
        Ok(entry) => Some(format!(
            "{} may hold data, such as {}; move its contents away, or choose another directory",
            quoted(dir),
            quoted(&entry.path())
        )),
    })
}

fn is_directory(entry: &DirEntry) -> bool {
    entry.file_type().is_ok_and(|kind| kind.is_dir())
}

/// Whether a new volume may have this entry.
fn belongs_to_volume(entry: &DirEntry) -> bool {
    let name = entry.file_name();
    let has_files = || fs::read_dir(entry.path()).is_ok_and(|mut files| files.next().is_some());
    is_directory(entry)
        && (SNAPSHOT_DIRS.iter().any(|snapshot_dir| name == *snapshot_dir)
            || name == LOST_AND_FOUND && !has_files())
}

fn leads_to(entry: &DirEntry, wal_dir: &Path) -> bool {
    let paths = fs::canonicalize(entry.path()).ok().zip(fs::canonicalize(wal_dir).ok());
    is_directory(entry) && paths.is_some_and(|(entry, wal_dir)| wal_dir.starts_with(entry))
}

//! The flag `--set-aside`: a restore into a data directory that has a member's data, which is kept.
//!
//! The restore is written to `set-aside-N/new` in the data directory. Only when it is complete does
//! the old `member` directory move to `set-aside-N`, and the new one take its place. A crash
//! between these two renames leaves both, and no `member`.

use std::fs::{self, DirBuilder};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use platform::{CreateMode, Disk, OsDisk, OsFile};

use super::destination::DIR_MODE;
use crate::command::quoted;
use crate::database::{self, LockTimeout, WalLock};
use crate::failure::{Failure, Result};
use crate::log;

const MEMBER: &str = "member";
const PREFIX: &str = "set-aside-";
/// How to restore a member with a dedicated WAL directory.
pub(super) const SEPARATE_WAL_ADVICE: &str = "If the member runs with --wal-dir, move the contents of that folder and of the data \
    directory away, and restore with --wal-dir instead of --set-aside.";

/// The directory `set-aside-N`. Dropping it removes the directory if nothing was set aside.
#[derive(Debug)]
pub(super) struct OldDataDir {
    data_dir: PathBuf,
    dir: PathBuf,
    /// These keep a member from starting on the old data meanwhile.
    database_lock: Option<OsFile>,
    wal_lock: WalLock,
    timeout: LockTimeout,
}

impl OldDataDir {
    /// Whether a directory has a member's data, or what an earlier restore has left. Any other must
    /// be empty, as without the flag: in the wrong directory, the restore would succeed and the
    /// member would start on its old data.
    pub(super) fn has_member_data(data_dir: &Path) -> bool {
        let mut entries = fs::read_dir(data_dir).into_iter().flatten().flatten();
        entries.any(|entry| {
            entry
                .file_name()
                .to_str()
                .is_some_and(|name| name == MEMBER || name.starts_with(PREFIX))
        })
    }

    /// Creates `set-aside-N` with the lowest free number. Fails if a member runs on the data
    /// directory, or has its WAL elsewhere.
    pub(super) fn create(data_dir: &Path, timeout: LockTimeout) -> Result<Self> {
        let wal_dir = database::wal_dir(data_dir);
        if database::db_path(data_dir).exists() && !wal_dir.exists() {
            let dir = quoted(&wal_dir);
            let problem = format!(
                "{dir} does not exist, so the member may replay an old log over the restored data"
            );
            let advice =
                format!("If its log is lost, create the empty folder {dir}, and try again.");
            return Err(Failure::new(problem)
                .with_advice(SEPARATE_WAL_ADVICE)
                .with_advice(&advice));
        }
        let (database_lock, wal_lock) = database::lock(data_dir, timeout)?;
        let mut number = 1_u64;
        loop {
            let dir = data_dir.join(format!("{PREFIX}{number}"));
            match DirBuilder::new().mode(DIR_MODE).create(&dir) {
                Ok(()) => {
                    let data_dir = data_dir.to_owned();
                    return Ok(Self { data_dir, dir, database_lock, wal_lock, timeout });
                }
                Err(error) if error.kind() == ErrorKind::AlreadyExists => number += 1,
                Err(error) => return Err(Failure::disk("mkdir", &dir)(error)),
            }
        }
    }

    /// The data directory that the restore is written to.
    pub(super) fn new_dir(&self) -> PathBuf {
        self.dir.join("new")
    }

    /// Moves the old data aside, and the restore to its place.
    pub(super) fn swap(mut self) -> Result {
        // A member may have started meanwhile, if there was no file to lock.
        drop(std::mem::take(&mut self.wal_lock));
        let locks = database::lock(&self.data_dir, self.timeout)?;
        self.database_lock = None;
        // Windows does not rename a directory in which any process has a file open.
        let _locks = platform::is_unix().then_some(locks);
        let member_dir = self.data_dir.join(MEMBER);
        if member_dir.symlink_metadata().is_ok() {
            rename(&self.data_dir, &self.dir)?;
            let fields = [("data-dir", self.dir.to_string_lossy().into())];
            log::info("set the old data aside; delete it when it is no longer needed", &fields);
        }
        rename(&self.new_dir(), &self.data_dir)
    }
}

/// Moves the directory `member` from one data directory to another, durably.
fn rename(from: &Path, to: &Path) -> Result {
    let source = from.join(MEMBER);
    fs::rename(&source, to.join(MEMBER)).map_err(Failure::disk("rename", &source))?;
    [to, from]
        .into_iter()
        .try_for_each(|dir| OsDisk.sync_dir(dir).map_err(Failure::disk("sync", dir)))
}

impl Drop for OldDataDir {
    fn drop(&mut self) {
        // These calls fail unless the directories are empty.
        let _ = fs::remove_dir(self.new_dir());
        let _ = fs::remove_dir(&self.dir);
    }
}

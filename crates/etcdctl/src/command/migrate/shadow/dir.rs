//! The shadow's private directory: the copy of the data, the server's sockets and log, and the
//! record of its learner.
//!
//! A running command holds a lock in the directory. So a record in a directory without that lock
//! proves that its learner belongs to a shadow whose command has exited.

use std::io::{self, ErrorKind, Write as _};
use std::path::{Path, PathBuf};

use platform::fs::{self, File, TryLockError};
use platform::{CreateMode as _, Disk as _, OsDisk};
use serde::{Deserialize, Serialize};

use super::failure;
use crate::exit::Exit;

const LOCK_FILE: &str = "shadow.lock";
const RECORD_FILE: &str = "learner.json";
const DATA_DIR: &str = "data";

/// The learner of a shadow.
#[derive(Debug, Deserialize, PartialEq, Eq, Serialize)]
pub(super) struct Record {
    pub(super) cluster_id: u64,
    pub(super) peer_url: String,
    /// `None` until the cluster has responded to the request to add it.
    pub(super) member_id: Option<u64>,
}

/// A directory that this process has locked.
#[derive(Debug)]
pub(super) struct ShadowDir {
    path: PathBuf,
    _lock: File,
}

impl ShadowDir {
    /// Makes a new directory that only this user can enter.
    pub(super) fn create(path: &Path, record: &Record) -> Result<Self, Exit> {
        match fs::create_dir_with_mode(path, 0o700) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {
                return Err(in_use_error(path));
            }
            result => result.map_err(|error| io_failure("create", path, &error))?,
        }
        let lock = File::create_new(path.join(LOCK_FILE));
        let dir = Self::lock(path, lock.map_err(|error| io_failure("write to", path, &error))?)?;
        dir.write(record)?;
        Ok(dir)
    }

    /// Opens the directory of a shadow that exited without removing it; `None` if there is no
    /// directory.
    pub(super) fn open_leftover(path: &Path) -> Result<Option<Self>, Exit> {
        let metadata = match fs::symlink_metadata(path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            result => result.map_err(|error| io_failure("read", path, &error))?,
        };
        match File::options().write(true).open(path.join(LOCK_FILE)) {
            Ok(lock) if metadata.is_dir() && is_owned_by_user(&metadata) => {
                Self::lock(path, lock).map(Some)
            }
            _ => Err(failure(format!(
                "{} exists, and is not the folder of a shadow of this user; move it away, or choose another --work-dir",
                path.display()
            ))),
        }
    }

    fn lock(path: &Path, lock: File) -> Result<Self, Exit> {
        match fs::try_lock(&lock) {
            Ok(()) => Ok(Self { path: path.to_owned(), _lock: lock }),
            Err(TryLockError::WouldBlock) => Err(in_use_error(path)),
            Err(TryLockError::Error(error)) => Err(io_failure("lock", path, &error)),
        }
    }

    /// The record; `None` if the shadow exited before it wrote one, and so before it tried to add a
    /// learner.
    pub(super) fn read(&self) -> Result<Option<Record>, Exit> {
        let path = self.file(RECORD_FILE);
        match fs::read(&path).and_then(|bytes| Ok(serde_json::from_slice(&bytes)?)) {
            Ok(record) => Ok(Some(record)),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(failure(format!(
                "cannot read {}: {error}. Look for a shadow with `etcdctl member list`, remove it, and delete the folder",
                path.display()
            ))),
        }
    }

    /// Replaces the record, so that it survives a crash of the machine.
    pub(super) fn write(&self, record: &Record) -> Result<(), Exit> {
        let path = self.file(RECORD_FILE);
        let temporary = path.with_extension("tmp");
        let write = || {
            let mut options = File::options();
            let mut file =
                options.write(true).create(true).truncate(true).mode(0o600).open(&temporary)?;
            file.write_all(&serde_json::to_vec(record)?)?;
            file.sync_all()?;
            fs::rename(&temporary, &path)?;
            OsDisk.sync_dir_if_possible(&self.path)
        };
        write().map_err(|error| io_failure("write", &path, &error))
    }

    pub(super) fn file(&self, name: &str) -> PathBuf {
        self.path.join(name)
    }

    /// The server's data directory.
    pub(super) fn data(&self) -> PathBuf {
        self.file(DATA_DIR)
    }

    /// Removes the copy of the data, and keeps the record.
    pub(super) fn remove_data(&self) -> Result<(), Exit> {
        match fs::remove_dir_all(self.data()) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            result => result.map_err(|error| io_failure("remove", &self.data(), &error)),
        }
    }

    /// Removes everything. The data goes first, so that the directory is still recognized if that
    /// is interrupted.
    pub(super) fn remove(self) -> Result<(), Exit> {
        self.remove_data()?;
        fs::remove_dir_all(&self.path).map_err(|error| io_failure("remove", &self.path, &error))
    }
}

/// In a shared directory, another user could have written a record that names any learner.
#[cfg(unix)]
fn is_owned_by_user(metadata: &fs::Metadata) -> bool {
    std::os::unix::fs::MetadataExt::uid(metadata) == rustix::process::geteuid().as_raw()
}

#[cfg(not(unix))]
fn is_owned_by_user(_: &fs::Metadata) -> bool {
    false
}

fn in_use_error(path: &Path) -> Exit {
    failure(format!("another shadow is running in {}; wait for it, or end it", path.display()))
}

fn io_failure(verb: &str, path: &Path, error: &io::Error) -> Exit {
    failure(format!("cannot {verb} {}: {error}", path.display()))
}

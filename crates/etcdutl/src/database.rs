//! Opens database files: waits for their lock, and checks their pages before a command relies on
//! them.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use std::{io, thread};

use backend::{Backend, Bucket, Committer};
use bolt::raw::RawFile;
use cobra::Input;
use platform::fs::{self, Stat as _};
use platform::{Open, OsDisk, OsFile};
use wal::snap::Snapshotter;

use crate::failure::{Failure, Result};
use crate::{corruption, log, progress};

/// The delay between two attempts to lock a file.
const LOCK_RETRY: Duration = Duration::from_millis(50);

pub(crate) type WalLock = wal::Lock<OsFile>;

pub(crate) fn snap_dir(data_dir: &Path) -> PathBuf {
    data_dir.join("member/snap")
}

pub(crate) fn wal_dir(data_dir: &Path) -> PathBuf {
    data_dir.join("member/wal")
}

pub(crate) fn db_path(data_dir: &Path) -> PathBuf {
    snap_dir(data_dir).join("db")
}

/// Warns if a new database could not be given the owner of the old one. `file` names the new
/// database in the warning.
pub(crate) fn warn_if_chown_failed(chown_result: io::Result<()>, file: &str) {
    let Err(error) = chown_result else { return };
    let message = "failed to keep the owner of the database; check that the member can open";
    log::warn(&format!("{message} {file}"), &[("error", gotext::os_error(&error).into())]);
}

/// How long a command waits for the lock of a database; `None` for no limit.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LockTimeout(Option<Duration>);

impl LockTimeout {
    pub(crate) fn of(input: &Input) -> Self {
        match input.nanos("timeout") {
            0 => Self(None),
            nanos => Self(Some(Duration::from_nanos(nanos.try_into().unwrap_or(0)))),
        }
    }

    /// Calls `open` until the file is no longer locked by another process.
    ///
    /// DIFF(etcd): the upstream tool panics after the timeout, waits forever in `snapshot status`,
    /// and takes no lock in `snapshot restore`.
    fn retry<T>(self, open: impl Fn() -> std::result::Result<T, backend::Error>) -> Result<T> {
        let started_at = Instant::now();
        progress::step("waiting for the lock of the database", || {
            loop {
                match open() {
                    Err(backend::Error::Bolt(error @ bolt::Error::Locked(_))) => {
                        if self.0.is_some_and(|timeout| started_at.elapsed() >= timeout) {
                            let advice =
                                "Stop the member first, or use etcdctl on the running member.";
                            return Err(Failure::from(error).with_advice(advice));
                        }
                        thread::sleep(LOCK_RETRY);
                    }
                    Err(backend::Error::Bolt(error @ bolt::Error::Corrupted(_))) => {
                        return Err(Failure::from(error).with_commands(corruption::unreadable));
                    }
                    result => return Ok(result?),
                }
            }
        })
    }
}

/// Rejects directories, and pipes, on which `open` would wait forever.
fn expect_regular_file(path: &Path) -> Result {
    if !fs::metadata(path).map_err(Failure::disk("stat", path))?.is_file() {
        let advice = "Name a backup, or the file member/snap/db of a data directory.";
        return Err(
            Failure::new(format!("{} is not a regular file", path.display())).with_advice(advice)
        );
    }
    Ok(())
}

/// Opens any bbolt file read-only, for raw page access.
pub(crate) fn open_raw(path: &Path, timeout: LockTimeout) -> Result<RawFile> {
    expect_regular_file(path)?;
    timeout.retry(|| Ok(RawFile::open(&OsDisk, path)?))
}

/// Locks the WAL that belongs to the database at `path`. The lock of a database is not enough: it
/// may be missing, and etcd releases it while it replaces the file.
fn lock_wal(path: &Path, wal_dir: &Path) -> std::result::Result<WalLock, bolt::Error> {
    wal::lock(&OsDisk, wal_dir).map_err(|_| bolt::Error::Locked(path.to_owned()))
}

/// Waits until no member or other tool uses a data directory, and returns its locks. The database
/// can still be read, and may be missing or corrupted.
pub(crate) fn lock(data_dir: &Path, timeout: LockTimeout) -> Result<(Option<OsFile>, WalLock)> {
    let path = db_path(data_dir);
    timeout.retry(|| {
        let file = path.is_regular_file().then(|| bolt::open_locked(&OsDisk, &path, Open::Read));
        Ok((file.transpose()?, lock_wal(&path, &wal_dir(data_dir))?))
    })
}

/// Locks a member's files for a repair. The database is `None` if it is missing or cannot be
/// opened.
pub(crate) fn open_for_repair(
    path: &Path,
    wal_dir: &Path,
    timeout: LockTimeout,
) -> Result<(Option<bolt::ReadTx>, WalLock)> {
    timeout.retry(|| {
        let file = match path.is_regular_file().then(|| bolt::open_for_repair(&OsDisk, path)) {
            Some(Err(bolt::Error::Corrupted(_))) => None,
            file => file.transpose()?,
        };
        Ok((file, lock_wal(path, wal_dir)?))
    })
}

/// Opens any bbolt database without changing it. Its pages may be corrupted.
pub(crate) fn open_unchecked(path: &Path, timeout: LockTimeout) -> Result<bolt::ReadTx> {
    expect_regular_file(path)?;
    timeout.retry(|| Ok(bolt::open_read_only(&OsDisk, path)?))
}

/// Opens an intact etcd database without changing it. No member can start on it while the result
/// exists.
pub(crate) fn open_for_reading(path: &Path, timeout: LockTimeout) -> Result<bolt::ReadTx> {
    let file = open_unchecked(path, timeout)?;
    progress::step("checking the pages of the database", || corruption::check(&file))?;
    if file.bucket(Bucket::Key.name())?.is_none() {
        return Err(Failure::new(format!(
            "{} is a bbolt database, but not one of etcd: it has no bucket \"key\"",
            path.display()
        )));
    }
    Ok(file)
}

/// A database that is open for writing.
#[derive(Debug)]
pub(crate) struct Database {
    pub(crate) backend: Backend,
    pub(crate) committer: Committer<OsDisk>,
}

impl Database {
    /// Opens an intact etcd database.
    pub(crate) fn open(path: &Path, timeout: LockTimeout) -> Result<Self> {
        // A backend would replace a missing or empty file by a new database.
        drop(open_for_reading(path, timeout)?);
        let (backend, committer) =
            timeout.retry(|| Backend::open(OsDisk, path, backend::Options::default()))?;
        Ok(Self { backend, committer })
    }

    /// Like [`Database::open`], for the database of a stopped member. As a member does, it also
    /// locks the WAL, and removes temporary files.
    pub(crate) fn open_member(data_dir: &Path, timeout: LockTimeout) -> Result<(Self, WalLock)> {
        let path = db_path(data_dir);
        drop(open_for_reading(&path, timeout)?);
        timeout.retry(|| {
            let (backend, committer) = Backend::open(OsDisk, &path, backend::Options::default())?;
            let wal_lock = lock_wal(&path, &wal_dir(data_dir))?;
            // A file that stays is left to the member's next start.
            let _ = Snapshotter::new(OsDisk, &snap_dir(data_dir)).remove_orphans();
            committer.check_in_place()?;
            Ok((Self { backend, committer }, wal_lock))
        })
    }

    /// Makes all changes durable in one transaction.
    pub(crate) fn commit(&mut self) -> Result {
        if let Some(batch) = self.backend.freeze() {
            let committed =
                progress::step("writing the database", || self.committer.commit(batch))?;
            if committed.reshaped_pages() > 0 {
                let fields = [("pages", committed.reshaped_pages().into())];
                log::info("reshaped pages of the database on which etcd could panic", &fields);
            }
            self.backend.handle_committed(committed);
        }
        Ok(())
    }
}

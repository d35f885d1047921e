//! Opens database files: waits for their lock, and checks their pages before a command relies on
//! them.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use std::{fs, io, thread};

use backend::{Backend, Bucket, Committer};
use bolt::raw::RawFile;
use cobra::Input;
use platform::OsDisk;

use crate::failure::{Failure, Result};
use crate::{corruption, log, progress};

/// The delay between two attempts to lock a file.
const LOCK_RETRY: Duration = Duration::from_millis(50);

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
                    Err(backend::Error::Bolt(error @ bolt::Error::Damaged(_))) => {
                        return Err(Failure::from(error).with_advice(corruption::UNREADABLE));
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

/// Waits until no member uses a database, and returns a handle that holds its lock. Returns `None`
/// for a missing or corrupted one.
pub(crate) fn lock(path: &Path, timeout: LockTimeout) -> Result<Option<RawFile>> {
    if !path.is_file() {
        return Ok(None);
    }
    timeout.retry(|| match RawFile::open(&OsDisk, path) {
        Err(bolt::Error::Damaged(_)) => Ok(None),
        file => Ok(Some(file?)),
    })
}

/// Opens and locks a database for page repair. Returns `None` if it is missing or cannot be opened.
pub(crate) fn open_for_repair(path: &Path, timeout: LockTimeout) -> Result<Option<bolt::ReadTx>> {
    if !path.is_file() {
        return Ok(None);
    }
    timeout.retry(|| match bolt::open_to_mend(&OsDisk, path) {
        Err(bolt::Error::Damaged(_)) => Ok(None),
        file => Ok(Some(file?)),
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

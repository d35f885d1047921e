//! Opens database files: waits for their lock, and checks their pages before a command relies on
//! them.

use std::path::Path;
use std::time::{Duration, Instant};
use std::{io, thread};

use backend::{Backend, Bucket, Committer};
use bolt::raw::RawFile;
use cobra::Input;
use datadir::DataDir;
use datadir::survey::{Access, Cause, Locked, Refusal};
use platform::fs::{self, Stat as _};
use platform::{OsDisk, OsFile};

use crate::failure::{Failure, Result};
use crate::{corruption, log, progress};

/// The delay between two attempts to lock a file.
const LOCK_RETRY: Duration = Duration::from_millis(50);

/// The layout of the data directory at `path`, with its WAL in the default place.
pub(crate) fn data_dir(path: &Path) -> DataDir<OsDisk> {
    DataDir::new(OsDisk, path, None)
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
            _ => Self(Some(input.duration("timeout"))),
        }
    }

    /// Calls `open` until the file is no longer locked by another process.
    ///
    /// DIFF(etcd): the upstream tool panics after the timeout, waits forever in `snapshot status`,
    /// and takes no lock in `snapshot restore`.
    fn retry<T>(
        self,
        path: &Path,
        open: impl Fn() -> std::result::Result<T, Refusal>,
    ) -> Result<T> {
        let started_at = Instant::now();
        progress::step("waiting for the lock of the database", || {
            loop {
                match open() {
                    Err(Refusal::InUse(_)) => {
                        if self.0.is_some_and(|timeout| started_at.elapsed() >= timeout) {
                            let error = bolt::Error::Locked(path.to_owned());
                            let advice =
                                "Stop the member first, or use etcdctl on the running member.";
                            return Err(Failure::from(error).with_advice(advice));
                        }
                        thread::sleep(LOCK_RETRY);
                    }
                    Err(Refusal::Corrupted(Cause::Database(error))) => {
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
    timeout.retry(path, || Ok(RawFile::open(&OsDisk, path)?))
}

/// Waits until no member or other tool uses a data directory. Its files may be missing or
/// corrupted.
pub(crate) fn lock(
    dir: &DataDir<OsDisk>,
    access: Access,
    timeout: LockTimeout,
) -> Result<Locked<OsDisk>> {
    let path = dir.database_path();
    if path.is_present() && !path.is_directory() {
        expect_regular_file(&path)?;
    }
    timeout.retry(&path, || dir.try_lock(access))
}

/// Opens any bbolt database without changing it. Its pages may be corrupted.
pub(crate) fn open_unchecked(path: &Path, timeout: LockTimeout) -> Result<bolt::ReadTx> {
    expect_regular_file(path)?;
    timeout.retry(path, || Ok(bolt::open_read_only(&OsDisk, path)?))
}

/// Opens an intact etcd database without changing it. No member can start on it while the result
/// exists.
pub(crate) fn open_for_reading(path: &Path, timeout: LockTimeout) -> Result<bolt::ReadTx> {
    let file = open_unchecked(path, timeout)?;
    check(&file, |_| ())?;
    Ok(file)
}

/// Fails unless a file is an intact etcd database. `observe` gets its records on the way.
pub(crate) fn check<'a>(file: &'a bolt::ReadTx, observe: impl FnMut(bolt::Checked<'a>)) -> Result {
    progress::step("checking the pages of the database", || corruption::check(file, observe))?;
    if file.bucket(Bucket::Key.name())?.is_none() {
        let problem = format!(
            "{} has no bucket \"key\", so it is not a database of etcd, or has never had a commit",
            file.path().display()
        );
        return Err(Failure::new(problem).with_advice(
            "If a member has stopped just after its first start, start it again: its writes are \
             still in the WAL.",
        ));
    }
    Ok(())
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
        let (backend, committer) = timeout
            .retry(path, || Ok(Backend::open(OsDisk, path, backend::Options::default())?))?;
        Ok(Self { backend, committer })
    }

    /// Like [`Database::open`], for the database of a stopped member. As a member does, it also
    /// locks the WAL, and removes temporary files.
    pub(crate) fn open_member(
        dir: &DataDir<OsDisk>,
        timeout: LockTimeout,
    ) -> Result<(Self, wal::Lock<OsFile>)> {
        let path = dir.database_path();
        drop(open_for_reading(&path, timeout)?);
        timeout.retry(&path, || {
            let (backend, committer) = Backend::open(OsDisk, &path, backend::Options::default())?;
            let wal_lock = wal::lock(&OsDisk, &dir.wal_dir)?;
            // A file that stays is left to the member's next start.
            let _ = dir.snapshotter().remove_orphans();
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

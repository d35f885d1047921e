//! The checks of a start that need no writable database.

use std::io;
use std::path::Path;

use backend::Backend;
use platform::{Disk, Open};

use super::error::Error;
use super::force::{ForceError, force_new_cluster};
use super::start::Start;
use super::state::State;
use crate::survey::{Accepted, Access, CatchUp, Continuation, Locked, Refusal, applied_index};
use crate::{DIR_MODE, DataDir, FILE_MODE, StateFile};

/// A data directory that is locked, and on which the member may start.
#[derive(Debug)]
pub struct Prepared<D: Disk> {
    pub(super) locked: Locked<D>,
    /// The verdict.
    pub accepted: Accepted,
}

impl<D: Disk> Prepared<D> {
    /// Whether there is neither a WAL nor a database file.
    pub fn is_new(&self) -> bool {
        self.accepted.is_empty() && self.locked.database.is_none()
    }
}

/// Locks and [judges](judge) a data directory. If the member may start, this creates the
/// directories that are missing, durably, and checks that all can be written to.
///
/// # Errors
/// See [`Error`]. After [`Refusal::InUse`], the call may be retried.
pub fn prepare<D: Disk>(dir: &DataDir<D>, start: &Start) -> Result<Prepared<D>, Error> {
    let prepared = dir
        .try_lock(Access::Write)
        .map_err(Error::Refused)
        .and_then(|locked| Ok(Prepared { accepted: judge(&locked, start)?, locked }));
    // If a file cannot be accessed, its directory is the likely cause, and etcd names that.
    if matches!(prepared, Ok(_) | Err(Error::Refused(Refusal::Disk(_)))) {
        for path in [&dir.path, &dir.snap_dir(), &dir.wal_dir] {
            make_dir(&dir.disk, path)?;
        }
    }
    if let Ok(prepared) = &prepared {
        sync_data_dir(dir, prepared.accepted.is_empty())?;
    }
    prepared
}

/// Fsyncs `member`, the data directory and its parent, or else a power failure could take all files
/// away with them. A first start fsyncs all further parents, since it cannot tell which of them an
/// interrupted start or its own certificates have needed. The WAL does the same for its directory.
// DIFF(etcd): etcd fsyncs only `member`.
fn sync_data_dir<D: Disk>(dir: &DataDir<D>, is_first_start: bool) -> Result<(), Error> {
    let levels = if is_first_start { usize::MAX } else { 3 };
    let path = dir.snap_dir();
    let synced = dir.disk.sync_parents(&path, levels);
    synced.map_err(|source| Error::Folder { operation: "sync the parents of", path, source })
}

/// Returns the verdict on a data directory, unless the start is a forced one that could not serve.
/// No file changes.
///
/// # Errors
/// [`Error::Refused`] or [`Error::Force`].
pub fn judge<D: Disk>(locked: &Locked<D>, start: &Start) -> Result<Accepted, Error> {
    let verdict = locked.survey().verdict();
    if !matches!(start, Start::Forced) {
        return Ok(verdict?);
    }
    let accepted = verdict.map_err(|refusal| match refusal {
        Refusal::Ahead { applied: commit, last } | Refusal::CommitBeyondWal { commit, last } => {
            Error::Force(ForceError::CommitBeyondLog { commit, last })
        }
        other => Error::Refused(other),
    })?;
    // As in etcd, only an ordinary start continues from a database that is ahead of its WAL.
    if let Some(Continuation { wal, database: Some(file), has_outrun_wal: true, .. }) =
        &accepted.continuation
    {
        let commit = applied_index(file);
        let last = wal.last().index;
        if commit > last {
            return Err(ForceError::CommitBeyondLog { commit, last }.into());
        }
    }
    // If the files must catch up with each other first, the start is checked only after that.
    if let Some(Continuation { wal, database: Some(file), catch_up, has_outrun_wal: false }) =
        &accepted.continuation
        && !matches!(catch_up, CatchUp::Replay(_))
    {
        let dir = &locked.dir;
        let mut backend = Backend::of_file(file.clone(), backend::Options::default())?;
        let state = State::restore(&mut backend, dir, &wal.snapshot, wal.replay().clone())?;
        let forced = state.map(|mut state| force_new_cluster(&mut state, &[])).transpose()?;
        // A member that follows a failover begins without data, and would serve an empty cluster
        // under the new ID.
        if forced.is_some_and(|forced| forced.adds_member) && dir.has(StateFile::Failover) {
            return Err(ForceError::NoData.into());
        }
    }
    Ok(accepted)
}

fn make_dir<D: Disk>(disk: &D, dir: &Path) -> Result<(), Error> {
    let mkdir_error = |source| Error::Folder { operation: "mkdir", path: dir.to_owned(), source };
    if !disk.exists(dir).map_err(mkdir_error)? {
        disk.create_dir_all(dir, DIR_MODE).map_err(mkdir_error)?;
    }
    let path = dir.join(".touch");
    let touched = disk.open(&path, Open::Truncate(FILE_MODE)).and_then(|_| disk.remove(&path));
    match touched {
        // Another process that starts in this directory has removed the file.
        Err(source) if source.kind() == io::ErrorKind::NotFound && disk.list(dir).is_ok() => Ok(()),
        touched => touched.map_err(|source| Error::Folder { operation: "open", path, source }),
    }
}

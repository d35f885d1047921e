//! Opens the database of an accepted data directory, and brings it up to the newest snapshot.

use std::sync::Arc;

use backend::{Backend, Committer};
use platform::Disk;
use wal::Metadata;

use super::error::Error;
use super::outrun::take_as_snapshot;
use super::prepare::Prepared;
use super::replay::replay;
use super::start::Options;
use super::state::State;
use super::storage::{Log, Storage};
use crate::findings::Findings;
use crate::origin::Beginning;
use crate::survey::{Accepted, CatchUp, Continuation, Locked, Refusal, WalContents};
use crate::{DataDir, StateFile};

/// A data directory whose database is open, and has reached the newest snapshot.
#[derive(Debug)]
pub struct Opened<D: Disk> {
    /// The database.
    pub backend: Backend,
    /// The files.
    pub storage: Storage<D>,
    /// The IDs in the WAL, if there is one.
    pub logged_ids: Option<Metadata>,
    pub(super) beginning: Beginning,
    pub(super) options: Options,
}

impl<D: Disk> Prepared<D> {
    /// Opens or creates the database. Returns no state if the member has not run, or if its first
    /// start has ended before its first entry was on disk. The other files are written through
    /// `wal_disk`, so that the database's writes can be measured apart.
    ///
    /// # Errors
    /// See [`Error`]. After [`Refusal::InUse`], startup may begin again.
    pub fn open(self, wal_disk: D, options: &Options) -> Result<(Opened<D>, Option<State>), Error> {
        let Locked { dir, database: mut file, wal: lock } = self.locked;
        let Accepted { unused_database, continuation } = self.accepted;
        if unused_database.is_some() {
            let path = dir.database_path();
            // It may also be a small database that has lost both of its meta pages.
            let renamed = dir.disk.rename(&path, &path.with_extension("broken"));
            renamed.map_err(|source| Error::Folder { operation: "rename", path, source })?;
            file = None;
        }
        let (backend, committer) = open_database(&dir, file, continuation.is_some(), options)?;
        let mut opened = Opened {
            backend,
            storage: Storage {
                dir: DataDir { disk: wal_disk, ..dir },
                committer,
                log: Log::Missing,
                log_options: options.log,
                orphans: Vec::new(),
            },
            logged_ids: None,
            beginning: Beginning::Unknown,
            options: options.clone(),
        };
        let Some(Continuation { wal, database, catch_up, has_outrun_wal }) = continuation else {
            return Ok((opened, None));
        };
        let WalContents { mut snapshot, snapshots, mut reading } = wal;
        let mut contents = reading.take_replay();
        opened.logged_ids = Some(contents.metadata);
        opened.beginning = Beginning::of(&opened.storage.dir, &snapshots, database.as_ref());
        opened.storage.log = Log::Read { reading, lock };
        let changes_files = has_outrun_wal || !matches!(catch_up, CatchUp::NotNeeded);
        if let Some(file) = database.filter(|_| changes_files) {
            apply::check_database(file)?;
            opened.storage.remove_orphans()?;
            // The database must not get ahead of what the WAL has on disk.
            opened.storage = opened.storage.open_log()?;
        }
        let Opened { backend, storage: Storage { dir, committer, .. }, .. } = &mut opened;
        let newer = match catch_up {
            CatchUp::NotNeeded => None,
            CatchUp::Install(path) => {
                record_copy(dir, contents.metadata.node_id)?;
                Some(path)
            }
            CatchUp::Replay(entries) => {
                Some(replay(dir, &committer.view(), &entries, &snapshot, options)?)
            }
        };
        if let Some(path) = newer {
            *backend = committer.install(&path, options.backend.clone())?;
        }
        if has_outrun_wal {
            let persist = take_as_snapshot(backend, dir, &mut snapshot, &mut contents)?;
            opened.storage = opened.storage.persist(&persist)?;
        }
        let state = State::restore(&mut opened.backend, &opened.storage.dir, &snapshot, contents)?;
        Ok((opened, state))
    }
}

/// Records that the data is a copy, since etcd may have received the snapshot. Findings that cannot
/// be read keep the member stopped anyway.
fn record_copy<D: Disk>(dir: &DataDir<D>, member_id: u64) -> Result<(), Error> {
    let Ok(findings) = Findings::load(dir, member_id) else { return Ok(()) };
    let copied = findings.clone().after_snapshot();
    let stored = if copied == findings { Ok(()) } else { copied.store(dir, member_id) };
    let path = dir.state_path(StateFile::Comparison);
    stored.map_err(|source| Error::Folder { operation: "write", path, source })
}

/// Opens the database in the `file` that was judged, or else creates one.
fn open_database<D: Disk>(
    dir: &DataDir<D>,
    file: Option<Arc<D::File>>,
    had_wal: bool,
    options: &Options,
) -> Result<(Backend, Committer<D>), Refusal> {
    let path = dir.database_path();
    let (backend, committer) = match file {
        Some(file) => {
            Backend::in_locked_file(dir.disk.clone(), file, &path, options.backend.clone())
        }
        None => Backend::open(dir.disk.clone(), &path, options.backend.clone()),
    }?;
    committer.check_in_place()?;
    // Another process may have run in a directory that had nothing to lock.
    if !had_wal && dir.has_wal()? {
        return Err(bolt::Error::Locked(path).into());
    }
    Ok((backend, committer))
}

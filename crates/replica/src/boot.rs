//! Member startup, from the data directory to the running components. The server and the simulator
//! both take these steps:
//!
//! 1. [`prepare`] makes the directories, and [`Opened::open`] opens and locks the database.
//! 2. [`Opened::inspect`] checks that the WAL matches the database, and [`Opened::open_log`] tells
//!    whether the member has run before.
//! 3. If it has, [`Opened::resume`] continues from its [`State`]. Otherwise the caller finds a
//!    [`FirstStart`] for [`Opened::begin`].
//! 4. The caller restores apply and Raft from what is [`Loaded`], and then writes what is
//!    [`Forced`].
//!
//! Between the steps the server logs, checks versions and queries other members.

mod first_start;
mod force;
mod inspect;
mod replay;
mod restart;
mod start;

use std::io;
use std::path::{Path, PathBuf};

use backend::{Backend, Committer};
use cluster::Cluster;
use platform::{Disk, File, Open};
use raft::ConfState;
use wal::snap::Snapshotter;
use wal::{Metadata, Wal};

pub use self::first_start::FirstStart;
pub use self::force::{ForceError, Forced, check_force};
pub use self::inspect::{Inspection, has_foreign_database};
pub use self::replay::apply_entries;
pub use self::restart::State;
pub use self::start::Start;
use crate::data_dir::DataDir;
pub use crate::pairing::{Mismatch, SEARCHED_ENTRIES, has_last_write};
use crate::{Boot, DIR_MODE, FILE_MODE};

/// The size of a database without a commit, on a system with the largest pages.
const UNUSED_BYTES_MAX: u64 = 4 << 16;

/// The startup settings.
#[derive(Clone, Debug)]
pub struct Options {
    /// The backend options.
    pub backend: backend::Options,
    /// The WAL options.
    pub log: wal::Options,
    /// `--max-learners`.
    pub max_learners: usize,
}

/// A data directory whose database is locked, so that no other process uses it.
#[derive(Debug)]
pub struct Opened<D: Disk> {
    /// The database. [`Opened::read_log`] may replace it by that of a snapshot.
    pub backend: Backend,
    /// Writes the database file.
    pub committer: Committer<D>,
    /// The directory of the snapshots.
    pub snapshotter: Snapshotter<D>,
    /// The error from the database of an interrupted first start, if that database was recreated.
    pub discarded: Option<bolt::Error>,
    /// The IDs in the WAL, once one has been read.
    pub logged_ids: Option<Metadata>,
    /// Whether a torn record at the end of the WAL was truncated.
    pub is_repaired: bool,
    log: Option<Wal<D>>,
    began_empty: bool,
    files: DataDir<D>,
    options: Options,
}

/// The open files of a member, and where they are.
#[derive(Debug)]
pub struct Storage<D: Disk> {
    /// The database.
    pub backend: Backend,
    /// Writes the database file.
    pub committer: Committer<D>,
    /// The WAL, opened for appending after its last entry.
    pub log: Wal<D>,
    /// The directory of the snapshots.
    pub snapshotter: Snapshotter<D>,
    /// The directory of the WAL.
    pub wal_dir: PathBuf,
    /// The path of the database.
    pub db: PathBuf,
    /// The other files.
    pub files: DataDir<D>,
}

/// The parts of a member that come from its data directory.
#[derive(Debug)]
pub struct Loaded<D: Disk> {
    /// Its ID.
    pub member_id: u64,
    /// The members at the last applied entry.
    pub cluster: Cluster,
    /// Whether its WAL proves that the cluster began without data, and not with a restore.
    pub began_empty: bool,
    /// Its files.
    pub storage: Storage<D>,
    /// The argument for [`crate::Replica::new`].
    pub boot: Boot,
    /// Raft's configuration at the last applied entry. It is taken from the stored members, as in
    /// etcd since 3.7.
    pub conf_state: ConfState,
    /// The index of the newest snapshot that is recorded in the WAL.
    pub snapshot_index: u64,
    /// The changes of `--force-new-cluster`, which are written to the WAL once all other startup
    /// checks have passed.
    pub forced: Option<Forced>,
    /// The other members that the flags or the running cluster name, with their peer URLs.
    pub peers: Vec<(u64, Vec<String>)>,
}

/// Why a member cannot start.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A directory cannot be created or written to.
    #[error("{operation} {}: {source}", path.display())]
    Folder {
        /// What was attempted.
        operation: &'static str,
        /// The directory, or a file in it.
        path: PathBuf,
        /// The I/O error.
        source: io::Error,
    },
    /// The database of an interrupted first start cannot be removed.
    #[error("cannot remove the unused database: {0}")]
    Discard(io::Error),
    /// The WAL or a snapshot file cannot be read.
    #[error(transparent)]
    Log(#[from] wal::Error),
    /// The database cannot be read.
    #[error(transparent)]
    Backend(#[from] backend::Error),
    /// The database contains data that etcd does not write.
    #[error(transparent)]
    State(#[from] cluster::RestoreError),
    /// Apply cannot load the database for a replay.
    #[error(transparent)]
    Replay(#[from] apply::RestoreError),
    /// The database is older than the snapshot, the database of the snapshot is missing, and the
    /// WAL cannot be replayed.
    #[error(
        "failed to find database snapshot file ({}): the database has applied index {applied}, the newest snapshot has index {snapshot}, and {reason}",
        wal::Error::NoDbSnapshot
    )]
    DatabaseBehind {
        /// The last entry that the database has applied.
        applied: u64,
        /// The index of the snapshot.
        snapshot: u64,
        /// Why there is no replay.
        reason: &'static str,
    },
    /// The database is newer than the WAL.
    #[error("{}", crate::BootError::LogBehindBackend { applied: *applied, last: *last })]
    DatabaseAhead {
        /// The directory of the WAL.
        wal_dir: PathBuf,
        /// The last entry that the database has applied.
        applied: u64,
        /// The last entry of the WAL.
        last: u64,
    },
    /// The database contradicts the WAL.
    #[error("the database and the WAL are from different clusters: {0}")]
    Foreign(Mismatch),
    /// The member has no WAL, although its database shows that it has run.
    #[error("no log in {}, but the database {} has applied index {applied}", wal_dir.display(), db.display())]
    LostLog {
        /// The directory of the WAL.
        wal_dir: PathBuf,
        /// The database.
        db: PathBuf,
        /// The last entry that the database has applied.
        applied: u64,
    },
    /// An interrupted first start has left a WAL with other IDs.
    #[error(
        "the first start with the log in {} was interrupted, and was that of member {:x} of cluster {:x}, not of {:x} of {:x}, as the flags say",
        wal_dir.display(), logged.node_id, logged.cluster_id, wanted.node_id, wanted.cluster_id
    )]
    OtherLog {
        /// The directory of the WAL.
        wal_dir: PathBuf,
        /// The IDs in the WAL.
        logged: Metadata,
        /// The IDs of this start.
        wanted: Metadata,
    },
    /// Self-healing has admitted the member under the first ID, but the flags give the second.
    #[error(
        "self-heal: the cluster knows this member as {0:x}, not as {1:x}. Check --initial-cluster-token, and use --initial-cluster-state=existing for a member that was added"
    )]
    OtherId(u64, u64),
    /// The cluster has more learners than `--max-learners` permits.
    #[error("{}", cluster::ConfChangeError::TooManyLearners)]
    TooManyLearners,
    /// `--force-new-cluster` is rejected.
    #[error(transparent)]
    Force(#[from] ForceError),
}

/// Creates the directories that are missing, and checks that all can be written to. A forced start
/// that could not serve is rejected first.
///
/// # Errors
/// See [`Error`].
pub fn prepare<D: Disk>(files: &DataDir<D>, start: &Start) -> Result<(), Error> {
    if matches!(start, Start::Forced) {
        check_force(files)?;
    }
    let snap_dir = files.snap_dir();
    let dirs = [&files.path, &snap_dir, &files.wal_dir];
    for dir in dirs {
        make_dir(&files.disk, dir)?;
    }
    Ok(())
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

impl<D: Disk> Opened<D> {
    /// Opens the database through `disk`, which may differ from the WAL's handle. A database left
    /// corrupted by an interrupted first start is recreated.
    ///
    /// # Errors
    /// See [`Error`]. If another process has locked the database, the call may be retried.
    pub fn open(files: &DataDir<D>, disk: &D, options: &Options) -> Result<Self, Error> {
        let db = files.database_path();
        let open = || Backend::open(disk.clone(), &db, options.backend.clone());
        let ((backend, committer), discarded) = match open() {
            Err(backend::Error::Bolt(error)) if is_unused_database(files, &error)? => {
                disk.remove(&db).map_err(Error::Discard)?;
                (open()?, Some(error))
            }
            other => (other?, None),
        };
        Ok(Self {
            backend,
            committer,
            snapshotter: Snapshotter::new(files.disk.clone(), &files.snap_dir()),
            discarded,
            logged_ids: None,
            is_repaired: false,
            log: None,
            began_empty: false,
            files: files.clone(),
            options: options.clone(),
        })
    }

    /// Creates the WAL with these IDs, unless one has been read.
    fn into_storage(self, ids: &Metadata) -> Result<Storage<D>, Error> {
        let Self { backend, committer, snapshotter, log: wal, files, options, .. } = self;
        let db = files.database_path();
        let wal = match wal {
            Some(wal) => wal,
            None => Wal::create(files.disk.clone(), &files.wal_dir, ids, options.log)?,
        };
        let wal_dir = files.wal_dir.clone();
        Ok(Storage { backend, committer, log: wal, snapshotter, wal_dir, db, files })
    }
}

/// If the database is corrupted and tiny, and there is no WAL, the first start was interrupted
/// before the database was ever used.
fn is_unused_database<D: Disk>(
    files: &DataDir<D>,
    error: &bolt::Error,
) -> Result<bool, wal::Error> {
    if !matches!(error, bolt::Error::Corrupted(_)) || wal::exists(&files.disk, &files.wal_dir)? {
        return Ok(false);
    }
    let len = files.disk.open(&files.database_path(), Open::Read).and_then(|file| file.len());
    Ok(len.is_ok_and(|len| len <= UNUSED_BYTES_MAX))
}

/// Whether a member with this `--max-learners` may run in the cluster.
pub fn accepts_learners(cluster: &Cluster, max_learners: usize) -> bool {
    cluster.members().filter(|member| member.is_learner).count() <= max_learners
}

/// Verifies all page checksums of the database, for a member with `--self-heal`. The check is
/// skipped if the member cannot get other data.
///
/// # Errors
/// The first corruption that was found.
pub fn check_pages(start: &Start, database: &backend::Reader) -> Result<(), String> {
    match start {
        Start::Corrupted(_) | Start::Forced => Ok(()),
        _ => check_all_pages(database),
    }
}

/// Checks the structure of a database.
///
/// # Errors
/// The first corruption that was found.
pub fn check_all_pages(backend: &backend::Reader) -> Result<(), String> {
    let errors = bolt::check(&backend.snapshot());
    match errors.first() {
        Some(error) => Err(error.to_string()),
        None => Ok(()),
    }
}

/// The members except `local_id`, with their peer URLs.
fn other_peers(cluster: &Cluster, local_id: u64) -> Vec<(u64, Vec<String>)> {
    let other_peers = cluster.members().filter(|member| member.id != local_id);
    other_peers.map(|member| (member.id, member.peer_urls.clone())).collect()
}

//! Decides whether a member may start on the files of a survey.
//!
//! DIFF(etcd): etcd serves from the database of another cluster.

use std::path::PathBuf;

use backend::{ConsistentIndex, Reader};
use bolt::ReadTx;
use cluster::Version;
use known_bugs::known_bug;
use platform::{Disk, File, Open};
use raft::{Entry, EntryId};

use super::newer::NewerVersion;
use super::refusal::Refusal;
use super::wal_contents::WalContents;
use super::{Survey, applied_index};
use crate::DataDir;
use crate::pairing::{Database, Mismatch, StaleDatabase, UnloggedEntry};

/// The size of a database without a commit, on a system with the largest pages.
const UNUSED_BYTES_MAX: u64 = 4 << 16;
const UNPROVEN: &str = "nothing proves that the WAL continues this database";

/// The proof that a member may start on a data directory.
#[derive(Debug)]
pub struct Accepted {
    /// The error from the database of an interrupted first start, which must be recreated.
    pub(crate) unused_database: Option<bolt::Error>,
    /// `None` if there is no WAL yet.
    pub(crate) continuation: Option<Continuation>,
}

/// A WAL, and the database that it continues.
#[derive(Debug)]
pub(crate) struct Continuation {
    pub(crate) wal: WalContents,
    /// The member's own database, or the one that is to be installed. Without either, the WAL has
    /// all entries.
    pub(crate) database: Option<ReadTx>,
    pub(crate) catch_up: CatchUp,
    /// Whether the database has applied entries that etcd had not written to the WAL yet.
    pub(crate) has_outrun_wal: bool,
}

/// How the database reaches the newest snapshot.
#[derive(Debug)]
pub(crate) enum CatchUp {
    NotNeeded,
    /// The member crashed after recording a leader's snapshot, and before installing this database.
    Install(PathBuf),
    Replay(Vec<Entry>),
}

impl Accepted {
    /// Whether the directory has no data, so that a member starts for the first time.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.continuation.is_none()
    }

    /// The error from the database of an interrupted first start, if startup recreates that file.
    #[must_use]
    pub fn unused_database(&self) -> Option<&bolt::Error> {
        self.unused_database.as_ref()
    }

    /// Whether the database has applied entries that etcd had not written to the WAL yet, so that
    /// startup records it as a snapshot.
    #[must_use]
    pub fn has_outrun_wal(&self) -> bool {
        self.continuation.as_ref().is_some_and(|continuation| continuation.has_outrun_wal)
    }

    /// The entries of the WAL that follow the member's database, whether or not they are committed.
    ///
    /// # Errors
    /// The path of a leader's database that the WAL continues instead.
    pub fn unapplied_entries(self) -> Result<Vec<Entry>, PathBuf> {
        let Some(Continuation { wal, database, catch_up, has_outrun_wal }) = self.continuation
        else {
            return Ok(Vec::new());
        };
        let mut entries = match catch_up {
            CatchUp::Install(path) => return Err(path),
            CatchUp::NotNeeded if has_outrun_wal => return Ok(Vec::new()),
            CatchUp::NotNeeded => Vec::new(),
            CatchUp::Replay(entries) => entries,
        };
        let applied = database.as_ref().map_or(0, applied_index);
        entries.extend(wal.replay().entries.iter().filter(|entry| entry.index > applied).cloned());
        Ok(entries)
    }

    /// How many entries must be replayed because the database is older than the newest snapshot.
    #[must_use]
    pub fn entries_to_replay(&self) -> usize {
        match &self.continuation {
            Some(Continuation { catch_up: CatchUp::Replay(entries), .. }) => entries.len(),
            _ => 0,
        }
    }
}

impl<D: Disk> Survey<D> {
    /// Decides whether a member may start on the files.
    ///
    /// # Errors
    /// The reason why it may not.
    pub fn verdict(self) -> Result<Accepted, Refusal> {
        // Whatever looks wrong in the files of a newer release may be right.
        if let Some(newer) = self.newer_version() {
            return Err(Refusal::Newer(newer));
        }
        let Self { dir, database, wal } = self;
        let database = match database {
            Err(error @ bolt::Error::Corrupted(_)) if matches!(wal, Ok(None)) && is_tiny(&dir) => {
                return Ok(Accepted { unused_database: Some(error), continuation: None });
            }
            database => database?,
        };
        let applied = database.as_ref().map_or(Ok(0), check_header)?;
        let continuation = match wal? {
            Some(wal) => Some(continuation(&dir, wal, database, applied)?),
            None if applied == 0 => None,
            None => {
                let db = dir.database_path();
                return Err(Refusal::LostWal { wal_dir: dir.wal_dir, db, applied });
            }
        };
        Ok(Accepted { unused_database: None, continuation })
    }

    /// The sign that a newer release has run on the files, even if they are corrupted.
    pub fn newer_version(&self) -> Option<NewerVersion> {
        NewerVersion::of_directory(&self.dir, self.readable_database(), self.readable_wal())
    }
}

/// Whether the database is too small ever to have been used.
fn is_tiny<D: Disk>(dir: &DataDir<D>) -> bool {
    let len = dir.disk.open(&dir.database_path(), Open::Read).and_then(|file| file.len());
    len.is_ok_and(|len| len <= UNUSED_BYTES_MAX)
}

/// Checks the versions of a database, and returns its consistent index.
pub(crate) fn check_header(file: &ReadTx) -> Result<u64, Refusal> {
    let reader = Reader::of_file(file.clone());
    if let Some(newer) = NewerVersion::of_database(&reader) {
        return Err(Refusal::Newer(newer));
    }
    let applied = ConsistentIndex::of_file(file)?.index;
    match cluster::load_storage_version(&reader)? {
        Some(version) if version.cluster() < Version::STORAGE_MIN => Err(Refusal::Older(version)),
        _ => Ok(applied),
    }
}

/// Finds the database that `wal` continues. `applied` is the consistent index of `database`.
fn continuation<D: Disk>(
    dir: &DataDir<D>,
    wal: WalContents,
    database: Option<ReadTx>,
    applied: u64,
) -> Result<Continuation, Refusal> {
    let snapshot = wal.snapshot.index;
    let (database, catch_up) = if applied >= snapshot || known_bug!("restart-keeps-old-database") {
        (database, CatchUp::NotNeeded)
    } else if let Some(received) = received_database(dir, snapshot)? {
        let path = received.path().to_owned();
        (Some(received), CatchUp::Install(path))
    } else {
        let file = database.ok_or(Refusal::Behind { applied, snapshot, reason: UNPROVEN })?;
        let entries = entries_to_replay(dir, &wal, &file)?;
        (Some(file), CatchUp::Replay(entries))
    };
    let has_outrun_wal = match (&database, &catch_up) {
        (Some(file), CatchUp::NotNeeded | CatchUp::Install(_)) => check_current(dir, &wal, file)?,
        _ => false,
    };
    let commit = wal.replay().hard_state.commit;
    let last = wal.last().index;
    if commit > last {
        return Err(Refusal::CommitBeyondWal { commit, last });
    }
    if wal.replay().metadata.node_id == raft::NONE {
        return Err(Refusal::NoMemberId);
    }
    Ok(Continuation { wal, database, catch_up, has_outrun_wal })
}

/// The database that came with the snapshot at this index, if it is there and has reached it.
fn received_database<D: Disk>(dir: &DataDir<D>, snapshot: u64) -> Result<Option<ReadTx>, Refusal> {
    let file = match dir.snapshotter().db_path(snapshot) {
        Err(wal::Error::NoDbSnapshot) => return Ok(None),
        path => bolt::open_read_only(&dir.disk, &path?)?,
    };
    Ok((check_header(&file)? >= snapshot).then_some(file))
}

/// Checks a database that has reached the newest snapshot, and returns whether it has outrun the
/// WAL.
fn check_current<D: Disk>(
    dir: &DataDir<D>,
    wal: &WalContents,
    file: &ReadTx,
) -> Result<bool, Refusal> {
    let database = describe(dir, wal, file)?;
    let unlogged = database.explain_unlogged_entry(dir, &wal.snapshot, wal.replay());
    let mismatch = database.mismatch(&dir.disk, &dir.wal_dir, &wal.snapshots, wal.replay());
    let applied = applied_index(file);
    let last = wal.last().index;
    match (mismatch, unlogged) {
        (None | Some(Mismatch::Term { .. }), Some(UnloggedEntry::Outrun)) => Ok(true),
        (Some(mismatch), _) => Err(Refusal::Foreign(mismatch)),
        (None, Some(UnloggedEntry::OutrunInUnknownTerm)) => {
            Err(Refusal::NeedsEtcd { applied, last })
        }
        (None, None) if applied > last => Err(Refusal::Ahead { applied, last }),
        (None, None | Some(UnloggedEntry::Bootstrap)) => Ok(false),
    }
}

/// The entries that lead from an older database to the newest snapshot.
fn entries_to_replay<D: Disk>(
    dir: &DataDir<D>,
    wal: &WalContents,
    file: &ReadTx,
) -> Result<Vec<Entry>, Refusal> {
    let database = describe(dir, wal, file)?;
    let reason =
        match database.check_stale(&dir.disk, &dir.wal_dir, &wal.snapshots, wal.replay())? {
            StaleDatabase::Replayable(entries) => return Ok(entries),
            StaleDatabase::Foreign(mismatch) => return Err(Refusal::Foreign(mismatch)),
            StaleDatabase::Gap => "the WAL lacks entries in between",
            StaleDatabase::Unproven => UNPROVEN,
        };
    Err(Refusal::Behind { applied: applied_index(file), snapshot: wal.snapshot.index, reason })
}

/// Reads what a database says about its origin, and refuses one that was restored over `wal`.
fn describe<D: Disk>(
    dir: &DataDir<D>,
    wal: &WalContents,
    file: &ReadTx,
) -> Result<Database, Refusal> {
    let ConsistentIndex { index, term } = ConsistentIndex::of_file(file)?;
    let mut database = Database::read(Reader::of_file(file.clone()), EntryId { term, index })?;
    database.correct_torn_term(&wal.snapshot, wal.replay());
    match database.is_restored_over(dir, &wal.snapshot, wal.replay()) {
        true => Err(Refusal::Foreign(Mismatch::Restored)),
        false => Ok(database),
    }
}

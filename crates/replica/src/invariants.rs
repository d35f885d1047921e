//! Checks what etcd assumes of the records of a database, and of the files of a data directory.
//!
//! etcd stops where such an assumption does not hold. `docs/internals/etcd-assumptions.md` lists
//! them. The page structure is checked by `bolt`. Nothing here changes a file.
//!
//! The findings are those of etcd 3.7. They mean corruption only if there is no [`NewerVersion`].

mod directory;
mod entries;
mod newer;
mod records;

use std::path::PathBuf;

use backend::Bucket;

pub use directory::{Directory, check_directory};
pub use entries::EntryFault;
pub use newer::NewerVersion;
pub use records::{
    RECORD_FINDINGS_MAX, RecordFault, check_record, check_records, check_records_from,
};

/// An assumption of etcd that does not hold. The message names the record or the file, and what
/// etcd does.
#[derive(Debug, thiserror::Error)]
pub enum Finding {
    /// A record cannot be loaded.
    #[error("the row \"{}\" of bucket {}: {fault}", key.escape_ascii(), bucket.name().escape_ascii())]
    Record {
        /// The record's bucket.
        bucket: Bucket,
        /// The record's key.
        key: Vec<u8>,
        /// What is wrong with it.
        fault: RecordFault,
    },
    /// The number of wrong records beyond [`RECORD_FINDINGS_MAX`].
    #[error("{0} more rows cannot be loaded")]
    MoreRows(u64),
    /// The list of buckets has a plain record with this key.
    #[error("\"{}\" in the list of buckets is not a bucket, so etcd can neither write to it nor defragment the file", .0.escape_ascii())]
    NotABucket(Vec<u8>),
    /// All stored members are learners.
    #[error("bucket members has only learners, so etcd panics when it starts")]
    NoVoter,
    /// The pages of a database cannot be read, so not all of its records were checked.
    #[error("the database cannot be read: {0}")]
    Unreadable(#[from] bolt::Error),
    /// The WAL cannot be read from its newest snapshot on.
    #[error("the log cannot be read, so etcd does not start: {0}")]
    Log(#[from] wal::Error),
    /// The WAL's metadata names no member.
    #[error("the log belongs to the member 0, so etcd panics when it starts")]
    NoMemberId,
    /// The hard state has committed more than the WAL has.
    #[error(
        "the log ends at entry {last}, but has committed entry {commit}, so etcd panics when it starts"
    )]
    CommitBeyondLog {
        /// The commit index.
        commit: u64,
        /// The last index of the WAL.
        last: u64,
    },
    /// The database has applied more than the WAL has.
    #[error(
        "the database has applied entry {applied}, but the log ends at entry {last}, so etcd skips the next entries that it gets"
    )]
    AppliedBeyondLog {
        /// The consistent index.
        applied: u64,
        /// The last index of the WAL.
        last: u64,
    },
    /// The database has applied an entry of a term that the WAL has not reached.
    #[error(
        "the database is at term {applied}, but the log only at term {logged}, so etcd's verification of the directory fails"
    )]
    TermBeyondLog {
        /// The term in the database.
        applied: u64,
        /// The term of the hard state.
        logged: u64,
    },
    /// The database is older than the newest snapshot, and none that was received can replace it.
    #[error("the log continues after entry {snapshot}, but the database has only applied entry {applied}, and there is no newer one in {}, so etcd does not start", wal::snap::db_name(*snapshot))]
    DatabaseBehind {
        /// The consistent index.
        applied: u64,
        /// The index of the snapshot.
        snapshot: u64,
    },
    /// The database is older than the newest snapshot, but startup replays this many entries from
    /// the WAL.
    #[error("the database lacks {0} entries before the newest snapshot, so etcd does not start")]
    NeedsReplay(usize),
    /// The database contradicts the WAL.
    #[error(
        "the database and the WAL are from different clusters: {0}, so etcd serves wrong data or does not start"
    )]
    Foreign(crate::pairing::Mismatch),
    /// A finding in the received database that replaces the old one at the next start.
    #[error("{}: {finding}", path.display())]
    Received {
        /// The received database.
        path: PathBuf,
        /// What is wrong in it.
        finding: Box<Self>,
    },
    /// An entry cannot be applied.
    #[error("entry {index} of the log: {fault}, so etcd panics when it applies the entry")]
    Entry {
        /// The entry's index.
        index: u64,
        /// What is wrong with it.
        fault: EntryFault,
    },
    /// The `.snap` file of this name is missing or corrupted, and the WAL does not reach back to an
    /// older one.
    #[error(
        "{0} is missing or damaged, and the log cannot be read from an older snapshot on, so etcd 3.5 and 3.6 do not start"
    )]
    NoSnapshotFile(String),
    /// The data in the `.snap` file of this name is not a v2 store with valid members.
    #[error("{0} has no valid v2 store, so etcd 3.5 and 3.6 panic when they start")]
    V2Store(String),
    /// Raft cannot restore the configuration in the `.snap` file of this name.
    #[error("{0} has no valid configuration of raft, so etcd 3.5 and 3.6 panic when they start")]
    ConfState(String),
}

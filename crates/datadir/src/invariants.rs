//! Checks what etcd assumes of the records of a database, and of the files of a data directory.
//!
//! etcd stops where such an assumption does not hold. `crates/datadir/README.md` lists
//! them. The page structure is checked by `bolt`. Nothing here changes a file.
//!
//! The findings are those of etcd 3.7. They mean corruption only if there is no
//! [`NewerVersion`](crate::survey::NewerVersion).

mod directory;
mod entries;
mod records;

use std::path::PathBuf;

use backend::Bucket;

pub use directory::check_directory;
pub use entries::EntryFault;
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
    /// A WAL segment before the newest snapshot cannot be read.
    #[error("the log cannot be read, so etcd does not start: {0}")]
    Log(#[from] wal::Error),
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
    /// The database is older than the newest snapshot, but startup replays this many entries from
    /// the WAL.
    #[error("the database lacks {0} entries before the newest snapshot, so etcd does not start")]
    NeedsReplay(usize),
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

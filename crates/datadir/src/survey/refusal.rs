//! Why no member starts on a data directory. The errors of the storage crates are classified here
//! and nowhere else, because the class decides whether a member may replace its data.

use std::path::PathBuf;

use cluster::Version;

use super::newer::NewerVersion;
use crate::pairing::Mismatch;

/// Why no member starts on a data directory.
#[derive(Debug, thiserror::Error)]
pub enum Refusal {
    /// Another process has a lock.
    #[error(transparent)]
    InUse(Cause),
    /// A file cannot be accessed, which says nothing about its contents.
    #[error(transparent)]
    Disk(Cause),
    /// A newer release has run on the data.
    #[error("it was written by etcd {}, a newer release", .0.version().major_minor())]
    Newer(NewerVersion),
    /// The storage version is below those that can be migrated.
    #[error("the database has the storage version {0}, which is not supported")]
    Older(Version),
    /// A file does not have the contents that a member has written.
    #[error(transparent)]
    Corrupted(Cause),
    /// The database contradicts the WAL.
    #[error("the database and the WAL are from different clusters: {0}")]
    Foreign(Mismatch),
    /// There is no WAL, although the database shows that the member has run.
    #[error("no log in {}, but the database {} has applied index {applied}", wal_dir.display(), db.display())]
    LostWal {
        /// The directory of the WAL.
        wal_dir: PathBuf,
        /// The database.
        db: PathBuf,
        /// Its consistent index.
        applied: u64,
    },
    /// The database is older than the newest snapshot, and nothing can bring it up to that.
    #[error("the log continues after entry {snapshot}, but the database has only applied entry {applied}, and there is no newer one in {}, and {reason}", wal::snap::db_name(*snapshot))]
    Behind {
        /// The consistent index.
        applied: u64,
        /// The index of the snapshot.
        snapshot: u64,
        /// Why the WAL cannot be replayed.
        reason: &'static str,
    },
    /// The database is newer than the WAL.
    #[error("the database has applied entry {applied}, but the log ends at entry {last}")]
    Ahead {
        /// The consistent index.
        applied: u64,
        /// The last index of the WAL.
        last: u64,
    },
    /// etcd 3.4 has applied entries that it had not written yet, and has not stored their term.
    #[error(
        "this directory needs etcd once more: etcd has applied entry {applied}, but was killed when its log ended at entry {last}, and the database does not have the term of that entry"
    )]
    NeedsEtcd {
        /// The consistent index.
        applied: u64,
        /// The last index of the WAL.
        last: u64,
    },
    /// The hard state has committed more than the WAL has.
    #[error("the log ends at entry {last}, but has committed entry {commit}")]
    CommitBeyondWal {
        /// The commit index.
        commit: u64,
        /// The last index of the WAL.
        last: u64,
    },
    /// The WAL's metadata names no member.
    #[error("the log belongs to the member 0")]
    NoMemberId,
}

/// The error behind a [`Refusal`].
#[derive(Debug, thiserror::Error)]
pub enum Cause {
    /// That of the WAL or of a snapshot file.
    #[error("the log cannot be read: {0}")]
    Wal(Box<wal::Error>),
    /// That of a database file.
    #[error(transparent)]
    Database(bolt::Error),
    /// That of another file that the backend writes.
    #[error(transparent)]
    Backend(backend::Error),
    /// That of a record in the database.
    #[error(transparent)]
    Record(apply::RestoreError),
}

impl From<wal::Error> for Refusal {
    fn from(error: wal::Error) -> Self {
        use wal::Error::{Corrupt, Locked, NoSegment, SequenceGap, SnapshotNotFound};
        let class = match error {
            Locked(_) => Self::InUse,
            Corrupt { .. } | NoSegment { .. } | SequenceGap { .. } | SnapshotNotFound => {
                Self::Corrupted
            }
            _ => Self::Disk,
        };
        class(Cause::Wal(Box::new(error)))
    }
}

impl From<bolt::Error> for Refusal {
    fn from(error: bolt::Error) -> Self {
        let class = match error {
            bolt::Error::Locked(_) => Self::InUse,
            bolt::Error::Corrupted(_) => Self::Corrupted,
            _ => Self::Disk,
        };
        class(Cause::Database(error))
    }
}

impl From<backend::Error> for Refusal {
    fn from(error: backend::Error) -> Self {
        match error {
            backend::Error::Bolt(error) => error.into(),
            other => Self::Disk(Cause::Backend(other)),
        }
    }
}

impl From<apply::RestoreError> for Refusal {
    fn from(error: apply::RestoreError) -> Self {
        match error.into_backend_error() {
            Ok(error) => error.into(),
            Err(error) => Self::Corrupted(Cause::Record(error)),
        }
    }
}

impl From<cluster::RestoreError> for Refusal {
    fn from(error: cluster::RestoreError) -> Self {
        apply::RestoreError::Cluster(error).into()
    }
}

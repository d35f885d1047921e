//! The errors of this crate.

use crate::{Discontinuity, TimelineId};

/// The result of this crate's functions.
pub type Result<T = (), E = Error> = std::result::Result<T, E>;

/// Why a backup could not be written or read.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The store is slow, unreachable or full, or denies access.
    #[error(
        "cannot {action}: {reason}. Check that the store is reachable, allows access and has free space"
    )]
    Store {
        /// What was tried.
        action: String,
        /// The store's error.
        reason: String,
    },
    /// An object or a range of revisions is not in the store.
    #[error("missing from the store: {0}")]
    Missing(Loss),
    /// The named object is corrupted.
    #[error("{0} is damaged: {1}")]
    Corrupted(String, &'static str),
    /// None of the given private keys decrypts an object. The message names the keys that do.
    #[error("{0}")]
    Key(String),
    /// The store has rejected a deletion, or has not performed it.
    #[error(
        "cannot delete {0}: {1}. The store may be locked, read-only or unreachable, or the credentials may not allow \
         deletions. Every point that was to be kept is still restorable"
    )]
    DeleteFailed(String, String),
    /// A snapshot is not an intact database.
    #[error("the snapshot failed verification: {0}")]
    Snapshot(String),
    /// A base snapshot's parts have valid checksums, but do not form a valid database.
    #[error("the snapshot failed verification: revision {revision} of {timeline}: {reason}")]
    InvalidBase {
        /// The base's timeline.
        timeline: TimelineId,
        /// The base's revision.
        revision: i64,
        /// What is wrong with the database.
        reason: String,
    },
    /// The operation cannot succeed as it was requested. The message says what to do instead.
    #[error("{0}")]
    Rejected(String),
    /// The cluster has rejected a write with `database space exceeded`. The message says what to
    /// do.
    #[error("{0}")]
    NoSpace(String),
    /// The cluster does not continue the timeline.
    #[error(transparent)]
    Discontinuity(#[from] Discontinuity),
    /// The endpoints belong to a different cluster from the one in the store, so the backup waits.
    #[error("{0}")]
    OtherCluster(String),
    /// Another backup process owns the store, so this one must wait as a spare.
    #[error("{0}")]
    NotOwner(String),
    /// The members' data, or objects in the backup, are inconsistent with each other.
    #[error("{0}")]
    Inconsistent(String),
    /// An RPC to the cluster failed.
    #[error(transparent)]
    Cluster(#[from] client::Error),
    /// The local copy of a database could not be read or written.
    #[error(
        "cannot use the local copy of the database: {0}. Its directory needs room for a whole base"
    )]
    File(#[from] std::io::Error),
    /// The local copy of a database could not be opened or changed.
    #[error(transparent)]
    Database(#[from] bolt::Error),
}

/// What is missing from a store.
#[derive(Debug, thiserror::Error)]
pub enum Loss {
    /// The object with this name.
    #[error("{0}")]
    Object(String),
    /// The base that a prune has kept for the oldest segments.
    #[error("the base at revision {revision} of {timeline}")]
    Anchor {
        /// The base's timeline.
        timeline: TimelineId,
        /// The base's revision.
        revision: i64,
    },
    /// Revisions that no segment holds.
    #[error("revisions {first} to {last} of timeline {}", timeline.number)]
    Revisions {
        /// Their timeline.
        timeline: TimelineId,
        /// The first of them.
        first: i64,
        /// The last of them.
        last: i64,
    },
}

impl Error {
    /// Whether backup data is lost, so that a retry cannot help.
    pub(crate) fn is_loss(&self) -> bool {
        matches!(
            self,
            Self::Missing(_) | Self::Corrupted(..) | Self::Snapshot(_) | Self::InvalidBase { .. }
        )
    }
}

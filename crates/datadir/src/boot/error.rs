//! Why a member cannot start.

use std::io;
use std::path::PathBuf;

use wal::Metadata;

use super::force::ForceError;
use crate::survey::Refusal;

/// Why a member cannot start.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// No member can start on these files, whatever its flags are.
    #[error(transparent)]
    Refused(Refusal),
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
    /// `--force-new-cluster` is rejected.
    #[error(transparent)]
    Force(#[from] ForceError),
}

impl<E: Into<Refusal>> From<E> for Error {
    fn from(error: E) -> Self {
        Self::Refused(error.into())
    }
}

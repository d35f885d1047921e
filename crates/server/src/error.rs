//! Why a member does not start.

mod advice;

use std::io;
use std::path::{Path, PathBuf};

use daemon::bind::BindError;

/// Why [`crate::Member::start`] failed. The texts go into the log line `discovery failed`.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The data directory can't be used.
    #[error("cannot access data directory: {0}")]
    DataDir(String),
    /// A disk operation failed.
    #[error("{0}")]
    Disk(String),
    /// The log or a snapshot file can't be used.
    #[error(transparent)]
    Wal(#[from] wal::Error),
    /// The log has contents that no member writes, or does not belong to this member.
    #[error("{0}")]
    Log(String),
    /// The database can't be used.
    #[error(transparent)]
    Backend(#[from] backend::Error),
    /// The database's contents can't be used.
    #[error("{0}")]
    Database(String),
    /// The flags about the initial cluster contradict each other.
    #[error(transparent)]
    Initial(#[from] cluster::InitialError),
    /// The log and the database don't belong together.
    #[error("log {} and database {}: {source}", wal_dir.display(), db.display())]
    Boot {
        /// The log's directory.
        wal_dir: PathBuf,
        /// The database.
        db: PathBuf,
        /// Why they don't belong together.
        source: replica::BootError,
    },
    /// The running cluster does not take this member, or does not answer.
    #[error("{0}")]
    Join(String),
    /// The member's data differs from that of the other members.
    #[error("{0}")]
    Corrupt(String),
    /// The listeners, TLS, logins or threads can't be set up.
    #[error("{0}")]
    Listen(String),
    /// The data or the cluster has a version that this release does not support.
    #[error("{0}")]
    Unsupported(String),
}

/// The exit code of a Go program that panicked.
const EXIT_PANIC: u8 = 2;
/// The beginning of the text of [`cluster::Cluster::verify_server_version`], by which that error is recognised.
const INVALID_DOWNGRADE: &str = "invalid downgrade; ";

impl StartError {
    /// The exit code of a program that could not start a member. It is 2 where etcd panics, which is when the cluster's
    /// version is higher than the server's, and 1 otherwise.
    #[must_use]
    pub fn exit_code(&self) -> u8 {
        match self {
            Self::Unsupported(text) if text.starts_with(INVALID_DOWNGRADE) => EXIT_PANIC,
            _ => 1,
        }
    }

    /// An error of the database. The path is added if the text does not name it yet.
    pub(crate) fn database(path: &Path, err: &dyn std::fmt::Display) -> Self {
        let path = path.display().to_string();
        let text = err.to_string();
        Self::Database(if text.contains(&path) { text } else { format!("{path}: {text}") })
    }

    pub(crate) fn bind(err: BindError) -> Self {
        Self::Listen(err.to_string())
    }

    pub(crate) fn disk(operation: &str, path: &Path, err: io::Error) -> Self {
        Self::Disk(format!("{operation} {}: {err}", path.display()))
    }

    pub(crate) fn data_dir(operation: &str, path: &Path, err: &io::Error) -> Self {
        let reason = gotext::os_error(err);
        Self::DataDir(format!("{operation} {}: {reason}", path.display()))
    }
}

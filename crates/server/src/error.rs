//! Why a member does not start.

mod advice;
mod start_error;
#[cfg(test)]
mod tests;

use std::io;
use std::path::{Path, PathBuf};

use daemon::bind::BindError;

pub use start_error::StartError;

/// The exit code of a Go program that panicked.
const EXIT_PANIC: u8 = 2;

/// Why [`crate::Member::try_launch`] failed. The texts go into the log line `discovery failed`.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum LaunchError {
    /// The data directory can't be used.
    #[error("cannot access data directory: {}", in_go_words(operation, path, source))]
    #[non_exhaustive]
    DataDir {
        /// What was attempted.
        operation: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The error of the operating system.
        source: io::Error,
    },
    /// A disk operation failed.
    #[error("{operation} {}: {source}", path.display())]
    #[non_exhaustive]
    Disk {
        /// What was attempted.
        operation: &'static str,
        /// The file.
        path: PathBuf,
        /// The error of the operating system.
        source: io::Error,
    },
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
    #[non_exhaustive]
    Boot {
        /// The log's directory.
        wal_dir: PathBuf,
        /// The database.
        db: PathBuf,
        /// Why they don't belong together.
        source: replica::BootError,
    },
    /// No member of the running cluster answers.
    #[error("cannot fetch cluster info from peer urls: {0}")]
    ClusterUnreachable(String),
    /// The running cluster has other members than the initial cluster lists.
    #[error("error validating peerURLs {0}")]
    OtherMembers(String),
    /// The member with this id has run before, but its data directory is empty.
    #[error("member {0:x} has already been bootstrapped")]
    AlreadyBootstrapped(u64),
    /// The member can't find or join its cluster for another reason.
    #[error("{0}")]
    Join(String),
    /// The member's data differs from that of the other members.
    #[error("{0}")]
    Corrupt(String),
    /// An address can't be bound.
    #[error("{text}")]
    #[non_exhaustive]
    Bind {
        /// The operating system's reason; `None` if the address is invalid or can't be resolved.
        kind: Option<io::ErrorKind>,
        /// Go's text, which names the address.
        text: String,
    },
    /// The URLs to listen at contradict each other.
    #[error("{0}")]
    Listen(String),
    /// A certificate, a key or another file for TLS is missing or can't be used.
    #[error("{0}")]
    Tls(String),
    /// An option or a key for tokens can't be used.
    #[error("{0}")]
    Login(String),
    /// The access log can't be opened.
    #[error("cannot open the access log {}: {source}", path.display())]
    #[non_exhaustive]
    AccessLog {
        /// The file.
        path: PathBuf,
        /// The error of the operating system.
        source: io::Error,
    },
    /// The process can't get a thread, enough file descriptors, or another resource.
    #[error("{0}")]
    Resources(String),
    /// The cluster's version is higher than that of this release.
    #[error("{0}")]
    InvalidDowngrade(String),
    /// This release does not support the version of the data, or a combination of settings.
    #[error("{0}")]
    Unsupported(String),
}

impl LaunchError {
    /// The exit code of a program that could not start a member. It is 2 where etcd panics, which is for
    /// [`LaunchError::InvalidDowngrade`], and 1 otherwise.
    #[must_use]
    pub fn exit_code(&self) -> u8 {
        match self {
            Self::InvalidDowngrade(_) => EXIT_PANIC,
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
        Self::Bind { kind: err.kind(), text: err.to_string() }
    }

    pub(crate) fn resources(err: impl ToString) -> Self {
        Self::Resources(err.to_string())
    }

    pub(crate) fn disk(operation: &'static str, path: &Path, source: io::Error) -> Self {
        Self::Disk { operation, path: path.to_owned(), source }
    }

    pub(crate) fn data_dir(operation: &'static str, path: &Path, source: io::Error) -> Self {
        Self::DataDir { operation, path: path.to_owned(), source }
    }
}

/// A failed operation on a file, as Go's `os.PathError` describes it.
fn in_go_words(operation: &str, path: &Path, source: &io::Error) -> String {
    format!("{operation} {}: {}", path.display(), gotext::os_error(source))
}

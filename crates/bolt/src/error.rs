//! Why an operation failed.

use std::io;
use std::path::{Path, PathBuf};

/// Why an operation failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The disk failed. After a failed commit the [`Db`](crate::Db) rejects further writes; the
    /// caller stops the process.
    #[error("{operation} {}: {source}", path.display())]
    Disk {
        /// What was attempted.
        operation: &'static str,
        /// The file.
        path: PathBuf,
        /// The error of the operating system.
        source: io::Error,
    },
    /// The file is corrupted.
    #[error(transparent)]
    Corrupted(Box<Corruption>),
    /// Another process, or another handle of this one, has the file open.
    #[error("{}: the database is in use", .0.display())]
    Locked(PathBuf),
    /// An earlier commit failed; what is on disk is unknown.
    #[error("{}: an earlier commit failed", .0.display())]
    Failed(PathBuf),
    /// There is a value where a bucket was expected, or a bucket where a value was expected.
    #[error("incompatible value")]
    IncompatibleValue,
    /// A key or the name of a bucket is empty.
    #[error("key required")]
    KeyRequired,
    /// A key is longer than [`KEY_BYTES_MAX`](crate::KEY_BYTES_MAX).
    #[error("key too large")]
    KeyTooLarge,
    /// A value is longer than [`VALUE_BYTES_MAX`](crate::VALUE_BYTES_MAX).
    #[error("value too large")]
    ValueTooLarge,
}

/// Where a file is corrupted, and how.
#[derive(Debug, thiserror::Error)]
#[error("{}: page {page}: {what}", path.display())]
pub struct Corruption {
    /// The file.
    pub path: PathBuf,
    /// The corrupted page.
    pub page: u64,
    /// What is wrong with it.
    pub what: String,
}

impl Error {
    /// For `map_err` on disk operations.
    pub(crate) fn disk(operation: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::Disk { operation, path: path.to_owned(), source }
    }

    /// Converts this error into a corruption report. An error of another kind is attributed to
    /// `page`.
    pub(crate) fn into_corruption(self, path: &Path, page: u64) -> Corruption {
        match self {
            Self::Corrupted(corruption) => *corruption,
            other => Corruption { path: path.to_owned(), page, what: other.to_string() },
        }
    }

    #[cold]
    pub(crate) fn corrupted(path: &Path, page: u64, reason: impl Into<String>) -> Self {
        Self::Corrupted(Box::new(Corruption { path: path.to_owned(), page, what: reason.into() }))
    }
}

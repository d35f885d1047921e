//! Errors in files and options.

use std::io;
use std::path::{Path, PathBuf};

/// Why these options cannot be used for TLS.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A file cannot be read.
    #[error("open {path}: {what}", path = .0.display(), what = gotext::os_error(.1))]
    Open(PathBuf, io::Error),
    /// A file has invalid contents.
    #[error("{what} ({path})", path = .0.display(), what = .1)]
    Content(PathBuf, String),
    /// The options contradict each other or have invalid values.
    #[error("{0}")]
    Options(String),
}

impl Error {
    pub(crate) fn content(path: &Path, message: impl Into<String>) -> Self {
        Self::Content(path.to_owned(), message.into())
    }
}

//! The settings of the access log's file.

use std::path::PathBuf;

use daemon::log::{RotatedFile, Rotation};

use crate::error::StartError;

/// Where the access log is written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AccessLogFile {
    /// The file. It and its folder are created if they are missing.
    pub path: PathBuf,
    /// When the file is full, and how many full ones are kept.
    pub rotation: Rotation,
}

impl AccessLogFile {
    /// Opens the file, so that a wrong path refuses the start before anything has changed.
    pub(crate) fn open(&self) -> Result<RotatedFile, StartError> {
        RotatedFile::open(&self.path, &self.rotation).map_err(|err| {
            StartError::Listen(format!("cannot open the access log {}: {err}", self.path.display()))
        })
    }
}

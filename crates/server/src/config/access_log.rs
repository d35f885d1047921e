//! The settings of the access log's file.

use std::path::PathBuf;

use daemon::log::{RotatedFile, Rotation};

use crate::error::LaunchError;

/// Where the access log is written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AccessLogFile {
    /// The file. It and its directory are created if they are missing.
    pub path: PathBuf,
    /// The rotation policy.
    pub rotation: Rotation,
}

impl AccessLogFile {
    /// Opens the file, so that a wrong path fails startup before anything has changed.
    pub(crate) fn open(&self) -> Result<RotatedFile, LaunchError> {
        RotatedFile::open(&self.path, &self.rotation)
            .map_err(|source| LaunchError::AccessLog { path: self.path.clone(), source })
    }
}

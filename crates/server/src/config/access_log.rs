//! The settings of the access log's file.

use std::io;
use std::path::PathBuf;

use daemon::log::{RotatedFile, Rotation};
use platform::fs::{self, Writable};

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
        RotatedFile::open(&self.path, &self.rotation).map_err(|source| self.error(source))
    }

    /// Predicts the error of [`Self::open`], without creating anything.
    pub(crate) fn check(&self) -> Result<(), LaunchError> {
        fs::check_writable(&self.path, Writable::FileAndParents)
            .map_err(|source| self.error(source))
    }

    fn error(&self, source: io::Error) -> LaunchError {
        LaunchError::AccessLog { path: self.path.clone(), source }
    }
}

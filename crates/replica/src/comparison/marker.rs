//! The state file that keeps an outvoted member stopped across a restart.
//!
//! It cannot be a record in the database, which is the file in doubt, nor in the journal of
//! self-healing, whose existence says that the member has run with that flag.

use std::io;

use platform::Disk;

use super::Standing;
use crate::data_dir::{DataDir, StateFile};

/// An empty file that exists while the member is outvoted.
#[derive(Clone, Debug)]
pub struct Marker<D> {
    files: DataDir<D>,
    exists: bool,
}

impl<D: Disk> Marker<D> {
    /// Looks for the file.
    pub fn load(files: DataDir<D>) -> Self {
        Self { exists: files.has(StateFile::Outvoted), files }
    }

    /// The data directory.
    pub fn files(&self) -> &DataDir<D> {
        &self.files
    }

    /// The standing with which the member starts.
    pub fn standing(&self) -> Standing {
        if self.exists { Standing::Outvoted } else { Standing::Unverified }
    }

    /// Whether [`Marker::update`] has anything to do.
    pub fn is_stale(&self, standing: Standing) -> bool {
        self.exists != (standing == Standing::Outvoted)
    }

    /// Creates or removes the file durably.
    ///
    /// # Errors
    /// If the disk fails. The call may be repeated.
    pub fn update(&mut self, standing: Standing) -> io::Result<()> {
        if !self.is_stale(standing) {
            return Ok(());
        }
        if !self.exists {
            self.files.replace(StateFile::Outvoted, &[])?;
        } else if self.files.has(StateFile::Outvoted) {
            self.files.disk.remove(&self.files.state_path(StateFile::Outvoted))?;
            self.files.disk.sync_dir_if_possible(&self.files.member_dir())?;
        }
        self.exists = !self.exists;
        Ok(())
    }
}

//! Keeps other processes, also those of etcd, out of a data directory.

use std::io::ErrorKind;
use std::sync::Arc;

use bolt::ReadTx;
use platform::{Disk, Open};

use super::refusal::Refusal;
use crate::DataDir;

/// What the holder of the locks does with the database.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// It only reads the file, so others may read it, too.
    Read,
    /// It runs a member on the file, or repairs it.
    Write,
}

/// A data directory on which no other process can start. A file that is missing has no lock.
#[derive(Debug)]
pub struct Locked<D: Disk> {
    /// Where the files are.
    pub dir: DataDir<D>,
    pub(crate) database: Option<Arc<D::File>>,
    pub(crate) wal: wal::Lock<D::File>,
}

impl<D: Disk> DataDir<D> {
    /// Locks the database and the WAL. The lock of the database is not enough: the file may be
    /// missing, and etcd releases it while it replaces the file.
    ///
    /// # Errors
    /// [`Refusal::InUse`], after which the caller may wait and try again, or [`Refusal::Disk`]. No
    /// lock is held then, because a running etcd must get its database back.
    pub fn try_lock(&self, access: Access) -> Result<Locked<D>, Refusal> {
        let how = match access {
            Access::Read => Open::Read,
            Access::Write => Open::ReadWrite,
        };
        // The database comes first: an etcd that has it would exit if it found the WAL locked.
        let database = match bolt::open_locked(&self.disk, &self.database_path(), how) {
            Err(bolt::Error::Disk { source, .. }) if source.kind() == ErrorKind::NotFound => None,
            file => Some(Arc::new(file?)),
        };
        Ok(Locked { dir: self.clone(), database, wal: wal::lock(&self.disk, &self.wal_dir)? })
    }
}

impl<D: Disk> Locked<D> {
    /// A view of the database, which keeps it locked. `None` if it is missing, or its creation was
    /// interrupted.
    ///
    /// # Errors
    /// If the disk fails, or the meta pages are corrupted.
    pub fn database(&self) -> Result<Option<ReadTx>, bolt::Error> {
        let Some(file) = &self.database else { return Ok(None) };
        bolt::read_if_initialised(file, &self.dir.database_path())
    }

    /// Lets this process open the WAL, or another reader take the locks.
    pub fn release_wal(&mut self) {
        self.wal = wal::Lock::default();
    }

    /// Locks the segments that are the newest now. Another process may have started in a directory
    /// that had nothing to lock.
    ///
    /// # Errors
    /// [`Refusal::InUse`].
    pub fn renew_wal(&mut self) -> Result<(), Refusal> {
        self.release_wal();
        self.wal = wal::lock(&self.dir.disk, &self.dir.wal_dir)?;
        Ok(())
    }
}

//! `--memory-mlock`: keeps the pages of the database in RAM, so that a read never waits for the
//! disk.
//!
//! The lock has its own memory mapping. All mappings of a file share its pages, so the storage
//! crates need not know of it.

use std::io;
use std::path::PathBuf;

use platform::{Disk, File as _, Map as _, Open, OsDisk, OsMap};
use replica::boot::Storage;
use tracing::warn;

const HINT: &str = "--memory-mlock needs a limit for locked memory above the size of the database (ulimit -l, LimitMEMLOCK), or CAP_IPC_LOCK";

/// Locks the database pages in RAM, excluding the preallocated space after them.
#[derive(Debug)]
pub(crate) struct MemoryLock {
    path: PathBuf,
    /// The map, and how many of its bytes are locked.
    locked: Option<(OsMap, u64)>,
    has_failed: bool,
}

impl MemoryLock {
    /// Locks the pages that the database has at startup.
    pub(crate) fn new<D: Disk>(storage: &Storage<D>) -> Self {
        let mut lock = Self { path: storage.db.clone(), locked: None, has_failed: false };
        lock.update(storage.committer.view().size(), true);
        lock
    }

    /// Updates the lock after the database has grown to `size` or its file was replaced.
    ///
    /// DIFF(etcd): etcd stops if it can't lock the pages.
    pub(crate) fn update(&mut self, size: u64, is_new_file: bool) {
        if is_new_file {
            self.locked = None;
            self.has_failed = false;
        }
        if !self.has_failed
            && let Err(error) = self.extend(size)
        {
            warn!(%error, size, hint = HINT, "failed to lock the database in memory");
            self.has_failed = true;
        }
    }

    fn extend(&mut self, size: u64) -> io::Result<()> {
        let (map, locked) = match &mut self.locked {
            Some(current) if current.0.len() >= size => current,
            outgrown => {
                let map = OsDisk.open(&self.path, Open::Read)?.map(size.next_power_of_two())?;
                // The old mapping is dropped first, because the mlock limit counts a page once per
                // mapping.
                let locked = outgrown.take().map_or(0, |(_, locked)| locked);
                map.lock(0..locked)?;
                outgrown.insert((map, locked))
            }
        };
        map.lock(*locked..size)?;
        *locked = size.max(*locked);
        Ok(())
    }
}

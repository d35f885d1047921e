//! `--memory-mlock`: keeps the pages of the database in RAM, so that a read never waits for the
//! disk.
//!
//! The lock has its own memory mapping. All mappings of a file share its pages, so the storage
//! crates need not know of it.

use std::io;
use std::path::PathBuf;

use datadir::boot::Storage;
use platform::{Disk, File as _, Map as _, Open, OsDisk, OsMap};
use tracing::warn;

const HINT: &str = "--memory-mlock needs a limit for locked memory above the size of the database (ulimit -l, LimitMEMLOCK), or CAP_IPC_LOCK";

/// Locks the database pages in RAM, excluding the preallocated space after them.
#[derive(Debug)]
pub(crate) struct MemoryLock {
    path: PathBuf,
    locked_map: Option<LockedMap>,
    has_failed: bool,
}

#[derive(Debug)]
struct LockedMap {
    map: OsMap,
    locked_bytes: u64,
}

impl MemoryLock {
    /// Locks the pages that the database has at startup.
    pub(crate) fn new<D: Disk>(storage: &Storage<D>) -> Self {
        let mut lock =
            Self { path: storage.dir.database_path(), locked_map: None, has_failed: false };
        lock.update(storage.committer.view().size(), true);
        lock
    }

    /// Updates the lock after the database has grown to `size` or its file was replaced.
    ///
    /// DIFF(etcd): etcd stops if it can't lock the pages.
    pub(crate) fn update(&mut self, size: u64, is_new_file: bool) {
        if is_new_file {
            self.locked_map = None;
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
        let LockedMap { map, locked_bytes } = match &mut self.locked_map {
            Some(current) if current.map.len() >= size => current,
            slot => {
                let map = OsDisk.open(&self.path, Open::Read)?.map(size.next_power_of_two())?;
                // The old mapping is dropped first, because the mlock limit counts a page once per
                // mapping.
                let locked_bytes = slot.take().map_or(0, |old| old.locked_bytes);
                map.lock(0..locked_bytes)?;
                slot.insert(LockedMap { map, locked_bytes })
            }
        };
        map.lock(*locked_bytes..size)?;
        *locked_bytes = size.max(*locked_bytes);
        Ok(())
    }
}

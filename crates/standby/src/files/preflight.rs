//! Preflight check that a standby's disks permit a failover, while it can still reject one.

use std::io::{self, ErrorKind};
use std::path::Path;

use datadir::{DIR_MODE, DataDir, FILE_MODE};
use platform::{Disk, File, Open};

use super::{Error, StandbyFiles};

/// The disk space for a new WAL and its next segment. Both are preallocated at their full size.
const WAL_BYTES: u64 = 2 * wal::SEGMENT_BYTES;
/// How much larger than the old database the new one may be. The source adds records to its copy,
/// and the others get that copy.
const GROWTH_BYTES: u64 = 32 << 20;
/// The file that stands for the old ones, and the directory to which it is moved. etcd ignores
/// these names if a crash leaves them.
const PROBE: &str = "tmp-probe.tmp";
const PROBE_DIR: &str = "probe.tmp";

impl<D: Disk> StandbyFiles<D> {
    /// Checks that the files of the running member can be quarantined, and that the new ones fit
    /// beside them. This writes and removes a small file in each directory, so two calls must not
    /// overlap.
    ///
    /// # Errors
    /// If a failover would fail, or the disk fails.
    pub fn check_space(&self) -> Result<(), Error> {
        let DataDir { disk, path: data_dir, wal_dir } = &self.0;
        let member_dir = &self.0.member_dir();
        let snap_dir = &self.0.snap_dir();
        let db = self.0.database_path();
        let file = disk.open(&db, Open::ReadWrite).map_err(|error| Error::Unwritable(db, error))?;
        // The running member holds the lock of its own database.
        if file.try_lock()? {
            return Err(Error::OtherDatabase(self.0.database_path()));
        }
        // The WAL is charged to both directories, since even two file systems may draw on the same
        // space.
        let total_bytes = file.len()? + GROWTH_BYTES + WAL_BYTES;
        for (dir, needed) in [(snap_dir, total_bytes), (wal_dir, WAL_BYTES)] {
            if disk.free_bytes(dir).is_some_and(|free| free < needed) {
                return Err(Error::NoRoom(dir.clone(), needed));
            }
        }
        let wal_quarantine_parent =
            if wal_dir.starts_with(member_dir) { member_dir } else { wal_dir };
        try_move(disk, wal_dir, wal_quarantine_parent)?;
        try_move(disk, snap_dir, member_dir)?;
        // Startup rejects a data directory that it cannot write to.
        try_move(disk, data_dir, data_dir)
    }
}

/// Writes a file in `dir`, and moves it to a new directory in `quarantine_parent`, as a failover
/// does with the old files.
fn try_move<D: Disk>(disk: &D, dir: &Path, quarantine_parent: &Path) -> Result<(), Error> {
    let probe = dir.join(PROBE);
    let quarantine = quarantine_parent.join(PROBE_DIR);
    let to_error = |path: &Path, error: io::Error| match error.kind() {
        ErrorKind::CrossesDevices => Error::OtherDisk(dir.to_owned()),
        _ => Error::Unwritable(path.to_owned(), error),
    };
    disk.create_dir_all(&quarantine, DIR_MODE)
        .map_err(|error| to_error(quarantine_parent, error))?;
    let moved = disk.open(&probe, Open::Truncate(FILE_MODE)).and_then(|file| {
        file.write_all_at(&[0], 0)?;
        file.sync_all()?;
        disk.rename(&probe, &quarantine.join(PROBE))
    });
    if moved.is_err() {
        // The file may not have been created.
        let _ = disk.remove(&probe);
    }
    let removed = disk.remove_dir_all(&quarantine);
    moved.map_err(|error| to_error(dir, error))?;
    removed.map_err(|error| to_error(quarantine_parent, error))
}

//! The files of a member: its WAL and its snapshots, in two directories of the working directory.

use std::path::Path;

use platform::Disk;
use raft::{MemoryStorage, Snapshot};
use wal::snap::Snapshotter;
use wal::{Error, Metadata, Options, SnapshotRecord, Wal};

use crate::log;

const DIR_MODE: u32 = 0o750;

/// The open files of a member.
#[derive(Debug)]
pub(crate) struct Files<D: Disk> {
    pub(crate) wal: Wal<D>,
    pub(crate) snapshotter: Snapshotter<D>,
}

/// The open files of a member, and their content.
#[derive(Debug)]
pub(crate) struct RecoveredState<D: Disk> {
    pub(crate) files: Files<D>,
    pub(crate) storage: MemoryStorage,
}

/// Opens or creates the files of member `id`. They are in the directories `raftexample-<id>` (WAL)
/// and `raftexample-<id>-snap` (snapshots) of `dir`.
pub(crate) fn open<D: Disk>(
    disk: D,
    dir: &Path,
    id: u64,
    options: Options,
) -> Result<RecoveredState<D>, Error> {
    let wal_dir = dir.join(format!("raftexample-{id}"));
    let snap_dir = dir.join(format!("raftexample-{id}-snap"));
    disk.create_dir_all(&snap_dir, DIR_MODE).map_err(|source| Error::Io {
        action: "create",
        path: snap_dir.clone(),
        source,
    })?;
    let snapshotter = Snapshotter::new(disk.clone(), &snap_dir);
    log(&format!("replaying WAL of member {id}"));
    let mut snapshot = None;
    if wal::exists(&disk, &wal_dir)? {
        let records = wal::valid_snapshots(&disk, &wal_dir)?;
        snapshot = match snapshotter.load_newest_available(&records) {
            Ok(snapshot) => Some(snapshot),
            Err(Error::NoSnapshot) => None,
            Err(err) => return Err(err),
        };
    } else {
        Wal::create(disk.clone(), &wal_dir, &Metadata::default(), options)?.close()?;
    }
    let from = snapshot.as_ref().map(SnapshotRecord::from).unwrap_or_default();
    log(&format!("loading WAL at term {} and index {}", from.term, from.index));
    let (wal, replay) = Wal::open(disk, &wal_dir, &from, options)?;
    let storage = replay.into_storage(snapshot.unwrap_or_default());
    Ok(RecoveredState { files: Files { wal, snapshotter }, storage })
}

impl<D: Disk> Files<D> {
    /// Saves a snapshot. The file is written first, so that the WAL never refers to a snapshot that
    /// does not exist.
    pub(crate) fn save_snapshot(&mut self, snapshot: &Snapshot) -> Result<(), Error> {
        self.snapshotter.save(snapshot)?;
        self.wal.save_snapshot(&SnapshotRecord::from(snapshot))?;
        self.wal.release(snapshot.metadata.index);
        Ok(())
    }
}

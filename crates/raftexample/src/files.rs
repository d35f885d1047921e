//! The files of a member: its WAL and its snapshots, in two directories of the working directory.

use std::path::PathBuf;

use platform::{Disk, OsDisk};
use raft::{MemoryStorage, Snapshot};
use wal::snap::Snapshotter;
use wal::{Error, Metadata, Options, SnapshotRecord, Wal};

use crate::log;

const DIR_MODE: u32 = 0o750;

/// The open files of a member.
#[derive(Debug)]
pub(crate) struct Files {
    pub(crate) wal: Wal<OsDisk>,
    pub(crate) snapshotter: Snapshotter<OsDisk>,
}

/// The open files of a member, and their content.
#[derive(Debug)]
pub(crate) struct RecoveredState {
    pub(crate) files: Files,
    pub(crate) storage: MemoryStorage,
    /// Whether a WAL existed before.
    pub(crate) has_old_wal: bool,
}

/// Returns the paths of the directories `raftexample-<id>` (WAL) and `raftexample-<id>-snap`
/// (snapshots).
fn dirs(id: u64) -> Result<(PathBuf, PathBuf), Error> {
    let current_dir = std::env::current_dir().map_err(|source| Error::Io {
        action: "find",
        path: PathBuf::from("."),
        source,
    })?;
    let name = format!("raftexample-{id}");
    Ok((current_dir.join(&name), current_dir.join(format!("{name}-snap"))))
}

/// Opens the files of member `id`, or creates them.
pub(crate) fn open(id: u64) -> Result<RecoveredState, Error> {
    let disk = OsDisk;
    let (wal_dir, snap_dir) = dirs(id)?;
    disk.create_dir_all(&snap_dir, DIR_MODE).map_err(|source| Error::Io {
        action: "create",
        path: snap_dir.clone(),
        source,
    })?;
    let snapshotter = Snapshotter::new(disk, &snap_dir);
    let has_old_wal = wal::exists(&disk, &wal_dir)?;
    log(&format!("replaying WAL of member {id}"));
    let mut snapshot = None;
    if has_old_wal {
        let records = wal::valid_snapshots(&disk, &wal_dir)?;
        snapshot = match snapshotter.load_newest_available(&records) {
            Ok(snapshot) => Some(snapshot),
            Err(Error::NoSnapshot) => None,
            Err(err) => return Err(err),
        };
    } else {
        Wal::create(disk, &wal_dir, &Metadata::default(), Options::default())?.close()?;
    }
    let from = snapshot.as_ref().map(SnapshotRecord::from).unwrap_or_default();
    log(&format!("loading WAL at term {} and index {}", from.term, from.index));
    let (wal, replay) = Wal::open(disk, &wal_dir, &from, Options::default())?;
    let storage = replay.into_storage(snapshot.unwrap_or_default());
    Ok(RecoveredState { files: Files { wal, snapshotter }, storage, has_old_wal })
}

impl Files {
    /// Saves a snapshot. The file is written first, so that the WAL never refers to a snapshot that
    /// does not exist.
    pub(crate) fn save_snapshot(&mut self, snapshot: &Snapshot) -> Result<(), Error> {
        self.snapshotter.save(snapshot)?;
        self.wal.save_snapshot(&SnapshotRecord::from(snapshot))?;
        self.wal.release(snapshot.metadata.index);
        Ok(())
    }
}

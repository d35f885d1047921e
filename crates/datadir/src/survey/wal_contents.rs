//! The part of the WAL that a restart needs.

use platform::Disk;
use raft::{Entry, EntryId};
use wal::{Reading, Replay, SnapshotRecord};

use crate::DataDir;

/// A WAL from its newest snapshot on.
#[derive(Debug)]
pub struct WalContents {
    /// The newest valid snapshot.
    pub snapshot: SnapshotRecord,
    /// The valid snapshots in the segments that were read, oldest first.
    pub(crate) snapshots: Vec<SnapshotRecord>,
    pub(crate) reading: Reading,
}

impl WalContents {
    /// Reads the WAL beside a database with the consistent index `applied`; `None` if there is no
    /// WAL.
    ///
    /// # Errors
    /// If the disk fails, or a segment that is needed is corrupted.
    pub fn read<D: Disk>(dir: &DataDir<D>, applied: u64) -> Result<Option<Self>, wal::Error> {
        let DataDir { disk, wal_dir, .. } = dir;
        if !dir.has_wal()? {
            return Ok(None);
        }
        // The newest `.snap` file usually names the newest record. A database that has reached it
        // needs no older segment.
        let newest_file = dir.snapshotter().newest_id().filter(|id| id.index <= applied);
        let (snapshots, reading) =
            match newest_file.and_then(|id| Reading::at_newest(disk, wal_dir, id)) {
                Some((snapshots, reading)) => (snapshots, Some(reading)),
                None => (wal::valid_snapshots(disk, wal_dir)?, None),
            };
        let snapshot = snapshots.last().cloned().unwrap_or_default();
        let reading = reading.map_or_else(|| Reading::at(disk, wal_dir, &snapshot), Ok)?;
        Ok(Some(Self { snapshot, snapshots, reading }))
    }

    /// The IDs, the hard state, and the entries after the snapshot.
    #[must_use]
    pub fn replay(&self) -> &Replay {
        self.reading.replay()
    }

    /// The last entry, or else the last one that the snapshot covers.
    #[must_use]
    pub fn last(&self) -> EntryId {
        let covered = EntryId { term: self.snapshot.term, index: self.snapshot.index };
        self.replay().entries.last().map_or(covered, Entry::id)
    }
}

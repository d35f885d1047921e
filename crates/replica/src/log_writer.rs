//! Writes the WAL and the snapshot files, in the order that a restart relies on.

use platform::Disk;
use wal::snap::Snapshotter;
use wal::{SnapshotRecord, Wal};

use crate::LogStep;

/// The WAL and the snapshot files of a member.
#[derive(Debug)]
pub struct LogWriter<D: Disk> {
    /// The WAL.
    pub log: Wal<D>,
    /// The directory of `.snap` files.
    pub snapshotter: Snapshotter<D>,
}

impl<D: Disk> LogWriter<D> {
    /// Carries out one of the [`Persist::steps`](crate::Persist::steps), which must be done in
    /// order.
    ///
    /// # Errors
    /// If the disk fails; the process must stop then.
    pub fn perform(&mut self, step: LogStep<'_>) -> Result<(), wal::Error> {
        match step {
            LogStep::RecordSnapshot(snapshot) => {
                // A record without a file could not be opened.
                self.snapshotter.save(snapshot)?;
                self.log.save_snapshot(&SnapshotRecord::from(snapshot))
            }
            LogStep::Save { hard_state, entries, must_sync } => {
                self.log.save(&hard_state, entries, must_sync)
            }
            LogStep::Release(index) => {
                // The databases of earlier snapshots stay, because they may still have to be
                // installed.
                self.log.release(index);
                Ok(())
            }
        }
    }
}

//! Writes the WAL and the snapshot files, in the order that a restart relies on.

use platform::Disk;
use raft::{Message, Snapshot};
use wal::snap::Snapshotter;
use wal::{SnapshotRecord, Wal};

use crate::{LogStep, Persist};

/// The WAL and the snapshot files of a member.
#[derive(Debug)]
pub struct LogWriter<D: Disk> {
    /// The WAL.
    pub log: Wal<D>,
    /// The directory of `.snap` files.
    pub snapshotter: Snapshotter<D>,
}

impl<D: Disk> LogWriter<D> {
    /// Carries out `persist` and returns its responses, for
    /// [`Event::Persisted`](crate::Event::Persisted).
    ///
    /// # Errors
    /// If the disk fails; the process must stop then.
    pub fn append(&mut self, persist: Persist) -> Result<Vec<Message>, wal::Error> {
        for step in persist.steps() {
            self.perform(step)?;
        }
        Ok(persist.responses)
    }

    /// Carries out one of the [`Persist::steps`], which must be done in order.
    ///
    /// # Errors
    /// As [`LogWriter::append`].
    pub fn perform(&mut self, step: LogStep<'_>) -> Result<(), wal::Error> {
        match step {
            LogStep::RecordSnapshot(snapshot) => self.record_snapshot(snapshot),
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

    /// Saves a snapshot that this member has made itself; see
    /// [`Effect::SaveSnapshot`](crate::Effect::SaveSnapshot).
    ///
    /// # Errors
    /// As [`LogWriter::append`].
    pub fn save_snapshot(&mut self, snapshot: &Snapshot) -> Result<(), wal::Error> {
        self.record_snapshot(snapshot)?;
        self.log.release(snapshot.metadata.index);
        self.snapshotter.release_dbs(snapshot.metadata.index).map(drop)
    }

    /// Saves the file before its record, because a record without a file could not be opened.
    fn record_snapshot(&mut self, snapshot: &Snapshot) -> Result<(), wal::Error> {
        self.snapshotter.save(snapshot)?;
        self.log.save_snapshot(&SnapshotRecord::from(snapshot))
    }
}

#[cfg(test)]
mod tests;

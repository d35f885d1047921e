//! Writes the WAL and the snapshot files, in the order that a restart relies on.

use known_bugs::known_bug;
use platform::Disk;
use wal::snap::Snapshotter;
use wal::{SnapshotRecord, Wal};

/// A unit of work for the disk thread.
#[derive(Debug, Default)]
pub struct Persist {
    /// A snapshot from the leader. It must be saved as a `.snap` file and recorded before anything
    /// else is written. Any `entries` follow it.
    pub snapshot: Option<raft::Snapshot>,
    /// The hard state, if it has changed.
    pub hard_state: Option<raft::HardState>,
    /// The entries to append.
    pub entries: Vec<raft::Entry>,
    /// Whether the write must be fsynced before `responses` go out.
    pub must_sync: bool,
    /// The messages to return when the work is done.
    pub responses: Vec<raft::Message>,
}

/// A step in which a [`Persist`] is carried out.
#[derive(Clone, Copy, Debug)]
pub enum LogStep<'a> {
    /// Save the leader's snapshot as a `.snap` file, then record it in the WAL.
    RecordSnapshot(&'a raft::Snapshot),
    /// Append to the WAL, and fsync if required.
    Save {
        /// The current hard state; empty if it has not changed.
        hard_state: raft::HardState,
        /// The entries to append.
        entries: &'a [raft::Entry],
        /// Whether to fsync.
        must_sync: bool,
    },
    /// Release files that a restart from the snapshot at this index does not need.
    Release(u64),
}

impl Persist {
    /// The steps, which must be carried out in this order: after a crash between two of them, the
    /// WAL must still allow a restart.
    pub fn steps(&self) -> impl Iterator<Item = LogStep<'_>> {
        let snapshot = self.snapshot.as_ref();
        let is_written = self.hard_state.is_some() || !self.entries.is_empty();
        let save = LogStep::Save {
            hard_state: self.hard_state.unwrap_or_default(),
            entries: &self.entries,
            must_sync: self.must_sync,
        };
        let record = snapshot.map(LogStep::RecordSnapshot);
        let release = snapshot.map(|snapshot| LogStep::Release(snapshot.metadata.index));
        let save = is_written.then_some(save);
        if known_bug!("hard-state-before-snapshot") {
            return save.into_iter().chain(record).chain(release);
        }
        record.into_iter().chain(save).chain(release)
    }

    /// Adds the work of `other`, which comes next, so that one fsync serves both (group commit).
    /// Returns `other` if it must be written separately. This is so before and after a snapshot,
    /// because a crash in between must leave a WAL without a gap.
    pub fn merge(&mut self, mut other: Self) -> Option<Self> {
        if self.snapshot.is_some() || other.snapshot.is_some() {
            return Some(other);
        }
        self.must_sync |= other.must_sync;
        self.hard_state = other.hard_state.or(self.hard_state);
        self.entries.append(&mut other.entries);
        self.responses.append(&mut other.responses);
        None
    }

    /// Whether there is nothing to write and no message to return.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.snapshot.is_none()
            && self.hard_state.is_none()
            && self.entries.is_empty()
            && self.responses.is_empty()
    }
}

/// The WAL and the snapshot files of a member.
#[derive(Debug)]
pub struct LogWriter<D: Disk> {
    /// The WAL.
    pub log: Wal<D>,
    /// The directory of `.snap` files.
    pub snapshotter: Snapshotter<D>,
}

impl<D: Disk> LogWriter<D> {
    /// Carries out one of the [`Persist::steps`], which must be done in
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

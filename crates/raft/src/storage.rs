//! The interface through which Raft reads the stable part of the log, and an implementation in
//! memory.

use std::collections::VecDeque;

use crate::entry_id::EntryId;
use crate::pb::{ConfState, Entry, HardState, Snapshot};

/// Why a [`Storage`] cannot return what was asked for.
#[derive(Debug, thiserror::Error)]
pub enum StorageError {
    /// The index is before the first entry that is still stored.
    #[error("requested index is unavailable due to compaction")]
    Compacted,
    /// The index is after the last entry.
    #[error("requested entry at index is unavailable")]
    Unavailable,
    /// The storage already has a snapshot that is as new or newer.
    #[error("requested index is older than the existing snapshot")]
    SnapOutOfDate,
    /// A snapshot is still being created; Raft retries later.
    #[error("snapshot is temporarily unavailable")]
    SnapshotTemporarilyUnavailable,
    /// The storage medium failed. At startup this is returned as an error. Later Raft panics,
    /// because it can no longer uphold the guarantees that depend on the stored data.
    #[error(transparent)]
    Other(Box<dyn std::error::Error + Send + Sync>),
}

/// The stable part of a member's log and state. Raft only reads it; the application writes to it
/// what each [`Ready`](crate::Ready) contains. Raft panics if a method returns something that
/// contradicts its description.
pub trait Storage {
    /// Returns the hard state and the configuration saved before the last stop, or defaults at the
    /// first startup. Called once, at startup.
    fn initial_state(&self) -> Result<(HardState, ConfState), StorageError>;

    /// Returns the entries of `[lo, hi)` from `lo` on: as many as fit into `max_size` encoded
    /// bytes, but at least one.
    ///
    /// The error is `Compacted` if `lo` is before the first index, and `Unavailable` if the storage
    /// does not have all of `[lo, hi)`.
    fn entries(&self, lo: u64, hi: u64, max_size: u64) -> Result<Vec<Entry>, StorageError>;

    /// Returns the term of the entry at `index`. This must work from `first_index() - 1` (the term
    /// of the entry before the first is kept) to `last_index()`.
    fn term(&self, index: u64) -> Result<u64, StorageError>;

    /// Returns the index of the first entry, or the index after the snapshot's if the log is empty.
    fn first_index(&self) -> u64;

    /// Returns the index of the last entry, or the snapshot's if the log is empty.
    fn last_index(&self) -> u64;

    /// Returns the newest snapshot, or the error `SnapshotTemporarilyUnavailable`. A member
    /// [refuses a snapshot](crate#adding-a-member-after-a-compaction) from before it was added.
    fn snapshot(&self) -> Result<Snapshot, StorageError>;

    /// Whether [`Storage::entries`] can return the entry at `index` now. A storage may keep applied
    /// entries only on a slow medium. A leader sends no entries to a follower that needs such an
    /// entry. The application sees that in the follower's [`Progress`](crate::tracker::Progress),
    /// loads the entry, and calls [`RawNode::resume_appends`](crate::RawNode::resume_appends).
    fn is_loaded(&self, _index: u64) -> bool {
        true
    }
}

/// Returns the longest prefix of `entries` that fits into `max_size` encoded bytes, but at least
/// one entry.
pub(crate) fn limit_size<'a>(
    entries: impl Iterator<Item = &'a Entry>,
    max_size: u64,
) -> impl Iterator<Item = &'a Entry> {
    let mut size = 0u64;
    let mut is_first = true;
    entries.take_while(move |entry| {
        size = size.saturating_add(entry.encoded_len() as u64);
        std::mem::take(&mut is_first) || size <= max_size
    })
}

/// A [`Storage`] in memory. etcd uses one as a cache of its write-ahead log.
#[derive(Clone, Debug)]
pub struct MemoryStorage {
    hard_state: HardState,
    snapshot: Snapshot,
    /// The entry before the first: the last compacted one, or the snapshot's.
    dummy_entry: EntryId,
    /// Invariant: `entries[i].index == dummy_entry.index + 1 + i`.
    entries: VecDeque<Entry>,
}

impl Default for MemoryStorage {
    fn default() -> Self {
        Self::new()
    }
}

impl MemoryStorage {
    /// Creates a storage without entries, hard state or configuration.
    pub fn new() -> Self {
        Self {
            hard_state: HardState::default(),
            snapshot: Snapshot::default(),
            dummy_entry: EntryId::default(),
            entries: VecDeque::new(),
        }
    }

    /// Replaces the hard state.
    pub const fn set_hard_state(&mut self, hard_state: HardState) {
        self.hard_state = hard_state;
    }

    /// Replaces the log and the current snapshot with `snapshot`; the hard state stays. The error
    /// is `SnapOutOfDate` unless `snapshot` is newer than the current one. A storage without a
    /// snapshot also accepts one at index 0, which sets just the configuration.
    pub fn apply_snapshot(&mut self, snapshot: Snapshot) -> Result<(), StorageError> {
        let index = self.snapshot.metadata.index;
        if index != 0 && index >= snapshot.metadata.index {
            return Err(StorageError::SnapOutOfDate);
        }
        self.dummy_entry = EntryId { term: snapshot.metadata.term, index: snapshot.metadata.index };
        self.entries.clear();
        self.snapshot = snapshot;
        Ok(())
    }

    /// Creates a snapshot at `index`, which must be in the log. `conf_state` is the last result of
    /// `apply_conf_change`, or `None` if the configuration has not changed since the last snapshot.
    /// The error is `SnapOutOfDate` unless `index` is after the current snapshot's.
    ///
    /// # Panics
    /// If `index` is after the last entry.
    pub fn create_snapshot(
        &mut self,
        index: u64,
        conf_state: Option<ConfState>,
        data: bytes::Bytes,
    ) -> Result<&Snapshot, StorageError> {
        if index <= self.snapshot.metadata.index {
            return Err(StorageError::SnapOutOfDate);
        }
        let last = self.last_index();
        assert!(index <= last, "snapshot {index} is out of bound lastindex({last})");
        self.snapshot.metadata.term = self.term(index)?;
        self.snapshot.metadata.index = index;
        if let Some(conf_state) = conf_state {
            self.snapshot.metadata.conf_state = conf_state;
        }
        self.snapshot.data = data;
        Ok(&self.snapshot)
    }

    /// Discards the entries up to and including `index`, which must be applied. The error is
    /// `Compacted` if they are already gone.
    ///
    /// # Panics
    /// If `index` is after the last entry.
    pub fn compact(&mut self, index: u64) -> Result<(), StorageError> {
        if index <= self.dummy_entry.index {
            return Err(StorageError::Compacted);
        }
        let last = self.last_index();
        assert!(index <= last, "compact {index} is out of bound lastindex({last})");
        let term = self.term(index)?;
        self.entries.drain(..(index - self.dummy_entry.index) as usize);
        self.dummy_entry = EntryId { term, index };
        Ok(())
    }

    /// Appends consecutive entries. They replace stored entries with the same or a higher index;
    /// those that are already compacted are skipped. Panics if there is a gap between the last
    /// stored entry and the first new one.
    pub fn append(&mut self, entries: &[Entry]) {
        let first = self.first_index();
        let skip = entries.iter().take_while(|entry| entry.index < first).count();
        let entries = &entries[skip..];
        let Some(head) = entries.first() else { return };
        let last = self.last_index();
        let first_new = head.index;
        assert!(first_new <= last + 1, "missing log entry [last: {last}, append at: {first_new}]");
        self.entries.truncate((first_new - first) as usize);
        self.entries.extend(entries.iter().cloned());
    }
}

impl Storage for MemoryStorage {
    fn initial_state(&self) -> Result<(HardState, ConfState), StorageError> {
        Ok((self.hard_state, self.snapshot.metadata.conf_state.clone()))
    }

    fn entries(&self, lo: u64, hi: u64, max_size: u64) -> Result<Vec<Entry>, StorageError> {
        let first = self.first_index();
        let last = self.last_index();
        if lo < first {
            return Err(StorageError::Compacted);
        }
        if hi > last + 1 || lo > hi {
            return Err(StorageError::Unavailable);
        }
        let range = self.entries.range((lo - first) as usize..(hi - first) as usize);
        Ok(limit_size(range, max_size).cloned().collect())
    }

    fn term(&self, index: u64) -> Result<u64, StorageError> {
        let dummy = self.dummy_entry;
        if index == dummy.index {
            return Ok(dummy.term);
        }
        let pos = index.checked_sub(dummy.index + 1).ok_or(StorageError::Compacted)?;
        self.entries.get(pos as usize).map(|entry| entry.term).ok_or(StorageError::Unavailable)
    }

    fn first_index(&self) -> u64 {
        self.dummy_entry.index + 1
    }

    fn last_index(&self) -> u64 {
        self.dummy_entry.index + self.entries.len() as u64
    }

    fn snapshot(&self) -> Result<Snapshot, StorageError> {
        Ok(self.snapshot.clone())
    }
}

//! Logs in memory for raft-rs.

use std::collections::VecDeque;

use raft_rs::eraftpb::{ConfState, Entry, HardState, Snapshot};
use raft_rs::storage::MemStorage;
use raft_rs::{GetEntriesContext, RaftState, Result, Storage, StorageError};

/// The writes to a log.
pub(crate) trait Log: Storage {
    fn new(conf_state: ConfState) -> Self;

    fn append(&mut self, entries: Vec<Entry>) -> Result<()>;

    fn set_hard_state(&mut self, hard_state: HardState);

    /// Discards the entries up to and including `index`.
    fn compact(&mut self, index: u64) -> Result<()>;
}

impl Log for MemStorage {
    fn new(conf_state: ConfState) -> Self {
        Self::new_with_conf_state(conf_state)
    }

    fn append(&mut self, entries: Vec<Entry>) -> Result<()> {
        if entries.is_empty() { Ok(()) } else { self.wl().append(&entries) }
    }

    fn set_hard_state(&mut self, hard_state: HardState) {
        self.wl().set_hardstate(hard_state);
    }

    fn compact(&mut self, index: u64) -> Result<()> {
        self.wl().compact(index + 1)
    }
}

/// A log as an application would write it for speed. `MemStorage` takes a lock in each call, and
/// clones the entries that it appends.
pub(crate) struct UnlockedLog {
    state: RaftState,
    /// The first one is compacted: only its index and term count.
    entries: VecDeque<Entry>,
}

impl UnlockedLog {
    fn position(&self, index: u64) -> Result<usize> {
        Ok(index.checked_sub(self.entries[0].index).ok_or(StorageError::Compacted)? as usize)
    }
}

impl Log for UnlockedLog {
    fn new(conf_state: ConfState) -> Self {
        let state = RaftState::new(HardState::default(), conf_state);
        Self { state, entries: [Entry::default()].into() }
    }

    fn append(&mut self, entries: Vec<Entry>) -> Result<()> {
        if let Some(first) = entries.first() {
            self.entries.truncate(self.position(first.index)?);
            self.entries.extend(entries);
        }
        Ok(())
    }

    fn set_hard_state(&mut self, hard_state: HardState) {
        self.state.hard_state = hard_state;
    }

    fn compact(&mut self, index: u64) -> Result<()> {
        self.entries.drain(..self.position(index)?);
        Ok(())
    }
}

impl Storage for UnlockedLog {
    fn initial_state(&self) -> Result<RaftState> {
        Ok(self.state.clone())
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        _: GetEntriesContext,
    ) -> Result<Vec<Entry>> {
        let range = self.position(low - 1)? + 1..self.position(high)?;
        let mut entries = self.entries.range(range).cloned().collect();
        raft_rs::util::limit_size(&mut entries, max_size.into());
        Ok(entries)
    }

    fn term(&self, index: u64) -> Result<u64> {
        Ok(self.entries.get(self.position(index)?).ok_or(StorageError::Unavailable)?.term)
    }

    fn first_index(&self) -> Result<u64> {
        Ok(self.entries[0].index + 1)
    }

    fn last_index(&self) -> Result<u64> {
        Ok(self.entries[0].index + self.entries.len() as u64 - 1)
    }

    /// No member falls behind far enough to need one. If one did, the check would fail.
    fn snapshot(&self, _: u64, _: u64) -> Result<Snapshot> {
        Err(StorageError::SnapshotTemporarilyUnavailable.into())
    }
}

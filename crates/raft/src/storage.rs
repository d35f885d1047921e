//! The interface through which Raft reads the stable part of the log, and an implementation in
//! memory.

use std::collections::{VecDeque, vec_deque};

use crate::config::NO_LIMIT;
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
    /// Raft has not passed the entry at this index to the application yet, or the application has
    /// not passed a configuration change up to it to `apply_conf_change`.
    #[error("requested index is not applied yet")]
    NotApplied,
    /// A snapshot was requested without a configuration, although that may have changed.
    #[error("the config has changed since the last snapshot; pass the result of apply_conf_change")]
    ConfStateMissing,
    /// A snapshot was requested with another configuration than the one at its index.
    #[error("the config is not the one at the snapshot's index; pass that of apply_conf_change")]
    ConfStateMismatch,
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

    /// Returns the index at which the configuration of [`initial_state`](Self::initial_state) was
    /// current, or `None` if the storage always saves it together with the applied index. Called
    /// once, at startup. By default, a configuration that equals the snapshot's has its index.
    fn conf_state_index(&self) -> Option<u64> {
        if self.last_index() == 0 {
            return Some(0);
        }
        let (_, conf_state) = self.initial_state().ok()?;
        let metadata = self.snapshot().ok()?.metadata;
        metadata.conf_state.is_equivalent(&conf_state).then_some(metadata.index)
    }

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

    /// Returns the newest snapshot, or the error `SnapshotTemporarilyUnavailable`. Some members
    /// [refuse a snapshot](crate#adding-a-member-after-a-compaction) from before they were added.
    /// A leader does not send one that is older than the last compacted entry.
    fn snapshot(&self) -> Result<Snapshot, StorageError>;

    /// Whether [`Storage::entries`] can return the entry at `index` now. A storage may keep applied
    /// entries only on a slow medium. A leader sends no entries to a follower that needs such an
    /// entry. The application sees that in the follower's [`Progress`](crate::tracker::Progress),
    /// loads the entry, and calls [`RawNode::resume_appends`](crate::RawNode::resume_appends).
    fn is_loaded(&self, _index: u64) -> bool {
        true
    }

    /// Returns the hard state that was stored last, if that is cheap. [`RawNode::advance`] then
    /// checks that a new term or vote is stored.
    ///
    /// [`RawNode::advance`]: crate::RawNode::advance
    fn stored_hard_state(&self) -> Option<HardState> {
        None
    }

    /// Raft calls this when it has passed the entries up to `index` to the application, and has got
    /// the configuration changes among them back. The storage should refuse a compaction or a
    /// snapshot beyond `index`.
    fn retain_after(&mut self, _index: u64) {}

    /// Raft calls this at startup and after each configuration change: `conf_state` holds from
    /// `index` on, until the next change or a snapshot from the leader. The storage should refuse
    /// to create a snapshot with another configuration. It need not persist anything.
    fn record_conf_state(&mut self, _index: u64, _conf_state: &ConfState) {}
}

/// Clones the longest prefix of `entries` that fits into `max_size` encoded bytes, but at least one
/// entry.
#[inline]
pub(crate) fn limit_size(entries: vec_deque::Iter<'_, Entry>, max_size: u64) -> Vec<Entry> {
    let mut count = entries.len();
    if count > 1 && max_size != NO_LIMIT {
        let mut size = 0u64;
        let excess = entries.clone().position(|entry| {
            size = size.saturating_add(entry.encoded_len() as u64);
            size > max_size
        });
        count = excess.unwrap_or(count).max(1);
    }
    entries.take(count).cloned().collect()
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
    /// The last index that the application can have applied; see [`Storage::retain_after`].
    applied_max: u64,
    /// The configurations with their first indexes, which ascend; see
    /// [`Storage::record_conf_state`]. Empty until a member starts with this storage.
    conf_states: Vec<(u64, ConfState)>,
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
            applied_max: u64::MAX,
            conf_states: Vec::new(),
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
        if !self.conf_states.is_empty() {
            self.conf_states =
                vec![(snapshot.metadata.index, snapshot.metadata.conf_state.clone())];
        }
        self.snapshot = snapshot;
        Ok(())
    }

    /// Creates a snapshot at the applied entry `index`. `conf_state` is the configuration at that
    /// index: the result of `apply_conf_change` for the last change up to it. It may be `None` if
    /// there is no such entry since the last snapshot.
    ///
    /// # Errors
    /// `SnapOutOfDate` unless `index` is after the current snapshot's, `ConfStateMissing` for a
    /// wrong `None`, `ConfStateMismatch` for a wrong configuration, and those of
    /// [`compact`](Self::compact). Until a member has started with this storage, it cannot know
    /// what is applied, and accepts any configuration that has voters.
    pub fn create_snapshot(
        &mut self,
        index: u64,
        conf_state: Option<ConfState>,
        data: bytes::Bytes,
    ) -> Result<&Snapshot, StorageError> {
        if index <= self.snapshot.metadata.index {
            return Err(StorageError::SnapOutOfDate);
        }
        let term = self.applied_term(index)?;
        if conf_state.is_none() && self.may_change_config(index) {
            return Err(StorageError::ConfStateMissing);
        }
        // DIFF(etcd): etcd stores any configuration, and the member then restarts with it.
        if conf_state.as_ref().is_some_and(|conf_state| !self.may_be_config(index, conf_state)) {
            return Err(StorageError::ConfStateMismatch);
        }
        self.snapshot.metadata.term = term;
        self.snapshot.metadata.index = index;
        if let Some(conf_state) = conf_state {
            self.snapshot.metadata.conf_state = conf_state;
        }
        self.snapshot.data = data;
        Ok(&self.snapshot)
    }

    /// Whether an entry after the snapshot and up to `index` may be a configuration change.
    fn may_change_config(&self, index: u64) -> bool {
        let compacted = self.dummy_entry.index;
        let Some(start) = self.snapshot.metadata.index.checked_sub(compacted) else { return true };
        let mut entries = self.entries.range(start as usize..(index - compacted) as usize);
        entries.any(|entry| entry.entry_type.is_conf_change())
    }

    /// Whether `conf_state` may be the configuration at the applied entry `index`.
    fn may_be_config(&self, index: u64, conf_state: &ConfState) -> bool {
        match self.conf_state_position(index) {
            Some(position) => self.conf_states[position].1.is_equivalent(conf_state),
            None => !conf_state.voters.is_empty(),
        }
    }

    /// Returns the position in `conf_states` of the configuration at `index`, if that is known.
    fn conf_state_position(&self, index: u64) -> Option<usize> {
        self.conf_states.iter().rposition(|(first, _)| *first <= index)
    }

    /// Returns the term of an entry that the application has applied.
    fn applied_term(&self, index: u64) -> Result<u64, StorageError> {
        let term = self.term(index)?;
        if index > self.applied_max { Err(StorageError::NotApplied) } else { Ok(term) }
    }

    /// Discards the entries up to and including `index`. A follower that needs them waits until
    /// there is a snapshot that covers them.
    ///
    /// # Errors
    /// `Compacted` if they are already gone, `Unavailable` if `index` is after the last entry, and
    /// `NotApplied` if Raft has yet to pass that entry to the application, or to get a
    /// configuration change up to it back through `apply_conf_change`.
    pub fn compact(&mut self, index: u64) -> Result<(), StorageError> {
        if index <= self.dummy_entry.index {
            return Err(StorageError::Compacted);
        }
        let term = self.applied_term(index)?;
        self.entries.drain(..(index - self.dummy_entry.index) as usize);
        self.dummy_entry = EntryId { term, index };
        self.conf_states.drain(..self.conf_state_position(index).unwrap_or(0));
        Ok(())
    }

    /// Appends consecutive entries. They replace stored entries with the same or a higher index;
    /// those that are already compacted are skipped. Panics if there is a gap between the last
    /// stored entry and the first new one.
    #[inline]
    pub fn append(&mut self, entries: &[Entry]) {
        if let Some(skipped) = self.truncate_for(entries) {
            self.entries.extend(entries[skipped..].iter().cloned());
        }
    }

    /// Like [`append`](Self::append), but moves the entries out of the vector, which is cheaper.
    #[inline]
    pub fn append_from(&mut self, entries: &mut Vec<Entry>) {
        if let Some(skipped) = self.truncate_for(entries) {
            self.entries.extend(entries.drain(skipped..));
        }
        entries.clear();
    }

    /// Removes the stored entries that `entries` replace. Returns how many of the latter are
    /// compacted already, or `None` if there is nothing to append.
    #[inline]
    fn truncate_for(&mut self, entries: &[Entry]) -> Option<usize> {
        let first = self.first_index();
        let skipped = entries.iter().position(|entry| entry.index >= first)?;
        let last = self.last_index();
        let first_new = entries[skipped].index;
        assert!(first_new <= last + 1, "missing log entry [last: {last}, append at: {first_new}]");
        self.entries.truncate((first_new - first) as usize);
        Some(skipped)
    }
}

impl Storage for MemoryStorage {
    fn initial_state(&self) -> Result<(HardState, ConfState), StorageError> {
        Ok((self.hard_state, self.snapshot.metadata.conf_state.clone()))
    }

    #[inline]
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
        Ok(limit_size(range, max_size))
    }

    #[inline]
    fn term(&self, index: u64) -> Result<u64, StorageError> {
        let dummy = self.dummy_entry;
        if index == dummy.index {
            return Ok(dummy.term);
        }
        let pos = index.checked_sub(dummy.index + 1).ok_or(StorageError::Compacted)?;
        self.entries.get(pos as usize).map(|entry| entry.term).ok_or(StorageError::Unavailable)
    }

    #[inline]
    fn first_index(&self) -> u64 {
        self.dummy_entry.index + 1
    }

    #[inline]
    fn last_index(&self) -> u64 {
        self.dummy_entry.index + self.entries.len() as u64
    }

    fn snapshot(&self) -> Result<Snapshot, StorageError> {
        Ok(self.snapshot.clone())
    }

    fn stored_hard_state(&self) -> Option<HardState> {
        Some(self.hard_state)
    }

    fn retain_after(&mut self, index: u64) {
        self.applied_max = index;
    }

    fn record_conf_state(&mut self, index: u64, conf_state: &ConfState) {
        // A restart repeats the later changes.
        self.conf_states.retain(|(first, _)| *first < index);
        self.conf_states.push((index, conf_state.clone()));
    }
}

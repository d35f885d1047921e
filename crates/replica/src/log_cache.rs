//! The Raft log storage. Only the tail of the log is cached in memory, up to a byte limit.
//!
//! For older entries the cache keeps only the terms, which change only at elections. When a
//! follower needs such entries, they are read from the WAL in chunks ([`Excerpt`]), one at a time
//! for each follower.

use std::collections::{BTreeMap, VecDeque};

use raft::{
    ConfState, Entry, EntryId, HardState, MemoryStorage, Snapshot, SnapshotMetadata, Storage,
    StorageError,
};
use wal::{Excerpt, Lookup};

use crate::TermStart;

/// Entries are evicted in groups of about the byte limit divided by this.
const EVICTION_GROUPS: usize = 8;
/// The minimum and maximum number of bytes that are read for a follower at once. Each chunk costs
/// it a round trip.
const EXCERPT_BYTES_MIN: usize = 1000;
const EXCERPT_BYTES_MAX: usize = 2 << 20;

/// The entries that Raft knows, and its hard state.
#[derive(Debug)]
pub(crate) struct LogCache {
    hard_state: HardState,
    snapshot: Snapshot,
    /// The entries that are in memory.
    in_memory: MemoryStorage,
    /// The entry before the first, and then the first committed entry of each later term.
    /// Invariant: not empty.
    term_starts: VecDeque<EntryId>,
    /// The committed entries in memory, oldest first.
    eviction_groups: VecDeque<EvictionGroup>,
    /// The sum over `eviction_groups`.
    bytes: usize,
    bytes_max: usize,
    committed: LogPosition,
    term_start: TermStart,
    /// What has been read for each follower; `None` while a lookup is in flight.
    wal_chunks: BTreeMap<u64, Option<Excerpt>>,
}

/// A committed entry, and the bytes of all that were committed up to it since startup.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct LogPosition {
    pub(crate) index: u64,
    pub(crate) bytes: u64,
}

#[derive(Clone, Copy, Debug)]
struct EvictionGroup {
    last_index: u64,
    bytes: usize,
}

impl LogCache {
    /// An empty log that keeps committed entries of at most `bytes_max` in memory once they are
    /// applied.
    pub(crate) fn new(bytes_max: usize) -> Self {
        Self {
            hard_state: HardState::default(),
            snapshot: Snapshot::default(),
            in_memory: MemoryStorage::new(),
            term_starts: [EntryId::default()].into(),
            eviction_groups: VecDeque::new(),
            bytes: 0,
            bytes_max,
            committed: LogPosition::default(),
            term_start: TermStart::default(),
            wal_chunks: BTreeMap::new(),
        }
    }

    /// The bytes of the committed entries in memory, including those that wait for apply.
    pub(crate) fn committed_bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn hard_state(&self) -> HardState {
        self.hard_state
    }

    pub(crate) fn set_hard_state(&mut self, hard_state: HardState) {
        self.hard_state = hard_state;
    }

    /// The index of the last snapshot.
    pub(crate) fn snapshot_index(&self) -> u64 {
        self.snapshot.metadata.index
    }

    pub(crate) fn term_start(&self) -> TermStart {
        self.term_start
    }

    /// Extends the log, or replaces its uncommitted end.
    pub(crate) fn append(&mut self, entries: &[Entry]) {
        let in_memory = &self.in_memory;
        self.term_start.follow(entries, |index| in_memory.term(index.checked_sub(1)?).ok());
        self.in_memory.append(entries);
    }

    /// Replaces the whole log by a snapshot.
    pub(crate) fn replace(&mut self, snapshot: Snapshot) -> Result<(), StorageError> {
        self.term_start = TermStart::default();
        self.in_memory.apply_snapshot(snapshot.clone())?;
        let index = snapshot.metadata.index;
        self.term_starts = [EntryId { term: self.in_memory.term(index)?, index }].into();
        self.eviction_groups.clear();
        self.bytes = 0;
        self.snapshot = snapshot;
        Ok(())
    }

    /// Records this member's own snapshot. Returns false if there is a newer one.
    pub(crate) fn set_snapshot(&mut self, snapshot: &Snapshot) -> bool {
        let is_newer = snapshot.metadata.index > self.snapshot.metadata.index;
        if is_newer {
            self.snapshot = snapshot.clone();
        }
        is_newer
    }

    /// Counts the next committed entries. They have been submitted to the WAL.
    pub(crate) fn commit(&mut self, entries: &[Entry]) {
        for entry in entries {
            if self.term_starts.back().is_some_and(|last| last.term != entry.term) {
                self.term_starts.push_back(entry.id());
            }
            let bytes = size_of::<Entry>() + entry.data.len();
            self.bytes += bytes;
            self.committed =
                LogPosition { index: entry.index, bytes: self.committed.bytes + bytes as u64 };
            match self.eviction_groups.back_mut() {
                Some(group) if group.bytes < self.bytes_max / EVICTION_GROUPS => {
                    *group = EvictionGroup { last_index: entry.index, bytes: group.bytes + bytes };
                }
                _ => {
                    self.eviction_groups.push_back(EvictionGroup { last_index: entry.index, bytes })
                }
            }
        }
    }

    /// The last entry that [`LogCache::commit`] has counted.
    pub(crate) fn committed(&self) -> LogPosition {
        self.committed
    }

    /// The index of the first entry that is not evicted.
    pub(crate) fn first_in_memory(&self) -> u64 {
        self.in_memory.first_index()
    }

    /// Evicts entries up to index `applied`, as far as the limit requires.
    pub(crate) fn evict(&mut self, applied: u64) {
        while self.bytes > self.bytes_max
            && let Some(&group) =
                self.eviction_groups.front().filter(|group| group.last_index <= applied)
        {
            self.eviction_groups.pop_front();
            self.bytes -= group.bytes;
            // This fails if a compaction has dropped them already.
            let _ = self.in_memory.compact(group.last_index);
        }
    }

    /// Forgets the entries up to `index`, which must be applied. A follower that needs them gets a
    /// snapshot.
    pub(crate) fn compact(&mut self, index: u64) {
        let Ok(term) = self.term(index) else { return };
        self.term_starts.retain(|first| first.index > index);
        self.term_starts.push_front(EntryId { term, index });
        // This fails if they were already evicted.
        let _ = self.in_memory.compact(index);
    }

    /// Whether some entries are only in the WAL.
    pub(crate) fn has_evicted(&self) -> bool {
        self.first_index() < self.in_memory.first_index()
    }

    /// Whether this entry is only in the WAL, or in a chunk read from it.
    pub(crate) fn is_evicted(&self, index: u64) -> bool {
        (self.first_index()..self.in_memory.first_index()).contains(&index)
    }

    /// Begins to read from `index` on for a follower, unless that is not needed or in flight.
    pub(crate) fn look_up(&mut self, follower: u64, index: u64) -> Option<Lookup> {
        if self.is_loaded(index) || matches!(self.wal_chunks.get(&follower), Some(None)) {
            return None;
        }
        let first = EntryId { term: self.term(index).ok()?, index };
        let next_term = self.term_starts.iter().find(|next| next.index > index);
        let first_in_memory = self.in_memory.first_index();
        let end = match next_term {
            Some(next) => next.index.min(first_in_memory),
            None => first_in_memory,
        };
        let bytes = self.bytes_max.clamp(EXCERPT_BYTES_MIN, EXCERPT_BYTES_MAX);
        let mut lookup = Lookup::new(first, end - 1, bytes);
        lookup.bookmark =
            self.wal_chunks.insert(follower, None).flatten().and_then(|excerpt| excerpt.bookmark);
        Some(lookup)
    }

    /// Keeps the result of a follower's lookup until its next one.
    pub(crate) fn load(&mut self, follower: u64, excerpt: Excerpt) {
        self.wal_chunks.insert(follower, Some(excerpt));
    }

    /// Drops the chunks that their followers no longer need.
    pub(crate) fn unload(&mut self, is_behind: impl Fn(u64) -> bool) {
        self.wal_chunks.retain(|follower, excerpt| excerpt.is_none() || is_behind(*follower));
    }

    /// The entries of an excerpt from `index` on.
    fn loaded_entries(&self, index: u64) -> Option<&[Entry]> {
        self.wal_chunks.values().flatten().find_map(|Excerpt { entries, .. }| {
            let position = index.checked_sub(entries.first()?.index)?;
            entries.get(usize::try_from(position).ok()?..).filter(|rest| !rest.is_empty())
        })
    }
}

impl Storage for LogCache {
    fn initial_state(&self) -> Result<(HardState, ConfState), StorageError> {
        Ok((self.hard_state, self.snapshot.metadata.conf_state.clone()))
    }

    /// The configuration is read from the backend, which commits it with the applied index.
    fn conf_state_index(&self) -> Option<u64> {
        None
    }

    fn entries(&self, lo: u64, hi: u64, max_size: u64) -> Result<Vec<Entry>, StorageError> {
        if !self.is_evicted(lo) {
            return self.in_memory.entries(lo, hi, max_size);
        }
        let mut size = 0;
        let fits = |entry: &&Entry| {
            size += entry.encoded_len() as u64;
            entry.index == lo || (entry.index < hi && size <= max_size)
        };
        let loaded = self.loaded_entries(lo).ok_or(StorageError::Unavailable)?;
        Ok(loaded.iter().take_while(fits).cloned().collect())
    }

    fn term(&self, index: u64) -> Result<u64, StorageError> {
        if index >= self.in_memory.first_index() {
            return self.in_memory.term(index);
        }
        let started_terms = self.term_starts.partition_point(|first| first.index <= index);
        started_terms
            .checked_sub(1)
            .map(|position| self.term_starts[position].term)
            .ok_or(StorageError::Compacted)
    }

    fn first_index(&self) -> u64 {
        self.term_starts[0].index + 1
    }

    fn last_index(&self) -> u64 {
        self.in_memory.last_index()
    }

    fn snapshot(&self) -> Result<Snapshot, StorageError> {
        // If a file could not be read, the log may begin after the snapshot. A later state is sent
        // in any case.
        let EntryId { term, index } = self.term_starts[0];
        let mut snapshot = self.snapshot.clone();
        if snapshot.metadata.index < index {
            snapshot.metadata = SnapshotMetadata { index, term, ..snapshot.metadata };
        }
        Ok(snapshot)
    }

    fn is_loaded(&self, index: u64) -> bool {
        !self.is_evicted(index) || self.loaded_entries(index).is_some()
    }
}

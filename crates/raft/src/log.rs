//! The Raft log: the stable part is in a [`Storage`], the rest in memory.

mod unstable;

use unstable::Unstable;

use std::fmt;

use crate::entry_id::EntryId;
use crate::logger::{Logger, log_line};
use crate::pb::{Entry, Snapshot};
use crate::storage::{Storage, StorageError, limit_size};

/// Why an index is outside the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OutOfLog {
    Compacted,
    Unavailable,
}

/// The Raft log of a member. Invariant: `applied <= applying <= committed <= last_index`.
#[derive(Debug)]
pub(crate) struct RaftLog<S> {
    pub(crate) storage: S,
    unstable: Unstable,
    /// Highest index known to be on a quorum's stable storage.
    pub(crate) committed: u64,
    /// Highest index passed to the application.
    pub(crate) applying: u64,
    /// Highest index applied.
    pub(crate) applied: u64,
    /// Limit on the encoded size of entries that are passed to the application but not applied.
    applying_size_max: u64,
    applying_size: u64,
    /// Whether no more entries are passed to the application until some are applied.
    applying_paused: bool,
    /// Committed entries up to this index are passed to the application before they are stable.
    pub(crate) unstable_apply_limit: u64,
}

impl<S: Storage> RaftLog<S> {
    pub(crate) fn new(storage: S, applying_size_max: u64) -> Self {
        let first = storage.first_index();
        let last = storage.last_index();
        assert!(
            first > 0 && first <= last + 1,
            "storage holds an impossible log [first: {first}, last: {last}]"
        );
        Self {
            storage,
            unstable: Unstable::new(last + 1),
            committed: first - 1,
            applying: first - 1,
            applied: first - 1,
            // 0 means one entry at a time, as it does for messages
            applying_size_max: applying_size_max.max(1),
            applying_size: 0,
            applying_paused: false,
            unstable_apply_limit: 0,
        }
    }

    // ---- indexes and terms ----

    pub(crate) fn first_index(&self) -> u64 {
        self.unstable.first_index().unwrap_or_else(|| self.storage.first_index())
    }

    pub(crate) fn last_index(&self) -> u64 {
        self.unstable.last_index().unwrap_or_else(|| self.storage.last_index())
    }

    /// The index before the first entry that is not stable.
    pub(crate) const fn before_unstable(&self) -> u64 {
        self.unstable.offset - 1
    }

    /// Returns the term of the entry at `index`; also works for the entry before the first.
    #[inline]
    pub(crate) fn term(&self, index: u64) -> Result<u64, OutOfLog> {
        if let Some(term) = self.unstable.term(index) {
            return Ok(term);
        }
        if index < self.first_index() - 1 {
            return Err(OutOfLog::Compacted);
        }
        if index > self.last_index() {
            return Err(OutOfLog::Unavailable);
        }
        match self.storage.term(index) {
            Ok(term) => Ok(term),
            Err(StorageError::Compacted) => Err(OutOfLog::Compacted),
            Err(StorageError::Unavailable) => Err(OutOfLog::Unavailable),
            Err(error) => panic!("storage failed to return the term at {index}: {error}"),
        }
    }

    /// Returns the term at `index`, or 0 outside the log; no entry has term 0.
    pub(crate) fn term_or_zero(&self, index: u64) -> u64 {
        self.term(index).unwrap_or(0)
    }

    pub(crate) fn last_entry_id(&self) -> EntryId {
        let index = self.last_index();
        match self.term(index) {
            Ok(term) => EntryId { term, index },
            Err(error) => {
                panic!("unexpected error when getting the last term at {index}: {error:?}")
            }
        }
    }

    #[inline]
    pub(crate) fn matches(&self, id: EntryId) -> bool {
        let term = self.term(id.index);
        if known_bugs::known_bug!("append-after-compacted-entry") && term.is_err() {
            return id.term == 0;
        }
        term == Ok(id.term)
    }

    /// Whether a log that ends with `remote` is at least as up-to-date as this one, which a voter
    /// demands of a candidate: thesis §3.6.1.
    pub(crate) fn is_up_to_date(&self, remote: EntryId) -> bool {
        let local = self.last_entry_id();
        remote.term > local.term || (remote.term == local.term && remote.index >= local.index)
    }

    /// Returns the highest position at or before `remote.index` where this log's term is at most
    /// `remote.term` or unknown. An unknown term is returned as 0.
    ///
    /// `remote` is a position in another log. Terms never decrease within a log, so the logs must
    /// differ wherever this one has a higher term. Leader and follower use this to skip a whole
    /// term after a rejected append, instead of one entry.
    pub(crate) fn find_conflict_by_term(&self, remote: EntryId) -> EntryId {
        for index in (1..=remote.index).rev() {
            match self.term(index) {
                Err(_) => return EntryId { term: 0, index },
                Ok(term) if term <= remote.term => return EntryId { term, index },
                Ok(_) => {}
            }
        }
        EntryId::default()
    }

    // ---- appending ----

    /// Appends the entries that a leader sent to follow `prev`; their indexes must be consecutive.
    /// Returns `None` if the log does not contain `prev`, else the index of the last entry sent.
    pub(crate) fn maybe_append(
        &mut self,
        prev: EntryId,
        mut entries: Vec<Entry>,
        committed: u64,
        logger: &mut Logger,
    ) -> Option<u64> {
        if !self.matches(prev) {
            return None;
        }
        let last_new_index = prev.index + entries.len() as u64;
        if let Some(pos) = self.find_conflict(&entries, logger) {
            let conflict_index = entries[pos].index;
            assert!(
                conflict_index > self.committed,
                "entry {conflict_index} conflict with committed entry [committed({})]",
                self.committed
            );
            if pos > 0 {
                entries.drain(..pos);
            }
            self.append(entries, conflict_index, logger);
        }
        self.commit_to(committed.min(last_new_index));
        Some(last_new_index)
    }

    /// Returns the position in `entries` of the first one that the log does not contain.
    fn find_conflict(&self, entries: &[Entry], logger: &mut Logger) -> Option<usize> {
        let is_in_log = |entry: &Entry| self.matches(entry.id());
        let pos = entries.iter().position(|entry| !is_in_log(entry))?;
        let Entry { term, index, .. } = entries[pos];
        if index <= self.last_index() {
            log_line!(
                logger,
                Info,
                "found conflict at index {index} [existing term: {}, conflicting term: {term}]",
                self.term_or_zero(index)
            );
        }
        Some(pos)
    }

    /// Appends entries at index `from`, replacing those from there on.
    pub(crate) fn append(
        &mut self,
        entries: impl IntoIterator<Item = Entry>,
        from: u64,
        logger: &mut Logger,
    ) {
        assert!(
            from > self.committed,
            "after({}) is out of range [committed({})]",
            from.saturating_sub(1),
            self.committed
        );
        self.unstable.truncate_and_append(entries, from, logger);
    }

    /// Replaces the log by a snapshot, whose index must be greater than the commit index.
    pub(crate) fn restore(&mut self, snapshot: Snapshot, logger: &mut Logger) {
        log_line!(
            logger,
            Info,
            "log [{self}] starts to restore snapshot [index: {}, term: {}]",
            snapshot.metadata.index,
            snapshot.metadata.term
        );
        self.committed = snapshot.metadata.index;
        self.unstable.restore(snapshot);
    }

    // ---- committing and applying ----

    pub(crate) fn commit_to(&mut self, index: u64) {
        if index > self.committed {
            let last = self.last_index();
            assert!(
                index <= last,
                "tocommit({index}) is out of range [lastIndex({last})]. Was the raft log corrupted, truncated, or lost?"
            );
            self.committed = index;
        }
    }

    /// Commits up to `id` if the log contains this entry. A leader passes its own term, because it
    /// commits only entries of its own term by counting replicas (thesis §3.6.2).
    pub(crate) fn maybe_commit(&mut self, id: EntryId) -> bool {
        // no leader has term 0, but the entry before the first may have it
        if id.term != 0 && id.index > self.committed && self.matches(id) {
            self.commit_to(id.index);
            return true;
        }
        false
    }

    /// Records that the entries up to `index` are applied; `size` is their encoded size.
    pub(crate) fn applied_to(&mut self, index: u64, size: u64) {
        assert!(
            index <= self.committed && index >= self.applied,
            "applied({index}) is out of range [prevApplied({}), committed({})]",
            self.applied,
            self.committed
        );
        self.applied = index;
        self.applying = self.applying.max(index);
        self.applying_size = self.applying_size.saturating_sub(size);
        self.applying_paused = self.applying_size >= self.applying_size_max;
    }

    /// Records that the entries up to `index` are passed to the application; `size` is their
    /// encoded size.
    pub(crate) fn accept_applying(&mut self, index: u64, size: u64, allow_unstable: bool) {
        assert!(
            index <= self.committed,
            "applying({index}) is out of range [prevApplying({}), committed({})]",
            self.applying,
            self.committed
        );
        self.applying = index;
        self.applying_size = self.applying_size.saturating_add(size);
        // If the limit left committed entries out, pause even though it is not quite reached.
        // Otherwise the next batch could be a single small entry.
        self.applying_paused = self.applying_size >= self.applying_size_max
            || index < self.appliable_index(allow_unstable);
    }

    fn appliable_index(&self, allow_unstable: bool) -> u64 {
        if allow_unstable {
            return self.committed;
        }
        self.committed.min(self.before_unstable().max(self.unstable_apply_limit))
    }

    pub(crate) fn has_next_committed_entries(&self, allow_unstable: bool) -> bool {
        !self.applying_paused
            && !self.has_next_or_in_progress_snapshot()
            && self.applying < self.appliable_index(allow_unstable)
    }

    /// Returns the committed entries to apply next. With `allow_unstable` they need not be on
    /// stable storage yet.
    #[inline]
    pub(crate) fn next_committed_entries(&self, allow_unstable: bool) -> Vec<Entry> {
        if !self.has_next_committed_entries(allow_unstable) {
            return Vec::new();
        }
        let size = self.applying_size_max - self.applying_size;
        let lo = self.applying + 1;
        let hi = self.appliable_index(allow_unstable) + 1;
        match self.slice(lo, hi, size) {
            Ok(entries) => entries,
            Err(error) => panic!("unexpected error when getting unapplied entries ({error:?})"),
        }
    }

    /// Returns the entries of `(after, last]` that change the configuration.
    pub(crate) fn conf_changes(&self, after: u64, last: u64) -> Vec<Entry> {
        let mut changes = Vec::new();
        let mut lo = after + 1;
        let hi = last + 1;
        // read in pages, so that a long backlog is never in memory as a whole
        while lo < hi {
            let entries = match self.slice(lo, hi, self.applying_size_max) {
                Ok(entries) => entries,
                Err(error) => {
                    panic!("error scanning unapplied entries [{lo}, {hi}): {error:?}")
                }
            };
            assert!(!entries.is_empty(), "got 0 entries in [{lo}, {hi})");
            lo += entries.len() as u64;
            changes.extend(entries.into_iter().filter(|entry| entry.entry_type.is_conf_change()));
        }
        changes
    }

    // ---- handing out for persistence ----

    pub(crate) fn has_next_unstable_entries(&self) -> bool {
        self.unstable.has_next_entries()
    }

    pub(crate) fn next_unstable_entries(&self) -> impl ExactSizeIterator<Item = &Entry> {
        self.unstable.next_entries()
    }

    pub(crate) fn has_next_or_in_progress_unstable_entries(&self) -> bool {
        self.unstable.has_entries()
    }

    pub(crate) const fn next_unstable_snapshot(&self) -> Option<&Snapshot> {
        self.unstable.next_snapshot()
    }

    pub(crate) const fn has_next_or_in_progress_snapshot(&self) -> bool {
        self.unstable.snapshot.is_some()
    }

    pub(crate) fn accept_unstable(&mut self) {
        self.unstable.accept_in_progress();
    }

    pub(crate) fn stable_to(&mut self, id: EntryId, logger: &mut Logger) {
        self.unstable.stable_to(id, logger);
    }

    pub(crate) fn stable_snapshot_to(&mut self, index: u64) {
        self.unstable.stable_snapshot_to(index);
    }

    // ---- reading ----

    /// Returns the snapshot to send to a follower that needs compacted entries.
    pub(crate) fn snapshot(&self) -> Result<Snapshot, StorageError> {
        match &self.unstable.snapshot {
            Some(snapshot) => Ok(snapshot.clone()),
            None => self.storage.snapshot(),
        }
    }

    /// Returns the entries from `index` on that fit into `max_size` encoded bytes, but at least one
    /// if there is any.
    #[inline]
    pub(crate) fn entries(&self, index: u64, max_size: u64) -> Result<Vec<Entry>, OutOfLog> {
        let last = self.last_index();
        if index > last {
            return Ok(Vec::new());
        }
        self.slice(index, last + 1, max_size)
    }

    /// Returns the entries of `[lo, hi)` that fit into `max_size` encoded bytes, but at least one.
    fn slice(&self, lo: u64, hi: u64, max_size: u64) -> Result<Vec<Entry>, OutOfLog> {
        assert!(lo <= hi, "invalid slice {lo} > {hi}");
        let first = self.first_index();
        let last = self.last_index();
        if lo < first {
            return Err(OutOfLog::Compacted);
        }
        assert!(hi <= last + 1, "slice[{lo},{hi}) out of bound [{first},{last}]");
        if lo == hi {
            return Ok(Vec::new());
        }
        let offset = self.unstable.offset;
        if lo >= offset {
            return Ok(limit_size(self.unstable.slice(lo, hi), max_size));
        }

        let stable_hi = hi.min(offset);
        let mut entries = match self.storage.entries(lo, stable_hi, max_size) {
            Ok(entries) => entries,
            Err(StorageError::Compacted) => return Err(OutOfLog::Compacted),
            Err(error) => panic!("entries[{lo}:{stable_hi}) is unavailable from storage: {error}"),
        };
        assert!(
            entries.first().is_some_and(|entry| entry.index == lo)
                && entries.len() as u64 <= stable_hi - lo,
            "storage returned the wrong entries for [{lo}, {stable_hi})"
        );
        if hi <= offset || (entries.len() as u64) < stable_hi - lo {
            return Ok(entries);
        }
        let mut size: u64 = entries.iter().map(|entry| entry.encoded_len() as u64).sum();
        for entry in self.unstable.slice(offset, hi) {
            size = size.saturating_add(entry.encoded_len() as u64);
            if size > max_size {
                break;
            }
            entries.push(entry.clone());
        }
        Ok(entries)
    }
}

impl<S> fmt::Display for RaftLog<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "committed={}, applied={}, applying={}, unstable.offset={}, unstable.offsetInProgress={}, len(unstable.Entries)={}",
            self.committed,
            self.applied,
            self.applying,
            self.unstable.offset,
            self.unstable.offset_in_progress(),
            self.unstable.len()
        )
    }
}

#[cfg(test)]
mod tests;

//! The part of the log that is not yet known to be on stable storage.

use std::collections::{VecDeque, vec_deque};

use crate::entry_id::EntryId;
use crate::logger::{Logger, log_line};
use crate::pb::{Entry, Snapshot};

/// Entries and a snapshot that wait to be passed to the application in a `Ready`, or for the
/// acknowledgement of their write.
///
/// `offset` may be at or below the storage's last index. The next write then replaces the storage's
/// entries from there on.
#[derive(Debug)]
pub(crate) struct Unstable {
    /// A snapshot received from the leader. Invariant: `entries` start right after it.
    pub(crate) snapshot: Option<Snapshot>,
    snapshot_in_progress: bool,
    /// Invariant: `entries[i].index == offset + i`.
    entries: VecDeque<Entry>,
    pub(crate) offset: u64,
    /// Entries below this index have been passed to the application for writing. Invariant: at
    /// least `offset`, at most one after the last entry.
    offset_in_progress: u64,
}

impl Unstable {
    pub(crate) const fn new(offset: u64) -> Self {
        Self {
            snapshot: None,
            snapshot_in_progress: false,
            entries: VecDeque::new(),
            offset,
            offset_in_progress: offset,
        }
    }

    #[inline]
    pub(crate) fn first_index(&self) -> Option<u64> {
        self.snapshot.as_ref().map(|snapshot| snapshot.metadata.index + 1)
    }

    #[inline]
    pub(crate) fn last_index(&self) -> Option<u64> {
        if self.entries.is_empty() {
            self.snapshot.as_ref().map(|snapshot| snapshot.metadata.index)
        } else {
            Some(self.offset + self.entries.len() as u64 - 1)
        }
    }

    #[inline]
    pub(crate) fn term(&self, index: u64) -> Option<u64> {
        if let Some(pos) = index.checked_sub(self.offset) {
            return self.entries.get(usize::try_from(pos).ok()?).map(|entry| entry.term);
        }
        let metadata = &self.snapshot.as_ref()?.metadata;
        if metadata.index == index { Some(metadata.term) } else { None }
    }

    #[inline]
    pub(crate) fn has_entries(&self) -> bool {
        !self.entries.is_empty()
    }

    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(crate) const fn offset_in_progress(&self) -> u64 {
        self.offset_in_progress
    }

    fn in_progress_count(&self) -> usize {
        (self.offset_in_progress - self.offset) as usize
    }

    #[inline]
    pub(crate) fn has_next_entries(&self) -> bool {
        self.entries.len() > self.in_progress_count()
    }

    /// Returns the entries that have not been passed to the application yet.
    #[inline]
    pub(crate) fn next_entries(&self) -> impl ExactSizeIterator<Item = &Entry> {
        self.entries.range(self.in_progress_count()..)
    }

    /// Returns the snapshot if it has not been passed to the application yet.
    pub(crate) const fn next_snapshot(&self) -> Option<&Snapshot> {
        if self.snapshot_in_progress { None } else { self.snapshot.as_ref() }
    }

    /// Marks all entries and the snapshot as passed to the application.
    #[inline]
    pub(crate) fn accept_in_progress(&mut self) {
        self.offset_in_progress = self.offset + self.entries.len() as u64;
        self.snapshot_in_progress = self.snapshot.is_some();
    }

    /// Removes the entries up to `id`, which are now on stable storage. The caller guarantees that
    /// no pending write can overwrite them, see `RawNode::storage_append_resp`. Does nothing if the
    /// entry `id` is no longer in the unstable log.
    pub(crate) fn stable_to(&mut self, id: EntryId, logger: &mut Logger) {
        let EntryId { term, index } = id;
        let Some(local_term) = self.term(index) else {
            log_line!(logger, Info, "entry at index {index} missing from unstable log; ignoring");
            return;
        };
        if index < self.offset {
            log_line!(logger, Info, "entry at index {index} matched unstable snapshot; ignoring");
            return;
        }
        if local_term != term {
            log_line!(
                logger,
                Info,
                "entry at (index,term)=({index},{term}) mismatched with entry at ({index},{local_term}) in unstable log; ignoring"
            );
            return;
        }
        self.entries.drain(..(index + 1 - self.offset) as usize);
        self.offset = index + 1;
        self.offset_in_progress = self.offset_in_progress.max(self.offset);
        self.release_memory();
    }

    /// Frees memory after a burst of entries, but keeps enough capacity that a steady load does not
    /// allocate.
    fn release_memory(&mut self) {
        const RETAINED_CAPACITY: usize = 1024;
        if self.entries.capacity() > RETAINED_CAPACITY
            && self.entries.len() < self.entries.capacity() / 4
        {
            self.entries.shrink_to(RETAINED_CAPACITY.max(self.entries.len() * 2));
        }
    }

    pub(crate) fn stable_snapshot_to(&mut self, index: u64) {
        if known_bugs::known_bug!("stale-snapshot-ack") && self.snapshot.is_some() {
            self.snapshot = None;
            self.snapshot_in_progress = false;
        }
        if self.snapshot.as_ref().is_some_and(|snapshot| snapshot.metadata.index == index) {
            self.snapshot = None;
            self.snapshot_in_progress = false;
        }
    }

    pub(crate) fn restore(&mut self, snapshot: Snapshot) {
        self.offset = snapshot.metadata.index + 1;
        self.offset_in_progress = self.offset;
        self.entries.clear();
        self.snapshot = Some(snapshot);
        self.snapshot_in_progress = false;
    }

    /// Appends entries, replacing those from index `from` on.
    pub(crate) fn truncate_and_append(
        &mut self,
        entries: impl IntoIterator<Item = Entry>,
        from: u64,
        logger: &mut Logger,
    ) {
        if from == self.offset + self.entries.len() as u64 {
            // the usual case: nothing to replace
        } else if from <= self.offset {
            log_line!(logger, Info, "replace the unstable entries from index {from}");
            self.entries.clear();
            self.offset = from;
            self.offset_in_progress = from;
        } else {
            log_line!(logger, Info, "truncate the unstable entries before index {from}");
            self.entries.truncate((from - self.offset) as usize);
            // the new entries have not been passed to the application, even if those that they
            // replace were
            self.offset_in_progress = self.offset_in_progress.min(from);
        }
        self.entries.extend(entries);
    }

    /// Returns the entries of `[lo, hi)`, all of which must be in the unstable log.
    #[inline]
    pub(crate) fn slice(&self, lo: u64, hi: u64) -> vec_deque::Iter<'_, Entry> {
        let upper = self.offset + self.entries.len() as u64;
        assert!(lo <= hi, "invalid unstable.slice {lo} > {hi}");
        assert!(
            lo >= self.offset && hi <= upper,
            "unstable.slice[{lo},{hi}) out of bound [{},{upper}]",
            self.offset
        );
        self.entries.range((lo - self.offset) as usize..(hi - self.offset) as usize)
    }
}

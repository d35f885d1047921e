//! Incremental deletion of large ranges. The revision is assigned immediately, and the tombstones
//! are written in steps.
//!
//! From the start, the index hides the keys from reads at that revision or later. Other
//! transactions may run between the steps if they change none of these keys ([`Store::is_doomed`]).
//! The result is that of [`WriteTxn::delete_range`].
//!
//! Until the last step the backend lacks records of the revision. So the caller must not commit,
//! must not compact, and must buffer the events of later revisions. The hub and the hash look at
//! `Shared::unfinished_revision` themselves.

use std::collections::BTreeSet;

use backend::{Backend, Bucket};

use crate::index::{Cursor, Keys, PendingDeletion, Span};
use crate::rev::LATEST_REVISION;
use crate::shared::Shared;
use crate::{DeleteRange, Event, EventBatch, Reader, Store, WriteTxn};

/// A deletion in progress. A store has at most one.
#[derive(Debug)]
pub struct Deletion {
    revision: i64,
    keys: usize,
    /// `None` if the keys are a set.
    range: Option<RangeProgress>,
    want_prev: bool,
    prev_kv: bool,
    events: Vec<Event>,
    /// The size of its records so far.
    written_bytes: usize,
    is_done: bool,
}

/// A range that is being deleted, and the position in it.
#[derive(Debug)]
struct RangeProgress {
    key: Vec<u8>,
    range_end: Vec<u8>,
    cursor: Cursor,
}

impl Store {
    /// The number of keys that exist in a range. Call it only while no deletion of these keys is in
    /// progress, or it visits them all.
    #[must_use]
    pub fn count(&self, key: &[u8], range_end: &[u8]) -> usize {
        let index = self.reader.shared.index.read();
        Span::new(key, range_end).map_or(0, |span| {
            index.count(&span, &mut Cursor::default(), LATEST_REVISION, usize::MAX)
        })
    }

    /// Whether a change of a key or a range must wait for the end of the deletion in progress.
    #[must_use]
    pub fn is_doomed(&self, key: &[u8], range_end: &[u8]) -> bool {
        let index = self.reader.shared.index.read();
        Span::new(key, range_end).is_some_and(|span| index.overlaps_pending_deletion(&span))
    }

    /// Begins to delete a range at the next revision. For the flags, see [`Store::begin`] and
    /// [`WriteTxn::delete_range`].
    ///
    /// # Panics
    /// If the range has no keys, or another deletion is in progress.
    pub fn begin_range_deletion(
        &mut self,
        backend: &mut Backend,
        want_prev: bool,
        (key, range_end): (&[u8], &[u8]),
        prev_kv: bool,
    ) -> Deletion {
        let count = self.count(key, range_end);
        let keys = Keys::Range(key.into(), range_end.into());
        let range = Some(RangeProgress {
            key: key.into(),
            range_end: range_end.into(),
            cursor: Cursor::default(),
        });
        Deletion { range, prev_kv, ..self.mark_for_deletion(backend, want_prev, keys, count) }
    }

    /// Begins to delete these keys at the next revision. They must exist.
    ///
    /// # Panics
    /// If there are none, or another deletion is in progress.
    pub fn begin_set_deletion(
        &mut self,
        backend: &mut Backend,
        want_prev: bool,
        keys: BTreeSet<Box<[u8]>>,
    ) -> Deletion {
        let count = keys.len();
        self.mark_for_deletion(backend, want_prev, Keys::Set(keys), count)
    }

    fn mark_for_deletion(
        &mut self,
        backend: &mut Backend,
        want_prev: bool,
        keys: Keys,
        key_count: usize,
    ) -> Deletion {
        assert!(key_count > 0, "a revision has changes");
        let shared = &self.reader.shared;
        let revision = self.revision() + 1;
        let previous = shared.index.write().pending_deletion.replace(PendingDeletion {
            revision,
            keys,
            remaining: key_count,
        });
        assert!(previous.is_none(), "one deletion at a time");
        shared.set_current_rev(revision);
        backend.write().reserve(Bucket::Key, key_count);
        let events = Vec::with_capacity(key_count);
        Deletion {
            revision,
            keys: key_count,
            range: None,
            want_prev,
            prev_kv: false,
            events,
            written_bytes: 0,
            is_done: false,
        }
    }
}

impl Deletion {
    /// The revision at which the keys are deleted.
    #[must_use]
    pub fn revision(&self) -> i64 {
        self.revision
    }

    /// The number of keys that it deletes in all.
    #[must_use]
    pub fn keys(&self) -> usize {
        self.keys
    }

    /// Looks at the next `keys_max` keys, and returns those that it has deleted.
    ///
    /// # Errors
    /// As [`WriteTxn::put`].
    pub fn step(
        &mut self,
        store: &mut Store,
        backend: &mut Backend,
        mut keys_max: usize,
    ) -> Result<DeleteRange, crate::Error> {
        let events = std::mem::take(&mut self.events);
        let bytes_before = backend.unwritten_bytes();
        let mut txn =
            WriteTxn::resume(&store.reader, backend, self.want_prev, self.revision, events);
        let mut deleted = DeleteRange::default();
        let mut result = Ok(());
        let mut tombstones = Vec::new();
        while keys_max > 0 && !self.is_done && result.is_ok() {
            let chunk_len = keys_max.min(knobs::KEYS_PER_LOCK.get());
            keys_max -= chunk_len;
            result = txn.delete_chunk(
                &mut tombstones,
                self.prev_kv,
                &mut deleted,
                |index, rev, on_deleted| {
                    self.is_done = match &mut self.range {
                        Some(RangeProgress { key, range_end, cursor }) => {
                            let span = Span::new(key, range_end).expect("the range has keys");
                            index.delete_pending_range(&span, cursor, rev, chunk_len, on_deleted);
                            cursor.is_done()
                        }
                        None => index.delete_pending_set(rev, chunk_len, on_deleted),
                    };
                },
            );
        }
        self.events = txn.suspend();
        self.written_bytes += backend.unwritten_bytes() - bytes_before;
        backend.set_unfinished_bytes(if self.is_done { 0 } else { self.written_bytes });
        result.map(|()| deleted)
    }

    /// Whether all tombstones are written.
    #[must_use]
    pub fn is_done(&self) -> bool {
        self.is_done
    }

    /// Ends the deletion, and returns its events.
    ///
    /// # Panics
    /// Unless it [is done](Deletion::is_done).
    #[must_use]
    pub fn finish(self, store: &mut Store) -> EventBatch {
        assert!(self.is_done && !self.events.is_empty(), "the deletion has written its revision");
        store.reader.shared.index.write().pending_deletion = None;
        EventBatch {
            revision: self.revision,
            events: self.events.into(),
            with_prev: self.want_prev,
        }
    }
}

impl Shared {
    /// The revision of the deletion in progress. Ranges see all of it, but the backend lacks some
    /// of its records.
    pub(crate) fn unfinished_revision(&self) -> Option<i64> {
        self.index
            .read()
            .pending_deletion
            .as_ref()
            .map(|pending_deletion| pending_deletion.revision)
    }
}

impl Reader {
    /// The revision up to which the backend has all records.
    pub(crate) fn written_revision(&self) -> i64 {
        // The order matters: a deletion is registered in the index before its revision becomes
        // current.
        let current = self.current_revision();
        self.shared.unfinished_revision().map_or(current, |unfinished| current.min(unfinished - 1))
    }
}

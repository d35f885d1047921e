//! Write transactions.

use std::ops::{ControlFlow, Range};

use api::key_value::KeyValueRef;
use api::wire::Encode;
use backend::{Backend, Bucket, Record};
use bytes::Bytes;

use crate::digests::Entry;
use crate::index::{Cursor, Index, KeyState, Span};
use crate::rev::LATEST_REVISION;
use crate::view::View;
use crate::{Error, Event, EventBatch, EventKind, RangeArgs, RangeResult, Reader, Rev};

/// A write transaction. All its changes get the same main revision. There is no rollback: a
/// transaction with changes must be finished, and dropping it instead panics.
#[derive(Debug)]
pub struct WriteTxn<'a> {
    reader: &'a Reader,
    backend: &'a mut Backend,
    want_prev: bool,
    /// The revision before this transaction.
    base_revision: i64,
    events: Vec<Event>,
    /// The `KeyValue`s of the keys that are being deleted. It is a field so that its memory is
    /// reused.
    encoded_kvs: Vec<u8>,
}

/// The state of a key before a put.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Put {
    /// The lease that the key had; 0 if it had none or did not exist.
    pub prev_lease: i64,
    /// The previous key-value pair, if requested.
    pub prev_kv: Option<Bytes>,
}

/// The keys that a delete removed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DeleteRange {
    /// The number of deleted keys.
    pub count: usize,
    /// Those that had a lease, with that lease, in key order.
    pub leased: Vec<(Bytes, i64)>,
    /// The deleted records in key order, if requested.
    pub prev_kvs: Vec<Bytes>,
}

/// A key that is deleted in the index, but whose tombstone is not yet written to the backend.
pub(crate) struct Tombstone {
    rev: Rev,
    /// Its last state.
    last_state: KeyState,
    /// Where the key and the `KeyValue` of its event are in the buffer of their chunk.
    key: Range<usize>,
    kv: Range<usize>,
    prev_kv: Option<Bytes>,
}

/// The metadata of a key that the index holds, without the record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyMeta {
    /// The revision that created the key.
    pub create_revision: i64,
    /// The revision of its last change.
    pub mod_revision: i64,
    /// The number of puts since the key was created.
    pub version: i64,
}

impl<'a> WriteTxn<'a> {
    pub(crate) fn new(reader: &'a Reader, backend: &'a mut Backend, want_prev: bool) -> Self {
        let base_revision = reader.current_revision();
        Self {
            reader,
            backend,
            want_prev,
            base_revision,
            events: Vec::new(),
            encoded_kvs: Vec::new(),
        }
    }

    /// Continues the revision of a [`Deletion`](crate::Deletion), which has these events so far. It
    /// must be suspended again.
    pub(crate) fn resume(
        reader: &'a Reader,
        backend: &'a mut Backend,
        want_prev: bool,
        revision: i64,
        events: Vec<Event>,
    ) -> Self {
        Self {
            reader,
            backend,
            want_prev,
            base_revision: revision - 1,
            events,
            encoded_kvs: Vec::new(),
        }
    }

    pub(crate) fn suspend(mut self) -> Vec<Event> {
        std::mem::take(&mut self.events)
    }

    /// The revision that reads in this transaction see: its own if it has changes, else the current
    /// one.
    #[must_use]
    pub fn revision(&self) -> i64 {
        self.base_revision + i64::from(!self.events.is_empty())
    }

    /// Sets a key. `prev_kv` says whether to return the previous key-value pair.
    ///
    /// # Errors
    /// If the backend fails while the previous key-value pair is read; the caller stops the
    /// process.
    pub fn put(
        &mut self,
        key: &[u8],
        value: &[u8],
        lease: i64,
        prev_kv: bool,
    ) -> Result<Put, Error> {
        let rev = self.next_rev();
        let insert = || self.reader.shared.index.write().put(key, rev, lease);
        let quotas = &self.reader.shared.quotas;
        let prev_state =
            if quotas.has_rules() { quotas.on_put(key, value, rev, insert) } else { insert() };
        let prev = match &prev_state {
            Some(prev_state) if prev_kv || self.want_prev => {
                Some(self.view().record(prev_state.modified)?)
            }
            _ => None,
        };
        let prev_lease = prev_state.as_ref().map_or(0, KeyState::replaced_lease);
        let kv = KeyValueRef {
            key,
            create_revision: prev_state.map_or(rev.main, |prev_state| prev_state.created),
            mod_revision: rev.main,
            version: prev_state.map_or(1, |prev_state| prev_state.version.saturating_add(1)),
            value,
            lease,
        };
        let kv = Bytes::from(kv.encode_to_vec());
        let record_key = rev.to_key();
        self.reader.shared.digests.lock().insert(Entry::new((rev, false), &record_key, &kv));
        self.backend.put(Bucket::Key, &record_key, kv.clone());
        let requested_prev_kv = if prev_kv { prev.clone() } else { None };
        self.events.push(Event { kind: EventKind::Put, kv, prev_kv: prev });
        Ok(Put { prev_lease, prev_kv: requested_prev_kv })
    }

    /// Deletes a key or a range (see [`RangeArgs::range_end`]). `prev_kv` says whether to return
    /// the deleted records.
    ///
    /// # Errors
    /// As [`WriteTxn::put`].
    pub fn delete_range(
        &mut self,
        key: &[u8],
        range_end: &[u8],
        prev_kv: bool,
    ) -> Result<DeleteRange, Error> {
        let mut deleted = DeleteRange::default();
        let Some(span) = Span::new(key, range_end) else {
            return Ok(deleted);
        };
        let mut cursor = Cursor::default();
        let mut tombstones = Vec::new();
        while !cursor.is_done() {
            let is_first = deleted.count == 0;
            self.delete_chunk(&mut tombstones, prev_kv, &mut deleted, |index, rev, on_deleted| {
                assert!(!index.overlaps_pending_deletion(&span), "the keys are not doomed");
                index.delete(&span, &mut cursor, rev, knobs::KEYS_PER_LOCK.get(), on_deleted);
            })?;
            if is_first && !cursor.is_done() {
                self.reserve(&span, cursor.clone());
            }
        }
        Ok(deleted)
    }

    /// Lets `delete` remove some keys from the index, from the given revision on, and writes their
    /// records and events. `tombstones` is empty before and after; the caller keeps it so that its
    /// memory is reused.
    pub(crate) fn delete_chunk(
        &mut self,
        tombstones: &mut Vec<Tombstone>,
        prev_kv: bool,
        deleted: &mut DeleteRange,
        delete: impl FnOnce(&mut Index, Rev, &mut dyn FnMut(&[u8], KeyState, Rev)),
    ) -> Result<(), Error> {
        self.encoded_kvs.clear();
        let first = self.next_rev();
        let encoded_kvs = &mut self.encoded_kvs;
        delete(&mut self.reader.shared.index.write(), first, &mut |key, state, rev| {
            let start = encoded_kvs.len();
            KeyValueRef::deleted(key, rev.main).encode(encoded_kvs);
            let record_end = start + KeyValueRef::tombstone(key).encoded_len();
            let key = record_end - key.len()..record_end;
            let kv = start..encoded_kvs.len();
            tombstones.push(Tombstone { rev, last_state: state, key, kv, prev_kv: None });
        });
        let quotas = &self.reader.shared.quotas;
        if quotas.has_rules() {
            let records = tombstones.iter().map(|tombstone| {
                (&self.encoded_kvs[tombstone.key.clone()], tombstone.last_state.modified)
            });
            quotas.on_delete(records);
        }
        if prev_kv || self.want_prev {
            self.fetch_prev(tombstones)?;
        }
        self.write_deletes(tombstones, prev_kv, deleted);
        Ok(())
    }

    /// Reads a range, including the changes of this transaction.
    ///
    /// # Errors
    /// As [`Reader::range`].
    pub fn range(
        &self,
        args: &RangeArgs<'_>,
        mut sink: impl FnMut(Record<'_>),
    ) -> Result<RangeResult, Error> {
        self.view().range(args, &mut sink)
    }

    /// See [`Reader::is_short`].
    #[must_use]
    pub fn is_short(&self, args: &RangeArgs<'_>) -> bool {
        self.view().is_short(args)
    }

    /// Reads one record, including the changes of this transaction.
    ///
    /// # Errors
    /// If the backend fails.
    pub fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Error> {
        self.view().record_at(key, LATEST_REVISION)
    }

    /// The metadata of a key, including the changes of this transaction. Reads only the index, no
    /// record.
    #[must_use]
    pub fn meta(&self, key: &[u8]) -> Option<KeyMeta> {
        let state = self.reader.shared.index.read().get(key, LATEST_REVISION)?;
        Some(KeyMeta {
            create_revision: state.created,
            mod_revision: state.modified.main,
            version: state.version,
        })
    }

    /// Makes the changes visible. A transaction without changes returns `None`, and the revision
    /// stays.
    #[must_use]
    pub fn finish(mut self) -> Option<EventBatch> {
        let events = std::mem::take(&mut self.events);
        if events.is_empty() {
            return None;
        }
        let revision = self.base_revision + 1;
        self.reader.shared.set_current_rev(revision);
        Some(EventBatch { revision, events: events.into(), with_prev: self.want_prev })
    }

    fn next_rev(&self) -> Rev {
        Rev { main: self.base_revision + 1, sub: sub_revision(self.events.len()) }
    }

    fn view(&self) -> View<'_> {
        View {
            shared: &self.reader.shared,
            backend: &self.reader.backend,
            current_rev: self.revision(),
            compact_rev: self.reader.compact_revision(),
            is_cancelled: None,
        }
    }

    /// Reserves capacity for the deletion of the rest of `span`. Growing step by step would take as
    /// long as the deletion itself.
    fn reserve(&mut self, span: &Span<'_>, mut cursor: Cursor) {
        let key_count =
            self.reader.shared.index.read().count(span, &mut cursor, LATEST_REVISION, usize::MAX);
        self.events.reserve(key_count);
        self.backend.write().reserve(Bucket::Key, key_count);
    }

    /// Reads the previous key-value pairs.
    fn fetch_prev(&self, tombstones: &mut [Tombstone]) -> Result<(), Error> {
        let keys: Vec<_> = tombstones
            .iter()
            .map(|tombstone| (Bucket::Key, tombstone.last_state.modified.to_key()))
            .collect();
        if keys.is_empty() {
            return Ok(());
        }
        self.reader.backend.get_many(&keys, |index, record| {
            tombstones[index].prev_kv = record.map(|record| record.to_owned());
            ControlFlow::Continue(())
        })?;
        let are_all_found = tombstones.iter().all(|tombstone| tombstone.prev_kv.is_some());
        assert!(are_all_found, "a key of the index has no row in the backend");
        Ok(())
    }

    /// Turns `tombstones` into records and events.
    fn write_deletes(
        &mut self,
        tombstones: &mut Vec<Tombstone>,
        wants_prev_kvs: bool,
        deleted: &mut DeleteRange,
    ) {
        // The events and the records of a chunk share one buffer, which has no spare capacity.
        let encoded_kvs = Bytes::copy_from_slice(&self.encoded_kvs);
        let mut digests = self.reader.shared.digests.lock();
        let mut writer = self.backend.write();
        deleted.count += tombstones.len();
        for Tombstone { rev, last_state: state, key, kv, prev_kv } in tombstones.drain(..) {
            // The stored tombstone is the event's `KeyValue` without the revision, which follows
            // the key.
            let record = encoded_kvs.slice(kv.start..key.end);
            let record_key = rev.to_tombstone_key();
            digests.insert(Entry::new((rev, true), &record_key, &record));
            writer.put_ascending(Bucket::Key, &record_key, record);
            let lease = state.replaced_lease();
            if lease != 0 {
                deleted.leased.push((encoded_kvs.slice(key), lease));
            }
            if wants_prev_kvs {
                deleted.prev_kvs.extend(prev_kv.clone());
            }
            let prev_kv = if self.want_prev { prev_kv } else { None };
            self.events.push(Event { kind: EventKind::Delete, kv: encoded_kvs.slice(kv), prev_kv });
        }
    }
}

impl Drop for WriteTxn<'_> {
    fn drop(&mut self) {
        let is_unfinished = !self.events.is_empty() && !std::thread::panicking();
        assert!(!is_unfinished, "a transaction with changes was not finished");
    }
}

fn sub_revision(len: usize) -> i64 {
    i64::try_from(len).expect("a vector is shorter than 2^63")
}

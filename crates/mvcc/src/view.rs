//! Executes range requests: finds the revisions in the key index, then reads their records from the
//! backend.

use std::ops::ControlFlow;

use api::key_value::KeyValueRef;
use api::wire::Encode;
use backend::{Bucket, Record};
use bytes::Bytes;

use crate::index::{Cursor, KeyState, Span};
use crate::range::{RangeArgs, RangeChunk, RangeResult, SortTarget};
use crate::record::{decode, encode_index_kv, index_kv, missing_record, rev_of};
use crate::rev::REV_KEY_BYTES;
use crate::shared::Shared;
use crate::sort::Sorter;
use crate::{Error, Rev};

/// What a read sees: the shared index and the backend, at one revision.
#[derive(Clone, Copy)]
pub(crate) struct View<'a> {
    pub(crate) shared: &'a Shared,
    pub(crate) backend: &'a backend::Reader,
    /// The current revision.
    pub(crate) current_rev: i64,
    /// The lowest revision that can be read. It was loaded after the read had begun, so no
    /// compaction removes that revision.
    pub(crate) compact_rev: i64,
    /// Returns whether the range was cancelled. It is never called while a lock is held.
    pub(crate) is_cancelled: Option<&'a dyn Fn() -> bool>,
}

impl View<'_> {
    /// The revision to read at, and the keys; `None` if the range is empty.
    fn resolve<'a>(&self, args: &RangeArgs<'a>) -> Result<(i64, Option<Span<'a>>), Error> {
        let at_rev = args.revision_at(self.current_rev, self.compact_rev)?;
        Ok((at_rev, Span::new(args.key, args.range_end)))
    }

    /// Whether a range has few keys to count, and few records to read. A range that fails also
    /// counts as short.
    pub(crate) fn is_short(&self, args: &RangeArgs<'_>) -> bool {
        self.is_short_within(args, &mut knobs::SHORT_RANGE_KEYS_MAX.get())
    }

    /// Like [`View::is_short`], for ranges that share `keys_left`.
    pub(crate) fn is_short_within(&self, args: &RangeArgs<'_>, keys_left: &mut usize) -> bool {
        let Ok((at_rev, Some(span))) = self.resolve(args) else { return true };
        if span.single().is_some() {
            return true;
        }
        let mut cursor = Cursor::default();
        let mut key_count = 0;
        let index = &self.shared.index;
        index.read().walk(&span, &mut cursor, at_rev, *keys_left, |_, _| key_count += 1);
        *keys_left -= cursor.visited_keys();
        let record_count = if args.sort_target == SortTarget::Value {
            key_count
        } else {
            args.limit().min(key_count)
        };
        let reads_no_records =
            args.count_only || (args.is_from_index() && at_rev == self.current_rev);
        cursor.is_done()
            && (reads_no_records || record_count <= knobs::SHORT_RANGE_RECORDS_MAX.get())
    }

    /// How many keys a range looks at in the index; see [`Pinned::visited_keys`].
    ///
    /// [`Pinned::visited_keys`]: crate::Pinned::visited_keys
    pub(crate) fn visited_keys(
        &self,
        args: &RangeArgs<'_>,
        keys_max: usize,
    ) -> Result<usize, Error> {
        let (at_rev, Some(span)) = self.resolve(args)? else { return Ok(0) };
        if span.single().is_some() {
            return Ok(1);
        }
        let mut cursor = if args.in_key_order() { Cursor::default() } else { Cursor::backward() };
        let mut wanted = args.walked_keys_max();
        let keys_per_lock = knobs::KEYS_PER_LOCK.get();
        while !cursor.is_done() && cursor.visited_keys() <= keys_max && !self.is_cancelled() {
            let index = self.shared.index.read();
            if wanted == 0 {
                index.count(&span, &mut cursor, at_rev, keys_per_lock);
                continue;
            }
            // The steps grow, so that a small limit does not make a run of deleted keys slow.
            let step = keys_per_lock.min(wanted.max(cursor.visited_keys()));
            index.walk(&span, &mut cursor, at_rev, step, |_, _| wanted = wanted.saturating_sub(1));
        }
        Ok(cursor.visited_keys())
    }

    /// Reads a range and passes each record to `sink`.
    pub(crate) fn range(
        &self,
        args: &RangeArgs<'_>,
        sink: &mut dyn FnMut(Record<'_>),
    ) -> Result<RangeResult, Error> {
        let mut result = RangeResult { revision: self.current_rev, count: 0, more: false };
        let (at_rev, Some(span)) = self.resolve(args)? else { return Ok(result) };
        if let Some(key) = span.single() {
            // The index lock is released here: apply must not wait while the record is read and
            // sent.
            let state = self.shared.index.read().get(key, at_rev);
            if let Some(state) = state {
                result.count = 1;
                if !args.count_only && args.passes_filters(&state) {
                    self.send_one(args, key, &state, sink)?;
                }
            }
        } else if args.count_only {
            result.count = self.count(&span, Cursor::default(), at_rev);
        } else if args.sort_target == SortTarget::Key {
            self.range_in_key_order(args, &span, at_rev, &mut result, sink)?;
        } else {
            self.range_sorted(args, &span, at_rev, None, &mut result, sink)?;
        }
        Ok(result)
    }

    /// Like [`View::range`], but returns `None` if `is_cancelled` has stopped the read.
    pub(crate) fn range_until(
        self,
        args: &RangeArgs<'_>,
        is_cancelled: &dyn Fn() -> bool,
        sink: &mut dyn FnMut(Record<'_>),
    ) -> Result<Option<RangeResult>, Error> {
        let result = View { is_cancelled: Some(is_cancelled), ..self }.range(args, sink)?;
        Ok(if is_cancelled() { None } else { Some(result) })
    }

    /// Reads the next records of a range in ascending order, from the key `first` on, while `fits`
    /// accepts their sizes.
    pub(crate) fn range_chunk(
        &self,
        args: &RangeArgs<'_>,
        first: Option<&[u8]>,
        fits: &mut dyn FnMut(usize) -> bool,
        sink: &mut dyn FnMut(Record<'_>),
    ) -> Result<RangeChunk, Error> {
        let RangeArgs { key, range_end, limit, revision, sort_target, keys_only, .. } = *args;
        let is_sorted = sort_target != SortTarget::Key;
        let key = if is_sorted { key } else { first.unwrap_or(key) };
        let args = RangeArgs {
            key,
            range_end,
            limit,
            revision,
            sort_target,
            keys_only,
            ..RangeArgs::default()
        };
        let (at_rev, span) = self.resolve(&args)?;
        let mut chunk = RangeChunk { revision: self.current_rev, records: 0, next: None };
        let Some(span) = span else { return Ok(chunk) };
        if !is_sorted {
            self.chunk_in_key_order(&args, &span, at_rev, &mut chunk, fits, sink)?;
            return Ok(chunk);
        }
        // Each chunk sorts the range again, so that a stream keeps nothing but the next key.
        let first = first.map(|key| self.record_at(key, at_rev)).transpose()?.flatten();
        let first = first.as_deref().map(decode).transpose()?;
        let with_next =
            RangeArgs { limit: if limit > 0 { limit.saturating_add(1) } else { 0 }, ..args };
        let mut result = RangeResult { revision: self.current_rev, count: 0, more: false };
        let mut next = None;
        self.range_sorted(&with_next, &span, at_rev, first, &mut result, &mut |record| {
            if next.is_some() {
                return;
            }
            if chunk.records < args.limit() && fits(record.len()) {
                chunk.records += 1;
                sink(record);
            } else {
                next = Some(decode(&record).map(|kv| kv.key.to_vec()));
            }
        })?;
        Ok(RangeChunk { next: next.transpose()?, ..chunk })
    }

    fn chunk_in_key_order(
        &self,
        args: &RangeArgs<'_>,
        span: &Span<'_>,
        at_rev: i64,
        chunk: &mut RangeChunk,
        fits: &mut dyn FnMut(usize) -> bool,
        sink: &mut dyn FnMut(Record<'_>),
    ) -> Result<(), Error> {
        let mut cursor = Cursor::default();
        let mut pending = PendingRecords::default();
        let limit = args.limit();
        let is_from_index = args.is_from_index();
        while !cursor.is_done() && chunk.next.is_none() {
            let keys_max =
                knobs::KEYS_PER_LOCK.get().min((limit - chunk.records).saturating_add(1));
            let index = self.shared.index.read();
            index.walk(span, &mut cursor, at_rev, keys_max, |key, state| {
                if chunk.next.is_some() {
                    return;
                }
                // No lease has a longer encoding than -1.
                let lease = state.lease.unwrap_or(-1);
                if chunk.records < limit
                    && (!is_from_index || fits(index_kv(key, &state, lease).encoded_len()))
                {
                    chunk.records += 1;
                    pending.push(args, key, &state);
                } else {
                    chunk.next = Some(key.to_vec());
                }
            });
            drop(index);
            if let Some((unsent, key)) = pending.send_while(args, self.backend, fits, sink)? {
                chunk.records -= unsent;
                chunk.next = Some(key);
            }
        }
        Ok(())
    }

    /// Reads the record of a key at revision `at_rev`, which the caller has checked.
    pub(crate) fn record_at(&self, key: &[u8], at_rev: i64) -> Result<Option<Bytes>, Error> {
        let Some(state) = self.shared.index.read().get(key, at_rev) else {
            return Ok(None);
        };
        self.record(state.modified).map(Some)
    }

    /// Reads a record that is in the index.
    pub(crate) fn record(&self, rev: Rev) -> Result<Bytes, Error> {
        let record = self.backend.get(Bucket::Key, &rev.to_key())?;
        Ok(record.unwrap_or_else(|| missing_record(rev)))
    }

    /// Whether the range was cancelled.
    pub(crate) fn is_cancelled(&self) -> bool {
        self.is_cancelled.is_some_and(|is_cancelled| is_cancelled())
    }

    /// Counts the keys of `span` from `cursor` on that exist at revision `at_rev`.
    fn count(&self, span: &Span<'_>, mut cursor: Cursor, at_rev: i64) -> i64 {
        let mut count = 0;
        while !cursor.is_done() && !self.is_cancelled() {
            count += self.shared.index.read().count(
                span,
                &mut cursor,
                at_rev,
                knobs::KEYS_PER_LOCK.get(),
            );
        }
        i64::try_from(count).expect("there are fewer than 2^63 keys")
    }

    /// Sends the records while it walks the index, forwards or backwards, so that memory does not
    /// grow with the range.
    fn range_in_key_order(
        &self,
        args: &RangeArgs<'_>,
        span: &Span<'_>,
        at_rev: i64,
        result: &mut RangeResult,
        sink: &mut dyn FnMut(Record<'_>),
    ) -> Result<(), Error> {
        let mut cursor = if args.in_key_order() { Cursor::default() } else { Cursor::backward() };
        let mut pending = PendingRecords::default();
        let mut remaining = args.limit();
        while !cursor.is_done() && !result.more && !self.is_cancelled() {
            let index = self.shared.index.read();
            index.walk(span, &mut cursor, at_rev, knobs::KEYS_PER_LOCK.get(), |key, state| {
                result.count += 1;
                if !args.passes_filters(&state) {
                    return;
                }
                if remaining == 0 {
                    result.more = true;
                    return;
                }
                remaining -= 1;
                pending.push(args, key, &state);
            });
            drop(index);
            pending.send(args, self.backend, sink)?;
        }
        result.count += self.count(span, cursor, at_rev);
        Ok(())
    }

    /// Sorts by a field other than the key, and leaves out the records before `first`. Records can
    /// be sent only after the walk.
    fn range_sorted(
        &self,
        args: &RangeArgs<'_>,
        span: &Span<'_>,
        at_rev: i64,
        first: Option<KeyValueRef<'_>>,
        result: &mut RangeResult,
        sink: &mut dyn FnMut(Record<'_>),
    ) -> Result<(), Error> {
        let mut sorter = Sorter::new(args, first);
        let mut cursor = Cursor::default();
        while !cursor.is_done() && !self.is_cancelled() {
            self.shared.index.read().walk(
                span,
                &mut cursor,
                at_rev,
                knobs::KEYS_PER_LOCK.get(),
                |key, state| {
                    result.count += 1;
                    if args.passes_filters(&state) {
                        sorter.push(key, &state);
                    }
                },
            );
            sorter.flush(self.backend)?;
        }
        result.more = sorter.key_count() > args.limit();
        self.send_sorted(args, sorter, sink)
    }

    fn send_sorted(
        &self,
        args: &RangeArgs<'_>,
        sorter: Sorter<'_>,
        sink: &mut dyn FnMut(Record<'_>),
    ) -> Result<(), Error> {
        let mut pending = PendingRecords::default();
        for chunk in
            sorter.finish().chunks(knobs::KEYS_PER_LOCK.get()).take_while(|_| !self.is_cancelled())
        {
            for item in chunk {
                if args.is_from_index() && item.record.is_empty() {
                    send_stored(args, self.backend, item.modified, sink)?;
                } else if args.is_from_index() {
                    sink(Record::Made(&item.record));
                } else if args.sort_target == SortTarget::Value {
                    // The record may point into the memory map, so a receiver that keeps it must
                    // copy it.
                    send_record(args, Record::Made(&item.record), sink)?;
                } else {
                    pending.keys.push((Bucket::Key, item.modified.to_key()));
                }
            }
            pending.send(args, self.backend, sink)?;
        }
        Ok(())
    }

    fn send_one(
        &self,
        args: &RangeArgs<'_>,
        key: &[u8],
        state: &KeyState,
        sink: &mut dyn FnMut(Record<'_>),
    ) -> Result<(), Error> {
        if args.is_from_index()
            && let Some(record) = encode_index_kv(key, state)
        {
            sink(Record::Made(&record));
            return Ok(());
        }
        send_stored(args, self.backend, state.modified, sink)
    }
}

/// The records found while the index lock was held, to be read and sent after its release.
#[derive(Default)]
struct PendingRecords {
    keys: Vec<(Bucket, [u8; REV_KEY_BYTES])>,
    /// Records that are built from the index, one after the other; `record_ends` has the end of
    /// each.
    encoded: Vec<u8>,
    record_ends: Vec<usize>,
    /// The records whose leases the index lacks. Each is empty in `encoded`, and is read instead.
    without_lease: Vec<Rev>,
}

impl PendingRecords {
    fn push(&mut self, args: &RangeArgs<'_>, key: &[u8], state: &KeyState) {
        if args.is_from_index() {
            match state.lease {
                Some(lease) => index_kv(key, state, lease).encode(&mut self.encoded),
                None => self.without_lease.push(state.modified),
            }
            self.record_ends.push(self.encoded.len());
        } else {
            self.keys.push((Bucket::Key, state.modified.to_key()));
        }
    }

    fn send(
        &mut self,
        args: &RangeArgs<'_>,
        backend: &backend::Reader,
        sink: &mut dyn FnMut(Record<'_>),
    ) -> Result<(), Error> {
        self.send_while(args, backend, &mut |_| true, sink).map(drop)
    }

    /// Sends the records, up to the first one from the backend whose size `fits` rejects. Returns
    /// how many are left out in that case, and the key of the first.
    fn send_while(
        &mut self,
        args: &RangeArgs<'_>,
        backend: &backend::Reader,
        fits: &mut (impl FnMut(usize) -> bool + ?Sized),
        sink: &mut dyn FnMut(Record<'_>),
    ) -> Result<Option<(usize, Vec<u8>)>, Error> {
        let mut result = Ok(None);
        let mut start = 0;
        let mut without_lease = self.without_lease.drain(..);
        for &end in &self.record_ends {
            if start < end {
                sink(Record::Made(&self.encoded[start..end]));
            } else if let Some(rev) = without_lease.next() {
                send_stored(args, backend, rev, sink)?;
            }
            start = end;
        }
        if !self.keys.is_empty() {
            backend.get_many(&self.keys, |position, record| {
                let record =
                    record.unwrap_or_else(|| missing_record(rev_of(&self.keys[position].1)));
                result = if !fits(record.len()) {
                    decode(&record).map(|kv| Some((self.keys.len() - position, kv.key.to_vec())))
                } else if let Err(error) = send_record(args, record, sink) {
                    Err(error)
                } else {
                    return ControlFlow::Continue(());
                };
                ControlFlow::Break(())
            })?;
        }
        self.record_ends.clear();
        self.encoded.clear();
        self.keys.clear();
        result
    }
}

/// Reads the record of one revision, and sends it.
#[inline]
fn send_stored(
    args: &RangeArgs<'_>,
    backend: &backend::Reader,
    rev: Rev,
    sink: &mut dyn FnMut(Record<'_>),
) -> Result<(), Error> {
    let mut result = Ok(());
    backend.get_many(&[(Bucket::Key, rev.to_key())], |_, record| {
        result = send_record(args, record.unwrap_or_else(|| missing_record(rev)), sink);
        ControlFlow::Continue(())
    })?;
    result
}

/// Sends a record that was read from the backend. The value is left out if only keys are wanted.
fn send_record(
    args: &RangeArgs<'_>,
    record: Record<'_>,
    sink: &mut dyn FnMut(Record<'_>),
) -> Result<(), Error> {
    if args.keys_only {
        let kv = KeyValueRef { value: b"", ..decode(&record)? };
        sink(Record::Made(&kv.encode_to_vec()));
    } else {
        sink(record);
    }
    Ok(())
}

//! Concurrent reads of the store.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use backend::Record;
use bytes::Bytes;

use crate::digests::Entry;
use crate::shared::{OwnedReadGuard, Shared};
use crate::view::View;
use crate::{Error, KvHash, RangeArgs, RangeChunk, RangeResult, Rev, hash};

/// A handle for reading the store from any thread, concurrently with writes. It may be cloned.
///
/// Every call reads at one revision. A compaction requested during a call removes no records until
/// the call has ended, so the result is complete or [`Error::Compacted`].
#[derive(Clone, Debug)]
pub struct Reader {
    pub(crate) shared: Arc<Shared>,
    pub(crate) backend: backend::Reader,
    /// Set before the index is freed. So a read that finds it unset at its end has seen the whole
    /// index.
    pub(crate) retired: Arc<AtomicBool>,
}

impl Reader {
    /// Whether reads fail with [`Error::Retired`].
    #[must_use]
    pub fn is_retired(&self) -> bool {
        self.retired.load(Ordering::SeqCst)
    }

    /// The revision of the last finished transaction.
    #[must_use]
    pub fn current_revision(&self) -> i64 {
        self.shared.current_rev()
    }

    /// The compact revision, -1 if the store was never compacted.
    #[must_use]
    pub fn compact_revision(&self) -> i64 {
        self.shared.compact_rev()
    }

    /// The number of keys that exist now.
    #[must_use]
    pub fn keys(&self) -> usize {
        self.shared.index.read().live()
    }

    /// An upper bound for the keys that one range can visit, which include deleted ones.
    #[must_use]
    pub fn index_capacity(&self) -> usize {
        self.shared.index.read().capacity()
    }

    /// Reads a range and passes each record, a serialized `mvccpb.KeyValue`, to `sink`.
    ///
    /// # Errors
    /// [`Error::Compacted`] or [`Error::Future`], before `sink` gets a record; [`Error::Retired`]
    /// or [corruption](Error::is_corruption), after any part of the records.
    pub fn range(
        &self,
        args: &RangeArgs<'_>,
        mut sink: impl FnMut(Record<'_>),
    ) -> Result<RangeResult, Error> {
        self.read(|view| view.range(args, &mut sink))
    }

    /// Whether a range is cheap enough to run while other requests wait. The check itself is cheap
    /// for any range.
    #[must_use]
    pub fn is_short(&self, args: &RangeArgs<'_>) -> bool {
        self.view().is_short(args)
    }

    /// Like [`Reader::is_short`], for one of several ranges. It may visit `keys_left` keys, and
    /// those that it visits are subtracted.
    #[must_use]
    pub fn is_short_within(&self, args: &RangeArgs<'_>, keys_left: &mut usize) -> bool {
        self.view().is_short_within(args, keys_left)
    }

    /// Like [`Reader::range`], but calls `is_cancelled` after every few keys, while it holds no
    /// lock. Once that returns `true`, it must keep doing so. The result is then `None`, and `sink`
    /// may have received some of the records.
    ///
    /// # Errors
    /// As [`Reader::range`].
    pub fn range_until(
        &self,
        args: &RangeArgs<'_>,
        is_cancelled: impl Fn() -> bool,
        mut sink: impl FnMut(Record<'_>),
    ) -> Result<Option<RangeResult>, Error> {
        self.read(|view| view.range_until(args, &is_cancelled, &mut sink))
    }

    /// Reads the first chunk of a range: up to `args.limit` records, in ascending order of the sort
    /// target. The sort order, filters and `count_only` are ignored, and keys are not counted.
    ///
    /// # Errors
    /// As [`Reader::range`].
    pub fn range_chunk(
        &self,
        args: &RangeArgs<'_>,
        sink: impl FnMut(Record<'_>),
    ) -> Result<RangeChunk, Error> {
        self.pin().range_chunk_while(args, None, |_| true, sink)
    }

    /// Reads one record at the current revision.
    ///
    /// # Errors
    /// If the backend fails.
    pub fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Error> {
        self.read(|view| view.record_at(key, view.current_rev))
    }

    /// The hash of the key space at `revision`, and the current revision. As in a range, 0 and
    /// negative numbers stand for the current one. This reads every record, so do not call it on a
    /// thread that others wait for. For the revision of a recent compaction, the hash that the
    /// compaction computed is returned.
    ///
    /// # Errors
    /// As [`Reader::range`].
    // DIFF(etcd): etcd answers clients as [`Reader::hash_kv_for_peer`] does.
    pub fn hash_kv(&self, revision: i64) -> Result<(KvHash, i64), Error> {
        if revision > 0 {
            return self.hash_kv_for_peer(revision);
        }
        self.read(|view| hash::hash_kv(&view, 0))
    }

    /// Like [`Reader::hash_kv`], but exactly as in etcd: a negative revision has no records, and
    /// after a compaction at revision 0, that number stands for this compaction. An etcd leader
    /// would raise CORRUPT for a peer that answered with a later compact revision than its own.
    ///
    /// # Errors
    /// As [`Reader::range`].
    pub fn hash_kv_for_peer(&self, revision: i64) -> Result<(KvHash, i64), Error> {
        let cached_hash = self
            .shared
            .compaction_hashes
            .read()
            .iter()
            .find(|hash| hash.revision == revision)
            .copied();
        if let Some(cached_hash) = cached_hash {
            return Ok((cached_hash, self.shared.current_rev()));
        }
        self.read(|view| hash::hash_kv(&view, revision))
    }

    /// The hash that a compaction at the current revision would record, or `None` if a key exists.
    /// Only without keys can it differ from [`Reader::hash_kv`], which then includes the records
    /// that the previous compaction has kept, as in etcd.
    ///
    /// # Errors
    /// As [`Reader::range`].
    pub fn hash_of_compaction_without_keys(&self) -> Result<Option<KvHash>, Error> {
        self.read(|view| match self.keys() {
            0 => hash::hash_of_compaction_without_keys(&view),
            _ => Ok(None),
        })
    }

    /// Whether etcd hashes this revision as one without keys. It then hashes all records that it
    /// has, also those that a compaction is removing.
    ///
    /// # Errors
    /// If the revision is compacted.
    pub fn is_hashed_as_empty(&self, revision: i64) -> Result<bool, Error> {
        self.read(|view| hash::is_hashed_as_empty(&view, revision))
    }

    /// The hashes of the last compactions, oldest first; at most 10.
    #[must_use]
    pub fn compaction_hashes(&self) -> Vec<KvHash> {
        self.shared.compaction_hashes.read().clone()
    }

    /// Compares a record of bucket `key` in the file with the digest that the store has taken when
    /// it wrote or first read the record. Returns its revision if they differ. The digest is then
    /// replaced, so that the hashes of later compactions describe what clients read.
    pub fn verify_record(&self, key: &[u8], value: &[u8]) -> Option<Rev> {
        let entry = Entry::new(Rev::from_key(key)?, key, value);
        let is_changed = self.shared.digests.lock().correct(entry);
        is_changed.then(|| {
            self.shared.changed_records.fetch_add(1, Ordering::Relaxed);
            entry.rev()
        })
    }

    /// How many records [`Reader::verify_record`] has found changed.
    #[must_use]
    pub fn changed_records(&self) -> u64 {
        self.shared.changed_records.load(Ordering::Relaxed)
    }

    /// Runs a read, during which no compaction removes records.
    fn read<T>(&self, read: impl FnOnce(View<'_>) -> Result<T, Error>) -> Result<T, Error> {
        let _guard = self.shared.read_guard();
        let result = read(self.view());
        if self.is_retired() {
            Err(Error::Retired)
        } else {
            result.inspect_err(|err| self.record_error(err))
        }
    }

    /// Whether a read of this store has hit a corrupted record, or any backend read has hit a
    /// corrupted page.
    #[must_use]
    pub fn has_met_corruption(&self) -> bool {
        self.has_met_corrupted_record() || self.backend.has_met_corruption()
    }

    /// Whether a read has failed at a record that is missing or malformed, although its page is
    /// intact.
    #[must_use]
    pub fn has_met_corrupted_record(&self) -> bool {
        self.shared.saw_corruption.load(Ordering::Relaxed)
    }

    /// The reader of the backend below the store.
    #[must_use]
    pub fn backend(&self) -> &backend::Reader {
        &self.backend
    }

    #[cold]
    pub(crate) fn record_error(&self, error: &Error) {
        if matches!(error, Error::Corrupted { .. }) {
            self.shared.saw_corruption.store(true, Ordering::Relaxed);
        }
    }

    /// The view of a read that holds a `ReadGuard`.
    pub(crate) fn view(&self) -> View<'_> {
        // This load order keeps the current revision at or above the compact revision, so a read at
        // it does not fail as compacted.
        let compact_rev = self.shared.compact_rev();
        let current_rev = self.shared.current_rev();
        View {
            shared: &self.shared,
            backend: &self.backend,
            current_rev,
            compact_rev,
            is_cancelled: None,
        }
    }

    /// Protects the currently readable revisions from compaction, for a series of reads or for
    /// deferred ones.
    #[must_use]
    pub fn pin(&self) -> Pinned {
        let guard = OwnedReadGuard::new(&self.shared);
        let View { current_rev, compact_rev, .. } = self.view();
        Pinned {
            reader: self.clone(),
            revision: current_rev,
            compact_revision: compact_rev,
            _guard: guard,
        }
    }
}

/// A point-in-time view of the store. A later compaction removes nothing until this is dropped.
#[derive(Debug)]
pub struct Pinned {
    reader: Reader,
    revision: i64,
    compact_revision: i64,
    _guard: OwnedReadGuard,
}

impl Pinned {
    /// The current revision at that moment.
    #[must_use]
    pub fn revision(&self) -> i64 {
        self.revision
    }

    /// The compact revision at that moment.
    #[must_use]
    pub fn compact_revision(&self) -> i64 {
        self.compact_revision
    }

    /// Like [`Reader::range_until`] at that moment.
    ///
    /// # Errors
    /// As [`Reader::range`].
    pub fn range_until(
        &self,
        args: &RangeArgs<'_>,
        is_cancelled: &dyn Fn() -> bool,
        mut sink: impl FnMut(Record<'_>),
    ) -> Result<Option<RangeResult>, Error> {
        self.read(|view| view.range_until(args, is_cancelled, &mut sink))
    }

    /// How many keys a range looks at, including those that do not exist at its revision. The
    /// count stops soon after `keys_max`, or when `is_cancelled` returns `true`.
    ///
    /// # Errors
    /// As [`Reader::range`].
    pub fn visited_keys(
        &self,
        args: &RangeArgs<'_>,
        keys_max: usize,
        is_cancelled: &dyn Fn() -> bool,
    ) -> Result<usize, Error> {
        let is_cancelled = Some(is_cancelled);
        self.read(|view| View { is_cancelled, ..view }.visited_keys(args, keys_max))
    }

    /// Like [`Reader::range`] at that moment.
    ///
    /// # Errors
    /// As [`Reader::range`].
    pub fn range(
        &self,
        args: &RangeArgs<'_>,
        mut sink: impl FnMut(Record<'_>),
    ) -> Result<RangeResult, Error> {
        self.read(|view| view.range(args, &mut sink))
    }

    /// Like [`Reader::range_chunk`] at that moment, for any chunk of a range stream. After the
    /// first one, `first` is the [next key](RangeChunk::next), and `args.revision` must name the
    /// stream's revision.
    ///
    /// The chunk ends before the first record whose size `fits` rejects, so it may be empty. `fits`
    /// may be called while the index is locked.
    ///
    /// # Errors
    /// As [`Reader::range`].
    pub fn range_chunk_while(
        &self,
        args: &RangeArgs<'_>,
        first: Option<&[u8]>,
        mut fits: impl FnMut(usize) -> bool,
        mut sink: impl FnMut(Record<'_>),
    ) -> Result<RangeChunk, Error> {
        self.read(|view| view.range_chunk(args, first, &mut fits, &mut sink))
    }

    fn read<T>(&self, read: impl FnOnce(View<'_>) -> Result<T, Error>) -> Result<T, Error> {
        let current_rev = self.revision;
        let compact_rev = self.compact_revision;
        self.reader.read(|view| read(View { current_rev, compact_rev, ..view }))
    }
}

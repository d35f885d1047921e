//! The write buffer: in-memory records that shadow those in the database file.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::collections::btree_map;
use std::ops::Bound;
use std::slice;

use bytes::Bytes;

use crate::Bucket;

/// The records of one batch, by bucket.
#[derive(Debug, Default)]
pub(crate) struct Overlay {
    buckets: [BucketBuffer; Bucket::COUNT],
}

/// The records of one bucket; the value `None` means that the key is deleted.
///
/// Revisions ascend, so nearly every put into bucket `key` comes after all others, and is simply
/// pushed to `appended`. `unordered` holds the records that come out of order: deletions of a
/// compaction, leases, and revisions that have overtaken a large deletion.
///
/// Invariant: `appended` ascends strictly, and no key is in both.
#[derive(Debug, Default)]
pub(crate) struct BucketBuffer {
    appended: Vec<(Key, Option<Bytes>)>,
    unordered: BTreeMap<Key, Option<Bytes>>,
}

/// The longest key that is kept without an allocation of its own; keys of `key` have 17 or 18
/// bytes.
const KEY_INLINE_BYTES_MAX: usize = 22;

/// A key, which is stored inline if it is short.
#[derive(Clone, Debug)]
pub(crate) enum Key {
    Inline { len: u8, bytes: [u8; KEY_INLINE_BYTES_MAX] },
    Heap(Box<[u8]>),
}

/// The records of a bucket from a key on, ascending.
#[derive(Debug)]
pub(crate) struct Iter<'a> {
    appended: slice::Iter<'a, (Key, Option<Bytes>)>,
    unordered: btree_map::Range<'a, Key, Option<Bytes>>,
    appended_head: Option<(&'a Key, &'a Option<Bytes>)>,
    unordered_head: Option<(&'a Key, &'a Option<Bytes>)>,
}

impl Overlay {
    pub(crate) fn bucket(&self, bucket: Bucket) -> &BucketBuffer {
        &self.buckets[bucket as usize]
    }

    pub(crate) fn bucket_mut(&mut self, bucket: Bucket) -> &mut BucketBuffer {
        &mut self.buckets[bucket as usize]
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.buckets.iter().all(BucketBuffer::is_empty)
    }

    /// How many records there are.
    pub(crate) fn len(&self) -> usize {
        self.buckets.iter().map(BucketBuffer::len).sum()
    }

    /// The bytes of the keys and values of all records that are set.
    pub(crate) fn put_bytes(&self) -> u64 {
        let records = self.buckets.iter().flat_map(|records| records.iter_from(b""));
        records
            .filter_map(|(key, value)| Some((key.as_slice().len() + value.as_ref()?.len()) as u64))
            .sum()
    }

    /// Adds the records of a later batch.
    pub(crate) fn extend(&mut self, later: &Self) {
        for (records, later) in self.buckets.iter_mut().zip(&later.buckets) {
            for (key, value) in later.iter_from(b"") {
                records.set(key.as_slice(), value.clone());
            }
        }
    }

    /// Sets and removes the records of a bucket in a file, in ascending order while `should_write`
    /// holds for their keys. Calls `on_deletes` after every [`knobs::COMMIT_DELETES_PER_STEP`]
    /// removals.
    pub(crate) fn write(
        &self,
        bucket: Bucket,
        mut file_bucket: bolt::BucketMut<'_>,
        should_write: impl Fn(&[u8]) -> bool,
        mut on_deletes: impl FnMut(),
    ) -> Result<(), bolt::Error> {
        let records = || {
            self.bucket(bucket).iter_from(b"").take_while(|(key, _)| should_write(key.as_slice()))
        };
        file_bucket
            .set_fill_percent(bucket.fill_percent(records().any(|(_, value)| value.is_some())));
        let mut deletes = Vec::new();
        for (key, value) in records() {
            match value {
                Some(value) => file_bucket.put_shared(key.as_slice(), value)?,
                None => deletes.push(key.as_slice()),
            }
            if deletes.len() == knobs::COMMIT_DELETES_PER_STEP.get() {
                file_bucket.delete_many(&deletes)?;
                deletes.clear();
                on_deletes();
            }
        }
        file_bucket.delete_many(&deletes).map(drop)
    }

    /// Returns an empty overlay with capacity for as many records as `self` has, so that under a
    /// steady load the vectors do not have to grow again for every batch.
    pub(crate) fn successor(&self) -> Self {
        let new_buffer = |n: usize| BucketBuffer {
            appended: Vec::with_capacity(self.buckets[n].appended.len()),
            unordered: BTreeMap::new(),
        };
        Self { buckets: std::array::from_fn(new_buffer) }
    }
}

impl BucketBuffer {
    pub(crate) fn is_empty(&self) -> bool {
        self.appended.is_empty() && self.unordered.is_empty()
    }

    fn len(&self) -> usize {
        self.appended.len() + self.unordered.len()
    }

    pub(crate) fn reserve(&mut self, additional: usize) {
        self.appended.reserve(additional);
    }

    pub(crate) fn set(&mut self, key: &[u8], value: Option<Bytes>) {
        let position = match self.appended.last() {
            None => Err(0),
            Some((last, _)) if last.as_slice() < key => Err(self.appended.len()),
            Some(_) => self.appended.binary_search_by(|(probe, _)| probe.as_slice().cmp(key)),
        };
        match position {
            Ok(pos) => self.appended[pos].1 = value,
            Err(pos) if pos == self.appended.len() && !self.overlaps_unordered(key) => {
                self.appended.push((Key::new(key), value));
            }
            Err(_) => {
                self.unordered.insert(Key::new(key), value);
            }
        }
    }

    /// Like [`BucketBuffer::set`], for one of many ascending keys. The few records after it make
    /// way, so that it is pushed to `appended`.
    pub(crate) fn set_ascending(&mut self, key: &[u8], value: Bytes) {
        while let Some((higher_key, higher_value)) =
            self.appended.pop_if(|(last, _)| last.as_slice() >= key)
        {
            self.unordered.insert(higher_key, higher_value);
        }
        self.unordered.remove(key);
        self.appended.push((Key::new(key), Some(value)));
    }

    /// Whether `unordered` may hold `key`.
    fn overlaps_unordered(&self, key: &[u8]) -> bool {
        self.unordered.last_key_value().is_some_and(|(last, _)| last.as_slice() >= key)
    }

    /// Returns `None` if this overlay does not contain `key`, and `Some(None)` if the key is
    /// deleted.
    pub(crate) fn get(&self, key: &[u8]) -> Option<Option<&Bytes>> {
        let position = self.appended.binary_search_by(|(probe, _)| probe.as_slice().cmp(key));
        match position {
            Ok(pos) => Some(self.appended[pos].1.as_ref()),
            Err(_) if self.unordered.is_empty() => None,
            Err(_) => self.unordered.get(key).map(Option::as_ref),
        }
    }

    /// Clones the records with keys from `from` on and below `to`, until `limit` of them are not
    /// deletions. Later records cannot be among the first `limit` records of a read through this
    /// overlay.
    pub(crate) fn clone_range(
        &self,
        from: &[u8],
        to: &[u8],
        limit: usize,
    ) -> Vec<(Key, Option<Bytes>)> {
        let mut out = Vec::new();
        let mut remaining = limit;
        for (key, value) in self.iter_from(from) {
            if remaining == 0 || !is_below(key.as_slice(), to) {
                break;
            }
            remaining -= usize::from(value.is_some());
            out.push((key.clone(), value.clone()));
        }
        out
    }

    /// The records with keys from `from` on, ascending.
    pub(crate) fn iter_from(&self, from: &[u8]) -> Iter<'_> {
        let start = self.appended.partition_point(|(key, _)| key.as_slice() < from);
        let mut appended = self.appended[start..].iter();
        let mut unordered =
            self.unordered.range::<[u8], _>((Bound::Included(from), Bound::Unbounded));
        Iter {
            appended_head: appended.next().map(|(k, v)| (k, v)),
            unordered_head: unordered.next(),
            appended,
            unordered,
        }
    }
}

impl<'a> Iterator for Iter<'a> {
    type Item = (&'a Key, &'a Option<Bytes>);

    fn next(&mut self) -> Option<Self::Item> {
        let is_appended_next = match (&self.appended_head, &self.unordered_head) {
            (Some((appended, _)), Some((unordered, _))) => appended < unordered,
            (appended, _) => appended.is_some(),
        };
        if is_appended_next {
            let next = self.appended.next().map(|(key, value)| (key, value));
            std::mem::replace(&mut self.appended_head, next)
        } else {
            let next = self.unordered.next();
            std::mem::replace(&mut self.unordered_head, next)
        }
    }
}

impl Key {
    pub(crate) fn new(key: &[u8]) -> Self {
        if key.len() > KEY_INLINE_BYTES_MAX {
            return Self::Heap(key.into());
        }
        let mut bytes = [0; KEY_INLINE_BYTES_MAX];
        bytes[..key.len()].copy_from_slice(key);
        Self::Inline { len: key.len() as u8, bytes }
    }

    pub(crate) fn as_slice(&self) -> &[u8] {
        match self {
            Self::Inline { len, bytes } => &bytes[..usize::from(*len)],
            Self::Heap(bytes) => bytes,
        }
    }
}

impl std::borrow::Borrow<[u8]> for Key {
    fn borrow(&self) -> &[u8] {
        self.as_slice()
    }
}

impl PartialEq for Key {
    fn eq(&self, other: &Self) -> bool {
        self.as_slice() == other.as_slice()
    }
}

impl Eq for Key {}

impl PartialOrd for Key {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Key {
    fn cmp(&self, other: &Self) -> Ordering {
        self.as_slice().cmp(other.as_slice())
    }
}

/// Whether `key < to`; an empty `to` means that the range has no upper bound.
pub(crate) fn is_below(key: &[u8], to: &[u8]) -> bool {
    to.is_empty() || key < to
}

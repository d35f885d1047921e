//! The write buffer: in-memory records that shadow those in the database file.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::collections::btree_map;
use std::ops::Bound;
use std::slice;

use bytes::Bytes;

use crate::Bucket;
use crate::reader::is_below;

/// The number of deletions that take about 50 µs.
const STEP_REMOVALS: usize = 64;

/// The records of one batch, by bucket.
#[derive(Debug, Default)]
pub(crate) struct Overlay {
    buckets: [Rows; Bucket::COUNT],
}

/// The records of one bucket; the value `None` means that the key is deleted.
///
/// Revisions ascend, so nearly every put into bucket `key` comes after all others, and is simply
/// pushed to `run`. `rest` holds the records that come out of order: deletions of a compaction,
/// leases, and revisions that have overtaken a large deletion.
///
/// Invariant: `run` ascends strictly, and no key is in both.
#[derive(Debug, Default)]
pub(crate) struct Rows {
    run: Vec<(Key, Option<Bytes>)>,
    rest: BTreeMap<Key, Option<Bytes>>,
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
    run: slice::Iter<'a, (Key, Option<Bytes>)>,
    rest: btree_map::Range<'a, Key, Option<Bytes>>,
    run_head: Option<(&'a Key, &'a Option<Bytes>)>,
    rest_head: Option<(&'a Key, &'a Option<Bytes>)>,
}

impl Overlay {
    pub(crate) fn rows(&self, bucket: Bucket) -> &Rows {
        &self.buckets[bucket as usize]
    }

    pub(crate) fn rows_mut(&mut self, bucket: Bucket) -> &mut Rows {
        &mut self.buckets[bucket as usize]
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.buckets.iter().all(Rows::is_empty)
    }

    /// How many records there are.
    pub(crate) fn len(&self) -> usize {
        self.buckets.iter().map(Rows::len).sum()
    }

    /// The bytes of the keys and values of all records that are set.
    pub(crate) fn put_bytes(&self) -> u64 {
        let rows = self.buckets.iter().flat_map(|rows| rows.iter_from(b""));
        rows.filter_map(|(key, value)| Some((key.as_slice().len() + value.as_ref()?.len()) as u64))
            .sum()
    }

    /// Sets and removes the records of a bucket in a file, in ascending order while `is_wanted`
    /// holds for their keys. Creates the bucket if it is missing. Calls `removed_some` after every
    /// [`STEP_REMOVALS`] removals.
    pub(crate) fn write<D: platform::Disk>(
        &self,
        bucket: Bucket,
        tx: &mut bolt::WriteTx<'_, D>,
        is_wanted: impl Fn(&[u8]) -> bool,
        mut removed_some: impl FnMut(),
    ) -> Result<(), bolt::Error> {
        let rows =
            || self.rows(bucket).iter_from(b"").take_while(|(key, _)| is_wanted(key.as_slice()));
        let mut file = tx.create_bucket_if_missing(bucket.name())?;
        file.set_fill_percent(bucket.fill_percent(rows().any(|(_, value)| value.is_some())));
        let mut removals = Vec::new();
        for (key, value) in rows() {
            match value {
                Some(value) => file.put_shared(key.as_slice(), value)?,
                None => removals.push(key.as_slice()),
            }
            if removals.len() == STEP_REMOVALS {
                file.delete_many(&removals)?;
                removals.clear();
                removed_some();
            }
        }
        file.delete_many(&removals).map(drop)
    }

    /// Returns an empty overlay with capacity for as many records as `self` has, so that under a
    /// steady load the vectors do not have to grow again for every batch.
    pub(crate) fn successor(&self) -> Self {
        let rows = |n: usize| Rows {
            run: Vec::with_capacity(self.buckets[n].run.len()),
            rest: BTreeMap::new(),
        };
        Self { buckets: std::array::from_fn(rows) }
    }
}

impl Rows {
    fn is_empty(&self) -> bool {
        self.run.is_empty() && self.rest.is_empty()
    }

    fn len(&self) -> usize {
        self.run.len() + self.rest.len()
    }

    pub(crate) fn reserve(&mut self, rows: usize) {
        self.run.reserve(rows);
    }

    pub(crate) fn set(&mut self, key: &[u8], value: Option<Bytes>) {
        let position = match self.run.last() {
            None => Err(0),
            Some((last, _)) if last.as_slice() < key => Err(self.run.len()),
            Some(_) => self.run.binary_search_by(|(probe, _)| probe.as_slice().cmp(key)),
        };
        match position {
            Ok(at) => self.run[at].1 = value,
            Err(at) if at == self.run.len() && !self.rest_reaches(key) => {
                self.run.push((Key::new(key), value));
            }
            Err(_) => {
                self.rest.insert(Key::new(key), value);
            }
        }
    }

    /// Like [`Rows::set`], for one of many ascending keys. The few records after it make way, so
    /// that it is pushed to `run`.
    pub(crate) fn set_ascending(&mut self, key: &[u8], value: Bytes) {
        while let Some((later, row)) = self.run.pop_if(|(last, _)| last.as_slice() >= key) {
            self.rest.insert(later, row);
        }
        self.rest.remove(key);
        self.run.push((Key::new(key), Some(value)));
    }

    /// Whether `rest` may hold `key`.
    fn rest_reaches(&self, key: &[u8]) -> bool {
        self.rest.last_key_value().is_some_and(|(last, _)| last.as_slice() >= key)
    }

    /// Returns `None` if this overlay does not contain `key`, and `Some(None)` if the key is
    /// deleted.
    pub(crate) fn get(&self, key: &[u8]) -> Option<Option<&Bytes>> {
        let found = self.run.binary_search_by(|(probe, _)| probe.as_slice().cmp(key));
        match found {
            Ok(at) => Some(self.run[at].1.as_ref()),
            Err(_) if self.rest.is_empty() => None,
            Err(_) => self.rest.get(key).map(Option::as_ref),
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
        let mut left = limit;
        for (key, value) in self.iter_from(from) {
            if left == 0 || !is_below(key.as_slice(), to) {
                break;
            }
            left -= usize::from(value.is_some());
            out.push((key.clone(), value.clone()));
        }
        out
    }

    /// The records with keys from `from` on, ascending.
    pub(crate) fn iter_from(&self, from: &[u8]) -> Iter<'_> {
        let start = self.run.partition_point(|(key, _)| key.as_slice() < from);
        let mut run = self.run[start..].iter();
        let mut rest = self.rest.range::<[u8], _>((Bound::Included(from), Bound::Unbounded));
        Iter { run_head: run.next().map(|(k, v)| (k, v)), rest_head: rest.next(), run, rest }
    }
}

impl<'a> Iterator for Iter<'a> {
    type Item = (&'a Key, &'a Option<Bytes>);

    fn next(&mut self) -> Option<Self::Item> {
        let from_run = match (&self.run_head, &self.rest_head) {
            (Some((run, _)), Some((rest, _))) => run < rest,
            (run, _) => run.is_some(),
        };
        if from_run {
            let next = self.run.next().map(|(key, value)| (key, value));
            std::mem::replace(&mut self.run_head, next)
        } else {
            let next = self.rest.next();
            std::mem::replace(&mut self.rest_head, next)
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

//! Builds the index from the records of the backend.
//!
//! Records come in revision order, but the index needs key order. So they are sorted in batches,
//! each batch is packed into a run, and the runs are merged. The runs shrink while the index grows,
//! so that startup needs little more memory than the index itself.

mod batch;
mod merge;
mod run;

use std::ops::ControlFlow;

use backend::{Bucket, Leaves};
use bytes::Bytes;

use self::batch::Batch;
use self::merge::KWayMerge;
use self::run::{IndexEntry, SortedRun};
use crate::digests::{Digests, Entry};
use crate::hash::parse_revision_key;
use crate::index::{Builder, Change, ChangeKind, Index, Origin};
use crate::record::decode;
use crate::{Error, Rev};

/// A start ignores the records before this one, as etcd does.
const FIRST_REV: Rev = Rev::first_of(1);
const OUT_OF_ORDER: Error = Error::Corrupted { bucket: "key", what: "the revisions do not ascend" };

/// The content of bucket `key`.
pub(crate) struct Restored {
    pub(crate) index: Index,
    pub(crate) digests: Digests,
    /// The revision of the newest record; 1 if there are no records.
    pub(crate) revision: i64,
    /// The existing keys that have a lease, in ascending order, each with its lease ID.
    pub(crate) leases: Vec<(Bytes, i64)>,
    /// The file's leaves that were read.
    pub(crate) leaves: Option<Box<Leaves>>,
}

/// A record of bucket `key`.
struct StoredRecord<'a> {
    /// Its revision, and whether it is a tombstone.
    position: (Rev, bool),
    key: &'a [u8],
    value: &'a [u8],
}

pub(crate) fn restore(backend: &backend::Reader) -> Result<Restored, Error> {
    let mut digests = Digests::default();
    let restored = restore_index(backend, |StoredRecord { position, key, value }| {
        digests.insert(Entry::new(position, key, value));
    })?;
    Ok(Restored { digests, ..restored })
}

/// Like [`restore`], for a store that is never compacted.
pub(crate) fn restore_without_digests(backend: &backend::Reader) -> Result<Restored, Error> {
    restore_index(backend, |_| ())
}

fn restore_index(
    backend: &backend::Reader,
    mut on_record: impl FnMut(StoredRecord<'_>),
) -> Result<Restored, Error> {
    let mut batch = Batch::default();
    let mut runs = Vec::new();
    let mut revision = 1;
    let leaves = scan(backend, |record, key, entry| {
        on_record(record);
        revision = entry.change.rev().main;
        batch.push(key, entry);
        if batch.bytes() >= knobs::RESTORE_BATCH_BYTES.get() {
            runs.push(batch.take_sorted());
        }
    })?;
    runs.push(batch.take_sorted());
    drop(batch);
    let (index, leases) = build(runs);
    if index.is_large() {
        platform::trim_heap();
    }
    Ok(Restored { index, digests: Digests::default(), revision, leases, leaves })
}

/// Reads the records of bucket `key` as a start does, but keeps none.
#[derive(Debug)]
pub struct RecordCheck {
    /// The revision of the last record, or the first error.
    last: Result<Rev, Error>,
}

impl Default for RecordCheck {
    fn default() -> Self {
        Self { last: Ok(Rev::default()) }
    }
}

impl RecordCheck {
    /// The check of all records of a database.
    #[must_use]
    pub fn of(backend: &backend::Reader) -> Self {
        let mut last = Rev::default();
        let result = scan(backend, |record, _, _| last = record.position.0);
        Self { last: result.map(|_| last) }
    }

    /// Adds the next record.
    pub fn add(&mut self, key: &[u8], value: &[u8]) {
        if let Ok(last) = &mut self.last
            && key >= &FIRST_REV.to_key()[..]
            && let Err(error) = read_next(last, key, value)
        {
            self.last = Err(error);
        }
    }

    /// The revision of the newest record; 1 if there are none.
    pub(crate) fn finish(self) -> Result<i64, Error> {
        self.last.map(|last| last.main.max(1))
    }
}

/// Calls `visit` with each record, the client's key in it and its entry, in revision order.
fn scan(
    backend: &backend::Reader,
    mut visit: impl FnMut(StoredRecord<'_>, &[u8], IndexEntry),
) -> Result<Option<Box<Leaves>>, Error> {
    let mut previous = Rev::default();
    let mut result = Ok(());
    let leaves = backend.scan_at_start(Bucket::Key, &FIRST_REV.to_key(), |key, value| {
        result = read_next(&mut previous, key, value)
            .map(|(record, client_key, entry)| visit(record, client_key, entry));
        if result.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;
    result.map(|()| leaves)
}

/// Reads the record that follows the revision `previous`, and advances that.
#[inline]
fn read_next<'a>(
    previous: &mut Rev,
    key: &'a [u8],
    value: &'a [u8],
) -> Result<(StoredRecord<'a>, &'a [u8], IndexEntry), Error> {
    let position @ (rev, _) = parse_revision_key(key)?;
    // Without checksums, the pages may have their records in any order.
    if rev <= std::mem::replace(previous, rev) {
        return Err(OUT_OF_ORDER);
    }
    let (client_key, entry) = decode_record(position, value)?;
    Ok((StoredRecord { position, key, value }, client_key, entry))
}

fn decode_record(
    (rev, tombstone): (Rev, bool),
    value: &[u8],
) -> Result<(&[u8], IndexEntry), Error> {
    let kv = decode(value)?;
    let (kind, lease) = match (tombstone, kv.lease) {
        (true, _) => (ChangeKind::Tombstone, 0),
        (false, 0) => (ChangeKind::Put, 0),
        (false, lease) => (ChangeKind::PutLeased, lease),
    };
    let origin = Origin { created: kv.create_revision, version: kv.version };
    Ok((kv.key, IndexEntry { change: Change::new(rev, kind), origin, lease }))
}

/// Builds the index, and the list of keys with a lease.
fn build(runs: Vec<SortedRun>) -> (Index, Vec<(Bytes, i64)>) {
    let mut index = Builder::default();
    let mut leases = Vec::new();
    let mut entries = KWayMerge::new(runs);
    let mut key = Vec::new();
    while let Some((next_key, first)) = entries.peek() {
        next_key.clone_into(&mut key);
        // The first record of a key tells how many puts came before it, and the last one has the
        // current lease.
        let mut lease = 0;
        index.push(&key, |history| {
            let key_entries = entries.take_key().inspect(|entry| lease = entry.lease);
            history.refill(Some(first.origin), key_entries.map(|entry| entry.change));
            lease
        });
        if lease != 0 {
            leases.push((Bytes::copy_from_slice(&key), lease));
        }
    }
    (index.finish(), leases)
}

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
use crate::hash::parse_revision_key;
use crate::index::{Builder, Change, ChangeKind, Index, Origin};
use crate::record::decode;
use crate::{Error, Rev};

/// The size of a batch: small enough for the CPU's cache.
const BATCH_BYTES: usize = 1 << 20;
const OUT_OF_ORDER: Error = Error::Corrupted { bucket: "key", what: "the revisions do not ascend" };

/// The content of bucket `key`.
pub(crate) struct Restored {
    pub(crate) index: Index,
    /// The revision of the newest record; 1 if there are no records.
    pub(crate) revision: i64,
    /// The existing keys that have a lease, in ascending order, each with its lease ID.
    pub(crate) leases: Vec<(Bytes, i64)>,
    /// The file's leaves that were read.
    pub(crate) leaves: Option<Box<Leaves>>,
}

pub(crate) fn restore(backend: &backend::Reader) -> Result<Restored, Error> {
    let mut batch = Batch::default();
    let mut runs = Vec::new();
    let mut revision = 1;
    let leaves = scan(backend, |key, entry| {
        revision = entry.change.rev().main;
        batch.push(key, entry);
        if batch.bytes() >= BATCH_BYTES {
            runs.push(batch.take_sorted());
        }
    })?;
    runs.push(batch.take_sorted());
    drop(batch);
    let (index, leases) = build(runs)?;
    if index.is_large() {
        platform::trim_heap();
    }
    Ok(Restored { index, revision, leases, leaves })
}

/// Reads all records like [`restore`], but keeps none. Returns the revision of the newest.
pub(crate) fn check(backend: &backend::Reader) -> Result<i64, Error> {
    let mut newest = None;
    let mut has_repeated_revision = false;
    scan(backend, |_, entry| {
        let rev = entry.change.rev();
        has_repeated_revision |= newest.replace(rev) == Some(rev);
    })?;
    if has_repeated_revision { Err(OUT_OF_ORDER) } else { Ok(newest.map_or(1, |rev| rev.main)) }
}

/// Calls `visit` with each record and its key, in revision order.
fn scan(
    backend: &backend::Reader,
    mut visit: impl FnMut(&[u8], IndexEntry),
) -> Result<Option<Box<Leaves>>, Error> {
    let mut result = Ok(());
    let mut previous = Rev::first_of(1);
    let leaves = backend.scan_at_start(Bucket::Key, &Rev::first_of(1).to_key(), |key, value| {
        result = decode_record(key, value).and_then(|(key, entry)| {
            // Without checksums, the pages may have their records in any order.
            if entry.change.rev() < previous {
                return Err(OUT_OF_ORDER);
            }
            previous = entry.change.rev();
            visit(key, entry);
            Ok(())
        });
        if result.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;
    result.map(|()| leaves)
}

fn decode_record<'a>(key: &[u8], value: &'a [u8]) -> Result<(&'a [u8], IndexEntry), Error> {
    let (rev, tombstone) = parse_revision_key(key)?;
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
fn build(runs: Vec<SortedRun>) -> Result<(Index, Vec<(Bytes, i64)>), Error> {
    let mut index = Builder::default();
    let mut leases = Vec::new();
    let mut entries = KWayMerge::new(runs);
    let mut key = Vec::new();
    while let Some((next_key, first)) = entries.peek() {
        next_key.clone_into(&mut key);
        // The first record of a key tells how many puts came before it, and the last one has the
        // current lease.
        let mut lease = 0;
        let mut previous = None;
        let mut has_repeated_revision = false;
        index.push(&key, |history| {
            let key_entries = entries.take_key().take_while(|entry| {
                lease = entry.lease;
                has_repeated_revision =
                    previous.replace(entry.change.rev()) == Some(entry.change.rev());
                !has_repeated_revision
            });
            history.refill(Some(first.origin), key_entries.map(|entry| entry.change));
            lease
        });
        if has_repeated_revision {
            return Err(OUT_OF_ORDER);
        }
        if lease != 0 {
            leases.push((Bytes::copy_from_slice(&key), lease));
        }
    }
    Ok((index.finish(), leases))
}

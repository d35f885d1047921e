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
use self::merge::Merge;
use self::run::{Row, Run};
use crate::hash::parse;
use crate::index::{Builder, Change, Index, Mark, Origin};
use crate::view::decode;
use crate::{Error, Rev};

/// The size of a batch: small enough for the CPU's cache.
const BATCH_BYTES: usize = 1 << 20;

/// The content of bucket `key`.
pub(crate) struct Restored {
    pub(crate) index: Index,
    /// The revision of the newest record; 1 if there are no records.
    pub(crate) revision: i64,
    /// The existing keys that have a lease, in ascending order.
    pub(crate) leases: Vec<(Bytes, i64)>,
    /// The file's leaves that were read.
    pub(crate) leaves: Option<Box<Leaves>>,
}

pub(crate) fn restore(backend: &backend::Reader) -> Result<Restored, Error> {
    let mut batch = Batch::default();
    let mut runs = Vec::new();
    let mut revision = 1;
    let leaves = scan(backend, |key, row| {
        revision = row.change.rev().main;
        batch.push(key, row);
        if batch.bytes() >= BATCH_BYTES {
            runs.push(batch.take_sorted());
        }
    })?;
    runs.push(batch.take_sorted());
    drop(batch);
    let (index, leases) = build(runs);
    if index.is_large() {
        platform::trim_heap();
    }
    Ok(Restored { index, revision, leases, leaves })
}

/// Calls `visit` with each record and its key, in revision order.
fn scan(
    backend: &backend::Reader,
    mut visit: impl FnMut(&[u8], Row),
) -> Result<Option<Box<Leaves>>, Error> {
    let mut read = Ok(());
    let leaves = backend.scan_at_start(Bucket::Key, &Rev::first_of(1).to_key(), |key, value| {
        read = read_row(key, value).map(|(key, row)| visit(key, row));
        if read.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;
    read.map(|()| leaves)
}

fn read_row<'a>(key: &[u8], value: &'a [u8]) -> Result<(&'a [u8], Row), Error> {
    let (rev, tombstone) = parse(key)?;
    let kv = decode(value)?;
    let (mark, lease) = match (tombstone, kv.lease) {
        (true, _) => (Mark::Tombstone, 0),
        (false, 0) => (Mark::Put, 0),
        (false, lease) => (Mark::PutLeased, lease),
    };
    let origin = Origin { created: kv.create_revision, version: kv.version };
    Ok((kv.key, Row { change: Change::new(rev, mark), origin, lease }))
}

/// Builds the index, and the list of keys with a lease.
fn build(runs: Vec<Run>) -> (Index, Vec<(Bytes, i64)>) {
    let mut index = Builder::default();
    let mut leases = Vec::new();
    let mut rows = Merge::new(runs);
    let mut key = Vec::new();
    while let Some((next_key, first)) = rows.peek() {
        next_key.clone_into(&mut key);
        // The first record of a key tells how many puts came before it, and the last one has the
        // current lease.
        let mut lease = 0;
        let same = rows.take_key().inspect(|row| lease = row.lease);
        index.push(&key, |history| history.refill(Some(first.origin), same.map(|row| row.change)));
        if lease != 0 {
            leases.push((Bytes::copy_from_slice(&key), lease));
        }
    }
    (index.finish(), leases)
}

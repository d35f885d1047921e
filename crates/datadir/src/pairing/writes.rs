//! Compares the records of a database with the writes in a WAL.
//!
//! The WAL does not say which requests failed, and records can be compacted, lost in a salvage,
//! corrupted or edited. So a single difference shows nothing. Records that cannot be read neither
//! prove nor contradict anything.

use std::ops::ControlFlow;

use api::internal::{InternalRequestRef, OpRef};
use api::key_value::KeyValueRef;
use api::request::{DeleteRangeRequestRef, PutRequestRef};
use api::txn::{CommittedOp, decode_committed};
use backend::{Bucket, Reader};
use mvcc::Rev;
use raft::{Entry, EntryType};
use rustc_hash::FxHashSet;

/// What the stored puts have in common with a WAL that has the cluster's whole history.
#[derive(Debug, Default)]
pub(super) struct Overlap {
    /// The number of puts in the WAL.
    wal_puts: usize,
    /// The number of puts in the database.
    database_puts: usize,
    /// How many of these have the key and the value of a logged put.
    equal_puts: usize,
    /// How many have the key or the sizes of a logged put, and so may be corrupted copies.
    similar_puts: usize,
}

impl Overlap {
    pub(super) fn count(reader: &Reader, entries: &[Entry]) -> Option<Self> {
        let puts = Vec::from_iter(entries.iter().flat_map(puts));
        let pairs: FxHashSet<_> = puts.iter().map(|put| (put.key, put.value)).collect();
        let keys: FxHashSet<_> = puts.iter().map(|put| put.key).collect();
        let sizes: FxHashSet<_> = puts.iter().map(|put| (put.key.len(), put.value.len())).collect();
        let mut overlap = Self { wal_puts: puts.len(), ..Self::default() };
        // A new cluster is at revision 1.
        let first = Rev::first_of(2).to_key();
        let scanned = reader.scan(Bucket::Key, &first, &[], 0, |revision, record| {
            if let Some((_, false)) = Rev::from_key(revision)
                && !mvcc::is_bump_record(record)
                && let Ok(KeyValueRef { key, value, .. }) = KeyValueRef::decode(record)
            {
                overlap.database_puts += 1;
                overlap.equal_puts += usize::from(pairs.contains(&(key, value)));
                overlap.similar_puts +=
                    usize::from(keys.contains(key) || sizes.contains(&(key.len(), value.len())));
            }
            ControlFlow::Continue(())
        });
        scanned.is_ok().then_some(overlap)
    }

    /// Whether the WAL has every stored put.
    pub(super) fn is_complete(&self) -> bool {
        self.equal_puts == self.database_puts
    }

    /// Whether the two have too little in common for corruption to explain it.
    pub(super) fn is_foreign(&self, members: usize) -> bool {
        let expected = self.database_puts.min(self.wal_puts);
        if expected > 0 && self.similar_puts == 0 {
            return true;
        }
        // A multi-member cluster detects and repairs corruption by comparing hashes, so its members
        // must be allowed to start.
        let differing = expected.saturating_sub(self.equal_puts);
        members == 1 && differing > 1 && differing > self.equal_puts
    }
}

/// Whether these entries have the last write of the database. If that is a deletion by a range or a
/// lease, which names no key, they must have the last put, too.
#[must_use]
pub fn has_last_write(reader: &Reader, entries: &[Entry]) -> bool {
    find_last_write(reader, entries).is_some()
}

fn find_last_write<'a>(reader: &Reader, entries: &'a [Entry]) -> Option<&'a Entry> {
    let file = reader.snapshot();
    let mut cursor = file.cursor(Bucket::Key.name()).ok()??;
    let is_tombstone = |key: &[u8]| matches!(Rev::from_key(key), Some((_, true)));
    let mut record = cursor.last().ok()??;
    if is_tombstone(record.key) {
        let key = KeyValueRef::decode(record.value).ok()?.key;
        let names_key = |entry: &&Entry| deletions(entry).any(|deletion| deletion.key == key);
        if let Some(entry) = entries.iter().rfind(names_key) {
            return Some(entry);
        }
        if !entries.iter().any(deletes_unnamed_keys) {
            return None;
        }
    }
    while is_tombstone(record.key) {
        record = cursor.prev().ok()??;
    }
    let record = KeyValueRef::decode(record.value).ok()?;
    entries.iter().rfind(|entry| {
        puts(entry)
            .any(|put| put.key == record.key && (put.ignore_value || put.value == record.value))
    })
}

/// Whether neither the database nor the entries have a put.
pub(super) fn have_no_puts(reader: &Reader, entries: &[Entry]) -> bool {
    mvcc::stored_revision(reader).is_ok_and(|revision| revision <= 1)
        && entries.iter().flat_map(puts).next().is_none()
}

/// Whether one of the entries may put or delete a key.
pub(super) fn have_writes(entries: &[Entry]) -> bool {
    entries.iter().any(|entry| puts(entry).next().is_some() || deletions(entry).next().is_some())
}

fn deletes_unnamed_keys(entry: &Entry) -> bool {
    matches!(operation(entry), Some(OpRef::LeaseRevoke(_)))
        || deletions(entry).any(|deletion| !deletion.range_end.is_empty())
}

pub(crate) fn puts(entry: &Entry) -> impl Iterator<Item = PutRequestRef<'_>> {
    key_operations(entry).into_iter().filter_map(|op| match op {
        CommittedOp::Put(put) => Some(put),
        _ => None,
    })
}

fn deletions(entry: &Entry) -> impl Iterator<Item = DeleteRangeRequestRef<'_>> {
    key_operations(entry).into_iter().filter_map(|op| match op {
        CommittedOp::DeleteRange(deletion) => Some(deletion),
        _ => None,
    })
}

/// The operations of an entry on keys, in all branches of a transaction.
fn key_operations(entry: &Entry) -> Vec<CommittedOp<'_>> {
    match operation(entry) {
        Some(OpRef::Put(message)) => {
            Vec::from_iter(PutRequestRef::decode(message).map(CommittedOp::Put))
        }
        Some(OpRef::DeleteRange(message)) => {
            Vec::from_iter(DeleteRangeRequestRef::decode(message).map(CommittedOp::DeleteRange))
        }
        Some(OpRef::Txn(message)) => {
            let txns = decode_committed(&entry.data, message).unwrap_or_default();
            txns.into_iter().flat_map(|txn| txn.success.into_iter().chain(txn.failure)).collect()
        }
        _ => Vec::new(),
    }
}

fn operation(entry: &Entry) -> Option<OpRef<'_>> {
    if entry.entry_type != EntryType::Normal {
        return None;
    }
    InternalRequestRef::decode(&entry.data).ok()?.op
}

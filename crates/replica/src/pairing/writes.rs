//! Compares the newest rows of a database with the entries up to its consistent index.
//!
//! Rows that cannot be read neither prove nor contradict anything. The start reports them when it builds the key index.

use api::internal::{InternalRequestRef, OpRef};
use api::key_value::KeyValueRef;
use api::request::PutRequestRef;
use api::txn::{CommittedOp, decode_committed};
use backend::{Bucket, Reader};
use bolt::{Cursor, ReadTx};
use mvcc::Rev;
use raft::{Entry, EntryType};

/// What a row must share with a put.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Compare {
    Keys,
    KeysAndValues,
}

impl Compare {
    fn matches(self, put: &PutRequestRef<'_>, row: &KeyValueRef<'_>) -> bool {
        put.key == row.key && (self == Self::Keys || put.ignore_value || put.value == row.value)
    }
}

/// Returns the index of a put that must have succeeded, but is not among the rows.
///
/// The WAL does not say which requests failed. But a plain put fails only under authentication or an alarm, so the search goes
/// back only through requests that change neither. It thus also ends at the member's last start, which published its name.
pub(super) fn missing_put(rows: &Reader, entries: &[Entry], compare: Compare) -> Option<u64> {
    let file = rows.snapshot();
    if cluster::is_auth_enabled(rows).ok()? || !is_empty(&file, Bucket::Alarm) {
        return None;
    }
    let compacted = mvcc::stored_compact_revision(rows).ok()?;
    let mut stored = StoredPuts::new(&file)?;
    // How many revisions may come from requests whose outcome is unknown.
    let mut uncertain = 0_u64;
    for entry in entries.iter().rev().filter(|entry| !entry.data.is_empty()) {
        let put = match operation(entry)? {
            OpRef::Put(message) => PutRequestRef::decode(message).ok()?,
            OpRef::Txn(_) => {
                uncertain += 1;
                continue;
            }
            OpRef::DeleteRange(_)
            | OpRef::Compaction(_)
            | OpRef::LeaseGrant(_)
            | OpRef::LeaseRevoke(_)
            | OpRef::LeaseCheckpoint(_) => continue,
            _ => return None,
        };
        if put.lease != 0 || put.ignore_value || put.ignore_lease {
            uncertain += 1;
            continue;
        }
        loop {
            let row = stored.previous().ok()?;
            let revision = row.as_ref().map_or(0, |row| row.mod_revision);
            if Some(revision) <= compacted {
                return None;
            }
            match row {
                Some(row) if compare.matches(&put, &row) => break,
                Some(_) if uncertain > 0 => uncertain -= 1,
                _ => return Some(entry.index),
            }
        }
    }
    None
}

/// Whether one of the entries has the newest put of the database.
pub(super) fn has_last_put(rows: &Reader, entries: &[Entry]) -> bool {
    let file = rows.snapshot();
    let Some(mut stored) = StoredPuts::new(&file) else { return false };
    let Ok(Some(row)) = stored.previous() else { return false };
    entries.iter().rev().flat_map(puts).any(|put| Compare::KeysAndValues.matches(&put, &row))
}

/// Whether neither the database nor the entries have a put.
pub(super) fn have_no_puts(rows: &Reader, entries: &[Entry]) -> bool {
    mvcc::stored_revision(rows).is_ok_and(|revision| revision <= 1)
        && entries.iter().all(|entry| puts(entry).is_empty())
}

fn is_empty(file: &ReadTx, bucket: Bucket) -> bool {
    match file.cursor(bucket.name()) {
        Ok(Some(mut cursor)) => matches!(cursor.first(), Ok(None)),
        Ok(None) => true,
        Err(_) => false,
    }
}

fn operation(entry: &Entry) -> Option<OpRef<'_>> {
    if entry.entry_type != EntryType::Normal {
        return None;
    }
    InternalRequestRef::decode(&entry.data).ok()?.op
}

/// The puts of an entry, in all branches of a transaction.
fn puts(entry: &Entry) -> Vec<PutRequestRef<'_>> {
    let mut puts = Vec::new();
    match operation(entry) {
        Some(OpRef::Put(message)) => puts.extend(PutRequestRef::decode(message)),
        Some(OpRef::Txn(message)) => {
            let txns = decode_committed(&entry.data, message).unwrap_or_default();
            for op in txns.iter().flat_map(|txn| txn.success.iter().chain(&txn.failure)) {
                if let CommittedOp::Put(put) = op {
                    puts.push(*put);
                }
            }
        }
        _ => {}
    }
    puts
}

/// Reads the last put of each revision, beginning with the newest.
struct StoredPuts<'a> {
    cursor: Cursor<'a>,
    /// The revision that was returned last.
    revision: Option<i64>,
}

impl<'a> StoredPuts<'a> {
    fn new(file: &'a ReadTx) -> Option<Self> {
        Some(Self { cursor: file.cursor(Bucket::Key.name()).ok()??, revision: None })
    }

    fn previous(&mut self) -> Result<Option<KeyValueRef<'a>>, Box<dyn std::error::Error>> {
        let mut next =
            if self.revision.is_none() { self.cursor.last()? } else { self.cursor.prev()? };
        while let Some(row) = next {
            let (rev, is_tombstone) = Rev::from_key(row.key).ok_or("not a revision")?;
            if !is_tombstone && self.revision != Some(rev.main) {
                self.revision = Some(rev.main);
                return Ok(Some(KeyValueRef::decode(row.value)?));
            }
            next = self.cursor.prev()?;
        }
        Ok(None)
    }
}

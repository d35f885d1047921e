//! Hashes over the key space.

use std::ops::ControlFlow;

use api::key_value::KeyValueRef;
use api::wire::Encode;
use backend::Bucket;

use crate::digest::Digest;
use crate::digests::Entry;
use crate::index::{Cursor, Index, KeyState, Span};
use crate::view::View;
use crate::{Error, Rev};

/// The number of compaction hashes that are kept.
pub(crate) const HASHES_MAX: usize = 10;

/// The hash of the key space at a revision, as compared by HashKV and by the corruption check after
/// compactions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KvHash {
    /// CRC-32C.
    pub hash: u32,
    /// The compact revision at which the hash was computed, -1 if none.
    pub compact_revision: i64,
    /// The revision up to which records are hashed.
    pub revision: i64,
}

/// An unfinished hash. The records of bucket `key` are added in order.
#[derive(Clone, Debug)]
pub(crate) struct Hasher {
    crc: u32,
    compact_rev: i64,
    revision: i64,
}

impl Hasher {
    /// `compact_rev` is the compact revision that the hash is relative to.
    pub(crate) fn new(compact_rev: i64, revision: i64) -> Self {
        Self { crc: crc32c::crc32c(Bucket::Key.name()), compact_rev, revision }
    }

    /// Adds a record, if the hash [covers](Hasher::covers) it.
    fn write(
        &mut self,
        key: &[u8],
        value: &[u8],
        is_retained: impl FnOnce(Rev) -> bool,
    ) -> Result<(), Error> {
        let (rev, tombstone) = parse_revision_key(key)?;
        if self.covers(rev, tombstone, || is_retained(rev)) {
            self.crc = crc32c::crc32c_append(self.crc, key);
            self.crc = crc32c::crc32c_append(self.crc, value);
        }
        Ok(())
    }

    /// Like [`Hasher::write`], from the record's digest.
    pub(crate) fn write_entry(&mut self, entry: Entry, is_retained: bool) {
        if self.covers(entry.rev(), entry.is_tombstone(), || is_retained) {
            self.append(entry.digest);
        }
    }

    /// Adds records that the hash covers.
    pub(crate) fn append(&mut self, records: Digest) {
        self.crc = records.append_to(self.crc);
    }

    /// Whether a record is hashed. `is_retained` is called only for records at or below
    /// `compact_rev`: yes if the compaction keeps the record, or if it keeps no records at all.
    fn covers(&self, rev: Rev, tombstone: bool, is_retained: impl FnOnce() -> bool) -> bool {
        // Members before 3.5.16 remove a tombstone at the compact revision and later ones keep it,
        // so it is never hashed.
        let is_compact_rev_tombstone = rev.main == self.compact_rev && tombstone;
        rev.main <= self.revision
            && !is_compact_rev_tombstone
            && (rev.main > self.compact_rev || is_retained())
    }

    pub(crate) fn finish(&self) -> KvHash {
        KvHash { hash: self.crc, compact_revision: self.compact_rev, revision: self.revision }
    }
}

/// Returns the revision of a record, and whether the record is a tombstone.
pub(crate) fn parse_revision_key(key: &[u8]) -> Result<(Rev, bool), Error> {
    Rev::from_key(key).ok_or(Error::Corrupted { bucket: "key", what: "a key is not a revision" })
}

/// Hashes all records up to `revision`, except those that the compaction to the compact revision
/// removes, whether they are already gone or not.
pub(crate) fn hash_kv(view: &View<'_>, revision: i64) -> Result<(KvHash, i64), Error> {
    let compact_rev = view.shared.compact_rev();
    if revision > 0 && revision < compact_rev {
        return Err(Error::Compacted);
    }
    if revision > view.current_rev {
        return Err(Error::Future);
    }
    let revision = if revision == 0 { view.current_rev } else { revision };
    let LiveRevisions { any_key_exists, revisions: mut retained_revisions } =
        live_revisions(view, revision, compact_rev);
    if !any_key_exists {
        // With no records to keep, etcd's members hash all records that they have.
        // DIFF(etcd): in etcd, the hash then depends on how many records the compaction has removed
        // so far. Here, records that the compaction does not keep are never hashed.
        retained_revisions = live_revisions(view, compact_rev, compact_rev).revisions;
    }
    Ok((hash_records(view, compact_rev, revision, retained_revisions)?, view.current_rev))
}

/// The hash that a compaction at the current revision would record, if no key exists.
pub(crate) fn hash_of_compaction_without_keys(view: &View<'_>) -> Result<Option<KvHash>, Error> {
    let compact_rev = view.shared.compact_rev();
    let LiveRevisions { any_key_exists, revisions: retained_revisions } =
        live_revisions(view, view.current_rev, compact_rev);
    if any_key_exists {
        return Ok(None);
    }
    hash_records(view, compact_rev, view.current_rev, retained_revisions).map(Some)
}

/// Hashes the records after `compact_rev` up to `revision`, and the earlier ones in
/// `retained_revisions`.
fn hash_records(
    view: &View<'_>,
    compact_rev: i64,
    revision: i64,
    retained_revisions: Vec<Rev>,
) -> Result<KvHash, Error> {
    let mut retained_revisions = retained_revisions.into_iter().peekable();
    let mut hasher = Hasher::new(compact_rev, revision);
    let mut hash_range = |hasher: &mut Hasher, from: &[u8], to: &[u8]| {
        let mut result = Ok(());
        view.backend.scan_in_bulk(Bucket::Key, from, to, |key, value| {
            // Both the records and `retained_revisions` are in revision order.
            result = hasher.write(key, value, |rev| {
                while retained_revisions.next_if(|next| *next < rev).is_some() {}
                retained_revisions.peek() == Some(&rev)
            });
            if result.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        result
    };
    if let Some(unfinished) =
        view.shared.unfinished_revision().filter(|pending| *pending <= revision)
    {
        hash_range(&mut hasher, b"", &Rev::first_of(unfinished).to_key())?;
        add_tombstones(view, unfinished, &mut hasher)?;
        hash_range(&mut hasher, &Rev::first_of(unfinished + 1).to_key(), b"")?;
    } else {
        hash_range(&mut hasher, b"", b"")?;
    }
    Ok(hasher.finish())
}

/// Adds the records that the deletion in progress at `revision` will have: one for each key that it
/// removes, in the order of keys.
fn add_tombstones(view: &View<'_>, revision: i64, hasher: &mut Hasher) -> Result<(), Error> {
    let span = Span::new(b"", b"\0").expect("a span without end is never empty");
    let mut cursor = Cursor::default();
    let mut rev = Rev::first_of(revision);
    let mut records = Vec::new();
    while !cursor.is_done() {
        let index = view.shared.index.read();
        index.walk(&span, &mut cursor, revision - 1, knobs::KEYS_PER_LOCK.get(), |key, _| {
            if index.get(key, revision).is_none() {
                records.push(KeyValueRef::tombstone(key).encode_to_vec());
            }
        });
        drop(index);
        for record in records.drain(..) {
            hasher.write(&rev.to_tombstone_key(), &record, |_| true)?;
            rev.sub += 1;
        }
    }
    Ok(())
}

/// Whether etcd finds no key at `revision`.
pub(crate) fn is_hashed_as_empty(view: &View<'_>, revision: i64) -> Result<bool, Error> {
    if revision < view.shared.compact_rev() {
        return Err(Error::Compacted);
    }
    let span = Span::new(b"", b"\0").expect("a span without end is never empty");
    let mut cursor = Cursor::default();
    let mut is_found = false;
    while !is_found && !cursor.is_done() {
        let index = view.shared.index.read();
        index.walk(&span, &mut cursor, revision, knobs::KEYS_PER_LOCK.get(), |key, state| {
            is_found = is_found || is_found_by_etcd(&index, key, state, revision);
        });
    }
    Ok(!is_found)
}

/// When etcd hashes, it overlooks a key that was deleted and put again at the hashed revision.
fn is_found_by_etcd(index: &Index, key: &[u8], state: KeyState, revision: i64) -> bool {
    state.created < revision || index.get(key, revision - 1).is_none()
}

/// The result of [`live_revisions`].
struct LiveRevisions {
    any_key_exists: bool,
    revisions: Vec<Rev>,
}

/// Finds the keys that exist at `revision`, and collects their revisions up to `compact_rev`.
fn live_revisions(view: &View<'_>, revision: i64, compact_rev: i64) -> LiveRevisions {
    let span = Span::new(b"", b"\0").expect("a span without end is never empty");
    let mut cursor = Cursor::default();
    let mut any_key_exists = false;
    let mut retained_revisions = Vec::new();
    while !cursor.is_done() {
        let index = view.shared.index.read();
        index.walk(&span, &mut cursor, revision, knobs::KEYS_PER_LOCK.get(), |key, state| {
            any_key_exists = any_key_exists || is_found_by_etcd(&index, key, state, revision);
            if state.modified.main <= compact_rev {
                retained_revisions.push(state.modified);
            }
        });
    }
    retained_revisions.sort_unstable();
    LiveRevisions { any_key_exists, revisions: retained_revisions }
}

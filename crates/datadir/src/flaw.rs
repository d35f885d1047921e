//! Lets a member's own files show that its data is wrong, which decides a tie between the voters.
//!
//! The hash of a confirmed revision must not change. And the WAL has the key and the value of every
//! put since then, or since the cluster was empty. Its records have checksums, so if it lacks a
//! stored put, the database is wrong.

use std::hash::BuildHasher as _;
use std::ops::ControlFlow;

use api::key_value::KeyValueRef;
use backend::Bucket;
use mvcc::{Reader, Rev};
use platform::Disk;
use rustc_hash::{FxBuildHasher, FxHashSet};

use crate::DataDir;
use crate::findings::Confirmation;
use crate::pairing::{began_empty, puts};

/// Proof that a member's own data is wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Flaw {
    /// The hash of the last [`Confirmation`] has changed.
    #[error("the revisions up to {0}, which a majority has confirmed, have another hash now")]
    ChangedHash(i64),
    /// The WAL lacks the put of this revision.
    #[error("revision {0} has a value that the WAL does not have")]
    UnloggedPut(i64),
}

/// A search for a [`Flaw`].
#[derive(Clone, Copy, Debug)]
pub struct FlawSearch {
    /// The last confirmation of the data.
    pub confirmation: Option<Confirmation>,
    /// The revision that the comparison has covered.
    pub revision: i64,
    /// Whether the WAL is searched too.
    pub reads_wal: bool,
}

impl FlawSearch {
    /// Returns the flaw that the files prove. `committed` is the member's present commit index.
    ///
    /// This may read the whole database and the whole WAL. The member may be running.
    pub fn run<D: Disk>(self, files: &DataDir<D>, reader: &Reader, committed: u64) -> Option<Flaw> {
        if let Some(Confirmation { hash: confirmed, .. }) = self.confirmation
            && let Ok((hash, _)) = reader.hash_kv(confirmed.revision)
            && hash.compact_revision == confirmed.compact_revision
            && hash != confirmed
        {
            return Some(Flaw::ChangedHash(confirmed.revision));
        }
        if !self.reads_wal {
            return None;
        }
        let snapshots = wal::valid_snapshots(&files.disk, &files.wal_dir).ok()?;
        let read_after = |index| LoggedPuts::read(files, &snapshots, index, committed);
        let whole_history = if began_empty(files, &snapshots) { read_after(0) } else { None };
        let (logged_puts, first_revision) = match whole_history {
            Some(logged_puts) => (logged_puts, 0),
            None => {
                let Confirmation { hash, index } = self.confirmation?;
                (read_after(index)?, hash.revision.saturating_add(1))
            }
        };
        logged_puts.find_missing(reader, first_revision, self.revision).map(Flaw::UnloggedPut)
    }
}

/// The puts of a part of the WAL, as hashes.
#[derive(Default)]
struct LoggedPuts {
    keys_and_values: FxHashSet<u64>,
    /// The keys of puts that keep a value, which may be from before that part.
    kept_values: FxHashSet<u64>,
}

impl LoggedPuts {
    /// Returns `None` unless the WAL has all entries after the index `after` up to `committed`.
    fn read<D: Disk>(
        files: &DataDir<D>,
        snapshots: &[wal::SnapshotRecord],
        after: u64,
        committed: u64,
    ) -> Option<Self> {
        let mut logged = Self::default();
        // The terms of the entries that follow `after`.
        let mut terms = Vec::new();
        let position = |index: u64| usize::try_from(index.checked_sub(after)?.checked_sub(1)?).ok();
        let mut has_gap = false;
        let visited = wal::visit_entries(&files.disk, &files.wal_dir, after, |entry| {
            let Some(position) = position(entry.index) else { return terms.clear() };
            has_gap |= position > terms.len();
            terms.truncate(position);
            terms.push(entry.term);
            for put in puts(&entry) {
                logged.keys_and_values.insert(FxBuildHasher.hash_one((put.key, put.value)));
                if put.ignore_value && after > 0 {
                    logged.kept_values.insert(FxBuildHasher.hash_one(put.key));
                }
            }
        });
        // A received snapshot replaces entries that the WAL lacks, or has in other terms.
        let is_logged = |snapshot: &wal::SnapshotRecord| {
            position(snapshot.index).is_none_or(|at| terms.get(at) == Some(&snapshot.term))
        };
        let is_complete = position(committed).is_some_and(|at| at < terms.len());
        let is_whole = !has_gap && is_complete && snapshots.iter().all(is_logged);
        (visited.is_ok() && is_whole).then_some(logged)
    }

    /// The first of these revisions with a stored put that was not logged.
    fn find_missing(&self, reader: &Reader, first: i64, last: i64) -> Option<i64> {
        if first > last {
            return None;
        }
        let mut found = None;
        let start = Rev::first_of(first).to_key();
        let end = Rev::first_of(last.saturating_add(1)).to_key();
        let scanned = reader.backend().scan_in_bulk(Bucket::Key, &start, &end, |at, record| {
            if let Some((rev, false)) = Rev::from_key(at)
                && !mvcc::is_bump_record(record)
                && let Ok(KeyValueRef { key, value, .. }) = KeyValueRef::decode(record)
                && !self.keys_and_values.contains(&FxBuildHasher.hash_one((key, value)))
                && !self.kept_values.contains(&FxBuildHasher.hash_one(key))
            {
                found = Some(rev.main);
                return ControlFlow::Break(());
            }
            ControlFlow::Continue(())
        });
        scanned.ok().and(found)
    }
}

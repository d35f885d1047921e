//! Lets a member's WAL decide a tie between the voters.
//!
//! A WAL that has the cluster's whole history has the key and the value of every stored put. Its
//! records have checksums, so if it lacks one, the database is wrong.

use std::hash::BuildHasher as _;
use std::ops::ControlFlow;

use api::key_value::KeyValueRef;
use backend::Bucket;
use mvcc::{Reader, Rev};
use platform::Disk;
use rustc_hash::{FxBuildHasher, FxHashSet};

use crate::data_dir::DataDir;
use crate::pairing::{began_empty, puts};

/// The first revision up to `revision` with a put that the WAL lacks; `None` if there is none, or
/// if the WAL does not have all entries up to `committed`. That index must cover the revision.
///
/// This reads the whole WAL and the whole database. The member may be running.
pub fn find_unlogged_put<D: Disk>(
    files: &DataDir<D>,
    reader: &Reader,
    revision: i64,
    committed: u64,
) -> Option<i64> {
    let logged_puts = read_history(files, committed)?;
    let mut found = None;
    let end = Rev::first_of(revision.saturating_add(1)).to_key();
    let scanned = reader.backend().scan_in_bulk(Bucket::Key, b"", &end, |record_key, record| {
        if let Some((rev, false)) = Rev::from_key(record_key)
            && let Ok(KeyValueRef { key, value, .. }) = KeyValueRef::decode(record)
            && !logged_puts.contains(&FxBuildHasher.hash_one((key, value)))
        {
            found = Some(rev.main);
            return ControlFlow::Break(());
        }
        ControlFlow::Continue(())
    });
    scanned.ok().and(found)
}

/// The hashes of the keys and values of all logged puts.
fn read_history<D: Disk>(files: &DataDir<D>, committed: u64) -> Option<FxHashSet<u64>> {
    let snapshots = wal::valid_snapshots(&files.disk, &files.wal_dir).ok()?;
    if !began_empty(files, &snapshots) {
        return None;
    }
    let mut logged_puts = FxHashSet::default();
    // The term of the entry at each index.
    let mut terms = vec![0];
    let mut has_gap = false;
    let visited = wal::visit_entries(&files.disk, &files.wal_dir, 0, |entry| {
        has_gap |= entry.index > terms.len() as u64;
        terms.truncate(entry.index as usize);
        terms.push(entry.term);
        logged_puts.extend(puts(&entry).map(|put| FxBuildHasher.hash_one((put.key, put.value))));
    });
    // A received snapshot replaces entries that the WAL lacks, or has in other terms.
    let is_logged =
        |snapshot: &wal::SnapshotRecord| terms.get(snapshot.index as usize) == Some(&snapshot.term);
    let is_whole = !has_gap && terms.len() as u64 > committed && snapshots.iter().all(is_logged);
    (visited.is_ok() && is_whole).then_some(logged_puts)
}

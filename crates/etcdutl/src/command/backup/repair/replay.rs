//! Replays a member's WAL onto a base snapshot, and checks that they share a history.
//!
//! A restored or re-bootstrapped cluster reuses its ID, terms and indexes. The base snapshot
//! therefore needs other evidence of belonging to this history: its last write is in the WAL, or a
//! later record matches the corrupted database.

use std::ops::ControlFlow;

use api::key_value::KeyValueRef;
use apply::Options;
use backend::{Bucket, Committer, Reader};
use cluster::Cluster;
use datadir::boot::apply_entries;
use datadir::survey::{SEARCHED_ENTRIES, has_last_write};
use mvcc::Rev;
use platform::OsDisk;
use raft::Entry;

use super::Member;
use crate::database::Database;
use crate::failure::{Failure, Result};

/// Replays the WAL up to its commit index. The result keeps the database locked.
pub(super) fn catch_up(base_snapshot: Database, member: &Member) -> Result<Committer<OsDisk>> {
    let Database { mut backend, mut committer } = base_snapshot;
    let consistent_index = backend.consistent_index();
    let read = |look_back| {
        wal::read_until_damage(
            &OsDisk,
            &member.locked.dir.wal_dir,
            consistent_index.index.saturating_sub(look_back),
        )
    };
    let replay = [SEARCHED_ENTRIES, 1].into_iter().find_map(|look_back| match read(look_back) {
        Ok((replay, None))
            if replay.entries.iter().any(|wal_entry| {
                (wal_entry.index, wal_entry.term) == (consistent_index.index, consistent_index.term)
            }) =>
        {
            Some(replay)
        }
        _ => None,
    });
    let replay = replay.ok_or_else(|| {
        Failure::new("the backup lacks the rows of a damaged page, and the member's log does not reach back to its newest base")
    })?;
    let (earlier, later) = replay.entries.split_at(
        replay.entries.partition_point(|wal_entry| wal_entry.index <= consistent_index.index),
    );
    let base_revision = mvcc::stored_revision(&backend.reader())?;
    let shares_history = has_last_write(&backend.reader(), earlier)
        || matches_compacted_snapshot(&backend.reader(), earlier)?;

    committer.add_checksums(&mut backend, |_| ())?;
    let mut cluster = Cluster::restore(&backend)?;
    cluster.set_ids(member.wal_metadata.node_id, member.wal_metadata.cluster_id);
    let options = Options { member_id: member.wal_metadata.node_id, ..Options::default() };
    let committed = later.partition_point(|entry| entry.index <= replay.hard_state.commit);
    let applier = apply_entries(backend, &mut committer, cluster, options, &later[..committed])?;
    let newest_common = compare(member, &applier.backend().reader())?;
    if !shares_history && newest_common <= base_revision {
        return Err(Failure::new(
            "nothing shows that the member's log continues the newest base of the backup",
        ));
    }
    Ok(committer)
}

/// Whether the base has no record, or ends with a compacted deletion of a key that these entries
/// name. The put that [`has_last_write`] looks for is gone then.
fn matches_compacted_snapshot(base_snapshot: &Reader, entries: &[Entry]) -> Result<bool> {
    let file = base_snapshot.snapshot();
    let Some(mut cursor) = file.cursor(Bucket::Key.name())? else { return Ok(true) };
    let Some(record) = cursor.last()? else { return Ok(true) };
    let Some((deleted, true)) = Rev::from_key(record.key) else { return Ok(false) };
    let key = KeyValueRef::decode(record.value)?.key;
    if key.is_empty() || deleted.main > mvcc::stored_compact_revision(base_snapshot)?.unwrap_or(0) {
        return Ok(false);
    }
    Ok(entries.iter().any(|entry| entry.data.windows(key.len()).any(|part| part == key)))
}

/// Compares the records that the member can still read with the rebuilt ones. Returns the newest
/// revision that both have.
fn compare(member: &Member, rebuilt: &Reader) -> Result<i64> {
    let Some(member_reader) = member.reader() else { return Ok(0) };
    let compact_revision = mvcc::stored_compact_revision(rebuilt)?.unwrap_or(0);
    let rebuilt_revision = mvcc::stored_revision(rebuilt)?;
    let gaps = member_reader
        .snapshot()
        .corrupted_pages()
        .into_iter()
        .filter(|gap| gap.bucket == [Bucket::Key.name()]);
    let mut newest_common_revision = 0;
    let mut mismatch_revision = None;
    for from in [Vec::new()].into_iter().chain(gaps.filter_map(|gap| gap.to)) {
        // Each scan ends at the next corrupted page.
        let _ = member_reader.scan(Bucket::Key, &from, &[], 0, |key, value| {
            let revision = Rev::from_key(key).map_or(0, |(rev, _)| rev.main);
            match rebuilt.get(Bucket::Key, key) {
                Ok(Some(record)) if record == value => newest_common_revision = revision,
                Ok(None) if revision <= compact_revision || revision > rebuilt_revision => {}
                _ => mismatch_revision = Some(revision),
            }
            if mismatch_revision.is_some() {
                ControlFlow::Break(())
            } else {
                ControlFlow::Continue(())
            }
        });
    }
    match mismatch_revision {
        Some(revision) => Err(Failure::new(format!(
            "the backup and the member differ at revision {revision}, so they have different histories. Check that this is \
             the member's own store, and restore nothing from another"
        )).with_commands(|words| format!("`etcdutl backup list {}` may show another timeline.", words.store))),
        None => Ok(newest_common_revision),
    }
}

//! Applies a member's log to a base of the backup, and checks that the two belong together.
//!
//! A cluster that was restored or founded again repeats its id, its terms and its indexes. So something must show that the base
//! is of this history: its last write in the log, or a later row in the damaged database.

use std::ops::ControlFlow;
use std::time::Duration;

use api::key_value::KeyValueRef;
use apply::{Applier, Input, Options, Output};
use backend::{Bucket, Committer, Reader};
use cluster::Cluster;
use mvcc::Rev;
use platform::OsDisk;
use raft::Entry;

use super::Member;
use crate::database::Database;
use crate::failure::{Failure, Result};

/// How many entries before the base are searched for its last write.
const SEARCHED_ENTRIES: u64 = 1000;
/// How many entries are applied between two commits at most.
const BATCH_ENTRIES: usize = 1000;

/// Brings the base to the last entry that the log knows to be committed. The result keeps it locked.
pub(super) fn catch_up(base: Database, member: &Member) -> Result<Committer<OsDisk>> {
    let Database { mut backend, mut committer } = base;
    let at = backend.consistent_index();
    let read =
        |before| wal::read_until_damage(&OsDisk, &member.wal_dir, at.index.saturating_sub(before));
    let log = [SEARCHED_ENTRIES, 1].into_iter().find_map(|before| match read(before) {
        Ok((log, None))
            if log.entries.iter().any(|it| (it.index, it.term) == (at.index, at.term)) =>
        {
            Some(log)
        }
        _ => None,
    });
    let log = log.ok_or_else(|| {
        Failure::new("the backup lacks the rows of a damaged page, and the member's log does not reach back to its newest base")
    })?;
    let (earlier, later) =
        log.entries.split_at(log.entries.partition_point(|it| it.index <= at.index));
    let is_linked = has_last_write(&backend.reader(), earlier)?;
    let base_revision = mvcc::stored_revision(&backend.reader())?;

    committer.seal(&mut backend, |_| ())?;
    let mut cluster = Cluster::restore(&backend)?;
    cluster.set_ids(member.ids.node_id, member.ids.cluster_id);
    let conf_state = cluster.conf_state();
    let now = Duration::ZERO;
    let options = Options { member_id: member.ids.node_id, ..Options::default() };
    let (mut applier, _hub) =
        Applier::restore(backend, options, cluster, conf_state, at.index, now)?;
    let committed = later.partition_point(|entry| entry.index <= log.hard_state.commit);
    for entries in later[..committed].chunks(BATCH_ENTRIES) {
        let mut output = Output::default();
        applier.handle(Input::Entries(entries.to_vec()), now, &mut output);
        while let Some(batch) = output.commit.take().or_else(|| applier.close()) {
            applier.handle(Input::Committed(committer.commit(batch)?), now, &mut output);
        }
    }
    let newest_common = compare(member, &applier.backend().reader())?;
    if !is_linked && newest_common <= base_revision {
        return Err(Failure::new(
            "nothing shows that the member's log continues the newest base of the backup",
        ));
    }
    Ok(committer)
}

/// Whether the base has no write, or its last one is among these entries.
fn has_last_write(base: &Reader, entries: &[Entry]) -> Result<bool> {
    let file = base.snapshot();
    let Some(mut cursor) = file.cursor(Bucket::Key.name())? else { return Ok(true) };
    let Some(row) = cursor.last()? else { return Ok(true) };
    let row = KeyValueRef::decode(row.value)?;
    let has = |entry: &Entry, part: &[u8]| {
        part.is_empty() || entry.data.windows(part.len()).any(|it| it == part)
    };
    Ok(!row.key.is_empty()
        && entries.iter().rev().any(|entry| has(entry, row.key) && has(entry, row.value)))
}

/// Compares the rows that the member can still read with the rebuilt ones. Returns the newest revision that both have.
fn compare(member: &Member, rebuilt: &Reader) -> Result<i64> {
    let Some(own) = member.rows() else { return Ok(0) };
    let compacted = mvcc::stored_compact_revision(rebuilt)?.unwrap_or(0);
    let reached = mvcc::stored_revision(rebuilt)?;
    let holes =
        own.snapshot().holes().into_iter().filter(|hole| hole.bucket == [Bucket::Key.name()]);
    let mut newest = 0;
    let mut differing = None;
    for from in [Vec::new()].into_iter().chain(holes.filter_map(|hole| hole.to)) {
        // Each scan ends at the next hole.
        let _ = own.scan(Bucket::Key, &from, &[], 0, |key, value| {
            let revision = Rev::from_key(key).map_or(0, |(rev, _)| rev.main);
            match rebuilt.get(Bucket::Key, key) {
                Ok(Some(row)) if row == value => newest = revision,
                Ok(None) if revision <= compacted || revision > reached => {}
                _ => differing = Some(revision),
            }
            if differing.is_some() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        });
    }
    match differing {
        Some(revision) => Err(Failure::new(format!(
            "the backup and the member differ at revision {revision}, so they have different histories. Check that this is \
             the member's own store, and restore nothing from another. `etcdutl backup list STORE` may show another timeline"
        ))),
        None => Ok(newest),
    }
}

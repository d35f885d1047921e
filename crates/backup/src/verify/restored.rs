//! Restores a point in the work directory, and compares it with the hashes that the cluster had.
//!
//! Hashes are recorded for some revisions only. A hash covers all records up to its revision that
//! no compaction has removed. So a point without one is compared at the nearest revisions before
//! and after it that have one.

use std::path::Path;

use crate::local_db::scratch_file;
use crate::rebuild::rebuild_in;
use crate::{ClusterHash, Error, Nanos, Result, Store, Target, format_time, local_db};

/// The outcome of [`verify_restore`].
#[derive(Debug)]
pub struct RestoreReport {
    /// The time of the base that was used.
    pub base_time: Nanos,
    /// The recorded hashes that the restored data matches, oldest first. It is empty if none could
    /// be compared.
    pub matched: Vec<ClusterHash>,
    /// The storage version of the database; empty for etcd before 3.6.
    pub storage_version: String,
}

/// Restores a target, checks the pages and records of the result, and compares its hash with the
/// cluster's.
///
/// # Errors
/// If the target cannot be restored, or its hash does not match.
pub async fn verify_restore(
    store: &Store,
    target: &Target<'_>,
    work_dir: &Path,
) -> Result<RestoreReport> {
    let timeline = target.timeline;
    let in_head = timeline.head.iter().flat_map(|head| &head.hashes);
    let mut hashes = Vec::new();
    for recorded in
        timeline.base_snapshots.iter().flat_map(|base_snapshot| &base_snapshot.hash).chain(in_head)
    {
        hashes.extend(recorded.open(store).await?);
    }
    hashes.sort_by_key(|hash| (hash.revision, hash.member_count));
    let (earlier, later) =
        hashes.split_at(hashes.partition_point(|hash| hash.revision <= target.revision));
    let mut report = compare(store, target, earlier.iter().rev(), work_dir).await?;
    let used_base = target
        .base_snapshots
        .iter()
        .copied()
        .find(|candidate| candidate.restore_point.first_seen_at == report.base_time);
    if report.matched.last().is_none_or(|hash| hash.revision < target.revision)
        && let Some((used_base, next)) = used_base.zip(later.first())
        && next.revision <= timeline.last_restorable_point(used_base).revision
    {
        let later_target =
            Target { timeline, revision: next.revision, base_snapshots: vec![used_base] };
        let later_report = compare(store, &later_target, later[..1].iter(), work_dir).await?;
        report.matched.extend(later_report.matched);
    }
    Ok(report)
}

/// Restores a target, and compares it with the first of the hashes that can be compared.
async fn compare(
    store: &Store,
    target: &Target<'_>,
    hashes: impl Iterator<Item = &ClusterHash>,
    work_dir: &Path,
) -> Result<RestoreReport> {
    let file = scratch_file(work_dir)?;
    let base_time = Box::pin(rebuild_in(store, target, &file, "the local copy".as_ref())).await?;
    let database = local_db::open_checked(&file)?;
    local_db::scan(&database, |record| record.change(&database).map(drop))?;
    let storage_version = local_db::storage_version(&database);
    for hash in hashes {
        match hash.matches(&database, work_dir)? {
            Some(true) => {
                return Ok(RestoreReport { base_time, matched: vec![*hash], storage_version });
            }
            Some(false) => {
                return Err(Error::Inconsistent(format!(
                    "the restored data does not have the hash {} that the cluster had at revision {}. The base of {} or a \
                     segment after it came from a damaged member. Restore a point from another base; `etcdutl backup list {}` shows them",
                    hash.hash,
                    hash.revision,
                    format_time(base_time),
                    store.arguments()
                )));
            }
            None => {}
        }
    }
    Ok(RestoreReport { base_time, matched: Vec::new(), storage_version })
}

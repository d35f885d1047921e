//! Restores a point, and compares it with the hashes that the cluster had.
//!
//! Hashes are recorded for some revisions only. A hash covers all records up to its revision that
//! no compaction has removed. So a point without one is compared at the nearest revisions before
//! and after it that have one.

use std::fs::File;
use std::path::Path;

use tracing::warn;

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
    restore_in(store, target, &scratch_file(work_dir)?, work_dir, false).await
}

/// Like [`verify_restore`], and leaves the database in `file`.
pub(crate) async fn restore_in(
    store: &Store,
    target: &Target<'_>,
    file: &File,
    work_dir: &Path,
    skip_hash_check: bool,
) -> Result<RestoreReport> {
    let hashes = if skip_hash_check { Vec::new() } else { recorded_hashes(store, target).await? };
    let (earlier, later) =
        hashes.split_at(hashes.partition_point(|hash| hash.revision <= target.revision));
    // The later revision comes first, so that one file serves for both.
    let mut matched_later = Vec::new();
    if earlier.last().is_none_or(|hash| hash.revision < target.revision)
        && let Some(next) = later.first()
        && next.revision <= target.timeline.last_restorable_point(target.base_snapshots[0]).revision
    {
        let later_target = Target { revision: next.revision, ..target.clone() };
        match compare(store, &later_target, file, later[..1].iter(), work_dir).await {
            Ok(report) => matched_later = report.matched,
            // What is lost after the target does not matter, and what it needs itself fails below.
            Err(Error::Key(_) | Error::Rejected(_)) => {}
            Err(error) if error.is_loss() => {}
            Err(error) => return Err(error),
        }
    }
    let mut report = compare(store, target, file, earlier.iter().rev(), work_dir).await?;
    report.matched.extend(matched_later);
    if report.matched.is_empty() {
        warn!("the data was compared with no hash of the cluster");
    }
    Ok(report)
}

/// The hashes of a target's timeline that can be decrypted, oldest first.
async fn recorded_hashes(store: &Store, target: &Target<'_>) -> Result<Vec<ClusterHash>> {
    let timeline = target.timeline;
    let in_bases = timeline.base_snapshots.iter().flat_map(|base_snapshot| &base_snapshot.hash);
    let in_head = timeline.head.iter().flat_map(|head| &head.hashes);
    let mut hashes = Vec::new();
    for recorded in in_bases.chain(in_head) {
        hashes.extend(recorded.open(store).await?);
    }
    hashes.sort_by_key(|hash| (hash.revision, hash.member_count));
    Ok(hashes)
}

/// Restores a target, and compares it with the first of the hashes that can be compared.
async fn compare(
    store: &Store,
    target: &Target<'_>,
    file: &File,
    hashes: impl Iterator<Item = &ClusterHash>,
    work_dir: &Path,
) -> Result<RestoreReport> {
    let base_time = Box::pin(rebuild_in(store, target, file, "the local copy".as_ref())).await?;
    target.check_users_are_current(base_time)?;
    let database = local_db::open_checked(file)?;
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
                     segment after it came from a damaged member. Restore a point from another base; `etcdutl backup list {}` shows them. \
                     If there is none, --skip-hash-check restores or exports this data all the same",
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

//! Compares a snapshot with the hashes of the members. A wrong value in a well-formed page passes
//! every other check.

use std::fs::File;

use tracing::warn;

use super::member_hashes::HashPoll;
use super::{FollowOptions, snapshot};
use crate::{ClusterHash, Result, hash, local_db};

pub(super) enum SnapshotCheck {
    /// More members match the snapshot's hash than contradict it.
    Confirmed(ClusterHash),
    /// At least as many members contradict the snapshot's hash as match it.
    Mismatch {
        hashes: String,
        /// Whether no other hash has a majority either.
        is_tie: bool,
    },
    /// Too few members returned a comparable hash, usually because of a concurrent compaction.
    Unknown,
}

/// Checks the snapshot in a file, which is at `revision`.
pub(super) async fn check(
    options: &FollowOptions,
    cluster: u64,
    file: &File,
    revision: i64,
) -> Result<SnapshotCheck> {
    let compact_revision = hash::compact_revision(&local_db::open(file)?)?;
    // A member that responds to a probe has applied the revision.
    let HashPoll { members, voters, member_hashes } =
        HashPoll::run(options, cluster, |_| revision, compact_revision).await?;
    let distinct_hashes = member_hashes.distinct();
    let work_dir = options.work_dir.clone();
    let compare = move |file: &File| {
        let database = local_db::open(file)?;
        let compared =
            distinct_hashes.into_iter().map(|hash| Ok((hash, hash.matches(&database, &work_dir)?)));
        compared.collect::<Result<Vec<_>>>()
    };
    let compared = snapshot::on_thread(file, compare).await?;
    let hashes_where = |outcome: bool| {
        compared.iter().filter(move |(_, matches)| *matches == Some(outcome)).map(|(hash, _)| *hash)
    };
    let matching_members: u32 = hashes_where(true).map(|hash| hash.member_count).sum();
    let mismatching_members: u32 = hashes_where(false).map(|hash| hash.member_count).sum();
    if mismatching_members > 0 && mismatching_members >= matching_members {
        let is_tie = hashes_where(false).all(|hash| hash.member_count <= matching_members.max(1));
        return Ok(SnapshotCheck::Mismatch { hashes: member_hashes.describe(), is_tie });
    }
    let has_others = members.iter().any(|member| member.probe.member != members[0].probe.member);
    Ok(match hashes_where(true).next() {
        Some(hash) if matching_members > 1 || !has_others => {
            if matching_members == 1 && voters > 1 {
                warn!("only its own member confirms the snapshot. List all members in --endpoints");
            }
            SnapshotCheck::Confirmed(ClusterHash { member_count: matching_members, ..hash })
        }
        _ => SnapshotCheck::Unknown,
    })
}

//! The compaction hash check.

use cluster::hashes::{majority, tally};
use cluster::hex;
use gotext::std_duration;
use mvcc::KvHash;
use replica::to_hash;
use tracing::{error, info, warn};

use super::hashes::{Peer, PeerHashes, fetch_all, hash_of};
use super::learners::DifferingLearners;
use crate::peers::requests::PeerRequests;

/// The member ID in a CORRUPT alarm if no hash has a majority, as in etcd.
const UNIDENTIFIED_MEMBER: u64 = 0;

/// Compares the hashes of recent compactions, newest first, until a comparison is conclusive.
/// `verified_revision` is the revision up to which all members are known to match.
pub(super) async fn check(
    requests: &PeerRequests,
    learners: &DifferingLearners,
    verified_revision: &mut i64,
) {
    let local_id = requests.state.member_id;
    info!(
        "local-member-id" = hex(local_id),
        timeout = std_duration(requests.timeout),
        "starting compact hash check"
    );
    let mut hashes = requests.reader().compaction_hashes();
    hashes.retain(|hash| hash.revision > *verified_revision);
    hashes.sort_unstable_by_key(|hash| std::cmp::Reverse(hash.revision));
    let mut hashes_checked = hashes.len();
    for (number, local) in (1..).zip(hashes) {
        let PeerHashes { peers, differing_learners } =
            fetch_all(&requests.state.cluster(), local, requests.timeout, &requests.tls).await;
        learners.add(&differing_learners);
        if peers.is_empty() {
            continue;
        }
        let result = compare_hashes(local_id, local, &peers);
        match &result {
            CheckResult::Unknown => continue,
            // The comparison is repeated, so that it raises the alarm if such a learner is
            // promoted.
            CheckResult::Equal if !differing_learners.is_empty() => {}
            CheckResult::Equal => *verified_revision = local.revision,
            CheckResult::Differ(ids) => ids.iter().for_each(|id| requests.raise_corrupt_alarm(*id)),
        }
        hashes_checked = number;
        break;
    }
    info!("number-of-hashes-checked" = hashes_checked, "finished compaction hash check");
}

/// The result of comparing the hashes of a compaction.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum CheckResult {
    /// Unknown, because a member did not return a hash that can be compared.
    Unknown,
    /// All members have the same data.
    Equal,
    /// These members differ from the majority; 0 if no hash has a majority.
    Differ(Vec<u64>),
}

pub(super) fn compare_hashes(local_id: u64, local: KvHash, peers: &[Peer]) -> CheckResult {
    let mut votes = vec![(local_id, local.hash)];
    for peer in peers {
        let reason = match &peer.response {
            Ok(remote) if hash_of(remote).is_comparable(to_hash(local)) => {
                votes.push((peer.id, remote.hash));
                continue;
            }
            Ok(remote) => format!(
                "the peer's CompactRevision {} doesn't match leader's CompactRevision {}",
                remote.compact_revision, local.compact_revision
            ),
            Err(_) => "no response".to_owned(),
        };
        warn!(
            "number-of-peers" = peers.len(),
            "leader-id" = hex(local_id),
            "peer-id" = hex(peer.id),
            reason,
            "Skipped peer's hash"
        );
    }
    if votes.iter().any(|(_, hash)| *hash != local.hash) {
        return CheckResult::Differ(minority_members(local_id, local, &votes, peers.len() + 1));
    }
    let peers_checked = votes.len() - 1;
    if peers_checked < peers.len() {
        warn!(
            "number-of-peers-checked" = peers_checked,
            "number-of-peers" = peers.len(),
            revision = local.revision,
            "compactRevision" = local.compact_revision,
            "skipped revision in compaction hash check; was not able to check all peers"
        );
        return CheckResult::Unknown;
    }
    info!(
        "number-of-peers-checked" = peers_checked,
        revision = local.revision,
        "compactRevision" = local.compact_revision,
        "successfully checked hash on whole cluster"
    );
    CheckResult::Equal
}

/// The members whose hash is not that of the majority; 0 if no hash has a majority.
fn minority_members(
    local_id: u64,
    local: KvHash,
    votes: &[(u64, u32)],
    member_count: usize,
) -> Vec<u64> {
    let majority_hash = majority(votes.iter().copied(), member_count);
    let mut by_hash = tally(votes.iter().copied().filter(|(_, hash)| Some(*hash) != majority_hash));
    by_hash.sort_unstable();
    if majority_hash.is_none() {
        error!(
            "leader-id" = hex(local_id),
            "leader-revision" = local.revision,
            "leader-compact-revision" = local.compact_revision,
            "leader-hash" = local.hash,
            "Detected compaction hash mismatch but cannot identify the corrupted members, so intentionally set the memberID as 0"
        );
    }
    for (hash, ids) in &by_hash {
        let ids: Vec<String> = ids.iter().map(|id| hex(*id)).collect();
        error!(
            "leader-id" = hex(local_id),
            "leader-revision" = local.revision,
            "leader-compact-revision" = local.compact_revision,
            "leader-hash" = local.hash,
            "peer-hash" = *hash,
            "peer-ids" = ids.join(","),
            "quorum-exist" = majority_hash.is_some(),
            "Detected compaction hash mismatch"
        );
    }
    match majority_hash {
        Some(_) => by_hash.into_iter().flat_map(|(_, ids)| ids).collect(),
        None => vec![UNIDENTIFIED_MEMBER],
    }
}

//! The periodic corruption check, over all revisions.

use cluster::hex;
use mvcc::KvHash;
use replica::to_hash;
use tracing::{info, warn};

use super::hashes::{Peer, PeerHashes, fetch_all, hash_of};
use super::learners::DifferingLearners;
use crate::peers::requests::PeerRequests;

/// Compares the hashes of all revisions.
pub(super) async fn check(
    requests: &PeerRequests,
    learners: &DifferingLearners,
) -> Result<(), String> {
    let (first_hash, _) = requests.hash_kv(0).await?;
    let PeerHashes { peers, differing_learners } =
        fetch_all(&requests.state.cluster(), first_hash, requests.timeout, &requests.tls).await;
    learners.add(&differing_learners);
    requests.linearizable_read().await.map_err(|err| err.to_string())?;
    let (second_hash, current_revision) = requests.hash_kv(0).await?;
    let peers_checked = peers.iter().filter(|peer| peer.response.is_ok()).count();
    if let Some(id) =
        find_corrupt(requests.state.member_id, first_hash, second_hash, current_revision, &peers)
    {
        requests.raise_corrupt_alarm(id);
    }
    info!("number-of-peers-checked" = peers_checked, "finished peer corruption check");
    Ok(())
}

/// The member to raise the CORRUPT alarm for: the first whose hash cannot be explained by this
/// leader's Raft log, which may be the leader itself. `current_revision` is the leader's revision
/// when it computed the second of its hashes.
pub(super) fn find_corrupt(
    local_id: u64,
    first_hash: KvHash,
    second_hash: KvHash,
    current_revision: i64,
    peers: &[Peer],
) -> Option<u64> {
    let mut corrupt_id = None;
    if to_hash(second_hash).contradicts(to_hash(first_hash)) {
        warn!(
            "revision-1" = first_hash.revision,
            "compact-revision-1" = first_hash.compact_revision,
            "hash-1" = first_hash.hash,
            "revision-2" = second_hash.revision,
            "compact-revision-2" = second_hash.compact_revision,
            "hash-2" = second_hash.hash,
            "found hash mismatch"
        );
        corrupt_id = Some(local_id);
    }
    for (peer, remote) in peers.iter().filter_map(|peer| Some((peer, peer.response.as_ref().ok()?)))
    {
        let id = hex(peer.id);
        if remote.revision > current_revision {
            warn!(
                "leader-revision" = current_revision,
                "follower-revision" = remote.revision,
                "follower-peer-id" = id,
                "revision from follower must be less than or equal to leader's"
            );
            corrupt_id = corrupt_id.or(Some(peer.id));
        }
        if remote.compact_revision > second_hash.compact_revision {
            warn!(
                "leader-compact-revision" = second_hash.compact_revision,
                "follower-compact-revision" = remote.compact_revision,
                "follower-peer-id" = id,
                "compact revision from follower must be less than or equal to leader's"
            );
            corrupt_id = corrupt_id.or(Some(peer.id));
        }
        if hash_of(remote).contradicts(to_hash(first_hash)) {
            warn!(
                "leader-compact-revision" = second_hash.compact_revision,
                "leader-hash" = first_hash.hash,
                "follower-compact-revision" = remote.compact_revision,
                "follower-hash" = remote.hash,
                "follower-peer-id" = id,
                "same compact revision then hashes must match"
            );
            corrupt_id = corrupt_id.or(Some(peer.id));
        }
    }
    corrupt_id
}

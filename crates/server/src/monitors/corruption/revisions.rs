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
    let (before, _) = requests.hash_kv(0).await?;
    let PeerHashes { peers, differing_learners } =
        fetch_all(&requests.state.cluster(), before, requests.timeout, &requests.tls).await;
    learners.add(&differing_learners);
    requests.linearizable_read().await.map_err(|err| err.to_string())?;
    let (after, current) = requests.hash_kv(0).await?;
    let peers_checked = peers.iter().filter(|peer| peer.response.is_ok()).count();
    if let Some(id) = find_corrupt(requests.state.member_id, before, after, current, &peers) {
        requests.raise_corrupt_alarm(id);
    }
    info!("number-of-peers-checked" = peers_checked, "finished peer corruption check");
    Ok(())
}

/// The member to raise the CORRUPT alarm for: the first whose hash cannot be explained by this
/// leader's Raft log, which may be the leader itself. `current` is the leader's revision when it
/// computed the second of its hashes.
pub(super) fn find_corrupt(
    local_id: u64,
    before: KvHash,
    after: KvHash,
    current: i64,
    peers: &[Peer],
) -> Option<u64> {
    let mut corrupt_id = None;
    if to_hash(after).contradicts(to_hash(before)) {
        warn!(
            "revision-1" = before.revision,
            "compact-revision-1" = before.compact_revision,
            "hash-1" = before.hash,
            "revision-2" = after.revision,
            "compact-revision-2" = after.compact_revision,
            "hash-2" = after.hash,
            "found hash mismatch"
        );
        corrupt_id = Some(local_id);
    }
    for (peer, remote) in peers.iter().filter_map(|peer| Some((peer, peer.response.as_ref().ok()?)))
    {
        let id = hex(peer.id);
        if remote.revision > current {
            warn!(
                "leader-revision" = current,
                "follower-revision" = remote.revision,
                "follower-peer-id" = id,
                "revision from follower must be less than or equal to leader's"
            );
            corrupt_id = corrupt_id.or(Some(peer.id));
        }
        if remote.compact_revision > after.compact_revision {
            warn!(
                "leader-compact-revision" = after.compact_revision,
                "follower-compact-revision" = remote.compact_revision,
                "follower-peer-id" = id,
                "compact revision from follower must be less than or equal to leader's"
            );
            corrupt_id = corrupt_id.or(Some(peer.id));
        }
        if hash_of(remote).contradicts(to_hash(before)) {
            warn!(
                "leader-compact-revision" = after.compact_revision,
                "leader-hash" = before.hash,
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

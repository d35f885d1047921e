//! Fetches the hashes of the other members.

use std::time::Duration;

use cluster::hashes::Hash;
use cluster::{Cluster, Contact, Member, hex};
use futures_util::future::join_all;
use mvcc::KvHash;
use replica::{has_added_itself, to_hash};
use tracing::{error, warn};
use transport::{HashKv, Tls};

use crate::peers::http_client::{HashError, PeerHttpClient};

/// A peer and its response.
#[derive(Clone, Debug)]
pub(super) struct Peer {
    pub(super) id: u64,
    pub(super) urls: Vec<String>,
    pub(super) response: Result<HashKv, HashError>,
}

/// The responses of the peers.
#[derive(Debug, Default)]
pub(super) struct PeerHashes {
    /// The members that [can raise the alarm](is_alarm_eligible).
    pub(super) peers: Vec<Peer>,
    /// The IDs of the members that cannot raise it, and whose data differs.
    pub(super) differing_learners: Vec<u64>,
}

/// The hash in a member's response.
pub(super) fn hash_of(response: &HashKv) -> Hash {
    let HashKv { hash: value, compact_revision, hash_revision: revision, .. } = *response;
    Hash { value, compact_revision, revision }
}

/// Queries all other members for their hash at the revision of `local`, except those without URLs.
pub(super) async fn fetch_all(
    cluster: &Cluster,
    local: KvHash,
    timeout: Duration,
    tls: &Tls,
) -> PeerHashes {
    let revision = local.revision;
    let peer_client = PeerHttpClient::new(tls, timeout);
    let is_queried =
        |member: &&Member| member.id != cluster.local_id() && !member.peer_urls.is_empty();
    let members = cluster.members().filter(is_queried);
    let responses = join_all(members.map(|member| query(cluster, member, revision, &peer_client)));
    let mut hashes = PeerHashes::default();
    for (peer, is_eligible) in responses.await {
        if is_eligible {
            hashes.peers.push(peer);
        } else if peer.response.is_ok_and(|remote| hash_of(&remote).contradicts(to_hash(local))) {
            error!(
                "remote-peer-id" = hex(peer.id),
                "remote-peer-name" = cluster.member(peer.id).map(|member| member.name.as_str()),
                revision,
                advice = "if the voters agree with each other, replace that learner before it gets a vote; see docs/tasks/corrupt.md",
                "a learner has other data than this member; no alarm is raised for it"
            );
            hashes.differing_learners.push(peer.id);
        }
    }
    hashes.peers.sort_unstable_by_key(|peer| peer.id);
    hashes
}

/// Returns a member's response, and whether it can raise the alarm. The request is not hedged,
/// since the member would hash twice.
async fn query(
    cluster: &Cluster,
    member: &Member,
    revision: i64,
    peer_client: &PeerHttpClient,
) -> (Peer, bool) {
    let fetch_hash = async {
        let mut response = Err(HashError::Failed("no URL".to_owned()));
        for url in &member.peer_urls {
            response = peer_client.hash(url, cluster.id(), revision).await;
            let Err(err) = &response else { break };
            warn!(
                "local-member-id" = hex(cluster.local_id()),
                "requested-revision" = revision,
                "remote-peer-endpoint" = url,
                error = %err,
                "failed hash kv request"
            );
        }
        response
    };
    let (response, eligibility) = tokio::join!(fetch_hash, is_alarm_eligible(member, peer_client));
    let is_eligible = match eligibility {
        Some(is_eligible) => is_eligible,
        // A learner that returned a hash counts unless it reports being a standby. The query is
        // retried once, since an alarm stops all writes.
        None if response.is_ok() => is_alarm_eligible(member, peer_client).await != Some(false),
        None => false,
    };
    (Peer { id: member.id, urls: member.peer_urls.clone(), response }, is_eligible)
}

/// Whether a member's hash can raise CORRUPT or fail startup; `None` for a learner that does not
/// say whether it is a standby.
// DIFF(etcd): in etcd every learner counts.
async fn is_alarm_eligible(member: &Member, peer_client: &PeerHttpClient) -> Option<bool> {
    if !member.is_learner {
        return Some(true);
    }
    if has_added_itself(member.id) {
        return Some(false);
    }
    match peer_client.version_of(member, false).await.ok()?.contact {
        Contact::Silent => None,
        Contact::Ordinary => Some(true),
        Contact::Standby(_) | Contact::Busy => Some(false),
    }
}

//! Fetches the hashes of the other members.

use std::time::Duration;

use cluster::hashes::Hash;
use cluster::{Cluster, Contact, Member, hex};
use mvcc::KvHash;
use replica::{has_added_itself, to_hash};
use tokio::task::JoinSet;
use tracing::{error, warn};
use transport::{HashKv, Tls};

use crate::peers::pages::{HashRefusal, PeerHttpClient};

/// A peer and its response.
#[derive(Clone, Debug)]
pub(super) struct Peer {
    pub(super) id: u64,
    pub(super) urls: Vec<String>,
    pub(super) answer: Result<HashKv, HashRefusal>,
}

/// The responses of the peers.
#[derive(Debug, Default)]
pub(super) struct PeerHashes {
    /// The members that [count](counts).
    pub(super) peers: Vec<Peer>,
    /// The IDs of the members that do not count, and whose data differs.
    pub(super) differing_learners: Vec<u64>,
}

/// The hash in a member's response.
pub(super) fn hash_in(answer: &HashKv) -> Hash {
    let HashKv { hash: value, compact_revision, hash_revision: revision, .. } = *answer;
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
    let local_id = cluster.local_id();
    let cluster_id = cluster.id();
    let mut in_flight = JoinSet::new();
    for member in cluster.members() {
        if member.id == local_id || member.peer_urls.is_empty() {
            continue;
        }
        let id = member.id;
        let urls = member.peer_urls.clone();
        let member = member.clone();
        let peer_client = PeerHttpClient::new(tls, timeout);
        in_flight.spawn(async move {
            let hashing = async {
                let mut answer = Err(HashRefusal::Failed("no URL".to_owned()));
                for url in &urls {
                    answer = peer_client.hash(url, cluster_id, revision).await;
                    let Err(refusal) = &answer else { break };
                    warn!(
                        "local-member-id" = hex(local_id),
                        "requested-revision" = revision,
                        "remote-peer-endpoint" = url,
                        error = %refusal,
                        "failed hash kv request"
                    );
                }
                answer
            };
            let (answer, known) = tokio::join!(hashing, counts(&member, &peer_client));
            let is_counted = match known {
                Some(is_counted) => is_counted,
                // A learner that returned a hash counts unless it reports being a standby. The
                // query is retried once, since an alarm stops all writes.
                None if answer.is_ok() => counts(&member, &peer_client).await.unwrap_or(true),
                None => false,
            };
            (Peer { id, urls, answer }, is_counted)
        });
    }
    let mut answers = PeerHashes::default();
    for (peer, is_counted) in in_flight.join_all().await {
        if is_counted {
            answers.peers.push(peer);
        } else if peer.answer.is_ok_and(|remote| hash_in(&remote).contradicts(to_hash(local))) {
            error!(
                "remote-peer-id" = hex(peer.id),
                "remote-peer-name" = cluster.member(peer.id).map(|member| member.name.as_str()),
                revision,
                advice = "if the voters agree with each other, replace that learner before it gets a vote; see docs/tasks/corrupt.md",
                "a learner has other data than this member; no alarm is raised for it"
            );
            answers.differing_learners.push(peer.id);
        }
    }
    answers.peers.sort_unstable_by_key(|peer| peer.id);
    answers
}

/// Whether a member's hash can raise CORRUPT or fail startup; `None` for a learner that does not
/// say whether it is a standby.
// DIFF(etcd): in etcd every learner counts.
async fn counts(member: &Member, peer_client: &PeerHttpClient) -> Option<bool> {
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

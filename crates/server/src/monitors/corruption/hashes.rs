//! Fetches the hashes of the other members.

use std::time::Duration;

use cluster::hashes::Hash;
use cluster::{Cluster, hex};
use tokio::task::JoinSet;
use tracing::warn;
use transport::{HashKv, Tls};

use crate::peers::pages::{HashRefusal, PageClient};

/// Another member, with its answer.
#[derive(Clone, Debug)]
pub(super) struct Peer {
    pub(super) id: u64,
    pub(super) urls: Vec<String>,
    pub(super) answer: Result<HashKv, HashRefusal>,
}

/// The hash in a member's answer.
pub(super) fn hash_in(answer: &HashKv) -> Hash {
    let HashKv { hash: value, compact_revision, hash_revision: revision, .. } = *answer;
    Hash { value, compact_revision, revision }
}

/// Asks all other members for their hash at a revision, except those without URLs.
pub(super) async fn fetch_all(
    cluster: &Cluster,
    revision: i64,
    timeout: Duration,
    tls: &Tls,
) -> Vec<Peer> {
    let local_id = cluster.local_id();
    let cluster_id = cluster.id();
    let mut asking = JoinSet::new();
    for member in cluster.members() {
        if member.id == local_id || member.peer_urls.is_empty() {
            continue;
        }
        let id = member.id;
        let urls = member.peer_urls.clone();
        let pages = PageClient::new(tls, timeout);
        asking.spawn(async move {
            let mut answer = Err(HashRefusal::Failed("no URL".to_owned()));
            for url in &urls {
                answer = pages.hash(url, cluster_id, revision).await;
                let Err(refusal) = &answer else { break };
                warn!(
                    "local-member-id" = hex(local_id),
                    "requested-revision" = revision,
                    "remote-peer-endpoint" = url,
                    error = %refusal,
                    "failed hash kv request"
                );
            }
            Peer { id, urls, answer }
        });
    }
    let mut peers = asking.join_all().await;
    peers.sort_unstable_by_key(|peer| peer.id);
    peers
}

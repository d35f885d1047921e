//! Fetches the hashes of the other members.

use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use cluster::{Cluster, hex};
use tokio::task::JoinSet;
use tracing::warn;
use transport::{Call, HashKv, PeerUrl, Tls};

/// The page that returns a member's hash.
const PAGE: &str = "/members/hashkv";

/// Why a member does not return its hash.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Refusal {
    Compacted,
    Future,
    OtherCluster,
    Failed(String),
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Compacted => f.write_str(api::Error::Compacted.internal_message()),
            Self::Future => f.write_str(api::Error::FutureRev.internal_message()),
            Self::OtherCluster => f.write_str("cluster ID mismatch"),
            Self::Failed(text) => f.write_str(text),
        }
    }
}

/// Another member, with its answer.
#[derive(Clone, Debug)]
pub(super) struct Peer {
    pub(super) id: u64,
    pub(super) urls: Vec<String>,
    pub(super) answer: Result<HashKv, Refusal>,
}

/// Asks all other members for their hash at a revision, except those without URLs.
pub(super) async fn fetch_all(
    cluster: &Cluster,
    revision: i64,
    timeout: Duration,
    tls: &Tls,
) -> Vec<Peer> {
    let local_id = hex(cluster.local_id());
    let cluster_id = hex(cluster.id());
    let mut asking = JoinSet::new();
    for member in cluster.members() {
        if member.id == cluster.local_id() || member.peer_urls.is_empty() {
            continue;
        }
        let id = member.id;
        let urls = member.peer_urls.clone();
        let local_id = local_id.clone();
        let cluster_id = cluster_id.clone();
        let tls = tls.clone();
        asking.spawn(async move {
            let mut answer = Err(Refusal::Failed("no URL".to_owned()));
            for url in &urls {
                answer = fetch(url, &cluster_id, revision, timeout, &tls).await;
                let Err(refusal) = &answer else { break };
                warn!(
                    "local-member-id" = local_id,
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

/// Asks the member at `url` for its hash at a revision.
pub(crate) async fn fetch(
    url: &str,
    cluster_id: &str,
    revision: i64,
    timeout: Duration,
    tls: &Tls,
) -> Result<HashKv, Refusal> {
    let failed = |err: &dyn fmt::Display| Refusal::Failed(err.to_string());
    let urls = PeerUrl::parse_all(&[url]).map_err(|err| failed(&err))?;
    let url = urls.into_iter().next().ok_or_else(|| failed(&"no URL"))?;
    let cluster_id = http::HeaderValue::from_str(cluster_id).map_err(|err| failed(&err))?;
    // Written as in Go's JSON, where a zero is left out.
    let content =
        if revision == 0 { "{}".to_owned() } else { format!("{{\"revision\":{revision}}}") };
    let call = Call {
        headers: vec![(http::HeaderName::from_static("x-etcd-cluster-id"), cluster_id)],
        content: Some(("application/json", Bytes::from(content))),
        ..Call::get(url, PAGE, timeout).with_tls(Some(tls))
    };
    // A hash takes long and is rare. Over a kept connection, the silence would make the member compute it twice.
    let answer = call.send().await.map_err(|err| failed(&err))?;
    if answer.status == 200 {
        return HashKv::from_json(&answer.body).map_err(|err| failed(&err));
    }
    let text = String::from_utf8_lossy(&answer.body);
    let says = |wanted: &str| text.contains(wanted);
    Err(match answer.status {
        400 if says(&mvcc::Error::Compacted.to_string()) => Refusal::Compacted,
        400 if says(&mvcc::Error::Future.to_string()) => Refusal::Future,
        412 if says("cluster ID mismatch") => Refusal::OtherCluster,
        _ => Refusal::Failed(format!("unknown error: {text}")),
    })
}

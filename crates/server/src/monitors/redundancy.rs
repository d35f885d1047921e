//! Finds out when the cluster could lose another member, for `/readyz?include=redundancy`.
//!
//! Nothing is sent before the first such request. A positive result is final, since a member that
//! serves must not lose its clients because another one has failed.

use std::sync::{Arc, Weak};
use std::time::Duration;

use cluster::{Member, ReadyPeer};
use futures_util::StreamExt as _;
use rpc::Redundancy;
use tracing::info;
use transport::Transport;

use crate::peers::hedging::{is_connected, query_all};
use crate::peers::http_client::PeerHttpClient;
use crate::peers::requests::PeerRequests;

/// The delay before the members are queried again.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Waits until [`rpc::State::redundancy`] is awaited, and then until it is reached. A learner first
/// waits for its promotion, unless `serves_without_vote` is set.
pub(crate) async fn run(
    requests: Arc<PeerRequests>,
    transport: Weak<Transport>,
    serves_without_vote: bool,
) {
    let state = &requests.state;
    // The state outlives this task, and with it the sender.
    let _ = state.redundancy().subscribe().wait_for(|value| *value == Redundancy::Awaited).await;
    let peer_client = PeerHttpClient::new(&requests.tls, requests.timeout);
    let mut last_logged = Vec::new();
    loop {
        let cluster = state.cluster();
        let is_learner = cluster.member(state.member_id).is_some_and(|member| member.is_learner);
        let is_ready = |peer_statuses: &[ReadyPeer]| {
            if is_learner && serves_without_vote {
                cluster.is_ready_for_restart_without_vote(peer_statuses)
            } else {
                cluster.is_ready_for_restart(peer_statuses)
            }
        };
        let other_voters = || cluster.voters().filter(|member| member.id != state.member_id);
        let request = |member| query_member(member, &transport, &peer_client);
        let mut responses = query_all(other_voters(), |id| is_connected(state, id), request);
        let mut peer_statuses: Vec<ReadyPeer> = Vec::new();
        while let Some((_, response)) = responses.next().await {
            peer_statuses.extend(response.flatten());
            // Once a quorum is connected, no further response can change a positive result.
            let connected_count = peer_statuses.iter().filter(|peer| peer.has_connected).count();
            if cluster.is_quorum(connected_count) && is_ready(&peer_statuses) {
                break;
            }
        }
        if is_ready(&peer_statuses) {
            state.redundancy().send_replace(Redundancy::Reached);
            return;
        }
        let has_connected =
            |id| peer_statuses.iter().any(|peer| peer.id == id && peer.has_connected);
        let missing_members: Vec<_> = other_voters()
            .filter(|peer| !has_connected(peer.id))
            .map(|peer| peer.name.clone())
            .collect();
        if missing_members != last_logged {
            info!(
                "missing-members" = missing_members.join(","),
                "not ready until the cluster could lose another member"
            );
            last_logged = missing_members;
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

/// `None` if the member does not respond, or has not caught up with a quorum.
async fn query_member(
    member: &Member,
    transport: &Weak<Transport>,
    peer_client: &PeerHttpClient,
) -> Option<ReadyPeer> {
    let id = member.id;
    let (version, caught_up) =
        tokio::join!(peer_client.version_of(member, false), peer_client.catch_up_member(member));
    let is_waiting = caught_up.and(version.ok())?.awaits_redundancy;
    let has_connected = transport.upgrade().is_some_and(|strong| strong.open_streams(id) > 0);
    Some(ReadyPeer { id, has_connected, is_waiting })
}

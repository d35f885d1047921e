//! Finds out when the cluster could lose another member, for `/readyz?include=redundancy`.
//!
//! Nothing is sent before the first such request. A positive result is final, since a member that
//! serves must not lose its clients because another one has failed.

use std::sync::{Arc, Weak};
use std::time::Duration;

use cluster::{Member, Partner};
use rpc::{Redundancy, State};
use tokio::task::JoinSet;
use tracing::info;
use transport::Transport;

use crate::peers::pages::PeerHttpClient;
use crate::peers::requests::PeerRequests;
use crate::peers::waits::{is_connected, while_expected};

/// The pause before the members are queried again.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Waits until [`rpc::State::redundancy`] is awaited, and then until it is reached. A learner first
/// waits for its promotion, unless `serves_without_vote` is set.
pub(crate) async fn run(
    requests: Arc<PeerRequests>,
    transport: Weak<Transport>,
    serves_without_vote: bool,
) {
    let state = &requests.state;
    // The state outlives this task, and with it the sender.
    let _ = state.redundancy().subscribe().wait_for(|it| *it == Redundancy::Awaited).await;
    let peer_client = PeerHttpClient::new(&requests.tls, requests.timeout);
    let mut logged = Vec::new();
    loop {
        let cluster = state.cluster();
        let is_learner = cluster.member(state.member_id).is_some_and(|member| member.is_learner);
        let is_ready = |partners: &[Partner]| {
            if is_learner && serves_without_vote {
                cluster.is_ready_for_restart_without_vote(partners)
            } else {
                cluster.is_ready_for_restart(partners)
            }
        };
        let others = || cluster.voters().filter(|member| member.id != state.member_id);
        let mut in_flight = JoinSet::new();
        for member in others() {
            in_flight.spawn(query_member(
                member.clone(),
                Arc::clone(state),
                transport.clone(),
                peer_client.clone(),
            ));
        }
        let mut partners: Vec<Partner> = Vec::new();
        while let Some(partner) = in_flight.join_next().await {
            partners.extend(partner.ok().flatten());
            // Once a quorum is connected, no further response can change a positive result.
            let connected = partners.iter().filter(|it| it.has_connected).count();
            if cluster.is_quorum(connected) && is_ready(&partners) {
                break;
            }
        }
        if is_ready(&partners) {
            state.redundancy().send_replace(Redundancy::Reached);
            return;
        }
        let is_there = |id| partners.iter().any(|it| it.id == id && it.has_connected);
        let missing: Vec<_> =
            others().filter(|it| !is_there(it.id)).map(|it| it.name.clone()).collect();
        if missing != logged {
            info!(
                "missing-members" = missing.join(","),
                "not ready until the cluster could lose another member"
            );
            logged = missing;
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

/// `None` if the member does not respond, or has not caught up with a quorum.
async fn query_member(
    member: Member,
    state: Arc<State>,
    transport: Weak<Transport>,
    peer_client: PeerHttpClient,
) -> Option<Partner> {
    let id = member.id;
    let both = async {
        tokio::join!(peer_client.version_of(&member, false), peer_client.catch_up_member(&member))
    };
    let (version, caught_up) = while_expected(both, || is_connected(&state, id)).await?;
    let is_waiting = caught_up.and(version.ok())?.awaits_redundancy;
    let has_connected = transport.upgrade().is_some_and(|it| it.open_streams(id) > 0);
    Some(Partner { id, has_connected, is_waiting })
}

//! Finds out when the cluster could lose another member, for `/readyz?include=redundancy`.
//!
//! Nothing is sent before the first such request. Once the answer is yes it stays so, since a member that serves must not lose
//! its clients because another one has failed.

use std::sync::{Arc, Weak};
use std::time::Duration;

use cluster::{Member, Partner};
use rpc::Redundancy;
use tokio::task::JoinSet;
use tracing::info;
use transport::Transport;

use crate::peers::pages::{CATCH_UP_TIMEOUT, PageClient, VERSION_TIMEOUT};
use crate::peers::requests::PeerRequests;

/// The pause before the members are asked again.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Waits until [`rpc::State::redundancy`] is awaited, and then until it is reached.
pub(crate) async fn run(requests: Arc<PeerRequests>, transport: Weak<Transport>) {
    let state = &requests.state;
    // The state outlives this task, and with it the sender.
    let _ = state.redundancy().subscribe().wait_for(|it| *it == Redundancy::Awaited).await;
    let pages = PageClient::new(&requests.tls, CATCH_UP_TIMEOUT);
    let mut logged = Vec::new();
    loop {
        let cluster = state.cluster();
        let others = || cluster.voters().filter(|member| member.id != state.member_id);
        let mut asking = JoinSet::new();
        for member in others() {
            let has_connected =
                transport.upgrade().is_some_and(|it| it.open_streams(member.id) > 0);
            asking.spawn(ask(member.clone(), has_connected, pages.clone()));
        }
        let partners: Vec<Partner> = asking.join_all().await.into_iter().flatten().collect();
        if cluster.is_ready_for_restart(&partners) {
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

/// `None` if the member does not answer, or has not caught up with a quorum.
async fn ask(member: Member, has_connected: bool, pages: PageClient) -> Option<Partner> {
    let version = pages.with_timeout(VERSION_TIMEOUT).version_of(&member, false).await.ok()?;
    let is_waiting = version.awaits_redundancy;
    for url in &member.peer_urls {
        if pages.catch_up(url).await.is_ok() {
            return Some(Partner { id: member.id, has_connected, is_waiting });
        }
    }
    None
}

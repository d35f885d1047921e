//! Runs the [check for peers of etcd 3.4](cluster::old_peers) before the member changes a file.

use std::time::Duration;

use cluster::old_peers::{Answer, ReleaseCheck};
use cluster::{Cluster, Member, TimeLimits, Version};
use futures_util::stream::{self, Stream, StreamExt as _};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tracing::info;
use transport::{Declined, Tls};

use super::peer_access::PeerAccess;
use crate::peers::hedging::hedged_request;
use crate::peers::http_client::PeerHttpClient;
use crate::{Config, LaunchError};

/// The time between two queries of a silent peer. The transport dials as often.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
const WAITING: &str =
    "asking the other members for their releases before changing the data of etcd";

/// What a member learns about the peer with an ID.
enum News {
    Queried(u64, Option<Answer>),
    Called(u64, Version),
}

/// Blocks until a member on etcd's data may start. Its peer port says meanwhile that it is
/// starting, because the others wait in the same way in an offline migration.
pub(super) fn check_restart(
    cluster: &Cluster,
    config: &Config,
    peers: PeerAccess<'_>,
) -> Result<(), LaunchError> {
    info!(advice = "this member waits until a majority of the voters runs", "{WAITING}");
    peers.report.waiting(gate::Wait::Quorum, WAITING);
    let local_id = cluster.local_id();
    let decline = |socket, tls: Option<Tls>, calls: mpsc::Sender<News>| async move {
        let request = transport::decline_or_donate(socket, tls.as_ref(), WAITING, None).await;
        // A peer that cannot be dialed names its release when it requests a stream.
        if let Declined { ids: Some((from, to)), release: Some(release), .. } = request
            && to == local_id
        {
            let _ = calls.try_send(News::Called(from, release));
        }
    };
    let client = PeerHttpClient::new(peers.tls, config.request_timeout());
    let mut check = ReleaseCheck::new(cluster, local_id);
    peers.converse(config, decline, async |mut calls| {
        let calls = stream::poll_fn(|context| calls.poll_recv(context));
        let results = stream::select(ask(&check, cluster, &client), calls);
        collect(&mut check, results, ReleaseCheck::has_quorum, |_| false).await;
    })?;
    peers.report.working("reading the data directory");
    conclude(&check)
}

/// Checks the first start of an initial member. Its peers may start later, so they get little time.
pub(super) async fn check_bootstrap(
    cluster: &Cluster,
    local_id: u64,
    client: &PeerHttpClient,
) -> Result<(), LaunchError> {
    let mut check = ReleaseCheck::new(cluster, local_id);
    let results = ask(&check, cluster, client);
    let collecting = collect(&mut check, results, |_| true, ReleaseCheck::has_quorate_peer);
    let _ = timeout(TimeLimits::GRACE, collecting).await;
    conclude(&check)
}

/// Checks the first start of a member that joins `cluster`.
pub(super) async fn check_join(
    cluster: &Cluster,
    local_id: u64,
    client: &PeerHttpClient,
) -> Result<(), LaunchError> {
    let mut check = ReleaseCheck::new(cluster, local_id);
    let results = ask(&check, cluster, client);
    let may_go_on = |check: &ReleaseCheck<'_>| check.has_answer() || check.is_complete();
    collect(&mut check, results, may_go_on, |_| false).await;
    conclude(&check)
}

/// Checks the cluster at `urls` for a new member that has no ID yet.
pub(crate) async fn check_cluster_at(
    urls: &[String],
    client: &PeerHttpClient,
) -> Result<(), LaunchError> {
    match timeout(TimeLimits::GRACE, hedged_request(urls, |url| client.members(url))).await {
        Ok(Ok(cluster)) => check_bootstrap(&cluster, raft::NONE, client).await,
        _ => Ok(()),
    }
}

/// The results of queries to all peers. Each is asked until it answers.
fn ask<'a>(
    check: &ReleaseCheck<'a>,
    cluster: &'a Cluster,
    client: &'a PeerHttpClient,
) -> impl Stream<Item = News> + Unpin + use<'a> {
    let ask_peer = |peer: &'a Member| {
        Box::pin(stream::unfold(Some(Duration::ZERO), move |delay| async move {
            sleep(delay?).await;
            let answer = client.release_of(peer, cluster.id()).await;
            Some((News::Queried(peer.id, answer), answer.is_none().then_some(RETRY_INTERVAL)))
        }))
    };
    stream::select_all(check.peers().map(ask_peer))
}

/// Records results until `may_go_on` holds, and then until the check is complete or `is_enough`
/// holds. Unless the member would be refused, the remaining peers have [`TimeLimits::GRACE`].
async fn collect<'a>(
    check: &mut ReleaseCheck<'a>,
    mut results: impl Stream<Item = News> + Unpin,
    may_go_on: impl Fn(&ReleaseCheck<'a>) -> bool,
    is_enough: impl Fn(&ReleaseCheck<'a>) -> bool,
) {
    let mut deadline = None;
    while !(may_go_on(check) && (check.is_complete() || is_enough(check))) {
        let next = if may_go_on(check) && check.verdict().is_ok() {
            let deadline = *deadline.get_or_insert_with(|| Instant::now() + TimeLimits::GRACE);
            timeout_at(deadline, results.next()).await.ok().flatten()
        } else {
            results.next().await
        };
        match next {
            Some(News::Queried(id, answer)) => check.record(id, answer),
            Some(News::Called(id, release)) => check.record_call(id, release),
            None => return,
        }
    }
}

fn conclude(check: &ReleaseCheck<'_>) -> Result<(), LaunchError> {
    check.verdict().map_err(|reason| {
        LaunchError::Unsupported(format!(
            "{reason}. The data is unchanged, so etcd can start on this directory"
        ))
    })
}

//! Finds out what the other members run, and warns of releases that apply entries differently from this one.
//!
//! A member changes its release only by a restart. So it is asked when it connects, and when a request depends on the answer.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use cluster::standby::Contact;
use cluster::{Member, PeerRelease};
use metrics::Metrics;
use prometheus::IntGauge;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};
use tracing::warn;

use crate::peers::pages::PageClient;
use crate::peers::requests::PeerRequests;
use crate::peers::waits::{is_connected, while_expected};

/// The time after which the warnings are logged again.
const REMINDER_INTERVAL: Duration = Duration::from_secs(10 * 60);
/// The time after which a connected member that has not answered is asked again.
const RETRY_INTERVAL: Duration = Duration::from_secs(4);

/// By id, what the members run and whether they are standbys.
type Answers = BTreeMap<u64, (PeerRelease, Contact)>;

/// Adds the metric for the number of unsafe peers. Until there is one, the member has only etcd's metrics.
fn show_gauge(metrics: &Metrics) -> IntGauge {
    let help =
        "The number of other members whose release may apply writes differently from this member.";
    let gauge = IntGauge::new("etcd_server_unsafe_peers", help).expect("the name is valid");
    metrics.show(vec![Box::new(gauge.clone())]);
    gauge
}

/// Keeps [`rpc::State::peer_releases`] current. Runs as long as the runtime.
// DIFF(etcd): etcd does not warn of a peer's patch release.
pub(crate) async fn run(requests: Arc<PeerRequests>, metrics: Arc<Metrics>) {
    let state = &requests.state;
    // For each member that has answered, the start of the connection that it had then.
    let mut answered = BTreeMap::new();
    let mut gauge = None;
    let mut remind_at = Instant::now() + REMINDER_INTERVAL;
    loop {
        let renewal = state.peer_releases().pending_renewal();
        let asks_all = renewal.is_some();
        let connections = state.active_since.read().clone();
        answered.retain(|id, since| connections.get(id) == Some(since));
        let cluster = state.cluster();
        let others = || cluster.members().filter(|member| member.id != state.member_id);
        let due = others().filter(|member| match connections.contains_key(&member.id) {
            true => asks_all || !answered.contains_key(&member.id),
            false => asks_all && member.is_started(),
        });
        let answers = ask(due.cloned().collect(), &answered, &requests).await;
        answered.extend(answers.keys().filter_map(|id| Some((*id, *connections.get(id)?))));
        note_ordinary(&requests, &answers, &connections);

        // A member that does not answer keeps its last known release.
        let before = state.peer_releases().known();
        let is_reminder = Instant::now() >= remind_at;
        let mut releases = BTreeMap::new();
        for member in others() {
            let known = before.get(&member.id);
            let Some(release) = answers.get(&member.id).map(|(release, _)| release).or(known)
            else {
                continue;
            };
            if is_reminder || known != Some(release) {
                warn_if_unsafe(member, *release);
            }
            releases.insert(member.id, *release);
        }
        let unsafe_peers = releases.values().filter_map(|it| it.warning()).count();
        if unsafe_peers > 0 || gauge.is_some() {
            gauge.get_or_insert_with(|| show_gauge(&metrics)).set(unsafe_peers as i64);
        }
        state.peer_releases().publish(releases, renewal);

        if is_reminder {
            remind_at = Instant::now() + REMINDER_INTERVAL;
        }
        let is_complete = connections.keys().all(|id| answered.contains_key(id));
        let wake_at = if is_complete { remind_at } else { Instant::now() + RETRY_INTERVAL };
        let _ = timeout_at(wake_at, state.peer_releases().notified()).await;
    }
}

/// Asks members at the same time. Returns the releases of those that answer. A client may be waiting, so only connected members
/// that have not `answered` on their connection get the whole time of a request.
async fn ask(
    members: Vec<Member>,
    answered: &BTreeMap<u64, std::time::Instant>,
    requests: &PeerRequests,
) -> Answers {
    let mut asking = JoinSet::new();
    for member in members {
        // A release is asked for once after each start of a member, so no connection is kept.
        let pages = PageClient::new(&requests.tls, requests.timeout);
        let state = Arc::clone(&requests.state);
        let is_known = answered.contains_key(&member.id);
        asking.spawn(async move {
            let is_expected = || !is_known && is_connected(&state, member.id);
            let page = while_expected(pages.version_of(&member, false), is_expected).await?.ok()?;
            Some((member.id, (page.release?, page.contact)))
        });
    }
    asking.join_all().await.into_iter().flatten().collect()
}

fn note_ordinary(
    requests: &PeerRequests,
    answers: &Answers,
    connections: &BTreeMap<u64, std::time::Instant>,
) {
    let mut known = requests.ordinary_peers.lock();
    known.retain(|id, _| connections.contains_key(id) && !answers.contains_key(id));
    let is_ordinary = |id| matches!(answers.get(id), Some((_, Contact::Ordinary)));
    known.extend(connections.iter().filter(|(id, _)| is_ordinary(*id)));
}

fn warn_if_unsafe(member: &Member, release: PeerRelease) {
    if let Some(warning) = release.warning() {
        warn!(
            "remote-member-id" = member.id_text(),
            "remote-member-name" = member.name,
            "another member is not safe in this cluster: {warning}"
        );
    }
}

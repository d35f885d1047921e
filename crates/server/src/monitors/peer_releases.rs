//! Finds out what the other members run, and warns of releases that can apply this cluster's
//! entries differently from this one.
//!
//! A member changes its release only by a restart. So it is queried when it connects, and when a
//! request depends on its release.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use cluster::old_peers::{OldPeer, ReleaseCheck};
use cluster::releases::{Compatibility, Condition};
use cluster::{Cluster, Contact, Member, PeerRelease, has_seen_run};
use futures_util::StreamExt as _;
use metrics::{Metrics, optional};
use platform::Throttle;
use prometheus::{IntGauge, IntGaugeVec};
use rpc::State;
use tokio::time::{Instant, sleep, timeout_at};
use tracing::{info, warn};

use crate::peers::hedging::{is_connected, query_all};
use crate::peers::http_client::{PeerHttpClient, VersionResponse};
use crate::peers::requests::PeerRequests;
use crate::shared::fatal::fatal;

/// The time after which the warnings are logged again.
const LOG_REPEAT_INTERVAL: Duration = Duration::from_secs(10 * 60);
/// The retry interval for a connected member that has not responded.
const RETRY_INTERVAL: Duration = Duration::from_secs(4);
/// The time between two searches for a peer of etcd 3.4.
const OLD_PEER_INTERVAL: Duration = Duration::from_secs(1);

/// The release and standby status of each member, by ID.
type Responses = BTreeMap<u64, PeerInfo>;

struct PeerInfo {
    release: PeerRelease,
    contact: Contact,
}

/// The metrics about unsafe peers. Until there is one, the member has only etcd's metrics.
struct UnsafePeerGauges {
    peers: IntGauge,
    causes: IntGaugeVec,
}

impl UnsafePeerGauges {
    fn register(metrics: &Metrics) -> Self {
        let peers = optional::unsafe_peers();
        let causes = optional::unsafe_peers_by_condition();
        metrics.show(vec![Box::new(peers.clone()), Box::new(causes.clone())]);
        Self { peers, causes }
    }

    fn set(&self, compatibilities: &BTreeMap<u64, Compatibility>) {
        self.peers
            .set(compatibilities.values().filter(|compatibility| is_unsafe(compatibility)).count()
                as i64);
        for condition in Condition::ALL {
            let affected = compatibilities.values().filter(
                |result| matches!(result, Compatibility::Unsafe { causes, .. } if causes.contains(&condition)),
            );
            self.causes.with_label_values(&[condition.label()]).set(affected.count() as i64);
        }
    }
}

/// Tracks the cluster's use of features that affect which releases are safe.
#[derive(Default)]
struct FeatureUsage {
    /// The learners' peer URLs at the last check.
    learner_urls: BTreeMap<u64, Vec<String>>,
    /// The members whose peer URLs were updated while they were learners. They stay here after a
    /// promotion, since old releases reject it.
    updated_learners: BTreeSet<u64>,
}

impl FeatureUsage {
    /// The conditions that the cluster meets now.
    fn conditions(&mut self, state: &State, cluster: &Cluster) -> Vec<Condition> {
        let previous_learners = std::mem::take(&mut self.learner_urls);
        for learner in cluster.members().filter(|member| member.is_learner) {
            if previous_learners.get(&learner.id).is_some_and(|urls| *urls != learner.peer_urls) {
                self.updated_learners.insert(learner.id);
            }
            self.learner_urls.insert(learner.id, learner.peer_urls.clone());
        }
        self.updated_learners.retain(|id| cluster.member(*id).is_some());
        let is_met = |condition: &Condition| match condition {
            Condition::Users => state.auth.read().is_enabled(),
            Condition::Alarm => !state.alarms.read().is_empty(),
            Condition::NestedTransactions => state.peer_releases().has_nested_transactions(),
            Condition::UpdatedLearner => !self.updated_learners.is_empty(),
        };
        Condition::ALL.into_iter().filter(is_met).collect()
    }
}

/// Keeps [`rpc::State::peer_releases`] current. Runs as long as the runtime.
// DIFF(etcd): etcd does not warn of a peer's patch release.
pub(crate) async fn run(requests: Arc<PeerRequests>, metrics: Arc<Metrics>) {
    tokio::spawn(watch_for_old_peers(Arc::clone(&requests)));
    let state = &requests.state;
    // For each member that has responded, when its connection at that time was established.
    let mut responded = BTreeMap::new();
    let mut usage = FeatureUsage::default();
    let mut compatibilities: BTreeMap<u64, Compatibility> = BTreeMap::new();
    let mut gauges = None;
    let mut log_throttle = Throttle::starting_at(Instant::now(), LOG_REPEAT_INTERVAL);
    loop {
        let pending_refresh = state.peer_releases().pending_renewal();
        let refresh_all = pending_refresh.is_some();
        let connections = state.active_since.read().clone();
        responded.retain(|id, since| connections.get(id) == Some(since));
        let cluster = state.cluster();
        let peers = || cluster.members().filter(|member| member.id != state.member_id);
        let members_to_query =
            peers().filter(|member| match connections.contains_key(&member.id) {
                true => refresh_all || !responded.contains_key(&member.id),
                false => refresh_all && member.is_started(),
            });
        let responses = query_releases(members_to_query.collect(), &responded, &requests).await;
        responded.extend(responses.keys().filter_map(|id| Some((*id, *connections.get(id)?))));
        record_ordinary_peers(&requests, &responses, &connections);

        // A member that does not respond keeps its last known release.
        let previous_releases = state.peer_releases().known();
        let should_log_again = log_throttle.is_due(Instant::now());
        let conditions_met = usage.conditions(state, &cluster);
        let previous_compatibilities = std::mem::take(&mut compatibilities);
        let mut releases = BTreeMap::new();
        for member in peers() {
            let previous = previous_releases.get(&member.id);
            let release = match (responses.get(&member.id), previous) {
                (Some(info), _) => &info.release,
                (None, Some(previous)) => previous,
                (None, None) => continue,
            };
            let compatibility = check_release(*release, &conditions_met);
            let is_new = previous != Some(release)
                || previous_compatibilities.get(&member.id) != Some(&compatibility);
            if is_new || (should_log_again && is_unsafe(&compatibility)) {
                log_compatibility(member, *release, &compatibility);
            }
            compatibilities.insert(member.id, compatibility);
            releases.insert(member.id, *release);
        }
        if gauges.is_some() || compatibilities.values().any(is_unsafe) {
            gauges
                .get_or_insert_with(|| UnsafePeerGauges::register(&metrics))
                .set(&compatibilities);
        }
        state.peer_releases().publish(releases, pending_refresh);

        let all_responded = connections.keys().all(|id| responded.contains_key(id));
        let wake_at = log_throttle.due_at().filter(|_| all_responded);
        let wake_at = wake_at.unwrap_or_else(|| Instant::now() + RETRY_INTERVAL);
        let _ = timeout_at(wake_at, state.peer_releases().notified()).await;
    }
}

/// Looks for a peer of etcd 3.4 that was silent at the start, until the cluster version rules one
/// out. Such a peer never connects. A member that has never served exits, while etcd can still use
/// its files. Any other goes on without that peer.
async fn watch_for_old_peers(requests: Arc<PeerRequests>) {
    let state = &requests.state;
    let mut log_throttle = Throttle::new(LOG_REPEAT_INTERVAL);
    while state.cluster().may_have_old_members() {
        sleep(OLD_PEER_INTERVAL).await;
        let cluster = state.cluster();
        let client = PeerHttpClient::new(&requests.tls, requests.timeout);
        let mut check = ReleaseCheck::new(&cluster, state.member_id);
        let unconnected = check.peers().filter(|peer| !is_connected(state, peer.id));
        let ask = |peer| client.release_of(peer, state.cluster_id);
        let mut answers = query_all(unconnected, |_| true, ask);
        while let Some((peer, answer)) = answers.next().await {
            check.record(peer.id, answer.flatten());
            let Err(error @ OldPeer::Runs { .. }) = check.verdict() else { continue };
            if !has_seen_run(&state.cluster(), state.member_id) && !state.has_leader() {
                fatal("this member cannot run in this cluster", &error);
            }
            if log_throttle.is_due(Instant::now()) {
                let advice = "start this server in its place, or remove it";
                warn!(%error, advice, "another member is excluded from the cluster");
            }
            break;
        }
    }
}

/// Queries members concurrently, and returns the releases of those that respond. A client may be
/// waiting, so only connected members that have not `responded` on their connection get the full
/// request timeout.
async fn query_releases(
    members: Vec<&Member>,
    responded: &BTreeMap<u64, std::time::Instant>,
    requests: &PeerRequests,
) -> Responses {
    // A member is queried only once per startup, so the connections are not kept.
    let peer_client = PeerHttpClient::new(&requests.tls, requests.timeout);
    let is_expected = |id| !responded.contains_key(&id) && is_connected(&requests.state, id);
    let mut responses =
        query_all(members, is_expected, |member| peer_client.version_of(member, false));
    let mut releases = Responses::new();
    while let Some((member, response)) = responses.next().await {
        if let Some(Ok(VersionResponse { release: Some(release), contact, .. })) = response {
            releases.insert(member.id, PeerInfo { release, contact });
        }
    }
    releases
}

fn record_ordinary_peers(
    requests: &PeerRequests,
    responses: &Responses,
    connections: &BTreeMap<u64, std::time::Instant>,
) {
    let mut ordinary_peers = requests.ordinary_peers.lock();
    ordinary_peers.retain(|id, _| connections.contains_key(id) && !responses.contains_key(id));
    let is_ordinary =
        |id| matches!(responses.get(id), Some(PeerInfo { contact: Contact::Ordinary, .. }));
    ordinary_peers.extend(connections.iter().filter(|(id, _)| is_ordinary(*id)));
}

fn check_release(release: PeerRelease, conditions_met: &[Condition]) -> Compatibility {
    match release {
        PeerRelease::Quorate { .. } => Compatibility::Safe,
        PeerRelease::Other(version) => Compatibility::of(version, conditions_met),
        PeerRelease::Unnamed => Compatibility::Unsafe { rules: Vec::new(), causes: Vec::new() },
    }
}

fn is_unsafe(compatibility: &Compatibility) -> bool {
    matches!(compatibility, Compatibility::Unsafe { .. } | Compatibility::NewerMinor)
}

fn log_compatibility(member: &Member, release: PeerRelease, compatibility: &Compatibility) {
    let warning = release.warning().unwrap_or_default();
    let text = match compatibility {
        Compatibility::Safe => return,
        Compatibility::SafeWithout(absent_conditions) => {
            info!(
                "remote-member-id" = member.id_text(),
                "remote-member-name" = member.name,
                "another member is safe in this cluster as long as {}. Otherwise, {warning}",
                Condition::assumptions(absent_conditions)
            );
            return;
        }
        Compatibility::Unsafe { causes, .. } if causes.is_empty() => {
            format!("is not safe in this cluster: {warning}")
        }
        Compatibility::Unsafe { causes, .. } => format!(
            "is not safe in this cluster, because {}: {warning}. `etcdctl migrate plan` shows whether the members differ",
            Condition::facts(causes)
        ),
        Compatibility::NewerPatch(newest_known) => format!(
            "runs an unknown release of etcd, which is newer than {newest_known}; `etcdctl migrate plan` shows whether the members differ"
        ),
        Compatibility::NewerMinor => {
            "runs an unknown minor release of etcd, which may apply writes differently; upgrade quorate, or let all members run the same program".to_owned()
        }
    };
    warn!(
        "remote-member-id" = member.id_text(),
        "remote-member-name" = member.name,
        "another member {text}"
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_urls_count_from_a_learner_until_it_is_removed() {
        let state = State::new(1, 1, "3.7.5");
        let mut usage = FeatureUsage::default();
        for (id, url, is_learner, expected) in [
            (2, "http://a:1", false, false),
            (2, "http://b:1", false, false),
            (3, "http://c:1", true, false),
            (3, "http://d:1", true, true),
            (3, "http://d:1", false, true),
            (4, "http://e:1", true, false),
        ] {
            let peer_urls = vec![url.to_owned()];
            let member = Member { id, peer_urls, is_learner, ..Member::default() };
            let conditions_met = usage.conditions(&state, &Cluster::from_members(1, vec![member]));
            assert_eq!(conditions_met.contains(&Condition::UpdatedLearner), expected, "{id} {url}");
        }
    }
}

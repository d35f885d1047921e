//! Runs failover detection ([`FailoverDetector`]), with or without `--standby`: queries peers, and
//! persists and reports the result.

use std::sync::Arc;
use std::time::Duration;

use api::http::PeerEndpoint;
use cluster::{Cluster, hex};
use metrics::{Metrics, optional};
use parking_lot::{Mutex, MutexGuard};
use platform::{OsDisk, Throttle, uptime};
use prometheus::IntGauge;
use rpc::State;
use standby::succession::Successor;
use standby::{DetectorLimits, FailoverDetector, MembersResponse, StandbyFiles};
use tokio::runtime::Handle;
use tokio::sync::Notify;
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::sleep;
use tracing::{error, info, warn};
use transport::SUCCESSOR_HEADER;

use crate::Config;
use crate::peers::hedging;
use crate::peers::http_client::{PeerHttpClient, read_members};
use crate::peers::requests::PeerRequests;

/// The time after which the warning is logged again.
const LOG_REPEAT_INTERVAL: Duration = Duration::from_secs(60);

/// The failover detector, which its task shares with the transport.
pub(crate) struct SharedDetector {
    failover_detector: Mutex<FailoverDetector>,
    /// Notified when the messages of a leader wait for a failover check.
    check_needed: Notify,
    files: StandbyFiles<OsDisk>,
}

impl SharedDetector {
    pub(crate) fn new(config: &Config, cluster_id: u64) -> Arc<Self> {
        let is_standby = config.extra.standby();
        let files = StandbyFiles(config.files());
        let limits = DetectorLimits::new(config.timeouts());
        let mut failover_detector =
            FailoverDetector::new(is_standby, limits, files.successor(cluster_id), uptime());
        if is_standby {
            failover_detector.on_announcement(files.announcement(cluster_id));
        }
        Arc::new(Self {
            failover_detector: Mutex::new(failover_detector),
            check_needed: Notify::new(),
            files,
        })
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, FailoverDetector> {
        self.failover_detector.lock()
    }

    /// See [`FailoverDetector::admits`].
    pub(super) fn admits(&self, message: &raft::Message, is_learner: bool) -> bool {
        let is_admitted = self.lock().admits(message, is_learner, uptime());
        if !is_admitted {
            self.check_needed.notify_one();
        }
        is_admitted
    }

    /// Starts the task. What an earlier run has stored takes effect at once, before any client is
    /// served.
    pub(crate) fn start(
        self: Arc<Self>,
        requests: Arc<PeerRequests>,
        metrics: Arc<Metrics>,
        runtime: &Handle,
    ) {
        self.update(&requests.state, |_, _| ());
        let persisted_successor = self.lock().successor().cloned();
        let reporter = Reporter {
            metrics,
            gauge: None,
            throttle: Throttle::new(LOG_REPEAT_INTERVAL),
            persisted_successor,
            has_persist_failed: false,
        };
        runtime.spawn(self.run(requests, reporter));
    }

    /// Calls the failover detector. The RPC layer learns the outcome before the transport can give
    /// another message to Raft.
    fn update<T>(
        &self,
        state: &State,
        call: impl FnOnce(&mut FailoverDetector, &Cluster) -> T,
    ) -> T {
        let local_cluster = state.cluster();
        let mut failover_detector = self.lock();
        let result = call(&mut failover_detector, &local_cluster);
        state.set_fenced(failover_detector.is_fenced(&local_cluster));
        result
    }

    /// Runs as long as the runtime. It sets no timer while there is no member to query.
    async fn run(self: Arc<Self>, requests: Arc<PeerRequests>, mut reporter: Reporter) {
        let state = &requests.state;
        let is_connected = |id| hedging::is_connected(state, id);
        let mut in_flight = JoinSet::new();
        let mut queries = Vec::new();
        loop {
            let now = uptime();
            queries.extend(self.update(state, |detector, local_cluster| {
                detector.poll(local_cluster, is_connected, now)
            }));
            for query in std::mem::take(&mut queries) {
                let peer_client = PeerHttpClient::new(&requests.tls, query.limit);
                in_flight.spawn(async move {
                    let response = query_cluster(&peer_client, &query.url).await;
                    (query, response)
                });
            }
            reporter.report(&self, state).await;
            let delay = self.lock().due_at(now).map(|at| at - now);
            tokio::select! {
                Some(Ok((query, response))) = in_flight.join_next() => {
                    queries =
                        self.update(state, |detector, local_cluster| detector.on_answer(local_cluster, query, response, uptime()));
                }
                () = self.check_needed.notified() => {}
                () = state.peer_releases().members_changed() => {}
                () = sleep(delay.unwrap_or_default()), if delay.is_some() => {}
            }
        }
    }
}

/// Keeps the file, the metric and the log in step with the failover detector.
struct Reporter {
    metrics: Arc<Metrics>,
    /// Until there is a successor, the member has only etcd's metrics.
    gauge: Option<IntGauge>,
    /// Its subject is the ID of the successor, and whether it fences this member.
    throttle: Throttle<Duration, (u64, bool)>,
    persisted_successor: Option<Successor>,
    /// Whether the last attempt to persist the result failed.
    has_persist_failed: bool,
}

impl Reporter {
    async fn report(&mut self, failover_detector: &SharedDetector, state: &State) {
        let successor = failover_detector.lock().successor().cloned();
        if successor != self.persisted_successor {
            self.store(failover_detector.files.clone(), successor).await;
        }
        let successor_id = failover_detector.lock().successor_id();
        if successor_id.is_some() || self.gauge.is_some() {
            let gauge = self.gauge.get_or_insert_with(|| register_gauge(&self.metrics));
            gauge.set(i64::from(successor_id.is_some()));
        }
        if let Some(successor_id) = successor_id {
            let is_fenced = state.is_fenced();
            if self.throttle.is_due_for((successor_id, is_fenced), uptime()) {
                log_successor(successor_id, is_fenced);
            }
        } else if let Some((previous, _)) = self.throttle.reset() {
            info!("successor-cluster-id" = hex(previous), "standby: the takeover was undone");
        }
    }

    async fn store(&mut self, files: StandbyFiles<OsDisk>, successor: Option<Successor>) {
        let task =
            spawn_blocking(move || files.note_successor(successor.as_ref()).map(|()| successor));
        match task.await {
            Ok(Ok(successor)) => {
                self.persisted_successor = successor;
                self.has_persist_failed = false;
            }
            Ok(Err(error)) if !self.has_persist_failed => {
                error!(%error, "standby: failed to record what is known of a takeover; check the disk");
                self.has_persist_failed = true;
            }
            Ok(Err(_)) | Err(_) => {}
        }
    }
}

fn register_gauge(metrics: &Metrics) -> IntGauge {
    let gauge = optional::standby_successor_known();
    metrics.show(vec![Box::new(gauge.clone())]);
    gauge
}

fn log_successor(id: u64, is_fenced: bool) {
    let successor = hex(id);
    if is_fenced {
        error!(
            "successor-cluster-id" = successor,
            advice = "list the lost writes with `etcdctl standby lost`. Then move this member's data directory away, and add it to the new cluster. To keep the old cluster instead, stop the new one, delete member/successor in each data directory, and restart; see docs/operate/standby.md#failback-when-the-primary-site-returns",
            "standby: another cluster has taken over from this one, so this member serves no client"
        );
    } else {
        warn!(
            "successor-cluster-id" = successor,
            advice = "to abandon the takeover, stop the members of the other cluster, and remove them from this one. Otherwise keep clients away from this member; see docs/operate/standby.md#if-something-goes-wrong",
            "standby: another cluster has begun to take over from this one, and lacks the writes that this one takes"
        );
    }
}

/// The cluster of the member at `url`, with its successor if the member knows of one.
async fn query_cluster(peer_client: &PeerHttpClient, url: &str) -> Option<MembersResponse> {
    let response = peer_client.get(url, PeerEndpoint::Members).await.ok()?;
    let successor = response.headers.get(SUCCESSOR_HEADER);
    let successor = successor.and_then(|id| u64::from_str_radix(id.to_str().ok()?, 16).ok());
    Some(MembersResponse { cluster: read_members(response).ok()?, successor })
}

//! Runs failover detection ([`Lookout`]), with or without `--standby`: queries peers, and persists
//! and reports the result.

use std::sync::Arc;
use std::time::Duration;

use api::page::PeerPage;
use cluster::standby::succession::Successor;
use cluster::standby::{Lookout, Sighting};
use cluster::{Cluster, hex};
use metrics::Metrics;
use parking_lot::{Mutex, MutexGuard};
use platform::{OsDisk, uptime};
use prometheus::IntGauge;
use replica::standby::StandbyFiles;
use rpc::State;
use tokio::runtime::Handle;
use tokio::sync::Notify;
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::sleep;
use tracing::{error, info, warn};
use transport::SUCCESSOR_HEADER;

use crate::Config;
use crate::peers::pages::{PeerHttpClient, read_members};
use crate::peers::requests::PeerRequests;
use crate::peers::waits;

/// The time after which the warning is logged again.
const REMINDER_INTERVAL: Duration = Duration::from_secs(60);

/// The failover detector, which its task shares with the transport.
pub(crate) struct SharedLookout {
    lookout: Mutex<Lookout>,
    /// Notified when the messages of a leader wait for a round.
    held: Notify,
    files: StandbyFiles<OsDisk>,
}

impl SharedLookout {
    pub(crate) fn new(config: &Config, is_standby: bool, cluster_id: u64) -> Arc<Self> {
        let files = StandbyFiles(config.files());
        let limits = config.timeouts().lookout();
        let mut lookout = Lookout::new(is_standby, limits, files.successor(cluster_id), uptime());
        if is_standby {
            lookout.on_announcement(files.announcement(cluster_id));
        }
        Arc::new(Self { lookout: Mutex::new(lookout), held: Notify::new(), files })
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, Lookout> {
        self.lookout.lock()
    }

    /// See [`Lookout::admits`].
    pub(super) fn admits(&self, message: &raft::Message, is_learner: bool) -> bool {
        let is_admitted = self.lock().admits(message, is_learner, uptime());
        if !is_admitted {
            self.held.notify_one();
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
        self.change(&requests.state, |_, _| ());
        let stored = self.lock().successor().cloned();
        let reporter = Reporter { metrics, gauge: None, logged: None, stored, has_failed: false };
        runtime.spawn(self.run(requests, reporter));
    }

    /// Calls the failover detector. The RPC layer learns the outcome before the transport can give
    /// another message to Raft.
    fn change<T>(&self, state: &State, call: impl FnOnce(&mut Lookout, &Cluster) -> T) -> T {
        let own = state.cluster();
        let mut lookout = self.lock();
        let result = call(&mut lookout, &own);
        state.set_superseded(lookout.is_superseded(&own));
        result
    }

    /// Runs as long as the runtime. It sets no timer while there is no member to query.
    async fn run(self: Arc<Self>, requests: Arc<PeerRequests>, mut reporter: Reporter) {
        let state = &requests.state;
        let is_connected = |id| waits::is_connected(state, id);
        let mut in_flight = JoinSet::new();
        let mut questions = Vec::new();
        loop {
            let now = uptime();
            questions.extend(self.change(state, |it, own| it.poll(own, is_connected, now)));
            for question in std::mem::take(&mut questions) {
                let peer_client = PeerHttpClient::new(&requests.tls, question.limit);
                in_flight.spawn(async move {
                    let answer = sighting(&peer_client, &question.url).await;
                    (question, answer)
                });
            }
            reporter.report(&self, state).await;
            let pause = self.lock().due_at(now).map(|at| at - now);
            tokio::select! {
                Some(Ok((question, answer))) = in_flight.join_next() => {
                    questions =
                        self.change(state, |it, own| it.on_answer(own, question, answer, uptime()));
                }
                () = self.held.notified() => {}
                () = state.peer_releases().members_changed() => {}
                () = sleep(pause.unwrap_or_default()), if pause.is_some() => {}
            }
        }
    }
}

/// Keeps the file, the metric and the log in step with the failover detector.
struct Reporter {
    metrics: Arc<Metrics>,
    /// Until there is a successor, the member has only etcd's metrics.
    gauge: Option<IntGauge>,
    /// The successor that the last warning has named, and the time of that warning.
    logged: Option<(u64, Duration)>,
    stored: Option<Successor>,
    /// Whether the last attempt to persist the result failed.
    has_failed: bool,
}

impl Reporter {
    async fn report(&mut self, lookout: &SharedLookout, state: &State) {
        let successor = lookout.lock().successor().cloned();
        if successor != self.stored {
            self.store(lookout.files.clone(), successor).await;
        }
        let id = lookout.lock().successor_id();
        if id.is_some() || self.gauge.is_some() {
            let gauge = self.gauge.get_or_insert_with(|| show_gauge(&self.metrics));
            gauge.set(i64::from(id.is_some()));
        }
        let now = uptime();
        match (id, self.logged) {
            (None, None) => {}
            (None, Some((former, _))) => {
                info!("successor-cluster-id" = hex(former), "standby: the takeover was undone");
                self.logged = None;
            }
            (Some(id), Some((logged, at))) if id == logged && now < at + REMINDER_INTERVAL => {}
            (Some(id), _) => {
                log_successor(id, state.is_superseded());
                self.logged = Some((id, now));
            }
        }
    }

    async fn store(&mut self, files: StandbyFiles<OsDisk>, successor: Option<Successor>) {
        let storing =
            spawn_blocking(move || files.note_successor(successor.as_ref()).map(|()| successor));
        match storing.await {
            Ok(Ok(successor)) => {
                self.stored = successor;
                self.has_failed = false;
            }
            Ok(Err(error)) if !self.has_failed => {
                error!(%error, "standby: failed to record what is known of a takeover; check the disk");
                self.has_failed = true;
            }
            Ok(Err(_)) | Err(_) => {}
        }
    }
}

fn show_gauge(metrics: &Metrics) -> IntGauge {
    let help = "Whether this member knows of a cluster that has taken over from its own.";
    let gauge = IntGauge::new("etcd_server_standby_successor_known", help);
    let gauge = gauge.expect("the name is valid");
    metrics.show(vec![Box::new(gauge.clone())]);
    gauge
}

fn log_successor(id: u64, is_superseded: bool) {
    let successor = hex(id);
    if is_superseded {
        error!(
            "successor-cluster-id" = successor,
            advice = "move this member's data directory away, and add it to the cluster that is to stay; see docs/tasks/standby.md",
            "standby: another cluster has taken over from this one, so this member serves no client"
        );
    } else {
        warn!(
            "successor-cluster-id" = successor,
            advice = "keep clients away from this member. After a drill, stop the members of the other cluster, and remove them from this one; see docs/tasks/standby.md",
            "standby: another cluster has taken over from this one, and lacks the writes that this one takes"
        );
    }
}

/// The cluster of the member at `url`, with its successor if the member knows of one.
async fn sighting(peer_client: &PeerHttpClient, url: &str) -> Option<Sighting> {
    let page = peer_client.get(url, PeerPage::Members).await.ok()?;
    let successor = page.headers.get(SUCCESSOR_HEADER);
    let successor = successor.and_then(|id| u64::from_str_radix(id.to_str().ok()?, 16).ok());
    Some(Sighting { cluster: read_members(page).ok()?, successor })
}

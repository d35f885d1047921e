//! Performs the I/O for [`replica::comparison`]: always, so that a member with wrong data stops
//! serving, and when etcd's flags ask for it, to raise the CORRUPT alarm or to refuse a start.

mod alarms;
mod metrics;
mod query;
mod start;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use cluster::hex;
use datadir::DataDir;
use futures_util::future::join_all;
use platform::{OsDisk, Throttle};
use replica::comparison::{Comparator, Comparison, LocalView, Marker, Plan, Purpose, Standing};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, timeout};
use tracing::{debug, error};

pub(crate) use self::alarms::{AlarmIntervals, raise_alarms};
pub(crate) use self::metrics::register_metrics;
pub(crate) use self::query::Query;
pub(crate) use self::start::check_at_start;
use crate::peers::hedging::is_connected;
use crate::peers::http_client::PeerHttpClient;
use crate::peers::requests::PeerRequests;

/// How often a member whose comparison is due looks for a leader.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The time after which a failure to write the marker is logged again.
const LOG_REPEAT_INTERVAL: Duration = Duration::from_secs(60);

/// Compares this member's data with that of the others. Runs as long as the runtime.
pub(crate) async fn run(mut comparer: Comparer) {
    loop {
        comparer.take_news().await;
        if comparer.requests.state.has_leader()
            && let Some(purpose) = comparer.poll()
        {
            let comparison = comparer.compare(purpose).await;
            comparer.finish(purpose, comparison.as_ref()).await;
        }
        let interval =
            comparer.comparator.idle_time(comparer.started_at.elapsed()).max(POLL_INTERVAL);
        let _ = timeout(interval, comparer.requests.findings.news.notified()).await;
    }
}

/// A member's [`Comparator`], and the steps of its comparisons. With self-healing, that thread
/// calls them in place of [`run`], because it acts on each result before the next comparison.
pub(crate) struct Comparer {
    requests: Arc<PeerRequests>,
    pub(crate) comparator: Comparator,
    marker: Marker<OsDisk>,
    failure_throttle: Throttle<Instant>,
    started_at: Instant,
}

impl Comparer {
    /// Reads and publishes what earlier runs have found.
    pub(crate) fn new(requests: &Arc<PeerRequests>, files: DataDir<OsDisk>) -> Self {
        let marker = Marker::load(files, requests.state.member_id);
        let comparator = Comparator::new(marker.memory().clone());
        requests.publish_standing(&comparator);
        Self {
            requests: Arc::clone(requests),
            comparator,
            marker,
            failure_throttle: Throttle::new(LOG_REPEAT_INTERVAL),
            started_at: Instant::now(),
        }
    }

    fn with_view<T>(&mut self, call: impl FnOnce(&mut Comparator, LocalView<'_>) -> T) -> T {
        let state = &self.requests.state;
        let connected = state.active_since.read().len();
        let view = LocalView {
            uptime: self.started_at.elapsed(),
            cluster: &state.cluster(),
            releases: &state.peer_releases().known(),
            connected,
            applied: state.progress().1,
            reader: &self.requests.reader(),
            database_bytes: state.db_size_in_use.load(Ordering::Relaxed).unsigned_abs(),
        };
        call(&mut self.comparator, view)
    }

    /// Takes what has happened since the last call, and repeats what has failed.
    pub(crate) async fn take_news(&mut self) {
        self.publish().await;
        // A member that has found a difference asks for the hashes again.
        if self.requests.findings.take_hash_request()
            && self.comparator.is_unsuspecting()
            && self.has_objection().await
        {
            self.comparator.on_objection();
        }
    }

    async fn has_objection(&self) -> bool {
        let PeerRequests { state, tls, limits, .. } = &*self.requests;
        let peer_client = PeerHttpClient::new(tls, limits.short_request());
        let cluster = state.cluster();
        let voters = cluster.voters().filter(|voter| is_connected(state, voter.id));
        let requests = Vec::from_iter(voters.map(|voter| peer_client.version_of(voter, false)));
        join_all(requests).await.iter().flatten().any(|version| version.standing.is_objecting())
    }

    /// See [`Comparator::poll`].
    pub(crate) fn poll(&mut self) -> Option<Purpose> {
        self.with_view(Comparator::poll)
    }

    /// See [`Comparator::plan`].
    pub(crate) fn plan(&mut self, purpose: Purpose) -> Option<Plan> {
        self.with_view(|comparator, view| comparator.plan(purpose, view))
    }

    /// Makes a comparison, if this member can catch up and another one can be asked.
    pub(crate) async fn compare(&mut self, purpose: Purpose) -> Option<Comparison> {
        if self.with_view(|_, view| view.is_alone()) {
            return None;
        }
        self.requests.linearizable_read().await.ok()?;
        let plan = self.plan(purpose)?;
        let query = Query::new(&self.requests, plan);
        let mut comparison = query.compare(&self.requests).await.comparison?;
        self.seek_flaw(&mut comparison).await;
        Some(comparison)
    }

    /// Examines this member's own files, if the comparison leaves open who is wrong.
    pub(crate) async fn seek_flaw(&self, comparison: &mut Comparison) {
        let state = &self.requests.state;
        let Some(witness) = self.comparator.witness(comparison, &state.cluster()) else { return };
        let files = self.marker.files().clone();
        let reader = self.requests.reader();
        let (committed, _) = state.progress();
        let flaw = spawn_blocking(move || witness.examine(&files, &reader, committed)).await;
        comparison.flaw = flaw.ok().flatten();
        if let Some(flaw) = comparison.flaw
            && comparison.standing != Standing::Outvoted
        {
            error!(error = %flaw, "this member's own files show that its data is wrong");
        }
    }

    /// Takes the result of what [`Comparer::poll`] has returned, and publishes what follows.
    pub(crate) async fn finish(&mut self, purpose: Purpose, comparison: Option<&Comparison>) {
        debug!(?purpose, ?comparison, "compared this member's data");
        self.with_view(|comparator, view| comparator.finish(purpose, comparison, view));
        self.publish_dissenters();
        self.publish().await;
    }

    async fn publish(&mut self) {
        if self.requests.findings.take_snapshot() {
            self.comparator.on_snapshot();
        }
        self.requests.publish_standing(&self.comparator);
        self.update_marker().await;
    }

    /// Names the other members that differ. A member of etcd does not stop by itself.
    fn publish_dissenters(&self) {
        let dissenters = self.comparator.dissenters();
        let known =
            std::mem::replace(&mut *self.requests.findings.dissenters.lock(), dissenters.clone());
        let cluster = self.requests.state.cluster();
        let others = dissenters.difference(&known).filter(|id| **id != cluster.local_id());
        for member in others.filter_map(|id| cluster.member(*id)) {
            error!(
                "remote-peer-id" = hex(member.id),
                "remote-peer-name" = member.name,
                advice = "if a majority agrees with this member, replace that one; run `etcdctl doctor`, and see docs/incidents/corruption.md#data-differs-between-members",
                "another member has different data"
            );
        }
    }

    /// Writes on another thread, because consensus may run on this one.
    async fn update_marker(&mut self) {
        let memory = self.comparator.memory();
        if memory == *self.marker.memory() {
            return;
        }
        // A missing confirmation only leaves less evidence for a tie.
        let is_vital = memory.standing != self.marker.memory().standing;
        let mut marker = self.marker.clone();
        match spawn_blocking(move || marker.update(memory).map(|()| marker)).await {
            Ok(Ok(marker)) => self.marker = marker,
            Ok(Err(error)) if is_vital && self.failure_throttle.is_due(Instant::now()) => error!(
                %error,
                stopped = self.comparator.standing().is_stopped(),
                advice = "check this member's disk; a restart compares the data again",
                "failed to record the result of a comparison"
            ),
            Ok(Err(_)) | Err(_) => {}
        }
    }
}

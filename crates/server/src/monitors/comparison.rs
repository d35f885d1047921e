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
use platform::{OsDisk, Throttle};
use replica::comparison::{
    Comparator, Comparison, LocalView, Marker, Purpose, Standing, find_unlogged_put,
};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, timeout};
use tracing::{debug, error};

pub(crate) use self::alarms::{AlarmIntervals, raise_alarms};
pub(crate) use self::metrics::register_metrics;
pub(crate) use self::start::check_at_start;
use crate::peers::requests::PeerRequests;

/// How often the comparator is polled shortly before a comparison.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How often it is polled otherwise.
const IDLE_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The time after which a failure to write the marker is logged again.
const LOG_REPEAT_INTERVAL: Duration = Duration::from_secs(60);

/// Compares this member's data with that of the others. Runs as long as the runtime.
pub(crate) async fn run(requests: Arc<PeerRequests>, marker: Marker<OsDisk>) {
    let comparator = Comparator::new(marker.standing());
    let failure_throttle = Throttle::new(LOG_REPEAT_INTERVAL);
    let mut task =
        Task { requests, comparator, marker, failure_throttle, started_at: Instant::now() };
    loop {
        if task.requests.state.has_leader()
            && let Some(purpose) = task.with_view(Comparator::poll)
        {
            let comparison = task.compare(purpose).await;
            task.with_view(|comparator, view| {
                comparator.finish(purpose, comparison.as_ref(), view)
            });
            task.publish_dissenters();
            task.requests.publish_standing(task.comparator.standing());
        }
        task.update_marker().await;
        let is_idle = task.comparator.is_idle(task.started_at.elapsed());
        let interval = if is_idle { IDLE_POLL_INTERVAL } else { POLL_INTERVAL };
        if timeout(interval, task.requests.findings.snapshot_installed.notified()).await.is_ok() {
            task.comparator.on_snapshot();
        }
        task.requests.publish_standing(task.comparator.standing());
    }
}

struct Task {
    requests: Arc<PeerRequests>,
    comparator: Comparator,
    marker: Marker<OsDisk>,
    failure_throttle: Throttle<Instant>,
    started_at: Instant,
}

impl Task {
    fn with_view<T>(&mut self, call: impl FnOnce(&mut Comparator, LocalView<'_>) -> T) -> T {
        let state = &self.requests.state;
        let connected = state.active_since.read().len();
        let view = LocalView {
            uptime: self.started_at.elapsed(),
            cluster: &state.cluster(),
            releases: &state.peer_releases().known(),
            connected,
            reader: &self.requests.reader(),
            database_bytes: state.db_size_in_use.load(Ordering::Relaxed).unsigned_abs(),
        };
        call(&mut self.comparator, view)
    }

    async fn compare(&mut self, purpose: Purpose) -> Option<Comparison> {
        if self.with_view(|_, view| view.is_alone()) {
            return None;
        }
        self.requests.linearizable_read().await.ok()?;
        let plan = self.with_view(|comparator, view| comparator.plan(purpose, view))?;
        let mut comparison = query::compare(&self.requests, plan, false).await.ok()??;
        if self.comparator.needs_wal(&comparison, &self.requests.state.cluster()) {
            comparison.unlogged_put = self.search_wal(comparison.local.revision).await;
        }
        debug!(?purpose, ?comparison, "compared this member's data");
        Some(comparison)
    }

    async fn search_wal(&self, revision: i64) -> Option<i64> {
        let files = self.marker.files().clone();
        let reader = self.requests.reader();
        let (committed, _) = self.requests.state.progress();
        let search = move || find_unlogged_put(&files, &reader, revision, committed);
        let revision = spawn_blocking(search).await.ok()??;
        error!(revision, "this member's database has a value that its WAL does not have");
        Some(revision)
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
                advice = "if a majority agrees with this member, replace that one; run `etcdctl doctor`, and see docs/tasks/corrupt.md",
                "another member has different data"
            );
        }
    }

    /// Writes on another thread, because consensus runs on this one.
    async fn update_marker(&mut self) {
        let standing = self.comparator.standing();
        if !self.marker.is_stale(standing) {
            return;
        }
        let mut marker = self.marker.clone();
        match spawn_blocking(move || marker.update(standing).map(|()| marker)).await {
            Ok(Ok(marker)) => self.marker = marker,
            Ok(Err(error)) if self.failure_throttle.is_due(Instant::now()) => error!(
                %error,
                outvoted = standing == Standing::Outvoted,
                advice = "check this member's disk; a restart compares the data again",
                "failed to record the result of a comparison"
            ),
            Ok(Err(_)) | Err(_) => {}
        }
    }
}

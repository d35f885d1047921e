//! Measures a standby's replication lag with linearizable reads.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use platform::{Clock, OsClock, uptime};
use replica::Event;
use tokio::sync::mpsc;
use tokio::time::sleep;
use tracing::warn;

use super::Role;
use crate::peers::requests::PeerRequests;

/// How often the time of the last read is persisted. After a restart, the lag is overestimated by
/// up to this much.
const PERSIST_INTERVAL: Duration = Duration::from_secs(30);
/// The maximum delay before a failed read is retried. Clients are rejected until one succeeds.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// How many times contact with the leader is checked per timeout period.
const CHECKS_PER_TIMEOUT: u32 = 8;

/// Reads at intervals. Runs as long as the runtime.
pub(super) async fn measure(role: Arc<Role>, requests: Arc<PeerRequests>) {
    let interval = role.standby.lag().interval();
    let mut persist_at = Duration::ZERO;
    loop {
        let time = OsClock::new().unix_time();
        let started_at = role.standby.now();
        let is_current = read(&role, &requests).await;
        if is_current && role.standby.now() >= persist_at {
            persist_at = role.standby.now() + PERSIST_INTERVAL;
            tokio::spawn(persist_read_time(Arc::clone(&role), Arc::clone(&requests), time));
        }
        let delay = if is_current { interval } else { interval.min(RETRY_INTERVAL) };
        sleep((started_at + delay).saturating_sub(role.standby.now())).await;
    }
}

/// Performs a linearizable read. Returns true if it succeeded and startup is complete, so that a
/// client's read would succeed too.
pub(super) async fn read(role: &Role, requests: &PeerRequests) -> bool {
    let started_at = role.standby.now();
    let has_leader_contact =
        requests.state.has_leader() || role.failover_detector.lock().is_holding();
    let is_current = has_leader_contact && requests.linearizable_read().await.is_ok();
    if is_current {
        role.standby.lag().on_read(started_at);
        role.lacks_space_for_snapshot.store(false, Ordering::Relaxed);
    }
    is_current && role.standby.has_started()
}

/// Persists the time of a read for the next startup, once the backend has committed what was read.
async fn persist_read_time(role: Arc<Role>, requests: Arc<PeerRequests>, time: Duration) {
    if !matches!(requests.command(apply::Command::View).await, Some(apply::Answer::View(_))) {
        return;
    }
    let task = tokio::task::spawn_blocking(move || {
        role.files.note_clocks(OsClock::new().unix_time(), uptime())?;
        role.files.note_current(time)
    });
    if let Ok(Err(error)) = task.await {
        warn!(%error, "standby: failed to note the time; after a restart the lag will seem greater");
    }
}

/// Makes a partitioned standby forget its leader, and follows the wall clock. `persisted_at` is the
/// time that an earlier run persisted. Runs as long as the runtime.
pub(super) async fn watch(
    role: Arc<Role>,
    requests: Arc<PeerRequests>,
    persisted_at: Option<Duration>,
    consensus: mpsc::Sender<Event>,
) {
    let state = &requests.state;
    let interval = role.limits.lookout().silence / CHECKS_PER_TIMEOUT;
    loop {
        sleep(interval).await;
        if let Some(age) = persisted_at.and_then(|at| OsClock::new().unix_time().checked_sub(at)) {
            role.standby.lag().on_wall_clock(age, role.standby.now());
        }
        let forget = role.standby.lag().forget_leader(state.member_id, role.standby.now());
        if let Some(message) = forget
            && state.has_leader()
            && state.is_learner.load(Ordering::Relaxed)
        {
            warn!(
                advice = "check the link to the first site; see docs/tasks/standby.md",
                "standby: the leader does not answer"
            );
            let _ = consensus.try_send(Event::Peer(message));
        }
    }
}

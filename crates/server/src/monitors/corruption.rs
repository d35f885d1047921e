//! Checks that all members have the same data: at startup, periodically, and after compactions. A
//! member that differs gets a CORRUPT alarm, and from then on the cluster rejects writes.

mod compactions;
mod hashes;
mod learners;
mod revisions;
mod start;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use cluster::hex;
use gotext::std_duration;
use metrics::Metrics;
use tracing::{info, warn};

use self::learners::DifferingLearners;
pub(crate) use self::start::check_at_start;
use super::leader_timer::LeaderTimer;
use crate::Config;
use crate::peers::requests::PeerRequests;

/// How often members are compared.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Intervals {
    /// The interval for comparing all revisions; `None` means never.
    revisions: Option<Duration>,
    /// The interval for comparing the hashes that compactions computed; `None` means never.
    compactions: Option<Duration>,
}

impl Intervals {
    pub(crate) fn new(config: &Config) -> Self {
        let checks_compactions = config.feature_gates.compact_hash_check;
        Self {
            revisions: Some(config.corrupt_check_time).filter(|time| !time.is_zero()),
            compactions: checks_compactions.then_some(config.compact_hash_check_time),
        }
    }
}

/// Compares the members at intervals while this one leads. Runs as long as the runtime, if any
/// check is on.
pub(crate) async fn run(requests: Arc<PeerRequests>, intervals: Intervals, metrics: Arc<Metrics>) {
    if intervals.revisions.is_none() && intervals.compactions.is_none() {
        return;
    }
    let learners = DifferingLearners::new(Arc::clone(&requests.state));
    metrics.show(vec![Box::new(learners.clone())]);
    let mut verified_revision = 0;
    let mut revisions = intervals.revisions.map(LeaderTimer::new);
    let mut compactions = intervals.compactions.map(LeaderTimer::new);
    if let Some(interval) = intervals.revisions {
        let local_id = hex(requests.state.member_id);
        let interval = std_duration(interval);
        info!("local-member-id" = local_id, interval, "enabled corruption checking");
    }
    loop {
        tokio::select! {
            () = wait(&mut revisions, &requests.state) => {
                if let Err(error) = revisions::check(&requests, &learners).await {
                    warn!(error, "failed to check hash KV");
                }
            }
            () = wait(&mut compactions, &requests.state) => {
                compactions::check(&requests, &learners, &mut verified_revision).await;
            }
        }
    }
}

async fn wait(timer: &mut Option<LeaderTimer>, state: &rpc::State) {
    match timer {
        Some(timer) => timer.wait(state).await,
        None => std::future::pending().await,
    }
}

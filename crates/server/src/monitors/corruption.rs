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
    periodic_check: Option<Duration>,
    /// The interval for comparing the hashes that compactions computed; `None` means never.
    compact_hash_check: Option<Duration>,
}

impl Intervals {
    pub(crate) fn new(config: &Config) -> Self {
        let checks_compactions = config.feature_gates.compact_hash_check;
        Self {
            periodic_check: if config.corrupt_check_time.is_zero() {
                None
            } else {
                Some(config.corrupt_check_time)
            },
            compact_hash_check: if checks_compactions {
                Some(config.compact_hash_check_time)
            } else {
                None
            },
        }
    }
}

/// Compares the members at intervals while this one leads. Runs as long as the runtime, if any
/// check is on.
pub(crate) async fn run(requests: Arc<PeerRequests>, intervals: Intervals, metrics: Arc<Metrics>) {
    if intervals.periodic_check.is_none() && intervals.compact_hash_check.is_none() {
        return;
    }
    let learners = DifferingLearners::new(Arc::clone(&requests.state));
    metrics.show(vec![Box::new(learners.clone())]);
    let mut verified_revision = 0;
    let mut periodic_timer = intervals.periodic_check.map(LeaderTimer::new);
    let mut compaction_timer = intervals.compact_hash_check.map(LeaderTimer::new);
    if let Some(interval) = intervals.periodic_check {
        let local_id = hex(requests.state.member_id);
        let interval = std_duration(interval);
        info!("local-member-id" = local_id, interval, "enabled corruption checking");
    }
    loop {
        tokio::select! {
            () = wait(&mut periodic_timer, &requests.state) => {
                if let Err(error) = revisions::check(&requests, &learners).await {
                    warn!(error, "failed to check hash KV");
                }
            }
            () = wait(&mut compaction_timer, &requests.state) => {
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

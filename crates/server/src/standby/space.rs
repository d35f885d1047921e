//! Exposes a standby's lack of space in its log, metrics and status report.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use cluster::standby::Shortage;
use metrics::Metrics;
use prometheus::{IntGaugeVec, Opts};
use rpc::State;
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

use super::Role;
use crate::storage::disk_guard::DiskGuard;

const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// The time after which the warning is logged again.
const REMINDER_INTERVAL: Duration = Duration::from_secs(60);

/// Runs until the member is a voter.
pub(super) async fn watch(
    role: Arc<Role>,
    state: Arc<State>,
    metrics: Arc<Metrics>,
    guard: DiskGuard,
) {
    let help = "1 if this standby's disk is full, or its database has reached its quota.";
    let gauges = IntGaugeVec::new(Opts::new(Shortage::METRIC, help), &["cause"]);
    let gauges = gauges.expect("the names are valid");
    metrics.show(vec![Box::new(gauges.clone())]);
    let mut remind_at = Instant::now();
    while state.cluster().member(state.member_id).is_none_or(|member| member.is_learner) {
        let quota = metrics.server_quota_backend_bytes.get();
        let found = if guard.is_full() || role.lacks_space_for_snapshot.load(Ordering::Relaxed) {
            Some(Shortage::Disk)
        } else if quota > 0 && state.db_size.load(Ordering::Relaxed) >= quota {
            Some(Shortage::Quota)
        } else {
            None
        };
        let before = std::mem::replace(&mut *role.standby.shortage(), found);
        for shortage in Shortage::ALL {
            gauges.with_label_values(&[shortage.label()]).set(i64::from(found == Some(shortage)));
        }
        match found {
            Some(shortage) if found != before || Instant::now() >= remind_at => {
                warn!(advice = shortage.advice(), "standby: this member has no space: {shortage}");
                remind_at = Instant::now() + REMINDER_INTERVAL;
            }
            None if before.is_some() => info!("standby: this member has space again"),
            _ => {}
        }
        sleep(CHECK_INTERVAL).await;
    }
    *role.standby.shortage() = None;
    gauges.reset();
}

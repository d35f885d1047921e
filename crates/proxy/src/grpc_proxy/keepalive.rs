//! The flags `--grpc-keepalive-*`: when a client is pinged, and how often it may ping. The rules
//! are those of a member.

use std::time::Duration;

use cobra::Input;
use grpc::server::KeepalivePolicy;
use tokio::time::{Interval, MissedTickBehavior};

use crate::flags;

const CHECK_INTERVAL_MIN: Duration = Duration::from_secs(1);
/// grpc-go's defaults.
const INTERVAL_FOR_ZERO: Duration = Duration::from_secs(2 * 60 * 60);
const TIMEOUT_FOR_ZERO: Duration = Duration::from_secs(20);

/// Reads the flags. An interval or timeout of zero means the default.
pub(super) fn policy(input: &Input) -> KeepalivePolicy {
    let flag = |name| flags::duration(input, name);
    KeepalivePolicy {
        min_time: flag("grpc-keepalive-min-time").unwrap_or_default(),
        interval: flag("grpc-keepalive-interval").unwrap_or(INTERVAL_FOR_ZERO),
        timeout: flag("grpc-keepalive-timeout").unwrap_or(TIMEOUT_FOR_ZERO),
    }
}

/// The timer on which a connection checks whether its client is idle or unresponsive.
pub(super) fn timer(policy: &KeepalivePolicy) -> Interval {
    let shortest = policy.interval.min(policy.timeout);
    let mut timer = tokio::time::interval((shortest / 2).max(CHECK_INTERVAL_MIN));
    timer.set_missed_tick_behavior(MissedTickBehavior::Delay);
    timer
}

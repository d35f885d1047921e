//! When a job gets its signals if the lease is not kept alive. Times are those of [`uptime`], which
//! all processes share.

use std::time::Duration;

use platform::uptime;
use serde::{Deserialize, Serialize};

/// The minimum time between SIGKILL and lease expiry, in which a busy machine must find and kill
/// the processes.
const MARGIN_MIN: Duration = Duration::from_millis(200);
/// The longest time between SIGTERM and SIGKILL. After a revocation, the next holder may be at work
/// already.
const GRACE_MAX: Duration = Duration::from_secs(1);
/// The longest sleep. Timers stop while the machine is suspended, but leases expire.
const SLEEP_MAX: Duration = Duration::from_secs(1);

/// The signals come late, so that most of the TTL remains to survive a leader election.
#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
pub(super) struct Schedule {
    /// The earliest time at which the lease can expire.
    pub(super) expiry: Duration,
    pub(super) ttl: Duration,
}

impl Schedule {
    pub(super) fn terminate_at(self) -> Duration {
        self.kill_deadline().saturating_sub(self.grace())
    }

    /// When to kill a job that received SIGTERM at this time.
    #[cfg(unix)]
    pub(super) fn kill_at(self, terminated_at: Duration) -> Duration {
        self.kill_deadline().min(terminated_at + self.grace())
    }

    /// Waits until the job must be terminated.
    pub(super) async fn elapsed(self) {
        while let Some(remaining) = self.terminate_at().checked_sub(uptime()) {
            tokio::time::sleep(remaining.min(SLEEP_MAX)).await;
        }
    }

    fn kill_deadline(self) -> Duration {
        self.expiry.saturating_sub(MARGIN_MIN.max(self.ttl / 20))
    }

    fn grace(self) -> Duration {
        GRACE_MAX.min(self.ttl / 10)
    }
}

#[cfg(all(test, unix))]
mod tests {
    use super::{Duration, GRACE_MAX, MARGIN_MIN, Schedule};

    #[test]
    fn signals_come_after_two_missed_keep_alives_and_before_the_expiry() {
        for ttl in [1, 2, 3, 5, 10, 60, 9_000_000_000].map(Duration::from_secs) {
            let schedule = Schedule { expiry: ttl, ttl };
            let terminate_at = schedule.terminate_at();
            assert!(terminate_at > ttl * 2 / 3, "{ttl:?}");
            assert!(schedule.kill_at(terminate_at) > terminate_at, "{ttl:?}");
            // A late SIGTERM does not delay SIGKILL, and an early one does not lengthen the grace
            // period.
            assert!(schedule.kill_at(ttl) + MARGIN_MIN <= ttl, "{ttl:?}");
            assert!(schedule.kill_at(Duration::ZERO) <= GRACE_MAX, "{ttl:?}");
        }
    }
}

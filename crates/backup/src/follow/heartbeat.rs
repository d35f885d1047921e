//! Decides when an idle backup process writes its head, and when it checks that it still owns the
//! store.
//!
//! The interval between head writes backs off exponentially up to the idle interval, so a reader's
//! view is never much older than the last change.

use std::time::Duration;

use tokio::time::Instant;

/// The number of idle flush intervals between ownership checks.
const OWNER_CHECK_FLUSHES: u32 = 60;

pub(super) struct Heartbeat {
    flush_interval: Duration,
    interval: Duration,
    interval_max: Duration,
    written_at: Instant,
    owner_checked_at: Instant,
}

impl Heartbeat {
    pub(super) fn new(flush_interval: Duration, idle_interval: Duration, now: Instant) -> Self {
        let interval_max = idle_interval.max(flush_interval);
        Self {
            flush_interval,
            interval: Duration::ZERO,
            interval_max,
            written_at: now,
            owner_checked_at: now,
        }
    }

    /// Whether the next flush would miss the heartbeat deadline in the head.
    pub(super) fn is_due(&self, now: Instant) -> bool {
        (now - self.written_at).saturating_add(self.flush_interval) > self.interval
    }

    /// Records that the cluster has changed.
    pub(super) fn reset(&mut self) {
        self.interval = Duration::ZERO;
    }

    /// Records a write of the head. Returns the time within which the next follows.
    pub(super) fn record_write(&mut self, now: Instant) -> Duration {
        if self.is_due(now) {
            self.interval =
                self.interval.saturating_mul(2).clamp(self.flush_interval, self.interval_max);
        }
        self.written_at = now;
        self.owner_checked_at = now;
        self.interval
    }

    /// Whether an ownership check is due.
    pub(super) fn take_owner_check(&mut self, now: Instant) -> bool {
        let is_due =
            now - self.owner_checked_at >= self.flush_interval.saturating_mul(OWNER_CHECK_FLUSHES);
        if is_due {
            self.owner_checked_at = now;
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_idle_day_has_few_requests_and_keeps_each_heartbeat_deadline() {
        let flush = Duration::from_secs(5);
        let start = Instant::now();
        let mut heartbeat = Heartbeat::new(flush, Duration::from_secs(1800), start);
        let mut heartbeat_deadline = start + flush;
        let mut writes = 0;
        let mut reads = 0;
        for now in (1..=17_280).map(|flushes| start + flushes * flush) {
            assert!(now <= heartbeat_deadline);
            if heartbeat.is_due(now) {
                heartbeat_deadline = now + heartbeat.record_write(now);
                writes += 1;
            }
            reads += u32::from(heartbeat.take_owner_check(now));
        }
        assert!(writes < 60 && reads < 300, "{writes} writes, {reads} reads");
    }
}

//! Detects heartbeats that are sent late, which is the first sign of a leader that lacks CPU time
//! or was suspended for a while.

use std::collections::BTreeMap;
use std::time::Duration;

/// A follower that has had no heartbeat for this many intervals is taken to be removed.
const EXPIRY_INTERVALS: u32 = 1000;

/// When the last heartbeat to each follower was sent.
#[derive(Debug)]
pub(super) struct Heartbeats {
    interval: Duration,
    sent_at: BTreeMap<u64, Duration>,
}

impl Heartbeats {
    pub(super) const fn new(interval: Duration) -> Self {
        Self { interval, sent_at: BTreeMap::new() }
    }

    /// The longest time between two heartbeats to a follower that counts as normal, as in etcd.
    pub(super) fn expected_duration(&self) -> Duration {
        2 * self.interval
    }

    /// Records that a heartbeat to `follower` is sent at `now`. Returns by how much the time since
    /// the last one exceeds the expected time.
    pub(super) fn on_sent(&mut self, follower: u64, now: Duration) -> Option<Duration> {
        let Some(previous) = self.sent_at.insert(follower, now) else {
            let oldest = now.saturating_sub(self.interval * EXPIRY_INTERVALS);
            self.sent_at.retain(|_, at| *at >= oldest);
            return None;
        };
        let exceeded = now.saturating_sub(previous).saturating_sub(self.expected_duration());
        if exceeded.is_zero() { None } else { Some(exceeded) }
    }

    /// Forgets all heartbeats, because the leader or the term has changed.
    pub(super) fn clear(&mut self) {
        self.sent_at.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn removed_followers_are_forgotten() {
        let mut heartbeats = Heartbeats::new(Duration::from_millis(100));
        for hour in 10..20 {
            for follower in [2, hour] {
                heartbeats.on_sent(follower, Duration::from_secs(3600 * hour));
            }
        }
        assert!(heartbeats.sent_at.keys().eq(&[2, 19]));
    }

    #[test]
    fn a_heartbeat_is_late_after_two_intervals() {
        let mut heartbeats = Heartbeats::new(Duration::from_millis(100));
        let mut late = |follower, at| {
            let exceeded = heartbeats.on_sent(follower, Duration::from_millis(at));
            exceeded.map(|exceeded| exceeded.as_millis())
        };
        assert_eq!(late(2, 5000), None, "the first");
        assert_eq!(late(2, 5200), None);
        assert_eq!(late(3, 5300), None, "another follower");
        assert_eq!(late(2, 5401), Some(1));
        assert_eq!(late(2, 5402), None);
        heartbeats.clear();
        assert_eq!(heartbeats.on_sent(2, Duration::from_secs(60)), None);
    }
}

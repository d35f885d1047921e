//! The timer for periodic checks that only the leader runs.
//!
//! Each member has its own timer. If the leader changes often, each timer may always fire while
//! another member leads. So after an interval with a leader change, the check stays due until this
//! member leads, or one leader has lasted for a whole interval.
// DIFF(etcd): in etcd, a follower always skips the check.

use std::time::Duration;

/// How often a member with a pending check polls for leadership.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The timer of one check. Times count from its creation.
#[derive(Debug)]
pub struct LeaderTimer {
    interval: Duration,
    /// When the current interval ends.
    ends_at: Duration,
    /// The term in which the interval began; `None` for the first interval.
    term: Option<u64>,
    is_due: bool,
}

impl LeaderTimer {
    /// A timer whose first interval begins now.
    #[must_use]
    pub fn new(interval: Duration) -> Self {
        Self { interval, ends_at: interval, term: None, is_due: false }
    }

    /// When [`LeaderTimer::poll`] must be called.
    #[must_use]
    pub fn next_poll(&self, now: Duration) -> Duration {
        if self.is_due { self.ends_at.min(now + POLL_INTERVAL) } else { self.ends_at }
    }

    /// Whether to run the check now.
    pub fn poll(&mut self, now: Duration, term: u64, is_leader: bool) -> bool {
        if now >= self.ends_at {
            self.is_due = is_leader || self.term != Some(term);
            self.ends_at = now.saturating_add(self.interval);
            self.term = Some(term);
        }
        is_leader && std::mem::take(&mut self.is_due)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The seconds at which a member checks with an interval of a minute. It leads the second of
    /// every three terms.
    fn checks(term_seconds: u64) -> Vec<u64> {
        let mut timer = LeaderTimer::new(Duration::from_secs(60));
        let mut now = Duration::ZERO;
        let mut checks = Vec::new();
        for _ in 0..1000 {
            now = timer.next_poll(now);
            let term = now.as_secs() / term_seconds;
            if timer.poll(now, term, term % 3 == 1) {
                checks.push(now.as_secs());
            }
        }
        checks
    }

    #[test]
    fn a_member_that_never_leads_when_its_timer_ends_still_checks_in_each_interval() {
        assert_eq!(checks(20)[..3], [80, 140, 200]);
    }

    #[test]
    fn the_successor_of_a_lasting_leader_does_not_check_at_once() {
        assert_eq!(checks(1000)[..3], [1020, 1080, 1140]);
    }
}

//! Knows which revisions are older than the retention.

use std::collections::VecDeque;
use std::time::Duration;

/// The samples in one retention. At most so many compactions follow in that time.
const SAMPLES: u32 = 8;

/// Times at which this member had applied a revision. A member that is behind, or has just started, takes revisions for younger than they are.
#[derive(Debug, Default)]
pub(super) struct RevisionTimes {
    pub(super) retention: Duration,
    /// Oldest first. Only the first can be older than the retention.
    samples: VecDeque<(Duration, i64)>,
}

impl RevisionTimes {
    /// The time between two samples.
    pub(super) fn step(&self) -> Duration {
        self.retention / SAMPLES
    }

    pub(super) fn note(&mut self, now: Duration, revision: i64) {
        if self.samples.back().is_none_or(|(at, _)| now - *at >= self.step()) {
            self.samples.push_back((now, revision));
        }
        while self.samples.get(1).is_some_and(|(at, _)| now - *at >= self.retention) {
            self.samples.pop_front();
        }
    }

    /// The newest known revision that existed a whole retention ago.
    pub(super) fn expired(&self, now: Duration) -> Option<i64> {
        let (at, revision) = self.samples.front()?;
        (now - *at >= self.retention).then_some(*revision)
    }
}

//! Knows which revisions are older than a retention, for both kinds of compaction by age.

use std::collections::VecDeque;
use std::time::Duration;

/// Times at which this member had applied a revision. A member that is behind, or has just started, takes revisions for younger than they are.
#[derive(Debug, Default)]
pub(crate) struct RevisionTimes {
    retention: Duration,
    step: Duration,
    /// Oldest first. Only the first can be older than the retention.
    samples: VecDeque<(Duration, i64)>,
}

impl RevisionTimes {
    /// Sets the retention, and the time between two samples.
    pub(crate) fn configure(&mut self, retention: Duration, step: Duration) {
        self.retention = retention;
        self.step = step;
    }

    pub(crate) fn step(&self) -> Duration {
        self.step
    }

    /// When [`RevisionTimes::note`] takes the next sample.
    pub(crate) fn next_sample(&self) -> Duration {
        self.samples.back().map_or(Duration::ZERO, |(at, _)| *at + self.step)
    }

    pub(crate) fn note(&mut self, now: Duration, revision: i64) {
        if now >= self.next_sample() {
            self.samples.push_back((now, revision));
        }
        while self.samples.get(1).is_some_and(|(at, _)| now - *at >= self.retention) {
            self.samples.pop_front();
        }
    }

    /// The newest known revision that existed a whole retention ago, or else the first that was noted.
    pub(crate) fn oldest(&self) -> Option<i64> {
        self.samples.front().map(|(_, revision)| *revision)
    }

    /// Like [`RevisionTimes::oldest`], but `None` until a whole retention has passed.
    pub(crate) fn expired(&self, now: Duration) -> Option<i64> {
        let (at, revision) = self.samples.front()?;
        (now - *at >= self.retention).then_some(*revision)
    }
}

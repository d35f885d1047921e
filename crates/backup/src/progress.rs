//! Reports the progress of long steps in the log.

use std::time::{Duration, Instant};

use platform::Throttle;

/// The time before the first report, and between two reports.
const INTERVAL: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub(crate) struct Progress {
    step: &'static str,
    done: u64,
    total: u64,
    throttle: Throttle<Instant>,
}

impl Progress {
    pub(crate) fn new(step: &'static str, total: u64) -> Self {
        Self { step, done: 0, total, throttle: Throttle::starting_at(Instant::now(), INTERVAL) }
    }

    pub(crate) fn advance(&mut self, amount: usize) {
        self.done += amount as u64;
        if self.throttle.is_due(Instant::now()) {
            tracing::info!(done = self.done, total = self.total, "{}", self.step);
        }
    }
}

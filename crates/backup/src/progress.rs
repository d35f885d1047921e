//! Reports the progress of long steps in the log.

use std::time::{Duration, Instant};

/// The time before the first report, and between two reports.
const INTERVAL: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub(crate) struct Progress {
    step: &'static str,
    done: u64,
    total: u64,
    reported_at: Instant,
}

impl Progress {
    pub(crate) fn new(step: &'static str, total: u64) -> Self {
        Self { step, done: 0, total, reported_at: Instant::now() }
    }

    pub(crate) fn advance(&mut self, amount: usize) {
        self.done += amount as u64;
        if self.reported_at.elapsed() >= INTERVAL {
            self.reported_at = Instant::now();
            tracing::info!(done = self.done, total = self.total, "{}", self.step);
        }
    }
}

//! Counts the slow writes of a run, so that it can end as soon as its p99 is certain to be too
//! high.

use std::cell::Cell;
use std::time::Duration;

use tokio::sync::Notify;

/// The error of a run whose p99 of writes is too high, however fast its remaining writes would be.
#[derive(Debug, thiserror::Error)]
#[error("more than 1 % of the writes are too slow")]
pub(crate) struct TooSlow;

pub(super) struct Tail {
    p99_max: Duration,
    /// How many more writes may take longer, if that is not exceeded yet.
    slow_writes_left: Cell<Option<usize>>,
    exceeded: Notify,
}

impl Tail {
    /// Begins the count for a run with this many writes.
    pub(super) fn new(writes: usize, p99_max: Duration) -> Self {
        Self { p99_max, slow_writes_left: Cell::new(Some(writes / 100)), exceeded: Notify::new() }
    }

    pub(super) fn record(&self, write_took: Duration) {
        if write_took > self.p99_max {
            self.slow_writes_left.update(|slow_writes_left| slow_writes_left?.checked_sub(1));
        }
        if self.slow_writes_left.get().is_none() {
            self.exceeded.notify_one();
        }
    }

    /// Returns once too many writes have been slow.
    pub(super) async fn exceeded(&self) -> TooSlow {
        self.exceeded.notified().await;
        TooSlow
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::{Context, Waker};

    use super::*;
    use crate::steady::percentiles;

    #[test]
    fn a_run_ends_early_exactly_if_its_whole_p99_is_too_high() {
        let limit = Duration::from_secs(1);
        for (writes, slow) in (95..305).flat_map(|writes| (0..5).map(move |slow| (writes, slow))) {
            let mut latencies = [vec![2 * limit; slow], vec![limit; writes - slow]].concat();
            let tail = Tail::new(writes, limit);
            latencies.iter().for_each(|took| tail.record(*took));
            let ended = pin!(tail.exceeded()).poll(&mut Context::from_waker(Waker::noop()));
            let [_, p99_ms, ..] = percentiles(&mut latencies);
            assert_eq!(ended.is_ready(), p99_ms > 1000.0, "{slow} of {writes}");
        }
    }
}

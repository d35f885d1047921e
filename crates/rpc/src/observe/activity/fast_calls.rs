//! Determines with two comparisons that a call is not slow. Computing how long each call has taken
//! would cost more than all other work for a call that is not sampled.

use std::time::Duration;

use tokio::time::Instant;

/// Calls that end in one iteration and have certainly taken less than a limit.
#[derive(Debug)]
pub(super) struct FastCalls {
    /// When the iteration started.
    pub(super) now: Instant,
    earliest_start: Instant,
    processing_limit: Duration,
}

impl FastCalls {
    /// Divides `limit` between the waiting until `now`, and the work on the response.
    pub(super) fn new(now: Instant, limit: Duration) -> Self {
        let processing_limit = limit / 8;
        Self {
            now,
            earliest_start: now.checked_sub(limit - processing_limit).unwrap_or(now),
            processing_limit,
        }
    }

    #[inline]
    pub(super) fn contains(&self, started_at: Instant, processing_time: Duration) -> bool {
        started_at >= self.earliest_start && processing_time < self.processing_limit
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_slow_call_is_classified_as_fast() {
        let now = Instant::now() + Duration::from_secs(1);
        let millis = Duration::from_millis;
        for limit in [0, 1, 8, 50] {
            let fast_calls = FastCalls::new(now, millis(limit));
            for (waited, processing_time) in
                (0..60).flat_map(|item| (0..60).map(move |processing_time| (item, processing_time)))
            {
                let is_fast = fast_calls.contains(now - millis(waited), millis(processing_time));
                assert!(
                    !is_fast || waited + processing_time < limit,
                    "{waited} + {processing_time} of {limit}"
                );
                assert!(
                    is_fast || 8 * (waited + processing_time) >= limit,
                    "{waited} + {processing_time} of {limit}"
                );
            }
        }
    }
}

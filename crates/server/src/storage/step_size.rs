//! Sizes the steps of bulk disk I/O, so that a WAL fsync never waits long behind one.

use std::ops::RangeInclusive;
use std::time::Duration;

/// The size of a step in bytes, which follows the speed of the disk.
#[derive(Debug)]
pub(crate) struct StepSize {
    bytes: usize,
    limits: RangeInclusive<usize>,
}

impl StepSize {
    /// Starts with the smallest size.
    pub(crate) fn new(limits: RangeInclusive<usize>) -> Self {
        Self { bytes: *limits.start(), limits }
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Adapts the size to the time that the last step took. It shrinks at once and grows slowly.
    pub(crate) fn adapt(&mut self, took: Duration, target: Duration) {
        let bytes = self.bytes as f64 * target.div_duration_f64(took).min(1.25);
        self.bytes = (bytes as usize).clamp(*self.limits.start(), *self.limits.end());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_size_settles_where_a_step_takes_the_target_time() {
        let mut size = StepSize::new(100..=100_000);
        for (micros_per_byte, expected) in [(1, 8000), (8, 1000), (0, 100_000), (1000, 100)] {
            for _ in 0..50 {
                let took = Duration::from_micros(size.bytes() as u64 * micros_per_byte);
                size.adapt(took, Duration::from_millis(8));
            }
            assert!(size.bytes().abs_diff(expected) <= 1, "{size:?} for {expected}");
        }
    }
}

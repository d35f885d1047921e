//! Adds jitter to backoff delays, so that clients that failed at the same time do not retry at the
//! same time.

use std::hash::{BuildHasher as _, Hasher as _, RandomState};
use std::time::Duration;

/// Returns `wait`, made longer or shorter by a random part of up to `fraction`.
pub(crate) fn jitter(wait: Duration, fraction: f64) -> Duration {
    // Each `RandomState` has different keys, which are seeded by the operating system.
    let bits = RandomState::new().build_hasher().finish() >> 32;
    let between_minus_one_and_one = bits as f64 / f64::from(u32::MAX) * 2.0 - 1.0;
    wait.mul_f64((1.0 + fraction * between_minus_one_and_one).max(0.0))
}

#[cfg(test)]
mod tests;

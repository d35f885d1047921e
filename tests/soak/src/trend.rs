//! Decides whether a series keeps rising.
//!
//! The time after the warm-up has four quarters, and each has a level. A leak raises the level
//! repeatedly, up to the end. A burst, a single step or a cache that fills does not.

use std::ops::Range;
use std::time::Duration;

/// The history takes two retentions to reach its size, and the backup store two more.
const WARM_UP_MIN: Duration = crate::DAY.saturating_mul(4);
/// A quarter must hold about one fault of each kind.
const QUARTER_MIN: Duration = crate::DAY.saturating_mul(2);
pub(crate) const RUN_MIN: Duration = WARM_UP_MIN.saturating_add(QUARTER_MIN.saturating_mul(4));
/// From this length of a quarter on, more samples hardly make its level steadier.
const STEADY_QUARTER: Duration = Duration::from_secs(600);

pub(crate) fn warm_up(run: Duration) -> Duration {
    (run / 5).max(WARM_UP_MIN).min(run)
}

pub(crate) fn quarters(run: Duration) -> [Range<Duration>; 4] {
    let start = warm_up(run);
    let length = (run - start) / 4;
    [0, 1, 2, 3].map(|number| start + number * length..start + (number + 1) * length)
}

/// How much noisier the levels of a short run are. The error of a level falls with the square root
/// of its number of samples.
pub(crate) fn noise_factor(run: Duration) -> f64 {
    let [first, ..] = quarters(run);
    STEADY_QUARTER.div_duration_f64(first.end - first.start).sqrt().max(1.0)
}

/// Bursts and backlogs only add to what a process holds, so a low quantile shows best what it never
/// gives back.
pub(crate) fn lower_quartile(values: impl Iterator<Item = f64>) -> Option<f64> {
    let mut values: Vec<_> = values.collect();
    values.sort_by(f64::total_cmp);
    values.get(values.len() / 4).copied()
}

/// Whether each of the last two quarters is more than `noise` above all quarters before it.
pub(crate) fn keeps_rising([first, second, third, last]: [f64; 4], noise: f64) -> bool {
    third > first.max(second) + noise && last > third + noise
}

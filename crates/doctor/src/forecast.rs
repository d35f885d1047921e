//! Estimates when a database reaches its quota, from the sizes that were observed.

use std::collections::VecDeque;

use serde::Serialize;

/// The minimum interval between retained samples, and their maximum number, which covers an hour.
const SAMPLE_SECONDS: f64 = 6.0;
const SAMPLES_MAX: usize = 600;
/// A shorter observation gives a forecast only if it has seen more growth than noise.
const OBSERVED_SECONDS_MIN: f64 = 18.0;
/// The growth of this last period counts if it is faster than that of the whole observation.
const RECENT_SECONDS: f64 = 60.0;
/// The bytes in use vary by some pages with each commit, and by more in a large database.
const NOISE_BYTES_MIN: i64 = 32 << 10;
const NOISE_BYTES_MAX: i64 = 1 << 20;

/// The size of a database at one time.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Size {
    /// In seconds, on the clock of the observer.
    pub time: f64,
    /// The bytes of the file.
    pub size: i64,
    /// The bytes that are not in free pages.
    pub in_use: i64,
}

/// How a database grows.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub struct Forecast {
    pub(crate) bytes_per_second: f64,
    /// `None` if the database does not grow, or has no known quota.
    pub(crate) seconds_to_quota: Option<f64>,
    pub(crate) observed_seconds: f64,
}

/// The recent sizes of a database, oldest first.
#[derive(Clone, Debug, Default)]
pub struct SizeHistory(pub(crate) VecDeque<Size>);

impl SizeHistory {
    /// Adds a sample, unless it follows the last one too closely.
    pub fn add(&mut self, sample: Size) {
        match self.0.back() {
            // The clock was set back.
            Some(last) if sample.time < last.time => self.0.clear(),
            Some(last) if sample.time - last.time < SAMPLE_SECONDS => return,
            _ => {}
        }
        if self.0.len() == SAMPLES_MAX {
            self.0.pop_front();
        }
        self.0.push_back(sample);
    }

    /// The retained samples, oldest first.
    #[must_use]
    pub fn samples(&self) -> Vec<Size> {
        self.0.iter().copied().collect()
    }

    /// Extrapolates the bytes in use since the last compaction. The file grows only once they have
    /// filled its free pages, and a defragmentation, which shrinks the file, does not disturb them.
    #[must_use]
    pub fn forecast(&self, quota: Option<i64>) -> Option<Forecast> {
        let samples = self.samples();
        // If the bytes in use fall by more than noise, a compaction has freed them.
        let is_same_period = |before: &Size, after: &Size| {
            before.in_use.saturating_sub(after.in_use) <= NOISE_BYTES_MAX.min(before.in_use / 10)
        };
        let period = samples.chunk_by(is_same_period).next_back()?;
        let last = period.last()?;
        let recent = &period[period.partition_point(|it| it.time < last.time - RECENT_SECONDS)..];
        let room = quota.map(|quota| quota.saturating_sub(last.in_use).max(0));
        // Growth that takes a hundredth of the remaining room matters, even if it is small.
        let noise = (room.unwrap_or(i64::MAX) / 100).clamp(NOISE_BYTES_MIN, NOISE_BYTES_MAX);
        let growths = [recent, period].into_iter().filter_map(|samples| growth(samples, noise));
        let (bytes_per_second, observed_seconds) = growths.max_by(|a, b| a.0.total_cmp(&b.0))?;
        let seconds_to_quota =
            room.filter(|_| bytes_per_second > 0.0).map(|room| room as f64 / bytes_per_second);
        Some(Forecast { bytes_per_second, seconds_to_quota, observed_seconds })
    }
}

/// Runs a linear regression on the bytes in use. Returns the bytes per second, and the seconds that
/// the samples cover; `None` if they cannot tell growth from `noise`.
fn growth(samples: &[Size], noise: i64) -> Option<(f64, f64)> {
    let first = samples.first()?;
    let last = samples.last()?;
    let observed_seconds = last.time - first.time;
    if observed_seconds < OBSERVED_SECONDS_MIN && last.in_use.saturating_sub(first.in_use) < noise {
        return None;
    }
    let seconds = |sample: &Size| sample.time - first.time;
    let mean = samples.iter().map(seconds).sum::<f64>() / samples.len() as f64;
    let mut covariance = 0.0;
    let mut variance = 0.0;
    for sample in samples {
        covariance += (seconds(sample) - mean) * (sample.in_use as f64 - first.in_use as f64);
        variance += (seconds(sample) - mean).powi(2);
    }
    Some((covariance / variance, observed_seconds))
}

#[cfg(test)]
mod tests {
    use super::{Forecast, SAMPLES_MAX, Size, SizeHistory};

    fn growth(seconds: i64, bytes_per_second: i64) -> SizeHistory {
        let mut growth = SizeHistory::default();
        for time in (0..=seconds).step_by(2) {
            let in_use = 1000 + time * bytes_per_second;
            growth.add(Size { time: time as f64, size: 9000, in_use });
        }
        growth
    }

    #[test]
    fn steady_growth_reaches_the_quota() {
        let expected = Forecast {
            bytes_per_second: 100.0,
            seconds_to_quota: Some(30.0),
            observed_seconds: 60.0,
        };
        assert_eq!(growth(60, 100).forecast(Some(10_000)), Some(expected));
    }

    #[test]
    fn a_short_observation_counts_if_the_growth_matters_for_the_remaining_room() {
        let history = growth(6, 50_000);
        assert_eq!(history.forecast(Some(2 << 30)), None);
        let forecast = history.forecast(Some(2_501_000)).expect("a forecast");
        assert_eq!(forecast.seconds_to_quota, Some(44.0));
    }

    #[test]
    fn only_the_growth_since_the_last_compaction_counts() {
        const MB: i64 = 1_000_000;
        // The bytes in use change their course after ten minutes.
        for (start, rate_before, restart, rate_after, expected) in [
            (900 * MB, 0, MB, MB, Some(939.0)),
            (MB, MB, MB, 0, None),
            (MB, MB, 500 * MB, 2 * MB, Some(190.0)),
            (MB, 0, MB, MB, Some(939.0)),
        ] {
            let mut history = SizeHistory::default();
            for time in (0..=660).step_by(6) {
                let in_use = match time {
                    ..600 => start + time * rate_before,
                    _ => restart + (time - 600) * rate_after,
                };
                history.add(Size { time: time as f64, size: 950 * MB, in_use });
            }
            let forecast = history.forecast(Some(1000 * MB)).expect("a forecast");
            assert_eq!(forecast.seconds_to_quota, expected, "{start} {rate_before}");
        }
    }

    #[test]
    fn there_is_no_time_to_quota_without_growth_a_quota_or_enough_samples() {
        let date = |growth: SizeHistory, quota| {
            growth.forecast(quota).map(|forecast| forecast.seconds_to_quota)
        };
        assert_eq!(date(growth(60, 0), Some(10_000)), Some(None));
        assert_eq!(date(growth(60, -1), Some(10_000)), Some(None));
        assert_eq!(date(growth(60, 100), None), Some(None));
        assert_eq!(date(growth(10, 100), Some(10_000)), None);
        assert_eq!(growth(100_000, 0).samples().len(), SAMPLES_MAX);
    }
}

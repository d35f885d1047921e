//! Estimates when the database reaches its quota, from the sizes seen while the tool runs.

use std::collections::VecDeque;

use serde::Serialize;

/// The minimum interval between retained samples, and their maximum number, which covers an hour.
const SAMPLE_SECONDS: i64 = 6;
const SAMPLES_MAX: usize = 600;
/// The minimum observation time for a forecast.
const OBSERVED_SECONDS_MIN: i64 = 18;
/// The growth of this last period counts if it is faster than that of the whole observation.
const RECENT_SECONDS: i64 = 60;
/// The bytes in use vary by some pages with each commit. If they fall by more than this, or by more
/// than a tenth, a compaction has freed them.
const NOISE_BYTES_MAX: i64 = 1 << 20;

#[derive(Clone, Copy, Debug, Serialize)]
pub(super) struct Sample {
    pub(super) time: i64,
    pub(super) size: i64,
    pub(super) in_use: i64,
}

#[derive(Debug, PartialEq, Serialize)]
pub(super) struct Forecast {
    bytes_per_second: f64,
    seconds_to_quota: Option<f64>,
    observed_seconds: i64,
}

/// The recent sizes of the database, oldest first.
#[derive(Debug, Default)]
pub(super) struct SizeHistory(VecDeque<Sample>);

impl SizeHistory {
    pub(super) fn add(&mut self, sample: Sample) {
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

    pub(super) fn samples(&self) -> Vec<Sample> {
        self.0.iter().copied().collect()
    }

    /// Extrapolates the bytes in use since the last compaction. The file grows only once they have
    /// filled its free pages, and a defragmentation, which shrinks the file, does not disturb them.
    pub(super) fn forecast(&self, quota: Option<i64>) -> Option<Forecast> {
        let samples = self.samples();
        let is_same_period = |before: &Sample, after: &Sample| {
            before.in_use.saturating_sub(after.in_use) <= NOISE_BYTES_MAX.min(before.in_use / 10)
        };
        let period = samples.chunk_by(is_same_period).next_back()?;
        let last = period.last()?;
        let recent = &period[period.partition_point(|it| it.time < last.time - RECENT_SECONDS)..];
        let growths = [recent, period].into_iter().filter_map(growth);
        let (bytes_per_second, observed_seconds) = growths.max_by(|a, b| a.0.total_cmp(&b.0))?;
        let seconds_to_quota = match quota {
            Some(quota) if last.size >= quota => Some(0.0),
            Some(quota) if bytes_per_second > 0.0 => {
                Some((quota as f64 - last.in_use as f64) / bytes_per_second)
            }
            _ => None,
        };
        Some(Forecast { bytes_per_second, seconds_to_quota, observed_seconds })
    }
}

/// Runs a linear regression on the bytes in use. Returns the bytes per second, and the seconds that
/// the samples cover; `None` if those are too few.
fn growth(samples: &[Sample]) -> Option<(f64, i64)> {
    let first = samples.first()?;
    let observed_seconds = samples.last()?.time - first.time;
    if observed_seconds < OBSERVED_SECONDS_MIN {
        return None;
    }
    let seconds = |sample: &Sample| (sample.time - first.time) as f64;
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
    use super::{Forecast, SAMPLES_MAX, Sample, SizeHistory};

    fn growth(seconds: i64, bytes_per_second: i64) -> SizeHistory {
        let mut growth = SizeHistory::default();
        for time in (0..=seconds).step_by(2) {
            growth.add(Sample { time, size: 9000, in_use: 1000 + time * bytes_per_second });
        }
        growth
    }

    #[test]
    fn steady_growth_reaches_the_quota() {
        let expected = Forecast {
            bytes_per_second: 100.0,
            seconds_to_quota: Some(30.0),
            observed_seconds: 60,
        };
        assert_eq!(growth(60, 100).forecast(Some(10_000)), Some(expected));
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
                history.add(Sample { time, size: 950 * MB, in_use });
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

//! Estimates when the database reaches its quota, from the sizes seen while the tool runs.

use std::collections::VecDeque;

use serde::Serialize;

/// The minimum interval between retained samples, and their maximum number, which covers an hour.
const SAMPLE_SECONDS: i64 = 6;
const SAMPLES_MAX: usize = 600;
/// The minimum observation time for a forecast.
const OBSERVED_SECONDS_MIN: i64 = 18;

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

    /// Runs a linear regression on the bytes in use. The file grows only once they have filled its
    /// free pages, and a defragmentation, which shrinks the file, does not disturb them.
    pub(super) fn forecast(&self, quota: Option<i64>) -> Option<Forecast> {
        let first = self.0.front()?;
        let last = self.0.back()?;
        let observed_seconds = last.time - first.time;
        if observed_seconds < OBSERVED_SECONDS_MIN {
            return None;
        }
        let seconds = |sample: &Sample| (sample.time - first.time) as f64;
        let mean = self.0.iter().map(seconds).sum::<f64>() / self.0.len() as f64;
        let mut covariance = 0.0;
        let mut variance = 0.0;
        for sample in &self.0 {
            covariance += (seconds(sample) - mean) * (sample.in_use as f64 - first.in_use as f64);
            variance += (seconds(sample) - mean).powi(2);
        }
        let bytes_per_second = covariance / variance;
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

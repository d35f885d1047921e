//! Adaptive random sampling of requests.

use std::time::Duration;

/// Up to this many requests a second, all are counted.
const UNSAMPLED_RATE_MAX: f64 = 500.0;
/// The maximum number of samples per second. A minute of these is just enough to rank the ten
/// busiest of a million keys reliably.
const SAMPLE_RATE_MAX: f64 = 3600.0;
/// The rate is measured again after this time, or after this many samples.
const PERIOD: Duration = Duration::from_millis(250);
const PERIOD_SAMPLES: u64 = 4096;

/// How much CPU time a kind of request needs. Counting must stay a small part of it, so cheap
/// requests are sampled less often.
#[derive(Clone, Copy, Debug)]
pub enum Cost {
    /// As much as reading a key.
    Low,
    /// At least as much as writing a key.
    High,
}

impl Cost {
    fn target_interval(self) -> f64 {
        match self {
            Self::Low => 42.0,
            Self::High => 14.0,
        }
    }
}

/// Samples requests of one [`Cost`] at random. It takes 500 samples a second until the sampling
/// interval reaches the usual one for that cost, and never more than 3,600.
#[derive(Debug)]
pub struct Sampler {
    cost: Cost,
    /// The requests until the next sample.
    countdown: u64,
    /// The mean distance between two samples.
    interval: u64,
    /// The estimated number of requests since `period_start`.
    requests: u64,
    period_start: Duration,
    rng: fastrand::Rng,
}

impl Sampler {
    /// A sampler that counts every request until it has seen a high rate.
    #[must_use]
    pub fn new(cost: Cost, seed: u64) -> Self {
        let rng = fastrand::Rng::with_seed(seed);
        Self { cost, countdown: 1, interval: 1, requests: 0, period_start: Duration::ZERO, rng }
    }

    /// Skips one request, unless it is the next sample. In that case, call [`Sampler::sample`] for
    /// it.
    #[inline]
    pub fn skip(&mut self) -> bool {
        let is_skipped = self.countdown > 1;
        self.countdown -= u64::from(is_skipped);
        is_skipped
    }

    /// Decides whether to sample a request, and if so returns its weight (the number of requests it
    /// represents). `now` is called only for samples.
    #[inline]
    pub fn sample(&mut self, now: impl FnOnce() -> Duration) -> Option<u64> {
        self.countdown -= 1;
        if self.countdown == 0 { Some(self.take_sample(now())) } else { None }
    }

    /// Returns the weight of a sample, and chooses the next one.
    fn take_sample(&mut self, now: Duration) -> u64 {
        let weight = self.interval;
        self.requests += weight;
        self.adapt(now);
        self.countdown = self.rng.u64(1..2 * self.interval);
        weight
    }

    /// Adapts the sampling interval to the request rate. Call it about once a second, so that all
    /// requests are counted again after a burst.
    pub fn adapt(&mut self, now: Duration) {
        let elapsed = now.saturating_sub(self.period_start);
        if elapsed < PERIOD && self.requests < PERIOD_SAMPLES * self.interval {
            return;
        }
        // A short burst must not look like a high rate, or too few of the following requests would
        // be sampled.
        let rate = self.requests as f64 / elapsed.max(PERIOD).as_secs_f64();
        let interval = (rate / UNSAMPLED_RATE_MAX)
            .min(self.cost.target_interval())
            .max(rate / SAMPLE_RATE_MAX);
        self.interval = (interval.round() as u64).max(1);
        self.countdown = self.countdown.min(2 * self.interval - 1);
        self.requests = 0;
        self.period_start = now;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The number of samples and the sum of their weights in one second.
    fn second(sampler: &mut Sampler, number: u64, rate: u32) -> (u64, u64) {
        let start = Duration::from_secs(number);
        sampler.adapt(start);
        let times = (0..rate).map(|request| start + Duration::from_secs(1) * request / rate);
        let weights =
            times.filter_map(|now| if sampler.skip() { None } else { sampler.sample(|| now) });
        weights.fold((0, 0), |(samples, sum), weight| (samples + 1, sum + weight))
    }

    #[test]
    fn few_requests_are_all_counted_and_many_are_estimated() {
        let mut sampler = Sampler::new(Cost::High, 1);
        assert_eq!(second(&mut sampler, 0, 500), (500, 500));
        second(&mut sampler, 1, 400_000);
        let (samples, requests) = second(&mut sampler, 2, 400_000);
        assert!(samples.abs_diff(3600) < 180, "{samples}");
        assert!(requests.abs_diff(400_000) < 8000, "{requests}");
        // The period that ends in the first quiet second still has the last requests of the burst.
        second(&mut sampler, 3, 0);
        second(&mut sampler, 4, 0);
        assert_eq!(second(&mut sampler, 5, 7), (7, 7));
    }

    #[test]
    fn requests_in_bursts_are_sampled_as_often_as_steady_ones() {
        let mut sampler = Sampler::new(Cost::High, 1);
        // 50,000 requests a second, of which 10,000 arrive at one moment.
        let times = (0..500_000).map(|request| Duration::from_millis(request / 10_000 * 200));
        let samples = times.filter_map(|now| sampler.sample(|| now)).count();
        assert!((32_000..43_000).contains(&samples), "{samples}");
    }
}

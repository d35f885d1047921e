//! Chooses the requests that are counted.

use std::time::Duration;

/// Up to this many requests a second, all are counted.
const EXACT_RATE: u64 = 1000;
/// The distance between samples from 10,000 to 100,000 requests a second.
const INTERVAL_USUAL: f64 = 10.0;
/// The rate is measured again after this time, or after this many requests.
const PERIOD: Duration = Duration::from_millis(250);
const PERIOD_REQUESTS: u64 = 4096;

/// Samples requests at random, so that counting stays a small part of their cost. It takes 1,000 samples a second
/// until that is every tenth request. Beyond 100,000 requests a second, where each gets cheaper because they share system
/// calls, the distance between samples grows with the square root of the rate.
#[derive(Debug)]
pub struct Sampler {
    /// The requests until the next sample.
    left: u64,
    /// The mean distance between two samples.
    interval: u64,
    /// The requests since `period_begin`, as far as the samples tell.
    requests: u64,
    period_begin: Duration,
    random: fastrand::Rng,
}

impl Sampler {
    /// A sampler that counts every request until it has seen a high rate.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        let random = fastrand::Rng::with_seed(seed);
        Self { left: 1, interval: 1, requests: 0, period_begin: Duration::ZERO, random }
    }

    /// Decides about one request. If it is to be counted, returns how many requests it stands for. Only then is `now`
    /// called.
    #[inline]
    pub fn sample(&mut self, now: impl FnOnce() -> Duration) -> Option<u64> {
        self.left -= 1;
        if self.left > 0 {
            return None;
        }
        let weight = self.interval;
        self.requests += weight;
        self.adapt(now());
        self.left = self.random.u64(1..2 * self.interval);
        Some(weight)
    }

    /// Follows the rate of requests. Call it about once a second, so that all requests are counted again after a burst.
    pub fn adapt(&mut self, now: Duration) {
        let elapsed = now.saturating_sub(self.period_begin);
        if elapsed < PERIOD && self.requests < PERIOD_REQUESTS {
            return;
        }
        // Many requests can arrive at one moment, which says nothing about the rate.
        let seconds = elapsed.max(Duration::from_millis(1)).as_secs_f64();
        let multiple = self.requests as f64 / seconds / EXACT_RATE as f64;
        self.interval = (multiple.min(INTERVAL_USUAL).max(multiple.sqrt()).round() as u64).max(1);
        self.left = self.left.min(2 * self.interval - 1);
        (self.requests, self.period_begin) = (0, now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The number of samples and the sum of their weights in one second.
    fn second(sampler: &mut Sampler, number: u64, rate: u32) -> (u64, u64) {
        let begin = Duration::from_secs(number);
        sampler.adapt(begin);
        let times = (0..rate).map(|request| begin + Duration::from_secs(1) * request / rate);
        let weights = times.filter_map(|now| sampler.sample(|| now));
        weights.fold((0, 0), |(samples, sum), weight| (samples + 1, sum + weight))
    }

    #[test]
    fn few_requests_are_all_counted_and_many_are_estimated() {
        let mut sampler = Sampler::new(1);
        assert_eq!(second(&mut sampler, 0, 1000), (1000, 1000));
        second(&mut sampler, 1, 400_000);
        let (samples, requests) = second(&mut sampler, 2, 400_000);
        assert!(samples.abs_diff(20_000) < 1000, "{samples}");
        assert!(requests.abs_diff(400_000) < 8000, "{requests}");
        // The period that ends in the first quiet second still has the last requests of the burst.
        second(&mut sampler, 3, 0);
        second(&mut sampler, 4, 0);
        assert_eq!(second(&mut sampler, 5, 7), (7, 7));
    }
}

//! Whether sampling and the sketch find the busiest keys of a known load.

use std::time::Duration;

use hotspots::{Cost, Load, Measure, Sampler, Summary, Window};

const KEYS: usize = 1_000_000;

/// Zipf's law: the key of rank n gets 1/n of the requests of the busiest. The tenth key gets 0.7 %
/// of all requests, and only a tenth more than the eleventh.
struct Zipf {
    sums: Vec<f64>,
}

impl Zipf {
    fn new() -> Self {
        let sums = (1..=KEYS).scan(0.0, |sum, rank| {
            *sum += 1.0 / rank as f64;
            Some(*sum)
        });
        Self { sums: sums.collect() }
    }

    fn draw(&self, random: &mut fastrand::Rng) -> usize {
        let point = random.f64() * self.sums[KEYS - 1];
        self.sums.partition_point(|sum| *sum < point)
    }
}

fn ten_busiest(zipf: &Zipf, cost: Cost, rate: u32, seed: u64) -> Vec<Vec<u8>> {
    let mut sampler = Sampler::new(cost, seed);
    let mut window = Window::default();
    let mut random = fastrand::Rng::with_seed(!seed);
    let mut now = Duration::ZERO;
    for request in 1..60 * rate {
        if sampler.skip() {
            continue;
        }
        let time = || Duration::from_secs(request.into()) / rate;
        if let Some(weight) = sampler.sample(time) {
            now = time();
            let key = zipf.draw(&mut random).to_be_bytes();
            window.add(now, &key, b"client", Load::of_sample(300, 1000, weight));
        }
    }
    let summary = Summary::of(&[window], now);
    summary.keys.ranking(Measure::Requests).iter().take(10).map(|(key, _)| key.to_vec()).collect()
}

fn assert_ten_busiest_in_order_in_99_of_100_runs(cost: Cost, rate: u32) {
    let zipf = Zipf::new();
    let expected: Vec<_> = (0..10_usize).map(|rank| rank.to_be_bytes().to_vec()).collect();
    let right = (0..100).filter(|seed| ten_busiest(&zipf, cost, rate, *seed) == expected).count();
    assert!(right >= 99, "{right} of 100");
}

#[test]
fn the_ten_busiest_of_a_million_written_keys_are_found() {
    assert_ten_busiest_in_order_in_99_of_100_runs(Cost::High, 50_000);
}

/// These reads need about as much CPU time as those writes.
#[test]
fn the_ten_busiest_of_a_million_read_keys_are_found() {
    assert_ten_busiest_in_order_in_99_of_100_runs(Cost::Low, 150_000);
}

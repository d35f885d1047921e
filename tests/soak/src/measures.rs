//! The resources that are checked for leaks, and their noise thresholds.

use std::ops::Range;
use std::time::Duration;

use harness::Outcome;

use crate::samples::{Sample, Series};
use crate::trend::{RUN_MIN, keeps_rising, lower_quartile, noise_factor, quarters, warm_up};

/// What a member uses depends on the time since its last restart, so this share of it is noise.
const RESTART_NOISE: f64 = 0.2;
/// The share of CPU time that is noise. It depends on batching, and on how long a member has led.
const CPU_NOISE: f64 = 0.1;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Measure {
    Memory,
    Descriptors,
    Threads,
    Disk,
    Cpu,
}

impl Measure {
    pub(crate) const ALL: [Self; 5] =
        [Self::Memory, Self::Descriptors, Self::Threads, Self::Disk, Self::Cpu];

    pub(crate) fn title(self) -> &'static str {
        match self {
            Self::Memory => "memory (MB)",
            Self::Descriptors => "file descriptors",
            Self::Threads => "threads",
            Self::Disk => "disk use (MB)",
            Self::Cpu => "CPU time per write (us)",
        }
    }

    /// One value for consecutive samples, in the unit of the title.
    pub(crate) fn level(self, samples: &[Sample]) -> Option<f64> {
        let quartile = |value: fn(&Sample) -> f64| lower_quartile(samples.iter().map(value));
        match self {
            Self::Memory => quartile(|sample| sample.memory / 1e6),
            Self::Descriptors => quartile(|sample| sample.descriptors),
            Self::Threads => quartile(|sample| sample.threads),
            Self::Disk => quartile(|sample| sample.disk / 1e6),
            // A quantile would leave out periodic work, whose cost is the most likely to grow.
            Self::Cpu => cpu_per(samples, |sample| sample.revision).map(|seconds| seconds * 1e6),
        }
    }

    fn noise(self, level: f64) -> f64 {
        match self {
            Self::Memory | Self::Descriptors | Self::Threads => 1.0,
            Self::Disk => 4.0,
            Self::Cpu => CPU_NOISE * level,
        }
    }

    /// Returns `None` if a quarter has no samples or no writes.
    fn trend(self, samples: &[Sample], run: Duration, restarts: bool) -> Option<Trend> {
        let levels = by_quarter(samples, run, |part| self.level(part))?;
        let mut noise = noise_factor(run) * self.noise(levels[0]);
        if restarts {
            noise = noise.max(RESTART_NOISE * levels[0]);
        }
        let mut is_rising = keeps_rising(levels, noise);
        if self == Self::Cpu {
            // On a machine that gets busier, all work takes more CPU time. The client's work is
            // constant, so it is the control.
            let ratios =
                by_quarter(samples, run, |part| cpu_per(part, |sample| sample.client_cpu))?;
            is_rising &= keeps_rising(ratios, noise_factor(run) * self.noise(ratios[0]));
        }
        Some(Trend { levels, is_rising })
    }
}

struct Trend {
    levels: [f64; 4],
    is_rising: bool,
}

/// The CPU seconds for each unit by which a counter has risen.
fn cpu_per(samples: &[Sample], counter: fn(&Sample) -> f64) -> Option<f64> {
    let [first, .., last] = samples else { return None };
    let units = counter(last) - counter(first);
    (units > 0.0).then(|| (last.cpu - first.cpu) / units)
}

fn by_quarter(
    samples: &[Sample],
    run: Duration,
    level: impl Fn(&[Sample]) -> Option<f64>,
) -> Option<[f64; 4]> {
    let index = |time| samples.partition_point(|sample| sample.time < time);
    let level = |times: Range<Duration>| level(&samples[index(times.start)..index(times.end)]);
    let [first, second, third, last] = quarters(run).map(level);
    Some([first?, second?, third?, last?])
}

/// Prints the levels of all quarters, and records a case for each measure of each process.
pub(crate) fn check_trends(all: &[Series], run: Duration, outcome: &mut Outcome) {
    if run < RUN_MIN {
        outcome
            .skipped
            .push(format!("trends: they need a run of {}", gotext::std_duration(RUN_MIN)));
        return;
    }
    let title = format!("quarters after a warm-up of {:.0?}", warm_up(run));
    println!("{title:<40}     first    second     third      last");
    for measure in Measure::ALL {
        for Series { process, samples, .. } in all {
            let name = format!("{} of {}", measure.title(), process.name);
            let Some(trend) = measure.trend(samples, run, process.restarts) else {
                outcome.case(&name, Err("a quarter has no samples or no writes".to_owned()));
                continue;
            };
            println!("{name:<40}{}", trend.levels.map(|level| format!("{level:>10.1}")).concat());
            outcome.case(
                &name,
                if trend.is_rising { Err("it keeps rising".to_owned()) } else { Ok(()) },
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);

    /// The result on an hour with 50 writes a second, in which `shape` sets a sample from its
    /// second.
    fn rises(measure: Measure, mut shape: impl FnMut(&mut Sample, f64)) -> bool {
        let sample = |second: u64| {
            let time = Duration::from_secs(second);
            let mut sample = Sample { time, revision: 50.0 * second as f64, ..Sample::default() };
            shape(&mut sample, second as f64);
            sample
        };
        let samples: Vec<_> = (0..HOUR.as_secs()).step_by(2).map(sample).collect();
        measure.trend(&samples, HOUR, false).expect("there are samples").is_rising
    }

    /// The same for memory, with 4 MB of noise, and a burst in every fifth sample.
    fn memory_rises(bytes: impl Fn(f64) -> f64) -> bool {
        let mut random = fastrand::Rng::with_seed(1);
        rises(Measure::Memory, |sample, second| {
            let burst = if random.u8(..5) == 0 { 50e6 } else { 0.0 };
            sample.memory = 30e6 + bytes(second) + 4e6 * random.f64() + burst;
        })
    }

    #[test]
    fn a_small_leak_shows_through_noise_even_if_it_begins_late() {
        let bytes_per_second = 100.0 * 40.0;
        assert!(memory_rises(|second| bytes_per_second * second));
        assert!(memory_rises(|second| bytes_per_second * (second - 1800.0).max(0.0)));
    }

    #[test]
    fn noise_a_sawtooth_and_a_cache_that_fills_are_no_leak() {
        assert!(!memory_rises(|_| 0.0));
        assert!(!memory_rises(|second| 1e5 * (second % 200.0)));
        assert!(!memory_rises(|second| 1e5 * second.min(2000.0)));
    }

    #[test]
    fn repeated_steps_are_a_leak_and_a_single_step_is_not() {
        assert!(rises(Measure::Threads, |sample, second| sample.threads = (second / 300.0).floor()));
        assert!(rises(Measure::Descriptors, |sample, second| sample.descriptors =
            (second / 300.0).floor()));
        assert!(
            rises(Measure::Disk, |sample, second| sample.disk = 64e6 * (second / 600.0).floor())
        );
        for step in (0..3600).step_by(100).map(f64::from) {
            assert!(!rises(Measure::Disk, |sample, second| sample.disk =
                64e6 * f64::from(second > step)));
        }
    }

    #[test]
    fn cpu_time_counts_only_if_it_rises_by_itself_and_against_the_client() {
        let cpu_rises = |member: f64, client: f64| {
            rises(Measure::Cpu, |sample, second| {
                sample.cpu = second.powf(member);
                sample.client_cpu = second.powf(client);
            })
        };
        assert!(cpu_rises(1.5, 1.0));
        assert!(!cpu_rises(1.5, 1.5));
        assert!(!cpu_rises(1.0, 0.5));
    }

    #[test]
    fn there_is_no_trend_without_samples() {
        assert!(Measure::ALL.iter().all(|measure| measure.trend(&[], HOUR, false).is_none()));
    }
}

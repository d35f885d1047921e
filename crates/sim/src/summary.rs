//! Sums up the reports of all runs.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use sim::counts::Counts;
use sim::coverage;
use sim::features::{Feature, Features};
use sim::run::{Options, Report};

/// Sums over all runs.
#[derive(Debug, Default)]
pub(crate) struct Summary {
    pub(crate) passed: u64,
    pub(crate) failed: u64,
    nanoseconds: u128,
    steps: u64,
    completed: u64,
    /// The number of seeds with each set of features.
    features: BTreeMap<Features, u64>,
    failed_seeds: BTreeSet<u64>,
    last_seed: u64,
    counts: Counts,
}

impl Summary {
    pub(crate) fn add(&mut self, report: &Report) {
        let is_success = report.violations.is_empty();
        self.passed += u64::from(is_success);
        self.failed += u64::from(!is_success);
        if !is_success {
            self.failed_seeds.insert(report.seed);
        }
        self.last_seed = self.last_seed.max(report.seed);
        *self.features.entry(report.features).or_default() += 1;
        self.nanoseconds += u128::from(report.time);
        self.steps += report.steps;
        self.completed += report.completed;
        self.counts.extend(report.counts.iter());
    }

    /// Counts each known limitation that was hit too often as a failure.
    pub(crate) fn check_frequency_caps(&mut self) {
        for (name, max) in coverage::exceeded_caps(&self.counts, self.passed + self.failed) {
            println!("more than {max} times: {name}");
            self.failed += 1;
        }
    }

    /// Counts each expected event that has never happened as a failure, if the run had enough
    /// seeds.
    pub(crate) fn check_coverage(&mut self, options: &Options) {
        if coverage::seeds_needed(options).is_none_or(|needed| self.passed + self.failed < needed) {
            return;
        }
        for name in coverage::missing_events(&self.counts, options) {
            println!("never happened: {name}");
            self.failed += 1;
        }
    }

    /// Prints how many seeds have had each pair of features. The diagonal has the seeds of each
    /// feature.
    fn print_pairs(&self) {
        println!(
            "{:14}{}",
            "seeds with",
            Feature::ALL.map(|it| format!("{:>14}", it.name())).concat()
        );
        for one in Feature::ALL {
            let cells = Feature::ALL.map(|other| {
                let sets = self.features.iter().filter(|(set, _)| set.has(one) && set.has(other));
                format!("{:14}", sets.map(|(_, seeds)| seeds).sum::<u64>())
            });
            println!("{:14}{}", one.name(), cells.concat());
        }
    }

    pub(crate) fn print(&self, elapsed: Duration) {
        for (name, count) in self.counts.iter() {
            println!("{count:10} {name}");
        }
        let seeds = (self.passed + self.failed) as f64;
        println!("{:10.2} simulated hours", self.nanoseconds as f64 / 3.6e12);
        println!("{:10} steps", self.steps);
        println!("{:10} operations checked", self.completed);
        println!("{:10.2} seeds a second", seeds / elapsed.as_secs_f64().max(1e-9));
        self.print_pairs();
        if !self.failed_seeds.is_empty() {
            println!("failed seeds: {:?}", self.failed_seeds);
        }
        println!("continue with --first-seed {}", self.last_seed.wrapping_add(1));
        println!("{} passed, {} failed", self.passed, self.failed);
    }
}

//! Shrinks a failing seed: faults and requests are left out as long as it still fails.
//!
//! A run fails in the same way if its first violation starts with the same words, apart from
//! numbers. Every fault and every step of a client has its own generator, so leaving one out does
//! not change what the others draw. Their effects may change all the same, so each step is a new
//! run.

use crate::mask::{RangeSet, StepFilter};
use crate::run::{self, Options, Report};

/// The number of runs after which the shrinker stops.
const RUNS_MAX: usize = 200;

/// A seed that was shrunk.
#[derive(Clone, Debug)]
pub struct ShrinkResult {
    /// The options that repeat it.
    pub options: Options,
    /// The smallest run that failed.
    pub report: Report,
    /// How many runs it took.
    pub runs: usize,
}

/// Shrinks a seed; `None` if it does not fail.
#[must_use]
pub fn shrink(seed: u64, options: &Options) -> Option<ShrinkResult> {
    let report = run::run(seed, options);
    if report.violations.is_empty() {
        return None;
    }
    let mut search =
        Search { seed, best: ShrinkResult { options: options.clone(), report, runs: 1 } };
    search.try_options(Options { has_idle_phase: false, ..search.best.options.clone() });
    // With fewer requests, more faults can be left out, and the other way round.
    for _ in 0..2 {
        search.minimize(
            |report| &report.faults_injected,
            |mask, retained| mask.faults = Some(retained),
        );
        search
            .minimize(|report| &report.requests_sent, |mask, retained| mask.calls = Some(retained));
    }
    Some(search.best)
}

/// The first words of the first violation, without those that contain a digit.
fn failure_signature(report: &Report) -> Vec<&str> {
    let words = report.violations.iter().take(1).flat_map(|text| text.split_whitespace());
    words.filter(|word| !word.contains(|c: char| c.is_ascii_digit())).take(5).collect()
}

struct Search {
    seed: u64,
    best: ShrinkResult,
}

impl Search {
    /// Tries a run, and keeps it as the smallest if it still fails in the same way.
    fn try_options(&mut self, options: Options) -> bool {
        self.best.runs += 1;
        let report = run::run(self.seed, &options);
        let fails = failure_signature(&report) == failure_signature(&self.best.report);
        if fails {
            self.best = ShrinkResult { options, report, runs: self.best.runs };
        }
        fails
    }

    /// Tries to leave out half of the numbers, then quarters, and so on down to single ones.
    fn minimize(
        &mut self,
        numbers: impl Fn(&Report) -> &Vec<u64>,
        set: impl Fn(&mut StepFilter, RangeSet),
    ) {
        let mut retained = numbers(&self.best.report).clone();
        let mut chunk_size = retained.len().div_ceil(2);
        while chunk_size > 0 && !retained.is_empty() {
            let mut offset = 0;
            while offset < retained.len() && self.best.runs < RUNS_MAX {
                let mut candidate = retained.clone();
                candidate.drain(offset..(offset + chunk_size).min(retained.len()));
                let mut options = self.best.options.clone();
                set(&mut options.mask, RangeSet::new(&candidate));
                if self.try_options(options) {
                    retained = candidate;
                } else {
                    offset += chunk_size;
                }
            }
            chunk_size = if chunk_size == 1 { 0 } else { chunk_size.div_ceil(2) };
        }
    }
}

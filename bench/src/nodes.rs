//! `--only nodes`: searches for the largest Kubernetes cluster that each server can sustain.
//!
//! Each round is a search of its own. It begins at the result of the round before, so it needs few
//! runs, but takes no bound from there.

use std::collections::BTreeMap;
use std::time::Duration;

use harness::Outcome;

use crate::kubernetes::{self, NODES, TooSlow};
use crate::rounds::{Result, Setup, measurement};
use crate::{Row, Side, digits};

const P99_MAX_MS: f64 = 100.0;
/// The search ends when its bounds are at most this factor apart.
const PRECISION: f64 = 1.1;
const STEP_MAX: f64 = 2.0;

/// Exponential search for both bounds, followed by bisection.
struct Search {
    first: u64,
    /// The factor from the only bound to the next try.
    step: f64,
    sustained: Option<u64>,
    overloaded: Option<u64>,
}

impl Search {
    /// Begins with small steps at the result of an earlier search, or else with large ones at
    /// `guess`.
    fn new(earlier: Option<u64>, guess: u64) -> Self {
        let step = if earlier.is_some() { PRECISION } else { STEP_MAX };
        Self { first: earlier.unwrap_or(guess), step, sustained: None, overloaded: None }
    }

    /// The number of nodes to try next, if any.
    fn next(&self) -> Option<u64> {
        let nodes = match (self.sustained, self.overloaded) {
            (None, None) => self.first,
            (Some(sustained), None) => (sustained as f64 * self.step) as u64,
            (None, Some(overloaded)) => (overloaded as f64 / self.step).ceil() as u64,
            (Some(sustained), Some(overloaded))
                if overloaded as f64 <= sustained as f64 * PRECISION =>
            {
                sustained
            }
            (Some(sustained), Some(overloaded)) => sustained.midpoint(overloaded),
        };
        let nodes = Some(nodes.clamp(*NODES.start(), *NODES.end()));
        nodes.filter(|_| nodes != self.sustained && nodes != self.overloaded)
    }

    fn record(&mut self, nodes: u64, is_sustained: bool) {
        let bound = if is_sustained { &mut self.sustained } else { &mut self.overloaded };
        if bound.replace(nodes).is_some() {
            self.step = self.step.powi(2).min(STEP_MAX);
        }
    }
}

pub(crate) fn run(setup: &Setup, _: &mut Outcome) -> Result<Vec<Row>> {
    let mut results = BTreeMap::new();
    setup.alternate("the search for the most nodes", |side| {
        let earlier = results.get(side.name).copied();
        let mut search = Search::new(earlier, setup.nodes);
        for _ in 0..if setup.quick { 2 } else { usize::MAX } {
            let Some(nodes) = search.next() else { break };
            eprintln!("bench: {nodes} nodes in {}", side.name);
            let result = match attempt(setup, side, nodes) {
                Ok(result) => result,
                // A server that has sustained some nodes may break under too many, even before the
                // load begins.
                Err(err) if search.sustained.or(earlier).is_some() => Err(err.to_string()),
                Err(err) => return Err(err),
            };
            match &result {
                Ok(()) => eprintln!("bench:   carried"),
                Err(reason) => eprintln!("bench:   not carried: {reason}"),
            }
            search.record(nodes, result.is_ok());
        }
        results.extend(search.sustained.map(|nodes| (side.name, nodes)));
        let row = |what, nodes| {
            measurement(format!("{what} at a p99 write latency of {P99_MAX_MS} ms"), "nodes", nodes)
        };
        Ok(vec![
            row("largest cluster", search.sustained.unwrap_or(0) as f64),
            row(
                "smallest overloaded cluster",
                search.overloaded.map_or(f64::NAN, |nodes| nodes as f64),
            ),
        ])
    })
}

/// Runs the load once. The inner error says why the server could not sustain it.
fn attempt(setup: &Setup, side: &Side, nodes: u64) -> Result<std::result::Result<(), String>> {
    let p99_max = Duration::from_secs_f64(P99_MAX_MS / 1e3);
    let run = match kubernetes::measure(setup, side, nodes, p99_max) {
        Err(err) if err.is::<TooSlow>() => return Ok(Err(err.to_string())),
        run => run?,
    };
    let p99 = digits(run.write_p99_ms);
    eprintln!("bench:   p99 of writes {p99} ms, lag of watches {} ms", digits(run.lag_p99_ms));
    let is_fast = run.write_p99_ms <= P99_MAX_MS;
    Ok(run.verified.and(run.all_succeeded).and(is_fast.then_some(()).ok_or("too slow".to_owned())))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The numbers of nodes that a search tries on a server with this capacity, and its bounds.
    fn search(earlier: Option<u64>, capacity: u64) -> (Vec<u64>, (Option<u64>, Option<u64>)) {
        let mut search = Search::new(earlier, 3000);
        let mut tried = Vec::new();
        while let Some(nodes) = search.next() {
            search.record(nodes, nodes <= capacity);
            tried.push(nodes);
        }
        (tried, (search.sustained, search.overloaded))
    }

    #[test]
    fn the_search_encloses_the_capacity_and_ends_at_its_limits() {
        let bounds = |capacity| search(None, capacity).1;
        assert_eq!(bounds(10_000), (Some(9750), Some(10_500)));
        assert_eq!(bounds(1000), (Some(984), Some(1031)));
        assert_eq!(bounds(0), (None, Some(*NODES.start())));
        assert_eq!(bounds(u64::MAX), (Some(*NODES.end()), None));
    }

    #[test]
    fn a_later_round_needs_two_runs_if_little_has_changed() {
        assert_eq!(search(Some(9750), 10_000).0, [9750, 10_725]);
        assert_eq!(search(Some(9750), 9000).0, [9750, 8864]);
    }

    #[test]
    fn a_later_round_finds_its_own_bounds_from_any_earlier_result() {
        for earlier in (100..=100_000).step_by(997) {
            let (tried, (Some(sustained), Some(overloaded))) = search(Some(earlier), 5000) else {
                panic!("no bounds from {earlier}");
            };
            assert!(tried.contains(&sustained) && tried.contains(&overloaded), "{tried:?}");
            assert!(
                sustained <= 5000 && 5000 < overloaded && overloaded * 10 <= sustained * 11,
                "{tried:?}"
            );
            assert!(tried.len() <= 13, "{tried:?}");
        }
    }
}

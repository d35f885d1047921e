//! `--only nodes`: searches for the largest Kubernetes cluster that each server carries.

use harness::Outcome;

use crate::kubernetes::{self, NODES};
use crate::rounds::{Result, Setup};
use crate::{Row, Side, digits};

const P99_MAX_MS: f64 = 100.0;
/// The search ends when its bounds are at most this factor apart.
const PRECISION: f64 = 1.1;

/// Doubles or halves the number of nodes until it has both bounds, and then bisects.
#[derive(Default)]
struct Search {
    carried: Option<u64>,
    missed: Option<u64>,
    /// The results so far at the current number. The majority decides, which is what the median would do.
    votes: Vec<bool>,
}

impl Search {
    /// The number of nodes to try next, if any.
    fn next(&self, first: u64) -> Option<u64> {
        let nodes = match (self.carried, self.missed) {
            (None, None) => first,
            (Some(carried), None) => carried * 2,
            (None, Some(missed)) => missed / 2,
            (Some(carried), Some(missed)) if missed as f64 <= carried as f64 * PRECISION => carried,
            (Some(carried), Some(missed)) => carried.midpoint(missed),
        };
        let nodes = Some(nodes.clamp(*NODES.start(), *NODES.end()));
        nodes.filter(|_| nodes != self.carried && nodes != self.missed)
    }

    fn record(&mut self, nodes: u64, is_carried: bool, rounds: usize) {
        self.votes.push(is_carried);
        let passed = self.votes.iter().filter(|vote| **vote).count();
        if passed > rounds / 2 {
            self.carried = Some(nodes);
            self.votes.clear();
        } else if self.votes.len() - passed >= rounds.div_ceil(2) {
            self.missed = Some(nodes);
            self.votes.clear();
        }
    }
}

pub(crate) fn run(setup: &Setup, _: &mut Outcome) -> Result<Vec<Row>> {
    let mut searches = [Search::default(), Search::default()];
    for _ in 0..if setup.quick { 2 } else { usize::MAX } {
        if searches.iter().all(|search| search.next(setup.nodes).is_none()) {
            break;
        }
        for (side, search) in setup.sides.iter().zip(&mut searches) {
            let Some(nodes) = search.next(setup.nodes) else { continue };
            eprintln!("bench: {nodes} nodes in {}", side.name);
            let verdict = match attempt(setup, side, nodes) {
                Ok(verdict) => verdict,
                // A server that has carried fewer nodes may break under more, even before the load begins.
                Err(err) if search.carried.is_some() => Err(err.to_string()),
                Err(err) => return Err(setup.explain("nodes", side, &*err).into()),
            };
            match &verdict {
                Ok(()) => eprintln!("bench:   carried"),
                Err(why) => eprintln!("bench:   not carried: {why}"),
            }
            search.record(nodes, verdict.is_ok(), setup.rounds);
        }
    }
    let row = |what: &str, bound: fn(&Search) -> Option<u64>| {
        let value = |search| bound(search).map_or(f64::NAN, |nodes| nodes as f64);
        let what = format!("{what} at a p99 of {P99_MAX_MS} ms");
        Row::new(what, "nodes", value(&searches[0]), value(&searches[1]))
    };
    Ok(vec![
        row("most nodes carried", |search| search.carried),
        row("fewest nodes not carried", |search| search.missed),
    ])
}

/// Runs the load once. The inner error says why the server has not carried it.
fn attempt(setup: &Setup, side: &Side, nodes: u64) -> Result<std::result::Result<(), String>> {
    let run = kubernetes::measure(setup, side, nodes)?;
    let p99 = digits(run.write_p99_ms);
    eprintln!("bench:   p99 of writes {p99} ms, lag of watches {} ms", digits(run.lag_p99_ms));
    let is_fast = run.write_p99_ms <= P99_MAX_MS;
    Ok(run.verified.and(run.answered).and(is_fast.then_some(()).ok_or("too slow".to_owned())))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bounds(capacity: u64) -> (Option<u64>, Option<u64>) {
        let mut search = Search::default();
        while let Some(nodes) = search.next(3000) {
            search.record(nodes, nodes <= capacity, 3);
        }
        (search.carried, search.missed)
    }

    #[test]
    fn the_search_encloses_the_capacity_and_ends_at_its_limits() {
        assert_eq!(bounds(10_000), (Some(9750), Some(10_500)));
        assert_eq!(bounds(1000), (Some(984), Some(1031)));
        assert_eq!(bounds(0), (None, Some(*NODES.start())));
        assert_eq!(bounds(u64::MAX), (Some(*NODES.end()), None));
    }

    #[test]
    fn one_bad_run_of_three_decides_nothing() {
        let mut search = Search::default();
        for is_carried in [false, true, true] {
            assert_eq!(search.next(3000), Some(3000));
            search.record(3000, is_carried, 3);
        }
        assert_eq!(search.next(3000), Some(6000));
    }
}

//! A leader that should not lead, beside a follower that should not either.

use sim::fault_pairs::{Pair, Trouble};
use sim::run::Options;

/// Each kind of follower has a test of its own, so that the pairs run in parallel.
fn run_pairs_with_follower(trouble: Trouble) {
    let options = Options { has_idle_phase: false, ..crate::options_with("none") };
    let pairs = (1..).zip(Pair::all()).filter(|(_, pair)| pair.follower == trouble);
    let reports = pairs.map(|(seed, pair)| pair.run(seed, &options));
    let violations: Vec<_> = reports.flat_map(|report| report.violations).collect();
    assert!(violations.is_empty(), "{violations:#?}");
}

#[test]
fn a_leader_passes_over_a_follower_that_is_a_black_hole() {
    run_pairs_with_follower(Trouble::BlackHole);
}

#[test]
fn a_leader_passes_over_a_full_follower() {
    run_pairs_with_follower(Trouble::Full);
}

#[test]
fn a_leader_passes_over_a_slow_follower() {
    run_pairs_with_follower(Trouble::Slow);
}

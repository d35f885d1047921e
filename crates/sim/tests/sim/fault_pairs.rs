//! A leader that should not lead, beside a follower that should not either.

use sim::fault_pairs::Pair;
use sim::run::Options;

/// `Pair::all` has three kinds of follower for each kind of leader. Each kind has a test of its
/// own, because all pairs in one test take minutes on a busy machine.
fn run_pairs_with_follower(kind: usize) {
    let options = Options { has_idle_phase: false, ..crate::options_with("none") };
    let pairs = (1..).zip(Pair::all()).skip(kind).step_by(3);
    let reports = pairs.map(|(seed, pair)| pair.run(seed, &options));
    let violations: Vec<_> = reports.flat_map(|report| report.violations).collect();
    assert!(violations.is_empty(), "{violations:#?}");
}

#[test]
fn a_leader_passes_over_a_follower_that_is_a_black_hole() {
    run_pairs_with_follower(0);
}

#[test]
fn a_leader_passes_over_a_full_follower() {
    run_pairs_with_follower(1);
}

#[test]
fn a_leader_passes_over_a_slow_follower() {
    run_pairs_with_follower(2);
}

//! A leader that should not lead, beside a follower that should not either.

use sim::fault_pairs::Pair;
use sim::run::Options;

#[test]
fn a_leader_passes_over_an_unfit_follower() {
    let options = Options { has_idle_phase: false, ..crate::options_with("none") };
    let reports = (1..).zip(Pair::all()).map(|(seed, pair)| pair.run(seed, &options));
    let violations: Vec<_> = reports.flat_map(|report| report.violations).collect();
    assert!(violations.is_empty(), "{violations:#?}");
}

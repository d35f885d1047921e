//! A member that catches up by a snapshot under steady writes.

use sim::catch_up::Scenario;

#[test]
fn the_free_space_of_the_leader_decides_whether_one_snapshot_is_enough() {
    for seed in 1..=2 {
        for scenario in [Scenario::LargeDisk, Scenario::SmallDisk] {
            let report = scenario.run(seed, &crate::options_with("none"));
            assert!(report.violations.is_empty(), "seed {seed}: {:?}", report.violations);
        }
    }
}

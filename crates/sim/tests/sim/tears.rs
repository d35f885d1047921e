//! A member whose power fails while it catches up with membership changes or a snapshot.

use std::collections::BTreeSet;

use sim::tears::Scenario;

#[test]
fn a_cluster_survives_torn_membership_changes_and_snapshots() {
    let mut events = BTreeSet::new();
    for seed in 1..=3 {
        for scenario in [Scenario::Changes, Scenario::Snapshots] {
            let report = scenario.run(seed, &crate::options_with("none"));
            assert!(report.violations.is_empty(), "seed {seed}: {:?}", report.violations);
            events.extend(report.counts.iter().map(|(name, _)| name));
        }
    }
    for event in
        ["torn membership change", "torn snapshot with entries", "restart with a lost commit index"]
    {
        assert!(events.contains(event), "no run has a {event}");
    }
}

//! Leases while no leader lasts as long as their TTL.

#[test]
fn a_lease_expires_in_time_but_not_early() {
    for seed in 1..=4 {
        let report = sim::leader_changes::run(seed, &crate::options_with("none"));
        assert!(report.violations.is_empty(), "seed {seed}: {:?}", report.violations);
    }
}

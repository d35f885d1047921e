//! Runs some seeds in which databases fill up and tenants reach their quotas.

use sim::run;

#[test]
fn space_reclamation_is_deterministic() {
    let options = crate::options_with("auto-free,prefix-quotas");
    let reports = [1, 2, 3, 5, 6, 7, 9, 10, 1].map(|seed| run::run(seed, &options));
    for report in &reports {
        assert!(report.violations.is_empty(), "seed {}: {:?}", report.seed, report.violations);
    }
    for event in ["alarm cleared automatically", "put rejected by a quota"] {
        assert!(reports.iter().any(|report| report.counts.get(event) > 0), "{event}");
    }
    assert_eq!(reports[0].trace, reports[8].trace);
}

#[test]
fn auto_free_makes_no_small_volume_scenario_worse() {
    let options = crate::options_with("auto-free");
    let reports = [4, 8, 12, 16, 4].map(|seed| run::run(seed, &options));
    for report in &reports {
        assert!(report.violations.is_empty(), "seed {}: {:?}", report.seed, report.violations);
        assert!(report.counts.iter().any(|(name, _)| name.starts_with("control run")));
    }
    assert_eq!(reports[0].trace, reports[4].trace);
}

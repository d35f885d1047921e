//! Runs some seeds with operator errors.

use sim::operator_errors::{Schedule, ScheduledAction};
use sim::rng::Rng;
use sim::run;

#[test]
fn self_healing_causes_no_regression_and_is_deterministic() {
    let options = run::Options { has_operator_errors: true, ..run::Options::default() };
    let reports = [1, 3, 4, 1].map(|seed| run::run(seed, &options));
    for report in &reports {
        assert!(report.violations.is_empty(), "seed {}: {:?}", report.seed, report.violations);
        assert!(report.completed > 0);
    }
    assert_eq!(reports[0].trace, reports[3].trace);
}

#[test]
fn each_late_volume_returns_before_the_faults_end() {
    for seed in 0..500 {
        let Schedule { actions, .. } = Schedule::draw(&mut Rng::new(seed), 3);
        for (index, (_, action)) in actions.iter().enumerate() {
            if let ScheduledAction::Unmount(node) = action {
                assert!(
                    actions[index..]
                        .iter()
                        .any(|(_, later)| *later == ScheduledAction::Mount(*node))
                );
            }
        }
    }
}

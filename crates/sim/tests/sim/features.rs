//! Runs some seeds that combine features.

use sim::features::{Feature, Features};
use sim::run;

#[test]
fn each_pair_of_features_is_covered_by_a_passing_run() {
    let options = run::Options::default();
    let mut reports: Vec<run::Report> = Vec::new();
    for one in Feature::ALL {
        for other in Feature::ALL {
            let has_pair = |features: Features| features.has(one) && features.has(other);
            if reports.iter().any(|report| has_pair(report.features)) {
                continue;
            }
            let seed = (1..=300)
                .find(|seed| has_pair(options.features_of(*seed)))
                .expect("a seed draws the pair");
            let report = run::run(seed, &options);
            assert!(report.violations.is_empty(), "seed {seed}: {:?}", report.violations);
            assert!(has_pair(report.features));
            reports.push(report);
        }
    }
}

#[test]
fn a_seed_gives_the_same_run_whether_its_features_are_drawn_or_named() {
    let drawn = run::run(1, &run::Options::default());
    let named = run::run(1, &crate::options_with(&drawn.features.to_string()));
    assert_eq!(drawn.trace, named.trace);
}

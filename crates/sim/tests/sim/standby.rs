//! Runs some seeds with a standby site.

use sim::run;

#[test]
fn switchovers_and_failovers_lose_only_what_they_report_and_are_deterministic() {
    let options = crate::options_with("standbys");
    for seed in 1..=17 {
        let run::Report { violations, completed, .. } = run::run(seed, &options);
        assert!(completed > 0);
        assert!(violations.is_empty(), "seed {seed}: {violations:?}");
    }
    assert_eq!(run::run(1, &options).trace, run::run(1, &options).trace);
}

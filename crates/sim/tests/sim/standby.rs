//! Runs some seeds with a standby site.

use sim::run;

#[test]
fn moves_and_takeovers_lose_only_what_they_name_and_runs_repeat() {
    let options = crate::options_with("standbys");
    for seed in 1..=17 {
        let run::Report { violations, answered, .. } = run::run(seed, &options);
        assert!(answered > 0);
        assert!(violations.is_empty(), "seed {seed}: {violations:?}");
    }
    assert_eq!(run::run(1, &options).trace, run::run(1, &options).trace);
}

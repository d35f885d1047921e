//! Runs some seeds with a second site.

use sim::run;

#[test]
fn moves_and_takeovers_lose_only_what_they_name_and_runs_repeat() {
    let options = run::Options { has_standbys: true, ..run::Options::default() };
    // The last three have an old message, two abandoned takeovers, and a repeated removal.
    for seed in (1..=17).chain([6473, 7805, 18925]) {
        let run::Report { violations, answered, .. } = run::run(seed, &options);
        assert!(answered > 0);
        assert!(violations.is_empty(), "seed {seed}: {violations:?}");
    }
    assert_eq!(run::run(1, &options).trace, run::run(1, &options).trace);
}

//! A few sequences of restores and forced starts; `cargo xtask sim --restores` runs many more.

use sim::run::{Options, run};

#[test]
fn restores_reuse_no_revision_and_every_restored_majority_serves() {
    let options = Options { has_restores: true, ..Options::default() };
    for seed in 1..=8 {
        let report = run(seed, &options);
        assert_eq!(report.violations, [""; 0], "seed {seed}");
        assert!(report.completed > 0, "seed {seed}");
    }
    assert_eq!(run(1, &options).trace, run(1, &options).trace);
}

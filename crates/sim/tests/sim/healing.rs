//! Runs some seeds with self-healing, and shows that the checks catch members that return without
//! it.

use sim::plan::{Plan, SECOND};
use sim::rng::Rng;
use sim::run;
use sim::trace::Trace;
use sim::world::{Action, World};

#[test]
fn self_healing_is_deterministic() {
    let options = crate::options_with("self-heal");
    let reports = [1, 2, 3, 4, 1].map(|seed| run::run(seed, &options));
    for report in &reports {
        assert!(report.violations.is_empty(), "seed {}: {:?}", report.seed, report.violations);
    }
    assert!(reports.iter().any(|report| report.counts.get("replacement member started") > 0));
    assert_eq!(reports[0].trace, reports[4].trace);
}

/// Three members acknowledge writes. Then one is down, and two start under their old IDs with empty
/// disks.
fn restart_majority_with_empty_disks() -> World {
    let mut rng = Rng::new(1);
    let mut world = World::new(Plan::quiet(&mut rng), rng, Trace::default());
    world.run_until(4 * SECOND);
    assert!(world.observer.revision() > 1 && world.observer.violations.is_empty());
    world.kill(2);
    for node in 0..2 {
        world.wipe_disk(node);
        world.after(SECOND, Action::Boot(node));
    }
    world
}

#[test]
fn a_quorum_with_an_amnesiac_member_is_rejected() {
    let mut world = restart_majority_with_empty_disks();
    world.run_until(20 * SECOND);
    let violation = world.observer.violations.join("\n");
    assert!(violation.contains("has lost its log, but takes part in a quorum"), "{violation}");
}

#[test]
fn lost_acknowledged_writes_are_rejected() {
    let mut world = restart_majority_with_empty_disks();
    // The checks of Raft would end the run before a client could notice.
    for step in 4_000..12_000 {
        world.observer.members_without_wal.clear();
        world
            .observer
            .violations
            .retain(|violation| violation.contains("was known before it began"));
        world.run_until(step * SECOND / 1_000);
    }
    assert!(
        world
            .observer
            .violations
            .iter()
            .any(|violation| violation.contains("was known before it began"))
    );
}

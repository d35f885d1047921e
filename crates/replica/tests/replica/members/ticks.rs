//! When a member needs ticks.

use super::*;

fn lone_leader(learners: Vec<u64>) -> Replica {
    let mut replica = member_of(options(1, 7), &[1], &learners);
    assert!(replica.needs_ticks(), "it does not lead yet");
    run(&mut replica, Event::Tick);
    apply_all(&mut replica);
    replica
}

fn apply_all(replica: &mut Replica) {
    let index = replica.committed();
    let effects = step(replica, Event::Applied { index, conf_changes: Vec::new(), snapshot: None });
    settle(replica, effects);
}

#[test]
fn a_lone_leader_needs_ticks_only_while_a_write_is_under_way() {
    let mut replica = lone_leader(Vec::new());
    assert!(!replica.needs_ticks());
    for _ in 0..100 {
        let effects = step(&mut replica, Event::Tick);
        assert!(effects.is_empty(), "{effects:?}");
    }
    let effects = step(&mut replica, Event::Propose(vec![Proposal::new(1, "a".into())]));
    assert!(replica.needs_ticks(), "the disk may stall");
    settle(&mut replica, effects);
    assert!(replica.needs_ticks(), "apply may fall behind");
    apply_all(&mut replica);
    assert!(!replica.needs_ticks());
}

#[test]
fn a_member_with_peers_always_needs_ticks() {
    for mut replica in [lone_leader(vec![2]), leader(7), member(1, 7)] {
        apply_all(&mut replica);
        assert!(replica.needs_ticks(), "{}", replica.describe());
    }
}

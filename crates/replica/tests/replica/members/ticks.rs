//! When a member needs ticks.

use super::*;

fn lone_leader(learners: Vec<u64>) -> Replica {
    let boot = Boot::Restart {
        hard_state: HardState { term: 1, vote: 0, commit: 1 },
        before_first: EntryId::default(),
        entries: vec![Entry { term: 1, index: 1, ..Entry::default() }],
        conf_state: ConfState { learners, ..ConfState::from_voters(vec![1]) },
        applied: 1,
    };
    let mut replica = Replica::new(options(1, 7), boot).expect("a member");
    assert!(replica.needs_ticks(), "it does not lead yet");
    let effects = step(&mut replica, Event::Tick);
    settle(&mut replica, effects);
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
    let effects = step(&mut replica, Event::Propose(vec![Proposal { id: 1, data: "a".into() }]));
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

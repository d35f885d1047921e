//! Which members a replica counts on while its disk or its apply lags.

use raft::{
    ConfChange, ConfChangeType, ConfState, Entry, EntryId, EntryType, HardState, Message,
    MessageType, Peer,
};
use replica::{Boot, ConfProposal, Effect, Event};

use super::{from, leader, persists, run, step};

fn change(change_type: ConfChangeType, node_id: u64) -> ConfChange {
    ConfChange { change_type, node_id, ..ConfChange::default() }
}

fn propose(change: ConfChange) -> Event {
    Event::ProposeConfChange(ConfProposal { change, needs_ready_learner: false })
}

/// Quorums of configurations that are two changes apart need not intersect.
#[test]
fn no_change_enters_the_log_while_a_committed_one_waits_for_apply() {
    let mut leader = leader(7);
    let stored = |index| Event::Peer(Message { index, ..from(2, MessageType::AppResp, 2) });
    run(&mut leader, stored(2));
    run(&mut leader, Event::Applied { index: 2, conf_changes: Vec::new(), snapshot: None });
    run(&mut leader, propose(change(ConfChangeType::AddNode, 4)));
    run(&mut leader, stored(3));
    assert_eq!(leader.committed(), 3);

    let written = persists(step(&mut leader, propose(change(ConfChangeType::RemoveNode, 2))));
    let mut entries = written.iter().flat_map(|persist| &persist.entries);
    assert!(!entries.any(|entry| entry.entry_type.is_conf_change()));
    assert_eq!(leader.configuration().0, [1, 2, 3]);
}

#[test]
fn a_leader_without_a_quorum_steps_down_although_its_disk_has_stalled() {
    let mut leader = leader(7);
    let write = Event::ProposeAsLeader { term: 2, data: vec!["write".into()] };
    assert!(!persists(step(&mut leader, write)).is_empty());
    let mut effects = (0..20).flat_map(|_| step(&mut leader, Event::Tick));
    assert!(effects.any(|effect| matches!(effect, Effect::LeaderChanged { leader: 0, .. })));
}

#[test]
fn a_member_is_not_alone_if_its_wal_may_add_others() {
    let restart = |voters: &[u64], applied| Boot::Restart {
        hard_state: HardState { term: 1, vote: 0, commit: 2 },
        before_first: EntryId::default(),
        entries: [1, 2]
            .map(|index| Entry {
                term: 1,
                index,
                entry_type: EntryType::ConfChange,
                ..Entry::default()
            })
            .into(),
        conf_state: ConfState::from_voters(voters.to_vec()),
        applied,
    };
    let new =
        |ids: &[u64]| Boot::New(ids.iter().map(|&id| Peer { id, ..Peer::default() }).collect());
    for boot in [new(&[1]), restart(&[1], 2)] {
        assert!(boot.is_alone(), "{boot:?}");
    }
    for boot in [new(&[1, 2]), Boot::Join, restart(&[], 0), restart(&[1], 1), restart(&[1, 2], 2)] {
        assert!(!boot.is_alone(), "{boot:?}");
    }
}

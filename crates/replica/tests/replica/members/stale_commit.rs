//! A restart with a commit index that is behind the membership changes in the log.

use datadir::Boot;
use raft::{ConfChange, ConfState, Entry, EntryId, EntryType, HardState, Message, MessageType};
use replica::{Effect, Event, Replica};

use super::{from, options, persists, run, sent, step};

/// Member 1 of three, with only its first entry committed. The later entries are changes with these
/// request IDs, or ordinary ones.
fn member(request_ids: &[Option<u64>], applied: u64) -> Replica {
    let entry = |(id, index): (&Option<u64>, u64)| {
        let ordinary = Entry { term: 2, index, ..Entry::default() };
        let Some(id) = *id else { return ordinary };
        let change = ConfChange { node_id: 10 + index, id, ..ConfChange::default() };
        Entry { entry_type: EntryType::ConfChange, data: change.encode_to_vec().into(), ..ordinary }
    };
    let boot = Boot::Restart {
        hard_state: HardState { term: 2, vote: 0, commit: 1 },
        before_first: EntryId::default(),
        entries: [None].iter().chain(request_ids).zip(1..).map(entry).collect(),
        conf_state: ConfState::from_voters(vec![1, 2, 3]),
        applied,
    };
    Replica::new(options(1, 1), boot).expect("a member")
}

/// The last entry that such a member applies, and whether it campaigns before apply has reported
/// back.
fn restart(request_ids: &[Option<u64>]) -> (u64, bool) {
    let mut replica = member(request_ids, 1);
    let effects: Vec<_> = (0..20).flat_map(|_| run(&mut replica, Event::Tick)).collect();
    let applied = effects.iter().filter_map(|effect| match effect {
        Effect::Apply(entries) => entries.last().map(|entry| entry.index),
        _ => None,
    });
    (applied.max().unwrap_or(1), sent(&effects).contains(&(MessageType::Vote, 2)))
}

#[test]
fn a_member_applies_all_changes_but_the_last_before_it_campaigns() {
    assert_eq!(restart(&[None, Some(7), None]), (1, true));
    assert_eq!(restart(&[Some(7), Some(8)]), (2, false));
    assert_eq!(restart(&[Some(7), None, Some(8), None, Some(9), None]), (4, false));
}

#[test]
fn changes_that_no_leader_has_proposed_commit_nothing() {
    assert_eq!(restart(&[Some(7), Some(0), Some(0)]), (1, true));
    assert_eq!(restart(&[Some(0), Some(0), Some(7)]), (3, false));
}

#[test]
fn a_change_is_written_with_the_commit_index_that_the_restart_has_raised() {
    let mut follower = member(&[Some(7)], 2);
    let data = ConfChange { node_id: 5, id: 8, ..ConfChange::default() }.encode_to_vec().into();
    let entries = vec![Entry { term: 2, index: 3, entry_type: EntryType::ConfChange, data }];
    let append =
        Message { index: 2, log_term: 2, commit: 2, entries, ..from(2, MessageType::App, 2) };
    let writes = persists(step(&mut follower, Event::Peer(append)));
    assert_eq!(writes[0].hard_state.map(|state| state.commit), Some(2));
}

//! A membership change that reaches a leader which has not applied the previous change, or the log
//! of its predecessor.

use raft::{ConfChange, ConfChangeType, Entry, EntryType, Message, MessageType};
use replica::{ConfProposal, Effect, Event, Replica};

use super::{append, elect, from, member, member_of, options, persists, run, sent, step};

fn change(change_type: ConfChangeType) -> Entry {
    let data = ConfChange { change_type, node_id: 3, ..ConfChange::default() }.encode_to_vec();
    Entry { entry_type: EntryType::ConfChange, data: data.into(), ..Entry::default() }
}

/// A leader that has inherited an entry at index 2, and has committed its own first one. It has
/// applied neither.
fn new_leader(inherited: Entry) -> Replica {
    let mut replica = member(1, 7);
    let entries = vec![Entry { term: 1, index: 2, ..inherited }];
    run(&mut replica, Event::Peer(Message { entries, ..append(1, 1, 1) }));
    let mut leader = elect(replica);
    let stored = Message { index: 3, ..from(2, MessageType::AppResp, 2) };
    run(&mut leader, Event::Peer(stored));
    leader
}

fn forward(entry: Entry) -> Event {
    Event::Peer(Message { entries: vec![entry], ..from(2, MessageType::Prop, 0) })
}

fn applied() -> Event {
    Event::Applied { index: 3, conf_changes: Vec::new(), snapshot: None }
}

/// Like [`applied`], for a log with this change at `index`.
fn applied_change(index: u64, change_type: ConfChangeType) -> Event {
    let change = change(change_type).decode_conf_change().expect("well-formed");
    let conf_changes = vec![(index, change.expect("a change"))];
    Event::Applied { index: 3, conf_changes, snapshot: None }
}

/// The number of membership changes that enter the log. None may be passed on.
fn logged_changes(mut leader: Replica, events: Vec<Event>) -> usize {
    let mut effects = Vec::new();
    events.into_iter().for_each(|event| leader.handle(event, &mut effects));
    leader.flush(&mut effects);
    let passes_on =
        |effect: &Effect| matches!(effect, Effect::Send(m) if m.msg_type == MessageType::Prop);
    assert!(!effects.iter().any(passes_on), "{effects:?}");
    let entries = persists(effects).into_iter().flat_map(|persist| persist.entries);
    entries.filter(|entry| entry.entry_type.is_conf_change()).count()
}

#[test]
fn each_kind_of_change_waits_until_the_leader_has_applied_its_log() {
    use ConfChangeType::{AddLearnerNode, AddNode, RemoveNode, UpdateNode};
    for kind in [AddNode, AddLearnerNode, RemoveNode, UpdateNode] {
        let mut leader = new_leader(Entry::default());
        assert!(persists(step(&mut leader, forward(change(kind)))).is_empty(), "{kind:?}");
        assert!(leader.awaits_applied());
        assert_eq!(logged_changes(leader, vec![applied()]), 1, "{kind:?}");
    }
}

#[test]
fn only_one_of_two_concurrent_changes_is_made() {
    let removal = || change(ConfChangeType::RemoveNode);
    let events = vec![forward(removal()), forward(removal()), applied()];
    assert_eq!(logged_changes(new_leader(Entry::default()), events), 1);
}

/// A leader with the learner 4. It has a change at index 3 that it has not applied.
fn changing_leader(is_committed: bool) -> Replica {
    let stored = |id, index| Event::Peer(Message { index, ..from(id, MessageType::AppResp, 2) });
    let mut leader = elect(member_of(options(1, 7), &[1, 2, 3], &[4]));
    run(&mut leader, stored(2, 2));
    run(&mut leader, Event::Applied { index: 2, conf_changes: Vec::new(), snapshot: None });
    run(&mut leader, forward(change(ConfChangeType::UpdateNode)));
    run(&mut leader, stored(4, 3));
    if is_committed {
        run(&mut leader, stored(2, 3));
    }
    leader
}

/// A follower's change, one of the leader's own clients, and a promotion.
fn next_changes() -> [Event; 3] {
    let local = |change_type, needs_ready_learner| {
        let change = ConfChange { change_type, node_id: 4, ..ConfChange::default() };
        Event::ProposeConfChange(ConfProposal { change, needs_ready_learner })
    };
    [
        forward(change(ConfChangeType::RemoveNode)),
        local(ConfChangeType::RemoveNode, false),
        local(ConfChangeType::AddNode, true),
    ]
}

#[test]
fn a_change_waits_behind_a_committed_one_for_as_long_as_its_client() {
    let limit = options(1, 7).change_ticks;
    for (is_committed, ticks, expected) in
        [(true, 0, 1), (true, limit - 1, 1), (true, limit, 0), (false, 0, 0)]
    {
        for (kind, event) in next_changes().into_iter().enumerate() {
            let mut leader = changing_leader(is_committed);
            run(&mut leader, event);
            wait(&mut leader, ticks);
            let applied = applied_change(3, ConfChangeType::UpdateNode);
            let events = if is_committed { vec![applied] } else { Vec::new() };
            assert_eq!(logged_changes(leader, events), expected, "{is_committed} {ticks} {kind}");
        }
    }
    let removal = || change(ConfChangeType::RemoveNode);
    let events = vec![forward(removal()), applied_change(2, ConfChangeType::RemoveNode)];
    assert_eq!(logged_changes(new_leader(removal()), events), 1);
}

#[test]
fn a_waiting_change_goes_to_the_next_leader_unless_it_is_a_promotion() {
    for (event, expected) in next_changes().into_iter().zip([1, 1, 0]) {
        let mut leader = changing_leader(true);
        run(&mut leader, event);
        let mut effects = Vec::new();
        for _ in 0..20 {
            effects.extend(run(&mut leader, Event::Peer(from(2, MessageType::Heartbeat, 3))));
            effects.extend(run(&mut leader, Event::Tick));
        }
        let forwarded = sent(&effects).into_iter().filter(|sent| *sent == (MessageType::Prop, 2));
        assert_eq!(forwarded.count(), expected);
    }
}

/// Lets ticks pass in which member 2 responds to the leader. No change may enter the log meanwhile.
fn wait(leader: &mut Replica, ticks: u32) {
    for _ in 0..ticks {
        let mut effects = step(leader, Event::Tick);
        effects.extend(step(leader, Event::Peer(from(2, MessageType::HeartbeatResp, 2))));
        for persist in persists(effects) {
            assert!(!persist.entries.iter().any(|entry| entry.entry_type.is_conf_change()));
            step(leader, Event::Persisted(persist.responses));
        }
    }
}

#[test]
fn a_change_never_takes_effect_if_the_leader_applies_an_election_timeout_late() {
    let forwarded = || forward(change(ConfChangeType::RemoveNode));
    let local = || {
        let change_type = ConfChangeType::RemoveNode;
        let change = ConfChange { change_type, node_id: 3, ..ConfChange::default() };
        Event::ProposeConfChange(ConfProposal { change, needs_ready_learner: false })
    };
    // The ticks before the change and after it, and whether it is made.
    for (before, after, expected) in [(0, 9, 1), (0, 10, 0), (5, 5, 0), (30, 0, 0)] {
        for event in [forwarded(), local()] {
            let mut leader = new_leader(Entry::default());
            wait(&mut leader, before);
            run(&mut leader, event);
            wait(&mut leader, after);
            assert_eq!(logged_changes(leader, vec![applied()]), expected, "{before}, {after}");
        }
    }
}

#[test]
fn a_follower_that_applies_late_keeps_a_change_for_only_an_election_timeout() {
    let mut follower = member(1, 7);
    run(&mut follower, Event::Peer(append(1, 2, 2)));
    let change = ConfChange { node_id: 4, ..ConfChange::default() };
    let proposal = ConfProposal { change, needs_ready_learner: false };
    step(&mut follower, Event::ProposeConfChange(proposal));
    let passed_on = (1..=20).find(|_| {
        step(&mut follower, Event::Peer(from(2, MessageType::Heartbeat, 2)));
        sent(&step(&mut follower, Event::Tick)).contains(&(MessageType::Prop, 2))
    });
    assert_eq!(passed_on, Some(10));
}

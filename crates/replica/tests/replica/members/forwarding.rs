//! Proposals that pass from a follower to a leader, when the leader changes or a connection breaks.

use api::internal::{InternalRequestRef, OpRef};
use api::wire::Encode;

use super::*;

fn request(id: u64) -> Bytes {
    let request = InternalRequestRef { id, op: Some(OpRef::Put(b"")), ..Default::default() };
    request.encode_to_vec().into()
}

fn propose(ids: &[u64]) -> Event {
    Event::Propose(ids.iter().map(|&id| Proposal::new(id, request(id))).collect())
}

/// Receiver, term and number of entries of each message with proposals.
fn forwarded(effects: &[Effect]) -> Vec<(u64, u64, usize)> {
    let message = |effect: &Effect| match effect {
        Effect::Send(m) if m.msg_type == MessageType::Prop => Some((m.to, m.term, m.entries.len())),
        _ => None,
    };
    effects.iter().filter_map(message).collect()
}

/// Handles an event with its writes, and returns the IDs that are reported as lost.
fn lost_after(replica: &mut Replica, event: Event) -> Vec<u64> {
    let effects = step(replica, event);
    let ids = |effect| if let Effect::Lost(ids) = effect { ids } else { Vec::new() };
    settle(replica, effects).into_iter().flat_map(ids).collect()
}

/// A follower that has passed the requests 11, 12 and 13 to member 2, the leader of term 2.
fn follower() -> Replica {
    let mut follower = member(1, 7);
    lost_after(&mut follower, Event::Peer(from(2, MessageType::Heartbeat, 2)));
    assert_eq!(forwarded(&step(&mut follower, propose(&[11, 12, 13]))), [(2, 2, 3)]);
    follower
}

/// The entries from index 2 on, as terms and request IDs, which member 3 sends as the leader of
/// term 3.
fn append_of_new_leader(entries: &[(u64, u64)], commit: u64) -> Event {
    let entry = |(&(term, id), index)| Entry { term, index, data: request(id), ..Entry::default() };
    let entries = entries.iter().zip(2..).map(entry).collect();
    Event::Peer(Message { index: 1, log_term: 1, commit, entries, ..from(3, MessageType::App, 3) })
}

#[test]
fn a_proposal_is_lost_once_a_later_term_has_committed_without_it() {
    let mut follower = follower();
    let commit = |commit| Event::Peer(Message { commit, ..from(3, MessageType::Heartbeat, 3) });
    for event in
        [append_of_new_leader(&[(2, 12), (2, 99), (3, 0), (3, 14)], 1), commit(2), commit(3)]
    {
        assert_eq!(lost_after(&mut follower, event), [0; 0]);
    }
    assert_eq!(forwarded(&step(&mut follower, propose(&[15]))), [(3, 3, 1)]);
    assert_eq!(lost_after(&mut follower, commit(4)), [11, 13]);
    assert_eq!(lost_after(&mut follower, commit(5)), [0; 0], "only once");
}

#[test]
fn a_proposal_that_a_snapshot_may_contain_is_never_reported() {
    let mut follower = follower();
    let conf_state = ConfState::from_voters(vec![1, 2, 3]);
    let metadata = SnapshotMetadata { conf_state, index: 9, term: 2 };
    let snapshot = Some(Box::new(Snapshot { metadata, ..Snapshot::default() }));
    let message = Message { snapshot, ..from(3, MessageType::Snap, 3) };
    assert_eq!(lost_after(&mut follower, Event::Peer(message)), [0; 0]);
    let message = Message { from: 3, log_term: 2, ..append(9, 3, 10) };
    assert_eq!(lost_after(&mut follower, Event::Peer(message)), [0; 0]);
    assert_eq!(follower.committed(), 10);
}

#[test]
fn a_proposal_is_forgotten_when_its_client_has_given_up() {
    for (ticks, expected) in [(70, &[11, 12, 13][..]), (140, &[])] {
        let mut follower = follower();
        for _ in 0..ticks {
            lost_after(&mut follower, Event::Tick);
            lost_after(&mut follower, Event::Peer(from(2, MessageType::Heartbeat, 2)));
        }
        assert_eq!(lost_after(&mut follower, append_of_new_leader(&[(3, 0)], 2)), expected);
    }
}

/// etcd panics if it has to pass on a proposal with a term. That is never so for one that goes to
/// the leader of this term.
#[test]
fn only_proposals_that_can_be_recognized_get_a_term_and_go_to_its_leader() {
    let mut follower = follower();
    let mut effects = Vec::new();
    let entries = vec![Entry { data: request(20), ..Entry::default() }];
    for event in [
        Event::Peer(Message { entries, ..from(3, MessageType::Prop, 0) }),
        propose(&[21, 22]),
        Event::Propose(vec![Proposal::new(23, request(24))]),
        Event::Peer(from(3, MessageType::Heartbeat, 3)),
    ] {
        follower.handle(event, &mut effects);
    }
    follower.flush(&mut effects);
    assert_eq!(forwarded(&effects), [(3, 3, 2), (3, 0, 1), (2, 0, 1)]);
}

#[test]
fn a_proposal_with_a_term_enters_the_log_in_that_term_or_not_at_all() {
    let offer = |term| {
        let entries = vec![Entry { data: vec![0; 150].into(), ..Entry::default() }];
        Event::Peer(Message { entries, ..from(3, MessageType::Prop, term) })
    };
    let mut replica = leader(7);
    step(&mut replica, offer(1));
    assert_log_ends_at(&replica, 2);
    // The backlog takes two of them, and the leader holds the third one back.
    for _ in 0..3 {
        step(&mut replica, offer(2));
    }
    assert_log_ends_at(&replica, 4);
    for event in [Event::Peer(from(2, MessageType::Heartbeat, 3)), offer(2), Event::Tick] {
        assert_eq!(forwarded(&step(&mut replica, event)), []);
    }
}

/// Handles an event with its writes. Returns the IDs that are reported as in doubt, and the request
/// for a read index, if any.
fn in_doubt_after(replica: &mut Replica, event: Event) -> (Vec<u64>, Option<Message>) {
    let effects = step(replica, event);
    let mut in_doubt_ids = Vec::new();
    let mut probe = None;
    for effect in settle(replica, effects) {
        match effect {
            Effect::InDoubt(ids) => in_doubt_ids.extend(ids),
            Effect::Send(m) if m.msg_type == MessageType::ReadIndex => probe = Some(m),
            Effect::Lost(ids) => panic!("{ids:?} may still be committed"),
            _ => {}
        }
    }
    (in_doubt_ids, probe)
}

fn probe_after_tick(replica: &mut Replica) -> Option<Message> {
    let (in_doubt_ids, probe) = in_doubt_after(replica, Event::Tick);
    assert_eq!(in_doubt_ids, [0; 0], "time alone puts nothing in doubt");
    probe
}

fn response(probe: Message, index: u64) -> Event {
    let entries = probe.entries;
    Event::Peer(Message { index, entries, ..from(2, MessageType::ReadIndexResp, 2) })
}

/// The requests from index 2 on, which member 2 sends as the leader of term 2.
fn appended(ids: &[u64], commit: u64) -> Event {
    let entry = |(&id, index)| Entry { term: 2, index, data: request(id), ..Entry::default() };
    let entries = ids.iter().zip(2..).map(entry).collect();
    Event::Peer(Message { index: 1, log_term: 1, commit, entries, ..from(2, MessageType::App, 2) })
}

#[test]
fn a_proposal_is_in_doubt_once_a_later_message_has_reached_the_leader_and_the_log_lacks_it() {
    let mut follower = follower();
    assert_eq!(probe_after_tick(&mut follower), None);
    probe_after_tick(&mut follower).expect("a probe, which gets lost");
    let probe = probe_after_tick(&mut follower).expect("another one");
    step(&mut follower, propose(&[14]));
    assert_eq!(
        in_doubt_after(&mut follower, response(probe, 2)).0,
        [0; 0],
        "the follower is behind"
    );
    assert_eq!(in_doubt_after(&mut follower, appended(&[11, 12], 2)).0, [13]);
    let message = Message { from: 3, log_term: 2, ..append(2, 3, 3) };
    assert_eq!(lost_after(&mut follower, Event::Peer(message)), [12, 13, 14]);
}

#[test]
fn no_probe_is_sent_while_a_slow_leader_commits_overdue_proposals() {
    let mut follower = follower();
    probe_after_tick(&mut follower);
    probe_after_tick(&mut follower);
    in_doubt_after(&mut follower, appended(&[11, 12], 1));
    for commit in 2..=3 {
        let heartbeat = Message { commit, ..from(2, MessageType::Heartbeat, 2) };
        in_doubt_after(&mut follower, Event::Peer(heartbeat));
        assert_eq!(probe_after_tick(&mut follower), None);
    }
    let probe = probe_after_tick(&mut follower).expect("a probe");
    assert_eq!(in_doubt_after(&mut follower, response(probe, 3)).0, [13]);
    assert_eq!(probe_after_tick(&mut follower), None, "one report is enough");
}

#[test]
fn an_overtaken_proposal_is_probed_however_slow_the_leader_is() {
    let mut follower = follower();
    probe_after_tick(&mut follower);
    step(&mut follower, propose(&[14]));
    probe_after_tick(&mut follower);
    probe_after_tick(&mut follower);
    in_doubt_after(&mut follower, appended(&[14], 2));
    let probe = probe_after_tick(&mut follower).expect("a probe");
    assert_eq!(in_doubt_after(&mut follower, response(probe, 2)).0, [11, 12, 13]);
}

#[test]
fn a_snapshot_puts_all_proposals_in_doubt() {
    let conf_state = ConfState::from_voters(vec![1, 2, 3]);
    let metadata = SnapshotMetadata { conf_state, index: 9, term: 3 };
    let snapshot = Some(Box::new(Snapshot { metadata, ..Snapshot::default() }));
    let event =
        || Event::Peer(Message { snapshot: snapshot.clone(), ..from(3, MessageType::Snap, 3) });
    assert_eq!(in_doubt_after(&mut follower(), event()).0, [11, 12, 13]);
    assert_eq!(
        in_doubt_after(&mut leader_with_entries(), event()).0,
        [LOCAL_ID_PREFIX + 1, LOCAL_ID_PREFIX + 2]
    );
}

/// The IDs of member 1 begin here.
const LOCAL_ID_PREFIX: u64 = 1 << 48;

/// The leader of term 2 with three uncommitted requests, of which the last is another member's.
fn leader_with_entries() -> Replica {
    let mut replica = leader(7);
    lost_after(&mut replica, propose(&[LOCAL_ID_PREFIX + 1, LOCAL_ID_PREFIX + 2, 2 << 48]));
    replica
}

#[test]
fn the_own_proposals_of_a_deposed_leader_are_lost_unless_its_successor_has_them() {
    for ticks_alone in [0, 25] {
        let mut replica = leader_with_entries();
        for _ in 0..ticks_alone {
            lost_after(&mut replica, Event::Tick);
        }
        let mut event = append_of_new_leader(&[(2, 0), (2, LOCAL_ID_PREFIX + 1), (3, 0)], 4);
        if let Event::Peer(message) = &mut event {
            message.term = 9;
        }
        assert_eq!(lost_after(&mut replica, event), [LOCAL_ID_PREFIX + 2], "{ticks_alone}");
    }
}

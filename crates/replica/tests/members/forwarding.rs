//! Proposals that pass from a follower to a leader, when the leader changes.

use api::internal::{InternalRequestRef, OpRef};
use api::wire::Encode;

use super::*;

fn request(id: u64) -> Bytes {
    let request = InternalRequestRef { id, op: Some(OpRef::Put(b"")), ..Default::default() };
    request.encode_to_vec().into()
}

fn propose(ids: &[u64]) -> Event {
    Event::Propose(ids.iter().map(|&id| Proposal { id, data: request(id) }).collect())
}

/// Receiver, term and number of entries of each message with proposals.
fn forwarded(effects: &[Effect]) -> Vec<(u64, u64, usize)> {
    let message = |effect: &Effect| match effect {
        Effect::Send(m) if m.msg_type == MessageType::Prop => Some((m.to, m.term, m.entries.len())),
        _ => None,
    };
    effects.iter().filter_map(message).collect()
}

/// Handles an event with its writes, and returns the ids that are reported as lost.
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

/// The entries from index 2 on, as terms and request ids, which member 3 sends as the leader of term 3.
fn takeover(entries: &[(u64, u64)], commit: u64) -> Event {
    let entry = |(&(term, id), index)| Entry { term, index, data: request(id), ..Entry::default() };
    let entries = entries.iter().zip(2..).map(entry).collect();
    Event::Peer(Message { index: 1, log_term: 1, commit, entries, ..from(3, MessageType::App, 3) })
}

#[test]
fn a_proposal_is_lost_once_a_later_term_has_committed_without_it() {
    let mut follower = follower();
    let commit = |commit| Event::Peer(Message { commit, ..from(3, MessageType::Heartbeat, 3) });
    for event in [takeover(&[(2, 12), (2, 99), (3, 0), (3, 14)], 1), commit(2), commit(3)] {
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
        assert_eq!(lost_after(&mut follower, takeover(&[(3, 0)], 2)), expected);
    }
}

/// etcd panics if it has to pass on a proposal with a term. That is never so for one that goes to the leader of this term.
#[test]
fn only_proposals_that_can_be_recognized_get_a_term_and_go_to_its_leader() {
    let mut follower = follower();
    let mut effects = Vec::new();
    let entries = vec![Entry { data: request(20), ..Entry::default() }];
    for event in [
        Event::Peer(Message { entries, ..from(3, MessageType::Prop, 0) }),
        propose(&[21, 22]),
        Event::Propose(vec![Proposal { id: 23, data: request(24) }]),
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

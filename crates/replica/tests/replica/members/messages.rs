//! The messages that a member leaves out.

use super::*;

/// What a leader with committed entries of its term sends for a request of member `sender` with
/// this term.
fn response_to_read(mut replica: Replica, sender: u64, term: u64) -> Vec<MessageType> {
    let entries = vec![Entry { data: "context".into(), ..Entry::default() }];
    let request = Message { entries, ..from(sender, MessageType::ReadIndex, term) };
    sent(&step(&mut replica, Event::Peer(request))).into_iter().map(|(kind, _)| kind).collect()
}

/// Member 1 as the leader of term 2, with these voters and the learner 9.
fn leader_of(voters: &[u64]) -> Replica {
    let mut replica = member_of(options(1, 7), voters, &[9]);
    let ticks = (0..20).map(|_| Event::Tick);
    let responses = [MessageType::VoteResp, MessageType::AppResp].into_iter().flat_map(|kind| {
        voters[1..].iter().map(move |id| Event::Peer(Message { index: 2, ..from(*id, kind, 2) }))
    });
    for event in ticks.chain(responses) {
        run(&mut replica, event);
    }
    assert_eq!(replica.committed(), 2);
    replica
}

#[test]
fn a_read_needs_no_heartbeats_only_if_its_sender_and_the_leader_are_a_quorum_in_one_term() {
    use MessageType::{Heartbeat, ReadIndexResp};
    let three = [1, 2, 3];
    let four = [1, 2, 3, 4];
    assert_eq!(response_to_read(leader_of(&three), 2, 2), [ReadIndexResp]);
    assert_eq!(response_to_read(leader_of(&three), 2, 0), [Heartbeat; 3], "etcd's request");
    assert_eq!(response_to_read(leader_of(&three), 2, 1), [], "an earlier term");
    assert_eq!(response_to_read(leader_of(&three), 2, 3), [], "a later term");
    assert_eq!(response_to_read(leader_of(&three), 9, 2), [Heartbeat; 3], "a learner");
    assert_eq!(response_to_read(leader_of(&three), 8, 2), [Heartbeat; 3], "no member");
    assert_eq!(response_to_read(leader_of(&three), 1, 2), [Heartbeat; 3], "the leader itself");
    assert_eq!(response_to_read(leader_of(&four), 2, 2), [Heartbeat; 4]);
}

#[test]
fn a_follower_queries_the_leader_of_its_present_term_for_a_read_index() {
    let mut follower = member(1, 7);
    step(&mut follower, Event::Peer(from(2, MessageType::Heartbeat, 2)));
    let mut effects = Vec::new();
    follower.handle(Event::Read { id: 1 }, &mut effects);
    effects.extend(step(&mut follower, Event::Peer(from(3, MessageType::Heartbeat, 3))));
    let requests = effects.iter().filter_map(|effect| match effect {
        Effect::Send(m) if m.msg_type == MessageType::ReadIndex => Some((m.to, m.term)),
        _ => None,
    });
    assert_eq!(requests.collect::<Vec<_>>(), [(3, 3)]);
}

#[test]
fn a_read_outlasts_an_election() {
    let request_to = |leader, effects: Vec<Effect>| {
        let request = effects.into_iter().find_map(|effect| match effect {
            Effect::Send(m) if m.msg_type == MessageType::ReadIndex && m.to == leader => Some(m),
            _ => None,
        });
        request.expect("a request for a read index")
    };
    let mut follower = member(1, 7);
    step(&mut follower, Event::Peer(from(2, MessageType::Heartbeat, 2)));
    request_to(2, step(&mut follower, Event::Read { id: 1 }));
    let mut effects = step(&mut follower, Event::Peer(from(3, MessageType::Heartbeat, 3)));
    effects.extend(step(&mut follower, Event::Tick));
    let entries = request_to(3, effects).entries;
    let response = Message { index: 1, entries, ..from(3, MessageType::ReadIndexResp, 3) };
    let effects = step(&mut follower, Event::Peer(response));
    assert!(effects.iter().any(|effect| matches!(effect, Effect::ReadReady(ids) if *ids == [1])));
}

#[test]
fn a_follower_does_not_respond_to_a_new_commit_index_but_a_probe() {
    let mut follower = member(1, 7);
    let mut responses = |message| {
        let effects = step(&mut follower, Event::Peer(message));
        sent(&settle(&mut follower, effects)).len()
    };
    let empty =
        |term| Message { index: 2, log_term: 2, commit: 2, ..from(2, MessageType::App, term) };
    assert_eq!(responses(append(1, 2, 1)), 1);
    assert_eq!(responses(empty(2)), 0);
    assert_eq!(responses(empty(2)), 1, "the leader has missed the first answer");
    assert_eq!(responses(Message { log_term: 2, ..append(2, 2, 2) }), 1);
    assert_eq!(responses(Message { index: 3, commit: 3, ..empty(3) }), 1, "another leader");
}

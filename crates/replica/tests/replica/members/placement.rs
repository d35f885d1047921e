//! Transfers that a leader begins by itself. A round is an election timeout of ten ticks.

use super::*;

/// Handles an event with its writes, and returns the messages.
fn messages_after(replica: &mut Replica, event: Event) -> Vec<Message> {
    let effects = step(replica, event);
    let message = |effect| if let Effect::Send(message) = effect { Some(message) } else { None };
    settle(replica, effects).into_iter().filter_map(message).collect()
}

/// Member 1 with priority 5 as the leader of term 2. If `is_handed`, member 2 has told it to take
/// over.
fn leader_of_five(is_handed: bool) -> Replica {
    let mut replica = member_with(Options { leader_priority: 5, ..options(1, 7) });
    if is_handed {
        messages_after(&mut replica, Event::Peer(from(2, MessageType::TimeoutNow, 1)));
    } else {
        let campaigns = (0..1000).any(|_| !messages_after(&mut replica, Event::Tick).is_empty());
        assert!(campaigns, "no election begins");
    }
    messages_after(&mut replica, Event::Peer(from(2, MessageType::VoteResp, 2)));
    for id in [2, 3] {
        let stored = Message { index: 2, ..from(id, MessageType::AppResp, 2) };
        messages_after(&mut replica, Event::Peer(stored));
        messages_after(&mut replica, Event::Peer(from(id, MessageType::HeartbeatResp, 2)));
    }
    replica
}

/// Plays rounds in which members 2 and 3 respond with the priorities that `reported` gives for the
/// round, but never take over. Returns each round in which one is told to, and which.
fn transfers(
    replica: &mut Replica,
    revocation_batches: u32,
    reported: impl Fn(u32) -> [Option<u64>; 2],
) -> Vec<(u32, u64)> {
    let mut transfers = Vec::new();
    for tick in 0..10 * revocation_batches {
        let round = tick / 10;
        for (id, priority) in [2, 3].into_iter().zip(reported(round)) {
            let Some(reject_hint) = priority else { continue };
            let response = Message { reject_hint, ..from(id, MessageType::HeartbeatResp, 2) };
            messages_after(replica, Event::Peer(response));
        }
        let transferees = messages_after(replica, Event::Tick).into_iter();
        transfers.extend(
            transferees.filter(|m| m.msg_type == MessageType::TimeoutNow).map(|m| (round, m.to)),
        );
    }
    transfers
}

#[test]
fn a_leader_hands_over_to_the_highest_priority_and_tries_ever_less_often() {
    let mut replica = leader_of_five(false);
    let attempts = transfers(&mut replica, 200, |_| [Some(6), Some(7)]);
    assert_eq!(attempts, [(10, 3), (30, 3), (70, 3), (150, 3)]);
}

#[test]
fn a_leader_stays_unless_a_higher_priority_is_eligible_all_the_time() {
    let cases: [fn(u32) -> Option<u64>; 4] = [
        |_| Some(5),
        |_| None,
        |round| (round % 9 > 2).then_some(9),
        |round| Some(if round % 9 == 0 { 0 } else { 9 }),
    ];
    for (number, reported) in cases.into_iter().enumerate() {
        let attempts =
            transfers(&mut leader_of_five(false), 50, |round| [Some(0), reported(round)]);
        assert_eq!(attempts, [], "case {number}");
    }
}

#[test]
fn a_higher_priority_that_lacks_entries_does_not_hold_up_writes() {
    let mut replica = leader_of_five(false);
    for index in 3..30 {
        messages_after(&mut replica, Event::ProposeAsLeader { term: 2, data: vec![Bytes::new()] });
        assert_log_ends_at(&replica, index);
        let stored = Message { index, ..from(2, MessageType::AppResp, 2) };
        messages_after(&mut replica, Event::Peer(stored));
        assert_eq!(transfers(&mut replica, 1, |_| [Some(0), Some(9)]), []);
    }
}

#[test]
fn a_leadership_that_was_handed_over_is_kept_until_the_former_leader_restarts() {
    let reported = |_| [Some(9), Some(0)];
    assert_eq!(transfers(&mut leader_of_five(true), 310, reported), [(299, 2)]);
    for (gone, expected) in [(2, &[(9, 2)][..]), (3, &[])] {
        let mut replica = leader_of_five(true);
        assert_eq!(transfers(&mut replica, 50, reported), []);
        messages_after(&mut replica, Event::Gone(gone));
        assert_eq!(transfers(&mut replica, 20, reported), expected);
    }
}

/// The priority with which a member responds to a heartbeat of member 2.
fn claimed(replica: &mut Replica) -> u64 {
    let effects = step(replica, Event::Peer(from(2, MessageType::Heartbeat, 3)));
    let hint = |effect| match effect {
        Effect::Send(m) if m.msg_type == MessageType::HeartbeatResp => Some(m.reject_hint),
        _ => None,
    };
    effects.into_iter().find_map(hint).expect("an answer")
}

#[test]
fn a_follower_whose_disk_has_stalled_claims_no_priority() {
    let mut follower = member_with(Options { leader_priority: 5, ..options(1, 7) });
    let writing = step(&mut follower, Event::Peer(append(1, 3, 1)));
    assert_eq!(claimed(&mut follower), 5);
    for _ in 0..10 {
        step(&mut follower, Event::Tick);
    }
    assert_eq!(claimed(&mut follower), 0);
    settle(&mut follower, writing);
    assert_eq!(claimed(&mut follower), 5);
}

#[test]
fn a_leader_that_is_short_of_space_hands_over_and_tries_ever_less_often() {
    let mut replica = leader_of_five(true);
    let mut attempts = Vec::new();
    for round in 0..100 {
        let transferees = messages_after(&mut replica, Event::ShortOfSpace(vec![2, 9])).into_iter();
        let transferees = transferees.filter(|message| message.msg_type == MessageType::TimeoutNow);
        attempts.extend(transferees.map(|message| (round, message.to)));
        assert_eq!(transfers(&mut replica, 1, |_| [Some(0), Some(0)]), []);
    }
    assert_eq!(attempts, [(0, 2), (20, 2), (60, 2)]);
}

#[test]
fn a_follower_claims_no_priority_while_it_is_short_of_space() {
    let mut follower = member_with(Options { leader_priority: 5, ..options(1, 7) });
    step(&mut follower, Event::ShortOfSpace(vec![2]));
    let ticks = (0..1000).find(|_| {
        messages_after(&mut follower, Event::Tick);
        claimed(&mut follower) == 5
    });
    assert_eq!(ticks, Some(69));
}

#[test]
fn a_slow_leader_hands_over_and_claims_no_priority_for_a_while() {
    let mut replica = leader_of_five(false);
    let mut unwritten = Vec::new();
    // Member 3 stores each entry after 2 ms, member 2 after 20 ms, and the leader after 40 ms.
    let handed_over_at = (150..10_000).find(|millis| {
        let index = millis / 50;
        let stored = |id| Event::Peer(Message { index, ..from(id, MessageType::AppResp, 2) });
        let event = match millis % 50 {
            0 => Event::ProposeAsLeader { term: 2, data: vec![Bytes::new()] },
            2 => stored(3),
            20 => stored(2),
            40 => Event::Persisted(std::mem::take(&mut unwritten)),
            _ => return false,
        };
        let mut effects = Vec::new();
        replica.handle(event, &mut effects);
        replica.check_pace(Duration::from_millis(*millis), &mut effects);
        replica.flush(&mut effects);
        let hands_over = sent(&effects).contains(&(MessageType::TimeoutNow, 3));
        unwritten.extend(persists(effects).into_iter().flat_map(|persist| persist.responses));
        hands_over
    });
    messages_after(&mut replica, Event::Persisted(unwritten));
    assert_eq!(handed_over_at.map(|millis| millis / 1000), Some(5));
    let rested = (0..1000).find(|_| {
        messages_after(&mut replica, Event::Tick);
        claimed(&mut replica) == 5
    });
    assert_eq!(rested.map(|ticks| ticks / 10), Some(59));
}

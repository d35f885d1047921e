//! The early election after a leader has gone.

use raft::{Entry, Message, MessageType, Snapshot, SnapshotMetadata};
use replica::{Event, Options, Replica};

use super::{append, elect, from, member_with, options, run, sent, settle, step};

/// A follower of member 2, in term 1.
fn follower(id: u64) -> Replica {
    let mut follower = member_with(Options { pre_vote: true, ..options(id, 1) });
    campaigns(&mut follower, [heartbeat(id)]);
    follower
}

fn heartbeat(to: u64) -> Event {
    Event::Peer(Message { to, ..from(2, MessageType::Heartbeat, 1) })
}

/// Fewer ticks than an election timeout has.
fn ticks() -> impl Iterator<Item = Event> {
    (0..9).map(|_| Event::Tick)
}

/// How often the member requests pre-votes during these events.
fn campaigns(replica: &mut Replica, events: impl IntoIterator<Item = Event>) -> usize {
    let mut messages = Vec::new();
    for event in events {
        let effects = step(replica, event);
        messages.extend(sent(&settle(replica, effects)));
    }
    messages.iter().filter(|message| **message == (MessageType::PreVote, 2)).count()
}

#[test]
fn there_is_no_early_election_if_the_whole_network_seems_gone() {
    let cases = [
        (vec![Event::Gone(2)], 2),
        (vec![Event::Gone(2), Event::Gone(1)], 0),
        (vec![Event::Gone(1), Event::Gone(2)], 0),
        // The leader has outlived member 1, which may have restarted since.
        (vec![Event::Gone(1), heartbeat(3), Event::Gone(2)], 2),
        (vec![Event::Gone(2), heartbeat(3)], 0),
    ];
    for (events, expected) in cases {
        let scenario = format!("{events:?}");
        let count = campaigns(&mut follower(3), events.into_iter().chain(ticks()));
        assert_eq!(count, expected, "{scenario}");
    }
}

#[test]
fn an_election_that_takes_many_ticks_is_not_broken_off() {
    let mut candidate = follower(1);
    let granted = Event::Peer(from(3, MessageType::PreVoteResp, 2));
    assert_eq!(campaigns(&mut candidate, [Event::Gone(2), granted]), 1);
    assert_eq!(campaigns(&mut candidate, ticks()), 0);
    campaigns(&mut candidate, [Event::Peer(from(3, MessageType::VoteResp, 2))]);
    assert!(candidate.describe().starts_with("Leader"), "{}", candidate.describe());

    let mut voter = follower(3);
    let request = from(1, MessageType::Vote, 2);
    let request = Message { to: 3, index: 1, log_term: 1, reject_hint: 2, ..request };
    let events = [Event::Gone(2), Event::Peer(request)];
    assert_eq!(campaigns(&mut voter, events.into_iter().chain(ticks())), 0);
}

#[test]
fn a_member_campaigns_after_the_applied_part_of_a_batch_has_left_its_log() {
    for has_snapshot in [false, true] {
        let cache_bytes = if has_snapshot { 1 << 20 } else { 0 };
        let mut follower = member_with(Options { cache_bytes, log_bytes: None, ..options(1, 7) });
        let entries = (2..=20).map(|index| Entry { term: 1, index, ..Entry::default() }).collect();
        run(&mut follower, Event::Peer(Message { entries, ..append(1, 1, 20) }));
        let metadata = SnapshotMetadata { index: 10, term: 1, ..SnapshotMetadata::default() };
        let snapshot = has_snapshot.then(|| Snapshot { metadata, ..Snapshot::default() });
        step(&mut follower, Event::Applied { index: 10, conf_changes: Vec::new(), snapshot });
        elect(follower);
    }
}

//! A leader whose followers respond to heartbeats, but store nothing.

use replica::ProbeOutcome::{self, Delivered, Failed, Lost};

use super::*;

/// How members 2 and 3 behave.
#[derive(Clone, Copy, Debug)]
struct Followers {
    probes: [ProbeOutcome; 2],
    respond: [bool; 2],
    have_given_way: [bool; 2],
}

const BLOCKED: Followers =
    Followers { probes: [Lost; 2], respond: [true; 2], have_given_way: [false; 2] };

/// Member 1 as the leader of term 2, with an entry that no follower has.
fn stuck_leader() -> Replica {
    let mut replica = elect(member_with(Options { leader_priority: 5, ..options(1, 7) }));
    for id in [2, 3] {
        run(&mut replica, Event::Peer(Message { index: 2, ..from(id, MessageType::AppResp, 2) }));
    }
    run(&mut replica, Event::Propose(vec![Proposal::new(1, Bytes::from_static(b"a"))]));
    replica
}

/// Plays ticks, and ends each probe at once. Returns the messages of one type, each as its tick and
/// its receiver.
fn play(
    replica: &mut Replica,
    followers: Followers,
    ticks: u32,
    msg_type: MessageType,
) -> Vec<(u32, u64)> {
    let mut found = Vec::new();
    for tick in 0..ticks {
        for effect in run(replica, Event::Tick) {
            match effect {
                Effect::Probe(to) => {
                    run(replica, Event::Probed { to, outcome: followers.probes[to as usize - 2] });
                }
                Effect::Send(message) if message.msg_type == msg_type => {
                    found.push((tick, message.to));
                }
                _ => {}
            }
        }
        for (at, id) in [(0, 2), (1, 3)].into_iter().filter(|(at, _)| followers.respond[*at]) {
            let index = u64::from(followers.have_given_way[at]);
            run(replica, Event::Peer(Message { index, ..from(id, MessageType::HeartbeatResp, 2) }));
        }
    }
    found
}

fn transferees(replica: &mut Replica, followers: Followers, ticks: u32) -> Vec<u64> {
    let transfers = play(replica, followers, ticks, MessageType::TimeoutNow);
    transfers.into_iter().map(|(_, to)| to).collect()
}

/// The priority in the member's response to a heartbeat of member 2, and whether it has given way.
fn advertised(replica: &mut Replica) -> (u64, bool) {
    let effects = run(replica, Event::Peer(from(2, MessageType::Heartbeat, 3)));
    let response = effects.into_iter().find_map(|effect| match effect {
        Effect::Send(message) if message.msg_type == MessageType::HeartbeatResp => Some(message),
        _ => None,
    });
    response.map(|message| (message.reject_hint, message.index == 1)).expect("a response")
}

#[test]
fn a_leader_gives_way_only_to_a_quorum_behind_black_holes() {
    for (followers, expected) in [
        (BLOCKED, &[2][..]),
        // The links are thin, or the followers' disks have stalled.
        (Followers { probes: [Delivered; 2], ..BLOCKED }, &[]),
        (Followers { probes: [Lost, Delivered], ..BLOCKED }, &[]),
        (Followers { probes: [Failed; 2], ..BLOCKED }, &[]),
        // Member 2 could not be elected without this member's vote.
        (Followers { respond: [true, false], ..BLOCKED }, &[]),
        (Followers { have_given_way: [true, false], ..BLOCKED }, &[3]),
        (Followers { have_given_way: [true; 2], ..BLOCKED }, &[]),
    ] {
        assert_eq!(transferees(&mut stuck_leader(), followers, 200), expected, "{followers:?}");
    }
}

#[test]
fn single_lost_probes_are_no_black_hole() {
    let mut replica = stuck_leader();
    let mut lost = [false; 2];
    for _ in 0..500 {
        for effect in run(&mut replica, Event::Tick) {
            let Effect::Probe(to) = effect else { continue };
            let is_lost = &mut lost[to as usize - 2];
            *is_lost = !*is_lost;
            run(
                &mut replica,
                Event::Probed { to, outcome: if *is_lost { Lost } else { Delivered } },
            );
        }
        for id in [2, 3] {
            run(&mut replica, Event::Peer(from(id, MessageType::HeartbeatResp, 2)));
        }
        assert_eq!(replica.black_holes().count(), 0);
    }
}

#[test]
fn attempts_that_elect_no_transferee_back_off_and_alternate() {
    let transfers = play(&mut stuck_leader(), BLOCKED, 3000, MessageType::TimeoutNow);
    let first = transfers[0].0;
    let transfers: Vec<_> = transfers.into_iter().map(|(tick, to)| (tick - first, to)).collect();
    assert_eq!(transfers, [(0, 2), (300, 3), (900, 2), (2100, 3)]);
}

#[test]
fn a_former_leader_stands_back_until_a_link_is_repaired() {
    let mut replica = stuck_leader();
    assert_eq!(transferees(&mut replica, BLOCKED, 20), [2]);
    assert_eq!(advertised(&mut replica), (0, true));
    assert_eq!(replica.black_holes().collect::<Vec<_>>(), [2, 3]);

    // It campaigns only once the others have failed to elect a leader.
    let silent = Followers { respond: [false; 2], ..BLOCKED };
    let votes = play(&mut replica, silent, 55, MessageType::Vote);
    assert_eq!(votes, [(50, 2), (50, 3)]);
}

#[test]
fn a_leader_that_is_deposed_during_its_probes_finishes_them() {
    let mut replica = stuck_leader();
    let has_probed = (0..20).any(|_| {
        for id in [2, 3] {
            run(&mut replica, Event::Peer(from(id, MessageType::HeartbeatResp, 2)));
        }
        run(&mut replica, Event::Tick).iter().any(|effect| matches!(effect, Effect::Probe(_)))
    });
    assert!(has_probed);
    assert_eq!(advertised(&mut replica), (5, false));
    for to in [2, 3] {
        run(&mut replica, Event::Probed { to, outcome: Lost });
    }
    assert!(transferees(&mut replica, Followers { respond: [false; 2], ..BLOCKED }, 2).is_empty());
    assert_eq!(advertised(&mut replica), (0, true));
}

#[test]
fn only_a_delivered_probe_ends_a_black_hole() {
    for (outcome, expected) in [(Lost, (0, true)), (Failed, (0, true)), (Delivered, (5, false))] {
        let mut replica = stuck_leader();
        assert_eq!(transferees(&mut replica, BLOCKED, 20), [2]);
        let followers = Followers { probes: [outcome; 2], respond: [false; 2], ..BLOCKED };
        for _ in 0..100 {
            advertised(&mut replica);
            transferees(&mut replica, followers, 1);
        }
        assert_eq!(advertised(&mut replica), expected, "{outcome:?}");
        assert_eq!(replica.black_holes().count(), if expected.1 { 2 } else { 0 });
    }
}

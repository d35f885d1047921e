//! A follower that holds its leader back.

use std::collections::VecDeque;

use super::*;

const MIB: usize = 1 << 20;

/// Member 1 leads, and member 3 catches up through a stream that pauses after each append.
struct Pair {
    leader: Replica,
    follower: Replica,
    stream: VecDeque<Message>,
    is_paused: bool,
    received_entries: u64,
}

impl Pair {
    fn run_leader(&mut self, event: Event) {
        for effect in run(&mut self.leader, event) {
            match effect {
                Effect::Send(message) if message.to != 3 => {}
                Effect::Send(message) if message.msg_type == MessageType::App => {
                    self.stream.push_back(message);
                }
                Effect::Send(message) => self.run_follower(Event::Peer(message)),
                _ => {}
            }
        }
    }

    fn run_follower(&mut self, event: Event) {
        for effect in run(&mut self.follower, event) {
            match effect {
                Effect::Send(message) => self.run_leader(Event::Peer(message)),
                Effect::ResumeAppends(1) => self.is_paused = false,
                Effect::DiscardAppends(_) => panic!("the stream has needed entries"),
                _ => {}
            }
        }
    }

    fn read_stream(&mut self) {
        while !self.is_paused
            && let Some(append) = self.stream.pop_front()
        {
            self.received_entries += append.entries.len() as u64;
            self.is_paused = true;
            self.run_follower(Event::Peer(append));
            self.run_follower(Event::AppendsPaused(1));
        }
    }
}

#[test]
fn a_slow_follower_receives_each_entry_once_and_keeps_few_in_memory() {
    // A leader without `log_bytes` has the window of etcd.
    let cases = [(None, MIB), (None, 10_000), (Some(8 * MIB), MIB), (Some(8 * MIB), 10_000)];
    for (log_bytes, entry_bytes) in cases {
        let entries_per_mib = (MIB / entry_bytes) as u64;
        let last = 2 + 40 * entries_per_mib;
        let mut pair = Pair {
            leader: elect(member_with(Options { log_bytes, ..options(1, 7) })),
            follower: member_with(Options { log_bytes: Some(MIB), ..options(3, 7) }),
            stream: VecDeque::new(),
            is_paused: false,
            received_entries: 0,
        };
        let data = vec![Bytes::from(vec![0; entry_bytes]); last as usize - 2];
        pair.run_leader(Event::ProposeAsLeader { term: 2, data });
        pair.run_leader(Event::Peer(Message { index: last, ..from(2, MessageType::AppResp, 2) }));
        let mut applied = 1;
        for _ in 0..100 {
            pair.run_leader(Event::Tick);
            pair.run_follower(Event::Tick);
            pair.read_stream();
            assert!(pair.received_entries <= applied + 5 * entries_per_mib);
            applied = pair.follower.committed().min(applied + entries_per_mib);
            pair.run_follower(snapshot_at(applied));
        }
        assert_eq!((applied, pair.received_entries), (last, last - 1));
    }
}

/// Member 1 with a log up to index 4, one held append, and a paused stream from its leader.
fn holding_follower() -> Replica {
    let mut follower = member(1, 7);
    for index in 1..5 {
        run(&mut follower, large_append(index, index + 1));
    }
    assert!(run(&mut follower, Event::AppendsPaused(2)).is_empty());
    assert!(follower.awaits_applied());
    follower
}

/// An append of one entry of a megabyte after `index`.
fn huge_append(index: u64, commit: u64) -> Event {
    let Event::Peer(mut message) = large_append(index, commit) else { unreachable!() };
    message.entries[0].data = vec![0; MIB].into();
    Event::Peer(message)
}

fn sends(effects: &[Effect], msg_type: MessageType) -> bool {
    effects.iter().any(|effect| matches!(effect, Effect::Send(sent) if sent.msg_type == msg_type))
}

fn resumes(effects: &[Effect]) -> bool {
    effects.iter().any(|effect| matches!(effect, Effect::ResumeAppends(2)))
}

#[test]
fn other_messages_pass_a_held_append() {
    let mut follower = holding_follower();
    let effects = run(&mut follower, Event::Peer(from(2, MessageType::Heartbeat, 2)));
    assert!(sends(&effects, MessageType::HeartbeatResp) && !resumes(&effects), "{effects:?}");
    let effects = run(&mut follower, snapshot_at(4));
    assert!(sends(&effects, MessageType::AppResp) && resumes(&effects), "{effects:?}");
    assert_log_ends_at(&follower, 5);
}

#[test]
fn an_empty_append_does_not_overtake_a_held_one() {
    let mut follower = holding_follower();
    let empty = Message { index: 5, log_term: 2, commit: 5, ..from(2, MessageType::App, 2) };
    let effects = run(&mut follower, Event::Peer(empty));
    assert!(effects.is_empty(), "a rejection makes the leader repeat its window: {effects:?}");
}

#[test]
fn appends_that_cannot_be_paused_take_bounded_memory() {
    let mut follower = holding_follower();
    for index in 5..50 {
        run(&mut follower, huge_append(index, index + 1));
    }
    for _ in 0..50 {
        let committed = follower.committed();
        run(&mut follower, snapshot_at(committed));
    }
    assert_log_ends_at(&follower, 9);
}

#[test]
fn the_appends_of_a_dead_leader_do_not_delay_the_election() {
    for events in [vec![Event::Tick, Event::Tick, Event::Tick], vec![Event::Gone(2)]] {
        let mut follower = holding_follower();
        for event in events.into_iter().chain([snapshot_at(4)]) {
            run(&mut follower, event);
        }
        assert_log_ends_at(&follower, 4);
    }
}

#[test]
fn a_new_leader_does_not_wait_for_the_appends_of_the_former_one() {
    let mut follower = holding_follower();
    assert!(resumes(&run(&mut follower, Event::Peer(from(3, MessageType::Heartbeat, 3)))));
    run(&mut follower, snapshot_at(4));
    assert_log_ends_at(&follower, 4);
    run(&mut follower, Event::Peer(Message { from: 3, log_term: 2, ..append(4, 3, 4) }));
    assert_log_ends_at(&follower, 5);
}

/// After which of ten appends that follow `index` the follower discards the stream.
fn discards(follower: &mut Replica, index: u64) -> Vec<u32> {
    let is_discarded = |_: &u32| {
        run(follower, huge_append(index, index + 1));
        let committed = follower.committed();
        run(follower, snapshot_at(committed));
        match run(follower, Event::AppendsPaused(2))[..] {
            [Effect::ResumeAppends(2)] => false,
            [Effect::DiscardAppends(2)] => true,
            ref effects => panic!("{effects:?}"),
        }
    };
    (1..=10).filter(is_discarded).collect()
}

#[test]
fn the_stream_of_a_former_leader_is_discarded() {
    let mut follower = holding_follower();
    run(&mut follower, Event::Peer(from(3, MessageType::Heartbeat, 3)));
    assert_eq!(discards(&mut follower, 5), [4, 8]);
}

#[test]
fn a_stream_of_repeated_entries_is_discarded_but_not_the_probes_that_follow() {
    let mut follower = member(1, 7);
    assert_eq!(discards(&mut follower, 1), [5]);
    assert!(discards(&mut follower, 2).is_empty());
    assert_eq!(discards(&mut follower, 3), [5]);
}

#[test]
fn repeated_entries_pause_the_stream_while_the_disk_is_stalled() {
    let mut follower = member(1, 7);
    let writing = step(&mut follower, large_append(1, 1));
    for _ in 0..10 {
        step(&mut follower, Event::Tick);
    }
    step(&mut follower, Event::Peer(from(2, MessageType::Heartbeat, 2)));
    assert!(step(&mut follower, large_append(1, 1)).is_empty());
    assert!(step(&mut follower, Event::AppendsPaused(2)).is_empty());
    assert!(resumes(&settle(&mut follower, writing)));
}

/// The leader repeats its probe for each response, and heartbeats come as often as reads.
#[test]
fn a_follower_that_catches_up_confirms_one_read_per_tick_unless_the_quorum_may_need_it() {
    let responses = |follower: &mut Replica, context: &'static str| {
        let heartbeat = Message { context: context.into(), ..from(2, MessageType::Heartbeat, 2) };
        let effects = (0..10).map(|_| run(follower, Event::Peer(heartbeat.clone())));
        effects.filter(|effects| sends(effects, MessageType::HeartbeatResp)).count()
    };
    let mut follower = member(1, 7);
    assert_eq!(responses(&mut follower, "a read's"), 10);
    run(&mut follower, large_append(1, 99));
    for _ in 0..2 {
        assert_eq!(responses(&mut follower, "a read's"), 1);
        assert_eq!(responses(&mut follower, ""), 10);
        run(&mut follower, Event::Tick);
    }
    run(&mut follower, Event::Gone(3));
    assert_eq!(responses(&mut follower, "a read's"), 10);
}

//! The behavior of a follower and of a leader, tested with hand-made messages.

mod back_pressure;
mod black_holes;
mod catch_up;
mod early_apply;
mod early_change;
mod elections;
mod forwarding;
mod leases;
mod membership;
mod messages;
mod placement;
mod retention;
mod stale_commit;
mod stalls;
mod standing;
mod ticks;
mod transferees;
mod users;

use std::time::Duration;

use bytes::Bytes;
use datadir::{Boot, Persist};
use raft::{
    ConfChange, ConfChangeType, ConfState, Entry, EntryId, EntryType, HardState, Message,
    MessageType, Snapshot, SnapshotMetadata,
};
use replica::{ConfProposal, Effect, Event, INFLIGHT_MESSAGES_MAX, Options, Proposal, Replica};

pub(crate) fn options(id: u64, seed: u64) -> Options {
    Options {
        id,
        tick: Duration::from_millis(100),
        leader_priority: 0,
        hands_over_when_slow: true,
        election_ticks: 10,
        pre_vote: false,
        change_ticks: 70,
        catchup_entries: 5,
        cache_bytes: 1 << 20,
        log_bytes: Some(100),
        inflight_messages_max: INFLIGHT_MESSAGES_MAX,
        seed,
        leases: lease::Reader::default(),
        lease_checkpoint: false,
        log_level: None,
    }
}

/// A member of a cluster of three, with one committed and applied entry of term 1.
fn member(id: u64, seed: u64) -> Replica {
    member_with(options(id, seed))
}

fn member_with(options: Options) -> Replica {
    member_of(options, &[1, 2, 3], &[])
}

fn member_of(options: Options, voters: &[u64], learners: &[u64]) -> Replica {
    let boot = Boot::Restart {
        hard_state: HardState { term: 1, vote: 0, commit: 1 },
        before_first: EntryId::default(),
        entries: vec![Entry { term: 1, index: 1, ..Entry::default() }],
        conf_state: ConfState {
            learners: learners.to_vec(),
            ..ConfState::from_voters(voters.to_vec())
        },
        applied: 1,
    };
    Replica::new(options, boot).expect("a member")
}

fn step(replica: &mut Replica, event: Event) -> Vec<Effect> {
    let mut out = Vec::new();
    replica.handle(event, &mut out);
    replica.flush(&mut out);
    out
}

fn persists(effects: Vec<Effect>) -> Vec<Persist> {
    let persist = |effect| if let Effect::Persist(persist) = effect { Some(persist) } else { None };
    effects.into_iter().filter_map(persist).collect()
}

/// Carries out all writes. Returns the other effects.
fn settle(replica: &mut Replica, effects: Vec<Effect>) -> Vec<Effect> {
    let mut rest = Vec::new();
    let mut waiting = std::collections::VecDeque::from(effects);
    while let Some(effect) = waiting.pop_front() {
        match effect {
            Effect::Persist(persist) => {
                waiting.extend(step(replica, Event::Persisted(persist.responses)));
            }
            other => rest.push(other),
        }
    }
    rest
}

/// Handles an event, and carries out all writes. Returns the other effects.
fn run(replica: &mut Replica, event: Event) -> Vec<Effect> {
    let effects = step(replica, event);
    settle(replica, effects)
}

/// Lets a tick pass in which member 2 leads term 2.
fn tick_with_heartbeat(follower: &mut Replica) {
    run(follower, Event::Peer(from(2, MessageType::Heartbeat, 2)));
    run(follower, Event::Tick);
}

fn from(id: u64, msg_type: MessageType, term: u64) -> Message {
    Message { from: id, to: 1, msg_type, term, ..Message::default() }
}

/// Member 1 as the leader of term 2, elected by member 2.
fn leader(seed: u64) -> Replica {
    elect(member(1, seed))
}

fn elect(mut replica: Replica) -> Replica {
    for _ in 0..20 {
        run(&mut replica, Event::Tick);
    }
    let vote = from(2, MessageType::VoteResp, 2);
    let effects = step(&mut replica, Event::Peer(vote));
    let effects = settle(&mut replica, effects);
    let leads =
        |effect: &Effect| matches!(effect, Effect::LeaderChanged { term: 2, leader: 1, .. });
    assert!(effects.iter().any(leads), "{effects:?}");
    replica
}

fn append(index: u64, term: u64, commit: u64) -> Message {
    let entries = vec![Entry { term, index: index + 1, ..Entry::default() }];
    let app = from(2, MessageType::App, term);
    Message { index, log_term: 1, commit, entries, ..app }
}

#[test]
fn a_follower_responds_to_its_leader_when_the_entry_is_on_disk() {
    let mut follower = member(1, 7);
    let effects = step(&mut follower, Event::Peer(append(1, 2, 1)));
    let sends = |effect: &Effect| matches!(effect, Effect::Send(_));
    assert!(!effects.iter().any(sends), "{effects:?}");
    let sent = settle(&mut follower, effects);
    let responses = |effect: &Effect| matches!(effect, Effect::Send(m) if m.msg_type == MessageType::AppResp && m.to == 2 && m.index == 2);
    assert!(sent.iter().any(responses), "{sent:?}");
}

#[test]
fn leader_only_proposals_are_dropped_outside_their_term() {
    let mut replica = leader(7);
    let data = vec![Bytes::from_static(b"revoke")];
    let event = |term| Event::ProposeAsLeader { term, data: data.clone() };
    assert!(persists(step(&mut replica, event(1))).is_empty(), "an earlier term");
    let written = persists(step(&mut replica, event(2)));
    assert!(written.iter().any(|persist| persist.entries.iter().any(|e| e.data == "revoke")));
    // When another member leads, nothing is written, and nothing is forwarded to the new leader.
    let heartbeat = from(2, MessageType::Heartbeat, 3);
    run(&mut replica, Event::Peer(heartbeat));
    for term in [2, 3] {
        let effects = step(&mut replica, event(term));
        assert!(effects.is_empty(), "{effects:?}");
    }
}

#[test]
fn with_little_memory_an_unresponsive_follower_is_sent_few_bytes() {
    let mut replica = leader(7);
    let accepted = Message { index: 2, ..from(2, MessageType::AppResp, 2) };
    step(&mut replica, Event::Peer(accepted));
    let mut sent = 0;
    for _ in 0..50 {
        let data = vec![Bytes::from(vec![0; 600_000])];
        let effects = step(&mut replica, Event::ProposeAsLeader { term: 2, data });
        sent += settle(&mut replica, effects)
            .iter()
            .filter(
                |effect| matches!(effect, Effect::Send(m) if m.to == 2 && !m.entries.is_empty()),
            )
            .count();
    }
    assert_eq!(sent, 2, "the second one exceeds a megabyte");
}

#[test]
fn contexts_of_reads_are_of_one_member_and_one_start() {
    let context = |id, seed| {
        let mut follower = member(id, seed);
        let heartbeat = Message { to: id, ..from(2, MessageType::Heartbeat, 2) };
        run(&mut follower, Event::Peer(heartbeat));
        let effects = step(&mut follower, Event::Read { id: 1 });
        let context = effects.into_iter().find_map(|effect| match effect {
            Effect::Send(m) if m.msg_type == MessageType::ReadIndex => {
                m.entries.first().map(|entry| entry.data.clone())
            }
            _ => None,
        });
        context.expect("the leader is asked")
    };
    assert_eq!(context(1, 7), context(1, 7));
    assert_ne!(context(1, 7), context(1, 1000), "another start");
    assert_ne!(context(1, 7), context(3, 7), "another member");
}

/// An initial member elects itself as soon as the bootstrap entry is applied, and Raft logs no
/// warnings.
#[test]
fn a_first_start_has_no_warnings() {
    let initial_members = vec![raft::Peer { id: 1, context: Bytes::new() }];
    let options = Options { log_level: Some(raft::Level::Warning), ..options(1, 7) };
    let mut replica = Replica::new(options, Boot::New(initial_members)).expect("a founder");
    let mut effects = Vec::new();
    replica.flush(&mut effects);
    let mut leads = false;
    while !effects.is_empty() {
        let mut next = Vec::new();
        for effect in settle(&mut replica, std::mem::take(&mut effects)) {
            match effect {
                Effect::Apply(entries) => {
                    let changes =
                        entries.iter().filter(|entry| entry.entry_type != EntryType::Normal);
                    let changes = changes.map(|entry| {
                        let change = ConfChange::decode(entry.data.clone()).expect("a change");
                        (entry.index, change.to_v2())
                    });
                    let event = Event::Applied {
                        index: entries.last().expect("never empty").index,
                        conf_changes: changes.collect(),
                        snapshot: None,
                    };
                    next.extend(step(&mut replica, event));
                }
                Effect::LeaderChanged { is_leader, .. } => leads = is_leader,
                Effect::Log(lines) => panic!("{lines:?}"),
                _ => {}
            }
        }
        effects = next;
    }
    assert!(leads);
}

/// Entry 2 adds member 4 and is handed to apply. Before it is applied, the leader's snapshot at
/// index 9 arrives, in which member 4 is removed again.
#[test]
fn a_change_that_a_snapshot_has_overtaken_is_left_out() {
    let mut follower = member(1, 7);
    let change =
        ConfChange { change_type: ConfChangeType::AddNode, node_id: 4, ..ConfChange::default() };
    let mut app = append(1, 2, 2);
    app.entries[0].entry_type = EntryType::ConfChange;
    app.entries[0].data = change.encode_to_vec().into();
    let effects = step(&mut follower, Event::Peer(app));
    let effects = settle(&mut follower, effects);
    assert!(effects.iter().any(|effect| matches!(effect, Effect::Apply(_))), "{effects:?}");

    let metadata =
        SnapshotMetadata { conf_state: ConfState::from_voters(vec![1, 2, 3]), index: 9, term: 2 };
    let snapshot = Snapshot { metadata, ..Snapshot::default() };
    let message = Message { snapshot: Some(Box::new(snapshot)), ..from(2, MessageType::Snap, 2) };
    let effects = step(&mut follower, Event::Peer(message));
    let installs = |effect: &Effect| matches!(effect, Effect::Install(_));
    assert!(!effects.iter().any(installs), "not before it is recorded: {effects:?}");
    let effects = settle(&mut follower, effects);
    assert!(effects.iter().any(installs), "{effects:?}");

    let conf_changes = vec![(2, change.to_v2())];
    let applied = Event::Applied { index: 2, conf_changes, snapshot: None };
    run(&mut follower, applied);
    let state = follower.describe();
    assert!(!state.contains("[4 "), "member 4 is back: {state}");
}

#[test]
fn a_snapshot_is_written_alone() {
    let persist = |snapshot: Option<Snapshot>, index| Persist {
        snapshot,
        entries: vec![Entry { term: 1, index, ..Entry::default() }],
        must_sync: true,
        ..Persist::default()
    };
    let mut first = persist(None, 1);
    assert!(first.merge(persist(None, 2)).is_none());
    assert_eq!(first.entries.len(), 2);
    assert!(first.merge(persist(Some(Snapshot::default()), 3)).is_some());
    let mut snapshot = persist(Some(Snapshot::default()), 3);
    assert!(snapshot.merge(persist(None, 4)).is_some());
}

#[test]
fn only_a_leader_promotes_and_only_ready_learners() {
    let change = |node_id| ConfChange {
        change_type: ConfChangeType::AddNode,
        node_id,
        id: 77,
        ..ConfChange::default()
    };
    let promote = |node_id| {
        let change = change(node_id);
        Event::ProposeConfChange(ConfProposal { change, needs_ready_learner: true })
    };
    let rejection = |effects: Vec<Effect>| {
        effects.into_iter().find_map(|effect| match effect {
            Effect::Refused(ids, error) => Some((ids, error)),
            _ => None,
        })
    };
    let mut follower = member(1, 7);
    assert_eq!(rejection(step(&mut follower, promote(3))), Some((vec![77], api::Error::NoLeader)));
    let mut replica = leader(7);
    let rejected = rejection(step(&mut replica, promote(3)));
    assert_eq!(rejected, Some((vec![77], api::Error::MemberNotLearner)));
    let rejected = rejection(step(&mut replica, promote(9)));
    assert_eq!(rejected, Some((vec![77], api::Error::MemberNotFound)));
}

/// The type and receiver of each message among the effects.
fn sent(effects: &[Effect]) -> Vec<(MessageType, u64)> {
    let message = |effect: &Effect| match effect {
        Effect::Send(message) => Some((message.msg_type, message.to)),
        _ => None,
    };
    effects.iter().filter_map(message).collect()
}

/// All messages that a leader sends in this number of ticks while its disk does not finish writing
/// an entry that some followers have stored. If `stores` is set, the disk works.
fn stall(stored_by: &[u64], ticks: u32, stores: bool) -> Vec<(MessageType, u64)> {
    let mut replica = leader(7);
    let stored = |id, index| {
        let response = from(id, MessageType::AppResp, 2);
        Event::Peer(Message { index, ..response })
    };
    for id in [2, 3] {
        run(&mut replica, stored(id, 2));
    }
    let data = Bytes::from_static(b"a");
    let mut writing = step(&mut replica, Event::Propose(vec![Proposal::new(1, data)]));
    for id in stored_by {
        writing.extend(step(&mut replica, stored(*id, 3)));
    }
    let mut all = Vec::new();
    for _ in 0..ticks {
        let effects = step(&mut replica, Event::Tick);
        all.extend(sent(&effects));
        writing.extend(effects);
        for id in [2, 3] {
            let alive = from(id, MessageType::HeartbeatResp, 2);
            writing.extend(step(&mut replica, Event::Peer(alive)));
        }
        if stores {
            all.extend(sent(&settle(&mut replica, std::mem::take(&mut writing))));
        }
    }
    all
}

#[test]
fn a_leader_whose_disk_has_stalled_transfers_leadership() {
    for (stored_by, ticks, stores, expected) in [
        (&[2, 3][..], 9, false, &[][..]),
        // The leader has just checked which followers are active, and must hear from one again
        // before it can choose it.
        (&[2, 3], 11, false, &[2]),
        // The transfer did not succeed, so the leader tries again after an election timeout.
        (&[2, 3], 22, false, &[2, 2]),
        // The other members have not committed the entry, so they could not continue without this
        // leader.
        (&[3], 50, false, &[]),
        // The disk works.
        (&[2, 3], 50, true, &[]),
    ] {
        let sent = stall(stored_by, ticks, stores);
        let transferees = sent.iter().filter(|(kind, _)| *kind == MessageType::TimeoutNow);
        let transferees: Vec<u64> = transferees.map(|(_, to)| *to).collect();
        assert_eq!(transferees, expected, "{stored_by:?} {ticks} {stores}");
    }
}

#[test]
fn a_follower_whose_disk_has_stalled_does_not_want_to_lead() {
    let mut follower = member(1, 7);
    let writing = step(&mut follower, Event::Peer(append(1, 2, 1)));
    for _ in 0..50 {
        let effects = step(&mut follower, Event::Tick);
        assert!(matches!(effects[..], [] | [Effect::WalStalled]), "{effects:?}");
    }
    settle(&mut follower, writing);
    let effects = step(&mut follower, Event::Tick);
    let effects = settle(&mut follower, effects);
    let votes = [(MessageType::Vote, 2), (MessageType::Vote, 3)];
    assert_eq!(sent(&effects), votes, "{effects:?}");
}

#[test]
fn probes_do_not_pile_up_behind_a_stalled_disk() {
    let mut follower = member(1, 7);
    let probe = || {
        Event::Peer(Message { index: 2, log_term: 2, commit: 1, ..from(2, MessageType::App, 2) })
    };
    let writing = step(&mut follower, Event::Peer(append(1, 2, 1)));
    for _ in 0..10 {
        step(&mut follower, Event::Tick);
    }
    let effects = step(&mut follower, probe());
    assert!(effects.is_empty(), "{effects:?}");
    settle(&mut follower, writing);
    let effects = step(&mut follower, probe());
    assert_eq!(sent(&settle(&mut follower, effects)), [(MessageType::AppResp, 2)]);
}

#[test]
fn the_applied_index_is_awaited_only_while_something_depends_on_it() {
    let mut follower = member(1, 7);
    assert!(follower.awaits_applied(), "an election may depend on it");
    run(&mut follower, Event::Peer(append(1, 2, 2)));
    assert!(!follower.awaits_applied(), "nothing waits for the committed entry");

    let request = step(&mut follower, Event::Read { id: 5 })
        .into_iter()
        .find_map(|effect| if let Effect::Send(message) = effect { Some(message) } else { None });
    let entries = request.expect("a request for a read index").entries;
    step(
        &mut follower,
        Event::Peer(Message { index: 2, entries, ..from(2, MessageType::ReadIndexResp, 2) }),
    );
    assert!(follower.awaits_applied(), "the read waits for it");
    let effects =
        step(&mut follower, Event::Applied { index: 2, conf_changes: Vec::new(), snapshot: None });
    assert!(matches!(&effects[..], [Effect::ReadReady(ids)] if ids == &[5]), "{effects:?}");
    assert!(!follower.awaits_applied());
}

#[test]
fn a_change_of_the_members_waits_for_a_leader() {
    let change = ConfChange {
        change_type: ConfChangeType::RemoveNode,
        node_id: 3,
        id: 77,
        ..ConfChange::default()
    };
    let event = || {
        let change = change.clone();
        Event::ProposeConfChange(ConfProposal { change, needs_ready_learner: false })
    };
    let mut follower = member(1, 7);
    let effects = step(&mut follower, event());
    assert!(effects.is_empty(), "{effects:?}");
    // The change waits until an entry of the leader's term is applied.
    let effects = step(&mut follower, Event::Peer(append(1, 2, 2)));
    let effects = settle(&mut follower, effects);
    assert!(!sent(&effects).contains(&(MessageType::Prop, 2)), "{effects:?}");
    assert!(follower.awaits_applied());
    let applied = Event::Applied { index: 2, conf_changes: Vec::new(), snapshot: None };
    let effects = step(&mut follower, applied);
    assert!(sent(&effects).contains(&(MessageType::Prop, 2)), "{effects:?}");

    // After this number of ticks the change is dropped, because its client has already got an
    // error.
    for (ticks, is_made) in [(69, true), (70, false)] {
        let mut follower = member(1, 7);
        step(&mut follower, event());
        for _ in 0..ticks {
            run(&mut follower, Event::Tick);
        }
        run(&mut follower, Event::Peer(append(1, 100, 2)));
        let applied = Event::Applied { index: 2, conf_changes: Vec::new(), snapshot: None };
        let effects = step(&mut follower, applied);
        let is_found = sent(&effects).contains(&(MessageType::Prop, 2));
        assert_eq!(is_found, is_made, "{ticks}: {effects:?}");
    }

    let mut follower = member(1, 7);
    step(&mut follower, event());
    let effects = step(&mut follower, Event::Stop);
    let is_rejected = |effect: &Effect| matches!(effect, Effect::Refused(ids, api::Error::Stopped) if ids == &[77]);
    assert!(effects.iter().any(is_rejected), "{effects:?}");
}

/// The report that everything up to `index` is applied and in the database's file.
fn snapshot_at(index: u64) -> Event {
    let conf_state = ConfState::from_voters(vec![1, 2, 3]);
    let metadata = SnapshotMetadata { conf_state, index, term: 2 };
    let snapshot = Some(Snapshot { metadata, ..Snapshot::default() });
    Event::Applied { index, conf_changes: Vec::new(), snapshot }
}

/// An append of one entry of 100 bytes after `index`.
fn large_append(index: u64, commit: u64) -> Event {
    let mut message = append(index, 2, commit);
    message.log_term = index.min(2);
    message.entries[0].data = vec![0; 100].into();
    Event::Peer(message)
}

fn assert_log_ends_at(replica: &Replica, last: u64) {
    let text = replica.describe();
    assert!(text.split(' ').any(|word| word.ends_with(&format!("..={last}"))), "{text}");
}

#[test]
fn a_follower_takes_no_entries_while_its_database_is_behind() {
    let mut follower = member(1, 7);
    for index in 1..20 {
        run(&mut follower, large_append(index, index + 1));
    }
    assert_log_ends_at(&follower, 4);
    let probe = Message { index: 4, log_term: 2, commit: 20, ..from(2, MessageType::App, 2) };
    let effects = step(&mut follower, Event::Peer(probe));
    assert!(
        effects.is_empty(),
        "an answer would make the leader send its whole window: {effects:?}"
    );
    run(&mut follower, snapshot_at(3));
    assert_log_ends_at(&follower, 6);
}

#[test]
fn a_follower_fetches_far_ahead_of_apply_only_if_the_quorum_may_need_it() {
    let vote = Message { index: 99, ..from(3, MessageType::Vote, 1) };
    let cases = [
        (40, Event::Tick, 5),
        (60, Event::Tick, 20),
        (0, Event::Gone(3), 20),
        (0, Event::Peer(vote), 20),
    ];
    for (idle_ticks, event, end) in cases {
        let mut follower = member_with(Options { log_bytes: Some(1000), ..options(1, 7) });
        let offer = |follower: &mut Replica, index, commit| {
            let effects = step(follower, large_append(index, commit));
            settle(follower, effects);
        };
        offer(&mut follower, 1, 99);
        step(&mut follower, Event::Applied { index: 2, conf_changes: Vec::new(), snapshot: None });
        for _ in 0..idle_ticks {
            offer(&mut follower, 1, 99);
            step(&mut follower, Event::Tick);
        }
        step(&mut follower, event);
        let commit = if idle_ticks == 0 { 100 } else { 99 };
        (2..20).for_each(|index| offer(&mut follower, index, commit));
        assert_log_ends_at(&follower, end);
    }
}

#[test]
fn a_follower_fetches_few_committed_entries_ahead_of_apply_unless_that_has_stalled() {
    let mut follower = member_with(Options { log_bytes: Some(1000), ..options(1, 7) });
    for index in 1..20 {
        run(&mut follower, large_append(index, 99));
    }
    assert_log_ends_at(&follower, 4);
    run(&mut follower, Event::Applied { index: 4, conf_changes: Vec::new(), snapshot: None });
    assert_log_ends_at(&follower, 7);
    for _ in 0..6 {
        tick_with_heartbeat(&mut follower);
    }
    assert_log_ends_at(&follower, 20);
}

#[test]
fn a_follower_fetches_all_entries_when_the_leader_commits_nothing_without_it() {
    let mut follower = member_with(Options { log_bytes: Some(4000), ..options(1, 7) });
    for index in 1..75 {
        run(&mut follower, large_append(index, 99));
    }
    for applied in 2..=52 {
        assert_log_ends_at(&follower, if applied < 52 { applied + 10 } else { 75 });
        let event = Event::Applied { index: applied, conf_changes: Vec::new(), snapshot: None };
        run(&mut follower, event);
        tick_with_heartbeat(&mut follower);
    }
}

#[test]
fn a_follower_takes_no_entries_while_its_log_is_behind() {
    for appends_per_flush in [1, 19] {
        let mut follower = member(1, 7);
        let mut writing = Vec::new();
        for index in 1..20 {
            follower.handle(large_append(index, 1), &mut writing);
            if index % appends_per_flush == 0 {
                follower.flush(&mut writing);
            }
        }
        assert_log_ends_at(&follower, 4);
    }
}

/// The leader can commit these entries only if the follower takes further ones.
#[test]
fn uncommitted_entries_do_not_stop_a_follower() {
    let mut follower = member(1, 7);
    for index in 1..20 {
        run(&mut follower, large_append(index, 1));
    }
    assert_log_ends_at(&follower, 20);
}

#[test]
fn a_leader_holds_proposals_in_order_while_its_database_is_behind() {
    let mut replica = leader(7);
    let data = |number: u8| Bytes::from(vec![number; 100]);
    let mut effects = Vec::new();
    for number in 1..=20 {
        let event = if number % 2 == 0 {
            Event::Propose(vec![Proposal::new(number.into(), data(number))])
        } else {
            let entries = vec![Entry { data: data(number), ..Entry::default() }];
            Event::Peer(Message { entries, ..from(2, MessageType::Prop, 0) })
        };
        effects.extend(step(&mut replica, event));
    }
    assert_log_ends_at(&replica, 5);
    let rejected = effects.iter().flat_map(|effect| match effect {
        Effect::Refused(ids, api::Error::TooManyRequests) => ids.clone(),
        _ => Vec::new(),
    });
    assert_eq!(rejected.collect::<Vec<_>>(), [8, 10, 12, 14, 16, 18, 20]);

    settle(&mut replica, effects);
    step(&mut replica, Event::Peer(Message { index: 5, ..from(2, MessageType::AppResp, 2) }));
    let written = persists(step(&mut replica, snapshot_at(5)));
    let written = written.iter().flat_map(|persist| &persist.entries);
    assert_eq!(written.map(|entry| entry.data[0]).collect::<Vec<_>>(), [4, 5, 6]);

    // Only the proposal of another member is left, and no client of this one waits for it.
    let effects = step(&mut replica, Event::Stop);
    assert!(!effects.iter().any(|effect| matches!(effect, Effect::Refused(..))), "{effects:?}");
}

#[test]
fn a_leader_holds_proposals_while_its_apply_is_overloaded_but_not_while_that_has_stalled() {
    let mut replica = leader(7);
    let commit = |replica: &mut Replica, index| {
        let effects =
            step(replica, Event::Peer(Message { index, ..from(2, MessageType::AppResp, 2) }));
        settle(replica, effects);
    };
    let run = |replica: &mut Replica, events: Vec<Event>| {
        for event in events {
            let effects = step(replica, event);
            settle(replica, effects);
        }
    };
    let propose = || Event::Propose(vec![Proposal::new(1, "x".into())]);
    let applied = |index| Event::Applied { index, conf_changes: Vec::new(), snapshot: None };
    commit(&mut replica, 2);
    run(&mut replica, vec![applied(2), propose()]);
    commit(&mut replica, 3);
    run(&mut replica, vec![Event::Tick, Event::Tick, propose(), Event::Tick, propose()]);
    assert_log_ends_at(&replica, 4);
    run(&mut replica, vec![applied(3)]);
    assert_log_ends_at(&replica, 5);

    commit(&mut replica, 5);
    run(
        &mut replica,
        vec![Event::Tick, Event::Tick, Event::Tick, propose(), Event::Tick, Event::Tick],
    );
    assert_log_ends_at(&replica, 5);
    run(&mut replica, vec![Event::Tick]);
    assert_log_ends_at(&replica, 6);
}

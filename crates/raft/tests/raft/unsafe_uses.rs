//! Calls that would break Raft's guarantees, or panic later, are harmless or fail at once. The
//! tests of `raft-node` try them in random orders.

use raft::ConfChangeTransition::{Auto, JointExplicit, JointImplicit};
use raft::ConfChangeType::{AddLearnerNode, AddNode, RemoveNode};
use raft::{
    BootstrapError, Bytes, ConfChange, ConfChangeError, ConfChangeType, ConfChangeV2, ConfState,
    Config, ConfigError, Entry, EntryType, Error, HardState, MemoryStorage, Message, MessageType,
    Peer, RawNode, Ready, Snapshot, SnapshotMetadata, StateType, Storage, StorageError,
};

use crate::{commit_change, persist};

type Node = RawNode<MemoryStorage>;

fn snapshot(index: u64, voters: &[u64]) -> Snapshot {
    let conf_state = ConfState::from_voters(voters.to_vec());
    let metadata = SnapshotMetadata { conf_state, index, term: index.min(1) };
    Snapshot { metadata, ..Snapshot::default() }
}

fn storage(index: u64, voters: &[u64]) -> MemoryStorage {
    let mut storage = MemoryStorage::new();
    storage.apply_snapshot(snapshot(index, voters)).expect("the first");
    storage
}

fn change(change_type: ConfChangeType, node_id: u64) -> ConfChangeV2 {
    ConfChange { change_type, node_id, ..ConfChange::default() }.to_v2()
}

fn change_entry(index: u64, change: &ConfChangeV2) -> Entry {
    let data = change.encode_to_vec().into();
    Entry { term: 1, index, entry_type: EntryType::ConfChangeV2, data }
}

/// Handles all work, except that it passes no change to `apply_conf_change`.
fn drain(node: &mut Node) -> Ready {
    let mut all = Ready::default();
    while node.has_ready() {
        let mut ready = node.ready();
        persist(node, &ready);
        all.messages.append(&mut ready.messages);
        all.read_states.append(&mut ready.read_states);
        node.advance(ready);
    }
    all
}

/// Returns a leader that is the only member, and that started from a snapshot at `index`.
fn leader(config: Config, index: u64) -> Node {
    let mut node = RawNode::new(config, storage(index, &[1])).expect("a valid config");
    node.campaign().expect("a voter");
    drain(&mut node);
    node
}

/// Returns a follower of member 2 that was given these changes, from index 2 on.
fn follower(changes: &[ConfChangeV2]) -> Node {
    let mut node = RawNode::new(Config::new(1), storage(1, &[1, 2, 3])).expect("a valid config");
    let entries = changes.iter().zip(2..).map(|(change, index)| change_entry(index, change));
    let entries = entries.collect();
    let append = Message { index: 1, log_term: 1, commit: 9, entries, ..from_2(MessageType::App) };
    node.step(append).expect("an append");
    drain(&mut node);
    node
}

fn from_2(msg_type: MessageType) -> Message {
    Message { msg_type, from: 2, to: 1, term: 1, ..Message::default() }
}

fn admits(leader: &mut Node, change: &ConfChangeV2) -> bool {
    leader.propose_conf_change_v2(change).expect("it leads");
    drain(leader);
    let last = leader.storage().last_index();
    leader.storage().entries(last, last + 1, 0).expect("stored")[0].entry_type.is_conf_change()
}

fn campaigns(node: &mut Node) -> bool {
    node.campaign().expect("no error");
    node.basic_status().soft_state.raft_state == StateType::Candidate
}

// ---- one change at a time ----

#[test]
fn a_leader_admits_a_change_only_when_the_last_one_was_applied_or_rejected() {
    for disable_conf_change_validation in [false, true] {
        for outcome in [change(AddNode, 2), ConfChange::default().to_v2()] {
            let mut node = leader(Config { disable_conf_change_validation, ..Config::new(1) }, 1);
            commit_change(&mut node, &change(AddNode, 2));
            assert!(!admits(&mut node, &change(AddNode, 3)));
            node.apply_conf_change(&outcome).expect("possible");
            assert!(admits(&mut node, &change(AddNode, 3)));
        }
    }
}

#[test]
fn without_validation_only_changes_of_learners_overlap() {
    let config = Config { disable_conf_change_validation: true, ..Config::new(1) };
    for (first, overlaps) in [(change(AddLearnerNode, 2), true), (change(AddNode, 2), false)] {
        let mut node = leader(config.clone(), 1);
        node.propose_conf_change_v2(&first).expect("it leads");
        assert_eq!(admits(&mut node, &change(AddNode, 3)), overlaps);
    }
    let mut node = leader(config, 1);
    let entries = [2, 3].map(|id| change_entry(0, &change(AddNode, id)));
    node.propose_entries(entries.into()).expect("it leads");
    assert_eq!(node.ready().entries[1].entry_type, EntryType::Normal);
}

#[test]
fn a_member_campaigns_at_most_one_change_behind_its_log() {
    let changes = [change(AddNode, 4), change(AddNode, 5)];
    let mut node = follower(&changes);
    assert!(!campaigns(&mut node));
    node.apply_conf_change(&changes[0]).expect("possible");
    assert!(campaigns(&mut node));
}

#[test]
fn a_change_that_is_not_committed_or_is_applied_twice_is_refused() {
    let mut node = follower(&[change(AddNode, 4)]);
    assert_eq!(node.apply_conf_change(&change(AddNode, 5)), Err(ConfChangeError::NotPending));
    node.apply_conf_change(&change(AddNode, 4)).expect("committed");
    assert_eq!(node.apply_conf_change(&change(AddNode, 4)), Err(ConfChangeError::NotPending));
}

#[test]
fn only_changes_that_the_configuration_includes_may_be_skipped() {
    let changes = [change(AddNode, 4), change(RemoveNode, 3)];
    let mut node = follower(&changes);
    assert_eq!(node.apply_conf_change(&changes[1]), Err(ConfChangeError::NotPending));

    let conf_state = node.apply_conf_change(&changes[0]).expect("possible");
    node.storage_mut().create_snapshot(2, Some(conf_state), Bytes::new()).expect("applied");
    let mut node = RawNode::new(Config::new(1), node.storage().clone()).expect("it restarts");
    drain(&mut node);
    assert_eq!(node.apply_conf_change(&changes[1]).expect("possible").voters, [1, 2, 4]);

    let mut node = RawNode::new(Config::new(1), MemoryStorage::new()).expect("a valid config");
    node.bootstrap(&[Peer { id: 1, ..Peer::default() }]).expect("it is empty");
    drain(&mut node);
    assert!(campaigns(&mut node));
    drain(&mut node);
    assert!(admits(&mut node, &changes[0]));
    assert_eq!(node.apply_conf_change(&changes[0]).expect("possible").voters, [1, 4]);
}

#[test]
fn a_joint_configuration_that_is_applied_late_is_left() {
    let mut node = leader(Config::new(1), 1);
    let joint = ConfChangeV2 { transition: JointImplicit, ..change(AddLearnerNode, 2) };
    commit_change(&mut node, &joint);
    node.apply_conf_change(&joint).expect("possible");
    drain(&mut node);
    let conf_state = node.apply_conf_change(&ConfChangeV2::default()).expect("it is committed");
    assert!(conf_state.voters_outgoing.is_empty());
}

#[test]
fn a_change_that_a_snapshot_has_overtaken_leaves_its_configuration_alone() {
    let changes = [change(AddNode, 4), change(RemoveNode, 3)];
    let mut node = follower(&changes);
    let snapshot = Some(Box::new(snapshot(9, &[1, 2, 3])));
    node.step(Message { snapshot, ..from_2(MessageType::Snap) }).expect("a snapshot");
    assert_eq!(node.apply_conf_change(&changes[0]).expect("possible").voters, [1, 2, 3, 4]);
    drain(&mut node);
    assert_eq!(node.apply_conf_change(&changes[1]), Err(ConfChangeError::Superseded));
    assert_eq!(node.status().config.to_string(), "voters=(1 2 3)");
}

#[test]
fn a_candidate_that_applies_its_own_removal_does_not_lead() {
    let mut node = follower(&[change(RemoveNode, 1)]);
    assert!(campaigns(&mut node));
    drain(&mut node);
    node.apply_conf_change(&change(RemoveNode, 1)).expect("possible");
    for from in [2, 3] {
        node.step(Message { from, term: 2, ..from_2(MessageType::VoteResp) }).expect("a vote");
    }
    assert_eq!(node.basic_status().soft_state.raft_state, StateType::Candidate);
}

#[test]
fn a_read_is_served_when_a_late_change_causes_the_first_commit_of_a_term() {
    let changes = [change(RemoveNode, 3), change(RemoveNode, 2)];
    let mut node = follower(&changes);
    node.apply_conf_change(&changes[0]).expect("possible");
    assert!(campaigns(&mut node));
    drain(&mut node);
    node.step(Message { term: 2, ..from_2(MessageType::VoteResp) }).expect("a vote");
    node.read_index("read".into());
    assert!(drain(&mut node).read_states.is_empty());
    node.apply_conf_change(&changes[1]).expect("possible");
    assert_eq!(drain(&mut node).read_states.len(), 1);
}

// ---- joint configurations ----

fn joint_leader() -> Node {
    let mut node = leader(Config::new(1), 1);
    let joint = ConfChangeV2 { transition: JointExplicit, ..change(AddLearnerNode, 2) };
    commit_change(&mut node, &joint);
    node.apply_conf_change(&joint).expect("possible");
    node
}

#[test]
fn an_empty_change_is_admitted_only_if_it_leaves_a_joint_configuration() {
    for transition in [Auto, JointImplicit, JointExplicit] {
        let empty = ConfChangeV2 { transition, ..ConfChangeV2::default() };
        assert_eq!(admits(&mut joint_leader(), &empty), transition == Auto);
        assert!(!admits(&mut leader(Config::new(1), 1), &empty));
    }
}

#[test]
fn the_status_shows_whether_a_joint_configuration_is_left_automatically() {
    for transition in [JointImplicit, JointExplicit] {
        let joint = ConfChangeV2 { transition, ..change(AddNode, 4) };
        let mut node = follower(std::slice::from_ref(&joint));
        node.apply_conf_change(&joint).expect("possible");
        assert_eq!(node.status().config.clone().auto_leave, transition == JointImplicit);
    }
}

#[test]
fn the_only_voter_of_a_joint_configuration_serves_reads_at_once() {
    let mut node = joint_leader();
    node.read_index("read".into());
    assert_eq!(drain(&mut node).read_states.len(), 1);
}

// ---- starts ----

#[test]
fn a_new_member_of_a_cluster_without_a_bootstrap_waits_for_a_snapshot() {
    let mut node = leader(Config::new(1), 0);
    commit_change(&mut node, &change(AddNode, 2));
    let conf_state = node.apply_conf_change(&change(AddNode, 2)).expect("possible");
    let mut joiner = RawNode::new(Config::new(2), MemoryStorage::new()).expect("a valid config");
    let mut exchange = |node: &mut Node| {
        let mut errors = Vec::new();
        for _ in 0..3 {
            node.tick();
            errors.extend(drain(node).messages.into_iter().filter_map(|m| joiner.step(m).err()));
            drain(&mut joiner).messages.into_iter().for_each(|m| node.step(m).expect("correct"));
        }
        drain(node);
        (errors.pop(), joiner.status().config.to_string())
    };
    assert_eq!(exchange(&mut node), (Some(Error::SnapshotRequired), "voters=()".to_owned()));
    node.storage_mut().create_snapshot(2, Some(conf_state), Bytes::new()).expect("applied");
    assert_eq!(exchange(&mut node), (None, "voters=(1 2)".to_owned()));
}

#[test]
fn a_restart_needs_the_configuration_at_the_applied_index() {
    let changes = [change(AddNode, 2), change(AddNode, 4)];
    let mut node = follower(&changes);
    for change in &changes {
        node.apply_conf_change(change).expect("possible");
    }
    let mut storage = node.storage().clone();
    let start = |applied, storage: &MemoryStorage| {
        RawNode::new(Config { applied, ..Config::new(1) }, storage.clone()).map(drop)
    };
    start(2, &storage).expect("the first change has no effect");
    let outdated = |result| matches!(result, Err(ConfigError::ConfStateOutdated { .. }));
    assert!(outdated(start(3, &storage)));
    storage.compact(3).expect("applied");
    assert!(outdated(start(0, &storage)));
    let conf_state = ConfState::from_voters(vec![1, 2, 3, 4]);
    storage.create_snapshot(3, Some(conf_state), Bytes::new()).expect("applied");
    start(3, &storage).expect("the snapshot has both changes");

    let mut storage = MemoryStorage::new();
    storage.append(&[Entry { term: 1, index: 1, ..Entry::default() }]);
    assert!(matches!(start(0, &storage), Err(ConfigError::ConfStateMissing)));
}

#[test]
fn a_restart_may_have_applied_more_than_the_stored_commit_index() {
    let mut storage = leader(Config::new(1), 1).storage().clone();
    storage.set_hard_state(HardState { term: 1, vote: 1, commit: 1 });
    let node = RawNode::new(Config { applied: 2, ..Config::new(1) }, storage).expect("it starts");
    assert_eq!(node.basic_status().hard_state.commit, 2);
}

#[test]
fn a_member_that_has_lost_the_commit_of_a_change_campaigns_only_after_it_is_sent_again() {
    let restart = |changes: &[ConfChangeV2]| {
        let mut storage = follower(changes).storage().clone();
        storage.set_hard_state(HardState { term: 1, vote: 0, commit: 1 });
        RawNode::new(Config::new(1), storage).expect("it starts")
    };
    let last = change(RemoveNode, 2);
    let joint = ConfChangeV2 { transition: JointExplicit, ..change(AddNode, 4) };
    for first in [change(AddNode, 4), change(RemoveNode, 3), change(AddLearnerNode, 3), joint] {
        assert!(campaigns(&mut restart(std::slice::from_ref(&first))));
        let mut node = restart(&[first.clone(), last.clone()]);
        assert!(!campaigns(&mut node), "{first:?}");
        node.step(Message { commit: 2, ..from_2(MessageType::Heartbeat) }).expect("a heartbeat");
        drain(&mut node);
        node.apply_conf_change(&first).expect("possible");
        assert!(campaigns(&mut node), "{first:?}");
    }
    for keeps_voters in [change(AddLearnerNode, 4), change(AddNode, 3)] {
        assert!(campaigns(&mut restart(&[keeps_voters, last.clone()])));
    }
}

#[test]
fn a_bootstrap_keeps_the_vote_and_hides_no_member() {
    let peers = [1, 2].map(|id| Peer { id, ..Peer::default() });
    let mut node = RawNode::new(Config::new(1), MemoryStorage::new()).expect("a valid config");
    node.step(Message { term: 5, ..from_2(MessageType::Vote) }).expect("a request");
    node.bootstrap(&peers).expect("it has no entries");
    assert_eq!(node.basic_status().hard_state, HardState { term: 5, vote: 2, commit: 2 });
    assert_eq!(node.bootstrap(&peers), Err(BootstrapError::NonemptyStorage));
    let mut node = RawNode::new(Config::new(1), storage(0, &[1, 3])).expect("a valid config");
    assert_eq!(node.bootstrap(&peers), Err(BootstrapError::NonemptyStorage));
}

// ---- snapshots and compactions ----

#[test]
fn an_asynchronous_snapshot_waits_until_the_entries_before_it_are_applied() {
    let start = |app_manages_recovery| {
        let config = Config { async_storage_writes: true, app_manages_recovery, ..Config::new(1) };
        let mut node = RawNode::new(config, follower(&[change(AddNode, 4)]).storage().clone())
            .expect("it restarts");
        let apply = node.ready().messages.pop().expect("an entry to apply");
        let snapshot = Some(Box::new(snapshot(9, &[1, 2, 3])));
        node.step(Message { snapshot, term: 2, ..from_2(MessageType::Snap) }).expect("a snapshot");
        let entries = vec![Entry { term: 2, index: 10, ..Entry::default() }];
        node.step(Message { term: 2, index: 9, log_term: 1, entries, ..from_2(MessageType::App) })
            .expect("an append");
        (node, apply)
    };
    assert!(start(true).0.ready().snapshot.is_some());

    // The member still responds to heartbeats, but writes and acknowledges nothing.
    let (mut node, apply) = start(false);
    node.step(Message { term: 2, ..from_2(MessageType::Heartbeat) }).expect("a heartbeat");
    assert!(node.has_ready());
    let sent: Vec<_> = node.ready().messages.iter().map(|m| m.msg_type).collect();
    assert_eq!(sent, [MessageType::HeartbeatResp]);
    assert!(!node.has_ready());

    apply.responses.into_iter().for_each(|m| node.step_local(m).expect("an acknowledgement"));
    assert!(node.has_ready());
    let append = node.ready().messages.pop().expect("a write");
    assert_eq!(append.snapshot.expect("the snapshot").metadata.index, 9);
    assert_eq!((append.term, append.commit, append.entries.len()), (2, 9, 1));
    let acknowledged = append.responses.iter().filter(|m| m.to == 2).map(|m| m.index);
    assert_eq!(acknowledged.collect::<Vec<_>>(), [9, 10]);
}

#[test]
fn a_member_refuses_a_snapshot_without_voters_or_that_drops_it() {
    let new = RawNode::new(Config::new(1), MemoryStorage::new()).expect("a valid config");
    for (mut node, voters) in [(new, &[][..]), (follower(&[]), &[2, 3])] {
        let snapshot = Some(Box::new(snapshot(9, voters)));
        node.step(Message { snapshot, ..from_2(MessageType::Snap) }).expect("a snapshot");
        assert_eq!(node.refused_snapshots(), 1);
    }
}

#[test]
fn a_leader_reports_a_follower_that_no_snapshot_can_help() {
    for first_snapshot in [0, 1] {
        let mut node = leader(Config::new(1), first_snapshot);
        commit_change(&mut node, &change(AddNode, 2));
        node.apply_conf_change(&change(AddNode, 2)).expect("possible");
        node.storage_mut().compact(first_snapshot + 2).expect("applied");
        node.step(from_2(MessageType::HeartbeatResp)).expect("a response");
        assert_eq!(node.members_needing_newer_snapshot(), [2]);
    }
}

#[test]
fn only_entries_that_the_application_was_given_can_be_compacted() {
    let mut node = leader(Config::new(1), 1);
    node.propose("x".into()).expect("it leads");
    let ready = node.ready();
    persist(&mut node, &ready);
    node.advance(ready);
    assert!(matches!(node.storage_mut().compact(3), Err(StorageError::NotApplied)));
    let snapshot = node.storage_mut().create_snapshot(3, None, Bytes::new());
    assert!(matches!(snapshot, Err(StorageError::NotApplied)));

    // An election may begin between the compaction and `advance`.
    let ready = node.ready();
    node.storage_mut().compact(3).expect("it is in this Ready");
    node.step(Message { term: 2, ..from_2(MessageType::Heartbeat) }).expect("a heartbeat");
    assert!(campaigns(&mut node));
    node.advance(ready);
}

#[test]
fn a_snapshot_after_a_change_needs_the_configuration() {
    let mut node = follower(&[change(AddNode, 4)]);
    node.apply_conf_change(&change(AddNode, 4)).expect("possible");
    let snapshot = node.storage_mut().create_snapshot(2, None, Bytes::new());
    assert!(matches!(snapshot, Err(StorageError::ConfStateMissing)));
}

/// Tries a snapshot on a copy of the member's storage.
fn try_snapshot(node: &Node, index: u64, voters: &[u64]) -> Result<(), StorageError> {
    let conf_state = Some(ConfState::from_voters(voters.to_vec()));
    node.storage().clone().create_snapshot(index, conf_state, Bytes::new()).map(drop)
}

#[test]
fn a_change_is_compacted_only_after_it_was_applied_or_rejected() {
    let rejection = ConfChange::default().to_v2();
    for (outcome, voters) in [(change(AddNode, 4), &[1, 2, 3, 4][..]), (rejection, &[1, 2, 3])] {
        let mut node = follower(&[change(AddNode, 4), change(AddNode, 5)]);
        assert!(matches!(try_snapshot(&node, 2, voters), Err(StorageError::NotApplied)));
        assert!(matches!(node.storage_mut().compact(2), Err(StorageError::NotApplied)));
        node.apply_conf_change(&outcome).expect("possible");
        try_snapshot(&node, 2, voters).expect("applied");
        assert!(matches!(node.storage_mut().compact(3), Err(StorageError::NotApplied)));
        node.storage_mut().compact(2).expect("applied");
    }

    let impossible = ConfChangeV2::default();
    let mut node = follower(std::slice::from_ref(&impossible));
    node.apply_conf_change(&impossible).expect_err("the configuration is not joint");
    try_snapshot(&node, 2, &[1, 2, 3]).expect("the change has no effect");
}

#[test]
fn a_snapshot_needs_the_configuration_at_its_index() {
    let changes = [change(AddNode, 4), change(RemoveNode, 3)];
    let mut node = follower(&changes);
    let is_refused = |result| matches!(result, Err(StorageError::ConfStateMismatch));
    node.apply_conf_change(&changes[0]).expect("possible");
    // The leader's snapshot overtakes the second change, but is not stored yet.
    let snapshot = Some(Box::new(snapshot(9, &[1, 2])));
    node.step(Message { snapshot, ..from_2(MessageType::Snap) }).expect("a snapshot");
    assert!(matches!(try_snapshot(&node, 3, &[1, 2, 3, 4]), Err(StorageError::NotApplied)));
    node.apply_conf_change(&changes[1]).expect("possible");
    node.storage_mut().compact(2).expect("applied");
    let configs = [&[][..], &[1, 2, 3], &[4, 3, 2, 1], &[1, 2, 4], &[1, 2]];
    let refused = |node: &Node, index| configs.map(|c| is_refused(try_snapshot(node, index, c)));
    assert_eq!(refused(&node, 2), [true, true, false, true, true]);
    assert_eq!(refused(&node, 3), [true, true, true, false, true]);

    let entries = vec![Entry { term: 1, index: 10, ..Entry::default() }];
    node.step(Message { index: 9, log_term: 1, commit: 10, entries, ..from_2(MessageType::App) })
        .expect("an append");
    drain(&mut node);
    assert_eq!(refused(&node, 10), [true, true, true, true, false]);

    let mut unused = storage(1, &[1]);
    unused.append(&[Entry { term: 1, index: 2, ..Entry::default() }]);
    let result = unused.create_snapshot(2, Some(ConfState::default()), Bytes::new());
    assert!(is_refused(result.map(drop)));
}

//! Invalid input is rejected with an error, or with a panic if only the application itself can be
//! at fault. Each message says what is wrong.

use std::cell::Cell;
use std::fmt::Debug;
use std::panic::{AssertUnwindSafe, catch_unwind};

use bytes::Bytes;
use raft::confchange::Changer;
use raft::tracker::ProgressTracker;
use raft::{
    ConfChange, ConfChangeError, ConfChangeSingle, ConfChangeTransition, ConfChangeType,
    ConfChangeV2, ConfState, Config, Entry, EntryType, Error, HardState, LOCAL_APPEND_THREAD,
    MemoryStorage, Message, MessageType, Peer, RawNode, ReadOnlyOption, Ready, Snapshot,
    SnapshotMetadata, Storage, StorageError,
};

use crate::commit_change;

type Node = RawNode<MemoryStorage>;

// ---- helpers ----

/// Returns the message of the panic that `f` must cause.
fn panic_message(f: impl FnOnce()) -> String {
    let payload = catch_unwind(AssertUnwindSafe(f)).expect_err("an assertion should have failed");
    match payload.downcast::<String>() {
        Ok(text) => *text,
        Err(payload) => (*payload.downcast::<&str>().expect("a text")).to_owned(),
    }
}

fn error_text<T: Debug>(result: Result<T, impl std::error::Error>) -> String {
    result.expect_err("an error").to_string()
}

fn snapshot_of(voters: &[u64], index: u64, term: u64) -> Snapshot {
    let conf_state = ConfState::from_voters(voters.to_vec());
    Snapshot { data: Bytes::new(), metadata: SnapshotMetadata { conf_state, index, term } }
}

fn storage_of(voters: &[u64]) -> MemoryStorage {
    let mut storage = MemoryStorage::new();
    storage.apply_snapshot(snapshot_of(voters, 1, 1)).expect("the first");
    storage.set_hard_state(HardState { term: 1, vote: 0, commit: 1 });
    storage
}

fn node_with(config: Config, voters: &[u64]) -> Node {
    RawNode::new(config, storage_of(voters)).expect("a valid config")
}

fn handle(node: &mut Node) -> Vec<Entry> {
    let mut committed = Vec::new();
    while node.has_ready() {
        let mut ready = node.ready();
        crate::persist(node, &ready);
        committed.append(&mut ready.committed_entries);
        node.advance(ready);
    }
    committed
}

/// Returns a leader that is the only member.
fn leader_with(config: Config) -> Node {
    let mut node = node_with(config, &[1]);
    node.campaign().expect("a voter");
    handle(&mut node);
    assert!(node.status().is_leader(), "a lone voter elects itself");
    node
}

/// Returns the leader of a cluster of two members at term 2.
fn leader_of_two() -> Node {
    let mut node = node_with(Config::new(1), &[1, 2]);
    node.campaign().expect("a voter");
    handle(&mut node);
    let vote = from_2(MessageType::VoteResp);
    node.step(vote).expect("a vote");
    handle(&mut node);
    assert!(node.status().is_leader(), "both have voted for it");
    node
}

fn from_2(msg_type: MessageType) -> Message {
    Message { msg_type, from: 2, to: 1, term: 2, ..Message::default() }
}

fn entry(term: u64, index: u64) -> Entry {
    Entry { term, index, ..Entry::default() }
}

// ---- Config ----

#[test]
fn a_config_that_contradicts_itself_is_rejected() {
    let good = || Config::new(1);
    let lease = ReadOnlyOption::LeaseBased;
    let cases = [
        (Config { id: 0, ..good() }, "cannot use none as id"),
        (Config { id: u64::MAX, ..good() }, "cannot use local target as id"),
        (Config { id: u64::MAX - 1, ..good() }, "cannot use local target as id"),
        (Config { heartbeat_tick: 0, ..good() }, "heartbeat tick must be greater than 0"),
        (
            Config { election_tick: 1, ..good() },
            "election tick must be greater than heartbeat tick",
        ),
        (Config { election_tick: u32::MAX, ..good() }, "election tick is too large"),
        (Config { max_inflight_msgs: 0, ..good() }, "max inflight messages must be greater than 0"),
        (
            Config { max_size_per_msg: 10, max_inflight_bytes: 9, ..good() },
            "max inflight bytes must be >= max message size",
        ),
        (
            Config { read_only_option: lease, ..good() },
            "CheckQuorum must be enabled when ReadOnlyOption is ReadOnlyLeaseBased",
        ),
    ];
    good().validate().expect("the defaults are valid");
    for (config, text) in cases {
        assert_eq!(error_text(config.validate()), text);
        assert_eq!(error_text(RawNode::new(config, MemoryStorage::new())), text);
    }
}

#[test]
fn a_config_that_contradicts_the_storage_is_rejected() {
    let applied = |applied| RawNode::new(Config { applied, ..Config::new(1) }, storage_of(&[1]));
    applied(1).expect("the snapshot is applied");
    assert_eq!(error_text(applied(2)), "1 applied 2 is out of range [1, 1]");
}

#[test]
fn a_cluster_is_bootstrapped_once_and_by_members() {
    let mut node = RawNode::new(Config::new(1), MemoryStorage::new()).expect("valid");
    let before = node.status().to_string();
    let peer = |id| Peer { id, ..Peer::default() };
    assert_eq!(error_text(node.bootstrap(&[])), "must provide at least one peer to Bootstrap");
    assert_eq!(error_text(node.bootstrap(&[peer(1), peer(0)])), "0 is not a valid member id");
    let local = peer(LOCAL_APPEND_THREAD);
    assert_eq!(error_text(node.bootstrap(&[local])), "ffffffffffffffff is not a valid member id");
    assert_eq!(node.status().to_string(), before);
    assert!(!node.has_ready());
    let mut node = node_with(Config::new(1), &[1]);
    assert_eq!(error_text(node.bootstrap(&[peer(1)])), "can't bootstrap a nonempty Storage");
}

// ---- Storage ----

/// A storage that returns a wrong result for one kind of query.
struct FaultyStorage {
    inner: MemoryStorage,
    fault: Cell<Fault>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Fault {
    None,
    InitialState,
    Bounds,
    Term,
    NoEntries,
    OtherEntries,
    TooManyEntries,
    Unavailable,
    EmptySnapshot,
    NoSnapshot,
    /// All entries are compacted by the time they are requested, which may happen at any time.
    Compacted,
}

fn broken() -> StorageError {
    StorageError::Other("the disk is on fire".into())
}

impl Storage for FaultyStorage {
    fn initial_state(&self) -> Result<(HardState, ConfState), StorageError> {
        if self.fault.get() == Fault::InitialState {
            return Err(broken());
        }
        self.inner.initial_state()
    }

    fn entries(&self, lo: u64, hi: u64, max_size: u64) -> Result<Vec<Entry>, StorageError> {
        match self.fault.get() {
            Fault::NoEntries => Ok(Vec::new()),
            Fault::OtherEntries => self.inner.entries(lo + 1, hi, max_size),
            Fault::TooManyEntries => {
                let mut entries = self.inner.entries(lo, hi, max_size)?;
                entries.extend(entries.last().cloned());
                Ok(entries)
            }
            Fault::Unavailable => Err(StorageError::Unavailable),
            Fault::Compacted | Fault::EmptySnapshot | Fault::NoSnapshot => {
                Err(StorageError::Compacted)
            }
            _ => self.inner.entries(lo, hi, max_size),
        }
    }

    fn term(&self, index: u64) -> Result<u64, StorageError> {
        if self.fault.get() == Fault::Term { Err(broken()) } else { self.inner.term(index) }
    }

    fn first_index(&self) -> u64 {
        let past_the_end = 2 * u64::from(self.fault.get() == Fault::Bounds);
        self.inner.first_index() + past_the_end
    }

    fn last_index(&self) -> u64 {
        self.inner.last_index()
    }

    fn snapshot(&self) -> Result<Snapshot, StorageError> {
        match self.fault.get() {
            Fault::EmptySnapshot => Ok(Snapshot::default()),
            Fault::NoSnapshot => Err(StorageError::SnapshotTemporarilyUnavailable),
            _ => self.inner.snapshot(),
        }
    }
}

fn faulty_storage(fault: Fault) -> FaultyStorage {
    FaultyStorage { inner: storage_of(&[1, 2]), fault: Cell::new(fault) }
}

#[test]
fn a_storage_without_its_state_starts_no_member() {
    let start = |storage| RawNode::new(Config::new(1), storage).map(|_| ());
    assert_eq!(error_text(start(faulty_storage(Fault::InitialState))), "the disk is on fire");
    assert_eq!(
        panic_message(|| drop(start(faulty_storage(Fault::Bounds)))),
        "storage holds an impossible log [first: 4, last: 1]"
    );

    let start = |hard_state, conf_state| {
        let mut storage = MemoryStorage::new();
        let metadata = SnapshotMetadata { conf_state, index: 5, term: 1 };
        storage.apply_snapshot(Snapshot { metadata, ..Snapshot::default() }).expect("the first");
        storage.set_hard_state(hard_state);
        error_text(RawNode::new(Config::new(1), storage).map(|_| ()))
    };
    let commit = HardState { term: 1, vote: 0, commit: 6 };
    let voters = ConfState::from_voters;
    assert_eq!(start(commit, voters(vec![1])), "1 state.commit 6 is out of range [5, 5]");
    let outgoing = ConfState { voters_outgoing: vec![1], ..ConfState::default() };
    assert_eq!(
        start(HardState::default(), outgoing),
        "unable to restore config: removed all voters"
    );
    let twice = ConfState { learners: vec![2], ..voters(vec![1, 2]) };
    let not_joint = ConfState { auto_leave: Some(true), ..voters(vec![1]) };
    for conf_state in [twice, not_joint, voters(vec![1, 1])] {
        let text = start(HardState::default(), conf_state);
        assert!(text.starts_with("stored config contradicts itself: ConfState {"), "{text}");
    }
}

/// Returns a leader whose follower needs stored entries, right after the storage has become faulty.
fn leader_with_fault(fault: Fault) -> RawNode<FaultyStorage> {
    let mut node = RawNode::new(Config::new(1), faulty_storage(Fault::None)).expect("valid");
    let handle = |node: &mut RawNode<FaultyStorage>| {
        while node.has_ready() {
            let ready = node.ready();
            node.storage_mut().inner.append(&ready.entries);
            node.advance(ready);
        }
    };
    node.campaign().expect("a voter");
    handle(&mut node);
    node.step(from_2(MessageType::VoteResp)).expect("a vote");
    for _ in 0..3 {
        node.propose("x".into()).expect("it leads");
    }
    handle(&mut node);
    node.storage_mut().fault.set(fault);
    let response = Message { index: 1, ..from_2(MessageType::AppResp) };
    node.step(response).expect("correct");
    node
}

#[test]
fn a_storage_that_returns_what_it_must_not_is_an_assertion() {
    let cases = [
        (Fault::NoEntries, "storage returned the wrong entries for [2, 6)"),
        (Fault::OtherEntries, "storage returned the wrong entries for [2, 6)"),
        (Fault::TooManyEntries, "storage returned the wrong entries for [2, 6)"),
        (
            Fault::Unavailable,
            "entries[2:6) is unavailable from storage: requested entry at index is unavailable",
        ),
        (Fault::Term, "storage failed to return the term at 1: the disk is on fire"),
    ];
    for (fault, text) in cases {
        assert_eq!(panic_message(|| drop(leader_with_fault(fault))), text);
    }
}

#[test]
fn compacted_entries_are_replaced_by_a_snapshot() {
    let sends_snapshot = |mut node: RawNode<FaultyStorage>| {
        node.ready().messages.iter().any(|m| m.msg_type == MessageType::Snap)
    };
    assert!(sends_snapshot(leader_with_fault(Fault::Compacted)));
    assert!(!sends_snapshot(leader_with_fault(Fault::None)));

    // A snapshot that is not ready yet is requested again later.
    assert!(!sends_snapshot(leader_with_fault(Fault::NoSnapshot)));
    assert!(!sends_snapshot(leader_with_fault(Fault::EmptySnapshot)));
}

#[test]
fn memory_storage_names_what_is_not_there() {
    let mut storage = storage_of(&[1]);
    storage.append(&[entry(1, 2), entry(1, 3), entry(2, 4)]);
    storage.compact(2).expect("in the log");
    let compacted = "requested index is unavailable due to compaction";
    let unavailable = "requested entry at index is unavailable";
    let out_of_date = "requested index is older than the existing snapshot";
    assert_eq!(error_text(storage.entries(2, 4, u64::MAX)), compacted);
    assert_eq!(error_text(storage.entries(3, 6, u64::MAX)), unavailable);
    assert_eq!(error_text(storage.entries(4, 3, u64::MAX)), unavailable);
    assert_eq!(error_text(storage.term(1)), compacted);
    assert_eq!(error_text(storage.term(5)), unavailable);
    assert_eq!(error_text(storage.compact(2)), compacted);
    assert_eq!(error_text(storage.apply_snapshot(snapshot_of(&[1], 1, 1))), out_of_date);
    assert_eq!(error_text(storage.create_snapshot(1, None, Bytes::new())), out_of_date);
    assert_eq!(error_text(storage.compact(5)), unavailable);
    assert_eq!(error_text(storage.create_snapshot(5, None, Bytes::new())), unavailable);
    assert_eq!(
        panic_message(|| storage.append(&[entry(2, 6)])),
        "missing log entry [last: 4, append at: 6]"
    );
    storage.append(&[entry(1, 1), entry(1, 2)]);
    assert_eq!(storage.last_index(), 4, "what is compacted already changes nothing");
}

// ---- proposals ----

#[test]
fn a_proposal_without_a_leader_is_dropped_however_long() {
    let mut node = node_with(Config::new(1), &[1, 2]);
    for _ in 0..100 {
        assert_eq!(node.propose("x".into()), Err(Error::ProposalDropped));
        assert_eq!(node.propose_conf_change(&ConfChange::default()), Err(Error::ProposalDropped));
        assert_eq!(
            node.propose_conf_change_v2(&ConfChangeV2::default()),
            Err(Error::ProposalDropped)
        );
        node.tick();
        handle(&mut node);
    }
    assert_eq!(node.storage().last_index(), 1);
    assert_eq!(Error::ProposalDropped.to_string(), "raft proposal dropped");
}

#[test]
fn a_proposal_over_the_limits_is_dropped_until_there_is_space() {
    let mut node = leader_with(Config { max_uncommitted_entries_size: 10, ..Config::new(1) });
    node.propose(vec![0; 100].into()).expect("the first may be of any size");
    assert_eq!(node.propose("x".into()), Err(Error::ProposalDropped));
    node.propose(Bytes::new()).expect("an empty one costs nothing");
    handle(&mut node);
    node.propose("x".into()).expect("there is room again");
}

#[test]
fn a_proposal_is_dropped_while_leadership_moves_and_by_the_removed() {
    let mut node = leader_of_two();
    node.transfer_leader(2);
    assert_eq!(node.propose("x".into()), Err(Error::ProposalDropped));

    let mut node = leader_of_two();
    let remove =
        ConfChange { change_type: ConfChangeType::RemoveNode, node_id: 1, ..ConfChange::default() };
    commit_change(&mut node, &remove.to_v2());
    node.apply_conf_change(&remove.to_v2()).expect("possible");
    assert_eq!(node.propose("x".into()), Err(Error::ProposalDropped));
}

#[test]
fn a_follower_that_must_not_forward_drops() {
    let config = Config { disable_proposal_forwarding: true, ..Config::new(1) };
    let mut node = node_with(config, &[1, 2]);
    node.step(from_2(MessageType::Heartbeat)).expect("a leader's");
    assert_eq!(node.propose("x".into()), Err(Error::ProposalDropped));
}

#[test]
fn malformed_proposals_are_rejected() {
    let mut node = leader_with(Config::new(1));
    let rejected = |reason: &str| format!("raft: invalid MsgProp from 1: {reason}");
    assert_eq!(error_text(node.propose_entries(Vec::new())), rejected("no entries"));
    let data = Bytes::from_static(b"\xff");
    let broken = Entry { entry_type: EntryType::ConfChange, data, ..Entry::default() };
    let data = Bytes::from_static(&[8, 7]);
    let unknown_transition =
        Entry { entry_type: EntryType::ConfChangeV2, data, ..Entry::default() };
    for entry in [broken, unknown_transition] {
        assert_eq!(
            error_text(node.propose_entries(vec![entry])),
            rejected("malformed configuration change")
        );
    }
    assert!(!node.has_ready());
}

// ---- configuration ----

#[test]
fn a_change_while_another_is_pending_becomes_an_empty_entry() {
    let mut node = leader_with(Config::new(1));
    let learner = |node_id| ConfChange {
        change_type: ConfChangeType::AddLearnerNode,
        node_id,
        ..ConfChange::default()
    };
    node.propose_conf_change(&learner(2)).expect("it leads");
    node.propose_conf_change(&learner(3)).expect("no error says so");
    let committed = handle(&mut node);
    let types: Vec<_> = committed.iter().map(|entry| entry.entry_type).collect();
    assert_eq!(types, [EntryType::ConfChange, EntryType::Normal]);
    assert!(committed[1].data.is_empty());
    // a change that leaves a joint configuration also becomes an empty entry if there is no joint
    // configuration
    node.propose_conf_change_v2(&ConfChangeV2::default()).expect("no error says so");
    assert_eq!(handle(&mut node)[0].entry_type, EntryType::Normal);
}

#[test]
fn impossible_changes_are_rejected_and_change_nothing() {
    let single = |change_type, node_id| ConfChangeSingle { change_type, node_id };
    let change = |changes: &[ConfChangeSingle]| ConfChangeV2 {
        changes: changes.to_vec(),
        ..ConfChangeV2::default()
    };
    let joint = |changes: &[ConfChangeSingle]| ConfChangeV2 {
        transition: ConfChangeTransition::JointExplicit,
        ..change(changes)
    };
    let add = single(ConfChangeType::AddNode, 2);
    let remove = single(ConfChangeType::RemoveNode, 1);
    let reserved = single(ConfChangeType::AddLearnerNode, LOCAL_APPEND_THREAD);
    let apply = |node: &mut Node, change: ConfChangeV2| {
        commit_change(node, &change);
        node.apply_conf_change(&change)
    };

    let mut node = leader_with(Config { disable_conf_change_validation: true, ..Config::new(1) });
    let before = node.status().config.to_string();
    assert_eq!(apply(&mut node, change(&[remove])), Err(ConfChangeError::RemovedAllVoters));
    assert_eq!(apply(&mut node, change(&[])), Err(ConfChangeError::NotJoint));
    assert_eq!(apply(&mut node, joint(&[remove])), Err(ConfChangeError::RemovedAllVoters));
    assert_eq!(apply(&mut node, change(&[reserved])), Err(ConfChangeError::ReservedId(u64::MAX)));
    assert_eq!(node.status().config.to_string(), before);

    apply(&mut node, joint(&[add])).expect("possible");
    let before = node.status().config.to_string();
    assert_eq!(apply(&mut node, joint(&[add])), Err(ConfChangeError::AlreadyJoint));
    assert_eq!(apply(&mut node, change(&[add])), Err(ConfChangeError::SimpleInJoint));
    assert_eq!(node.status().config.to_string(), before);

    let changer = Changer { tracker: &ProgressTracker::new(1, 0), last_index: 0 };
    assert_eq!(changer.change(&joint(&[add])).err(), Some(ConfChangeError::ZeroVoterJoint));
    let mut node = leader_with(Config { disable_conf_change_validation: true, ..Config::new(1) });
    let learner = single(ConfChangeType::AddLearnerNode, 2);
    apply(&mut node, change(&[learner])).expect("a learner is no voter");
    assert_eq!(apply(&mut node, change(&[])), Err(ConfChangeError::NotJoint));
}

// ---- messages ----

#[test]
fn local_messages_from_a_peer_are_rejected() {
    let mut node = leader_of_two();
    let names = [
        "MsgHup",
        "MsgBeat",
        "MsgUnreachable",
        "MsgSnapStatus",
        "MsgCheckQuorum",
        "MsgStorageAppend",
        "MsgStorageAppendResp",
        "MsgStorageApply",
        "MsgStorageApplyResp",
    ];
    for name in names {
        let msg_type = MessageType::from_name(name).expect("a name");
        assert_eq!(node.step(from_2(msg_type)), Err(Error::StepLocalMsg), "{name}");
    }
    let thread = Message { from: LOCAL_APPEND_THREAD, ..from_2(MessageType::App) };
    assert_eq!(node.step(thread), Err(Error::StepLocalMsg));
    assert_eq!(Error::StepLocalMsg.to_string(), "raft: cannot step raft local message");
}

#[test]
fn responses_of_unknown_peers_are_rejected() {
    let mut node = leader_of_two();
    for name in
        ["MsgAppResp", "MsgVoteResp", "MsgHeartbeatResp", "MsgReadIndexResp", "MsgPreVoteResp"]
    {
        let msg_type = MessageType::from_name(name).expect("a name");
        let m = Message { from: 9, term: 9, ..from_2(msg_type) };
        assert_eq!(node.step(m), Err(Error::StepPeerNotFound), "{name}");
    }
    assert_eq!(Error::StepPeerNotFound.to_string(), "raft: cannot step as peer not found");
    assert_eq!(node.basic_status().hard_state.term, 2, "their term was not taken");
    // a request may come from a member that this one does not know yet
    node.step(Message { from: 9, term: 9, ..from_2(MessageType::Vote) }).expect("correct");
}

#[test]
fn messages_of_no_correct_peer_are_rejected_and_change_nothing() {
    use MessageType::{App, AppResp, Heartbeat, HeartbeatResp, ReadIndex, Snap, Vote};
    let appends = |index, log_term, entries: &[Entry]| Message {
        index,
        log_term,
        entries: entries.to_vec(),
        ..from_2(App)
    };
    let snapshot = |index, term| Message {
        snapshot: Some(Box::new(snapshot_of(&[1, 2], index, term))),
        ..from_2(Snap)
    };
    let max = u64::MAX;
    let cases = [
        (Message { term: max, ..from_2(App) }, "MsgApp from 2: its term cannot be incremented"),
        (Message { term: max, ..from_2(Vote) }, "MsgVote from 2: its term cannot be incremented"),
        (Message { term: 0, ..from_2(App) }, "MsgApp from 2: no term"),
        (Message { from: 0, ..from_2(App) }, "MsgApp from 0: not from a peer"),
        (Message { from: 1, ..from_2(Heartbeat) }, "MsgHeartbeat from 1: not from a peer"),
        (appends(1, 1, &[entry(2, 3)]), "MsgApp from 2: gap in entries"),
        (appends(1, 1, &[entry(2, 2), entry(2, 4)]), "MsgApp from 2: gap in entries"),
        (appends(1, 1, &[entry(2, 2), entry(2, 2)]), "MsgApp from 2: gap in entries"),
        (appends(1, 1, &[entry(2, 2), entry(1, 3)]), "MsgApp from 2: terms of entries decrease"),
        (appends(1, 0, &[entry(0, 2)]), "MsgApp from 2: terms of entries decrease"),
        (appends(1, 1, &[entry(3, 2)]), "MsgApp from 2: entry of a later term"),
        (appends(max, 1, &[]), "MsgApp from 2: index out of range"),
        (appends(max - 1, 1, &[entry(1, max)]), "MsgApp from 2: index out of range"),
        (appends(max, 1, &[entry(1, 0)]), "MsgApp from 2: index out of range"),
        (snapshot(max, 1), "MsgSnap from 2: index out of range"),
        (snapshot(9, 3), "MsgSnap from 2: snapshot of a later term"),
        (
            Message { entries: Vec::new(), ..from_2(ReadIndex) },
            "MsgReadIndex from 2: expected exactly one read request",
        ),
    ];
    let mut node = node_with(Config::new(1), &[1, 2]);
    let before = node.status().to_string();
    for (m, text) in cases {
        assert_eq!(error_text(node.step(m)), format!("raft: invalid {text}"));
        assert_eq!(node.status().to_string(), before);
    }

    let mut node = leader_of_two();
    let before = node.status().to_string();
    let cases = [
        (
            Message { index: 9, ..from_2(AppResp) },
            "MsgAppResp from 2: acknowledges entries beyond the log",
        ),
        (
            Message { index: max, ..from_2(AppResp) },
            "MsgAppResp from 2: acknowledges entries beyond the log",
        ),
        (
            Message { context: vec![1; 8].into(), ..from_2(HeartbeatResp) },
            "MsgHeartbeatResp from 2: echoes a read that was not asked for",
        ),
        (
            Message { context: vec![0].into(), ..from_2(HeartbeatResp) },
            "MsgHeartbeatResp from 2: echoes a read that was not asked for",
        ),
    ];
    for (m, text) in cases {
        assert_eq!(error_text(node.step(m)), format!("raft: invalid {text}"));
        assert_eq!(node.status().to_string(), before);
    }
}

#[test]
fn a_configuration_in_a_snapshot_must_make_sense() {
    let with = |conf_state| {
        let metadata = SnapshotMetadata { conf_state, index: 9, term: 2 };
        let snapshot = Snapshot { metadata, ..Snapshot::default() };
        let mut node = node_with(Config::new(1), &[1, 2]);
        let result =
            node.step(Message { snapshot: Some(Box::new(snapshot)), ..from_2(MessageType::Snap) });
        assert_eq!(node.storage().last_index(), 1);
        error_text(result)
    };
    let impossible = ConfState { learners: vec![1], ..ConfState::default() };
    assert_eq!(with(impossible), "raft: invalid MsgSnap from 2: impossible configuration");
    let twice = ConfState { learners: vec![1], ..ConfState::from_voters(vec![1, 2]) };
    assert_eq!(with(twice), "raft: invalid MsgSnap from 2: configuration contradicts itself");
}

#[test]
fn a_member_that_has_lost_its_log_gets_an_error() {
    let mut node = node_with(Config::new(1), &[1, 2]);
    let heartbeat = Message { commit: 7, ..from_2(MessageType::Heartbeat) };
    assert_eq!(
        error_text(node.step(heartbeat)),
        "tocommit(7) is out of range [lastIndex(1)]. Was the raft log corrupted, truncated, or lost?"
    );
    // an append commits no further than its own last entry
    let append = Message { index: 1, log_term: 1, commit: u64::MAX, ..from_2(MessageType::App) };
    node.step(append).expect("correct");
    assert_eq!(node.basic_status().hard_state.commit, 1);
}

#[test]
fn there_is_no_election_after_the_maximum_term() {
    let mut node = node_with(Config::new(1), &[1]);
    let m = Message { term: u64::MAX - 1, ..from_2(MessageType::Heartbeat) };
    node.step(m).expect("the highest term there may be");
    node.campaign().expect("no error");
    assert_eq!(node.basic_status().hard_state.term, u64::MAX - 1);
}

// ---- Ready and Advance ----

#[test]
fn advance_needs_the_writes_of_its_ready() {
    let append = |term, index| {
        let entries = (2..=index).map(|index| Entry { term, index, ..Entry::default() }).collect();
        Message { term, index: 1, log_term: 1, entries, ..from_2(MessageType::App) }
    };
    let conf_state = ConfState::from_voters(vec![1, 2]);
    let metadata = SnapshotMetadata { conf_state, index: 9, term: 2 };
    let snapshot = Some(Box::new(Snapshot { metadata, ..Snapshot::default() }));
    let vote = Message { term: 3, index: 9, log_term: 2, ..from_2(MessageType::Vote) };
    let cases = [
        (Message { term: 2, snapshot, ..from_2(MessageType::Snap) }, "snapshot is"),
        (append(2, 4), "entries are"),
        // These replace stored entries.
        (append(3, 3), "entries are"),
        (append(3, 2), "entries are"),
        (vote, "hard state is"),
        (Message { term: 3, ..from_2(MessageType::Heartbeat) }, "hard state is"),
    ];
    for (message, missing) in cases {
        let mut node = node_with(Config::new(1), &[1, 2]);
        node.step(append(2, 3)).expect("an append");
        handle(&mut node);
        node.step(message).expect("a correct message");
        let ready = node.ready();
        let text = panic_message(|| node.advance(ready.clone()));
        assert_eq!(text, format!("Advance before the {missing} stored"));
        crate::persist(&mut node, &ready);
        node.advance(ready);
    }
}

#[test]
fn advance_needs_neither_the_commit_index_nor_compacted_entries() {
    let mut node = node_with(Config::new(1), &[1, 2]);
    node.step(Message { term: 2, ..from_2(MessageType::Heartbeat) }).expect("a heartbeat");
    handle(&mut node);
    let entries = vec![Entry { term: 2, index: 2, ..Entry::default() }];
    let append = Message { term: 2, index: 1, log_term: 1, entries, ..from_2(MessageType::App) };
    node.step(Message { commit: 2, ..append }).expect("an append");
    let ready = node.ready();
    node.storage_mut().append(&ready.entries);
    node.storage_mut().compact(2).expect("it is in this Ready");
    node.advance(ready);
}

#[test]
fn ready_and_advance_must_alternate() {
    let mut node = leader_with(Config::new(1));
    assert_eq!(panic_message(|| node.advance(Ready::default())), "Advance without a Ready");
    let mut node = leader_with(Config::new(1));
    node.propose("x".into()).expect("it leads");
    let ready = node.ready();
    let text = "two accepted Ready structs without call to Advance";
    assert_eq!(panic_message(|| drop(node.ready())), text);
    crate::persist(&mut node, &ready);
    node.advance(ready);
    let config = Config { async_storage_writes: true, ..Config::new(1) };
    let mut node = node_with(config, &[1]);
    assert_eq!(
        panic_message(|| node.advance(Ready::default())),
        "Advance must not be called when using AsyncStorageWrites"
    );
}

#[test]
fn only_responses_of_storage_threads_are_local() {
    let mut node = leader_of_two();
    assert_eq!(
        panic_message(|| drop(node.step_local(from_2(MessageType::App)))),
        "MsgApp is not a response from a storage thread"
    );
    let mut node = leader_of_two();
    let removed = Message { from: 9, ..from_2(MessageType::AppResp) };
    assert_eq!(node.step_local(removed), Err(Error::StepPeerNotFound));
}

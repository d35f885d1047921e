//! A program with a storage and a tracer of its own, in which three members agree on an entry.

use std::any::Any;
use std::ops::RangeInclusive;

use bytes::Bytes;
use raft::confchange::Changer;
use raft::describe::EntryFormatter;
use raft::quorum::{JointConfig, MajorityConfig, VoteResult};
use raft::script::Mismatch;
use raft::trace::{TraceEvent, TraceEventType, TraceMessage, TraceProperties, Tracer};
use raft::tracker::{self, Inflights, Progress, ProgressMap, ProgressState, ProgressTracker};
use raft::{
    BasicStatus, BootstrapError, ConfChange, ConfChangeError, ConfChangeSingle,
    ConfChangeTransition, ConfChangeType, ConfChangeV2, ConfState, Config, ConfigError,
    DecodeError, Entry, EntryId, EntryType, Error, HardState, Level, LogLine, MemoryStorage,
    Message, MessageType, OwnedStatus, Peer, RawNode, ReadOnlyOption, ReadState, Ready, Snapshot,
    SnapshotMetadata, SnapshotStatus, SoftState, StateType, Status, Storage, StorageError,
};

fields! { Config {
    id: u64, election_tick: u32, heartbeat_tick: u32, applied: u64, async_storage_writes: bool,
    max_size_per_msg: u64, max_committed_size_per_ready: u64, max_uncommitted_entries_size: u64,
    max_inflight_msgs: usize, max_inflight_bytes: u64, check_quorum: bool, pre_vote: bool,
    read_only_option: ReadOnlyOption, disable_proposal_forwarding: bool,
    disable_conf_change_validation: bool, step_down_on_removal: bool, seed: u64,
    log_level: Option<Level>,
} }
methods! { Config {
    new: fn(u64) -> Self;
    validate: fn(&Self) -> Result<(), ConfigError>;
} }
variants! { ReadOnlyOption { Safe, LeaseBased } }
variants! { ConfigError {
    NoneId, LocalTargetId, HeartbeatTick, ElectionTick, ElectionTickTooLarge, MaxInflightMsgs,
    MaxInflightBytes, LeaseWithoutCheckQuorum, Storage(StorageError), ConfState(ConfChangeError),
    ConfStateNotEquivalent(String),
    OutOfRange { id: u64, name: &'static str, index: u64, low: u64, high: u64 },
} }
variants! { Error {
    ProposalDropped, StepLocalMsg, StepPeerNotFound,
    InvalidMessage { msg_type: MessageType, from: u64, reason: &'static str },
    LogLost { commit: u64, last_index: u64 },
} }
variants! { BootstrapError { NoPeers, NonemptyStorage, PeerId(u64) } }
variants! { ConfChangeError {
    AlreadyJoint, ZeroVoterJoint, NotJoint, SimpleInJoint, MoreThanOneVoter, RemovedAllVoters,
    Superseded, Inconsistent(String),
} }
variants! { StorageError {
    Compacted, Unavailable, SnapOutOfDate, SnapshotTemporarilyUnavailable,
    Other(Box<dyn std::error::Error + Send + Sync>),
} }
variants! { DecodeError {
    UnexpectedEof, VarintOverflow, InvalidFieldNumber, InvalidWireType, TooDeep,
    UnknownEnumValue { name: &'static str, value: u64 },
} }
variants! { Level { Debug, Info, Warning, Error } }
fields! { LogLine { level: Level, text: String } }
fields! { EntryId { term: u64, index: u64 } }
fields! { Entry { term: u64, index: u64, entry_type: EntryType, data: Bytes } }
methods! { Entry {
    id: fn(&Self) -> EntryId;
    encode: fn(&Self, &mut Vec<u8>);
    encoded_len: fn(&Self) -> usize;
} }
variants! { EntryType { Normal, ConfChange, ConfChangeV2 } }
methods! { EntryType {
    is_conf_change: fn(Self) -> bool;
} }
fields! { HardState { term: u64, vote: u64, commit: u64 } }
methods! { HardState {
    is_empty: fn(&Self) -> bool;
    encode: fn(&Self, &mut Vec<u8>);
    encoded_len: fn(&Self) -> usize;
} }
fields! { ConfState {
    voters: Vec<u64>, learners: Vec<u64>, voters_outgoing: Vec<u64>, learners_next: Vec<u64>,
    auto_leave: Option<bool>,
} }
methods! { ConfState {
    from_voters: fn(Vec<u64>) -> Self;
    is_auto_leave: fn(&Self) -> bool;
    is_equivalent: fn(&Self, &Self) -> bool;
    encode: fn(&Self, &mut Vec<u8>);
    encoded_len: fn(&Self) -> usize;
} }
fields! { Snapshot { data: Bytes, metadata: SnapshotMetadata } }
methods! { Snapshot {
    is_empty: fn(&Self) -> bool;
    encode: fn(&Self, &mut Vec<u8>);
    encoded_len: fn(&Self) -> usize;
} }
fields! { SnapshotMetadata { conf_state: ConfState, index: u64, term: u64 } }
methods! { SnapshotMetadata {
    entry_id: fn(&Self) -> EntryId;
    encode: fn(&Self, &mut Vec<u8>);
    encoded_len: fn(&Self) -> usize;
} }
fields! { Message {
    msg_type: MessageType, to: u64, from: u64, term: u64, log_term: u64, index: u64,
    entries: Vec<Entry>, commit: u64, vote: u64, snapshot: Option<Box<Snapshot>>, reject: bool,
    reject_hint: u64, context: Bytes, responses: Vec<Message>,
} }
methods! { Message {
    entry_id: fn(&Self) -> EntryId;
    encode: fn(&Self, &mut Vec<u8>);
    encoded_len: fn(&Self) -> usize;
} }
variants! { MessageType {
    Hup, Beat, Prop, App, AppResp, Vote, VoteResp, Snap, Heartbeat, HeartbeatResp, Unreachable,
    SnapStatus, CheckQuorum, TransferLeader, TimeoutNow, ReadIndex, ReadIndexResp, PreVote,
    PreVoteResp, StorageAppend, StorageAppendResp, StorageApply, StorageApplyResp, ForgetLeader,
} }
methods! { MessageType {
    from_name: fn(&str) -> Option<Self>;
    is_local: fn(Self) -> bool;
    is_response: fn(Self) -> bool;
    name: fn(Self) -> &'static str;
} }
fields! { ConfChange { change_type: ConfChangeType, node_id: u64, context: Bytes, id: u64 } }
methods! { ConfChange {
    to_v2: fn(&Self) -> ConfChangeV2;
    encode: fn(&Self, &mut Vec<u8>);
    encoded_len: fn(&Self) -> usize;
} }
fields! { ConfChangeSingle { change_type: ConfChangeType, node_id: u64 } }
methods! { ConfChangeSingle {
    encode: fn(&Self, &mut Vec<u8>);
    encoded_len: fn(&Self) -> usize;
} }
fields! { ConfChangeV2 {
    transition: ConfChangeTransition, changes: Vec<ConfChangeSingle>, context: Bytes,
} }
methods! { ConfChangeV2 {
    enter_joint: fn(&Self) -> Option<bool>;
    is_leave_joint: fn(&Self) -> bool;
    encode: fn(&Self, &mut Vec<u8>);
    encoded_len: fn(&Self) -> usize;
} }
variants! { ConfChangeType { AddNode, RemoveNode, UpdateNode, AddLearnerNode } }
variants! { ConfChangeTransition { Auto, JointImplicit, JointExplicit } }
fields! { SoftState { lead: u64, raft_state: StateType } }
variants! { StateType { Follower, Candidate, Leader, PreCandidate } }
fields! { Peer { id: u64, context: Bytes } }
fields! { Ready {
    soft_state: Option<SoftState>, hard_state: Option<HardState>, read_states: Vec<ReadState>,
    entries: Vec<Entry>, snapshot: Option<Snapshot>, committed_entries: Vec<Entry>,
    messages: Vec<Message>, must_sync: bool,
} }
fields! { ReadState { index: u64, request_ctx: Bytes } }
variants! { SnapshotStatus { Finish, Failure } }
methods! { RawNode<MemoryStorage> {
    new: fn(Config, MemoryStorage) -> Result<Self, ConfigError>;
    with_tracer: fn(Config, MemoryStorage, Box<dyn Tracer>) -> Result<Self, ConfigError>;
    bootstrap: fn(&mut Self, &[Peer]) -> Result<(), BootstrapError>;
    tick: fn(&mut Self);
    tick_quiesced: fn(&mut Self);
    campaign: fn(&mut Self) -> Result<(), Error>;
    propose: fn(&mut Self, Bytes) -> Result<(), Error>;
    propose_entries: fn(&mut Self, Vec<Entry>) -> Result<(), Error>;
    propose_conf_change: fn(&mut Self, &ConfChange) -> Result<(), Error>;
    propose_conf_change_v2: fn(&mut Self, &ConfChangeV2) -> Result<(), Error>;
    apply_conf_change: fn(&mut Self, &ConfChangeV2) -> Result<ConfState, ConfChangeError>;
    step: fn(&mut Self, Message) -> Result<(), Error>;
    step_local: fn(&mut Self, Message) -> Result<(), Error>;
    report_unreachable: fn(&mut Self, u64);
    report_snapshot: fn(&mut Self, u64, SnapshotStatus);
    transfer_leader: fn(&mut Self, u64);
    forget_leader: fn(&mut Self) -> Result<(), Error>;
    read_index: fn(&mut Self, Bytes);
    log_indexes: fn(&Self) -> RangeInclusive<u64>;
    log_term: fn(&Self, u64) -> Option<u64>;
    storage: fn(&Self) -> &MemoryStorage;
    storage_mut: fn(&mut Self) -> &mut MemoryStorage;
    basic_status: fn(&Self) -> BasicStatus;
    status: fn(&Self) -> Status<'_>;
    with_progress: fn(&Self, fn(u64, &Progress));
    tracer_mut: fn(&mut Self) -> Option<&mut (dyn Tracer + 'static)>;
    take_log_lines: fn(&mut Self) -> Vec<LogLine>;
    set_randomized_election_timeout: fn(&mut Self, u32);
    has_ready: fn(&Self) -> bool;
    ready: fn(&mut Self) -> Ready;
    advance: fn(&mut Self, Ready);
} }
methods! { MemoryStorage {
    new: fn() -> Self;
    set_hard_state: fn(&mut Self, HardState);
    apply_snapshot: fn(&mut Self, Snapshot) -> Result<(), StorageError>;
    create_snapshot: fn(&mut Self, u64, Option<ConfState>, Bytes) -> Result<&Snapshot, StorageError>;
    compact: fn(&mut Self, u64) -> Result<(), StorageError>;
    append: fn(&mut Self, &[Entry]);
} }
fields! { BasicStatus {
    id: u64, hard_state: HardState, soft_state: SoftState, applied: u64, lead_transferee: u64,
} }
fields! { Status {
    basic: BasicStatus, config: &'static tracker::Config, progress: Option<&'static ProgressMap>,
} }
methods! { Status<'static> {
    is_leader: fn(&Self) -> bool;
    to_owned: fn(&Self) -> OwnedStatus;
} }
fields! { OwnedStatus {
    basic: BasicStatus, config: tracker::Config, progress: Option<ProgressMap>,
} }
methods! { OwnedStatus {
    as_status: fn(&Self) -> Status<'_>;
    is_leader: fn(&Self) -> bool;
} }
methods! { Progress {
    is_paused: fn(&Self) -> bool;
} }
methods! { ProgressMap {
    get: fn(&Self, u64) -> Option<&Progress>;
    contains: fn(&Self, u64) -> bool;
    len: fn(&Self) -> usize;
    is_empty: fn(&Self) -> bool;
    iter: fn(&'static Self) -> _;
} }
variants! { ProgressState { Probe, Replicate, Snapshot } }
methods! { ProgressTracker {
    new: fn(usize, u64) -> Self;
    conf_state: fn(&Self) -> ConfState;
    is_singleton: fn(&Self) -> bool;
    committed: fn(&Self) -> u64;
    quorum_active: fn(&Self) -> bool;
} }
methods! { Inflights {
    new: fn(usize, u64) -> Self;
    add: fn(&mut Self, u64, u64);
    free_le: fn(&mut Self, u64);
    is_full: fn(&Self) -> bool;
    count: fn(&Self) -> usize;
    bytes: fn(&Self) -> u64;
} }
fields! { tracker::Config {
    voters: JointConfig, auto_leave: bool, learners: MajorityConfig, learners_next: MajorityConfig,
} }
methods! { MajorityConfig {
    ids: fn(&Self) -> &[u64];
    len: fn(&Self) -> usize;
    is_empty: fn(&Self) -> bool;
    contains: fn(&Self, u64) -> bool;
    insert: fn(&mut Self, u64);
    remove: fn(&mut Self, u64);
    committed_index: fn(&Self, fn(u64) -> Option<u64>) -> u64;
    vote_result: fn(&Self, fn(u64) -> Option<bool>) -> VoteResult;
    describe: fn(&Self, fn(u64) -> Option<u64>) -> String;
} }
fields! { JointConfig { incoming: MajorityConfig, outgoing: MajorityConfig } }
methods! { JointConfig {
    is_joint: fn(&Self) -> bool;
    contains: fn(&Self, u64) -> bool;
    ids: fn(&Self) -> MajorityConfig;
    committed_index: fn(&Self, fn(u64) -> Option<u64>) -> u64;
    vote_result: fn(&Self, fn(u64) -> Option<bool>) -> VoteResult;
} }
variants! { VoteResult { Pending, Lost, Won } }
fields! { Changer { tracker: &'static ProgressTracker, last_index: u64 } }
type Changed = Result<(tracker::Config, ProgressMap), ConfChangeError>;
methods! { Changer<'static> {
    change: fn(&Self, &ConfChangeV2) -> Changed;
    enter_joint: fn(&Self, bool, &[ConfChangeSingle]) -> Changed;
    leave_joint: fn(&Self) -> Changed;
    simple: fn(&Self, &[ConfChangeSingle]) -> Changed;
} }
fields! { Mismatch { line: usize, command: String, expected: String, actual: String } }
fields! { TraceEvent {
    name: TraceEventType, node_id: u64, state: HardState, role: StateType, log_size: u64,
    conf: JointConfig, message: Option<TraceMessage>, properties: TraceProperties,
} }
variants! { TraceEventType {
    InitState, BecomeCandidate, BecomeFollower, BecomeLeader, Commit, Replicate, ChangeConf,
    ApplyConfChange, Ready, SendAppendEntriesRequest, ReceiveAppendEntriesRequest,
    SendAppendEntriesResponse, ReceiveAppendEntriesResponse, SendRequestVoteRequest,
    ReceiveRequestVoteRequest, SendRequestVoteResponse, ReceiveRequestVoteResponse,
} }
fields! { TraceMessage {
    msg_type: MessageType, term: u64, from: u64, to: u64, entries: u64, log_term: u64, index: u64,
    commit: u64, vote: u64, reject: bool, reject_hint: u64,
} }
variants! { TraceProperties {
    None, Progress { match_index: u64, next_index: u64 }, Changes(Vec<ConfChangeSingle>),
    NewConf(MajorityConfig),
} }
const _: fn(u64) -> bool = raft::is_local_target;
const _: fn(&[u8]) -> String = raft::describe::quoted;
const _: fn(&HardState) -> String = raft::describe::describe_hard_state;
const _: fn(&SoftState) -> String = raft::describe::describe_soft_state;
const _: fn(&ConfState) -> String = raft::describe::describe_conf_state;
const _: fn(&Snapshot) -> String = raft::describe::describe_snapshot;
const _: fn(&Ready, &EntryFormatter) -> String = raft::describe::describe_ready;
const _: fn(&Message, &EntryFormatter) -> String = raft::describe::describe_message;
const _: fn(&Entry, &EntryFormatter) -> String = raft::describe::describe_entry;
const _: fn(&[Entry], &EntryFormatter) -> String = raft::describe::describe_entries;
const _: fn(&ConfChangeV2) -> String = raft::describe::describe_conf_change;
const _: fn(&[ConfChangeSingle]) -> String = raft::describe::conf_changes_to_string;
const _: fn(&str) -> Result<Vec<ConfChangeSingle>, String> =
    raft::describe::conf_changes_from_string;
const _: fn(&ProgressTracker, u64, &ConfState) -> Result<ProgressTracker, ConfChangeError> =
    raft::confchange::restore;
const _: fn(&str) -> Result<(), Box<Mismatch>> = raft::script::replay;
const _: fn(&str) -> Result<Vec<String>, Box<Mismatch>> = raft::script::trace;
const _: [u64; 4] =
    [raft::LOCAL_APPEND_THREAD, raft::LOCAL_APPLY_THREAD, raft::NO_LIMIT, raft::NONE];
const _: fn(&Progress) -> (u64, u64, u64, ProgressState, &Inflights) =
    |it| (it.match_index, it.next_index, it.pending_snapshot, it.state, &it.inflights);
const _: fn(&Progress) -> [bool; 3] =
    |it| [it.is_learner, it.msg_app_flow_paused, it.recent_active];
const _: fn(&ProgressTracker) -> (&tracker::Config, &ProgressMap) = |it| (&it.config, &it.progress);
const _: fn(raft::pb::Message) -> Message = |message| message;
shared!(Error, Message, MemoryStorage, Ready, StorageError);

struct OwnStorage(MemoryStorage);

impl Storage for OwnStorage {
    fn initial_state(&self) -> Result<(HardState, ConfState), StorageError> {
        self.0.initial_state()
    }
    fn entries(&self, lo: u64, hi: u64, max_size: u64) -> Result<Vec<Entry>, StorageError> {
        self.0.entries(lo, hi, max_size)
    }
    fn term(&self, index: u64) -> Result<u64, StorageError> {
        self.0.term(index)
    }
    fn first_index(&self) -> u64 {
        self.0.first_index()
    }
    fn last_index(&self) -> u64 {
        self.0.last_index()
    }
    fn snapshot(&self) -> Result<Snapshot, StorageError> {
        self.0.snapshot()
    }
}

/// Counts the elections that a member has won.
#[derive(Debug)]
struct Victories(usize);

impl Tracer for Victories {
    fn trace(&mut self, event: &TraceEvent) {
        self.0 += usize::from(event.name == TraceEventType::BecomeLeader);
    }
}

/// Lets the members work until none has anything to do. Returns the data that they have applied.
fn settle(nodes: &mut [RawNode<OwnStorage>]) -> Vec<Bytes> {
    let mut applied = Vec::new();
    while let Some(node) = nodes.iter_mut().find(|node| node.has_ready()) {
        let ready = node.ready();
        if let Some(hard_state) = ready.hard_state {
            node.storage_mut().0.set_hard_state(hard_state);
        }
        node.storage_mut().0.append(&ready.entries);
        let packets: Vec<Vec<u8>> = ready.messages.iter().map(Message::encode_to_vec).collect();
        for entry in &ready.committed_entries {
            if entry.entry_type == EntryType::ConfChange {
                let change = ConfChange::decode(entry.data.clone()).expect("a change");
                // The bootstrap has applied these changes already.
                assert_eq!(change.change_type, ConfChangeType::AddNode);
            } else if !entry.data.is_empty() {
                applied.push(entry.data.clone());
            }
        }
        node.advance(ready);
        for packet in packets {
            let message = Message::decode_slice(&packet).expect("a message");
            nodes[message.to as usize - 1].step(message).expect("a step");
        }
    }
    applied
}

#[test]
fn three_members_agree() -> Result<(), Box<dyn std::error::Error>> {
    let peers = [1, 2, 3].map(|id| Peer { id, context: Bytes::new() });
    let mut nodes = Vec::new();
    for peer in &peers {
        let storage = OwnStorage(MemoryStorage::new());
        let mut node = RawNode::with_tracer(Config::new(peer.id), storage, Box::new(Victories(0)))?;
        node.bootstrap(&peers)?;
        nodes.push(node);
    }
    settle(&mut nodes);
    nodes[0].campaign()?;
    settle(&mut nodes);
    nodes[1].propose("hello".into())?;
    assert_eq!(settle(&mut nodes), ["hello"; 3]);
    assert!(nodes[0].status().is_leader());
    let tracer: &mut dyn Any = nodes[0].tracer_mut().expect("a tracer");
    assert!(matches!(tracer.downcast_mut(), Some(Victories(1))));
    Ok(())
}

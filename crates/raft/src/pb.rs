//! The messages of etcd's protobuf package `raftpb`, which are sent between members and stored on
//! disk.
//!
//! They are hand-written structs, not generated ones, for two reasons. An [`Entry`] is encoded or
//! decoded several times for each proposal, and proto2 *field presence* is visible on the wire and
//! on disk: Raft v3.7 writes a field that its code has set, even to zero, and omits a field that it
//! has not set; releases up to 3.6 wrote every scalar. So each type documents which zeros it
//! writes. Decoders accept both forms, skip unknown fields, and return an error for malformed
//! bytes.

mod codec;
mod wire;

pub use wire::DecodeError;

use std::fmt;

use bytes::Bytes;

use crate::entry_id::EntryId;

/// What an [`Entry`] carries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[repr(u8)]
pub enum EntryType {
    /// Data of the application; empty in the entry that a new leader appends first.
    #[default]
    Normal = 0,
    /// An encoded [`ConfChange`].
    ConfChange = 1,
    /// An encoded [`ConfChangeV2`].
    ConfChangeV2 = 2,
}

impl EntryType {
    const fn from_wire(value: u64) -> Option<Self> {
        Some(match value {
            0 => Self::Normal,
            1 => Self::ConfChange,
            2 => Self::ConfChangeV2,
            _ => return None,
        })
    }

    /// Whether the entry changes the configuration, in either format. The two formats are not
    /// compatible, so decode the change with [`Entry::decode_conf_change`].
    pub const fn is_conf_change(self) -> bool {
        matches!(self, Self::ConfChange | Self::ConfChangeV2)
    }
}

impl fmt::Display for EntryType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Entry{self:?}")
    }
}

/// One entry of the log.
///
/// The encoding omits `Type` if it is normal, `Term` and `Index` if they are zero (in a proposal
/// that has not reached the leader), and `Data` if it is empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Entry {
    /// Term of the leader that appended it.
    pub term: u64,
    /// Position in the log, starting at 1.
    pub index: u64,
    /// What `data` is.
    pub entry_type: EntryType,
    /// The payload. When an entry is decoded from [`Bytes`], it shares their buffer.
    pub data: Bytes,
}

impl Entry {
    /// Returns the entry's position in the log.
    pub const fn id(&self) -> EntryId {
        EntryId { term: self.term, index: self.index }
    }

    /// Decodes the configuration change in this entry, in either format, for
    /// [`RawNode::apply_conf_change`](crate::RawNode::apply_conf_change). Returns `None` for a
    /// normal entry. The newer format has no [`ConfChange::id`], so put request IDs in the context.
    ///
    /// # Errors
    /// If the change is malformed. A leader rejects the proposal of such an entry.
    pub fn decode_conf_change(&self) -> Result<Option<ConfChangeV2>, DecodeError> {
        Ok(match self.entry_type {
            EntryType::Normal => None,
            EntryType::ConfChange => Some(ConfChange::decode(self.data.clone())?.to_v2()),
            EntryType::ConfChangeV2 => Some(ConfChangeV2::decode(self.data.clone())?),
        })
    }
}

/// The persistent state of a member apart from its log: thesis figure 3.1.
///
/// The encoding always contains all three fields.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HardState {
    /// Latest term this member has seen.
    pub term: u64,
    /// The candidate it voted for in that term, 0 for none.
    pub vote: u64,
    /// Highest index known to be committed.
    pub commit: u64,
}

impl HardState {
    /// Whether all fields are 0, which means "unchanged" in messages to the append thread.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// A configuration of the cluster, joint when `voters_outgoing` is not empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConfState {
    /// Voters of the current configuration; while joint, of the incoming one.
    pub voters: Vec<u64>,
    /// Members that receive the log but have no vote.
    pub learners: Vec<u64>,
    /// Voters of the outgoing configuration while joint.
    pub voters_outgoing: Vec<u64>,
    /// Voters of the outgoing configuration that become learners when the joint configuration is
    /// left.
    pub learners_next: Vec<u64>,
    /// Whether the leader leaves the joint configuration automatically. `None` means false and is
    /// omitted from the encoding; the library itself always sets the field.
    pub auto_leave: Option<bool>,
}

impl fmt::Display for ConfState {
    /// Formats it like protobuf's text format.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let lists = [
            ("voters", &self.voters),
            ("learners", &self.learners),
            ("voters_outgoing", &self.voters_outgoing),
            ("learners_next", &self.learners_next),
        ];
        for (name, ids) in lists {
            ids.iter().try_for_each(|id| write!(f, "{name}:{id} "))?;
        }
        write!(f, "auto_leave:{}", self.is_auto_leave())
    }
}

impl ConfState {
    /// Creates a configuration that has only voters, with `auto_leave` unset.
    pub fn from_voters(voters: Vec<u64>) -> Self {
        Self { voters, ..Self::default() }
    }

    /// Returns `auto_leave`, where `None` means false.
    pub fn is_auto_leave(&self) -> bool {
        self.auto_leave == Some(true)
    }

    /// Whether `id` is a voter or a learner. Each of `learners_next` is an outgoing voter.
    pub(crate) fn contains(&self, id: u64) -> bool {
        [&self.voters, &self.learners, &self.voters_outgoing].iter().any(|ids| ids.contains(&id))
    }

    /// Whether both describe the same configuration, whatever the order of their IDs.
    pub fn is_equivalent(&self, other: &Self) -> bool {
        fn sorted(ids: &[u64]) -> Vec<u64> {
            let mut ids = ids.to_vec();
            ids.sort_unstable();
            ids
        }
        sorted(&self.voters) == sorted(&other.voters)
            && sorted(&self.learners) == sorted(&other.learners)
            && sorted(&self.voters_outgoing) == sorted(&other.voters_outgoing)
            && sorted(&self.learners_next) == sorted(&other.learners_next)
            && self.is_auto_leave() == other.is_auto_leave()
    }
}

/// The position of a [`Snapshot`] in the log, and the configuration there. The encoding always
/// contains all fields.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SnapshotMetadata {
    /// Configuration as of `index`.
    pub conf_state: ConfState,
    /// Index of the last entry that the snapshot contains.
    pub index: u64,
    /// Term of that entry.
    pub term: u64,
}

impl SnapshotMetadata {
    /// Returns the position of the last entry that the snapshot contains.
    pub const fn entry_id(&self) -> EntryId {
        EntryId { term: self.term, index: self.index }
    }
}

/// The state of the application at a certain index of the log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Snapshot {
    /// The application's state, which Raft does not interpret; omitted from the encoding if empty.
    pub data: Bytes,
    /// The snapshot's index, term and configuration.
    pub metadata: SnapshotMetadata,
}

impl Snapshot {
    /// Whether this value means "no snapshot".
    pub fn is_empty(&self) -> bool {
        self.metadata.index == 0
    }
}

/// The kinds of [`Message`]. `doc.go` of etcd-io/raft describes each in detail.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[repr(u8)]
pub enum MessageType {
    /// Local: start an election.
    #[default]
    Hup = 0,
    /// Local: tells the leader to send heartbeats.
    Beat = 1,
    /// A proposal: append these entries to the leader's log.
    Prop = 2,
    /// The leader's AppendEntries: entries to replicate, and the commit index.
    App = 3,
    /// Response to `App` and `Snap`.
    AppResp = 4,
    /// A candidate's RequestVote.
    Vote = 5,
    /// Response to `Vote`.
    VoteResp = 6,
    /// A snapshot to install.
    Snap = 7,
    /// The leader's heartbeat, with the commit index and the context that confirms reads.
    Heartbeat = 8,
    /// Response to `Heartbeat`.
    HeartbeatResp = 9,
    /// Local: the last message to a peer was not delivered.
    Unreachable = 10,
    /// Local: the result of sending a snapshot.
    SnapStatus = 11,
    /// Local: the leader checks that a quorum is active.
    CheckQuorum = 12,
    /// Transfer leadership to `from`.
    TransferLeader = 13,
    /// Start an election at once: thesis §3.10.
    TimeoutNow = 14,
    /// Request an index at which a read is linearizable: thesis §6.4.
    ReadIndex = 15,
    /// Response to `ReadIndex`.
    ReadIndexResp = 16,
    /// A pre-candidate asks whether the recipient would vote for it: thesis §9.6.
    PreVote = 17,
    /// Response to `PreVote`.
    PreVoteResp = 18,
    /// To the append thread: write this to stable storage, then deliver `responses`.
    StorageAppend = 19,
    /// From the append thread: the write is done.
    StorageAppendResp = 20,
    /// To the apply thread: apply these entries, then deliver `responses`.
    StorageApply = 21,
    /// From the apply thread: the entries are applied.
    StorageApplyResp = 22,
    /// Local: forget the leader, so that this member can vote before the election timeout.
    ForgetLeader = 23,
}

impl MessageType {
    const ALL: [Self; 24] = [
        Self::Hup,
        Self::Beat,
        Self::Prop,
        Self::App,
        Self::AppResp,
        Self::Vote,
        Self::VoteResp,
        Self::Snap,
        Self::Heartbeat,
        Self::HeartbeatResp,
        Self::Unreachable,
        Self::SnapStatus,
        Self::CheckQuorum,
        Self::TransferLeader,
        Self::TimeoutNow,
        Self::ReadIndex,
        Self::ReadIndexResp,
        Self::PreVote,
        Self::PreVoteResp,
        Self::StorageAppend,
        Self::StorageAppendResp,
        Self::StorageApply,
        Self::StorageApplyResp,
        Self::ForgetLeader,
    ];

    fn from_wire(value: u64) -> Option<Self> {
        Self::ALL.get(usize::try_from(value).ok()?).copied()
    }

    /// Returns the type whose [`name`](Self::name) is `name`.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|msg_type| msg_type.name() == name)
    }

    /// Whether a member may send this message only to itself. If it comes from a peer, it is
    /// rejected.
    pub const fn is_local(self) -> bool {
        matches!(
            self,
            Self::Hup
                | Self::Beat
                | Self::Unreachable
                | Self::SnapStatus
                | Self::CheckQuorum
                | Self::StorageAppend
                | Self::StorageAppendResp
                | Self::StorageApply
                | Self::StorageApplyResp
        )
    }

    /// Whether the message is a response, which is accepted only from a member of the
    /// configuration.
    pub const fn is_response(self) -> bool {
        matches!(
            self,
            Self::AppResp
                | Self::VoteResp
                | Self::HeartbeatResp
                | Self::Unreachable
                | Self::ReadIndexResp
                | Self::PreVoteResp
                | Self::StorageAppendResp
                | Self::StorageApplyResp
        )
    }

    /// Returns etcd's name of the type, like `MsgApp`.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Hup => "MsgHup",
            Self::Beat => "MsgBeat",
            Self::Prop => "MsgProp",
            Self::App => "MsgApp",
            Self::AppResp => "MsgAppResp",
            Self::Vote => "MsgVote",
            Self::VoteResp => "MsgVoteResp",
            Self::Snap => "MsgSnap",
            Self::Heartbeat => "MsgHeartbeat",
            Self::HeartbeatResp => "MsgHeartbeatResp",
            Self::Unreachable => "MsgUnreachable",
            Self::SnapStatus => "MsgSnapStatus",
            Self::CheckQuorum => "MsgCheckQuorum",
            Self::TransferLeader => "MsgTransferLeader",
            Self::TimeoutNow => "MsgTimeoutNow",
            Self::ReadIndex => "MsgReadIndex",
            Self::ReadIndexResp => "MsgReadIndexResp",
            Self::PreVote => "MsgPreVote",
            Self::PreVoteResp => "MsgPreVoteResp",
            Self::StorageAppend => "MsgStorageAppend",
            Self::StorageAppendResp => "MsgStorageAppendResp",
            Self::StorageApply => "MsgStorageApply",
            Self::StorageApplyResp => "MsgStorageApplyResp",
            Self::ForgetLeader => "MsgForgetLeader",
        }
    }
}

impl fmt::Display for MessageType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

/// A message between members, or between a member and its own storage threads.
///
/// The encoding always contains `type`. It contains other fields that are zero only where Raft v3.7
/// sets them for the type of the message: `index`, `log_term` and `commit` of `App`, `commit` of
/// `Heartbeat`, `index` and `log_term` of `Vote`, `PreVote` and a rejecting `AppResp` (with its
/// `reject_hint`), `index` of `ReadIndexResp`. A message without sender and recipient, like the
/// heartbeat that keeps a stream alive, contains none of these zeros.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Message {
    /// The kind of message.
    pub msg_type: MessageType,
    /// The recipient.
    pub to: u64,
    /// The sender, 0 for this member itself.
    pub from: u64,
    /// The sender's term, 0 for local messages, `Prop` and `ReadIndex`.
    pub term: u64,
    /// Term of the entry at `index`; in a rejecting `AppResp`, of the entry at `reject_hint`.
    pub log_term: u64,
    /// `App`: index of the entry before `entries`. `Vote` and `PreVote`: last index of the
    /// candidate's log. Responses: the index that is acknowledged, rejected or safe to read at.
    pub index: u64,
    /// Entries to append, propose or apply. In `ReadIndex` and its response, one entry with the
    /// context of the read.
    pub entries: Vec<Entry>,
    /// The sender's commit index.
    pub commit: u64,
    /// `StorageAppend` only: the vote to persist.
    pub vote: u64,
    /// The snapshot in `Snap`, `StorageAppend` and `StorageAppendResp`.
    pub snapshot: Option<Box<Snapshot>>,
    /// Whether a response is a rejection.
    pub reject: bool,
    /// Rejecting `AppResp`: the highest index at which the follower's log may match.
    pub reject_hint: u64,
    /// `Heartbeat` and its response: the number of read requests to confirm. `Vote`:
    /// `CampaignTransfer` for a leadership transfer.
    pub context: Bytes,
    /// `StorageAppend` and `StorageApply`: the messages to deliver when the work is done.
    pub responses: Vec<Self>,
}

impl Message {
    /// Returns the log position that the message names with `log_term` and `index`.
    pub const fn entry_id(&self) -> EntryId {
        EntryId { term: self.log_term, index: self.index }
    }
}

/// What one change does to a member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[repr(u8)]
pub enum ConfChangeType {
    /// Make it a voter.
    #[default]
    AddNode = 0,
    /// Remove it.
    RemoveNode = 1,
    /// Change nothing in Raft; the application updates the member's address.
    UpdateNode = 2,
    /// Make it a learner.
    AddLearnerNode = 3,
}

impl ConfChangeType {
    const fn from_wire(value: u64) -> Option<Self> {
        Some(match value {
            0 => Self::AddNode,
            1 => Self::RemoveNode,
            2 => Self::UpdateNode,
            3 => Self::AddLearnerNode,
            _ => return None,
        })
    }
}

impl fmt::Display for ConfChangeType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ConfChange{self:?}")
    }
}

/// How a [`ConfChangeV2`] switches to the new configuration.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[repr(u8)]
pub enum ConfChangeTransition {
    /// A simple change if at most one member changes, else a joint configuration that is left
    /// automatically.
    #[default]
    Auto = 0,
    /// A joint configuration that is left automatically.
    JointImplicit = 1,
    /// A joint configuration that must be left by an explicit empty change.
    JointExplicit = 2,
}

impl ConfChangeTransition {
    const fn from_wire(value: u64) -> Option<Self> {
        Some(match value {
            0 => Self::Auto,
            1 => Self::JointImplicit,
            2 => Self::JointExplicit,
            _ => return None,
        })
    }
}

impl fmt::Display for ConfChangeTransition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ConfChangeTransition{self:?}")
    }
}

/// A configuration change of one member, in the older format. The encoding always contains `type`
/// and `node_id`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConfChange {
    /// What happens to `node_id`.
    pub change_type: ConfChangeType,
    /// The member to change; 0 makes the change a no-op.
    pub node_id: u64,
    /// The application's own data.
    pub context: Bytes,
    /// The application's request ID; omitted from the encoding if 0.
    pub id: u64,
}

impl ConfChange {
    /// Converts the change to the newer format.
    pub fn to_v2(&self) -> ConfChangeV2 {
        ConfChangeV2 {
            transition: ConfChangeTransition::Auto,
            changes: vec![ConfChangeSingle {
                change_type: self.change_type,
                node_id: self.node_id,
            }],
            context: self.context.clone(),
        }
    }
}

/// One change of a [`ConfChangeV2`]. The encoding always contains both fields.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ConfChangeSingle {
    /// What happens to `node_id`.
    pub change_type: ConfChangeType,
    /// The member to change; 0 makes the change a no-op.
    pub node_id: u64,
}

/// A configuration change of any number of members, through a joint configuration where needed:
/// thesis §4.3. The encoding omits `transition` if it is `Auto`, so the change that leaves a joint
/// configuration is empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConfChangeV2 {
    /// Whether a joint configuration is used, and how it ends.
    pub transition: ConfChangeTransition,
    /// The changes, applied in order.
    pub changes: Vec<ConfChangeSingle>,
    /// The application's own data.
    pub context: Bytes,
}

impl ConfChangeV2 {
    /// Returns `Some(auto_leave)` if the change goes through a joint configuration, because this is
    /// requested or because more than one member changes.
    pub fn enter_joint(&self) -> Option<bool> {
        match self.transition {
            ConfChangeTransition::Auto if self.changes.len() <= 1 => None,
            ConfChangeTransition::Auto | ConfChangeTransition::JointImplicit => Some(true),
            ConfChangeTransition::JointExplicit => Some(false),
        }
    }

    /// Whether the change leaves a joint configuration: it is empty except for its context.
    pub fn is_leave_joint(&self) -> bool {
        self.transition == ConfChangeTransition::Auto && self.changes.is_empty()
    }
}

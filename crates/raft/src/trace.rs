//! A trace of state transitions, to check a run against the TLA+ model of Raft.
//!
//! The events, their fields and their JSON format are those of etcd-io/raft built with the tag
//! `with_tla` (its `state_trace.go`). So its `Traceetcdraft.tla` can check traces of this library
//! too. Pass a [`Tracer`] to [`RawNode::with_tracer`](crate::RawNode::with_tracer) and write each
//! [`TraceEvent`] as a line, wrapped in whatever the checker's preprocessor expects. Without a
//! tracer no events are created, and the only cost is a check for its presence.

use std::any::Any;
use std::fmt;

use crate::pb::{ConfChangeSingle, ConfChangeType, ConfChangeV2, HardState, Message, MessageType};
use crate::quorum::{JointConfig, MajorityConfig};
use crate::status::StateType;

/// Receives the events of one member in the order in which they happen.
///
/// [`RawNode::tracer_mut`](crate::RawNode::tracer_mut) returns the tracer. It can be cast to
/// `dyn Any` and then to its own type.
pub trait Tracer: Any + fmt::Debug + Send {
    /// Handles an event. This is called in the middle of a state transition, so it must not call
    /// the member.
    fn trace(&mut self, event: &TraceEvent);
}

/// The kind of an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TraceEventType {
    /// The member starts. Its stored state is not loaded yet.
    InitState,
    /// The member becomes a candidate. Becoming a pre-candidate is not an event, because term and
    /// vote do not change.
    BecomeCandidate,
    /// The member becomes a follower.
    BecomeFollower,
    /// The member becomes leader. Its first entry follows as a `Replicate` event.
    BecomeLeader,
    /// A leader has counted acknowledgements, whether or not this commits anything.
    Commit,
    /// A leader appends a normal entry to its log.
    Replicate,
    /// A leader appends a configuration change to its log.
    ChangeConf,
    /// A new configuration takes effect; the event's `conf` is still the previous one.
    ApplyConfChange,
    /// A `Ready` is passed to the application. From now on its content may be durable.
    Ready,
    /// An append, heartbeat or snapshot is sent.
    SendAppendEntriesRequest,
    /// An append, heartbeat or snapshot is handled.
    ReceiveAppendEntriesRequest,
    /// The response to an append, heartbeat or snapshot is sent.
    SendAppendEntriesResponse,
    /// The response to an append, heartbeat or snapshot is handled.
    ReceiveAppendEntriesResponse,
    /// A vote request is sent.
    SendRequestVoteRequest,
    /// A vote request is handled.
    ReceiveRequestVoteRequest,
    /// The response to a vote request is sent.
    SendRequestVoteResponse,
    /// The response to a vote request is handled.
    ReceiveRequestVoteResponse,
}

impl TraceEventType {
    /// Returns the event for sending `msg_type`, if the model has one.
    pub(crate) const fn of_sent(msg_type: MessageType) -> Option<Self> {
        Some(match msg_type {
            MessageType::App | MessageType::Heartbeat | MessageType::Snap => {
                Self::SendAppendEntriesRequest
            }
            MessageType::AppResp | MessageType::HeartbeatResp => Self::SendAppendEntriesResponse,
            MessageType::Vote => Self::SendRequestVoteRequest,
            MessageType::VoteResp => Self::SendRequestVoteResponse,
            _ => return None,
        })
    }

    /// Returns the event for handling `msg_type`, if the model has one.
    pub(crate) const fn of_received(msg_type: MessageType) -> Option<Self> {
        Some(match msg_type {
            MessageType::App | MessageType::Heartbeat | MessageType::Snap => {
                Self::ReceiveAppendEntriesRequest
            }
            MessageType::AppResp | MessageType::HeartbeatResp => Self::ReceiveAppendEntriesResponse,
            MessageType::Vote => Self::ReceiveRequestVoteRequest,
            MessageType::VoteResp => Self::ReceiveRequestVoteResponse,
            _ => return None,
        })
    }
}

/// One event, with the state of the member at that moment.
#[derive(Clone, Debug)]
pub struct TraceEvent {
    /// The kind of event.
    pub name: TraceEventType,
    /// The member's ID.
    pub node_id: u64,
    /// Its term, vote and commit index.
    pub state: HardState,
    /// Its role.
    pub role: StateType,
    /// Last index of its log.
    pub log_size: u64,
    /// The voters of the current configuration.
    pub conf: JointConfig,
    /// The message sent or received.
    pub message: Option<TraceMessage>,
    /// Details that only some events have.
    pub properties: TraceProperties,
}

/// A message without its payload.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TraceMessage {
    /// Its type.
    pub msg_type: MessageType,
    /// Its term.
    pub term: u64,
    /// Its sender.
    pub from: u64,
    /// Its recipient.
    pub to: u64,
    /// Number of entries. For a snapshot this is its index, because it replaces all entries up to
    /// there.
    pub entries: u64,
    /// Term of the entry before the first, 0 for a snapshot.
    pub log_term: u64,
    /// Index of the entry before the first, 0 for a snapshot.
    pub index: u64,
    /// Its commit index.
    pub commit: u64,
    /// The vote to persist.
    pub vote: u64,
    /// Whether the message is a rejection.
    pub reject: bool,
    /// In a rejected append, where the logs may match.
    pub reject_hint: u64,
}

impl TraceMessage {
    pub(crate) fn of(m: &Message) -> Self {
        let snapshot_index = match &m.snapshot {
            Some(snapshot_index) if m.msg_type == MessageType::Snap => {
                Some(snapshot_index.metadata.index)
            }
            _ => None,
        };
        let is_snapshot = m.msg_type == MessageType::Snap;
        Self {
            msg_type: m.msg_type,
            term: m.term,
            from: m.from,
            to: m.to,
            entries: snapshot_index.unwrap_or(m.entries.len() as u64),
            log_term: if is_snapshot { 0 } else { m.log_term },
            index: if is_snapshot { 0 } else { m.index },
            commit: m.commit,
            vote: m.vote,
            reject: m.reject,
            reject_hint: m.reject_hint,
        }
    }
}

/// Details that only some events have.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum TraceProperties {
    /// No details.
    #[default]
    None,
    /// `SendAppendEntriesRequest` for an append: the leader's progress entry for itself.
    Progress {
        /// Its match index.
        match_index: u64,
        /// Its next index.
        next_index: u64,
    },
    /// `ChangeConf`: the requested changes.
    Changes(Vec<ConfChangeSingle>),
    /// `ApplyConfChange`: the incoming voters of the new configuration.
    NewConf(MajorityConfig),
}

impl TraceProperties {
    /// Returns the details of a configuration change, or `None` if it adds and removes no member,
    /// because the model does not have such changes.
    pub(crate) fn of_change(change: &ConfChangeV2) -> Option<Self> {
        let is_modelled =
            |change: &&ConfChangeSingle| change.change_type != ConfChangeType::UpdateNode;
        let changes: Vec<_> = change.changes.iter().filter(is_modelled).cloned().collect();
        if changes.is_empty() { None } else { Some(Self::Changes(changes)) }
    }
}

impl fmt::Display for TraceEvent {
    /// Writes the event as one line of JSON, with the same names in the same order as etcd.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let HardState { term, vote, commit } = self.state;
        write!(
            f,
            r#"{{"name":"{:?}","nid":"{}","state":{{"term":{term},"vote":"{vote}","commit":{commit}}},"role":"{}","log":{},"conf":[{},{}]"#,
            self.name,
            self.node_id,
            self.role,
            self.log_size,
            Ids(&self.conf.incoming),
            Ids(&self.conf.outgoing),
        )?;
        if let Some(message) = &self.message {
            write!(f, r#","msg":{message}"#)?;
        }
        match &self.properties {
            TraceProperties::None => {}
            TraceProperties::Progress { match_index, next_index } => {
                write!(f, r#","prop":{{"match":{match_index},"next":{next_index}}}"#)?;
            }
            TraceProperties::Changes(changes) => {
                let changes: Vec<_> = changes
                    .iter()
                    .map(|change| {
                        let action = action(change.change_type);
                        format!(r#"{{"nid":"{}","action":"{action}"}}"#, change.node_id)
                    })
                    .collect();
                write!(f, r#","prop":{{"cc":{{"changes":[{}]}}}}"#, changes.join(","))?;
            }
            TraceProperties::NewConf(ids) if ids.is_empty() => {
                f.write_str(r#","prop":{"cc":{}}"#)?
            }
            TraceProperties::NewConf(ids) => {
                write!(f, r#","prop":{{"cc":{{"newconf":{}}}}}"#, Ids(ids))?;
            }
        }
        f.write_str("}")
    }
}

const fn action(change_type: ConfChangeType) -> &'static str {
    match change_type {
        ConfChangeType::AddNode => "AddNewServer",
        ConfChangeType::RemoveNode => "RemoveServer",
        ConfChangeType::AddLearnerNode => "AddLearner",
        ConfChangeType::UpdateNode => "",
    }
}

impl fmt::Display for TraceMessage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            r#"{{"type":"{}","term":{},"from":"{}","to":"{}","entries":{},"logTerm":{},"index":{},"commit":{},"vote":"{}","reject":{},"rejectHint":{}}}"#,
            self.msg_type,
            self.term,
            self.from,
            self.to,
            self.entries,
            self.log_term,
            self.index,
            self.commit,
            self.vote,
            self.reject,
            self.reject_hint
        )
    }
}

/// Formats IDs as a list of strings, because a model checker's integers are too small for them.
struct Ids<'a>(&'a MajorityConfig);

impl fmt::Display for Ids<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("[")?;
        for (i, id) in self.0.ids().iter().enumerate() {
            let separator = if i > 0 { "," } else { "" };
            write!(f, r#"{separator}"{id}""#)?;
        }
        f.write_str("]")
    }
}

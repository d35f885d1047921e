//! The state of a member and, on a leader, the progress of the others.

use std::fmt;

use crate::pb::HardState;
use crate::tracker::{Config, ProgressMap};

/// The role of a member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum StateType {
    /// Follows a leader, or waits until there is one.
    #[default]
    Follower,
    /// Asks for votes in an election.
    Candidate,
    /// Replicates its log to the others.
    Leader,
    /// Asks in a pre-vote whether it could win an election.
    PreCandidate,
}

impl fmt::Display for StateType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "State{self:?}")
    }
}

/// State that need not survive a crash.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SoftState {
    /// The leader's ID, 0 if unknown.
    pub lead: u64,
    /// The role of this member.
    pub raft_state: StateType,
}

/// The state of a member without its view of the others.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BasicStatus {
    /// The member's ID.
    pub id: u64,
    /// Its term, vote and commit index.
    pub hard_state: HardState,
    /// The leader it knows of, and its role.
    pub soft_state: SoftState,
    /// The index of the last applied entry.
    pub applied: u64,
    /// The member to which it is transferring leadership, 0 if there is no transfer.
    pub lead_transferee: u64,
}

/// The state of a member with its view of the cluster. It borrows from the member, so creating it
/// does not allocate. [`to_owned`](Self::to_owned) makes a copy to keep.
#[derive(Clone, Copy, Debug)]
pub struct Status<'a> {
    /// The member's own state.
    pub basic: BasicStatus,
    /// The current configuration.
    pub config: &'a Config,
    /// The progress of each member; `None` unless this member is the leader.
    pub progress: Option<&'a ProgressMap>,
}

/// An owned copy of a [`Status`].
#[derive(Clone, Debug)]
pub struct OwnedStatus {
    /// The member's own state.
    pub basic: BasicStatus,
    /// The current configuration.
    pub config: Config,
    /// The progress of each member; `None` unless this member is the leader.
    pub progress: Option<ProgressMap>,
}

impl Status<'_> {
    /// Whether the member is the leader.
    pub fn is_leader(&self) -> bool {
        self.basic.soft_state.raft_state == StateType::Leader
    }

    /// Makes a copy that does not borrow from the member.
    pub fn to_owned(&self) -> OwnedStatus {
        let Self { basic, config, progress } = *self;
        OwnedStatus { basic, config: config.clone(), progress: progress.cloned() }
    }
}

impl OwnedStatus {
    /// Borrows it as a [`Status`].
    pub fn as_status(&self) -> Status<'_> {
        let Self { basic, config, progress } = self;
        Status { basic: *basic, config, progress: progress.as_ref() }
    }

    /// Whether the member is the leader.
    pub fn is_leader(&self) -> bool {
        self.as_status().is_leader()
    }
}

impl fmt::Display for OwnedStatus {
    /// Formats it like [`Status`].
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.as_status().fmt(f)
    }
}

impl fmt::Display for Status<'_> {
    /// Formats it as JSON as etcd does, with the members in the order of their IDs.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let BasicStatus { id, hard_state, soft_state, applied, lead_transferee } = &self.basic;
        write!(
            f,
            r#"{{"id":"{id:x}","term":{},"vote":"{:x}","commit":{},"lead":"{:x}","raftState":"{}","applied":{applied},"progress":{{"#,
            hard_state.term,
            hard_state.vote,
            hard_state.commit,
            soft_state.lead,
            soft_state.raft_state,
        )?;
        for (i, (id, progress)) in self.progress.iter().flat_map(|all| all.iter()).enumerate() {
            let separator = if i > 0 { "," } else { "" };
            write!(
                f,
                r#"{separator}"{id:x}":{{"match":{},"next":{},"state":"{}"}}"#,
                progress.match_index, progress.next_index, progress.state
            )?;
        }
        write!(f, r#"}},"leadtransferee":"{lead_transferee:x}"}}"#)
    }
}

//! Errors of proposals, messages and bootstrapping.

use crate::pb::MessageType;

/// Why a proposal or a message was rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The proposal was dropped: there is no leader, leadership is being transferred, the leader
    /// was removed from the configuration, forwarding is disabled, or too much is uncommitted. The
    /// caller may retry.
    #[error("raft proposal dropped")]
    ProposalDropped,
    /// A peer sent a message that a member may only send to itself.
    #[error("raft: cannot step raft local message")]
    StepLocalMsg,
    /// A response came from a sender that is not in the configuration.
    #[error("raft: cannot step as peer not found")]
    StepPeerNotFound,
    /// No correct peer sends this message. It has changed neither the log nor the commit index nor
    /// the configuration.
    #[error("raft: invalid {msg_type} from {from:x}: {reason}")]
    InvalidMessage {
        /// The message's type.
        msg_type: MessageType,
        /// The message's sender.
        from: u64,
        /// What is wrong with the message.
        reason: &'static str,
    },
    /// This new member has refused the leader's log, which does not name the initial members
    /// because they were not [bootstrapped](crate::RawNode::bootstrap). It catches up once the
    /// leader has a snapshot.
    ///
    /// DIFF(etcd): in etcd it takes itself for the only voter.
    #[error("raft: the leader's log does not name the initial members; take a snapshot there")]
    SnapshotRequired,
    /// The leader's commit index is beyond the end of this member's log, although the leader knows
    /// that the member once had these entries. The log was lost or corrupted, and the member must
    /// not continue.
    ///
    /// DIFF(etcd): etcd's process panics with this message.
    #[error(
        "tocommit({commit}) is out of range [lastIndex({last_index})]. Was the raft log corrupted, truncated, or lost?"
    )]
    LogLost {
        /// The commit index that the leader sent.
        commit: u64,
        /// The last index of this member's log.
        last_index: u64,
    },
    /// The leader's log contradicts an entry that this member has committed, so the member accepts
    /// none of its entries. Usually the member was [bootstrapped](crate::RawNode::bootstrap)
    /// although it joined later. Remove it, and add one with a new ID and an empty storage.
    ///
    /// A deposed leader can also cause this error for a while, but only if a crash has kept a
    /// snapshot or applied entries without the hard state that committed them.
    ///
    /// DIFF(etcd): in etcd the member responds, and may reject the same append for ever.
    #[error("raft: committed entry {index} differs from the leader's; was a joiner bootstrapped?")]
    LogDiverged {
        /// The index of the entry.
        index: u64,
    },
}

/// Why [`RawNode::bootstrap`](crate::RawNode::bootstrap) failed. The member is unchanged.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BootstrapError {
    /// No peer was given.
    #[error("must provide at least one peer to Bootstrap")]
    NoPeers,
    /// The member has entries, a snapshot, or a configuration with other members.
    #[error("can't bootstrap a nonempty Storage")]
    NonemptyStorage,
    /// A peer's ID is 0, [`LOCAL_APPEND_THREAD`](crate::LOCAL_APPEND_THREAD) or
    /// [`LOCAL_APPLY_THREAD`](crate::LOCAL_APPLY_THREAD).
    #[error("{0:x} is not a valid member id")]
    PeerId(u64),
}

//! The errors of this crate.

/// Why a call of a [`Node`](crate::Node) failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The member was stopped before the call or while it waited: etcd's `ErrStopped`. A panic
    /// inside the member, on any thread, stops it too, because a step was then left incomplete.
    #[error("raft: stopped")]
    Stopped,
    /// The timeout of `wait_for` has expired. The call has had no effect.
    #[error("context deadline exceeded")]
    DeadlineExceeded,
    /// Raft rejected the call; see [`raft::Error`], which also lists the reasons for
    /// `ProposalDropped`.
    #[error(transparent)]
    Raft(#[from] raft::Error),
    /// The configuration change is impossible.
    #[error(transparent)]
    ConfChange(#[from] raft::ConfChangeError),
}

/// Why a member cannot start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The configuration contradicts itself or the storage.
    #[error(transparent)]
    Config(#[from] raft::ConfigError),
    /// `peers` is empty or contains an invalid ID, or the storage is not empty. In the last case
    /// use [`Node::restart`](crate::Node::restart).
    #[error(transparent)]
    Bootstrap(#[from] raft::BootstrapError),
}

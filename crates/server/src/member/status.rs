//! The copy of a member's state that applications get.

use std::sync::atomic::Ordering::Relaxed;

use rpc::State;

/// What [`Member::status`](crate::Member::status) returns. The values are read one after another
/// while the member runs, so they may be of slightly different moments.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberStatus {
    cluster_id: u64,
    member_id: u64,
    leader: Option<u64>,
    is_learner: bool,
    term: u64,
    commit_index: u64,
    applied_index: u64,
    revision: i64,
    db_size: u64,
    db_size_in_use: u64,
}

impl MemberStatus {
    pub(super) fn read(state: &State, revision: i64) -> Self {
        let (commit_index, applied_index) = state.progress();
        Self {
            cluster_id: state.cluster_id,
            member_id: state.member_id,
            leader: Some(state.leader.load(Relaxed)).filter(|id| *id != 0),
            is_learner: state.is_learner.load(Relaxed),
            term: state.term.load(Relaxed),
            commit_index,
            applied_index,
            revision,
            db_size: state.db_size.load(Relaxed).unsigned_abs(),
            db_size_in_use: state.db_size_in_use.load(Relaxed).unsigned_abs(),
        }
    }

    /// The cluster's ID.
    #[must_use]
    pub fn cluster_id(&self) -> u64 {
        self.cluster_id
    }

    /// The member's ID.
    #[must_use]
    pub fn member_id(&self) -> u64 {
        self.member_id
    }

    /// The leader's ID, if the member knows of a leader.
    #[must_use]
    pub fn leader(&self) -> Option<u64> {
        self.leader
    }

    /// Whether the member leads, as far as it knows. Another may have been elected meanwhile.
    #[must_use]
    pub fn is_leader(&self) -> bool {
        self.leader == Some(self.member_id)
    }

    /// Whether the member is a learner.
    #[must_use]
    pub fn is_learner(&self) -> bool {
        self.is_learner
    }

    /// The Raft term.
    #[must_use]
    pub fn term(&self) -> u64 {
        self.term
    }

    /// The index of the last entry that the member knows to be committed. It is never below
    /// [`MemberStatus::applied_index`].
    #[must_use]
    pub fn commit_index(&self) -> u64 {
        self.commit_index
    }

    /// The index of the last entry that the member has applied.
    #[must_use]
    pub fn applied_index(&self) -> u64 {
        self.applied_index
    }

    /// The revision of the member's key-value store.
    #[must_use]
    pub fn revision(&self) -> i64 {
        self.revision
    }

    /// The size of the database in bytes, which the quota limits.
    #[must_use]
    pub fn db_size(&self) -> u64 {
        self.db_size
    }

    /// The part of [`MemberStatus::db_size`] that is in use. Defragmentation frees the rest.
    #[must_use]
    pub fn db_size_in_use(&self) -> u64 {
        self.db_size_in_use
    }
}

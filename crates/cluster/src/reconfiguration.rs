//! Whether a membership change would endanger the quorum. etcd checks this before it proposes the
//! change.

use raft::{ConfChange, ConfChangeType};

use crate::{Cluster, Member, is_majority};

/// Why a change is rejected before it is proposed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReconfigurationError {
    /// After the change, the members that have started might not be a quorum.
    #[error("etcdserver: re-configuration failed due to not enough started members")]
    NotEnoughStarted,
    /// Too many members are not connected.
    #[error("etcdserver: unhealthy cluster")]
    Unhealthy,
}

/// For how long this member has been connected to another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Connected {
    /// It is not connected.
    No,
    /// It is connected, but not for long enough to count as active.
    Lately,
    /// It has been connected long enough to count as active.
    Long,
}

/// A number of voters, and how many of them have started.
struct VoterCount {
    voters: usize,
    started: usize,
}

impl Cluster {
    /// Whether the started voters would still form a quorum after an unstarted voter is added. A
    /// started single-member cluster may always add a second member.
    pub fn is_ready_to_add_voter(&self) -> bool {
        let VoterCount { voters, started } = self.count_voters(|_| true);
        (voters == 1 && started == 1) || started > voters.div_ceil(2)
    }

    /// Whether the started voters would still form a quorum after this voter is removed.
    pub fn is_ready_to_remove_voter(&self, id: u64) -> bool {
        let VoterCount { voters, started } = self.count_voters(|member| member.id != id);
        is_majority(started, voters)
    }

    /// Whether the started voters would form a quorum after a learner, which counts as started, is
    /// promoted.
    pub fn is_ready_to_promote(&self) -> bool {
        let VoterCount { voters, started } = self.count_voters(|_| true);
        started >= voters.div_ceil(2)
    }

    /// Runs the checks of `--strict-reconfig-check` before a change is proposed: no change may
    /// endanger the quorum. `connected` returns the state of this member's connection to another
    /// one.
    ///
    /// # Errors
    /// See [`ReconfigurationError`].
    pub fn check_reconfiguration(
        &self,
        change: &ConfChange,
        connected: impl Fn(u64) -> Connected,
    ) -> Result<(), ReconfigurationError> {
        let id = change.node_id;
        let require_started_quorum = |is_ready: bool| {
            if is_ready { Ok(()) } else { Err(ReconfigurationError::NotEnoughStarted) }
        };
        let require_healthy = |is_healthy: bool| {
            if is_healthy { Ok(()) } else { Err(ReconfigurationError::Unhealthy) }
        };
        let is_active = |id: u64| id == self.local_id || connected(id) == Connected::Long;
        let voters = self.voters().count();
        let active_voters = || self.voters().filter(|member| is_active(member.id)).count();
        match change.change_type {
            ConfChangeType::AddNode if self.member(id).is_some() => {
                require_started_quorum(self.is_ready_to_promote())
            }
            // DIFF(etcd): etcd counts a new learner as a voter that is down, so it adds none while
            // one of three voters is down. A learner does not change the quorum.
            ConfChangeType::AddLearnerNode => {
                require_healthy(voters == 1 || is_majority(active_voters(), voters))
            }
            ConfChangeType::AddNode => {
                require_started_quorum(self.is_ready_to_add_voter())?;
                // The new member counts as not active. A single voter may always get a second
                // member.
                require_healthy(voters == 1 || active_voters() > voters.div_ceil(2))
            }
            ConfChangeType::RemoveNode if self.member(id).is_some_and(|m| !m.is_learner) => {
                require_started_quorum(self.is_ready_to_remove_voter(id))?;
                if id != self.local_id && connected(id) == Connected::No {
                    // The member is down, so it does not belong to the active quorum.
                    return Ok(());
                }
                require_healthy(is_majority(
                    active_voters().saturating_sub(1),
                    voters.saturating_sub(1),
                ))
            }
            _ => Ok(()),
        }
    }

    fn count_voters(&self, is_counted: impl Fn(&Member) -> bool) -> VoterCount {
        let voters = || self.voters().filter(|member| is_counted(member));
        let started = voters().filter(|member| member.is_started()).count();
        VoterCount { voters: voters().count(), started }
    }
}

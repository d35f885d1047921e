//! Whether a membership change would endanger the quorum. etcd checks this before it proposes the change.

use std::time::Duration;

use raft::{ConfChange, ConfChangeType};

use crate::{Cluster, Member, is_majority};

/// A voter that has been away for less than this may just be restarting, or the network may be about to recover.
const SETTLING_TIME: Duration = Duration::from_secs(12);

/// Why a change is refused before it is proposed.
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

impl Cluster {
    /// Whether a quorum of voters would have started after another voter, which has not, is added.
    /// A single member that has started may always get a second one.
    pub fn is_ready_to_add_voter(&self) -> bool {
        let (voters, started) = self.count_voters(|_| true);
        (voters == 1 && started == 1) || started > voters.div_ceil(2)
    }

    /// Whether a quorum of voters would have started after this one is removed.
    pub fn is_ready_to_remove_voter(&self, id: u64) -> bool {
        let (voters, started) = self.count_voters(|member| member.id != id);
        is_majority(started, voters)
    }

    /// Whether a quorum of voters would have started after a learner, which counts as started, is promoted.
    pub fn is_ready_to_promote(&self) -> bool {
        let (voters, started) = self.count_voters(|_| true);
        started >= voters.div_ceil(2)
    }

    /// Makes the checks of `--strict-reconfig-check` before a change is proposed: no change
    /// may endanger the quorum. `connected` returns the state of this member's connection
    /// to another one, and `steady_for` is the time since such a connection was last made or lost.
    ///
    /// # Errors
    /// See [`ReconfigurationError`].
    pub fn check_change(
        &self,
        change: &ConfChange,
        connected: impl Fn(u64) -> Connected,
        steady_for: Duration,
    ) -> Result<(), ReconfigurationError> {
        // DIFF(etcd): etcd counts a new learner as a voter that is down, so it never adds one while one of three voters is down.
        // A learner leaves the quorum as it is, so the present quorum is enough once the cluster has settled.
        if change.change_type == ConfChangeType::AddLearnerNode
            && steady_for >= SETTLING_TIME
            && is_majority(self.active_voters(&connected), self.voters().count())
        {
            return Ok(());
        }
        self.check_reconfiguration(change, connected)
    }

    /// Makes etcd's part of [`Cluster::check_change`].
    ///
    /// # Errors
    /// See [`ReconfigurationError`].
    pub fn check_reconfiguration(
        &self,
        change: &ConfChange,
        connected: impl Fn(u64) -> Connected,
    ) -> Result<(), ReconfigurationError> {
        let id = change.node_id;
        let enough = |is_ready: bool| {
            if is_ready { Ok(()) } else { Err(ReconfigurationError::NotEnoughStarted) }
        };
        let healthy = |is_healthy: bool| {
            if is_healthy { Ok(()) } else { Err(ReconfigurationError::Unhealthy) }
        };
        let voters = self.voters().count();
        let active = || self.active_voters(&connected);
        match change.change_type {
            ConfChangeType::AddNode if self.member(id).is_some() => {
                enough(self.is_ready_to_promote())
            }
            ConfChangeType::AddNode | ConfChangeType::AddLearnerNode => {
                if change.change_type == ConfChangeType::AddNode {
                    enough(self.is_ready_to_add_voter())?;
                }
                // The new member counts as not active. A single voter may always get a second member.
                healthy(voters == 1 || active() > voters.div_ceil(2))
            }
            ConfChangeType::RemoveNode if self.member(id).is_some_and(|m| !m.is_learner) => {
                enough(self.is_ready_to_remove_voter(id))?;
                if id != self.local_id && connected(id) == Connected::No {
                    // The member is down, so it does not belong to the active quorum.
                    return Ok(());
                }
                healthy(is_majority(active().saturating_sub(1), voters.saturating_sub(1)))
            }
            _ => Ok(()),
        }
    }

    fn active_voters(&self, connected: impl Fn(u64) -> Connected) -> usize {
        let is_active = |id: u64| id == self.local_id || connected(id) == Connected::Long;
        self.voters().filter(|member| is_active(member.id)).count()
    }

    fn count_voters(&self, counts: impl Fn(&Member) -> bool) -> (usize, usize) {
        let voters = self.voters().filter(|member| counts(member));
        voters.fold((0, 0), |(all, started), member| {
            (all + 1, started + usize::from(member.is_started()))
        })
    }
}

//! Restricts the membership changes that this member proposes, so that etcd members neither crash
//! on them nor apply them differently.

use std::collections::BTreeMap;

use known_bugs::known_bug;
use raft::{ConfChange, ConfChangeType};

use crate::releases::{UPDATE_REPLAYED, UnsafeRelease, is_version_decided, learner_limit};
use crate::{Cluster, ConfChangeError, Member, Version};

/// What another member runs, according to its `/version` endpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeerRelease {
    /// It runs quorate. Its version says nothing about its rules, because `--max-cluster-version`
    /// lowers it.
    Quorate {
        /// Its `--max-learners`.
        max_learners: usize,
    },
    /// It runs etcd.
    Other(Version),
    /// It responds without a version.
    Unnamed,
}

impl PeerRelease {
    /// What the operator must do about this peer; `None` if it is safe in a cluster with this
    /// member.
    #[must_use]
    pub fn warning(self) -> Option<String> {
        match self {
            Self::Quorate { .. } => None,
            Self::Other(version) => UnsafeRelease::of(version).map(|release| release.to_string()),
            Self::Unnamed => Some(
                "it does not report its release, and may apply some writes differently from quorate; check that its peer URL reaches a supported release".to_owned(),
            ),
        }
    }
}

/// Why a membership change is not proposed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposalError {
    /// The cluster has as many learners as this member accepts.
    #[error(
        "the cluster has as many learners as --max-learners permits, or one at version 3.5, which --max-cluster-version or a member of etcd may hold"
    )]
    NoRoom,
    /// The member with this ID may reject another learner.
    #[error(
        "member {0:x} is not known to be quorate with room for another learner. Give all members the same --max-learners; \
         beside etcd, add the learner through a member of etcd"
    )]
    NoRoomAt(u64),
    /// There is no member to update.
    #[error("there is no such member")]
    NotFound,
    /// Some releases of etcd lose track of whether an updated learner has a vote.
    #[error(
        "the peer URLs of a learner cannot be updated while the cluster's version is below 3.7; remove the learner and add it again"
    )]
    LearnerUpdate,
}

/// Checks that all members accept another learner. `limit` is the caller's [`learner_limit`], and
/// `others` are the other members, with their releases as far as those are known. etcd
/// does not report its limit, so it counts as the default of one. The members for which
/// `is_exempt` holds need not be known to accept the learner.
fn check_learner_limit<'a>(
    limit: usize,
    others: impl Iterator<Item = (&'a Member, Option<PeerRelease>)> + Clone,
    is_exempt: impl Fn(&(&Member, Option<PeerRelease>)) -> bool,
) -> Result<(), ProposalError> {
    let learners = others.clone().filter(|(member, _)| member.is_learner).count();
    if learners >= limit {
        return Err(ProposalError::NoRoom);
    }
    if known_bug!("second-learner-accepted") {
        return Ok(());
    }
    if learners == 0 {
        return Ok(());
    }
    match first_unverified(others.filter(|other| !is_exempt(other)), learners + 1) {
        Some(id) => Err(ProposalError::NoRoomAt(id)),
        None => Ok(()),
    }
}

/// Checks that the `others` accept the learner with which a member heals or joins.
/// `max_learners` is the caller's flag.
///
/// A learner of an unknown release does not count, so that a voter is replaced while a site with
/// standbys is down. That learner may skip the change later, and then warns. Until the version is
/// decided, it may be etcd 3.5, which would stop.
///
/// # Errors
/// If a member may reject the learner.
pub fn check_room_for_learner<'a>(
    version: Option<Version>,
    max_learners: usize,
    others: impl Iterator<Item = (&'a Member, Option<PeerRelease>)> + Clone,
) -> Result<(), ProposalError> {
    let is_exempt = |(member, release): &(&Member, Option<PeerRelease>)| {
        member.is_learner && release.is_none() && is_version_decided(version)
    };
    check_learner_limit(learner_limit(version, max_learners), others, is_exempt)
}

/// The first member that runs or has started, and is not known to run quorate with a limit that
/// allows this many learners.
fn first_unverified<'a>(
    mut members: impl Iterator<Item = (&'a Member, Option<PeerRelease>)>,
    learners: usize,
) -> Option<u64> {
    let unverified = members.find(|(member, release)| match release {
        Some(PeerRelease::Quorate { max_learners }) => *max_learners < learners,
        Some(PeerRelease::Other(_) | PeerRelease::Unnamed) => true,
        None => member.is_started(),
    });
    unverified.map(|(member, _)| member.id)
}

impl Cluster {
    /// Whether a change needs [`Cluster::check_proposal`], with the current members and their
    /// releases.
    pub fn must_check_proposal(&self, change: &ConfChange) -> bool {
        match change.change_type {
            // An entry that all members reject now would be accepted by one that replays it with a
            // higher `--max-learners`.
            ConfChangeType::AddLearnerNode => {
                self.max_learners() > 1
                    || matches!(
                        self.validate_conf_change(change),
                        Err(ConfChangeError::TooManyLearners)
                    )
            }
            // A voter never becomes a learner, so even a stale member list can show that an update
            // is safe.
            ConfChangeType::UpdateNode => {
                if known_bug!("learner-update-accepted") {
                    return false;
                }
                UPDATE_REPLAYED.concerns(self.version())
                    && !self.voters().any(|voter| voter.id == change.node_id)
            }
            ConfChangeType::AddNode | ConfChangeType::RemoveNode => false,
        }
    }

    /// Whether the result of [`Cluster::check_proposal`] depends on the releases.
    pub fn needs_releases(&self, change: &ConfChange) -> bool {
        let all_running = |release| self.members.keys().map(|id| (*id, release)).collect();
        let best_case = all_running(PeerRelease::Quorate { max_learners: usize::MAX });
        self.check_proposal(change, &best_case)
            != self.check_proposal(change, &all_running(PeerRelease::Unnamed))
    }

    /// Checks that all members will apply a change identically. `releases` holds the other members'
    /// releases, by ID.
    ///
    /// # Errors
    /// See [`ProposalError`].
    pub fn check_proposal(
        &self,
        change: &ConfChange,
        releases: &BTreeMap<u64, PeerRelease>,
    ) -> Result<(), ProposalError> {
        if !self.must_check_proposal(change) {
            return Ok(());
        }
        if change.change_type == ConfChangeType::AddLearnerNode {
            // This member counts, too, because it may be a standby.
            let local_release = Some(PeerRelease::Quorate { max_learners: self.max_learners() });
            let local = self.member(self.local_id).map(|member| (member, local_release));
            let members = self.peers_with_releases(releases).chain(local);
            return check_learner_limit(self.learner_limit(), members, |_| false);
        }
        self.member(change.node_id).ok_or(ProposalError::NotFound)?;
        // A learner with a wrong URL keeps a new cluster from getting its version, so the members'
        // releases count then.
        if is_version_decided(self.version())
            || first_unverified(self.peers_with_releases(releases), 0).is_some()
        {
            return Err(ProposalError::LearnerUpdate);
        }
        Ok(())
    }

    /// Checks that all members accept a learner besides those among the other members.
    ///
    /// # Errors
    /// As [`check_room_for_learner`].
    pub fn check_room_for_learner(
        &self,
        releases: &BTreeMap<u64, PeerRelease>,
    ) -> Result<(), ProposalError> {
        check_room_for_learner(
            self.version(),
            self.max_learners(),
            self.peers_with_releases(releases),
        )
    }

    /// Whether this member is the only voter. etcd panics on an entry that removes it.
    pub fn is_last_voter(&self, id: u64) -> bool {
        self.voters().map(|voter| voter.id).eq([id])
    }

    fn peers_with_releases<'a>(
        &'a self,
        releases: &'a BTreeMap<u64, PeerRelease>,
    ) -> impl Iterator<Item = (&'a Member, Option<PeerRelease>)> + Clone {
        let others = self.members.values().filter(|member| member.id != self.local_id);
        others.map(|member| (member, releases.get(&member.id).copied()))
    }
}

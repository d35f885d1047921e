//! `--join`: a member that the cluster does not know adds itself, as a replacement without a
//! predecessor.

use std::io;

use audit::replacement;
use cluster::{Cluster, Member, cluster_id, member_id};
use platform::Disk;
use raft::{ConfChange, ConfChangeType};
use replica::MemberType;

use super::{CurrentPeer, Round, StartupRecovery, Step};
use crate::journal::Stage;
use crate::{Blocker, HealRejection};

/// The old ID in [`Stage::Replacing`] for a member that joins. No member has it.
const NO_PREDECESSOR: u64 = 0;
/// The maximum number of members that are searched for the initial members.
const CANDIDATES_MAX: usize = 9;

/// What a member needs to add itself to a cluster.
#[derive(Clone, Debug)]
pub struct Join {
    /// A string that stays the same while a supervisor only restarts the member. A removed member
    /// stays out until it changes. Otherwise it would return between its removal and the end of its
    /// pod, and the quorum would count on it.
    pub incarnation: String,
    /// Whether the initial cluster names the member. One that was dropped from there does not join.
    pub is_wanted: bool,
    /// A number that differs at each start. The cluster never reuses an ID, and does not list the
    /// removed ones.
    pub seed: u64,
    /// Its `--initial-cluster-token`, unless that is the default.
    pub token: Option<String>,
}

impl<D: Disk> StartupRecovery<D> {
    /// Lets the member add itself if the cluster does not list it.
    #[must_use]
    pub fn with_join(self, join: Join) -> Self {
        Self { join: Some(join), ..self }
    }

    /// The incarnation in which the member has learned of its removal.
    fn removed_in(&self) -> Option<&String> {
        if self.journal.stage != Stage::Removed {
            return None;
        }
        self.journal.meta.removed_in.as_ref()
    }

    pub(super) fn must_stay_removed(&self) -> bool {
        self.join.as_ref().is_some_and(|join| self.removed_in() == Some(&join.incarnation))
    }

    /// Whether the member may add itself: it has no data, or that of a member which was removed in
    /// an earlier incarnation.
    pub(super) fn may_join(&self) -> bool {
        let is_empty = self.local_data.is_none() && self.unverified_copy.is_none();
        self.join.as_ref().is_some_and(|join| join.is_wanted)
            && (is_empty || self.removed_in().is_some())
    }

    pub(super) fn is_joining(&self) -> bool {
        matches!(self.journal.stage, Stage::Replacing { old: NO_PREDECESSOR, .. })
    }

    /// Whether a cluster that has served responds, and does not count on this member.
    pub(super) fn waits_to_join(&self, round: &Round) -> bool {
        let lists = || round.answers.values().filter_map(|response| self.member_list(response));
        let members = || lists().flat_map(|list| list.members());
        (self.may_join() || self.is_joining())
            && members().any(Member::is_published)
            && !members().any(|member| self.is_local(member))
    }

    /// Removes the learner that this member has added under other peer URLs, and has never run as.
    /// It would count against `--max-learners`.
    pub(super) fn remove_stale_learner(
        &self,
        current_peer: &CurrentPeer<'_>,
        round: &Round,
    ) -> Option<Step> {
        let Stage::Replacing { old: NO_PREDECESSOR, new: new_id } = self.journal.stage else {
            return None;
        };
        let learner = current_peer
            .cluster
            .member(new_id)
            .filter(|member| member.is_learner && !member.is_started())?;
        let is_running = learner.peer_urls.iter().any(|url| round.answers.contains_key(url));
        if self.is_local(learner) || is_running {
            return None;
        }
        let change_type = ConfChangeType::RemoveNode;
        let change = ConfChange { change_type, node_id: new_id, ..ConfChange::default() };
        let purpose =
            format!("remove the learner {new_id:x}, which has this member's former peer URLs");
        Some(current_peer.propose(new_id, &change, purpose))
    }

    /// Whether the cluster seems to have another token. A token shows only in the IDs of initial
    /// members, which may have been replaced. So a member that is meant to join an existing cluster
    /// stays out only if all initial members are still members, and none has it.
    fn has_other_token(&self, cluster: &Cluster) -> bool {
        let Some(token) = self.join.as_ref().and_then(|join| join.token.as_ref()) else {
            return false;
        };
        let is_initial_member = |member: &Member| member.id == member_id(&member.peer_urls, token);
        !cluster.members().any(is_initial_member)
            && (self.config.is_founder || !initial_members(cluster).is_empty())
    }

    /// Adds the member as a learner. The caller has checked that the voters have a quorum, all of
    /// the member's data, and a free learner slot.
    pub(super) fn join(
        &mut self,
        current_peer: &CurrentPeer<'_>,
        round: &Round,
    ) -> io::Result<Step> {
        let cluster = current_peer.cluster;
        let Some(&Join { seed, .. }) = self.join.as_ref().filter(|join| join.is_wanted) else {
            return Ok(Step::Refuse(HealRejection::NotListed));
        };
        if let Some(same_name) = cluster.member_by_name(&self.config.name) {
            return Ok(Step::Refuse(HealRejection::NameTaken(same_name.peer_urls.clone())));
        }
        if self.has_other_token(cluster) {
            return Ok(Step::Refuse(HealRejection::OtherToken(current_peer.url.to_owned())));
        }
        // Only the peers' status responses show whether there is a reservation for this member.
        let has_responded = |_: &Member, url: &str| round.peer_responses.contains_key(url);
        if !self.is_joining() && !self.has_quorum(cluster, round, has_responded) {
            return Ok(Step::Wait(Blocker::Unlisted));
        }
        let member_type =
            if self.config.is_standby { MemberType::Learner } else { MemberType::Voter };
        // The ID of an earlier start is not tried again, because an operator may have removed it
        // since.
        let new_id = replacement::id_to_join(&self.config.peer_urls, seed, member_type);
        let stage = Stage::Replacing { old: NO_PREDECESSOR, new: new_id };
        if self.journal.stage != stage {
            self.prepare_quarantine()?;
            self.journal.advance(stage, cluster);
            self.files.save(&self.journal)?;
        }
        Ok(self.propose_add_learner(new_id, current_peer))
    }
}

/// The initial members, from whose IDs the cluster ID is derived. Empty unless all of them are
/// still members.
pub(super) fn initial_members(cluster: &Cluster) -> Vec<u64> {
    let ids: Vec<u64> = cluster.members().map(|member| member.id).take(CANDIDATES_MAX).collect();
    let mut subsets = (1..1_u32 << ids.len()).map(|subset| {
        let chosen = ids.iter().zip(0..).filter(|(_, bit)| (subset >> bit) & 1 == 1);
        chosen.map(|(id, _)| *id).collect::<Vec<u64>>()
    });
    subsets.find(|chosen| cluster_id(chosen.iter().copied()) == cluster.id()).unwrap_or_default()
}

//! Planned switchover (`etcdctl standby move`): promotes the standbys, transfers leadership to one
//! of them, and removes the other voters.
//!
//! Each step is derived from the current state of the members alone, so an interrupted switchover
//! resumes where it stopped.

use cluster::is_majority;
use known_bugs::known_bug;

use crate::cluster_status::check_without;
use crate::{Announcement, ClusterStatus, FailoverRejection, Listing, MemberEntry, Report};

/// The minimum number of voters that tolerates one failure.
const FAULT_TOLERANT_MIN: usize = 3;

/// What the operator confirms.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Switchover {
    /// The voters after the switchover.
    pub staying: Vec<MemberEntry>,
    /// The voters that are removed.
    pub leaving: Vec<MemberEntry>,
    /// The learners that stay learners.
    pub left_out: Vec<MemberEntry>,
    cluster_id: u64,
    /// The two lists that have differed in the last view.
    last_mismatch: Option<[Listing; 2]>,
}

/// The cluster just before a step.
#[derive(Clone, Debug, Default)]
pub struct View {
    /// What each of [`Switchover::participants`] lists after a linearizable read, if it has just
    /// completed one.
    pub current: Vec<Listing>,
    /// The ID of the one among them that leads, or 0.
    pub leader: u64,
}

impl View {
    fn listing(&self, id: u64) -> Option<&Listing> {
        self.current.iter().find(|listing| listing.id == id)
    }
}

/// The command's next request. The standbys get the announcement, and the leader gets the other
/// requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Send this announcement to the members with these IDs.
    Announce(Announcement, Vec<u64>),
    /// Promote this standby.
    Promote(MemberEntry),
    /// Transfer leadership to this member.
    Lead(MemberEntry),
    /// Remove this voter.
    Remove(MemberEntry),
}

impl Switchover {
    /// Plans the switchover to the members of `status`. The learners in `without` stay learners.
    ///
    /// # Errors
    /// If the operator may have named the wrong members, or the cluster needs a repair first.
    pub fn new(
        status: &ClusterStatus,
        without: &[String],
        allows_fewer: bool,
    ) -> Result<Self, FailoverRejection> {
        let cluster_id = status.check()?.cluster_id;
        check_cluster(status, cluster_id)?;
        let absent = status.absent(&[]);
        check_without(without, &absent, |member| member.is_learner)?;
        let mut staying = status.members(&[]);
        let voters = staying.iter().filter(|member| !member.is_learner).count();
        staying.retain(|member| !contains_id(&absent, member.id));
        if staying.len() < FAULT_TOLERANT_MIN && voters >= FAULT_TOLERANT_MIN && !allows_fewer {
            return Err(FailoverRejection::TooFew(staying.len()));
        }
        let (left_out, leaving) = absent.into_iter().partition(|member| member.is_learner);
        Ok(Self { staying, leaving, left_out, cluster_id, last_mismatch: None })
    }

    /// The members that the command queries for a [`View`]: those that stay, and the voters.
    #[must_use]
    pub fn participants(&self, status: &ClusterStatus) -> Vec<MemberEntry> {
        let mut members = status.members(&self.staying);
        members.retain(|member| !member.is_learner || contains_id(&self.staying, member.id));
        members
    }

    /// The next step; `None` when the switchover is complete, and clients may use the members that
    /// stay. The current voters are a majority before and after each step. `status` and `view` must
    /// be new.
    ///
    /// # Errors
    /// If no step is safe now. See [`FailoverRejection::holds_move_up`].
    pub fn next_step(
        &mut self,
        status: &ClusterStatus,
        view: &View,
    ) -> Result<Option<Step>, FailoverRejection> {
        check_cluster(status, self.cluster_id)?;
        self.compare_lists(view)?;
        let members = &view.listing(view.leader).ok_or(FailoverRejection::NoQuorum)?.members;
        let is_current = |member: &MemberEntry| view.listing(member.id).is_some();
        let voters = || members.iter().filter(|member| !member.is_learner);
        if !is_majority(voters().filter(|member| is_current(member)).count(), voters().count()) {
            return Err(FailoverRejection::NoQuorum);
        }
        self.check_members(members, |member| {
            is_current(member) && status.report(member.id).is_some()
        })?;
        if let Some(step) = self.announcement_step(status) {
            return Ok(Some(step));
        }
        let staying = || members.iter().filter(|member| contains_id(&self.staying, member.id));
        if let Some(learner) = staying().find(|member| member.is_learner) {
            return Ok(Some(Step::Promote(learner.clone())));
        }
        if !contains_id(&self.staying, view.leader) {
            return Ok(staying().next().cloned().map(Step::Lead));
        }
        // Voters that are down are removed first, since each of the others is part of the quorum.
        let leaving = voters().filter(|member| contains_id(&self.leaving, member.id));
        Ok(leaving.min_by_key(|member| is_current(member)).cloned().map(Step::Remove))
    }

    /// The step that announces the switchover to the remaining members, unless all of them know of
    /// it.
    fn announcement_step(&self, status: &ClusterStatus) -> Option<Step> {
        let announcement = Announcement {
            cluster_id: self.cluster_id,
            staying: self.staying.clone(),
            leaving: self.leaving.clone(),
        };
        let lacks_announcement = |report: &&Report| !report.announcement.covers(&announcement);
        let ids: Vec<u64> =
            status.reports.iter().filter(lacks_announcement).map(|report| report.id).collect();
        if known_bug!("promoted-standby-miscounted") {
            return None;
        }
        if ids.is_empty() || self.leaving.is_empty() {
            return None;
        }
        Some(Step::Announce(announcement, ids))
    }

    /// Checks that all current members have the same cluster. A membership change can come between
    /// two of their responses, so only the same difference in the next view ends the switchover.
    fn compare_lists(&mut self, view: &View) -> Result<(), FailoverRejection> {
        if let Some(other) =
            view.current.iter().find(|listing| listing.cluster_id != self.cluster_id)
        {
            return Err(FailoverRejection::Elsewhere(other.name(), other.cluster_id));
        }
        let previous_mismatch = self.last_mismatch.take();
        let Some(first) = view.listing(view.leader).or(view.current.first()) else { return Ok(()) };
        let Some(other) = view.current.iter().find(|other| other.differs_from(first)) else {
            return Ok(());
        };
        self.last_mismatch = Some([other.clone(), first.clone()]);
        Err(match self.last_mismatch == previous_mismatch {
            true => FailoverRejection::ListsDiffer(other.name(), first.name()),
            false => FailoverRejection::Behind(other.name()),
        })
    }

    fn check_members(
        &self,
        members: &[MemberEntry],
        is_caught_up: impl Fn(&MemberEntry) -> bool,
    ) -> Result<(), FailoverRejection> {
        for member in &self.staying {
            if !contains_id(members, member.id) {
                return Err(FailoverRejection::NotListed(member.to_string()));
            }
            if known_bug!("lagging-standby-promoted") {
                continue;
            }
            if !is_caught_up(member) {
                return Err(FailoverRejection::Behind(member.to_string()));
            }
        }
        let is_planned = |member: &MemberEntry| {
            let is_left_out = member.is_learner && contains_id(&self.left_out, member.id);
            is_left_out
                || contains_id(&self.staying, member.id)
                || contains_id(&self.leaving, member.id)
        };
        match members.iter().find(|member| !is_planned(member)) {
            Some(member) if member.is_learner => {
                Err(FailoverRejection::Forgotten(member.to_string()))
            }
            Some(member) => Err(FailoverRejection::NewVoter(member.to_string())),
            None => Ok(()),
        }
    }
}

/// Checks that all members are in this cluster, that no failover has fenced it, and that it needs
/// no repair.
fn check_cluster(status: &ClusterStatus, cluster_id: u64) -> Result<(), FailoverRejection> {
    status.check_cluster_of(&status.members(&[]), &[cluster_id])?;
    for report in &status.reports {
        if let Some(successor) = &report.successor {
            return Err(FailoverRejection::Superseded(report.name(), successor.cluster_id));
        }
        if report.is_damaged {
            return Err(FailoverRejection::Damaged(report.name()));
        }
    }
    let newest = status.reports.iter().max_by_key(|report| report.applied);
    if newest.is_some_and(|report| report.has_alarm) {
        Err(FailoverRejection::Alarm)
    } else {
        Ok(())
    }
}

fn contains_id(members: &[MemberEntry], id: u64) -> bool {
    members.iter().any(|member| member.id == id)
}

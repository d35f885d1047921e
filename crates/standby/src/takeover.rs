//! Failover (`etcdctl standby takeover`): the standbys become the voters of a new cluster, with the
//! data of the most up-to-date one, the *source*.
//!
//! The command, a [`Failover`], makes a [`Plan`], and sends it first to the source, then to the
//! *followers*. Each checks it again with [`Plan::accept`]. All of them vote from the start, and
//! each leaves the old cluster only once, so two plans with the same members cannot both get a
//! quorum (split brain).
//!
//! A member responds as [`Contact::Busy`] before it queries the others. Of two sources, at least
//! one therefore sees the other, and rejects its plan.

mod loss;
mod steps;

use std::time::Duration;

use cluster::lineage::{drill_id, successor_id};
use cluster::{Cluster, Contact, cluster_id, is_majority};
use known_bugs::known_bug;

pub use self::loss::Loss;
pub use self::steps::{Failover, FollowUp, Step};
use crate::cluster_status::check_without;
use crate::plan::REVISION_BUMP_MIN;
pub use crate::plan::{Plan, REVISION_MAX};
use crate::{ClusterStatus, FailoverRejection, MemberEntry, Report};

/// The additional bump for each second in which the primary site may have kept accepting writes.
const REVISION_BUMP_PER_SECOND: i64 = 100_000;
/// The data age assumed for the bump if the true one is unknown or greater.
const AGE_MAX: Duration = Duration::from_secs(365 * 24 * 3600);

impl Plan {
    /// Plans a new failover.
    fn new(
        status: &ClusterStatus,
        without: &[String],
        is_drill: bool,
        seed: u64,
    ) -> Result<Self, FailoverRejection> {
        let newest = status.check()?;
        let left_behind = Self::check_absent(status, without, newest.cluster_id)?;
        Self::check_successors(status, None)?;
        // A follower that rejected the plan later would leave the source in a cluster of its own.
        status.reports.iter().try_for_each(Report::check_disks)?;
        let source = Self::choose_source(status)?
            .ok_or_else(|| FailoverRejection::Damaged(newest.name()))?;
        let age_seconds = source.age.unwrap_or(AGE_MAX).min(AGE_MAX).as_secs().cast_signed();
        let max_revision =
            status.reports.iter().fold(0, |highest, report| report.revision.max(highest));
        let reporting =
            status.members(&[]).into_iter().filter(|member| status.report(member.id).is_some());
        let entropy = cluster_id([source.cluster_id, source.id, seed]);
        let new_id = successor_id(source.cluster_id, entropy);
        Ok(Self {
            old_cluster_id: source.cluster_id,
            cluster_id: if is_drill { drill_id(new_id) } else { new_id },
            source: source.id,
            kept_revision: source.revision,
            new_revision: max_revision
                .saturating_add(REVISION_BUMP_MIN + age_seconds * REVISION_BUMP_PER_SECOND),
            members: reporting.map(|member| MemberEntry { is_learner: false, ..member }).collect(),
            left_behind,
        })
    }

    /// Checks that no standby is forgotten, and that the members which are not given are gone.
    /// Returns those.
    fn check_absent(
        status: &ClusterStatus,
        without: &[String],
        current_cluster_id: u64,
    ) -> Result<Vec<MemberEntry>, FailoverRejection> {
        // Until a cluster has served, its voters are standbys, and the primary site is still what
        // it takes over from.
        let earlier_plan = Self::unfinished_failover(status);
        let absent =
            status.absent(earlier_plan.map(|plan| &plan.left_behind[..]).unwrap_or_default());
        let is_standby = |member: &MemberEntry| {
            let mut switchovers = status.reports.iter().filter_map(Report::unfinished_switchover);
            member.is_learner
                || earlier_plan.is_some_and(|plan| plan.has_member(member.id))
                || switchovers.any(|announcement| announcement.is_staying(member))
        };
        check_without(without, &absent, is_standby)?;
        status.check_cluster_of(
            &absent,
            &[
                current_cluster_id,
                earlier_plan.map_or(current_cluster_id, |plan| plan.old_cluster_id),
            ],
        )?;
        if status.is_quorum() {
            return Err(FailoverRejection::HasQuorum);
        }
        match absent.iter().find(|member| status.responds(member)) {
            Some(member) => Err(FailoverRejection::Answers(member.to_string())),
            None if status.reports.iter().any(|report| report.has_quorum) => {
                Err(FailoverRejection::HasQuorum)
            }
            None => Ok(absent),
        }
    }

    /// Checks that no given member knows of a successor cluster, other than `expected_id`, that may
    /// have served.
    fn check_successors(
        status: &ClusterStatus,
        expected_id: Option<u64>,
    ) -> Result<(), FailoverRejection> {
        let members = status.members(&[]);
        for report in &status.reports {
            if let Some(successor) = &report.successor
                && Some(successor.cluster_id) != expected_id
                && successor.may_have_served(&members, |member| status.report(member.id).is_some())
            {
                return Err(FailoverRejection::Superseded(report.name(), successor.cluster_id));
            }
        }
        Ok(())
    }

    /// The most up-to-date member whose data is intact.
    fn choose_source(status: &ClusterStatus) -> Result<Option<&Report>, FailoverRejection> {
        let mut intact = status.reports.iter().filter(|report| !report.is_damaged);
        if known_bug!("failover-from-stale-standby") {
            return Ok(intact.max_by_key(|report| report.id));
        }
        let source =
            intact.clone().max_by_key(|report| (report.applied, report.revision, report.id));
        let Some(source) = source else { return Ok(None) };
        match intact.find(|report| report.revision > source.revision) {
            Some(other) => Err(FailoverRejection::Diverged(other.name(), source.name())),
            None => Ok(Some(source)),
        }
    }

    /// The failover that created the cluster of the given members, if none of them shows that this
    /// cluster has served.
    fn unfinished_failover(status: &ClusterStatus) -> Option<&Self> {
        let plan = status.reports.iter().find_map(Report::founding)?;
        if plan.has_served(status) { None } else { Some(plan) }
    }

    /// Whether a given member shows that the new cluster has had a quorum. Its log begins with one
    /// entry for each member.
    fn has_served(&self, status: &ClusterStatus) -> bool {
        let mut in_new_cluster =
            status.reports.iter().filter(|report| report.cluster_id == self.cluster_id);
        in_new_cluster.any(|report| report.has_quorum || report.applied > self.members.len() as u64)
    }

    /// The members that a member queries for [`Plan::accept`]: those of this plan, those that it
    /// knows, and those that the others know.
    #[must_use]
    pub fn members_to_ask(&self, local_view: &Cluster) -> Vec<MemberEntry> {
        let local_view: Vec<MemberEntry> =
            local_view.members().cloned().map(MemberEntry::from).collect();
        MemberEntry::merge(self.members.iter().chain(&local_view).chain(&self.left_behind))
    }

    /// Decides whether a member leaves its cluster for this plan. It must have built the report
    /// `local` while it responded as [`Contact::Busy`].
    ///
    /// # Errors
    /// If the member rejects the plan.
    pub fn accept(&self, local: &Report) -> Result<(), FailoverRejection> {
        if !self.is_valid() || !self.has_member(local.id) {
            return Err(FailoverRejection::Invalid);
        }
        if local.cluster_id != self.old_cluster_id || self.has_competing_successor(local) {
            return Err(FailoverRejection::Overtaken(local.name()));
        }
        local.check_disks()?;
        if local.id == self.source {
            self.accept_as_source(local)
        } else {
            self.accept_as_follower(local)
        }
    }

    /// Whether a member knows of another successor cluster that may have served.
    fn has_competing_successor(&self, local: &Report) -> bool {
        let contacts = [self.old_cluster_id, self.cluster_id].map(Contact::Standby);
        let is_non_participant =
            |member: &MemberEntry| member.id == local.id || contacts.contains(&member.contact);
        local.successor.as_ref().is_some_and(|successor| {
            successor.cluster_id != self.cluster_id
                && successor.may_have_served(&local.members, is_non_participant)
        })
    }

    fn accept_as_source(&self, local: &Report) -> Result<(), FailoverRejection> {
        self.check_primary_site_down(local)?;
        if local.revision != self.kept_revision || local.is_damaged {
            return Err(FailoverRejection::Changed(local.name()));
        }
        if known_bug!("concurrent-failovers") {
            return Ok(());
        }
        self.other_members(local).try_for_each(|member| match member.contact {
            Contact::Standby(id) if id == self.old_cluster_id => Ok(()),
            Contact::Standby(_) | Contact::Busy => {
                Err(FailoverRejection::Overtaken(member.to_string()))
            }
            Contact::Silent | Contact::Ordinary => {
                Err(FailoverRejection::Unreachable(local.name(), member.to_string()))
            }
        })
    }

    fn accept_as_follower(&self, local: &Report) -> Result<(), FailoverRejection> {
        let has_joined_new_cluster =
            |member: &&MemberEntry| member.contact == Contact::Standby(self.cluster_id);
        match self.other_members(local).filter(has_joined_new_cluster).count() {
            0 => Err(FailoverRejection::NotFounded(local.name())),
            // The new cluster serves already, so it no longer matters whether the primary site is
            // back.
            in_new_cluster if is_majority(in_new_cluster, self.members.len()) => Ok(()),
            _ => self.check_not_outdated(local),
        }
    }

    /// Checks that the primary site has not come back since the source left it.
    fn check_not_outdated(&self, local: &Report) -> Result<(), FailoverRejection> {
        let rejection = if self.check_primary_site_down(local).is_err() {
            FailoverRejection::SiteIsBack(self.source_name())
        } else if self.is_older_than(local) {
            FailoverRejection::Newer(local.name(), self.source_name())
        } else {
            return Ok(());
        };
        // Only a cluster that has never had a majority can be abandoned without a loss.
        let is_in_old_cluster =
            |member: &&MemberEntry| member.contact == Contact::Standby(self.old_cluster_id);
        let old_cluster_count = 1 + self.other_members(local).filter(is_in_old_cluster).count();
        let may_have_served =
            is_majority(self.members.len().saturating_sub(old_cluster_count), self.members.len());
        Err(if may_have_served { FailoverRejection::InDoubt(local.name()) } else { rejection })
    }

    /// Whether a member has revisions of the old cluster that the new one lacks.
    fn drops_data_of(&self, report: &Report) -> bool {
        report.cluster_id == self.old_cluster_id && report.revision > self.kept_revision
    }

    /// Whether a member would be a better source.
    fn is_older_than(&self, report: &Report) -> bool {
        if known_bug!("failover-drops-newer-data") {
            return false;
        }
        self.drops_data_of(report) && !report.is_damaged
    }

    /// Checks that a member has heard from none of those that are left behind.
    fn check_primary_site_down(&self, report: &Report) -> Result<(), FailoverRejection> {
        let is_responding = |member: &&MemberEntry| {
            !self.has_member(member.id) && member.contact != Contact::Silent
        };
        match report.members.iter().find(is_responding) {
            Some(member) => Err(FailoverRejection::Answers(member.to_string())),
            None if report.has_quorum => Err(FailoverRejection::HasQuorum),
            None => Ok(()),
        }
    }

    /// Whether a confirmation of `other` holds for this plan, too.
    fn keeps_same_data(&self, other: &Self) -> bool {
        *self == Self { new_revision: self.new_revision, ..other.clone() }
    }

    fn other_members<'a>(&self, local: &'a Report) -> impl Iterator<Item = &'a MemberEntry> {
        local.members.iter().filter(|member| member.id != local.id && self.has_member(member.id))
    }

    /// Whether a member is in the new cluster, or has yet to join it.
    fn covers(&self, report: &Report) -> bool {
        report.cluster_id == self.cluster_id
            || (report.cluster_id == self.old_cluster_id && self.has_member(report.id))
    }
}

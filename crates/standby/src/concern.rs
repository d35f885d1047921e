//! Problems of the standbys that need an operator's attention, besides replication lag.

use cluster::Contact;

use crate::{ClusterStatus, FailoverRejection, Listing, MemberEntry, Report, Shortage};

/// A state that needs an operator. The strings in the variants are the names of members.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Concern {
    /// Some members of a plan are still in the old cluster.
    #[error(
        "the takeover with the data of {0} is unfinished. Run `etcdctl standby takeover` again, with all standbys"
    )]
    UnfinishedTakeover(String),
    /// A member of the old cluster is not in the plan.
    #[error(
        "{0} was left behind by a takeover, and has old data. To bring it back, move its data directory away, and add it to the new cluster with `etcdctl member add`"
    )]
    LeftBehind(String),
    /// Two members have different cluster IDs, and no plan explains that.
    #[error(
        "{0} and {1} are in different clusters, as after a takeover or a restore. After a takeover, give all standbys in --endpoints to see which has old data. A restored cluster has no standbys: move their data directories away, and add them again"
    )]
    Apart(String, String),
    /// A member cannot complete a linearizable read.
    #[error(
        "{0} is not current with a quorum. Check the voters and the link to them, and that it does not run on an old data directory, such as one from before a restore"
    )]
    NotCurrent(String),
    /// A member in `--endpoints` is a voter, and so is this one, which is not in `--endpoints`.
    #[error(
        "{0} votes, and is not among --endpoints, as in a move that is unfinished. If it is in the other site, run `etcdctl standby move` again, with all standbys. If it is in this site, add it to --endpoints, or remove it if it is lost"
    )]
    UnfinishedMove(String),
    /// A standby could not take writes as a voter.
    #[error("{0} has no space: {1}. {advice}", advice = .1.advice())]
    NoSpace(String, Shortage),
    /// A switchover would be rejected for this reason.
    #[error(transparent)]
    Blocked(FailoverRejection),
}

impl Concern {
    /// Whether a membership change can cause this transiently, so that a second poll must confirm
    /// it.
    #[must_use]
    pub fn may_pass(&self) -> bool {
        matches!(self, Self::Blocked(FailoverRejection::ListsDiffer(..)))
    }
}

fn space_problem(report: &Report) -> Option<Concern> {
    report.shortage.map(|shortage| Concern::NoSpace(report.name(), shortage))
}

impl ClusterStatus {
    /// The most severe problem of each member, without duplicates.
    #[must_use]
    pub fn concerns(&self) -> Vec<Concern> {
        let mut concerns = Vec::new();
        for report in &self.reports {
            let concern = self.failover_problem(report).or_else(|| self.cluster_problem(report));
            concerns.extend(concern.filter(|concern| !concerns.contains(concern)));
        }
        concerns
    }

    /// Checks that the given members have enough free space, as each step of a switchover requires.
    ///
    /// # Errors
    /// If one of them has a [`Shortage`].
    pub fn check_space(&self) -> Result<(), Concern> {
        self.reports.iter().find_map(space_problem).map_or(Ok(()), Err)
    }

    fn failover_problem(&self, member_report: &Report) -> Option<Concern> {
        let mut plans = self.reports.iter().filter_map(Report::founding);
        if let Some(plan) = plans.find(|plan| plan.old_cluster_id == member_report.cluster_id) {
            return Some(match plan.has_member(member_report.id) {
                true => Concern::UnfinishedTakeover(plan.source_name()),
                false => Concern::LeftBehind(member_report.name()),
            });
        }
        let plan = member_report.founding()?;
        let has_stragglers = member_report.members.iter().any(|member| {
            plan.has_member(member.id) && member.contact == Contact::Standby(plan.old_cluster_id)
        });
        has_stragglers.then(|| Concern::UnfinishedTakeover(plan.source_name()))
    }

    fn cluster_problem(&self, member_report: &Report) -> Option<Concern> {
        // A given member of the former cluster has a concern of its own.
        let old_cluster_id = member_report.founding().map(|plan| plan.old_cluster_id);
        let is_other_cluster = |report: &&Report| {
            report.cluster_id != member_report.cluster_id
                && Some(report.cluster_id) != old_cluster_id
        };
        let reporting = self.reports.iter().find(is_other_cluster);
        let is_elsewhere = |member: &&MemberEntry| {
            member_report.cluster_of(member).is_some_and(|id| id != member_report.cluster_id)
        };
        let listed = member_report.members.iter().find(is_elsewhere);
        if let Some(other) = reporting {
            return Some(Concern::Apart(member_report.name(), other.name()));
        }
        if let Some(other) = listed {
            return Some(Concern::Apart(member_report.name(), other.to_string()));
        }
        if let Some(successor) = &member_report.successor {
            return Some(Concern::Blocked(FailoverRejection::Superseded(
                member_report.name(),
                successor.cluster_id,
            )));
        }
        // A full disk explains why the member is not current, but an exhausted quota does not.
        if !member_report.has_quorum && member_report.shortage != Some(Shortage::Disk) {
            return Some(Concern::NotCurrent(member_report.name()));
        }
        space_problem(member_report)
            .or_else(|| self.member_list_problem(member_report))
            .or_else(|| self.switchover_problem(member_report))
    }

    /// Compares the list of a member with those of the voters, and of the given members that are
    /// current.
    fn member_list_problem(&self, member_report: &Report) -> Option<Concern> {
        let is_current =
            |report: &&Report| report.has_quorum && report.cluster_id == member_report.cluster_id;
        let reporting = self.reports.iter().filter(is_current).map(Report::to_listing);
        // A member that waits for its data has no list yet.
        let is_relevant = |listing: &&Listing| {
            !listing.members.is_empty()
                && member_report
                    .member(listing.id)
                    .is_some_and(|member| self.is_other_voter(member))
        };
        let mut others =
            member_report.listings.iter().filter(is_relevant).cloned().chain(reporting);
        let listing = member_report.to_listing();
        let mut names =
            [member_report.name(), others.find(|other| other.differs_from(&listing))?.name()];
        names.sort();
        let [first, second] = names;
        Some(Concern::Blocked(FailoverRejection::ListsDiffer(first, second)))
    }

    /// From the first promotion of a switchover to its last step, the given members share the votes
    /// with others. A promotion by hand is not announced, so any voter that is not given counts,
    /// unless it may be at an endpoint that has not responded.
    fn switchover_problem(&self, member_report: &Report) -> Option<Concern> {
        let mut others = member_report.members.iter().filter(|member| self.is_other_voter(member));
        let is_leaving = |member: &&MemberEntry| {
            member_report
                .unfinished_switchover()
                .is_some_and(|announcement| announcement.is_leaving(member.id))
        };
        let other = match others.clone().find(is_leaving) {
            Some(leaving) => leaving,
            None if self.gaps == 0 => others.next()?,
            None => return None,
        };
        let is_voter =
            member_report.member(member_report.id).is_some_and(|member| !member.is_learner);
        if is_voter { Some(Concern::UnfinishedMove(other.to_string())) } else { None }
    }

    fn is_other_voter(&self, member: &MemberEntry) -> bool {
        !member.is_learner && self.report(member.id).is_none()
    }
}

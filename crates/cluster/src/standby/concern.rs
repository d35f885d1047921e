//! Problems of the standbys that need an operator's attention, besides replication lag.

use super::{Contact, Listing, Refusal, Report, Seat, Shortage, Survey};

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
    Obstacle(Refusal),
}

impl Concern {
    /// Whether a membership change can cause this transiently, so that a second survey must confirm
    /// it.
    #[must_use]
    pub fn may_pass(&self) -> bool {
        matches!(self, Self::Obstacle(Refusal::ListsDiffer(..)))
    }
}

impl Survey {
    /// The most severe problem of each member, without duplicates.
    #[must_use]
    pub fn concerns(&self) -> Vec<Concern> {
        let mut concerns = Vec::new();
        for report in &self.reports {
            let concern = self.about_failover(report).or_else(|| self.about_cluster(report));
            concerns.extend(concern.filter(|concern| !concerns.contains(concern)));
        }
        concerns
    }

    /// Checks that the given members have enough free space, as each step of a switchover requires.
    ///
    /// # Errors
    /// If one of them has a [`Shortage`].
    pub fn check_space(&self) -> Result<(), Concern> {
        self.reports.iter().find_map(|report| self.about_space(report)).map_or(Ok(()), Err)
    }

    fn about_space(&self, own: &Report) -> Option<Concern> {
        self.shortages.get(&own.id).map(|shortage| Concern::NoSpace(own.name(), *shortage))
    }

    fn about_failover(&self, own: &Report) -> Option<Concern> {
        let mut plans = self.reports.iter().filter_map(Report::founding);
        if let Some(plan) = plans.find(|plan| plan.old_cluster_id == own.cluster_id) {
            return Some(match plan.has(own.id) {
                true => Concern::UnfinishedTakeover(plan.source_name()),
                false => Concern::LeftBehind(own.name()),
            });
        }
        let plan = own.founding()?;
        let has_rest = own
            .members
            .iter()
            .any(|seat| plan.has(seat.id) && seat.contact == Contact::Standby(plan.old_cluster_id));
        has_rest.then(|| Concern::UnfinishedTakeover(plan.source_name()))
    }

    fn about_cluster(&self, own: &Report) -> Option<Concern> {
        // A given member of the former cluster has a concern of its own.
        let former = own.founding().map(|plan| plan.old_cluster_id);
        let is_foreign =
            |it: &&Report| it.cluster_id != own.cluster_id && Some(it.cluster_id) != former;
        let given = self.reports.iter().find(is_foreign);
        let is_elsewhere =
            |seat: &&Seat| own.cluster_of(seat).is_some_and(|id| id != own.cluster_id);
        let listed = own.members.iter().find(is_elsewhere);
        if let Some(other) = given.map(Report::name).or(listed.map(ToString::to_string)) {
            return Some(Concern::Apart(own.name(), other));
        }
        if let Some(successor) = &own.successor {
            return Some(Concern::Obstacle(Refusal::Superseded(own.name(), successor.cluster_id)));
        }
        // A full disk explains why the member is not current, but an exhausted quota does not.
        if !own.has_quorum && self.shortages.get(&own.id) != Some(&Shortage::Disk) {
            return Some(Concern::NotCurrent(own.name()));
        }
        self.about_space(own)
            .or_else(|| self.about_lists(own))
            .or_else(|| self.about_switchover(own))
    }

    /// Compares the list of a member with those of the voters, and of the given members that are
    /// current.
    fn about_lists(&self, own: &Report) -> Option<Concern> {
        let is_current = |it: &&Report| it.has_quorum && it.cluster_id == own.cluster_id;
        let given = self.reports.iter().filter(is_current).map(Report::to_listing);
        // A member that waits for its data has no list yet.
        let counts = |it: &&Listing| {
            !it.members.is_empty() && own.seat(it.id).is_some_and(|seat| self.is_other_voter(seat))
        };
        let mut others = own.listings.iter().filter(counts).cloned().chain(given);
        let listing = own.to_listing();
        let mut names = [own.name(), others.find(|it| it.differs_from(&listing))?.name()];
        names.sort();
        let [first, second] = names;
        Some(Concern::Obstacle(Refusal::ListsDiffer(first, second)))
    }

    /// From the first promotion of a switchover to its last step, the given members share the votes
    /// with others. A switchover of an earlier release is not announced, so any voter that is not
    /// given counts, unless it may be at an endpoint that has not responded.
    fn about_switchover(&self, own: &Report) -> Option<Concern> {
        let mut others = own.members.iter().filter(|seat| self.is_other_voter(seat));
        let is_leaving =
            |seat: &&Seat| own.unfinished_switchover().is_some_and(|it| it.is_leaving(seat.id));
        let other = match others.clone().find(is_leaving) {
            Some(leaving) => leaving,
            None if self.gaps == 0 => others.next()?,
            None => return None,
        };
        let votes = own.seat(own.id).is_some_and(|seat| !seat.is_learner);
        votes.then(|| Concern::UnfinishedMove(other.to_string()))
    }

    fn is_other_voter(&self, seat: &Seat) -> bool {
        !seat.is_learner && self.report(seat.id).is_none()
    }
}

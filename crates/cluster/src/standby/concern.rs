//! What an operator must know about the standbys, besides their lag.

use super::{Contact, Report, Survey};

/// A state that needs an operator. The texts in the variants are the names of members.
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
    /// Two members have different cluster ids, and no plan explains that.
    #[error(
        "{0} and {1} are in different clusters, as after a takeover. Give all standbys in --endpoints to see which has old data"
    )]
    Apart(String, String),
    /// A member cannot complete a linearizable read.
    #[error(
        "{0} is not current with a quorum. Check the voters and the link to them, and that it does not run on an old data directory"
    )]
    NotCurrent(String),
    /// Both sites have voters.
    #[error(
        "both sites have voters, as in a move that is unfinished. Run `etcdctl standby move` again, with all standbys"
    )]
    UnfinishedMove,
}

impl Survey {
    /// The gravest concern about each member, without repetitions.
    #[must_use]
    pub fn concerns(&self) -> Vec<Concern> {
        let mut concerns = Vec::new();
        for report in &self.reports {
            let concern = self.about_takeover(report).or_else(|| self.about_cluster(report));
            concerns.extend(concern.filter(|concern| !concerns.contains(concern)));
        }
        concerns
    }

    fn about_takeover(&self, own: &Report) -> Option<Concern> {
        let mut plans = self.reports.iter().filter_map(|report| report.takeover.as_ref());
        if let Some(plan) = plans.find(|plan| plan.old_cluster_id == own.cluster_id) {
            return Some(match plan.has(own.id) {
                true => Concern::UnfinishedTakeover(plan.source_name()),
                false => Concern::LeftBehind(own.name()),
            });
        }
        let plan = own.takeover.as_ref()?;
        let has_rest = own
            .members
            .iter()
            .any(|seat| plan.has(seat.id) && seat.contact == Contact::Standby(plan.old_cluster_id));
        has_rest.then(|| Concern::UnfinishedTakeover(plan.source_name()))
    }

    fn about_cluster(&self, own: &Report) -> Option<Concern> {
        let former = own.takeover.as_ref().map(|plan| plan.old_cluster_id);
        let is_foreign = |id| id != own.cluster_id && Some(id) != former;
        let given = self.reports.iter().find(|report| is_foreign(report.cluster_id));
        let listed = own
            .members
            .iter()
            .find(|seat| matches!(seat.contact, Contact::Standby(id) if is_foreign(id)));
        if let Some(other) = given.map(Report::name).or(listed.map(ToString::to_string)) {
            return Some(Concern::Apart(own.name(), other));
        }
        if !own.has_quorum {
            return Some(Concern::NotCurrent(own.name()));
        }
        self.is_moving(own).then_some(Concern::UnfinishedMove)
    }

    /// A voter that is not given may be in this site, too. It is not if it lacks `--standby`, or if this site still has learners.
    fn is_moving(&self, own: &Report) -> bool {
        let has_learners =
            own.members.iter().any(|seat| seat.is_learner && self.report(seat.id).is_some());
        let mut others =
            own.members.iter().filter(|seat| !seat.is_learner && self.report(seat.id).is_none());
        own.seat(own.id).is_some_and(|seat| !seat.is_learner)
            && others.any(|seat| has_learners || seat.contact == Contact::Ordinary)
    }
}

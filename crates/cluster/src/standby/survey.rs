//! The standbys that an operator has given to a command.

use super::{Refusal, Report, Seat, is_majority};

/// What the command has found.
#[derive(Clone, Debug, Default)]
pub struct Survey {
    /// The answers of the given endpoints.
    pub reports: Vec<Report>,
    /// Whether one of them has not answered.
    pub has_gaps: bool,
}

impl Survey {
    /// The answer of a member.
    #[must_use]
    pub fn report(&self, id: u64) -> Option<&Report> {
        self.reports.iter().find(|report| report.id == id)
    }

    /// The members that are not among the given ones.
    pub fn left_behind(&self) -> impl Iterator<Item = &Seat> {
        let members = self.newest().into_iter().flat_map(|newest| &newest.members);
        members.filter(|seat| self.report(seat.id).is_none())
    }

    fn newest(&self) -> Option<&Report> {
        self.reports.iter().max_by_key(|report| report.applied)
    }

    /// Whether each of the given members takes them for a majority of the voters. If only some do, they may never elect a leader.
    pub(super) fn is_quorum(&self) -> bool {
        self.reports.iter().all(|report| {
            let voters = report.members.iter().filter(|seat| !seat.is_learner);
            let given = voters.clone().filter(|seat| self.report(seat.id).is_some());
            is_majority(given.count(), voters.count())
        })
    }

    /// Checks that all given members answer and are listed once each, and that no learner was forgotten. `without` has the names or ids of
    /// those that the operator leaves out. Returns the report of the member that has applied the most.
    pub(super) fn check(&self, without: &[String]) -> Result<&Report, Refusal> {
        let newest = self.newest().filter(|_| !self.has_gaps).ok_or(Refusal::Unanswered)?;
        let reports = &self.reports;
        let count = |id: u64| reports.iter().filter(|report| report.id == id).count();
        for report in reports {
            if report.cluster_id != newest.cluster_id {
                return Err(Refusal::OtherCluster(report.name(), newest.name()));
            }
            if count(report.id) > 1 {
                return Err(Refusal::Twice(report.name()));
            }
            if newest.seat(report.id).is_none() {
                return Err(Refusal::NotListed(report.name()));
            }
        }
        if let Some(name) =
            without.iter().find(|name| !self.left_behind().any(|seat| seat.is_called(name)))
        {
            return Err(Refusal::Unknown(name.clone()));
        }
        let is_left_out = |seat: &Seat| without.iter().any(|name| seat.is_called(name));
        match self.left_behind().find(|seat| seat.is_learner && !is_left_out(seat)) {
            Some(seat) => Err(Refusal::Forgotten(seat.to_string())),
            None => Ok(newest),
        }
    }
}

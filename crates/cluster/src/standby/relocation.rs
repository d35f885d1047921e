//! Planned switchover (`etcdctl standby move`): promotes the standbys, transfers leadership to one
//! of them, and removes the other voters.
//!
//! Each step is derived from the current state of the members alone, so an interrupted switchover
//! resumes where it stopped.

use known_bugs::known_bug;

use super::survey::check_without;
use super::{Announcement, Listing, Refusal, Report, Seat, Survey, is_majority};

/// The minimum number of voters that tolerates one failure.
const REDUNDANT: usize = 3;

/// What the operator confirms.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Move {
    /// The voters after the switchover.
    pub staying: Vec<Seat>,
    /// The voters that are removed.
    pub leaving: Vec<Seat>,
    /// The learners that stay learners.
    pub left_out: Vec<Seat>,
    cluster_id: u64,
    /// The two lists that have differed in the last view.
    difference: Option<[Listing; 2]>,
}

/// The cluster just before a step.
#[derive(Clone, Debug, Default)]
pub struct View {
    /// What each of [`Move::participants`] lists after a linearizable read, if it has just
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
    Promote(Seat),
    /// Transfer leadership to this member.
    Lead(Seat),
    /// Remove this voter.
    Remove(Seat),
}

impl Move {
    /// Plans the switchover to the members of `survey`. The learners in `without` stay learners.
    ///
    /// # Errors
    /// If the operator may have named the wrong members, or the cluster needs a repair first.
    pub fn new(survey: &Survey, without: &[String], allows_fewer: bool) -> Result<Self, Refusal> {
        let cluster_id = survey.check()?.cluster_id;
        check_cluster(survey, cluster_id)?;
        let absent = survey.absent(&[]);
        check_without(without, &absent, |seat| seat.is_learner)?;
        let mut staying = survey.members(&[]);
        let voters = staying.iter().filter(|seat| !seat.is_learner).count();
        staying.retain(|seat| !has(&absent, seat.id));
        if staying.len() < REDUNDANT && voters >= REDUNDANT && !allows_fewer {
            return Err(Refusal::TooFew(staying.len()));
        }
        let (left_out, leaving) = absent.into_iter().partition(|seat| seat.is_learner);
        Ok(Self { staying, leaving, left_out, cluster_id, difference: None })
    }

    /// The members that the command queries for a [`View`]: those that stay, and the voters.
    #[must_use]
    pub fn participants(&self, survey: &Survey) -> Vec<Seat> {
        let mut seats = survey.members(&self.staying);
        seats.retain(|seat| !seat.is_learner || has(&self.staying, seat.id));
        seats
    }

    /// The next step; `None` when the switchover is complete, and clients may use the members that
    /// stay. The current voters are a majority before and after each step. `survey` and `view` must
    /// be new.
    ///
    /// # Errors
    /// If no step is safe now. See [`Refusal::holds_move_up`].
    pub fn next_step(&mut self, survey: &Survey, view: &View) -> Result<Option<Step>, Refusal> {
        check_cluster(survey, self.cluster_id)?;
        self.compare_lists(view)?;
        let members = &view.listing(view.leader).ok_or(Refusal::NoQuorum)?.members;
        let is_current = |seat: &Seat| view.listing(seat.id).is_some();
        let voters = || members.iter().filter(|seat| !seat.is_learner);
        if !is_majority(voters().filter(|seat| is_current(seat)).count(), voters().count()) {
            return Err(Refusal::NoQuorum);
        }
        self.check_members(members, |seat| is_current(seat) && survey.report(seat.id).is_some())?;
        if let Some(step) = self.announce(survey) {
            return Ok(Some(step));
        }
        let staying = || members.iter().filter(|seat| has(&self.staying, seat.id));
        if let Some(learner) = staying().find(|seat| seat.is_learner) {
            return Ok(Some(Step::Promote(learner.clone())));
        }
        if !has(&self.staying, view.leader) {
            return Ok(staying().next().cloned().map(Step::Lead));
        }
        // Voters that are down are removed first, since each of the others is part of the quorum.
        let leaving = voters().filter(|seat| has(&self.leaving, seat.id));
        Ok(leaving.min_by_key(|seat| is_current(seat)).cloned().map(Step::Remove))
    }

    /// The step that announces the switchover to the remaining members, unless all of them know of
    /// it.
    fn announce(&self, survey: &Survey) -> Option<Step> {
        let announcement = Announcement {
            cluster_id: self.cluster_id,
            staying: self.staying.clone(),
            leaving: self.leaving.clone(),
        };
        let lacks =
            |it: &&Report| it.announcement.as_ref().is_some_and(|it| !it.covers(&announcement));
        let ids: Vec<u64> = survey.reports.iter().filter(lacks).map(|report| report.id).collect();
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
    fn compare_lists(&mut self, view: &View) -> Result<(), Refusal> {
        if let Some(other) = view.current.iter().find(|it| it.cluster_id != self.cluster_id) {
            return Err(Refusal::Elsewhere(other.name(), other.cluster_id));
        }
        let earlier = self.difference.take();
        let Some(first) = view.listing(view.leader).or(view.current.first()) else { return Ok(()) };
        let Some(other) = view.current.iter().find(|it| it.differs_from(first)) else {
            return Ok(());
        };
        self.difference = Some([other.clone(), first.clone()]);
        Err(match self.difference == earlier {
            true => Refusal::ListsDiffer(other.name(), first.name()),
            false => Refusal::Behind(other.name()),
        })
    }

    fn check_members(
        &self,
        members: &[Seat],
        is_fit: impl Fn(&Seat) -> bool,
    ) -> Result<(), Refusal> {
        for seat in &self.staying {
            if !has(members, seat.id) {
                return Err(Refusal::NotListed(seat.to_string()));
            }
            if known_bug!("lagging-standby-promoted") {
                continue;
            }
            if !is_fit(seat) {
                return Err(Refusal::Behind(seat.to_string()));
            }
        }
        let is_planned = |seat: &Seat| {
            let is_left_out = seat.is_learner && has(&self.left_out, seat.id);
            is_left_out || has(&self.staying, seat.id) || has(&self.leaving, seat.id)
        };
        match members.iter().find(|seat| !is_planned(seat)) {
            Some(seat) if seat.is_learner => Err(Refusal::Forgotten(seat.to_string())),
            Some(seat) => Err(Refusal::NewVoter(seat.to_string())),
            None => Ok(()),
        }
    }
}

/// Checks that all members are in this cluster, that no failover has fenced it, and that it needs
/// no repair.
fn check_cluster(survey: &Survey, cluster_id: u64) -> Result<(), Refusal> {
    survey.check_cluster_of(&survey.members(&[]), &[cluster_id])?;
    for report in &survey.reports {
        if let Some(successor) = &report.successor {
            return Err(Refusal::Superseded(report.name(), successor.cluster_id));
        }
        if report.is_damaged {
            return Err(Refusal::Damaged(report.name()));
        }
    }
    let newest = survey.reports.iter().max_by_key(|report| report.applied);
    if newest.is_some_and(|report| report.has_alarm) { Err(Refusal::Alarm) } else { Ok(()) }
}

fn has(seats: &[Seat], id: u64) -> bool {
    seats.iter().any(|seat| seat.id == id)
}

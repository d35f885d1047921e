//! A move: the standbys get votes, one of them leads, and the other voters are removed.
//!
//! Each step follows from the present members alone, so a move goes on wherever it was interrupted.

use std::collections::BTreeSet;

use known_bugs::known_bug;

use super::{Refusal, Seat, Survey, is_majority};

/// The fewest voters that survive a failure.
const REDUNDANT: usize = 3;

/// What the operator confirms.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Move {
    /// The voters in the end.
    pub staying: Vec<Seat>,
    /// The voters that are removed.
    pub leaving: Vec<Seat>,
}

/// The cluster just before a step.
#[derive(Clone, Debug, Default)]
pub struct View {
    /// The members after a linearizable read.
    pub members: Vec<Seat>,
    /// The members that have just completed such a read.
    pub current: BTreeSet<u64>,
    /// The id of the leader.
    pub leader: u64,
}

/// A request to the leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Give this standby a vote.
    Promote(Seat),
    /// Hand the leadership to this member.
    Lead(Seat),
    /// Remove this voter.
    Remove(Seat),
}

impl Move {
    /// Plans the move to the members of `survey`. The learners in `without` stay learners.
    ///
    /// # Errors
    /// If the operator may have named the wrong members, or the cluster needs a repair first.
    pub fn new(survey: &Survey, without: &[String], allows_fewer: bool) -> Result<Self, Refusal> {
        let newest = survey.check(without)?;
        if let Some(damaged) = survey.reports.iter().find(|report| report.is_damaged) {
            return Err(Refusal::Damaged(damaged.name()));
        }
        if newest.has_alarm {
            return Err(Refusal::Alarm);
        }
        let stays = |seat: &Seat| survey.report(seat.id).is_some();
        let (staying, mut leaving): (Vec<_>, Vec<_>) =
            newest.members.iter().cloned().partition(stays);
        leaving.retain(|seat| !seat.is_learner);
        let voters = newest.members.iter().filter(|seat| !seat.is_learner).count();
        if staying.len() < REDUNDANT && voters >= REDUNDANT && !allows_fewer {
            return Err(Refusal::TooFew(staying.len()));
        }
        Ok(Self { staying, leaving })
    }

    /// The next step; `None` when the move is complete. The current voters are a majority before and after each.
    ///
    /// # Errors
    /// If no step is safe now.
    pub fn next_step(&self, view: &View) -> Result<Option<Step>, Refusal> {
        let is_current = |seat: &Seat| view.current.contains(&seat.id);
        let voters = || view.members.iter().filter(|seat| !seat.is_learner);
        let current_voters = voters().filter(|seat| is_current(seat)).count();
        if !is_majority(current_voters, voters().count()) || !view.current.contains(&view.leader) {
            return Err(Refusal::NoQuorum);
        }
        self.check_members(view)?;
        let staying = || view.members.iter().filter(|seat| has(&self.staying, seat.id));
        if let Some(learner) = staying().find(|seat| seat.is_learner) {
            return Ok(Some(Step::Promote(learner.clone())));
        }
        if !has(&self.staying, view.leader) {
            return Ok(staying().next().cloned().map(Step::Lead));
        }
        // Voters that are down go first, since each of the others is part of the quorum.
        let leaving = voters().filter(|seat| has(&self.leaving, seat.id));
        Ok(leaving.min_by_key(|seat| is_current(seat)).cloned().map(Step::Remove))
    }

    fn check_members(&self, view: &View) -> Result<(), Refusal> {
        for seat in &self.staying {
            if !has(&view.members, seat.id) {
                return Err(Refusal::NotListed(seat.to_string()));
            }
            if !view.current.contains(&seat.id) && !known_bug!("standby-behind") {
                return Err(Refusal::Behind(seat.to_string()));
            }
        }
        let is_planned = |id| has(&self.staying, id) || has(&self.leaving, id);
        match view.members.iter().find(|seat| !seat.is_learner && !is_planned(seat.id)) {
            Some(seat) => Err(Refusal::NewVoter(seat.to_string())),
            None => Ok(()),
        }
    }
}

fn has(seats: &[Seat], id: u64) -> bool {
    seats.iter().any(|seat| seat.id == id)
}

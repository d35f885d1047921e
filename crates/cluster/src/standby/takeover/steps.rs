//! The command's side of a failover. Each step follows from a new survey, so a new and a resumed
//! failover pass the same checks.

use known_bugs::known_bug;

use super::{Loss, Plan};
use crate::is_majority;
use crate::standby::{Refusal, Report, Seat, Survey};

/// One run of the command.
#[derive(Clone, Debug)]
pub struct Takeover {
    plan: Plan,
    /// The earlier failover that created the old cluster, if that cluster is not known to have
    /// served.
    earlier: Option<Plan>,
    without: Vec<String>,
    seed: u64,
    stage: Stage,
    /// The losses that the operator has been asked to confirm.
    named: Vec<Loss>,
    /// How often followers were chosen. They are chosen round robin, so that one that rejects the
    /// plan does not block the others.
    offers: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// No member has the plan.
    Planned,
    /// The source may have it.
    Offered,
    /// A member has responded for the new cluster.
    Founded,
}

/// What the command does next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Show these losses, and exit unless the operator confirms them.
    Confirm(Vec<Loss>),
    /// Send the plan to the member with this ID. See [`Takeover::ends_with`] for how a rejection is
    /// handled.
    Offer(u64),
    /// Poll again, since members are restarting or receiving the data.
    Wait,
    /// All given members serve in the new cluster. Clients may use them, and no others.
    Done(Ending),
}

/// What is left to the operator after a failover.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Ending {
    /// The voters of the new cluster that were left out.
    pub left_out: Vec<Seat>,
    /// The members that only the old cluster has.
    pub left_behind: Vec<Seat>,
    /// What is lost because some of those still respond.
    pub losses: Vec<Loss>,
}

impl Takeover {
    /// Plans a failover, or finds the one that has begun. `without` has the names or IDs of the
    /// standbys that are left out, and `seed` must differ for each command.
    ///
    /// # Errors
    /// If a failover is not needed, or may lose more than it has to.
    pub fn begin(survey: &Survey, without: &[String], seed: u64) -> Result<Self, Refusal> {
        let (plan, earlier, stage) = match plan_to_resume(survey) {
            Some(plan) => {
                check_names(plan, survey, without)?;
                (plan.clone(), None, Stage::Founded)
            }
            None => {
                let plan = Plan::new(survey, without, seed)?;
                (plan, Plan::unfinished(survey).cloned(), Stage::Planned)
            }
        };
        let without = without.to_vec();
        Ok(Self { plan, earlier, without, seed, stage, named: Vec::new(), offers: 0 })
    }

    /// The plan for the members.
    #[must_use]
    pub fn plan(&self) -> &Plan {
        &self.plan
    }

    /// The plan that has left the last cluster that is known to have served. The lost writes are
    /// there.
    #[must_use]
    pub fn origin(&self) -> &Plan {
        self.earlier.as_ref().unwrap_or(&self.plan)
    }

    /// Whether the new cluster exists.
    #[must_use]
    pub fn is_founded(&self) -> bool {
        self.stage == Stage::Founded
    }

    /// The next step. `survey` must be newer than the last step, unless that was a confirmation
    /// which took no time.
    ///
    /// # Errors
    /// If the command must abort.
    pub fn next_step(&mut self, survey: &Survey) -> Result<Step, Refusal> {
        if let Some(stranger) = survey.reports.iter().find(|report| !self.plan.covers(report)) {
            return Err(Refusal::Overtaken(stranger.name()));
        }
        let moved = survey.reports.iter().filter(|it| it.cluster_id == self.plan.cluster_id);
        let step = match moved.max_by_key(|report| report.applied) {
            Some(newest) => {
                self.stage = Stage::Founded;
                self.complete(survey, newest)?
            }
            None => self.found(survey)?,
        };
        if !matches!(step, Step::Offer(_)) {
            return Ok(step);
        }
        let losses = self.losses(survey);
        if !losses.iter().all(|loss| self.named.iter().any(|named| named.covers(loss))) {
            self.named.extend(losses.iter().cloned());
            return Ok(Step::Confirm(losses));
        }
        match self.stage {
            Stage::Planned | Stage::Offered => self.stage = Stage::Offered,
            Stage::Founded => self.offers += 1,
        }
        Ok(step)
    }

    /// Whether the command fails if this member rejects the plan. Otherwise it retries.
    #[must_use]
    pub fn ends_with(&self, id: u64, refusal: &Refusal) -> bool {
        id == self.plan.source || refusal.abandons_takeover()
    }

    /// The step while no member responds for the new cluster.
    fn found(&mut self, survey: &Survey) -> Result<Step, Refusal> {
        if survey.gaps > 0 && self.stage != Stage::Planned {
            return Ok(Step::Wait);
        }
        if self.stage == Stage::Founded {
            // A second bootstrap would give one ID to two histories.
            return Err(Refusal::Outdated(self.plan.source_name()));
        }
        let now = Plan::new(survey, &self.without, self.seed)?;
        if !now.keeps_the_same(&self.plan) {
            return Err(Refusal::Changed(now.source_name()));
        }
        if self.stage == Stage::Planned {
            // The operator may have taken arbitrarily long, and the revision bump must cover that
            // time.
            self.plan = now;
        }
        Ok(Step::Offer(self.plan.source))
    }

    /// The step once the new cluster exists. `newest` is its most up-to-date member.
    fn complete(&self, survey: &Survey, newest: &Report) -> Result<Step, Refusal> {
        let plan = &self.plan;
        survey.check_once()?;
        let voters: Vec<&Seat> = newest.members.iter().filter(|seat| !seat.is_learner).collect();
        let votes = |report: &Report| voters.iter().any(|seat| seat.id == report.id);
        let (remaining, moved): (Vec<&Report>, Vec<&Report>) =
            survey.reports.iter().partition(|report| report.cluster_id == plan.old_cluster_id);
        if let Some(report) = remaining.iter().find(|it| it.id == plan.source || !votes(it)) {
            return Err(Refusal::Outdated(report.name()));
        }
        let absent = voters.iter().copied().filter(|seat| survey.report(seat.id).is_none());
        let (left_out, missing): (Vec<&Seat>, Vec<&Seat>) =
            absent.partition(|seat| seat.is_among(&self.without));
        self.check_absent(survey, &left_out, &missing)?;

        let Some(follower) = remaining.get(self.offers % remaining.len().max(1)) else {
            let is_done = survey.gaps == 0 && moved.iter().all(|report| report.has_quorum);
            return Ok(if is_done {
                Step::Done(self.ending(survey, &left_out))
            } else {
                Step::Wait
            });
        };
        // A follower may have been in the new cluster before, and have returned with its old
        // directory. It then forgets what it has acknowledged there, so a majority must have all of
        // that without it.
        let current = moved.iter().filter(|report| report.has_quorum && votes(report));
        if is_majority(current.count(), voters.len()) {
            return Ok(Step::Offer(follower.id));
        }
        // A follower that waits for its data responds only to the other members.
        let has_moved = |seat: &&Seat| survey.responses_of(seat).contains(&Some(plan.cluster_id));
        let present = moved.iter().filter(|report| votes(report)).count() + missing.len();
        if !missing.iter().all(has_moved) || is_majority(present, voters.len()) {
            return Ok(Step::Wait);
        }
        let names = || remaining.iter().map(|it| it.name()).collect::<Vec<_>>().join(", ");
        if plan.has_served(survey) {
            return Err(Refusal::NoMajority(names()));
        }
        let is_majority_without = |count: usize| is_majority(voters.len() - count, voters.len());
        match self.reason_to_abandon(survey, &remaining) {
            Some(_) if is_majority_without(remaining.len()) => Err(Refusal::InDoubt(names())),
            Some(refusal) => Err(refusal),
            None if !is_majority_without(left_out.len()) => Err(Refusal::NoMajority(names())),
            None => Ok(Step::Offer(follower.id)),
        }
    }

    /// Checks the voters of the new cluster that have not reported: those that `--without` names,
    /// and the others.
    fn check_absent(
        &self,
        survey: &Survey,
        left_out: &[&Seat],
        missing: &[&Seat],
    ) -> Result<(), Refusal> {
        if let Some(seat) = left_out.iter().find(|seat| survey.responds(seat)) {
            return Err(Refusal::NotGone(seat.to_string()));
        }
        match missing.first() {
            Some(seat) if survey.gaps == 0 => Err(Refusal::Forgotten(seat.to_string())),
            None if survey.gaps == 0 => Plan::check_successors(survey, Some(self.plan.cluster_id)),
            _ if missing.len() > survey.gaps => Err(Refusal::Unanswered),
            _ => Ok(()),
        }
    }

    /// Why a cluster that has never served must not get its majority. After the next follower it
    /// would be too late.
    fn reason_to_abandon(&self, survey: &Survey, remaining: &[&Report]) -> Option<Refusal> {
        let source = self.plan.source_name();
        if let Some(seat) = self.responding(survey).first() {
            return Some(Refusal::Returned(seat.to_string(), source));
        }
        if remaining.iter().any(|report| report.has_quorum) {
            return Some(Refusal::SiteIsBack(source));
        }
        let newer = remaining.iter().find(|report| self.plan.is_older_than(report))?;
        Some(Refusal::Newer(newer.name(), source))
    }

    /// The members that only the old cluster has.
    fn left_behind(&self, survey: &Survey) -> Vec<Seat> {
        let moved = survey.reports.iter().filter(|it| it.cluster_id == self.plan.cluster_id);
        let mut seats = survey.absent(&self.plan.left_behind);
        seats.retain(|seat| moved.clone().all(|report| report.seat(seat.id).is_none()));
        seats
    }

    /// Those of them that respond to a standby or the command.
    fn responding(&self, survey: &Survey) -> Vec<Seat> {
        if known_bug!("failover-ignores-live-primary") {
            return Vec::new();
        }
        let mut seats = self.left_behind(survey);
        seats.retain(|seat| survey.responds(seat));
        seats
    }

    fn losses(&self, survey: &Survey) -> Vec<Loss> {
        let plan = &self.plan;
        let mut losses = vec![Loss::After(plan.kept_revision)];
        losses.extend(self.earlier.as_ref().map(|earlier| Loss::Earlier {
            cluster_id: earlier.old_cluster_id,
            revision: earlier.kept_revision,
        }));
        let absent = survey.absent(&plan.left_behind);
        let left_out = absent.iter().filter(|seat| seat.is_among(&self.without));
        losses.extend(left_out.map(|seat| Loss::LeftOut(seat.to_string())));
        let successors = survey.reports.iter().filter_map(|report| report.successor.as_ref());
        for id in successors.map(|it| it.cluster_id).filter(|id| *id != plan.cluster_id) {
            if !losses.contains(&Loss::Abandoned(id)) {
                losses.push(Loss::Abandoned(id));
            }
        }
        let newer = survey.reports.iter().filter(|report| plan.drops_data_of(report));
        let first = plan.kept_revision.saturating_add(1);
        losses.extend(newer.map(|it| Loss::Newer { name: it.name(), first, last: it.revision }));
        losses.extend(self.live_losses(survey));
        losses
    }

    fn live_losses(&self, survey: &Survey) -> Vec<Loss> {
        self.responding(survey).iter().map(|seat| Loss::Answers(seat.to_string())).collect()
    }

    fn ending(&self, survey: &Survey, left_out: &[&Seat]) -> Ending {
        Ending {
            left_out: left_out.iter().copied().cloned().collect(),
            left_behind: self.left_behind(survey),
            losses: self.live_losses(survey),
        }
    }
}

/// The failover that all given members belong to, unless they are already in its new cluster and
/// are too few for a quorum there.
fn plan_to_resume(survey: &Survey) -> Option<&Plan> {
    let mut plans = survey.reports.iter().filter_map(Report::founding);
    let plan = plans.find(|plan| survey.reports.iter().all(|report| plan.covers(report)))?;
    let is_unfinished = survey.reports.iter().any(|it| it.cluster_id != plan.cluster_id);
    (is_unfinished || survey.gaps > 0 || survey.is_quorum()).then_some(plan)
}

/// Checks that `without` names no given member, and no unknown one. If the plan does not record the
/// members that it has left behind, any name may be theirs.
fn check_names(plan: &Plan, survey: &Survey, without: &[String]) -> Result<(), Refusal> {
    let listed = survey.reports.iter().flat_map(|report| &report.members);
    let seats: Vec<&Seat> = listed.chain(&plan.members).chain(&plan.left_behind).collect();
    let is_wrong = |name: &&String| {
        let mut called = seats.iter().filter(|seat| seat.is_called(name)).peekable();
        match called.peek() {
            Some(_) => called.any(|seat| survey.report(seat.id).is_some()),
            None => !plan.left_behind.is_empty(),
        }
    };
    without.iter().find(is_wrong).map_or(Ok(()), |name| Err(Refusal::Unknown(name.clone())))
}

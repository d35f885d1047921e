//! The command's side of a failover. Each step follows from fresh status, so a new and a resumed
//! failover pass the same checks.

use cluster::is_majority;
use known_bugs::known_bug;

use super::{Loss, Plan};
use crate::{ClusterStatus, FailoverRejection, MemberEntry, Report};

/// One run of the command.
#[derive(Clone, Debug)]
pub struct Failover {
    plan: Plan,
    /// The earlier failover that created the old cluster, if that cluster is not known to have
    /// served.
    earlier_plan: Option<Plan>,
    excluded_names: Vec<String>,
    seed: u64,
    stage: Stage,
    /// The losses that the operator has been asked to confirm.
    confirmed_losses: Vec<Loss>,
    /// How often followers were chosen. They are chosen round robin, so that one that rejects the
    /// plan does not block the others.
    follower_attempts: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// No member has the plan.
    Planned,
    /// The source may have it.
    SentToSource,
    /// A member has responded for the new cluster.
    Bootstrapped,
}

/// What the command does next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Show these losses, and exit unless the operator confirms them.
    Confirm(Vec<Loss>),
    /// Send the plan to the member with this ID. See [`Failover::ends_with`] for how a rejection is
    /// handled.
    Offer(u64),
    /// Poll again, since members are restarting or receiving the data.
    Wait,
    /// All given members serve in the new cluster. Clients may use them, and no others.
    Done(FollowUp),
}

/// What is left to the operator after a failover.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FollowUp {
    /// The voters of the new cluster that were left out.
    pub left_out: Vec<MemberEntry>,
    /// The members that only the old cluster has.
    pub left_behind: Vec<MemberEntry>,
    /// What is lost because some of those still respond.
    pub losses: Vec<Loss>,
}

impl Failover {
    /// Plans a failover, or finds the one that has begun. `excluded_names` has the names or IDs of
    /// the standbys that are left out, and `seed` must differ for each command.
    ///
    /// # Errors
    /// If a failover is not needed, or may lose more than it has to.
    pub fn begin(
        status: &ClusterStatus,
        excluded_names: &[String],
        is_drill: bool,
        seed: u64,
    ) -> Result<Self, FailoverRejection> {
        let (plan, earlier_plan, stage) = match plan_to_resume(status) {
            Some(plan) if is_drill && !plan.is_drill() => return Err(FailoverRejection::NoDrill),
            Some(plan) if !is_drill && plan.is_drill() => return Err(FailoverRejection::Drill),
            Some(plan) => {
                check_names(plan, status, excluded_names)?;
                (plan.clone(), None, Stage::Bootstrapped)
            }
            None => {
                let plan = Plan::new(status, excluded_names, is_drill, seed)?;
                (plan, Plan::unfinished_failover(status).cloned(), Stage::Planned)
            }
        };
        let excluded_names = excluded_names.to_vec();
        Ok(Self {
            plan,
            earlier_plan,
            excluded_names,
            seed,
            stage,
            confirmed_losses: Vec::new(),
            follower_attempts: 0,
        })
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
        self.earlier_plan.as_ref().unwrap_or(&self.plan)
    }

    /// Whether the new cluster exists.
    #[must_use]
    pub fn is_founded(&self) -> bool {
        self.stage == Stage::Bootstrapped
    }

    /// The next step. `status` must be newer than the last step, unless that was a confirmation
    /// which took no time.
    ///
    /// # Errors
    /// If the command must abort.
    pub fn next_step(&mut self, status: &ClusterStatus) -> Result<Step, FailoverRejection> {
        if let Some(outside_plan) = status.reports.iter().find(|report| !self.plan.covers(report)) {
            return Err(FailoverRejection::Overtaken(outside_plan.name()));
        }
        let in_new_cluster =
            status.reports.iter().filter(|report| report.cluster_id == self.plan.cluster_id);
        let step = match in_new_cluster.max_by_key(|report| report.applied) {
            Some(newest) => {
                self.stage = Stage::Bootstrapped;
                self.complete(status, newest)?
            }
            None => self.bootstrap(status)?,
        };
        if !matches!(step, Step::Offer(_)) {
            return Ok(step);
        }
        let losses = self.losses(status);
        if !losses
            .iter()
            .all(|loss| self.confirmed_losses.iter().any(|confirmed| confirmed.covers(loss)))
        {
            self.confirmed_losses.extend(losses.iter().cloned());
            return Ok(Step::Confirm(losses));
        }
        match self.stage {
            Stage::Planned | Stage::SentToSource => self.stage = Stage::SentToSource,
            Stage::Bootstrapped => self.follower_attempts += 1,
        }
        Ok(step)
    }

    /// Whether the command fails if this member rejects the plan. Otherwise it retries.
    #[must_use]
    pub fn ends_with(&self, id: u64, rejection: &FailoverRejection) -> bool {
        id == self.plan.source || rejection.abandons_takeover()
    }

    /// The step while no member responds for the new cluster.
    fn bootstrap(&mut self, status: &ClusterStatus) -> Result<Step, FailoverRejection> {
        if status.gaps > 0 && self.stage != Stage::Planned {
            return Ok(Step::Wait);
        }
        if self.stage == Stage::Bootstrapped {
            // A second bootstrap would give one ID to two histories.
            return Err(FailoverRejection::Outdated(self.plan.source_name()));
        }
        let current_plan =
            Plan::new(status, &self.excluded_names, self.plan.is_drill(), self.seed)?;
        if !current_plan.keeps_same_data(&self.plan) {
            return Err(FailoverRejection::Changed(current_plan.source_name()));
        }
        if self.stage == Stage::Planned {
            // The operator may have taken arbitrarily long, and the revision bump must cover that
            // time.
            self.plan = current_plan;
        }
        Ok(Step::Offer(self.plan.source))
    }

    /// The step once the new cluster exists. `newest` is its most up-to-date member.
    fn complete(&self, status: &ClusterStatus, newest: &Report) -> Result<Step, FailoverRejection> {
        let plan = &self.plan;
        status.check_no_duplicates()?;
        let voters: Vec<&MemberEntry> =
            newest.members.iter().filter(|member| !member.is_learner).collect();
        let is_voter = |report: &Report| voters.iter().any(|member| member.id == report.id);
        let (in_old_cluster, in_new_cluster): (Vec<&Report>, Vec<&Report>) =
            status.reports.iter().partition(|report| report.cluster_id == plan.old_cluster_id);
        if let Some(report) =
            in_old_cluster.iter().find(|report| report.id == plan.source || !is_voter(report))
        {
            return Err(FailoverRejection::Outdated(report.name()));
        }
        let absent = voters.iter().copied().filter(|member| status.report(member.id).is_none());
        let (left_out, missing): (Vec<&MemberEntry>, Vec<&MemberEntry>) =
            absent.partition(|member| member.is_among(&self.excluded_names));
        self.check_absent(status, &left_out, &missing)?;

        let Some(follower) =
            in_old_cluster.get(self.follower_attempts % in_old_cluster.len().max(1))
        else {
            let is_done = status.gaps == 0 && in_new_cluster.iter().all(|report| report.has_quorum);
            return Ok(if is_done {
                Step::Done(self.follow_up(status, &left_out))
            } else {
                Step::Wait
            });
        };
        // A follower may have been in the new cluster before, and have returned with its old
        // directory. It then forgets what it has acknowledged there, so a majority must have all of
        // that without it.
        let current_voters =
            in_new_cluster.iter().filter(|report| report.has_quorum && is_voter(report));
        if is_majority(current_voters.count(), voters.len()) {
            return Ok(Step::Offer(follower.id));
        }
        // A follower that waits for its data responds only to the other members.
        let has_joined_new_cluster =
            |member: &&MemberEntry| status.responses_of(member).contains(&Some(plan.cluster_id));
        let present_voters =
            in_new_cluster.iter().filter(|report| is_voter(report)).count() + missing.len();
        if !missing.iter().all(has_joined_new_cluster) || is_majority(present_voters, voters.len())
        {
            return Ok(Step::Wait);
        }
        let names =
            || in_old_cluster.iter().map(|report| report.name()).collect::<Vec<_>>().join(", ");
        if plan.has_served(status) {
            return Err(FailoverRejection::NoMajority(names()));
        }
        let is_majority_without = |count: usize| is_majority(voters.len() - count, voters.len());
        match self.reason_to_abandon(status, &in_old_cluster) {
            Some(_) if is_majority_without(in_old_cluster.len()) => {
                Err(FailoverRejection::InDoubt(names()))
            }
            Some(rejection) => Err(rejection),
            None if !is_majority_without(left_out.len()) => {
                Err(FailoverRejection::NoMajority(names()))
            }
            None => Ok(Step::Offer(follower.id)),
        }
    }

    /// Checks the voters of the new cluster that have not reported: those that `--without` names,
    /// and the others.
    fn check_absent(
        &self,
        status: &ClusterStatus,
        left_out: &[&MemberEntry],
        missing: &[&MemberEntry],
    ) -> Result<(), FailoverRejection> {
        if let Some(member) = left_out.iter().find(|member| status.responds(member)) {
            return Err(FailoverRejection::NotGone(member.to_string()));
        }
        match missing.first() {
            Some(member) if status.gaps == 0 => {
                Err(FailoverRejection::Forgotten(member.to_string()))
            }
            None if status.gaps == 0 => Plan::check_successors(status, Some(self.plan.cluster_id)),
            _ if missing.len() > status.gaps => Err(FailoverRejection::Unanswered),
            _ => Ok(()),
        }
    }

    /// Why a cluster that has never served must not get its majority. After the next follower it
    /// would be too late.
    fn reason_to_abandon(
        &self,
        status: &ClusterStatus,
        in_old_cluster: &[&Report],
    ) -> Option<FailoverRejection> {
        let source = self.plan.source_name();
        if let Some(member) = self.responding_old_members(status).first() {
            return Some(FailoverRejection::Returned(member.to_string(), source));
        }
        if in_old_cluster.iter().any(|report| report.has_quorum) {
            return Some(FailoverRejection::SiteIsBack(source));
        }
        let newer = in_old_cluster.iter().find(|report| self.plan.is_older_than(report))?;
        Some(FailoverRejection::Newer(newer.name(), source))
    }

    /// The members that only the old cluster has.
    fn left_behind(&self, status: &ClusterStatus) -> Vec<MemberEntry> {
        let in_new_cluster =
            status.reports.iter().filter(|report| report.cluster_id == self.plan.cluster_id);
        let mut members = status.absent(&self.plan.left_behind);
        members.retain(|member| {
            in_new_cluster.clone().all(|report| report.member(member.id).is_none())
        });
        members
    }

    /// The members that only the old cluster has, and that respond to a standby or the command.
    fn responding_old_members(&self, status: &ClusterStatus) -> Vec<MemberEntry> {
        if known_bug!("failover-ignores-live-primary") {
            return Vec::new();
        }
        let mut members = self.left_behind(status);
        members.retain(|member| status.responds(member));
        members
    }

    fn losses(&self, status: &ClusterStatus) -> Vec<Loss> {
        let plan = &self.plan;
        let mut losses = vec![Loss::After(plan.kept_revision)];
        losses.extend(self.earlier_plan.as_ref().map(|earlier_plan| Loss::Earlier {
            cluster_id: earlier_plan.old_cluster_id,
            revision: earlier_plan.kept_revision,
        }));
        let absent = status.absent(&plan.left_behind);
        let left_out = absent.iter().filter(|member| member.is_among(&self.excluded_names));
        losses.extend(left_out.map(|member| Loss::LeftOut(member.to_string())));
        let successors = status.reports.iter().filter_map(|report| report.successor.as_ref());
        for id in
            successors.map(|successor| successor.cluster_id).filter(|id| *id != plan.cluster_id)
        {
            if !losses.contains(&Loss::Abandoned(id)) {
                losses.push(Loss::Abandoned(id));
            }
        }
        let newer = status.reports.iter().filter(|report| plan.drops_data_of(report));
        let first = plan.kept_revision.saturating_add(1);
        losses.extend(newer.map(|report| Loss::Newer {
            name: report.name(),
            first,
            last: report.revision,
        }));
        losses.extend(self.losses_from_responding_members(status));
        losses
    }

    fn losses_from_responding_members(&self, status: &ClusterStatus) -> Vec<Loss> {
        self.responding_old_members(status)
            .iter()
            .map(|member| Loss::Answers(member.to_string()))
            .collect()
    }

    fn follow_up(&self, status: &ClusterStatus, left_out: &[&MemberEntry]) -> FollowUp {
        FollowUp {
            left_out: left_out.iter().copied().cloned().collect(),
            left_behind: self.left_behind(status),
            losses: self.losses_from_responding_members(status),
        }
    }
}

/// The failover that all given members belong to, unless they are already in its new cluster and
/// are too few for a quorum there.
fn plan_to_resume(status: &ClusterStatus) -> Option<&Plan> {
    let mut plans = status.reports.iter().filter_map(Report::founding);
    let plan = plans.find(|plan| status.reports.iter().all(|report| plan.covers(report)))?;
    let is_unfinished = status.reports.iter().any(|report| report.cluster_id != plan.cluster_id);
    if is_unfinished || status.gaps > 0 || status.is_quorum() { Some(plan) } else { None }
}

/// Checks that `excluded_names` names no given member, and no unknown one. If the plan does not
/// record the members that it has left behind, any name may be theirs.
fn check_names(
    plan: &Plan,
    status: &ClusterStatus,
    excluded_names: &[String],
) -> Result<(), FailoverRejection> {
    let listed = status.reports.iter().flat_map(|report| &report.members);
    let members: Vec<&MemberEntry> = listed.chain(&plan.members).chain(&plan.left_behind).collect();
    let is_wrong = |name: &&String| {
        let mut matching = members.iter().filter(|member| member.has_name_or_id(name)).peekable();
        match matching.peek() {
            Some(_) => matching.any(|member| status.report(member.id).is_some()),
            None => !plan.left_behind.is_empty(),
        }
    };
    match excluded_names.iter().find(is_wrong) {
        Some(name) => Err(FailoverRejection::Unknown(name.clone())),
        None => Ok(()),
    }
}

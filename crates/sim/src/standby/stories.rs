//! What happens to the sites, and what the operator does about it.

use api::etcdserverpb as pb;
use api::internal::OpRef;
use cluster::Member;
use cluster::standby::Refusal;
use cluster::standby::takeover::Plan;
use prost::Message as _;
use raft::{ConfChange, ConfChangeType};
use replica::{ConfProposal, Event};

use super::Verdict;
use super::checks::{LEASE, has_lease};
use super::commands::{Flags, Progress};
use super::machine::Running;
use super::sites::{Sites, TICK};

/// How often something is tried without faults before the run counts as stuck.
const TRIES: u64 = 100;

impl Sites {
    pub(super) fn play(&mut self) -> Verdict {
        self.set_up()?;
        self.faults.are_on = true;
        self.pause(15)?;
        let flags = self.draw_flags();
        match self.rng.below(6) {
            0 | 1 => {
                self.interrupt_moves(&flags)?;
                self.finish_move(&flags)
            }
            2 => {
                self.interrupt_moves(&flags)?;
                self.count("takeover during a move");
                self.lose_first_site(&flags)
            }
            _ => self.lose_first_site(&flags),
        }
    }

    /// Repeats an attempt, with a tick after each, until it succeeds.
    fn insist(
        &mut self,
        goal: &str,
        mut attempt: impl FnMut(&mut Self) -> Verdict<bool>,
    ) -> Verdict {
        for _ in 0..TRIES {
            if attempt(self)? {
                return Ok(());
            }
            self.tick()?;
        }
        Err(format!("stuck without faults: {goal}"))
    }

    fn set_up(&mut self) -> Verdict {
        self.first.clone().for_each(|number| self.switch_on(number));
        self.insist("the first start", |sites| Ok(sites.running(0).is_some_and(Running::serves)))?;
        let id = self.next_id();
        let grant = pb::LeaseGrantRequest { ttl: LEASE, id: LEASE };
        self.propose(0, id, OpRef::LeaseGrant(&grant.encode_to_vec()));
        self.put(0);
        self.second.clone().try_for_each(|number| self.add_standby(number))?;
        self.insist("the start of the standbys", |sites| {
            let is_ready =
                |it: &Running| has_lease(it) && it.cluster().members().all(Member::is_published);
            Ok(sites.second.clone().all(|number| sites.running(number).is_some_and(is_ready)))
        })?;
        // A standby that has never written its database is not one yet.
        for machine in &mut self.machines[self.second.clone()] {
            machine.running.iter_mut().for_each(|it| it.process.command(0, apply::Command::View));
        }
        self.insist("the first commit", |sites| {
            let mut running = sites.second.clone().filter_map(|number| sites.running(number));
            Ok(running.all(Running::is_written))
        })
    }

    fn add_standby(&mut self, number: usize) -> Verdict {
        let id = self.machines[number].id();
        let peer_urls = vec![format!("http://m{number}:2380")];
        let member = Member { id, peer_urls, is_learner: true, ..Member::default() };
        let change = ConfChange {
            change_type: ConfChangeType::AddLearnerNode,
            node_id: id,
            context: member.to_json().into(),
            id: self.next_id(),
        };
        self.send(0, Event::ProposeConfChange(ConfProposal { change, needs_ready_learner: false }));
        self.switch_on(number);
        self.insist("the addition of a standby", |sites| {
            Ok(sites.running(0).is_some_and(|it| it.cluster().member(id).is_some()))
        })
    }

    /// The right flags. Sometimes the last standby is lost for good first.
    fn draw_flags(&mut self) -> Flags {
        let mut flags = Flags { endpoints: self.second.clone().collect(), without: Vec::new() };
        if flags.endpoints.len() > 1 && self.rng.chance(150_000) {
            flags.leave_out(self.second.end - 1);
            self.switch_off(self.second.end - 1);
        }
        flags
    }

    fn interrupt_moves(&mut self, flags: &Flags) -> Verdict {
        for _ in 0..self.rng.between(1, 2) {
            let steps = self.rng.between(1, 6);
            self.run_move(flags, steps)?;
        }
        Ok(())
    }

    fn finish_move(&mut self, flags: &Flags) -> Verdict {
        self.end_faults();
        if flags.endpoints.len() == 1 {
            // A member that was down at its removal starts once more before it learns of that.
            (0..20).try_for_each(|_| self.tick())?;
        }
        let is_alone = flags.endpoints.len() == 1
            && self.first.clone().all(|number| self.machines[number].starts_at.is_none());
        if is_alone && self.has_forgotten_removal(flags.endpoints[0])? {
            // The commit index is not synced, so a power failure can bring back the second of two voters, which has left.
            self.count(super::FORGOTTEN_REMOVAL);
            return self.finish_takeover(flags);
        }
        self.insist("the move", |sites| sites.run_move(flags, 20))?;
        self.count("completed move");
        self.finish(flags)
    }

    fn has_forgotten_removal(&mut self, number: usize) -> Verdict<bool> {
        self.insist("a restart", |sites| Ok(sites.running(number).is_some()))?;
        Ok(self.running(number).is_some_and(|it| it.cluster().voters().count() > 1))
    }

    fn lose_first_site(&mut self, flags: &Flags) -> Verdict {
        if self.rng.chance(200_000) {
            self.say(|| "the operator does not wait for the outage".to_owned());
            let plans = self.plan_takeover(flags)?.into_iter().collect();
            self.push_all(plans, flags, 2)?;
        }
        self.set_outage(true);
        if self.rng.chance(300_000) {
            self.pause(40)?;
        }
        self.forget_a_standby(flags)?;
        let mut plans: Vec<Plan> = self.plan_takeover(flags)?.into_iter().collect();
        if self.rng.chance(400_000) {
            self.flap(plans.first())?;
            plans.extend(self.plan_takeover(flags)?);
        }
        if self.rng.chance(150_000) {
            self.set_outage(false);
        }
        let steps = self.rng.between(1, 6);
        self.push_all(plans, flags, steps)?;
        if self.rng.chance(200_000) {
            self.flap(None)?;
        }
        self.set_outage(true);
        self.finish_takeover(flags)
    }

    /// Cuts the first site off or switches it off, or brings it back.
    fn set_outage(&mut self, is_out: bool) {
        self.say(|| format!("the first site is out: {is_out}"));
        if !is_out {
            self.faults.is_split = false;
            self.first.clone().for_each(|number| self.switch_on(number));
        } else if self.rng.chance(600_000) {
            self.faults.is_split = true;
        } else {
            self.first.clone().for_each(|number| self.switch_off(number));
        }
    }

    /// Sometimes tries a takeover without the last standby, which has no vote unless a move has begun.
    fn forget_a_standby(&mut self, flags: &Flags) -> Verdict {
        let mut wrong = flags.clone();
        let forgotten = wrong.endpoints.pop().expect("there is a standby");
        if wrong.endpoints.is_empty() || !self.rng.chance(200_000) {
            return Ok(());
        }
        if self.rng.chance(500_000) {
            wrong.leave_out(forgotten);
        }
        match self.plan_takeover(&wrong)? {
            Ok(_) if self.founded.is_none() && self.running(forgotten).is_some() => {
                Err(format!("a takeover leaves out m{forgotten}, which runs"))
            }
            _ => Ok(()),
        }
    }

    /// Brings the first site back for a moment, in which the source of a plan falls behind the other standbys.
    fn flap(&mut self, plan: Option<&Plan>) -> Verdict {
        if let Some(source) = plan.map(|plan| self.number_of(plan.source)) {
            self.faults.clogged_until[source] = self.now + 10 * TICK;
        }
        self.set_outage(false);
        self.pause(8)?;
        self.set_outage(true);
        Ok(())
    }

    /// Runs commands side by side for at most so many steps. Returns whether one has completed.
    fn push_all(&mut self, mut plans: Vec<Plan>, flags: &Flags, steps: u64) -> Verdict<bool> {
        for _ in 0..steps {
            if plans.is_empty() {
                break;
            }
            let survey = self.survey(flags)?;
            for plan in std::mem::take(&mut plans) {
                match self.push_takeover(&plan, &survey) {
                    Progress::GoesOn => plans.push(plan),
                    Progress::Refused => {}
                    Progress::Done => return Ok(true),
                }
                self.pause(3)?;
            }
        }
        Ok(false)
    }

    /// Repeats the command as its messages advise, and then lets the first site return.
    fn finish_takeover(&mut self, flags: &Flags) -> Verdict {
        self.end_faults();
        let flags = &mut flags.clone();
        self.insist("the takeover", |sites| match sites.plan_takeover(flags)? {
            Ok(plan) => sites.push_all(vec![plan], flags, 20),
            Err(refusal) if refusal.abandons_takeover() => {
                sites.abandon(flags);
                Ok(false)
            }
            Err(Refusal::HasQuorum) => {
                sites.disarm_lost_site(flags.endpoints[0]);
                sites.run_move(flags, 20)
            }
            Err(_) => Ok(false),
        })?;
        let since = self.now;
        self.set_outage(false);
        self.crash(flags.endpoints[0]);
        self.pause(12)?;
        self.finish(flags)?;
        if self.founded.is_some() {
            self.count("completed takeover");
        }
        if let Some(last) = self.writes.iter().rfind(|write| self.is_named(write)).copied() {
            self.count("lost write that was named");
            if last.at > since {
                self.count("write in the old cluster afterwards");
            }
        }
        self.check_apart(since)
    }

    /// Stops the source for good. A write that its cluster has acknowledged would be missed in the end.
    fn abandon(&mut self, flags: &mut Flags) {
        self.count("abandoned takeover");
        let plan = self.founded.take().expect("only a cluster that exists is abandoned");
        let source = self.number_of(plan.source);
        self.switch_off(source);
        flags.leave_out(source);
    }

    fn finish(&mut self, flags: &Flags) -> Verdict {
        let since = self.now;
        self.insist("a read at each member", |sites| {
            let survey = sites.survey(flags)?;
            Ok(!survey.has_gaps && survey.reports.iter().all(|report| report.has_quorum))
        })?;
        for &number in &flags.endpoints {
            self.insist("the end of the alarms", |sites| sites.is_space_in_order(number))?;
        }
        if self.observers.values().any(|it| it.space_events.contains_key("compaction for room")) {
            self.count("compacted for room");
        }
        self.check_end(&flags.endpoints, since)
    }
}

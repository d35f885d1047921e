//! What `etcdctl standby` and the page `/standby` do around the decisions of [`cluster::standby`].

use std::time::Duration;

use cluster::standby::relocation::{self, Move, View};
use cluster::standby::takeover::{self, Beginning, Plan};
use cluster::standby::{Contact, Refusal, Report, Seat, Survey};
use raft::{ConfChange, ConfChangeType};
use replica::{ConfProposal, Event};

use super::Verdict;
use super::machine::{Decision, Running};
use super::sites::{Sites, TICK};
use crate::process::Death;

/// The ticks after which a linearizable read has failed.
const READ_TICKS: u32 = 5;

/// The flags of a command.
#[derive(Clone)]
pub(super) struct Flags {
    pub(super) endpoints: Vec<usize>,
    pub(super) without: Vec<String>,
}

impl Flags {
    pub(super) fn leave_out(&mut self, number: usize) {
        self.endpoints.retain(|it| *it != number);
        self.without.push(format!("m{number}"));
    }
}

/// Where a command stands after a step.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Progress {
    GoesOn,
    Refused,
    Done,
}

fn seats(running: &Running) -> Vec<Seat> {
    running.cluster().members().cloned().map(Seat::from).collect()
}

impl Sites {
    /// Has members make a linearizable read, and returns when that began.
    pub(super) fn read_at(
        &mut self,
        numbers: impl Iterator<Item = usize> + Clone,
    ) -> Verdict<Duration> {
        let since = self.now;
        numbers.clone().for_each(|number| self.read(number));
        for _ in 0..READ_TICKS {
            self.tick()?;
            let mut running = numbers.clone().filter_map(|number| self.running(number));
            if running.all(|it| it.has_read(since, self.now)) {
                break;
            }
        }
        Ok(since)
    }

    pub(super) fn survey(&mut self, flags: &Flags) -> Verdict<Survey> {
        let since = self.read_at(flags.endpoints.iter().copied())?;
        let running = flags.endpoints.iter().copied().filter_map(|number| self.running(number));
        let answering = running.filter(|it| it.serves() && it.offer.is_none());
        let reports: Vec<Report> = answering.map(|it| self.report(it, seats(it), since)).collect();
        Ok(Survey { has_gaps: reports.len() < flags.endpoints.len(), reports })
    }

    fn report(&self, running: &Running, mut members: Vec<Seat>, since: Duration) -> Report {
        for seat in &mut members {
            let number = self.number_of(seat.id);
            seat.contact = match self.running(number).filter(|_| self.reaches(number)) {
                Some(_) if self.first.contains(&number) => Contact::Ordinary,
                Some(other) => other.contact(),
                None => Contact::Silent,
            };
        }
        Report {
            id: running.process.id,
            cluster_id: running.cluster().id(),
            applied: running.process.applier.applied_index(),
            revision: running.revision(),
            age: running.lag.age(self.now),
            has_quorum: running.has_read(since, self.now),
            has_alarm: running.has_alarm(),
            members,
            takeover: running.takeover.clone(),
            ..Report::default()
        }
    }

    fn refused(&mut self, refusal: &Refusal) -> Progress {
        self.say(|| refusal.to_string());
        self.count(match refusal {
            Refusal::Answers(_) => "refused: a member answers",
            Refusal::Forgotten(_) => "refused: a standby is forgotten",
            Refusal::Alarm => "refused: an alarm is raised",
            Refusal::Overtaken(_) => "refused: another takeover",
            Refusal::Behind(_) | Refusal::NoQuorum => "move held up",
            _ => "refused for another reason",
        });
        Progress::Refused
    }

    /// Runs `standby move` for at most so many steps. Returns whether it has completed.
    pub(super) fn run_move(&mut self, flags: &Flags, steps: u64) -> Verdict<bool> {
        let planned = Move::new(&self.survey(flags)?, &flags.without, true);
        let Ok(plan) = planned.map_err(|refusal| self.refused(&refusal)) else { return Ok(false) };
        for _ in 0..steps {
            let since = self.read_at(0..self.machines.len())?;
            let view = self.view(since);
            match plan.next_step(&view).map_err(|refusal| self.refused(&refusal)) {
                Ok(Some(step)) => {
                    self.check_step(&step, &view, since)?;
                    self.take_step(&step, view.leader)?;
                }
                Ok(None) => return Ok(true),
                Err(_) => {}
            }
        }
        self.count("interrupted move");
        Ok(false)
    }

    fn view(&self, since: Duration) -> View {
        let reached = (0..self.machines.len()).filter(|number| self.reaches(*number));
        let current =
            reached.filter_map(|it| self.running(it)).filter(|it| it.has_read(since, self.now));
        let leader = current.clone().find(|it| it.process.leadership.leader == it.process.id);
        leader.map_or_else(View::default, |leader| View {
            members: seats(leader),
            current: current.map(|it| it.process.id).collect(),
            leader: leader.process.id,
        })
    }

    fn take_step(&mut self, step: &relocation::Step, leader: u64) -> Verdict {
        self.say(|| format!("{step:x?}"));
        let id = self.next_id();
        let event = match step {
            relocation::Step::Promote(seat) => {
                Event::ProposeConfChange(ConfProposal::promotion(seat.id, id))
            }
            relocation::Step::Lead(seat) => Event::TransferLeader(seat.id),
            relocation::Step::Remove(seat) => {
                let change_type = ConfChangeType::RemoveNode;
                let change =
                    ConfChange { change_type, node_id: seat.id, id, ..ConfChange::default() };
                Event::ProposeConfChange(ConfProposal { change, needs_ready_learner: false })
            }
        };
        self.send(self.number_of(leader), event);
        self.pause(2)
    }

    /// Runs `standby takeover` up to the confirmation.
    pub(super) fn plan_takeover(&mut self, flags: &Flags) -> Verdict<Result<Plan, Refusal>> {
        let survey = self.survey(flags)?;
        match takeover::begin(&survey, &flags.without, self.rng.draw()) {
            Ok(Beginning::New(plan)) => {
                if survey.reports.iter().any(|report| report.has_alarm) {
                    self.count("takeover during an alarm");
                }
                self.check_plan(&plan).map(|()| Ok(plan))
            }
            Ok(Beginning::Resumed(plan)) => {
                self.count("resumed takeover");
                Ok(plan.next_step(&survey).map(|_| plan))
            }
            Err(refusal) => {
                self.refused(&refusal);
                Ok(Err(refusal))
            }
        }
    }

    /// Takes a step of a takeover. It does not wait for the members' answers, so that another command can come in between.
    pub(super) fn push_takeover(&mut self, plan: &Plan, survey: &Survey) -> Progress {
        let source = self.number_of(plan.source);
        if self.machines[source].refusal.take().is_some() {
            return Progress::Refused;
        }
        match plan.next_step(survey) {
            Ok(takeover::Step::Found) => self.offer(plan.source, plan),
            Ok(takeover::Step::Follow(ids)) => ids.into_iter().for_each(|id| self.offer(id, plan)),
            Ok(takeover::Step::Wait) => {}
            Ok(takeover::Step::Done) => return Progress::Done,
            Err(refusal) => return self.refused(&refusal),
        }
        Progress::GoesOn
    }

    fn offer(&mut self, id: u64, plan: &Plan) {
        let number = self.number_of(id);
        self.say(|| {
            format!(
                "m{number} is offered the cluster {:x} of {}",
                plan.cluster_id,
                plan.source_name()
            )
        });
        self.read(number);
        if let Some(running) = &mut self.machines[number].running {
            running.offer.get_or_insert((plan.clone(), Decision::Asking(self.now)));
        }
    }

    /// Lets a member take the next step with the plan that it was offered.
    pub(super) fn decide(&mut self, number: usize) -> Verdict {
        let Some((plan, decision)) = self.running(number).and_then(|it| it.offer.clone()) else {
            return Ok(());
        };
        let next = match decision {
            Decision::Asking(since) if self.now >= since + TICK * READ_TICKS => {
                self.accepts(number, &plan, since)?.then_some(Decision::Writing)
            }
            Decision::Asking(_) | Decision::Writing => return Ok(()),
            Decision::Written => {
                self.endanger(number);
                let machine = &self.machines[number];
                let recorded = machine.files().accept(machine.id(), &plan);
                self.survive(number, recorded.map_err(|err| Death::Disk(err.to_string())))?;
                Some(Decision::Recorded)
            }
            Decision::Recorded => {
                self.machines[number].running = None;
                None
            }
        };
        if let Some(running) = &mut self.machines[number].running {
            running.offer = next.map(|next| (plan, next));
            if next == Some(Decision::Writing) {
                running.process.command(0, apply::Command::View);
            }
        }
        Ok(())
    }

    fn accepts(&mut self, number: usize, plan: &Plan, since: Duration) -> Verdict<bool> {
        let running = self.running(number).expect("it has an offer");
        let own = self.report(running, plan.members_to_ask(running.cluster()), since);
        match plan.accept(&own) {
            Ok(()) if own.id == plan.source => self.check_silence(plan, running).map(|()| true),
            Ok(()) => self.check_follower(plan, running).map(|()| true),
            Err(refusal) => {
                self.refused(&refusal);
                if own.id == plan.source
                    && own.cluster_id == plan.old_cluster_id
                    && matches!(refusal, Refusal::Overtaken(_))
                {
                    self.count("second source");
                }
                self.machines[number].refusal = Some(refusal);
                Ok(false)
            }
        }
    }
}

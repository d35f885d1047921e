//! The commands of `etcdctl standby`. Time passes while they run, and the operator confirms every
//! prompt.

use cluster::standby::lost::{Verdict, Witness};
use cluster::standby::relocation::{self, Move, View};
use cluster::standby::takeover::{Loss, Step, Takeover};
use cluster::standby::{Concern, Heard, Listing, Need, Passage, Refusal, Seat, Survey};
use raft::ConfChangeType;
use replica::Event;

use super::member::{READ_TIME, Read};
use super::page::Decision;
use super::{home, node_at};
use crate::plan::{MS, SECOND};
use crate::world::World;

/// The interval between two steps of a command.
const PAUSE: u64 = 100 * MS;

/// The flags of a command.
#[derive(Clone, Debug, Default)]
pub(super) struct Flags {
    pub(super) endpoints: Vec<usize>,
    pub(super) without: Vec<String>,
}

/// One run of `standby takeover`. It is taken step by step, so that it can be interrupted,
/// suspended, and run beside another.
#[derive(Debug, Default)]
pub(super) struct Command {
    flags: Flags,
    takeover: Option<Takeover>,
    /// What the operator has confirmed.
    named: Vec<Loss>,
    /// The node and the ID of the member that gets the plan in the next step.
    pub(super) chosen: Option<(usize, u64)>,
    /// The same for the member that has got it in the last step.
    offered: Option<(usize, u64)>,
}

impl Command {
    pub(super) fn new(flags: &Flags) -> Self {
        Self { flags: flags.clone(), ..Self::default() }
    }
}

impl World {
    /// Advances time briefly, and then until a condition holds or `limit` has passed.
    pub(super) fn wait_for(&mut self, limit: u64, is_so: impl Fn(&Self) -> bool) {
        let end = self.now + limit;
        self.run_until(self.now + 20 * MS);
        while self.now < end && self.observer.violations.is_empty() && !is_so(self) {
            self.run_until(self.now + 20 * MS);
        }
    }

    /// Runs a linearizable read on each of these nodes, and waits for the results.
    fn read_at(&mut self, nodes: Vec<usize>) -> Vec<Read> {
        let reads: Vec<Read> = nodes.into_iter().map(|node| self.begin_read(node)).collect();
        self.wait_for(READ_TIME, |world| reads.iter().all(|read| world.has_ended(read)));
        reads
    }

    fn listing(&self, node: usize) -> Option<Listing> {
        let process = self.nodes[node].process.as_ref()?;
        Some(Listing::new(process.id, process.applier.cluster()))
    }

    fn survey(&mut self, endpoints: &[usize]) -> Survey {
        let mut drafts = Vec::new();
        for &node in endpoints {
            if let Some(listing) = self.listing(node)
                && self.serves_standby_endpoint(node)
            {
                drafts.push(self.begin_report(node, listing.members));
            }
        }
        self.wait_for(READ_TIME, |world| drafts.iter().all(|draft| world.has_ended(&draft.read)));
        let reports: Vec<_> = drafts.into_iter().filter_map(|it| self.finish_report(it)).collect();
        let mut survey =
            Survey { gaps: endpoints.len() - reports.len(), reports, ..Survey::default() };
        for url in
            survey.urls_to_ask().into_iter().filter(|url| self.responds_to_operator(node_at(url)))
        {
            let ids = self.nodes[node_at(&url)].identity.metadata;
            survey.heard.push(Heard {
                url,
                member_id: Some(ids.node_id),
                cluster_id: Some(ids.cluster_id),
            });
        }
        self.trace.log(self.now, || describe(&survey));
        survey
    }

    /// Runs `standby status`.
    pub(super) fn run_status(&mut self, endpoints: &[usize]) {
        let was_moving = self.is_moving(endpoints);
        let mut survey = self.survey(endpoints);
        if survey.concerns().iter().any(Concern::may_pass) {
            self.run_until(self.now + PAUSE);
            survey = self.survey(endpoints);
        }
        let concerns = survey.concerns();
        self.trace.log(self.now, || format!("status says {concerns:x?}"));
        if survey.gaps > 0 || !concerns.is_empty() {
            return self.count_fault("status is concerned");
        }
        self.count_fault("status is content");
        self.check_lists("status is content", endpoints);
        if was_moving && self.is_moving(endpoints) {
            self.observer.violation("status is content in an unfinished move".to_owned());
        }
    }

    /// Runs `standby lost` at the primary site, if the last command was a failover.
    pub(super) fn run_lost(&mut self) {
        let Some(plan) = self.two_sites.told.as_ref().and_then(|it| it.origin.clone()) else {
            return;
        };
        let written = self.observer_of(plan.old_cluster_id).revision();
        let is_old = |node: &usize| self.cluster_of(*node) == plan.old_cluster_id;
        let nodes = (0..self.plan.members)
            .filter(is_old)
            .filter(|it| self.responds_to_operator(*it))
            .collect();
        let reads = self.read_at(nodes);
        let witness = |read: &Read| {
            let process = self.nodes[read.node].process.as_ref()?;
            let ids = process.applier.cluster().members().map(|member| member.id);
            let members = self.has_succeeded(read).then(|| ids.collect());
            let revision = process.reader.current_revision();
            Some(Witness { name: format!("m{}", read.node), revision, members })
        };
        let witnesses: Vec<Witness> = reads.iter().filter_map(witness).collect();
        let Some(verdict) = Verdict::new(&witnesses, plan.kept_revision, Some(plan.source)) else {
            return;
        };
        self.trace.log(self.now, || format!("lost says {verdict:?} of {witnesses:?}"));
        self.count_fault(if verdict.is_proved { "lost has a proof" } else { "lost has a doubt" });
        let last = witnesses[verdict.witness].revision;
        if verdict.is_proved && last < written {
            self.observer.violation(format!(
                "lost claims that no write follows revision {last}, but there is {written}"
            ));
        }
    }

    /// Runs `standby move` for at most this many steps. Returns whether it is complete.
    pub(super) fn run_move(&mut self, flags: &Flags, steps: u64) -> Result<bool, Refusal> {
        self.trace.log(self.now, || format!("COMMAND move with {flags:?}"));
        self.advance_move(flags, steps).inspect_err(|refusal| self.note_refusal("move", refusal))
    }

    fn advance_move(&mut self, flags: &Flags, steps: u64) -> Result<bool, Refusal> {
        let mut survey = self.survey(&flags.endpoints);
        let mut plan = Move::new(&survey, &flags.without, true)?;
        for _ in 0..steps {
            let (view, since) = self.view(&plan.participants(&survey));
            match plan.next_step(&survey, &view) {
                // As in etcd, the last of two voters may forget the removal of the other if its
                // power fails.
                Ok(Some(relocation::Step::Remove(_)))
                    if self.is_hostile && plan.staying.len() == 1 =>
                {
                    break;
                }
                Ok(Some(step)) => {
                    self.trace.log(self.now, || format!("move takes the step {step:x?}"));
                    self.check_step(&step, &view, since);
                    self.take_step(&step, &view);
                }
                Ok(None) => {
                    self.announce_endpoints(&flags.endpoints, None);
                    return Ok(true);
                }
                Err(refusal) if refusal.holds_move_up() => self.note_refusal("move", &refusal),
                Err(refusal) => return Err(refusal),
            }
            self.run_until(self.now + PAUSE);
            survey = self.survey(&flags.endpoints);
        }
        self.record("interrupted move");
        Ok(false)
    }

    /// Also returns when the reads began. Waiting for a failing member makes the other responses
    /// stale, so those members are queried again.
    fn view(&mut self, seats: &[Seat]) -> (View, u64) {
        let is_there = |seat: &&Seat| self.nodes[home(seat)].identity.metadata.node_id == seat.id;
        let mut nodes: Vec<usize> = seats.iter().filter(is_there).map(home).collect();
        loop {
            let since = self.now;
            let reads = self.read_at(nodes);
            let serves =
                |node| self.gate(node).is_some_and(|it| it.judge(Need::Service) == Passage::Now);
            nodes = reads
                .iter()
                .filter(|read| self.has_succeeded(read))
                .map(|read| read.node)
                .collect();
            nodes.retain(|node| self.responds_to_operator(*node) && serves(*node));
            if nodes.len() == reads.len() {
                let mut processes =
                    nodes.iter().filter_map(|node| self.nodes[*node].process.as_ref());
                let leader =
                    processes.find(|it| it.leadership.leader == it.id).map_or(0, |it| it.id);
                let current = nodes.iter().filter_map(|node| self.listing(*node)).collect();
                return (View { current, leader }, since);
            }
        }
    }

    fn take_step(&mut self, step: &relocation::Step, view: &View) {
        let Some(leader) = self.node_of_id(view.leader) else { return };
        match step {
            relocation::Step::Announce(announcement, ids) => {
                for seat in announcement.staying.iter().filter(|seat| ids.contains(&seat.id)) {
                    self.announce(home(seat), announcement);
                }
            }
            relocation::Step::Promote(seat) => {
                // Rolling back a voter's Raft log violates the assumptions of Raft.
                self.nodes[home(seat)].host.earlier.take_if(|(id, _)| *id == seat.id);
                self.propose_change(
                    leader,
                    ConfChangeType::AddNode,
                    seat.id,
                    cluster::promote_context(seat.id),
                );
            }
            relocation::Step::Lead(seat) => self.send_event(leader, Event::TransferLeader(seat.id)),
            relocation::Step::Remove(seat) => {
                let change = cluster::removal(seat.id, true);
                if self.propose_change(leader, change.change_type, change.node_id, change.context) {
                    self.two_sites.barred.insert((self.cluster_of(leader), home(seat)), seat.id);
                }
            }
        }
    }

    /// The node that has this ID, in whichever cluster.
    pub(super) fn node_of_id(&self, id: u64) -> Option<usize> {
        self.nodes.iter().position(|node| node.identity.metadata.node_id == id)
    }

    /// Runs `standby takeover` for at most this many steps. Returns whether it is complete.
    pub(super) fn run_takeover(&mut self, flags: &Flags, steps: u64) -> Result<bool, Refusal> {
        let mut command = Command::new(flags);
        (0..steps)
            .map(|_| self.step_takeover(&mut command))
            .find(|it| *it != Ok(false))
            .unwrap_or(Ok(false))
    }

    /// Decides what to do next, or gives the plan to the member that the last step has chosen.
    pub(super) fn step_takeover(&mut self, command: &mut Command) -> Result<bool, Refusal> {
        if let Some(takeover) = &command.takeover {
            if let Some((node, _)) = command.chosen {
                self.offer(node, takeover.plan());
                command.offered = command.chosen.take();
                return Ok(false);
            }
            if let Some((node, id)) = command.offered.take() {
                self.wait_for(2 * SECOND, |world| {
                    let offer = world.nodes[node].role().and_then(|(role, _)| role.offer.as_ref());
                    matches!(offer, None | Some((_, Decision::Recorded)))
                });
                let refusal = self.nodes[node].host.refusal.take();
                refusal.filter(|it| takeover.ends_with(id, it)).map_or(Ok(()), Err)?;
            }
        }
        self.advance_takeover(command).inspect_err(|refusal| self.note_refusal("takeover", refusal))
    }

    fn advance_takeover(&mut self, command: &mut Command) -> Result<bool, Refusal> {
        let Command { flags, takeover, named, chosen, .. } = command;
        self.trace.log(self.now, || format!("COMMAND takeover with {flags:?}"));
        let survey = self.survey(&flags.endpoints);
        if takeover.is_none()
            && takeover.insert(Takeover::begin(&survey, &flags.without, self.now)?).is_founded()
        {
            self.record("resumed takeover");
        }
        let takeover = takeover.as_mut().expect("it has begun");
        loop {
            let step = takeover.next_step(&survey)?;
            self.trace.log(self.now, || format!("takeover takes the step {step:x?}"));
            match step {
                Step::Confirm(losses) => {
                    named.extend(losses);
                    continue;
                }
                Step::Offer(id) => {
                    self.check_offer(
                        takeover.plan(),
                        survey.report(id).expect("it has answered"),
                        named,
                    );
                    *chosen = self.node_of_id(id).map(|node| (node, id));
                }
                Step::Wait => self.run_until(self.now + 3 * PAUSE),
                Step::Done(_) => {
                    self.announce_endpoints(&flags.endpoints, Some(&*takeover));
                    return Ok(true);
                }
            }
            return Ok(false);
        }
    }
}

/// Formats a survey as one line of the trace.
fn describe(survey: &Survey) -> String {
    let reports = survey.reports.iter().map(|it| {
        let seats = it.members.iter().map(|seat| (seat.to_string(), seat.is_learner, seat.contact));
        format!(
            "{} of {:x}: applied {}, revision {}, quorum {}, successor {:x?}, disk {:?}, members {:x?}; ",
            it.name(),
            it.cluster_id,
            it.applied,
            it.revision,
            it.has_quorum,
            it.successor,
            it.disk_fault,
            seats.collect::<Vec<_>>()
        )
    });
    let heard: Vec<&String> = survey.heard.iter().map(|heard| &heard.url).collect();
    format!("survey: {}{} gaps; heard {heard:?}", reports.collect::<String>(), survey.gaps)
}

//! The commands of `etcdctl standby`. Time passes while they run, and the operator confirms every
//! prompt.

use api::service::Rpc;
use gate::{Decision, Need};
use raft::ConfChangeType;
use replica::Event;
use standby::lost::{LostWrites, OldMember};
use standby::switchover::{self, Switchover, View};
use standby::takeover::{Failover, Loss, Step};
use standby::{ClusterStatus, Concern, FailoverRejection, Listing, MemberEntry, ProbeResponse};

use super::endpoint::OfferState;
use super::member::{LinearizableRead, READ_TIMEOUT};
use super::{NodeInCluster, node_at, node_of_member};
use crate::plan::{MS, SECOND};
use crate::world::World;

/// The interval between two steps of a command.
const STEP_INTERVAL: u64 = 100 * MS;

/// The flags of a command.
#[derive(Clone, Debug, Default)]
pub(super) struct CommandFlags {
    pub(super) endpoints: Vec<usize>,
    pub(super) without: Vec<String>,
}

/// A member that gets the failover plan.
#[derive(Clone, Copy, Debug)]
pub(super) struct Recipient {
    pub(super) node: usize,
    id: u64,
}

/// One run of `standby takeover`. It is taken step by step, so that it can be interrupted,
/// suspended, and run beside another.
#[derive(Debug, Default)]
pub(super) struct FailoverCommand {
    flags: CommandFlags,
    takeover: Option<Failover>,
    /// What the operator has confirmed.
    confirmed_losses: Vec<Loss>,
    /// The member that gets the plan in the next step.
    pub(super) next_recipient: Option<Recipient>,
    /// The member that has got it in the last step.
    last_recipient: Option<Recipient>,
}

impl FailoverCommand {
    pub(super) fn new(flags: &CommandFlags) -> Self {
        Self { flags: flags.clone(), ..Self::default() }
    }
}

impl World {
    /// Advances time briefly, and then until a condition holds or `limit` has passed.
    pub(super) fn wait_for(&mut self, limit: u64, condition: impl Fn(&Self) -> bool) {
        let end = self.now + limit;
        self.run_until(self.now + 20 * MS);
        while self.now < end && self.observer.violations.is_empty() && !condition(self) {
            self.run_until(self.now + 20 * MS);
        }
    }

    /// Runs a linearizable read on each of these nodes, and waits for the results.
    fn read_at(&mut self, nodes: Vec<usize>) -> Vec<LinearizableRead> {
        let reads: Vec<LinearizableRead> =
            nodes.into_iter().map(|node| self.start_read(node)).collect();
        self.wait_for(READ_TIMEOUT, |world| reads.iter().all(|read| world.has_ended(read)));
        reads
    }

    fn listing(&self, node: usize) -> Option<Listing> {
        let process = self.nodes[node].process.as_ref()?;
        Some(Listing::new(process.id, process.applier.cluster()))
    }

    fn query_status(&mut self, endpoints: &[usize]) -> ClusterStatus {
        let mut pending_reports = Vec::new();
        for &node in endpoints {
            if let Some(listing) = self.listing(node)
                && self.serves_standby_endpoint(node)
            {
                pending_reports.push(self.start_report(node, listing.members));
            }
        }
        self.wait_for(READ_TIMEOUT, |world| {
            pending_reports.iter().all(|pending| world.has_ended(&pending.read))
        });
        let reports: Vec<_> =
            pending_reports.into_iter().filter_map(|pending| self.finish_report(pending)).collect();
        let mut status = ClusterStatus {
            gaps: endpoints.len() - reports.len(),
            reports,
            ..ClusterStatus::default()
        };
        for url in
            status.urls_to_ask().into_iter().filter(|url| self.responds_to_operator(node_at(url)))
        {
            let ids = self.nodes[node_at(&url)].identity.metadata;
            status.probes.push(ProbeResponse {
                url,
                member_id: Some(ids.node_id),
                cluster_id: Some(ids.cluster_id),
            });
        }
        self.trace.log(self.now, || describe(&status));
        status
    }

    /// Runs `standby status`.
    pub(super) fn run_status_command(&mut self, endpoints: &[usize]) {
        let was_in_progress = self.is_switchover_in_progress(endpoints);
        let mut status = self.query_status(endpoints);
        if status.concerns().iter().any(Concern::may_pass) {
            self.run_until(self.now + STEP_INTERVAL);
            status = self.query_status(endpoints);
        }
        let problems = status.concerns();
        self.trace.log(self.now, || format!("status says {problems:x?}"));
        if status.gaps > 0 || !problems.is_empty() {
            return self.count_event("status reports problems");
        }
        self.count_event("status reports success");
        self.check_member_lists("status reports success", endpoints);
        if was_in_progress && self.is_switchover_in_progress(endpoints) {
            self.observer.violation("status is content in an unfinished move".to_owned());
        }
    }

    /// Runs `standby lost` at the primary site, if the last command was a failover.
    pub(super) fn run_lost_command(&mut self) {
        let Some(plan) = self
            .disaster_recovery
            .announced_endpoints
            .as_ref()
            .and_then(|announced| announced.origin.clone())
        else {
            return;
        };
        let written = self.observer_of(plan.old_cluster_id).revision();
        let is_old = |node: &usize| self.cluster_of(*node) == plan.old_cluster_id;
        let nodes = (0..self.plan.members)
            .filter(is_old)
            .filter(|peer| self.responds_to_operator(*peer))
            .collect();
        let reads = self.read_at(nodes);
        let peer_report = |read: &LinearizableRead| {
            let process = self.nodes[read.node].process.as_ref()?;
            let ids = process.applier.cluster().members().map(|member| member.id);
            let members = if self.has_succeeded(read) { Some(ids.collect()) } else { None };
            let revision = process.reader.current_revision();
            Some(OldMember { name: format!("m{}", read.node), revision, members })
        };
        let peer_reports: Vec<OldMember> = reads.iter().filter_map(peer_report).collect();
        let Some(result) = LostWrites::new(&peer_reports, plan.kept_revision, Some(plan.source))
        else {
            return;
        };
        self.trace.log(self.now, || format!("lost says {result:?} of {peer_reports:?}"));
        self.count_event(if result.is_proved {
            "lost is conclusive"
        } else {
            "lost is inconclusive"
        });
        let last = peer_reports[result.old_member].revision;
        if result.is_proved && last < written {
            self.observer.violation(format!(
                "lost claims that no write follows revision {last}, but there is {written}"
            ));
        }
    }

    /// Runs `standby move` for at most this many steps. Returns whether it is complete.
    pub(super) fn run_switchover(
        &mut self,
        flags: &CommandFlags,
        steps: u64,
    ) -> Result<bool, FailoverRejection> {
        self.trace.log(self.now, || format!("COMMAND move with {flags:?}"));
        self.advance_switchover(flags, steps)
            .inspect_err(|rejection| self.record_rejection("move", rejection))
    }

    fn advance_switchover(
        &mut self,
        flags: &CommandFlags,
        steps: u64,
    ) -> Result<bool, FailoverRejection> {
        let mut status = self.query_status(&flags.endpoints);
        let mut plan = Switchover::new(&status, &flags.without, true)?;
        for _ in 0..steps {
            let (view, started_at) = self.view(&plan.participants(&status));
            match plan.next_step(&status, &view) {
                // As in etcd, the last of two voters may forget the removal of the other if its
                // power fails.
                Ok(Some(switchover::Step::Remove(_)))
                    if self.faults_enabled && plan.staying.len() == 1 =>
                {
                    break;
                }
                Ok(Some(step)) => {
                    self.trace.log(self.now, || format!("move takes the step {step:x?}"));
                    self.check_switchover_step(&step, &view, started_at);
                    self.execute_switchover_step(&step, &view);
                }
                Ok(None) => {
                    self.announce_endpoints(&flags.endpoints, None);
                    return Ok(true);
                }
                Err(rejection) if rejection.holds_move_up() => {
                    self.record_rejection("move", &rejection)
                }
                Err(rejection) => return Err(rejection),
            }
            self.run_until(self.now + STEP_INTERVAL);
            status = self.query_status(&flags.endpoints);
        }
        self.record("interrupted switchover");
        Ok(false)
    }

    /// Also returns when the reads started. Waiting for a failing member makes the other responses
    /// stale, so those members are queried again.
    fn view(&mut self, members: &[MemberEntry]) -> (View, u64) {
        let is_present =
            |member: &&MemberEntry| self.nodes[node_of_member(member)].id() == member.id;
        let mut nodes: Vec<usize> = members.iter().filter(is_present).map(node_of_member).collect();
        loop {
            let started_at = self.now;
            let reads = self.read_at(nodes);
            let serves = |node| {
                self.gate(node).is_some_and(|gate| {
                    gate.decide(Need::of(Rpc::ClusterMemberList, false)) == Decision::Serve
                })
            };
            nodes = reads
                .iter()
                .filter(|read| self.has_succeeded(read))
                .map(|read| read.node)
                .collect();
            nodes.retain(|node| self.responds_to_operator(*node) && serves(*node));
            if nodes.len() == reads.len() {
                let mut processes =
                    nodes.iter().filter_map(|node| self.nodes[*node].process.as_ref());
                let leader = processes
                    .find(|process| process.leadership.leader == process.id)
                    .map_or(raft::NONE, |process| process.id);
                let current = nodes.iter().filter_map(|node| self.listing(*node)).collect();
                return (View { current, leader }, started_at);
            }
        }
    }

    fn execute_switchover_step(&mut self, step: &switchover::Step, view: &View) {
        let Some(leader) = self.node_of_id(view.leader) else { return };
        match step {
            switchover::Step::Announce(announcement, ids) => {
                for member in announcement.staying.iter().filter(|member| ids.contains(&member.id))
                {
                    self.announce(node_of_member(member), announcement);
                }
            }
            switchover::Step::Promote(member) => {
                // Rolling back a voter's Raft log violates the assumptions of Raft.
                self.nodes[node_of_member(member)]
                    .standby
                    .old_data_dir
                    .take_if(|(id, _)| *id == member.id);
                self.propose_change(
                    leader,
                    ConfChangeType::AddNode,
                    member.id,
                    cluster::promote_context(member.id),
                );
            }
            switchover::Step::Lead(member) => {
                self.send_event(leader, Event::TransferLeader(member.id))
            }
            switchover::Step::Remove(member) => {
                let change = cluster::removal(member.id, true);
                if self.propose_change(leader, change.change_type, change.node_id, change.context) {
                    self.disaster_recovery.permanently_removed.insert(
                        NodeInCluster {
                            cluster_id: self.cluster_of(leader),
                            node: node_of_member(member),
                        },
                        member.id,
                    );
                }
            }
        }
    }

    /// The node that has this ID, in whichever cluster.
    pub(super) fn node_of_id(&self, id: u64) -> Option<usize> {
        self.nodes.iter().position(|node| node.identity.metadata.node_id == id)
    }

    /// Runs `standby takeover` for at most this many steps. Returns whether it is complete.
    pub(super) fn run_failover(
        &mut self,
        flags: &CommandFlags,
        steps: u64,
    ) -> Result<bool, FailoverRejection> {
        let mut command = FailoverCommand::new(flags);
        (0..steps)
            .map(|_| self.step_failover(&mut command))
            .find(|result| *result != Ok(false))
            .unwrap_or(Ok(false))
    }

    /// Decides what to do next, or gives the plan to the member that the last step has chosen.
    pub(super) fn step_failover(
        &mut self,
        command: &mut FailoverCommand,
    ) -> Result<bool, FailoverRejection> {
        if let Some(failover_command) = &command.takeover {
            if let Some(Recipient { node, .. }) = command.next_recipient {
                self.offer(node, failover_command.plan());
                command.last_recipient = command.next_recipient.take();
                return Ok(false);
            }
            if let Some(Recipient { node, id }) = command.last_recipient.take() {
                self.wait_for(2 * SECOND, |world| {
                    let offer = world.nodes[node]
                        .failover()
                        .and_then(|(failover, _)| failover.offer.as_ref());
                    matches!(offer, None | Some((_, OfferState::Recorded)))
                });
                if let Some(rejection) = self.nodes[node].standby.rejection.take()
                    && failover_command.ends_with(id, &rejection)
                {
                    return Err(rejection);
                }
            }
        }
        self.advance_failover(command)
            .inspect_err(|rejection| self.record_rejection("takeover", rejection))
    }

    fn advance_failover(
        &mut self,
        command: &mut FailoverCommand,
    ) -> Result<bool, FailoverRejection> {
        let FailoverCommand {
            flags,
            takeover: failover_command,
            confirmed_losses,
            next_recipient: chosen,
            ..
        } = command;
        self.trace.log(self.now, || format!("COMMAND takeover with {flags:?}"));
        let status = self.query_status(&flags.endpoints);
        if failover_command.is_none()
            && failover_command
                .insert(Failover::begin(&status, &flags.without, false, self.now)?)
                .is_founded()
        {
            self.record("resumed failover");
        }
        let failover_command = failover_command.as_mut().expect("it has begun");
        loop {
            let step = failover_command.next_step(&status)?;
            self.trace.log(self.now, || format!("takeover takes the step {step:x?}"));
            match step {
                Step::Confirm(losses) => {
                    confirmed_losses.extend(losses);
                    continue;
                }
                Step::Offer(id) => {
                    self.check_reported_losses(
                        failover_command.plan(),
                        status.report(id).expect("it has answered"),
                        confirmed_losses,
                    );
                    *chosen = self.node_of_id(id).map(|node| Recipient { node, id });
                }
                Step::Wait => self.run_until(self.now + 3 * STEP_INTERVAL),
                Step::Done(_) => {
                    self.announce_endpoints(&flags.endpoints, Some(&*failover_command));
                    return Ok(true);
                }
            }
            return Ok(false);
        }
    }
}

/// Formats the status reports as one line of the trace.
fn describe(status: &ClusterStatus) -> String {
    let reports = status.reports.iter().map(|report| {
        let members = report.members.iter().map(|member| (member.to_string(), member.is_learner, member.contact));
        format!(
            "{} of {:x}: applied {}, revision {}, quorum {}, successor {:x?}, disk {:?}, members {:x?}; ",
            report.name(),
            report.cluster_id,
            report.applied,
            report.revision,
            report.has_quorum,
            report.successor,
            report.disk_fault,
            members.collect::<Vec<_>>()
        )
    });
    let responders: Vec<&String> = status.probes.iter().map(|responder| &responder.url).collect();
    format!("survey: {}{} gaps; heard {responders:?}", reports.collect::<String>(), status.gaps)
}

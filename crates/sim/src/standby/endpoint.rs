//! A member's `/standby` HTTP endpoint: its status report, switchover announcements, and its
//! decision on a failover plan.

use cluster::Contact;
use standby::takeover::Plan;
use standby::{Announcement, Listing, MemberEntry, Report, StandbyFiles};

use super::member::{FAILOVER_TOKEN, LinearizableRead};
use super::node_of_member;
use crate::plan::MS;
use crate::process::Exit;
use crate::world::{Action, World};

/// The number of disk operations within which a failover may be interrupted. A failover performs
/// about this many.
const FAILOVER_OPERATIONS: u64 = 80;

/// A report that waits for its read.
#[derive(Debug)]
pub(super) struct PendingReport {
    pub(super) read: LinearizableRead,
    report: Box<Report>,
}

/// A member's progress with a failover plan.
#[derive(Debug)]
pub(super) enum OfferState {
    Querying(PendingReport),
    /// It waits until the backend is flushed.
    Flushing,
    Flushed,
    Recorded,
}

impl World {
    /// Whether the operator gets a response at the client port of a node.
    pub(super) fn responds_to_operator(&self, node: usize) -> bool {
        let host = &self.nodes[node];
        let is_open = host.serves() || (host.process.is_some() && host.standby.is_enabled());
        let is_cut = self.disaster_recovery.is_partitioned && node < self.plan.members;
        is_open && !is_cut && host.paused_until <= self.now
    }

    /// Whether the operator gets a report of a node, and can give it a plan.
    pub(super) fn serves_standby_endpoint(&self, node: usize) -> bool {
        let is_ready = self.nodes[node].failover().is_some_and(|(failover, process)| {
            failover.lag.is_some() && failover.offer.is_none() && failover.has_data(process)
        });
        is_ready && self.responds_to_operator(node)
    }

    pub(super) fn start_report(&mut self, node: usize, members: Vec<MemberEntry>) -> PendingReport {
        let mut report = Box::new(Report { members, ..Report::default() });
        self.query_members(node, &mut report);
        PendingReport { read: self.start_read(node), report }
    }

    /// Queries the members in a report that have not responded yet.
    fn query_members(&self, node: usize, report: &mut Report) {
        let reachable = self.reachable(node);
        let is_due = |member: &&mut MemberEntry| {
            member.contact == Contact::Silent && reachable.contains(&node_of_member(member))
        };
        for member in report.members.iter_mut().filter(is_due) {
            let other = node_of_member(member);
            let Some((failover, process)) = self.nodes[other].failover() else {
                // Startup recovery declines the request, which is a response, too.
                if self.nodes[other].is_recovering() {
                    member.contact = Contact::Ordinary;
                }
                continue;
            };
            member.contact = match failover.lag {
                None => Contact::Ordinary,
                Some(_) if failover.offer.is_some() => Contact::Busy,
                Some(_) => Contact::Standby(self.cluster_of(other)),
            };
            if other != node {
                report.listings.push(Listing::new(member.id, process.applier.cluster()));
            }
        }
    }

    /// Completes a report, unless its process has exited.
    pub(super) fn finish_report(
        &self,
        PendingReport { read, mut report }: PendingReport,
    ) -> Option<Report> {
        let host = &self.nodes[read.node];
        if host.incarnation != read.incarnation {
            return None;
        }
        let (failover, process) = host.failover()?;
        self.query_members(read.node, &mut report);
        let has_quorum = failover.has_started && self.has_succeeded(&read);
        let space_check =
            if has_quorum { Ok(()) } else { StandbyFiles(host.files()).check_space() };
        Some(Report {
            id: process.id,
            cluster_id: self.cluster_of(read.node),
            applied: process.applier.applied_index(),
            revision: process.reader.current_revision(),
            age: failover.lag?.age(self.clock(read.node) - failover.local_start_time),
            has_quorum,
            has_alarm: !process.applier.alarms().is_empty(),
            takeover: host.standby.takeover.clone(),
            successor: failover.detector.known_successor(),
            announcement: failover.detector.announcement().clone(),
            disk_fault: space_check.err().map(|err| err.to_string()),
            ..*report
        })
    }

    /// Notifies a member of a switchover. If its disk fails, the command's next step tries again.
    pub(super) fn announce(&mut self, node: usize, announcement: &Announcement) {
        if self.serves_standby_endpoint(node)
            && StandbyFiles(self.nodes[node].files()).note_announcement(announcement).is_ok()
            && let Some((failover, _)) = self.nodes[node].failover_mut()
        {
            failover.detector.on_announcement(announcement.clone());
        }
    }

    /// Gives a plan to a member, which decides about it in its next polls.
    pub(super) fn offer(&mut self, node: usize, plan: &Plan) {
        self.nodes[node].standby.rejection = None;
        let Some((_, process)) = self.nodes[node].failover() else { return };
        if !self.serves_standby_endpoint(node) {
            return;
        }
        let members = plan.members_to_ask(process.applier.cluster());
        self.trace.log(self.now, || {
            format!(
                "m{node} is offered the cluster {:x} of {}",
                plan.cluster_id,
                plan.source_name()
            )
        });
        let pending_report = self.start_report(node, members);
        if let Some((failover, _)) = self.nodes[node].failover_mut() {
            failover.offer = Some((plan.clone(), OfferState::Querying(pending_report)));
        }
    }

    /// Lets a member take the next step with the plan that it was offered.
    pub(super) fn process_offered_plan(&mut self, node: usize) {
        let offer = self.nodes[node].failover_mut().and_then(|(failover, _)| failover.offer.take());
        let Some((plan, decision)) = offer else { return };
        let next = match decision {
            OfferState::Querying(pending_report) if self.has_ended(&pending_report.read) => {
                let Some(local) = self.finish_report(pending_report) else { return };
                if let Err(rejection) = plan.accept(&local) {
                    self.record_rejection(&format!("m{node}"), &rejection);
                    self.nodes[node].standby.rejection = Some(rejection);
                    return;
                }
                self.check_plan_acceptance(node, &plan);
                if let Some(process) = &mut self.nodes[node].process {
                    process.command(FAILOVER_TOKEN, apply::Command::View);
                }
                self.schedule(node);
                OfferState::Flushing
            }
            OfferState::Flushed => {
                let host = &self.nodes[node];
                let id = host.identity.metadata.node_id;
                if let Err(err) = StandbyFiles(host.files()).accept(id, &plan) {
                    return self.handle_exit(node, &Exit::Disk(err.to_string()));
                }
                OfferState::Recorded
            }
            OfferState::Recorded => return self.restart_for_failover(node),
            waiting @ (OfferState::Querying(_) | OfferState::Flushing) => waiting,
        };
        if let Some((failover, _)) = self.nodes[node].failover_mut() {
            failover.offer = Some((plan, next));
        }
    }

    fn restart_for_failover(&mut self, node: usize) {
        self.trace.log(self.now, || format!("m{node} restarts to take over"));
        self.kill(node);
        if self.faults_enabled && self.rng.chance(300_000) {
            self.record("crash during a failover");
            let with_power_loss = self.rng.chance(500_000);
            self.kill_during_io(node, FAILOVER_OPERATIONS, with_power_loss);
        }
        self.after(20 * MS, Action::Boot(node));
    }
}

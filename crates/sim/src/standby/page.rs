//! A member's `/standby` HTTP endpoint: its status report, switchover announcements, and its
//! decision on a failover plan.

use cluster::standby::takeover::Plan;
use cluster::standby::{Announcement, Contact, Listing, Report, Seat};
use replica::standby::StandbyFiles;

use super::home;
use super::member::{Read, TAKEOVER_TOKEN};
use crate::plan::MS;
use crate::process::Exit;
use crate::world::{Action, World};

/// The number of disk operations within which a failover may be interrupted. A failover performs
/// about this many.
const TAKEOVER_OPERATIONS: u64 = 80;

/// A report that waits for its read.
#[derive(Debug)]
pub(super) struct PendingReport {
    pub(super) read: Read,
    report: Box<Report>,
}

/// A member's progress with a failover plan.
#[derive(Debug)]
pub(super) enum Decision {
    Asking(PendingReport),
    /// It waits until the backend is flushed.
    Writing,
    Written,
    Recorded,
}

impl World {
    /// Whether the operator gets a response at the client port of a node.
    pub(super) fn responds_to_operator(&self, node: usize) -> bool {
        let place = &self.nodes[node];
        let is_open = place.serves() || (place.process.is_some() && place.host.bound.is_some());
        let is_cut = self.two_sites.is_cut && node < self.plan.members;
        is_open && !is_cut && place.paused_until <= self.now
    }

    /// Whether the operator gets a report of a node, and can give it a plan.
    pub(super) fn serves_standby_endpoint(&self, node: usize) -> bool {
        let is_ready = self.nodes[node].role().is_some_and(|(role, process)| {
            role.lag.is_some() && role.offer.is_none() && role.has_data(process)
        });
        is_ready && self.responds_to_operator(node)
    }

    pub(super) fn begin_report(&mut self, node: usize, members: Vec<Seat>) -> PendingReport {
        let mut report = Box::new(Report { members, ..Report::default() });
        self.query_members(node, &mut report);
        PendingReport { read: self.begin_read(node), report }
    }

    /// Queries the members in a report that have not responded yet.
    fn query_members(&self, node: usize, report: &mut Report) {
        let reachable = self.reachable(node);
        let is_due =
            |seat: &&mut Seat| seat.contact == Contact::Silent && reachable.contains(&home(seat));
        for seat in report.members.iter_mut().filter(is_due) {
            let other = home(seat);
            let Some((role, process)) = self.nodes[other].role() else {
                // Startup recovery declines the request, which is a response, too.
                if self.nodes[other].is_applying() {
                    seat.contact = Contact::Ordinary;
                }
                continue;
            };
            seat.contact = match role.lag {
                None => Contact::Ordinary,
                Some(_) if role.offer.is_some() => Contact::Busy,
                Some(_) => Contact::Standby(self.cluster_of(other)),
            };
            if other != node {
                report.listings.push(Listing::new(seat.id, process.applier.cluster()));
            }
        }
    }

    /// Completes a report, unless its process has exited.
    pub(super) fn finish_report(
        &self,
        PendingReport { read, mut report }: PendingReport,
    ) -> Option<Report> {
        let place = &self.nodes[read.node];
        if place.incarnation != read.incarnation {
            return None;
        }
        let (role, process) = place.role()?;
        self.query_members(read.node, &mut report);
        let has_quorum = role.has_started && self.has_succeeded(&read);
        let room = if has_quorum { Ok(()) } else { StandbyFiles(place.files()).check_room() };
        Some(Report {
            id: process.id,
            cluster_id: self.cluster_of(read.node),
            applied: process.applier.applied_index(),
            revision: process.reader.current_revision(),
            age: role.lag?.age(self.clock(read.node) - role.launched),
            has_quorum,
            has_alarm: !process.applier.alarms().is_empty(),
            takeover: place.host.takeover.clone(),
            successor: role.lookout.known_successor(),
            announcement: Some(role.lookout.announcement().clone()),
            disk_fault: room.err().map(|err| err.to_string()),
            ..*report
        })
    }

    /// Notifies a member of a switchover. If its disk fails, the command's next step tries again.
    pub(super) fn announce(&mut self, node: usize, announcement: &Announcement) {
        if self.serves_standby_endpoint(node)
            && StandbyFiles(self.nodes[node].files()).note_announcement(announcement).is_ok()
            && let Some((role, _)) = self.nodes[node].role_mut()
        {
            role.lookout.on_announcement(announcement.clone());
        }
    }

    /// Gives a plan to a member, which decides about it in its next turns.
    pub(super) fn offer(&mut self, node: usize, plan: &Plan) {
        self.nodes[node].host.refusal = None;
        let Some((_, process)) = self.nodes[node].role() else { return };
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
        let draft = self.begin_report(node, members);
        if let Some((role, _)) = self.nodes[node].role_mut() {
            role.offer = Some((plan.clone(), Decision::Asking(draft)));
        }
    }

    /// Lets a member take the next step with the plan that it was offered.
    pub(super) fn decide(&mut self, node: usize) {
        let offer = self.nodes[node].role_mut().and_then(|(role, _)| role.offer.take());
        let Some((plan, decision)) = offer else { return };
        let next = match decision {
            Decision::Asking(draft) if self.has_ended(&draft.read) => {
                let Some(own) = self.finish_report(draft) else { return };
                if let Err(refusal) = plan.accept(&own) {
                    self.note_refusal(&format!("m{node}"), &refusal);
                    self.nodes[node].host.refusal = Some(refusal);
                    return;
                }
                self.check_acceptance(node, &plan);
                if let Some(process) = &mut self.nodes[node].process {
                    process.command(TAKEOVER_TOKEN, apply::Command::View);
                }
                self.schedule(node);
                Decision::Writing
            }
            Decision::Written => {
                let place = &self.nodes[node];
                let id = place.identity.metadata.node_id;
                if let Err(err) = StandbyFiles(place.files()).accept(id, &plan) {
                    return self.handle_exit(node, &Exit::Disk(err.to_string()));
                }
                Decision::Recorded
            }
            Decision::Recorded => return self.restart_to_take_over(node),
            waiting @ (Decision::Asking(_) | Decision::Writing) => waiting,
        };
        if let Some((role, _)) = self.nodes[node].role_mut() {
            role.offer = Some((plan, next));
        }
    }

    fn restart_to_take_over(&mut self, node: usize) {
        self.trace.log(self.now, || format!("m{node} restarts to take over"));
        self.kill(node);
        if self.is_hostile && self.rng.chance(300_000) {
            self.record("crash during a takeover");
            let with_power = self.rng.chance(500_000);
            self.end_within(node, TAKEOVER_OPERATIONS, with_power);
        }
        self.after(20 * MS, Action::Boot(node));
    }
}

//! Clients that write many or large values at once, and the check that their lost requests hold up
//! no other client.

use super::PendingRequest;
use super::request::Op;
use crate::nemesis::FaultEnd;
use crate::plan::SECOND;
use crate::request_id::{self, CLIENT_REACTOR};
use crate::world::{Action, World};
use crate::write_path::{ADMISSION_TICK, MEMORY_WINDOWS};

/// Clients from this number on are not scheduled. They send requests only on demand.
pub(super) const BULK_CLIENT: usize = 100;
/// The client that must be served after the writes of another one were lost.
const PROBE_CLIENT: usize = 200;
/// Bursts are sized for the window, but at most for one of this size.
pub(super) const WINDOW_MAX: u64 = 32 << 10;
/// The ticks within which a member with a healthy quorum must serve a client. Lost writes time out
/// much later.
const SERVICE_TIMEOUT_TICKS: u64 = 30;
/// The ticks after which that client writes again. Its write may be hidden by a snapshot, or
/// dropped by a leader with little memory.
const RETRY_TICKS: u64 = 5;
/// The keep-alives in a burst.
const LOST_KEEP_ALIVES: usize = 8;

/// The responses that `PROBE_CLIENT` is still waiting for.
#[derive(Debug, Default)]
pub(super) struct PendingProbes {
    write: bool,
    keep_alive: bool,
}

impl World {
    /// Lets one client write many values through a member at once.
    pub(crate) fn burst(&mut self, node: usize) {
        let window = self.plan.admission_window.min(WINDOW_MAX);
        let count = *self.rng.pick(&[3, 3, 8, 30]);
        let bytes = window * self.rng.between(1, 3) / count;
        let client = BULK_CLIENT + self.rng.below(3) as usize;
        let timeout = *self.rng.pick(&[SECOND / 10, 10 * SECOND, 10 * SECOND]);
        for _ in 0..count {
            self.put_bulk(client, node, bytes, timeout);
        }
    }

    /// Writes a short value through a member of any cluster.
    pub(crate) fn put_through(&mut self, node: usize) {
        self.with_cluster(self.cluster_of(node), |world| {
            world.put_bulk(BULK_CLIENT, node, 10, SECOND)
        });
    }

    /// Writes the first of the clients' keys through a member.
    pub(crate) fn put_key(&mut self, node: usize) {
        let op = Op::Put { key: 0, value: self.clients.next_number() };
        self.send_extra_request(BULK_CLIENT + 1, node, &op, SECOND);
    }

    /// Writes a value of this size through a member.
    pub(crate) fn put_large(&mut self, node: usize, bytes: u64) {
        self.put_bulk(BULK_CLIENT, node, bytes, 5 * SECOND);
    }

    fn put_bulk(&mut self, client: usize, node: usize, bytes: u64, timeout: u64) {
        let op = Op::PutBulk { value: self.clients.next_number(), bytes };
        self.send_extra_request(client, node, &op, timeout);
    }

    pub(super) fn send_extra_request(&mut self, client: usize, node: usize, op: &Op, timeout: u64) {
        let member_id = self.nodes[node].id();
        let id = request_id::new(member_id, CLIENT_REACTOR, self.clients.next_number());
        let caller = if self.plan.has_users { "root" } else { "" };
        self.trace.log(self.now, || format!("c{client} {caller} asks m{node}: {op:?} ({id:x})"));
        let pending = PendingRequest {
            client,
            node,
            incarnation: self.nodes[node].incarnation,
            cluster_id: self.cluster_id,
            started_at: self.now,
            deadline: self.now + timeout,
            min_revision: self.clients.min_revision,
            think_time: 0,
            caller,
            op: op.clone(),
        };
        self.clients.pending.insert(id, pending);
        self.after(timeout, Action::Timeout(id));
        self.send_request(node, id, caller, op);
    }

    /// Records that a bulk write or a keep-alive got a response.
    pub(super) fn record_served(&mut self, pending: &PendingRequest) {
        match pending.op {
            _ if pending.client != PROBE_CLIENT => {}
            Op::KeepAlive(_) => self.clients.pending_probes.keep_alive = false,
            _ => self.clients.pending_probes.write = false,
        }
    }

    /// In a cluster without other faults, a member's connections break and lose a burst of writes
    /// and keep-alives. Once they are back, the member must serve another client in time.
    pub(crate) fn check_service_after_loss(&mut self) {
        self.run_until(self.now.max(self.stages_resume_at));
        let voters: Vec<_> =
            self.members().into_iter().filter(|peer| self.is_voter(*peer)).collect();
        let Some(leader) = self.leader() else { return };
        if voters.len() < 2 {
            return;
        }
        let node = *self.rng.pick(&voters);
        let tick = self.plan.settings.tick.as_nanos() as u64;
        let lag = std::mem::replace(&mut self.plan.stage_delay_factor, 1);
        let mut links = vec![(node, leader)];
        let mut outage_duration = self.rng.between(tick / 2, 2 * tick);
        if node == leader {
            // The leader is cut off for long enough to be replaced.
            let others = (0..self.nodes.len()).filter(|other| *other != node);
            links = others.flat_map(|other| [(node, other), (other, node)]).collect();
            outage_duration = 3 * tick * u64::from(self.plan.settings.election_ticks);
        }
        // The admission window grows while no result arrives, so lost writes can block others only
        // if they fill it at its maximum size.
        let fills_window = node != leader && self.plan.admission_window <= WINDOW_MAX;
        if fills_window {
            outage_duration += ADMISSION_TICK;
        }
        self.trace.log(self.now, || format!("the connections {links:?} break"));
        for (from, to) in links {
            self.net.set_broken(from, to, true);
            self.after(outage_duration, Action::EndFault(FaultEnd::Break { from, to }));
        }
        if fills_window {
            for _ in 0..MEMORY_WINDOWS {
                self.put_bulk(BULK_CLIENT, node, self.plan.admission_window / 4, 10 * SECOND);
            }
        } else {
            self.burst(node);
        }
        let keep_alive = self.clients.leases.keys().next().map(|lease| Op::KeepAlive(*lease));
        for op in keep_alive.iter().cycle().take(LOST_KEEP_ALIVES) {
            self.send_extra_request(BULK_CLIENT, node, op, 10 * SECOND);
        }
        self.run_until(self.now + outage_duration);
        let leadership =
            |world: &Self| world.nodes[node].process.as_ref().map(|process| process.leadership);
        self.run_until_condition(self.now + 60 * SECOND, "find their leader", |world| {
            let leader = world.leader().and_then(|index| world.nodes[index].process.as_ref());
            leader.is_some_and(|process| Some(process.leadership) == leadership(world))
        });
        let initial_leadership = leadership(self);
        let deadline = self.now + SERVICE_TIMEOUT_TICKS * tick;
        self.clients.pending_probes =
            PendingProbes { write: true, keep_alive: keep_alive.is_some() };
        if let Some(op) = &keep_alive {
            self.send_extra_request(PROBE_CLIENT, node, op, 10 * SECOND);
        }
        let is_served = |world: &Self| {
            !world.clients.pending_probes.write && !world.clients.pending_probes.keep_alive
        };
        while self.observer.violations.is_empty() && !is_served(self) {
            if leadership(self) != initial_leadership {
                // The duration of an election is unbounded.
                break;
            }
            if self.now >= deadline {
                let pending_probes = &self.clients.pending_probes;
                let state = self.describe();
                let message = format!(
                    "m{node} has a healthy quorum, but does not serve a client: {pending_probes:?}; {state}"
                );
                self.observer.violation(message);
                break;
            }
            self.put_bulk(
                PROBE_CLIENT,
                node,
                self.plan.admission_window.min(WINDOW_MAX) / 4,
                10 * SECOND,
            );
            self.run_until(self.now + RETRY_TICKS * tick);
        }
        if is_served(self) {
            self.count_event("served after lost writes");
        }
        self.plan.stage_delay_factor = lag;
    }
}

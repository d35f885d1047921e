//! The last phase of some runs: the members have high-latency links or slow disks, and must serve
//! bursts within a few RTTs.

use std::time::Duration;

use bytes::Bytes;
use raft::ConfChangeType;
use replica::INFLIGHT_MESSAGES_MAX;

use super::bulk::WINDOW_MAX;
use super::request::Op;
use crate::plan::{Latency, MS, SECOND};
use crate::world::{Action, World};

/// Each request of a burst has a connection of its own. Their numbers begin here.
const FIRST_CLIENT: usize = 1000;
/// The leases in a burst. Their grants fill four admission windows of the base size, and so do
/// their revocations.
const LEASES: usize = 250;
/// The reads in a burst.
const READS: usize = 100;
/// The puts in a burst, each of a quarter of the base admission window. Together they fill more
/// than six, and a fully grown window holds eight.
const PUTS: usize = 24;
/// The TTL of the leases. No burst may take more than seven ticks.
const TTL_TICKS: u64 = 40;
/// The ticks within which the members must have a leader, and be quiet.
const QUIESCENCE_TIMEOUT_TICKS: u64 = 600;
/// The time allowed for a burst in addition to its RTTs and fsyncs.
const PROCESSING_ALLOWANCE: u64 = 300 * MS;

/// The keep-alives in each tick while the last follower is removed.
const KEEP_ALIVES_PER_TICK: u64 = 64;

/// The latency bound for each kind of burst, given the network and disk delays.
struct LatencyBounds {
    writes: u64,
    reads: u64,
    lease_queries: u64,
}

impl LatencyBounds {
    /// A commit takes a round trip to the quorum, and two fsyncs, because one may be running. At a
    /// follower it takes another round trip, to the leader. A burst of writes takes two commits:
    /// the first result shows the delay, and the window then holds the rest. Reads need the round
    /// trips of one commit, and no fsync.
    ///
    /// A leader serves lease requests immediately. A follower needs one RTT, and a second if the
    /// first only revealed that the leader does not support batching.
    ///
    /// [`PROCESSING_ALLOWANCE`] is for the stages, and for the pauses between the relay's batches.
    /// It also covers delays of less than 66 ms, at which the window has not fully grown, and
    /// throughput is one base window per 8 to 30 ms.
    fn new(latency: Latency, is_leader: bool) -> Self {
        let Latency { round_trip, sync, accepts_batches } = latency;
        let to_leader = if is_leader { 0 } else { round_trip };
        Self {
            writes: 2 * (to_leader + round_trip + 2 * sync),
            reads: to_leader + round_trip,
            lease_queries: if accepts_batches { to_leader } else { 2 * to_leader },
        }
    }
}

impl World {
    /// Adds latency to an idle cluster. Its leader and a follower must then serve each kind of
    /// burst in time, without rejecting a request.
    pub(crate) fn check_service_with_latency(&mut self, latency: Latency) {
        self.restart_with_latency(latency);
        self.await_quiescence();
        let Some(leader) = self.leader() else { return };
        let follower =
            self.members().into_iter().find(|peer| *peer != leader && self.is_voter(*peer));
        for node in [leader].into_iter().chain(follower) {
            self.check_bursts(node, &LatencyBounds::new(latency, node == leader));
            self.await_quiescence();
        }
        if self.observer.violations.is_empty() {
            self.check_budgets();
            self.compare_states();
            self.count_event("served with high latency");
            if follower.is_some() && !latency.accepts_batches {
                self.count_event("served with high latency, without batching");
            }
            self.check_last_voter(&LatencyBounds::new(latency, true));
        }
    }

    /// Removes all members but the leader, which must go on serving. During the last removal,
    /// keep-alives of a revoked lease wait for a quorum.
    fn check_last_voter(&mut self, bounds: &LatencyBounds) {
        let Some(leader) = self.leader() else { return };
        let Some(&revoked) = self.clients.leases.keys().last() else { return };
        let tick = self.plan.settings.tick.as_nanos() as u64;
        let mut others: Vec<usize> =
            self.members().into_iter().filter(|peer| *peer != leader).collect();
        others.sort_by_key(|node| self.is_voter(*node));
        for node in others.iter().copied() {
            let id = self.nodes[node].id();
            if !self.propose_change(leader, ConfChangeType::RemoveNode, id, Bytes::new()) {
                return;
            }
            if others.last() == Some(&node) {
                for _ in 0..2 * KEEP_ALIVES_PER_TICK {
                    self.send_extra_request(
                        FIRST_CLIENT,
                        leader,
                        &Op::KeepAlive(revoked),
                        10 * tick,
                    );
                    self.run_until(self.now + tick / KEEP_ALIVES_PER_TICK);
                }
            }
            let end = self.now + QUIESCENCE_TIMEOUT_TICKS * tick;
            self.run_until_condition(end, "remove a member", |world| {
                !world.members().contains(&node)
            });
            self.await_quiescence();
        }
        self.check_bursts(leader, bounds);
        self.count_event("served by the last voter");
    }

    /// Restarts all members with the flags that an operator would choose for this latency.
    fn restart_with_latency(&mut self, latency: Latency) {
        self.trace.log(self.now, || format!("the members move apart: {latency:?}"));
        for node in self.running() {
            self.kill(node);
            self.after(0, Action::Boot(node));
        }
        self.latency = Some(latency);
        self.net.quality.min_delay = latency.round_trip / 2;
        self.net.quality.max_delay = latency.round_trip / 2;
        self.net.quality.ordered = true;
        self.plan.stage_delay_factor = 1;
        self.plan.admission_window = WINDOW_MAX;
        let settings = &mut self.plan.settings;
        settings.tick = Duration::from_nanos((latency.round_trip + latency.sync).max(100 * MS));
        settings.election_ticks = 10;
        // A plan may have limits that are far below the server's, and priorities that move the
        // leadership.
        settings.inflight_messages = INFLIGHT_MESSAGES_MAX;
        settings.log_bytes = None;
        settings.has_priorities = false;
    }

    /// Waits until the members are quiet in the term of their leader, and their files have caught
    /// up.
    fn await_quiescence(&mut self) {
        let end = self.now + QUIESCENCE_TIMEOUT_TICKS * self.plan.settings.tick.as_nanos() as u64;
        self.run_until_condition(end, "agree at a distance", |world| {
            let process = |node: usize| world.nodes[node].process.as_deref();
            let Some(leader) = world.leader().and_then(process) else { return false };
            let last = world.observer.entry(world.observer.committed_index());
            last.is_some_and(|entry| entry.term == leader.leadership.term)
                && world.members().into_iter().filter_map(process).all(|process| {
                    process.leadership == leader.leadership
                        && (process.applier.backend().unwritten_bytes() as u64) < WINDOW_MAX
                })
                && world.is_quiescent()
        });
    }

    /// Sends each kind of burst to a member. The leases are revoked after their first TTL, which
    /// succeeds only if their keep-alives have counted. A revocation has a short range, as a lock
    /// has.
    fn check_bursts(&mut self, node: usize, bounds: &LatencyBounds) {
        let seconds = (TTL_TICKS * self.plan.settings.tick.as_nanos() as u64).div_ceil(SECOND);
        let leases: Vec<i64> = (0..LEASES).map(|_| self.clients.next_number() as i64).collect();
        let each = |op: &dyn Fn(i64) -> Op| leases.iter().map(|id| op(*id)).collect::<Vec<_>>();
        let started_at = self.now;
        self.check_served(
            node,
            &each(&|id| Op::Grant { lease: id, ttl: seconds as i64 }),
            bounds.writes,
        );
        self.run_until(started_at + seconds * SECOND * 3 / 4);
        self.check_served(node, &each(&Op::KeepAlive), bounds.lease_queries);
        self.run_until(started_at + seconds * SECOND * 5 / 4);
        self.check_served(node, &each(&Op::TimeToLive), bounds.lease_queries);
        self.check_served(node, &each(&Op::Revoke), bounds.writes);
        let put = |_| Op::PutBulk { value: self.clients.next_number(), bytes: WINDOW_MAX / 4 };
        let puts: Vec<Op> = (0..PUTS).map(put).collect();
        self.check_served(node, &puts, bounds.writes);
        self.check_served(node, &vec![Op::All; READS], bounds.reads);
    }

    /// Makes all requests at once. Each must succeed in time.
    fn check_served(&mut self, node: usize, ops: &[Op], bound: u64) {
        if !self.observer.violations.is_empty() {
            return;
        }
        let timeout = bound + PROCESSING_ALLOWANCE;
        let completed = self.clients.completed + ops.len() as u64;
        for (client, op) in (FIRST_CLIENT..).zip(ops) {
            self.send_extra_request(client, node, op, timeout + SECOND);
        }
        let count = ops.len();
        let what =
            format!("serve {count} calls like {:?} at m{node} within {} ms", ops[0], timeout / MS);
        self.run_until_condition(self.now + timeout, &what, |world| {
            world.clients.completed == completed
        });
    }
}

//! Failover detection, replication lag and request gating in a running member.

use std::collections::BTreeSet;
use std::mem;
use std::time::Duration;

use cluster::lineage::succeeds;
use cluster::{Cluster, Member};
use gate::{Decision, Gate, Need};
use replica::Event;
use standby::succession::Successor;
use standby::takeover::Plan;
use standby::{
    DetectorLimits, FailoverDetector, Lag, MembersRequest, MembersResponse, StandbyFiles,
};

use super::endpoint::OfferState;
use super::node_at;
use crate::operator_errors::member_at;
use crate::plan::MS;
use crate::process::Process;
use crate::request_id;
use crate::world::{Action, Node, World};

/// The interval at which a member polls for a failover and measures its lag.
pub(super) const POLL_INTERVAL: u64 = 100 * MS;
/// How long a report or a command waits for a linearizable read.
pub(super) const READ_TIMEOUT: u64 = 500 * MS;
/// The bits that mark the ID of such a read. The lower ones are its start time, on the member's
/// clock.
const STANDBY_READ_ID_PREFIX: u64 = request_id::new(0, 3, 0);
/// The tokens of the commands that flush the backend: for a failover, and for recording the time.
pub(super) const FAILOVER_TOKEN: u64 = 1;
const TIMESTAMP_TOKEN: u64 = 2;

/// The failover detection and lag tracking of a process. `Duration`s are times on its own clock.
#[derive(Debug)]
pub(crate) struct FailoverState {
    pub(super) detector: FailoverDetector,
    /// The successor cluster that is recorded in its data directory.
    stored_successor: Option<Successor>,
    is_fenced: bool,
    /// Whether all voters of a successor have responded to it in one round, and it has not
    /// forgotten that successor since.
    pub(super) has_seen_successor: bool,
    /// The nodes that have responded for a successor in the current round.
    successor_nodes: BTreeSet<usize>,
    /// Set with `--standby`.
    pub(super) lag: Option<Lag>,
    pub(super) local_start_time: Duration,
    pub(super) started_at: u64,
    /// The commit index in the WAL.
    committed: u64,
    pub(super) has_started: bool,
    /// The start time of the last successful read.
    read_at: Option<Duration>,
    read_due: Duration,
    /// The polls since the last message in which it was a standby, and its consensus stage was
    /// idle.
    pub(super) polls_without_message: u64,
    /// The failover plan that it is processing.
    pub(super) offer: Option<(Plan, OfferState)>,
}

/// A linearizable read that a member makes for itself or for a command.
#[derive(Debug)]
pub(super) struct LinearizableRead {
    pub(super) node: usize,
    pub(super) incarnation: u64,
    started_at: Duration,
    deadline: u64,
}

impl FailoverState {
    /// Whether the member has replayed its WAL, and is in its own member list.
    pub(super) fn has_data(&self, process: &Process) -> bool {
        process.applier.applied_index() >= self.committed
            && process.applier.cluster().member(process.id).is_some()
    }

    /// Records that a node has responded with this cluster.
    fn record_response(&mut self, local: &Cluster, responder: usize, other: &Cluster) {
        let is_known = member_at(local, responder).is_some_and(Member::is_started);
        // A standby may drop the responses of a round for a more urgent one.
        if self.lag.is_none() && is_known && succeeds(other.id(), local.id()) {
            self.successor_nodes.insert(responder);
            let has_responded =
                |voter: &Member| self.successor_nodes.contains(&node_at(&voter.peer_urls[0]));
            self.has_seen_successor |=
                other.voters().count() > 0 && other.voters().all(has_responded);
        }
    }

    fn has_leader_contact(&self, process: &Process) -> bool {
        process.leadership.leader != raft::NONE || self.detector.is_holding()
    }
}

impl Node {
    pub(super) fn failover(&self) -> Option<(&FailoverState, &Process)> {
        self.standby.failover.as_ref().zip(self.process.as_deref())
    }

    pub(super) fn failover_mut(&mut self) -> Option<(&mut FailoverState, &mut Process)> {
        self.standby.failover.as_mut().zip(self.process.as_deref_mut())
    }

    /// Whether its member runs, and knows of a failover from its cluster.
    pub(crate) fn knows_of_failover(&self) -> bool {
        self.failover().is_some_and(|(failover, _)| failover.detector.successor_id().is_some())
    }
}

impl World {
    /// Sets up failover detection and lag tracking for a process that has just started.
    pub(crate) fn init_failover_state(&mut self, node: usize) {
        let now = self.clock(node);
        let limits = DetectorLimits::new(self.plan.settings.timeouts());
        let host = &mut self.nodes[node];
        let files = StandbyFiles(host.files());
        let Some(process) = &mut host.process else { return };
        process.hub.set_users(&process.auth);
        let stored = files.successor(self.cluster_id);
        let age = files.age(Duration::from_nanos(self.now), now);
        let is_removed = process.applier.cluster().is_removed(process.id);
        let mut detector =
            FailoverDetector::new(host.standby.is_enabled(), limits, stored.clone(), now);
        detector.on_announcement(files.announcement(self.cluster_id));
        host.standby.failover = Some(FailoverState {
            detector,
            stored_successor: stored,
            is_fenced: false,
            has_seen_successor: false,
            successor_nodes: BTreeSet::new(),
            lag: host
                .standby
                .max_staleness
                .map(|max_staleness| Lag::new(max_staleness, limits.silence, age)),
            local_start_time: now,
            started_at: self.now,
            committed: process.replica.logged_commit(),
            has_started: false,
            read_at: None,
            read_due: now,
            polls_without_message: 0,
            offer: None,
        });
        let incarnation = host.incarnation;
        self.detect_failover(node, None);
        self.after(
            MS,
            if is_removed {
                Action::ExitRemovedMember { node, incarnation }
            } else {
                Action::Standby { node, incarnation }
            },
        );
    }

    pub(crate) fn poll_standby(&mut self, node: usize, incarnation: u64) {
        let Some(wait) = self.remaining_suspension(node, incarnation) else { return };
        self.after(
            if wait > 0 { wait } else { POLL_INTERVAL },
            Action::Standby { node, incarnation },
        );
        if wait == 0 {
            self.check_member(node);
            self.detect_failover(node, None);
            self.measure_lag(node);
            self.process_offered_plan(node);
            self.dial_peers(node);
        }
    }

    /// Records a message of another member, and returns whether Raft gets it.
    pub(crate) fn accepts_message(&mut self, node: usize, message: &raft::Message) -> bool {
        if !self.nodes[node].standby.is_enabled() {
            return true;
        }
        if self.cannot_learn_of_failover(node) {
            return false;
        }
        let now = self.clock(node);
        let Some((failover, process)) = self.nodes[node].failover_mut() else { return true };
        if !failover.detector.admits(message, process.applier.cluster().is_local_learner(), now) {
            self.detect_failover(node, None);
            return false;
        }
        failover.polls_without_message = 0;
        if let Some(lag) = &mut failover.lag {
            lag.on_message(message, now - failover.local_start_time);
        }
        true
    }

    pub(crate) fn handle_probe_response(
        &mut self,
        node: usize,
        incarnation: u64,
        response: Box<(MembersRequest, Option<MembersResponse>)>,
    ) {
        match self.remaining_suspension(node, incarnation) {
            None => {}
            Some(0) => self.detect_failover(node, Some(*response)),
            Some(wait) => self.after(wait, Action::ProbeResponse { node, incarnation, response }),
        }
    }

    /// Passes a response, if any, to failover detection, sends its queries, and acts on the result.
    fn detect_failover(
        &mut self,
        node: usize,
        response: Option<(MembersRequest, Option<MembersResponse>)>,
    ) {
        if self.nodes[node].simulates_etcd {
            return;
        }
        let now = self.clock(node);
        let incarnation = self.nodes[node].incarnation;
        let reachable = self.reachable(node);
        let peers =
            reachable.iter().filter(|peer| self.cluster_of(**peer) == self.cluster_of(node));
        let connected: Vec<u64> =
            peers.filter_map(|peer| Some(self.nodes[*peer].process.as_ref()?.id)).collect();
        let Some((failover, process)) = self.nodes[node].failover_mut() else { return };
        let local = process.applier.cluster();
        let mut queries = Vec::new();
        if let Some((query, peer_status)) = response {
            if let Some(MembersResponse { cluster, .. }) = &peer_status {
                failover.record_response(local, node_at(&query.url), cluster);
            }
            queries = failover.detector.on_answer(local, query, peer_status, now);
        }
        let next_round = failover.detector.poll(local, |id| connected.contains(&id), now);
        if !next_round.is_empty() {
            failover.successor_nodes.clear();
        }
        queries.extend(next_round);
        failover.has_seen_successor &= failover.detector.successor().is_some();
        let is_fenced = failover.detector.is_fenced(local);
        let was_fenced = mem::replace(&mut failover.is_fenced, is_fenced);
        if failover.detector.successor() != failover.stored_successor.as_ref() {
            let successor = failover.detector.successor().cloned();
            self.store_successor(node, successor);
        }
        if is_fenced && !was_fenced {
            self.trace.log(self.now, || format!("m{node} is superseded"));
            self.count_event("member fenced");
            self.fail_requests(node);
            self.close_streams(node);
        }
        for query in queries {
            let other = node_at(&query.url);
            let is_reached = reachable.contains(&other);
            let responder = if is_reached { self.nodes[other].failover() } else { None };
            let peer_status = responder.map(|(failover, process)| {
                let cluster = process.applier.cluster().clone();
                MembersResponse { cluster, successor: failover.detector.successor_id() }
            });
            let limit = query.limit.as_nanos() as u64;
            let delay = if is_reached { self.net.quality.max_delay.min(limit) } else { limit };
            self.after(
                delay,
                Action::ProbeResponse {
                    node,
                    incarnation,
                    response: Box::new((query, peer_status)),
                },
            );
        }
    }

    /// If the disk fails, the next poll tries again.
    fn store_successor(&mut self, node: usize, successor: Option<Successor>) {
        let host = &mut self.nodes[node];
        if StandbyFiles(host.files()).note_successor(successor.as_ref()).is_ok()
            && let Some(failover) = &mut host.standby.failover
        {
            self.trace.log(self.now, || format!("m{node} stores {successor:x?}"));
            failover.stored_successor = successor;
        }
    }

    /// Records when the member has started. With `--standby`, reads at intervals, and forgets a
    /// leader that is unresponsive.
    fn measure_lag(&mut self, node: usize) {
        let now = self.clock(node);
        let serves = self.nodes[node].serves();
        let Some((failover, process)) = self.nodes[node].failover_mut() else { return };
        let local = process.applier.cluster();
        let is_known = local.member(process.id).is_some_and(Member::is_published);
        let has_probed = failover.lag.is_none() || failover.detector.has_looked();
        if serves
            && is_known
            && has_probed
            && local.version().is_some()
            && failover.has_data(process)
        {
            failover.has_started = true;
        }
        let Some(lag) = failover.lag else { return };
        let follows = process.leadership.leader != raft::NONE && local.is_local_learner();
        let forget = lag.forget_leader(process.id, now - failover.local_start_time);
        if failover.has_leader_contact(process) && failover.read_due <= now {
            failover.read_due = now + lag.interval();
            self.start_read(node);
        }
        if follows && let Some(message) = forget {
            self.count_event("leader forgotten");
            self.send_event(node, Event::Peer(message));
        }
    }

    /// Starts a read. Without a leader it fails at once.
    pub(super) fn start_read(&mut self, node: usize) -> LinearizableRead {
        let started_at = self.clock(node);
        let mut read = LinearizableRead {
            node,
            incarnation: self.nodes[node].incarnation,
            started_at,
            deadline: self.now,
        };
        if self.nodes[node]
            .failover()
            .is_some_and(|(failover, process)| failover.has_leader_contact(process))
        {
            read.deadline += READ_TIMEOUT;
            self.send_event(
                node,
                Event::Read { id: STANDBY_READ_ID_PREFIX | started_at.as_nanos() as u64 },
            );
        }
        read
    }

    /// Whether a read has succeeded, or a later one of the same process.
    pub(super) fn has_succeeded(&self, read: &LinearizableRead) -> bool {
        let host = &self.nodes[read.node];
        host.incarnation == read.incarnation
            && host
                .failover()
                .is_some_and(|(failover, _)| failover.read_at >= Some(read.started_at))
    }

    pub(super) fn has_ended(&self, read: &LinearizableRead) -> bool {
        self.now >= read.deadline || self.has_succeeded(read)
    }

    /// Records a finished read if it is one of [`World::start_read`]. The time of the first is
    /// recorded on the disk.
    pub(crate) fn record_standby_read(&mut self, node: usize, id: u64) {
        let Some((failover, process)) = self.nodes[node].failover_mut() else { return };
        if request_id::without_counter(id) != STANDBY_READ_ID_PREFIX {
            return;
        }
        let started_at = Duration::from_nanos(id - STANDBY_READ_ID_PREFIX);
        failover.read_at = failover.read_at.max(Some(started_at));
        if let Some(lag) = &mut failover.lag {
            if !lag.has_been_current() {
                process.command(TIMESTAMP_TOKEN, apply::Command::View);
            }
            lag.on_read(started_at - failover.local_start_time);
        }
        self.schedule(node);
    }

    /// Handles the response to a command that flushes the backend.
    pub(crate) fn handle_flushed(&mut self, node: usize, token: u64) {
        let uptime = self.clock(node);
        let Some((failover, _)) = self.nodes[node].failover_mut() else { return };
        if token == TIMESTAMP_TOKEN {
            let started_at = Duration::from_nanos(failover.started_at);
            let files = StandbyFiles(self.nodes[node].files());
            let result = files.note_clocks(Duration::from_nanos(self.now), uptime);
            // The server only logs the error.
            let _ = result.and_then(|()| files.note_current(started_at));
        } else if let (FAILOVER_TOKEN, Some((_, decision))) = (token, &mut failover.offer) {
            *decision = OfferState::Flushed;
        }
    }

    /// The gate that decides which requests a member serves; `None` in runs without standbys.
    pub(crate) fn gate(&self, node: usize) -> Option<Gate> {
        let (failover, process) = self.nodes[node].failover()?;
        Some(Gate {
            service: audit::Permits::of(self.nodes[node].standing()).serve,
            lag: failover.lag,
            now: self.clock(node) - failover.local_start_time,
            is_fenced: failover.is_fenced,
            has_started: failover.has_started,
            is_learner: process.applier.cluster().is_local_learner(),
            has_leader: process.leadership.leader != raft::NONE,
        })
    }

    /// Passes a request through the gate, and checks the decision.
    pub(crate) fn check_gate(&mut self, node: usize, need: Need) -> Decision {
        let Some(gate) = self.gate(node) else { return Decision::Serve };
        let decision = gate.decide(need);
        if let Some(lag) = gate.lag
            && gate.is_learner
        {
            self.check_gate_decision(node, lag.bound(), decision);
        } else if need != Need::NOTHING {
            self.check_voter_decision(node, decision);
        }
        decision
    }
}

//! Failover detection, replication lag and request gating in a running member.

use std::mem;
use std::time::Duration;

use cluster::Member;
use cluster::standby::succession::Successor;
use cluster::standby::takeover::Plan;
use cluster::standby::{Gate, Lag, Lookout, Need, Passage, Question, Sighting};
use replica::Event;
use replica::standby::StandbyFiles;

use super::node_at;
use super::page::Decision;
use crate::plan::MS;
use crate::process::Process;
use crate::world::{Action, Node, World};

/// The time between two turns of a member.
pub(super) const TURN: u64 = 100 * MS;
/// How long a report or a command waits for a linearizable read.
pub(super) const READ_TIME: u64 = 500 * MS;
/// The bits that mark the ID of such a read. The lower ones are its start time, on the member's
/// clock.
const READ_MARK: u64 = 3 << 44;
/// The tokens of the commands that flush the backend: for a failover, and for recording the time.
pub(super) const TAKEOVER_TOKEN: u64 = 1;
const NOTE_TOKEN: u64 = 2;

/// What a process has besides its stages. Times of the type `Duration` are those of its own clock.
#[derive(Debug)]
pub(crate) struct Role {
    pub(super) lookout: Lookout,
    /// The successor cluster that is recorded in its data directory.
    stored: Option<Successor>,
    is_superseded: bool,
    /// Set with `--standby`.
    pub(super) lag: Option<Lag>,
    pub(super) launched: Duration,
    pub(super) launched_at: u64,
    /// The commit index in the WAL.
    committed: u64,
    pub(super) has_started: bool,
    /// The start time of the last successful read.
    read_at: Option<Duration>,
    read_due: Duration,
    /// The turns since the last message in which it was a standby, and its consensus stage was
    /// idle.
    pub(super) silent_turns: u64,
    /// The failover plan that it is processing.
    pub(super) offer: Option<(Plan, Decision)>,
}

/// A linearizable read that a member makes for itself or for a command.
#[derive(Debug)]
pub(super) struct Read {
    pub(super) node: usize,
    pub(super) incarnation: u64,
    begun: Duration,
    until: u64,
}

impl Role {
    /// Whether the member has replayed its WAL, and is in its own member list.
    pub(super) fn has_data(&self, process: &Process) -> bool {
        process.applier.applied_index() >= self.committed
            && process.applier.cluster().member(process.id).is_some()
    }

    fn hears_leader(&self, process: &Process) -> bool {
        process.leadership.leader != raft::NONE || self.lookout.is_holding()
    }
}

impl Node {
    pub(super) fn role(&self) -> Option<(&Role, &Process)> {
        self.host.role.as_ref().zip(self.process.as_deref())
    }

    pub(super) fn role_mut(&mut self) -> Option<(&mut Role, &mut Process)> {
        self.host.role.as_mut().zip(self.process.as_deref_mut())
    }

    /// Whether its member runs, and knows of a failover from its cluster.
    pub(crate) fn knows_successor(&self) -> bool {
        self.role().is_some_and(|(role, _)| role.lookout.successor_id().is_some())
    }
}

impl World {
    /// Sets up failover detection and lag tracking for a process that has just started.
    pub(crate) fn begin_role(&mut self, node: usize) {
        let now = self.clock(node);
        let limits = self.plan.settings.timeouts().lookout();
        let place = &mut self.nodes[node];
        let files = StandbyFiles(place.files());
        let Some(process) = &mut place.process else { return };
        process.hub.set_users(&process.auth, &mut Vec::new());
        let stored = files.successor(self.cluster_id);
        let age = files.age(Duration::from_nanos(self.now), now);
        let is_removed = process.applier.cluster().is_removed(process.id);
        let mut lookout = Lookout::new(place.host.bound.is_some(), limits, stored.clone(), now);
        lookout.on_announcement(files.announcement(self.cluster_id));
        place.host.role = Some(Role {
            lookout,
            stored,
            is_superseded: false,
            lag: place.host.bound.map(|bound| Lag::new(bound, limits.silence, age)),
            launched: now,
            launched_at: self.now,
            committed: process.replica.logged_commit(),
            has_started: false,
            read_at: None,
            read_due: now,
            silent_turns: 0,
            offer: None,
        });
        let incarnation = place.incarnation;
        self.detect_failover(node, None);
        self.after(
            MS,
            if is_removed {
                Action::Leave(node, incarnation)
            } else {
                Action::Standby(node, incarnation)
            },
        );
    }

    pub(crate) fn standby_turn(&mut self, node: usize, incarnation: u64) {
        let Some(wait) = self.wait_of(node, incarnation) else { return };
        self.after(if wait > 0 { wait } else { TURN }, Action::Standby(node, incarnation));
        if wait == 0 {
            self.check_member(node);
            self.detect_failover(node, None);
            self.measure_lag(node);
            self.decide(node);
            self.dial_peers(node);
        }
    }

    /// Records a message of another member, and returns whether Raft gets it.
    pub(crate) fn takes(&mut self, node: usize, message: &raft::Message) -> bool {
        if self.nodes[node].host.bound.is_none() {
            return true;
        }
        if self.cannot_learn_of_takeover(node) {
            return false;
        }
        let now = self.clock(node);
        let Some((role, process)) = self.nodes[node].role_mut() else { return true };
        if !role.lookout.admits(message, process.applier.cluster().is_local_learner(), now) {
            self.detect_failover(node, None);
            return false;
        }
        role.silent_turns = 0;
        if let Some(lag) = &mut role.lag {
            lag.on_message(message, now - role.launched);
        }
        true
    }

    pub(crate) fn take_sighting(
        &mut self,
        node: usize,
        incarnation: u64,
        answer: Box<(Question, Option<Sighting>)>,
    ) {
        match self.wait_of(node, incarnation) {
            None => {}
            Some(0) => self.detect_failover(node, Some(*answer)),
            Some(wait) => self.after(wait, Action::Sighted(node, incarnation, answer)),
        }
    }

    /// Passes a response, if any, to failover detection, sends its queries, and acts on the result.
    fn detect_failover(&mut self, node: usize, answer: Option<(Question, Option<Sighting>)>) {
        if self.nodes[node].runs_etcd {
            return;
        }
        let now = self.clock(node);
        let incarnation = self.nodes[node].incarnation;
        let reachable = self.reachable(node);
        let peers = reachable.iter().filter(|it| self.cluster_of(**it) == self.cluster_of(node));
        let connected: Vec<u64> =
            peers.filter_map(|it| Some(self.nodes[*it].process.as_ref()?.id)).collect();
        let Some((role, process)) = self.nodes[node].role_mut() else { return };
        let own = process.applier.cluster();
        let mut lease_queries = Vec::new();
        if let Some((question, sighting)) = answer {
            lease_queries = role.lookout.on_answer(own, question, sighting, now);
        }
        lease_queries.extend(role.lookout.poll(own, |id| connected.contains(&id), now));
        let is_superseded = role.lookout.is_superseded(own);
        let was_superseded = mem::replace(&mut role.is_superseded, is_superseded);
        if role.lookout.successor() != role.stored.as_ref() {
            let successor = role.lookout.successor().cloned();
            self.store_successor(node, successor);
        }
        if is_superseded && !was_superseded {
            self.trace.log(self.now, || format!("m{node} is superseded"));
            self.count_fault("member superseded");
            self.fail_requests(node);
            self.close_streams(node);
        }
        for question in lease_queries {
            let other = node_at(&question.url);
            let is_reached = reachable.contains(&other);
            let responder = if is_reached { self.nodes[other].role() } else { None };
            let sighting = responder.map(|(role, process)| {
                let cluster = process.applier.cluster().clone();
                Sighting { cluster, successor: role.lookout.successor_id() }
            });
            let limit = question.limit.as_nanos() as u64;
            let delay = if is_reached { self.net.quality.delay.1.min(limit) } else { limit };
            self.after(delay, Action::Sighted(node, incarnation, Box::new((question, sighting))));
        }
    }

    /// If the disk fails, the next turn tries again.
    fn store_successor(&mut self, node: usize, successor: Option<Successor>) {
        let place = &mut self.nodes[node];
        if StandbyFiles(place.files()).note_successor(successor.as_ref()).is_ok()
            && let Some(role) = &mut place.host.role
        {
            self.trace.log(self.now, || format!("m{node} stores {successor:x?}"));
            role.stored = successor;
        }
    }

    /// Records when the member has started. With `--standby`, reads at intervals, and forgets a
    /// leader that is silent.
    fn measure_lag(&mut self, node: usize) {
        let now = self.clock(node);
        let serves = self.nodes[node].serves();
        let Some((role, process)) = self.nodes[node].role_mut() else { return };
        let own = process.applier.cluster();
        let is_known = own.member(process.id).is_some_and(Member::is_published);
        let has_looked = role.lag.is_none() || role.lookout.has_looked();
        if serves && is_known && has_looked && own.version().is_some() && role.has_data(process) {
            role.has_started = true;
        }
        let Some(lag) = role.lag else { return };
        let follows = process.leadership.leader != raft::NONE && own.is_local_learner();
        let forget = lag.forget_leader(process.id, now - role.launched);
        if role.hears_leader(process) && role.read_due <= now {
            role.read_due = now + lag.interval();
            self.begin_read(node);
        }
        if follows && let Some(message) = forget {
            self.count_fault("leader forgotten");
            self.send_event(node, Event::Peer(message));
        }
    }

    /// Begins a read. Without a leader it fails at once.
    pub(super) fn begin_read(&mut self, node: usize) -> Read {
        let begun = self.clock(node);
        let mut read =
            Read { node, incarnation: self.nodes[node].incarnation, begun, until: self.now };
        if self.nodes[node].role().is_some_and(|(role, process)| role.hears_leader(process)) {
            read.until += READ_TIME;
            self.send_event(node, Event::Read { id: READ_MARK | begun.as_nanos() as u64 });
        }
        read
    }

    /// Whether a read has succeeded, or a later one of the same process.
    pub(super) fn has_succeeded(&self, read: &Read) -> bool {
        let place = &self.nodes[read.node];
        place.incarnation == read.incarnation
            && place.role().is_some_and(|(it, _)| it.read_at >= Some(read.begun))
    }

    pub(super) fn has_ended(&self, read: &Read) -> bool {
        self.now >= read.until || self.has_succeeded(read)
    }

    /// Records a finished read if it is one of [`World::begin_read`]. The time of the first is
    /// recorded on the disk.
    pub(crate) fn record_own_read(&mut self, node: usize, id: u64) {
        let Some((role, process)) = self.nodes[node].role_mut() else { return };
        if id >> 44 != READ_MARK >> 44 {
            return;
        }
        let begun = Duration::from_nanos(id - READ_MARK);
        role.read_at = role.read_at.max(Some(begun));
        if let Some(lag) = &mut role.lag {
            if !lag.has_been_current() {
                process.command(NOTE_TOKEN, apply::Command::View);
            }
            lag.on_read(begun - role.launched);
        }
        self.schedule(node);
    }

    /// Takes the response to a command for the apply stage.
    pub(crate) fn record_written(&mut self, node: usize, token: u64) {
        let uptime = self.clock(node);
        let Some((role, _)) = self.nodes[node].role_mut() else { return };
        if token == NOTE_TOKEN {
            let launched_at = Duration::from_nanos(role.launched_at);
            let files = StandbyFiles(self.nodes[node].files());
            let noted = files.note_clocks(Duration::from_nanos(self.now), uptime);
            // The server only logs the error.
            let _ = noted.and_then(|()| files.note_current(launched_at));
        } else if let (TAKEOVER_TOKEN, Some((_, decision))) = (token, &mut role.offer) {
            *decision = Decision::Written;
        }
    }

    /// The gate that decides which requests a member serves; `None` in runs without standbys.
    pub(crate) fn gate(&self, node: usize) -> Option<Gate> {
        let (role, process) = self.nodes[node].role()?;
        Some(Gate {
            lag: role.lag,
            now: self.clock(node) - role.launched,
            is_superseded: role.is_superseded,
            has_started: role.has_started,
            is_learner: process.applier.cluster().is_local_learner(),
            has_leader: process.leadership.leader != raft::NONE,
        })
    }

    /// Passes a request through the gate, and checks the decision.
    pub(crate) fn pass_gate(&mut self, node: usize, need: Need) -> Passage {
        let Some(gate) = self.gate(node) else { return Passage::Now };
        let passage = gate.judge(need);
        if let Some(lag) = gate.lag
            && gate.is_learner
        {
            self.check_passage(node, lag.bound(), passage);
        }
        passage
    }
}

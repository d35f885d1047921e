//! Failover detection, replication lag and request gating in a running member.

use std::mem;
use std::time::Duration;

use cluster::Member;
use cluster::standby::succession::Successor;
use cluster::standby::takeover::Plan;
use cluster::standby::{Gate, Lag, Lookout, Need, Passage, Question, Sighting};
use replica::Event;
use replica::standby::StandbyFiles;

use super::page::Decision;
use super::site_at;
use crate::plan::MS;
use crate::process::Process;
use crate::world::{Action, Site, World};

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
    /// The successor that its data directory has.
    stored: Option<Successor>,
    is_superseded: bool,
    /// Set with `--standby`.
    pub(super) lag: Option<Lag>,
    pub(super) launched: Duration,
    pub(super) launched_at: u64,
    /// The last entry that the stored log has as committed.
    committed: u64,
    pub(super) has_started: bool,
    /// When the last read began that has succeeded.
    read_at: Option<Duration>,
    read_due: Duration,
    /// The turns since the last message in which it was a standby, and its consensus stage was idle.
    pub(super) silent_turns: u64,
    /// The plan that it is busy with.
    pub(super) offer: Option<(Plan, Decision)>,
}

/// A linearizable read that a member makes for itself or for a command.
#[derive(Debug)]
pub(super) struct Read {
    pub(super) site: usize,
    pub(super) life: u64,
    begun: Duration,
    until: u64,
}

impl Role {
    /// Whether the member has applied its stored log, and is in its own list.
    pub(super) fn has_data(&self, process: &Process) -> bool {
        process.applier.applied_index() >= self.committed
            && process.applier.cluster().member(process.id).is_some()
    }

    fn hears_leader(&self, process: &Process) -> bool {
        process.leadership.leader != raft::NONE || self.lookout.is_holding()
    }
}

impl Site {
    pub(super) fn role(&self) -> Option<(&Role, &Process)> {
        self.host.role.as_ref().zip(self.process.as_deref())
    }

    pub(super) fn role_mut(&mut self) -> Option<(&mut Role, &mut Process)> {
        self.host.role.as_mut().zip(self.process.as_deref_mut())
    }

    /// Whether its member runs, and knows of a cluster that has taken over from its own.
    pub(crate) fn knows_successor(&self) -> bool {
        self.role().is_some_and(|(role, _)| role.lookout.successor_id().is_some())
    }
}

impl World {
    /// Sets up failover detection and lag tracking for a process that has just started.
    pub(crate) fn begin_role(&mut self, site: usize) {
        let now = self.clock(site);
        let limits = self.plan.settings.time_limits().lookout();
        let place = &mut self.sites[site];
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
        let life = place.life;
        self.look_out(site, None);
        self.after(
            MS,
            if is_removed { Action::Leave(site, life) } else { Action::Standby(site, life) },
        );
    }

    pub(crate) fn standby_turn(&mut self, site: usize, life: u64) {
        let Some(wait) = self.wait_of(site, life) else { return };
        self.after(if wait > 0 { wait } else { TURN }, Action::Standby(site, life));
        if wait == 0 {
            self.check_member(site);
            self.look_out(site, None);
            self.measure_lag(site);
            self.decide(site);
            self.dial_peers(site);
        }
    }

    /// Records a message of another member, and returns whether Raft gets it.
    pub(crate) fn takes(&mut self, site: usize, message: &raft::Message) -> bool {
        if self.sites[site].host.bound.is_none() {
            return true;
        }
        if self.cannot_learn_of_takeover(site) {
            return false;
        }
        let now = self.clock(site);
        let Some((role, process)) = self.sites[site].role_mut() else { return true };
        if !role.lookout.admits(message, process.applier.cluster().is_local_learner(), now) {
            self.look_out(site, None);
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
        site: usize,
        life: u64,
        answer: Box<(Question, Option<Sighting>)>,
    ) {
        match self.wait_of(site, life) {
            None => {}
            Some(0) => self.look_out(site, Some(*answer)),
            Some(wait) => self.after(wait, Action::Sighted(site, life, answer)),
        }
    }

    /// Passes a response, if any, to failover detection, sends its queries, and acts on the result.
    fn look_out(&mut self, site: usize, answer: Option<(Question, Option<Sighting>)>) {
        if self.sites[site].runs_etcd {
            return;
        }
        let now = self.clock(site);
        let life = self.sites[site].life;
        let reachable = self.reachable(site);
        let peers = reachable.iter().filter(|it| self.cluster_of(**it) == self.cluster_of(site));
        let connected: Vec<u64> =
            peers.filter_map(|it| Some(self.sites[*it].process.as_ref()?.id)).collect();
        let Some((role, process)) = self.sites[site].role_mut() else { return };
        let own = process.applier.cluster();
        let mut questions = Vec::new();
        if let Some((question, sighting)) = answer {
            questions = role.lookout.on_answer(own, question, sighting, now);
        }
        questions.extend(role.lookout.poll(own, |id| connected.contains(&id), now));
        let is_superseded = role.lookout.is_superseded(own);
        let was_superseded = mem::replace(&mut role.is_superseded, is_superseded);
        if role.lookout.successor() != role.stored.as_ref() {
            let successor = role.lookout.successor().cloned();
            self.store_successor(site, successor);
        }
        if is_superseded && !was_superseded {
            self.trace.say(self.now, || format!("m{site} is superseded"));
            self.count_fault("member superseded");
            self.end_calls(site);
            self.close_streams(site);
        }
        for question in questions {
            let other = site_at(&question.url);
            let is_reached = reachable.contains(&other);
            let responder = if is_reached { self.sites[other].role() } else { None };
            let sighting = responder.map(|(role, process)| {
                let cluster = process.applier.cluster().clone();
                Sighting { cluster, successor: role.lookout.successor_id() }
            });
            let limit = question.limit.as_nanos() as u64;
            let delay = if is_reached { self.net.quality.delay.1.min(limit) } else { limit };
            self.after(delay, Action::Sighted(site, life, Box::new((question, sighting))));
        }
    }

    /// If the disk fails, the next turn tries again.
    fn store_successor(&mut self, site: usize, successor: Option<Successor>) {
        let place = &mut self.sites[site];
        if StandbyFiles(place.files()).note_successor(successor.as_ref()).is_ok()
            && let Some(role) = &mut place.host.role
        {
            self.trace.say(self.now, || format!("m{site} stores {successor:x?}"));
            role.stored = successor;
        }
    }

    /// Records when the member has started. With `--standby`, reads at intervals, and forgets a
    /// leader that is silent.
    fn measure_lag(&mut self, site: usize) {
        let now = self.clock(site);
        let serves = self.sites[site].serves();
        let Some((role, process)) = self.sites[site].role_mut() else { return };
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
            self.begin_read(site);
        }
        if follows && let Some(message) = forget {
            self.count_fault("leader forgotten");
            self.send_event(site, Event::Peer(message));
        }
    }

    /// Begins a read. Without a leader it fails at once.
    pub(super) fn begin_read(&mut self, site: usize) -> Read {
        let begun = self.clock(site);
        let mut read = Read { site, life: self.sites[site].life, begun, until: self.now };
        if self.sites[site].role().is_some_and(|(role, process)| role.hears_leader(process)) {
            read.until += READ_TIME;
            self.send_event(site, Event::Read { id: READ_MARK | begun.as_nanos() as u64 });
        }
        read
    }

    /// Whether a read has succeeded, or a later one of the same process.
    pub(super) fn has_succeeded(&self, read: &Read) -> bool {
        let place = &self.sites[read.site];
        place.life == read.life
            && place.role().is_some_and(|(it, _)| it.read_at >= Some(read.begun))
    }

    pub(super) fn has_ended(&self, read: &Read) -> bool {
        self.now >= read.until || self.has_succeeded(read)
    }

    /// Records a finished read if it is one of [`World::begin_read`]. The time of the first is
    /// recorded on the disk.
    pub(crate) fn note_own_read(&mut self, site: usize, id: u64) {
        let Some((role, process)) = self.sites[site].role_mut() else { return };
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
        self.schedule(site);
    }

    /// Takes the response to a command for the apply stage.
    pub(crate) fn note_written(&mut self, site: usize, token: u64) {
        let uptime = self.clock(site);
        let Some((role, _)) = self.sites[site].role_mut() else { return };
        if token == NOTE_TOKEN {
            let launched_at = Duration::from_nanos(role.launched_at);
            let files = StandbyFiles(self.sites[site].files());
            let noted = files.note_clocks(Duration::from_nanos(self.now), uptime);
            // The server only logs the error.
            let _ = noted.and_then(|()| files.note_current(launched_at));
        } else if let (TAKEOVER_TOKEN, Some((_, decision))) = (token, &mut role.offer) {
            *decision = Decision::Written;
        }
    }

    /// What decides which requests a member serves; `None` in runs without standbys.
    pub(crate) fn gate(&self, site: usize) -> Option<Gate> {
        let (role, process) = self.sites[site].role()?;
        Some(Gate {
            lag: role.lag,
            now: self.clock(site) - role.launched,
            is_superseded: role.is_superseded,
            has_started: role.has_started,
            is_learner: process.applier.cluster().is_local_learner(),
            has_leader: process.leadership.leader != raft::NONE,
        })
    }

    /// Decides about a request, and checks the decision.
    pub(crate) fn pass_gate(&mut self, site: usize, need: Need) -> Passage {
        let Some(gate) = self.gate(site) else { return Passage::Now };
        let passage = gate.judge(need);
        if let Some(lag) = gate.lag
            && gate.is_learner
        {
            self.check_passage(site, lag.bound(), passage);
        }
        passage
    }
}

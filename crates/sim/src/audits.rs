//! Performs the I/O of each member's [`Auditor`], as `server::threads::audit` does.
//!
//! With self-healing, the linearizable reads are real, because a run may have members of several
//! histories. Otherwise a read is reduced to its guarantee: the member has applied what was
//! committed when the read began. Members then respond one at a time, so that entries are applied
//! in between.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use audit::{
    Auditor, Comparison, Effect, Event, LocalHash, Notice, Options, Outcome, PeerHash, Plan,
    Response, SelfHeal, Standing, Summary, Task, View,
};
use cluster::{PeerRelease, Version};
use platform::MemDisk;

use crate::healing::{corrupt_alarms, has_corrupt_record, url};
use crate::plan::{MS, SECOND};
use crate::process::{Process, catch_panic};
use crate::world::{Action, Node, World};

/// The summary's name for a comparison in which a peer has given a comparable hash.
pub(crate) const COMPARED_EVENT: &str = "data compared";

const STEP_INTERVAL: u64 = 50 * MS;
const IDLE_INTERVAL: u64 = SECOND;
/// How long a member waits for a linearizable read, its own or a peer's.
const READ_TIMEOUT: u64 = 3 * SECOND;
/// Every second member behaves as if its database had this size, which is not small.
const LARGE_BYTES: u64 = 5 << 20;
const SELF_HEAL_INTERVAL: Duration = Duration::from_secs(5);
/// Every third member without self-healing has etcd's checks, with this interval.
const ETCD_CHECK_INTERVAL: Duration = Duration::from_secs(7);

/// The audits of a process.
#[derive(Debug)]
pub(crate) struct Audits {
    auditor: Auditor<MemDisk>,
    pub(crate) summary: Summary,
    started_at: u64,
    waiting: Option<WaitingTask>,
}

/// A task that waits for linearizable reads.
#[derive(Debug)]
struct WaitingTask {
    /// `None` for the member's own read.
    plan: Option<Plan>,
    /// The index that the reads must reach.
    read_index: u64,
    deadline: u64,
    /// The nodes that have not responded yet, with their member IDs.
    pending: Vec<(usize, u64)>,
    local: Option<LocalHash>,
    responses: BTreeMap<u64, Response>,
}

impl Node {
    /// What its process knows about its data.
    #[must_use]
    pub fn standing(&self) -> Standing {
        self.audits.as_ref().map_or(Standing::Sound, |audits| audits.summary.standing)
    }

    pub(crate) fn is_sound(&self) -> bool {
        self.audits.as_ref().is_none_or(|audits| audits.summary.is_sound)
    }

    /// Its response to a hash request, if it runs.
    pub(crate) fn respond(&self, revision: i64, is_current: bool) -> Option<Response> {
        let reader = &self.process.as_ref()?.reader;
        let (hash, revision) = match catch_panic(|| Ok(reader.hash_kv(revision))) {
            Ok(Ok((hash, revision))) => (Some(PeerHash::Known(hash)), Some(revision)),
            Ok(Err(mvcc::Error::Compacted)) => (Some(PeerHash::Compacted), None),
            Ok(Err(mvcc::Error::Future)) => (Some(PeerHash::Future), None),
            Ok(Err(_)) | Err(_) => (None, None),
        };
        let report = self.peer_report();
        Some(Response {
            revision,
            report,
            standing: self.standing(),
            ..Response::new(hash, is_current)
        })
    }

    fn local_hash(&self, revision: i64) -> Option<LocalHash> {
        let reader = &self.process.as_ref()?.reader;
        catch_panic(|| Ok(LocalHash::read(reader, revision))).ok()?.ok()
    }

    fn has_read(&self, index: u64) -> bool {
        self.process.as_ref().is_some_and(|process| {
            process.leadership.leader != raft::NONE && process.replica.applied() >= index
        })
    }
}

impl World {
    /// Starts the audits of a new process. The control runs of operator errors behave as etcd does.
    pub(crate) fn start_audits(&mut self, node: usize) {
        let heals = self.heals(node);
        let host = &self.nodes[node];
        let Some(process) = &host.process else { return };
        if (self.has_operator_errors() && !heals) || host.simulates_etcd {
            return;
        }
        let interval = SELF_HEAL_INTERVAL / if self.has_operator_errors() { 2 } else { 1 };
        let etcd_check = (!heals && node % 3 == 2).then_some(ETCD_CHECK_INTERVAL);
        let options = Options {
            periodic_check: etcd_check,
            compaction_check: etcd_check,
            self_heal: heals.then(|| SelfHeal { interval: Some(interval), ..SelfHeal::default() }),
        };
        let (auditor, _) = Auditor::new(host.files(), process.applier.cluster(), options);
        let summary = auditor.summary();
        let incarnation = host.incarnation;
        if !summary.permits.lead {
            self.send_event(node, replica::Event::MayLead(false));
        }
        let audits = Audits { auditor, summary, started_at: self.now, waiting: None };
        self.nodes[node].audits = Some(audits);
        if !heals {
            self.after(STEP_INTERVAL, Action::Audit { node, incarnation });
        }
    }

    /// Calls `call` with a node that has an auditor, and with the view of that.
    pub(crate) fn with_view<T>(
        &mut self,
        node: usize,
        call: impl FnOnce(&mut Node, View<'_>) -> T,
    ) -> Option<T> {
        let connected = self.peers_of(node).len();
        let database_bytes = if self.heals(node) { 0 } else { node as u64 % 2 * LARGE_BYTES };
        let host = &mut self.nodes[node];
        let started_at = host.audits.as_ref()?.started_at;
        let healing = host.monitor().map(|(it, process)| it.healing(process.applier.cluster()));
        let process = host.process.take()?;
        let view = View {
            uptime: Duration::from_nanos(self.now - started_at),
            term: process.leadership.term,
            leader: process.leadership.leader,
            committed: process.replica.committed(),
            applied: process.replica.applied(),
            cluster: process.applier.cluster(),
            releases: &BTreeMap::new(),
            connected,
            alarms: &corrupt_alarms(&process),
            reader: &process.reader,
            database_bytes,
            healing: healing.unwrap_or_default(),
        };
        let result = call(host, view);
        host.process = Some(process);
        Some(result)
    }

    /// Passes an event to the auditor of a node. Returns whether its findings are stored, and an
    /// error if the process must exit.
    pub(crate) fn audit(&mut self, node: usize, event: Event) -> io::Result<bool> {
        if self.nodes[node].audits.is_none() {
            if let Event::SnapshotWanted(message) = event {
                self.release_snapshot(node, message);
            }
            return Ok(true);
        }
        let mut effects = Vec::new();
        self.with_view(node, |host, view| {
            host.audits.as_mut().map(|audits| audits.auditor.handle(event, view, &mut effects))
        });
        let mut outcome = None;
        for effect in effects {
            outcome = self.perform_audit_effect(node, effect)?.or(outcome);
        }
        let Some(audits) = &mut self.nodes[node].audits else { return Ok(false) };
        let is_stored = audits.auditor.store().is_ok();
        outcome.map_or(Ok(is_stored), |outcome| self.audit(node, Event::Done(outcome)))
    }

    /// Returns the outcome of a task that takes no time.
    fn perform_audit_effect(&mut self, node: usize, effect: Effect) -> io::Result<Option<Outcome>> {
        match effect {
            Effect::Publish(summary) => self.publish_summary(node, summary),
            Effect::Perform(task) => return self.begin_task(node, task),
            Effect::SendSnapshot(message) => self.release_snapshot(node, message),
            Effect::WithholdSnapshot(to) => {
                self.count_event("snapshot withheld");
                let status = raft::SnapshotStatus::Failure;
                self.send_event(node, replica::Event::SnapshotSent { to, status });
            }
            Effect::Audited(audit) => self.heal_after_audit(node, &audit)?,
            Effect::Notice(Notice::Compared(comparison)) => {
                self.check_comparison(node, &comparison)
            }
            Effect::RaiseAlarm(..) | Effect::Notice(_) => {}
        }
        Ok(None)
    }

    /// Checks that no member with the right data is outvoted, and that a tie has a cause.
    fn publish_summary(&mut self, node: usize, summary: Summary) {
        let has_corruption = self.nodes.iter().any(|host| host.healing.has_lost_data);
        let Node { process: Some(process), audits: Some(audits), healing, .. } =
            &mut self.nodes[node]
        else {
            return;
        };
        let Summary { standing, permits, .. } = summary;
        let previous = std::mem::replace(&mut audits.summary, summary);
        let is_unfounded = match standing {
            _ if standing == previous.standing => false,
            Standing::Outvoted => !healing.has_lost_data && !has_corrupt_record(&process.reader),
            _ => standing.is_tied() && !previous.standing.is_tied() && !has_corruption,
        };
        if is_unfounded && !self.has_operator_errors() {
            self.observer.violation(format!("m{node} is stopped, although its data is right"));
        }
        if standing != previous.standing {
            self.trace.log(self.now, || format!("the data of m{node} is {standing:?}"));
        }
        if permits.lead != previous.permits.lead {
            self.send_event(node, replica::Event::MayLead(permits.lead));
        }
    }

    /// Checks that not even one comparison finds a false difference.
    fn check_comparison(&mut self, node: usize, comparison: &Comparison) {
        if self.heals(node) {
            return;
        }
        let has_corruption = self.nodes.iter().any(|host| host.healing.has_lost_data);
        if comparison.differing_peers().next().is_some() && !has_corruption {
            self.observer
                .violation(format!("m{node} finds a difference in equal data: {comparison:x?}"));
        }
        if comparison.peer_data().next().is_some() {
            self.count_event(COMPARED_EVENT);
        }
    }

    fn begin_task(&mut self, node: usize, task: Task) -> io::Result<Option<Outcome>> {
        let host = &self.nodes[node];
        let Some(process) = &host.process else { return Ok(None) };
        let peers = self.peers_of(node);
        let (plan, pending) = match task {
            Task::AskStandings => {
                let standing = |(peer, id): (usize, u64)| (id, self.nodes[peer].standing());
                return Ok(Some(Outcome::Standings(peers.into_iter().map(standing).collect())));
            }
            Task::CheckPages => return Ok(Some(Outcome::Pages(self.check_and_repair(node)?))),
            Task::Report => return Ok(Some(Outcome::Report(host.peer_report()))),
            Task::Search(search) => {
                let flaw = search.run(&host.files(), &process.reader, process.replica.committed());
                return Ok(Some(Outcome::Searched(flaw)));
            }
            Task::Read => (None, vec![(node, process.id)]),
            Task::Compare(plan) => (Some(plan), peers),
        };
        if self.heals(node) {
            let readers = pending.iter().filter(|_| plan.is_none_or(|plan| plan.awaits_peers));
            self.start_query_round(node, &Vec::from_iter(readers.map(|(reader, _)| *reader)));
        }
        let waiting = WaitingTask {
            plan,
            read_index: self.read_index(),
            deadline: self.now + READ_TIMEOUT,
            pending,
            local: None,
            responses: BTreeMap::new(),
        };
        self.nodes[node].audits.as_mut().expect("an auditor").waiting = Some(waiting);
        Ok(None)
    }

    /// Lets a member without self-healing take a step.
    pub(crate) fn poll_audits(&mut self, node: usize, incarnation: u64) {
        let Some(wait) = self.remaining_suspension(node, incarnation) else { return };
        if wait > 0 {
            return self.after(wait, Action::Audit { node, incarnation });
        }
        let waiting = self.nodes[node].audits.as_ref().and_then(|audits| audits.waiting.as_ref());
        let (current, is_late) = waiting.map_or((None, false), |task| {
            let mut pending = task.pending.iter().map(|(reader, _)| *reader);
            let current = pending.find(|reader| self.nodes[*reader].has_read(task.read_index));
            (current, current.is_none() && self.now >= task.deadline)
        });
        self.step_audits(node, current.as_slice(), is_late).expect("only self-healing exits");
        let Some(audits) = &self.nodes[node].audits else { return };
        let idle_time =
            audits.auditor.idle_time(Duration::from_nanos(self.now - audits.started_at));
        let is_idle = audits.waiting.is_none() && idle_time >= Duration::from_nanos(IDLE_INTERVAL);
        let interval = if is_idle { IDLE_INTERVAL } else { STEP_INTERVAL };
        self.after(interval, Action::Audit { node, incarnation });
    }

    /// Takes the reads that have succeeded at the nodes `current`. With `is_late`, the others have
    /// failed.
    pub(crate) fn step_audits(
        &mut self,
        node: usize,
        current: &[usize],
        is_late: bool,
    ) -> io::Result<()> {
        let waiting = self.nodes[node].audits.as_mut().and_then(|audits| audits.waiting.take());
        let Some(mut task) = waiting else { return self.audit(node, Event::Wake).map(drop) };
        let has_ended = |(reader, _): &mut (usize, u64)| is_late || current.contains(reader);
        let ended = Vec::from_iter(task.pending.extract_if(.., has_ended));
        if let Some(plan) = task.plan {
            let is_first = task.responses.is_empty();
            for (peer, id) in ended {
                let response = self.request_hash(node, (peer, id), plan, current.contains(&peer));
                task.responses.extend(response.map(|response| (id, response)));
            }
            if is_first && (plan.asks_reports || !task.responses.is_empty()) {
                task.local = self.nodes[node].local_hash(plan.revision);
            }
        }
        let outcome = match task.plan {
            _ if !task.pending.is_empty() => {
                self.nodes[node].audits.as_mut().expect("an auditor").waiting = Some(task);
                return self.audit(node, Event::Wake).map(drop);
            }
            Some(_) => Outcome::Hashes(task.local, task.responses),
            None => Outcome::Read(current.contains(&node)),
        };
        self.audit(node, Event::Done(outcome)).map(drop)
    }

    fn request_hash(
        &mut self,
        node: usize,
        (peer, id): (usize, u64),
        plan: Plan,
        is_current: bool,
    ) -> Option<Response> {
        let is_etcd = self.nodes[peer].simulates_etcd;
        let is_asked = !is_etcd || plan.asks(PeerRelease::Other(Version::CLUSTER_MIN));
        if !is_asked || !self.peers_of(node).contains(&(peer, id)) {
            return None;
        }
        let response = self.nodes[peer].respond(plan.revision, is_current)?;
        if !is_current && !plan.asks_reports {
            return Some(Response { standing: response.standing, ..Response::new(None, false) });
        }
        self.audit(peer, Event::HashRequested).expect("the event only leaves a note");
        Some(Response { report: response.report.filter(|_| plan.asks_reports), ..response })
    }

    /// The running nodes that a member reaches at the URLs in its list, with the IDs in that list.
    /// As in the server, a response counts for that ID, unless it is of another cluster.
    fn peers_of(&self, node: usize) -> Vec<(usize, u64)> {
        let listed = |peer: usize| {
            let process = self.nodes[node].process.as_ref()?;
            let mut members = process.applier.cluster().members();
            let id = members.find(|it| it.peer_urls == [url(peer)] && it.id != process.id)?.id;
            // A reduced read knows only the members of the selected cluster.
            let is_listed = |it: &Process| it.id == id && self.cluster_of(peer) == self.cluster_id;
            let can_read = self.nodes[peer].process.as_deref().map(is_listed)? || self.heals(node);
            (can_read && self.cluster_of(peer) == self.cluster_of(node)).then_some((peer, id))
        };
        self.reachable(node).into_iter().filter_map(listed).collect()
    }

    /// The least index that a linearizable read gets if it begins now.
    fn read_index(&self) -> u64 {
        let processes = self.cluster_nodes().filter_map(|node| self.nodes[node].process.as_ref());
        processes
            .map(|process| process.replica.committed())
            .fold(self.observer.applied_index(), u64::max)
    }
}

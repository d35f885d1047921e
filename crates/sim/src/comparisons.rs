//! The comparisons of data that every member makes by default. [`replica::comparison`] decides, and
//! this module performs the requests, as `server::monitors::comparison` does.
//!
//! With self-healing, `healing` performs the requests, with real reads. Otherwise a
//! linearizable read is reduced to its guarantee: the member has applied what was committed when
//! the read began. Members respond one at a time, so that entries are applied in between.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster::{PeerRelease, Version};
use platform::MemDisk;
use replica::Event;
use replica::comparison::{
    Comparator, Comparison, LocalView, Marker, PeerHash, Plan, Purpose, Response, Standing,
};

use crate::healing::{has_corrupt_record, url};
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

/// The comparisons of a process.
#[derive(Debug)]
pub(crate) struct ComparisonTask {
    pub(crate) comparator: Comparator,
    marker: Marker<MemDisk>,
    /// The standing that the checks have last seen.
    checked: Standing,
    /// The standing that consensus was last given.
    published: Standing,
    database_bytes: u64,
    started_at: u64,
    round: Option<Round>,
}

impl ComparisonTask {
    /// Examines the member's own files, if the comparison leaves open who is wrong.
    pub(crate) fn seek_flaw(&self, comparison: &mut Comparison, process: &Process) {
        let witness = self.comparator.witness(comparison, process.applier.cluster());
        let committed = process.replica.committed();
        comparison.flaw = witness
            .and_then(|witness| witness.examine(self.marker.files(), &process.reader, committed));
    }
}

/// A comparison in progress.
#[derive(Debug)]
struct Round {
    purpose: Purpose,
    /// The index that the present reads wait for.
    read_index: u64,
    deadline: u64,
    plan: Option<Plan>,
    comparison: Option<Comparison>,
    /// The nodes that have not responded yet, with their member IDs.
    pending: Vec<(usize, u64)>,
}

impl Node {
    /// What its process knows about its data.
    #[must_use]
    pub fn standing(&self) -> Standing {
        let Some(task) = &self.comparisons else { return Standing::Sound };
        let standing = task.comparator.standing();
        let has_new_data = self.process.as_ref().is_some_and(|process| process.has_new_data);
        if has_new_data { standing.after_snapshot() } else { standing }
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
        Some(Response { revision, standing: self.standing(), ..Response::new(hash, is_current) })
    }

    /// Its own part of a comparison.
    pub(crate) fn begin_comparison(&self, revision: i64) -> Option<Comparison> {
        let reader = &self.process.as_ref()?.reader;
        let mut comparison = catch_panic(|| Ok(Comparison::begin(reader, revision))).ok()?.ok()?;
        comparison.standing = self.standing();
        Some(comparison)
    }

    fn has_read(&self, index: u64) -> bool {
        self.process.as_ref().is_some_and(|process| {
            process.leadership.leader != raft::NONE && process.replica.applied() >= index
        })
    }
}

impl World {
    /// Starts the comparisons of a new process. The control runs of operator errors behave as etcd
    /// does.
    pub(crate) fn start_comparisons(&mut self, node: usize) {
        let heals = self.heals(node);
        if (self.has_operator_errors() && !heals) || self.nodes[node].simulates_etcd {
            return;
        }
        let host = &mut self.nodes[node];
        let marker = Marker::load(host.files(), host.identity.metadata.node_id);
        let comparator = Comparator::new(marker.memory().clone());
        host.comparisons = Some(ComparisonTask {
            // A stored verdict was checked when it came. It may outlast a repair.
            checked: comparator.standing(),
            comparator,
            marker,
            published: Standing::Unverified,
            database_bytes: if heals { 0 } else { node as u64 % 2 * LARGE_BYTES },
            started_at: self.now,
            round: None,
        });
        let incarnation = host.incarnation;
        self.publish_standing(node);
        if !heals {
            self.after(STEP_INTERVAL, Action::Compare { node, incarnation });
        }
    }

    /// Passes a new snapshot to the comparator, and its standing to the marker and to consensus.
    /// Checks that no member with the right data is outvoted, and that a tie has a cause.
    pub(crate) fn publish_standing(&mut self, node: usize) {
        let has_corruption = self.nodes.iter().any(|host| host.healing.has_lost_data);
        let Node { process: Some(process), comparisons: Some(task), healing, .. } =
            &mut self.nodes[node]
        else {
            return;
        };
        if std::mem::take(&mut process.has_new_data) {
            task.comparator.on_snapshot();
        }
        // The next call tries again.
        let _ = task.marker.update(task.comparator.memory());
        let standing = task.comparator.standing();
        let is_new = std::mem::replace(&mut task.checked, standing) != standing;
        let is_unfounded = is_new
            && match standing {
                Standing::Outvoted => {
                    !healing.has_lost_data && !has_corrupt_record(&process.reader)
                }
                _ => standing.is_tied() && !has_corruption,
            };
        let current = task.comparator.standing_for_consensus();
        let previous = std::mem::replace(&mut task.published, current);
        if is_unfounded && !self.has_operator_errors() {
            self.observer.violation(format!("m{node} is stopped, although its data is right"));
        }
        if current != previous && (current.is_contradicted() || previous.is_contradicted()) {
            self.trace.log(self.now, || format!("the data of m{node} is {standing:?}"));
            self.send_event(node, Event::Compared(current));
        }
    }

    /// Calls `call` with the comparisons of a node that runs, and with its state.
    pub(crate) fn with_comparisons<T>(
        &mut self,
        node: usize,
        call: impl FnOnce(&Self, &mut ComparisonTask, LocalView<'_>) -> T,
    ) -> Option<T> {
        let mut task = self.nodes[node].comparisons.take()?;
        let result = self.nodes[node].process.as_ref().map(|process| {
            let view = LocalView {
                uptime: Duration::from_nanos(self.now - task.started_at),
                cluster: process.applier.cluster(),
                releases: &BTreeMap::new(),
                connected: self.peers_of(node, process).len(),
                applied: process.replica.applied(),
                reader: &process.reader,
                database_bytes: task.database_bytes,
            };
            call(self, &mut task, view)
        });
        self.nodes[node].comparisons = Some(task);
        result
    }

    /// Gives the comparator a result. The members that were asked learn of an objection.
    pub(crate) fn finish_comparison(
        &mut self,
        node: usize,
        purpose: Purpose,
        comparison: Option<&Comparison>,
    ) {
        let is_objection = self.with_comparisons(node, |_, task, view| {
            task.comparator.finish(purpose, comparison, view);
            comparison.is_some_and(|comparison| comparison.standing.is_objecting())
                && !view.cluster.is_local_learner()
        });
        if let (Some(true), Some(comparison)) = (is_objection, comparison) {
            for host in &mut self.nodes {
                if comparison.responses.contains_key(&host.identity.metadata.node_id)
                    && let Some(task) = &mut host.comparisons
                {
                    task.comparator.on_objection();
                }
            }
        }
        self.publish_standing(node);
    }

    pub(crate) fn poll_comparisons(&mut self, node: usize, incarnation: u64) {
        let Some(wait) = self.remaining_suspension(node, incarnation) else { return };
        if wait > 0 {
            return self.after(wait, Action::Compare { node, incarnation });
        }
        if self.nodes[node].comparisons.as_ref().is_some_and(|task| task.round.is_none()) {
            self.publish_standing(node);
        }
        let standing = self.nodes[node].standing();
        let step = |world: &Self, task: &mut ComparisonTask, view: LocalView<'_>| {
            let finished = world.step_comparison(node, standing, task, view);
            let idle_time = task.comparator.idle_time(view.uptime);
            let is_idle = task.round.is_none() && idle_time >= Duration::from_nanos(IDLE_INTERVAL);
            (is_idle && finished.is_none(), finished)
        };
        let Some((is_idle, finished)) = self.with_comparisons(node, step) else { return };
        if let Some(round) = finished {
            self.check_round(node, &round);
            self.finish_comparison(node, round.purpose, round.comparison.as_ref());
        }
        let interval = if is_idle { IDLE_INTERVAL } else { STEP_INTERVAL };
        self.after(interval, Action::Compare { node, incarnation });
    }

    /// Returns the round that this step has ended.
    fn step_comparison(
        &self,
        node: usize,
        standing: Standing,
        task: &mut ComparisonTask,
        view: LocalView<'_>,
    ) -> Option<Round> {
        let process = self.nodes[node].process.as_ref()?;
        let Some(round) = &mut task.round else {
            if process.leadership.leader != raft::NONE {
                task.round = task.comparator.poll(view).map(|purpose| Round {
                    purpose,
                    read_index: self.read_index(),
                    deadline: self.now + READ_TIMEOUT,
                    plan: None,
                    comparison: None,
                    pending: Vec::new(),
                });
            }
            return None;
        };
        if !self.advance_round(node, round, &mut task.comparator, view) {
            return None;
        }
        let mut round = task.round.take()?;
        if let Some(comparison) = &mut round.comparison {
            comparison.standing = standing;
            task.seek_flaw(comparison, process);
        }
        Some(round)
    }

    /// One comparison is enough for the CORRUPT alarm, so none may find a false difference.
    fn check_round(&mut self, node: usize, round: &Round) {
        let (Some(comparison), Some(process)) = (&round.comparison, &self.nodes[node].process)
        else {
            return;
        };
        let votes = comparison.votes();
        let has_corruption = self.nodes.iter().any(|host| host.healing.has_lost_data);
        if !votes.dissenters(process.applier.cluster()).is_empty() && !has_corruption {
            self.observer
                .violation(format!("m{node} finds a difference in equal data: {round:x?}"));
        }
        if !votes.others.is_empty() {
            self.count_event(COMPARED_EVENT);
        }
    }

    /// Takes the next step of a round. Returns whether that has ended it.
    fn advance_round(
        &self,
        node: usize,
        round: &mut Round,
        comparator: &mut Comparator,
        view: LocalView<'_>,
    ) -> bool {
        let host = &self.nodes[node];
        let is_late = self.now >= round.deadline;
        if let Some(plan) = round.plan
            && !round.pending.is_empty()
        {
            let responds = |(peer, _): &(usize, u64)| self.nodes[*peer].has_read(round.read_index);
            match round.pending.iter().position(responds) {
                Some(position) => {
                    let (peer, id) = round.pending.remove(position);
                    if let Some(comparison) = &mut round.comparison {
                        let response =
                            self.respond(peer, plan).filter(|_| self.has_member(peer, id));
                        comparison.responses.extend(response.map(|response| (id, response)));
                    }
                }
                None if is_late => {
                    for (peer, id) in round.pending.drain(..) {
                        let late = self.respond(peer, plan).map(|Response { standing, .. }| {
                            (id, Response { standing, ..Response::new(None, false) })
                        });
                        round.comparison.iter_mut().for_each(|it| it.responses.extend(late));
                    }
                }
                None => {}
            }
            if !round.pending.is_empty() {
                return false;
            }
        } else if !host.has_read(round.read_index) {
            return is_late;
        } else if let Some(comparison) = &mut round.comparison {
            comparison.record_read(view.reader);
            return true;
        } else {
            round.plan = comparator.plan(round.purpose, view).filter(|_| !view.is_alone());
            round.comparison = round.plan.and_then(|plan| host.begin_comparison(plan.revision));
            round.pending =
                host.process.iter().flat_map(|process| self.peers_of(node, process)).collect();
        }
        round.read_index = self.read_index();
        round.deadline = self.now + READ_TIMEOUT;
        round.comparison.is_none()
    }

    /// The nodes that a member reaches at the URLs in its list, with the IDs in that list.
    fn peers_of(&self, node: usize, process: &Process) -> Vec<(usize, u64)> {
        let listed = |peer: usize| {
            let mut members = process.applier.cluster().members();
            let id = members.find(|member| member.peer_urls == [url(peer)])?.id;
            (peer != node && self.has_member(peer, id)).then_some((peer, id))
        };
        self.reachable(node).into_iter().filter_map(listed).collect()
    }

    /// Whether a node runs this member of the selected cluster.
    fn has_member(&self, node: usize, id: u64) -> bool {
        self.cluster_of(node) == self.cluster_id
            && self.nodes[node].process.as_ref().is_some_and(|process| process.id == id)
    }

    /// The least index that a linearizable read gets if it begins now.
    fn read_index(&self) -> u64 {
        let processes = self.cluster_nodes().filter_map(|node| self.nodes[node].process.as_ref());
        processes
            .map(|process| process.replica.committed())
            .fold(self.observer.applied_index(), u64::max)
    }

    fn respond(&self, node: usize, plan: Plan) -> Option<Response> {
        let host = &self.nodes[node];
        let is_asked = !host.simulates_etcd || plan.asks(PeerRelease::Other(Version::CLUSTER_MIN));
        host.respond(plan.revision, true).filter(|_| is_asked)
    }
}

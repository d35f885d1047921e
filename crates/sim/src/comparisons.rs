//! The comparisons of data that every member makes by default. [`replica::comparison`] decides, and
//! this module performs the requests, as `server::monitors::comparison` does.
//!
//! A linearizable read is reduced to its guarantee: the member has applied what was committed when
//! the read began. Members respond one at a time, so that entries are applied in between.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster::{PeerRelease, Version};
use platform::MemDisk;
use replica::Event;
use replica::comparison::{
    Comparator, Comparison, LocalView, Marker, PeerHash, Plan, Purpose, Response, Standing,
    find_unlogged_put,
};

use crate::healing::{has_corrupt_record, url};
use crate::plan::{MS, SECOND};
use crate::process::{Exit, Process};
use crate::world::{Action, Node, World};

/// The summary's name for a comparison in which a peer has given a comparable hash.
pub(crate) const COMPARED_EVENT: &str = "data compared";

const STEP_INTERVAL: u64 = 50 * MS;
const IDLE_INTERVAL: u64 = SECOND;
/// How long a member waits for a linearizable read, its own or a peer's.
const READ_TIMEOUT: u64 = 3 * SECOND;
/// Every second member behaves as if its database had this size, which is not small.
const LARGE_BYTES: u64 = 5 << 20;

/// The comparisons of a process without self-healing.
#[derive(Debug)]
pub(crate) struct ComparisonTask {
    comparator: Comparator,
    marker: Marker<MemDisk>,
    started_at: u64,
    round: Option<Round>,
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
        match (self.monitor(), &self.comparisons) {
            (Some((monitor, _)), _) => monitor.standing(),
            (None, Some(task)) => task.comparator.standing(),
            (None, None) => Standing::Sound,
        }
    }

    fn has_read(&self, index: u64) -> bool {
        self.process.as_ref().is_some_and(|process| {
            process.leadership.leader != raft::NONE && process.replica.applied() >= index
        })
    }
}

impl World {
    /// Starts the comparisons of a new process. Self-healing has its own, and the control runs of
    /// operator errors behave as etcd does.
    pub(crate) fn start_comparisons(&mut self, node: usize) {
        if self.plan.heals() || self.has_operator_errors() || self.nodes[node].simulates_etcd {
            return;
        }
        let host = &mut self.nodes[node];
        let marker = Marker::load(host.files());
        let comparator = Comparator::new(marker.standing());
        host.comparisons =
            Some(ComparisonTask { comparator, marker, started_at: self.now, round: None });
        let incarnation = host.incarnation;
        self.publish_stored_standing(node);
        self.after(STEP_INTERVAL, Action::Compare { node, incarnation });
    }

    /// Tells consensus that a new process starts outvoted. That verdict was checked when it came.
    /// It may outlast a repair, if the process ended before it had removed the marker.
    pub(crate) fn publish_stored_standing(&mut self, node: usize) {
        if self.nodes[node].standing() == Standing::Outvoted {
            self.trace.log(self.now, || format!("m{node} starts outvoted"));
            self.send_event(node, Event::Compared(Standing::Outvoted));
        }
    }

    /// Tells consensus what it needs to know of a change since `previous`, and checks that no
    /// member with the right data is stopped.
    pub(crate) fn publish_standing(&mut self, node: usize, previous: Standing) {
        let host = &self.nodes[node];
        let standing = host.standing();
        if standing == previous || !(standing.is_contradicted() || previous.is_contradicted()) {
            return;
        }
        let is_wrong = host.healing.has_lost_data
            || host.process.as_ref().is_some_and(|process| has_corrupt_record(&process.reader));
        if standing == Standing::Outvoted && !is_wrong && !self.has_operator_errors() {
            self.observer.violation(format!("m{node} is stopped, although its data is right"));
        }
        self.trace.log(self.now, || format!("the data of m{node} is {standing:?}"));
        self.send_event(node, Event::Compared(standing));
    }

    pub(crate) fn poll_comparisons(&mut self, node: usize, incarnation: u64) {
        let Some(wait) = self.remaining_suspension(node, incarnation) else { return };
        if wait > 0 {
            return self.after(wait, Action::Compare { node, incarnation });
        }
        let Some(mut task) = self.nodes[node].comparisons.take() else { return };
        let previous = task.comparator.standing();
        self.step_comparison(node, &mut task);
        let uptime = Duration::from_nanos(self.now - task.started_at);
        let is_idle = task.round.is_none() && task.comparator.is_idle(uptime);
        let result = task.marker.update(task.comparator.standing());
        self.nodes[node].comparisons = Some(task);
        self.publish_standing(node, previous);
        match result {
            Ok(()) => {
                let interval = if is_idle { IDLE_INTERVAL } else { STEP_INTERVAL };
                self.after(interval, Action::Compare { node, incarnation });
            }
            Err(error) => self.handle_exit(node, &Exit::Disk(error.to_string())),
        }
    }

    fn step_comparison(&mut self, node: usize, task: &mut ComparisonTask) {
        let Some(process) = &mut self.nodes[node].process else { return };
        if task.round.is_none() && std::mem::take(&mut process.has_new_data) {
            task.comparator.on_snapshot();
        }
        let Some(process) = &self.nodes[node].process else { return };
        let view = LocalView {
            uptime: Duration::from_nanos(self.now - task.started_at),
            cluster: process.applier.cluster(),
            releases: &BTreeMap::new(),
            connected: self.peers_of(node, process).len(),
            reader: &process.reader,
            database_bytes: node as u64 % 2 * LARGE_BYTES,
        };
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
            return;
        };
        if !self.advance_round(node, round, &mut task.comparator, view) {
            return;
        }
        if let Some(comparison) = &mut round.comparison
            && task.comparator.needs_wal(comparison, view.cluster)
        {
            let revision = comparison.local.revision;
            comparison.unlogged_put = find_unlogged_put(
                task.marker.files(),
                view.reader,
                revision,
                process.replica.committed(),
            );
        }
        task.comparator.finish(round.purpose, round.comparison.as_ref(), view);
        let votes = round.comparison.as_ref().map(Comparison::votes);
        let dissenters = votes.as_ref().map(|votes| votes.dissenters(view.cluster));
        if votes.is_some_and(|votes| !votes.others.is_empty()) {
            self.count_event(COMPARED_EVENT);
        }
        // One comparison is enough for the CORRUPT alarm.
        let has_corruption = self.nodes.iter().any(|host| host.healing.has_lost_data);
        if dissenters.is_some_and(|ids| !ids.is_empty()) && !has_corruption {
            self.observer
                .violation(format!("m{node} finds a difference in equal data: {round:x?}"));
        }
        task.round = None;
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
                None if is_late => round.pending.clear(),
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
            let begin = |plan: Plan| Comparison::begin(view.reader, plan.revision).ok();
            round.comparison = round.plan.and_then(begin);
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
        if host.simulates_etcd && !plan.asks(PeerRelease::Other(Version::CLUSTER_MIN)) {
            return None;
        }
        let (hash, revision) = match host.process.as_ref()?.reader.hash_kv(plan.revision) {
            Ok((hash, revision)) => (PeerHash::Known(hash), Some(revision)),
            Err(mvcc::Error::Compacted) => (PeerHash::Compacted, None),
            Err(mvcc::Error::Future) => (PeerHash::Future, None),
            Err(_) => return None,
        };
        Some(Response { revision, standing: host.standing(), ..Response::new(hash, true) })
    }
}

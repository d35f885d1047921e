//! The peer queries of startup recovery and of the periodic hash check, which `server::heal` sends
//! over the peer port.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use cluster::{Cluster, Member};
use replica::Event;
use replica::heal::{self, Answer, Audit, PeerHash, Testimony, Witness};

use super::{Task, url};
use crate::plan::SECOND;
use crate::process::guarded;
use crate::world::{Node, World};

/// How long a round waits for the linearizable reads of the members.
const ROUND_MAX: u64 = SECOND;
/// The bits that mark the ID of a round's reads. The IDs of clients never have them.
const ROUND_MARK: u64 = 2 << 44;

/// A linearizable read at some members. Startup recovery has one such round. A hash check has one
/// for the member itself, and then one for the others.
#[derive(Debug, Default)]
pub(super) struct Round {
    id: u64,
    until: u64,
    asked: usize,
    /// The incarnation and the members of each node whose read has succeeded.
    current: BTreeMap<usize, (u64, Cluster)>,
    /// The revisions of a hash check.
    revisions: Vec<i64>,
    /// What a hash check has found in its first round.
    audit: Option<Audit>,
}

impl Round {
    pub(super) fn is_over(&self, now: u64) -> bool {
        self.current.len() == self.asked || self.until <= now
    }

    pub(super) fn has_queried_peers(&self) -> bool {
        self.audit.is_some()
    }
}

impl Node {
    pub(super) fn testimony(&self) -> Option<Testimony> {
        let (monitor, process) = self.monitor()?;
        Some(Testimony {
            index: process.applier.applied_index(),
            history: process.history.as_ref()?.for_testimony(process.applier.cluster()),
            is_sound: monitor.is_sound(),
            tables: process.applier.hash_tables(),
            repairs: true,
        })
    }

    fn witness(&self, revisions: &[i64], is_current: bool) -> Option<Witness> {
        let reader = &self.process.as_ref()?.reader;
        let hash = |revision: &i64| match guarded(|| Ok(reader.hash_kv(*revision))).ok()? {
            Ok((hash, _)) => Some(PeerHash::Known(hash)),
            Err(mvcc::Error::Compacted) => Some(PeerHash::Compacted),
            Err(mvcc::Error::Future) => Some(PeerHash::Future),
            Err(_) => None,
        };
        let hashes = revisions.iter().map(hash).collect();
        Some(Witness { is_current, testimony: self.testimony(), hashes })
    }
}

impl World {
    /// The nodes that respond to requests from `node`, including itself.
    pub(crate) fn reachable(&self, node: usize) -> Vec<usize> {
        let answers = |other: &usize| {
            let place = &self.nodes[*other];
            let is_linked = self.net.is_open(node, *other) && self.net.is_open(*other, node);
            is_linked
                && (place.copy_of.is_none() || *other == node)
                && place.paused_until <= self.now
        };
        (0..self.nodes.len()).filter(answers).collect()
    }

    fn begin_round(&mut self, node: usize, asked: &[usize], mut round: Round) {
        round.id = ROUND_MARK | self.rng.below(1 << 40);
        round.until = self.now + ROUND_MAX;
        for other in asked {
            if let Some(process) = &self.nodes[*other].process
                && process.applier.cluster().members().any(Member::is_published)
            {
                round.asked += 1;
                self.send_event(*other, Event::Read { id: round.id });
            }
        }
        self.nodes[node].healer.round = Some(round);
    }

    /// Records a finished read of `node` if it belongs to a round.
    pub(crate) fn record_round_read(&mut self, node: usize, id: u64) {
        let waits = |place: &Node| place.healer.round.as_ref().is_some_and(|round| round.id == id);
        let Some(asker) = self.nodes.iter().position(waits) else { return };
        let Node { process: Some(process), incarnation, .. } = &self.nodes[node] else { return };
        let answer = (*incarnation, process.applier.cluster().clone());
        if let Some(round) = &mut self.nodes[asker].healer.round {
            round.current.insert(node, answer);
        }
    }

    /// The nodes whose read has succeeded, and whose process still runs.
    pub(super) fn still_current(&self, round: &Round) -> Vec<usize> {
        let current = round
            .current
            .iter()
            .filter(|(it, (incarnation, _))| self.nodes[**it].incarnation == *incarnation);
        current.map(|(node, _)| *node).collect()
    }

    pub(super) fn begin_inquiry(&mut self, node: usize) {
        self.begin_round(node, &self.reachable(node), Round::default());
    }

    /// The members that dial the URL of a node: the ID of each, the ID that it wants to reach, and
    /// its own URLs.
    pub(super) fn dialers_of(&self, node: usize) -> Vec<(u64, u64, Vec<String>)> {
        let call = |other: usize| {
            let process = self.nodes[other].process.as_ref()?;
            let listed = process.applier.cluster().members().find(|it| it.peer_urls == [url(node)]);
            Some((process.id, listed?.id, vec![url(other)]))
        };
        self.reachable(node).into_iter().filter_map(call).collect()
    }

    /// The peers' responses to the startup recovery of a node. `of_copy` is the revision of a
    /// database that it has fetched.
    pub(super) fn answers(&self, node: usize, round: &Round, of_copy: Option<i64>) -> heal::Round {
        let mut answers = heal::Round::default();
        let Some(Task::Clearance { clearance, since }) = &self.nodes[node].healer.task else {
            return answers;
        };
        answers.elapsed = Duration::from_nanos(self.now - since);
        let asked = clearance.urls();
        let current = self.still_current(round);
        let mut reached = self.reachable(node);
        reached.retain(|other| asked.contains(&url(*other)));
        for &other in &reached {
            answers.answers.extend(self.answer(other, round).map(|answer| (url(other), answer)));
            let is_current = current.contains(&other);
            let compared = of_copy.or(clearance.revision_to_compare());
            let witness = compared.and_then(|it| self.nodes[other].witness(&[it], is_current));
            answers.witnesses.extend(witness.map(|witness| (url(other), witness)));
            let place = &self.nodes[other];
            answers.superseded_urls.extend(place.knows_successor().then(|| url(other)));
            if let Some(Task::Clearance { clearance, .. }) = &place.healer.task
                && clearance.cluster_id() == 0
                && !clearance.is_empty_founder()
            {
                answers.waiting_urls.insert(url(other));
            }
        }
        if clearance.needs_releases(&answers) {
            for other in reached {
                let place = &self.nodes[other];
                let process = place.process.as_ref();
                let runs = (process.is_some() || place.is_applying()) && !place.runs_etcd;
                answers.quorate_urls.extend(runs.then(|| url(other)));
                answers.standby_urls.extend(process.and(place.host.bound).map(|_| url(other)));
                let version = process.and_then(|it| it.applier.cluster().version());
                answers.cluster_version = answers.cluster_version.max(version);
            }
        }
        answers
    }

    fn answer(&self, node: usize, round: &Round) -> Option<Answer> {
        let place = &self.nodes[node];
        match (round.current.get(&node), &place.process, &place.healer.task) {
            (Some((_, cluster)), ..) => Some(Answer::Current(cluster.clone())),
            (_, Some(process), _) => {
                let cluster = process.applier.cluster().clone();
                let has_served = cluster.members().any(Member::is_published);
                let is_restored = !has_served && process.reader.current_revision() > 1;
                Some(if is_restored { Answer::Restored(cluster) } else { Answer::Stale(cluster) })
            }
            (.., Some(Task::Clearance { clearance, .. })) => {
                clearance.is_empty_founder().then_some(Answer::Empty)
            }
            _ => None,
        }
    }

    pub(super) fn begin_hash_check(&mut self, node: usize, revisions: Vec<i64>) {
        self.begin_round(node, &[node], Round { revisions, ..Round::default() });
    }

    /// Records the member's own hashes, and has the others catch up. Without a quorum they could
    /// not.
    pub(super) fn continue_hash_check(&mut self, node: usize, round: Round) {
        let is_current = round.current.contains_key(&node);
        let own = self.nodes[node].testimony().unwrap_or_default();
        let audit = Some(Audit { is_current, own, ..Audit::default() });
        let mut others = self.reachable(node);
        others.retain(|other| is_current && *other != node);
        self.begin_round(
            node,
            &others,
            Round { revisions: round.revisions, audit, ..Round::default() },
        );
    }

    fn check_database(&self, node: usize, revisions: &[i64]) -> Result<Vec<mvcc::KvHash>, String> {
        let process = self.nodes[node].process.as_ref().expect("a monitor ends with its process");
        let checked = guarded(|| Ok(heal::check_database(&process.reader, revisions)));
        checked.unwrap_or_else(|panic| Err(format!("{panic:?}")))
    }

    pub(super) fn audit(&mut self, node: usize, round: Round) -> io::Result<Audit> {
        let current = self.still_current(&round);
        let mut audit = round.audit.unwrap_or_default();
        let mut checked = self.check_database(node, &round.revisions);
        if checked.is_err() {
            self.repair_running(node)?;
            checked = self.check_database(node, &round.revisions);
        }
        match checked {
            Ok(hashes) => audit.hashes = hashes,
            Err(damage) => audit.damage = Some(damage),
        }
        let process = self.nodes[node].process.as_ref().expect("a monitor ends with its process");
        for other in self.reachable(node) {
            // As in the server, the response from a URL counts for the voter that is listed with
            // it, unless it is of another cluster.
            let mut voters = process.applier.cluster().voters();
            if let Some(voter) =
                voters.find(|it| it.peer_urls == [url(other)] && it.id != process.id)
                && self.cluster_of(other) == self.cluster_of(node)
            {
                let witness = self.nodes[other].witness(&round.revisions, current.contains(&other));
                audit.witnesses.extend(witness.map(|witness| (voter.id, witness)));
            }
        }
        Ok(audit)
    }
}

//! The peer queries of startup recovery and of audits, which `server::heal` sends
//! over the peer port.

use std::collections::BTreeMap;
use std::time::Duration;

use audit::PeerReport;
use cluster::{Cluster, Member};
use heal::Answer;
use replica::Event;

use super::{HealingTask, url};
use crate::plan::SECOND;
use crate::request_id;
use crate::world::{Node, World};

/// How long a round waits for the linearizable reads of the members.
const QUERY_TIMEOUT: u64 = SECOND;
/// The bits that mark the ID of a round's reads. The IDs of clients never have them.
const QUERY_READ_ID_PREFIX: u64 = request_id::new(0, 2, 0);

/// A linearizable read at some members. Startup recovery has one such round. An audit has one for
/// the member itself, one for the others, and another one for itself.
#[derive(Debug, Default)]
pub(super) struct QueryRound {
    id: u64,
    deadline: u64,
    expected_responses: usize,
    /// The incarnation and the members of each node whose read has succeeded.
    responses: BTreeMap<usize, (u64, Cluster)>,
}

/// A member that dials a peer URL.
pub(super) struct Dialer {
    pub(super) id: u64,
    /// The ID of the member that it expects at the URL.
    pub(super) target_id: u64,
    pub(super) peer_urls: Vec<String>,
}

impl QueryRound {
    pub(super) fn is_complete(&self, now: u64) -> bool {
        self.responses.len() == self.expected_responses || self.deadline <= now
    }
}

impl Node {
    pub(crate) fn peer_report(&self) -> Option<PeerReport> {
        let (_, process) = self.monitor()?;
        Some(PeerReport {
            index: process.applier.applied_index(),
            history: process.history.as_ref()?.for_peer_report(process.applier.cluster()),
            is_sound: self.is_sound(),
            tables: process.applier.hash_tables(),
            repairs: true,
        })
    }
}

impl World {
    /// The nodes that respond to requests from `node`, including itself.
    pub(crate) fn reachable(&self, node: usize) -> Vec<usize> {
        let responds = |other: &usize| {
            let host = &self.nodes[*other];
            let is_linked = self.net.is_open(node, *other) && self.net.is_open(*other, node);
            is_linked
                && (host.clone_of.is_none() || *other == node)
                && host.paused_until <= self.now
        };
        (0..self.nodes.len()).filter(responds).collect()
    }

    pub(crate) fn start_query_round(&mut self, node: usize, targets: &[usize]) {
        let id = QUERY_READ_ID_PREFIX | self.rng.below(1 << 40);
        let deadline = self.now + QUERY_TIMEOUT;
        let mut query_round = QueryRound { id, deadline, ..QueryRound::default() };
        for other in targets {
            if let Some(process) = &self.nodes[*other].process
                && process.applier.cluster().members().any(Member::is_published)
            {
                query_round.expected_responses += 1;
                self.send_event(*other, Event::Read { id: query_round.id });
            }
        }
        self.nodes[node].healing.query_round = Some(query_round);
    }

    /// Records a finished read of `node` if it belongs to a round.
    pub(crate) fn record_round_read(&mut self, node: usize, id: u64) {
        let waits = |host: &Node| {
            host.healing.query_round.as_ref().is_some_and(|query_round| query_round.id == id)
        };
        let Some(requester) = self.nodes.iter().position(waits) else { return };
        let Node { process: Some(process), incarnation, .. } = &self.nodes[node] else { return };
        let response = (*incarnation, process.applier.cluster().clone());
        if let Some(query_round) = &mut self.nodes[requester].healing.query_round {
            query_round.responses.insert(node, response);
        }
    }

    /// The nodes whose read has succeeded, and whose process still runs.
    pub(super) fn live_responders(&self, query_round: &QueryRound) -> Vec<usize> {
        let responders = query_round
            .responses
            .iter()
            .filter(|(peer, (incarnation, _))| self.nodes[**peer].incarnation == *incarnation);
        responders.map(|(node, _)| *node).collect()
    }

    pub(super) fn start_recovery_round(&mut self, node: usize) {
        self.start_query_round(node, &self.reachable(node));
    }

    /// The members that dial the URL of a node.
    pub(super) fn dialers_of(&self, node: usize) -> Vec<Dialer> {
        let dialer = |other: usize| {
            let process = self.nodes[other].process.as_ref()?;
            let listed =
                process.applier.cluster().members().find(|member| member.peer_urls == [url(node)]);
            Some(Dialer { id: process.id, target_id: listed?.id, peer_urls: vec![url(other)] })
        };
        self.reachable(node).into_iter().filter_map(dialer).collect()
    }

    /// The peers' responses to the startup recovery of a node. `copy_revision` is the revision of a
    /// database that it has fetched.
    pub(super) fn collect_responses(
        &self,
        node: usize,
        query_round: &QueryRound,
        copy_revision: Option<i64>,
    ) -> heal::Round {
        let mut responses = heal::Round::default();
        let Some(HealingTask::Recovery { recovery, started_at: since }) =
            &self.nodes[node].healing.task
        else {
            return responses;
        };
        responses.elapsed = Duration::from_nanos(self.now - since);
        let targets = recovery.urls();
        let responders = self.live_responders(query_round);
        let mut reachable_targets = self.reachable(node);
        reachable_targets.retain(|other| targets.contains(&url(*other)));
        for &other in &reachable_targets {
            responses.answers.extend(
                self.response_of(other, query_round).map(|response| (url(other), response)),
            );
            let is_current = responders.contains(&other);
            let compared_revision = copy_revision.or(recovery.revision_to_compare());
            let hash_report = compared_revision
                .and_then(|revision| self.nodes[other].respond(revision, is_current));
            responses
                .peer_responses
                .extend(hash_report.map(|hash_report| (url(other), hash_report)));
            let host = &self.nodes[other];
            if host.knows_of_failover() {
                responses.superseded_urls.insert(url(other));
            }
            if let Some(HealingTask::Recovery { recovery, .. }) = &host.healing.task
                && recovery.cluster_id() == 0
                && !recovery.is_empty_founder()
            {
                responses.waiting_urls.insert(url(other));
            }
        }
        if recovery.needs_releases(&responses) {
            for other in reachable_targets {
                let host = &self.nodes[other];
                let process = host.process.as_ref();
                let is_quorate_running =
                    (process.is_some() || host.is_recovering()) && !host.simulates_etcd;
                if is_quorate_running {
                    responses.quorate_urls.insert(url(other));
                }
                if process.is_some() && host.standby.is_enabled() {
                    responses.standby_urls.insert(url(other));
                }
                let version = process.and_then(|process| process.applier.cluster().version());
                responses.cluster_version = responses.cluster_version.max(version);
            }
        }
        responses
    }

    fn response_of(&self, node: usize, query_round: &QueryRound) -> Option<Answer> {
        let host = &self.nodes[node];
        match (query_round.responses.get(&node), &host.process, &host.healing.task) {
            (Some((_, cluster)), ..) => Some(Answer::Current(cluster.clone())),
            (_, Some(process), _) => {
                let cluster = process.applier.cluster().clone();
                let has_served = cluster.members().any(Member::is_published);
                let is_restored = !has_served && process.reader.current_revision() > 1;
                Some(if is_restored { Answer::Restored(cluster) } else { Answer::Stale(cluster) })
            }
            (.., Some(HealingTask::Recovery { recovery, .. })) => {
                if recovery.is_empty_founder() {
                    Some(Answer::Empty)
                } else {
                    None
                }
            }
            _ => None,
        }
    }
}

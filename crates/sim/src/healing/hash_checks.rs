//! The comparisons of a member with self-healing. They use real linearizable reads, because a run
//! may have members of several histories.

use std::io;

use heal::HashCheck;
use replica::comparison::{Comparison, PeerHash, Purpose};

use super::peer_queries::QueryRound;
use super::{HealingTask, url};
use crate::process::catch_panic;
use crate::world::{Node, World};

/// A comparison that waits for reads.
#[derive(Debug)]
pub(super) struct PendingCheck {
    purpose: Purpose,
    stage: Stage,
    check: HashCheck,
}

/// The reads that a comparison waits for.
#[derive(Clone, Copy, Debug)]
enum Stage {
    /// The member's own, before it chooses the revision.
    First,
    /// Those of the other members, before they hash this revision.
    Peers(i64),
    /// Its own again, so that it has caught up with their responses.
    Last,
}

impl World {
    /// Returns whether the comparator may be polled.
    pub(super) fn update_demand(&mut self, node: usize) -> bool {
        let Node { process: Some(process), comparisons: Some(task), healing, .. } =
            &mut self.nodes[node]
        else {
            return false;
        };
        let Some(HealingTask::Running { monitor, .. }) = &mut healing.task else { return false };
        monitor.update_demand(&mut task.comparator, process.applier.cluster())
    }

    pub(super) fn start_due_comparison(&mut self, node: usize) {
        if self.update_demand(node)
            && let Some(Some(purpose)) =
                self.with_comparisons(node, |_, task, view| task.comparator.poll(view))
        {
            let pending =
                PendingCheck { purpose, stage: Stage::First, check: HashCheck::default() };
            self.start_query_round(node, &[node], Some(pending));
        }
    }

    /// Takes the reads of a round. Returns the findings once a hash check is complete.
    pub(super) fn continue_comparison(
        &mut self,
        node: usize,
        mut round: QueryRound,
    ) -> io::Result<Option<HashCheck>> {
        let Some(PendingCheck { purpose, stage, mut check }) = round.check.take() else {
            return Ok(None);
        };
        let responders = self.live_responders(&round);
        let next = match stage {
            Stage::First => {
                check.is_current = responders.contains(&node);
                check.own = self.nodes[node].peer_report().unwrap_or_default();
                let plan = self
                    .with_comparisons(node, |_, task, view| task.comparator.plan(purpose, view));
                // Without a quorum, the others could not catch up.
                let mut others = self.reachable(node);
                others.retain(|other| check.is_current && *other != node);
                plan.flatten().map(|plan| (Stage::Peers(plan.revision), others))
            }
            Stage::Peers(revision) => {
                if purpose == Purpose::Newest {
                    check.damage = self.check_and_repair(node)?;
                }
                self.collect_hashes(node, revision, &responders, &mut check);
                check.is_current.then(|| (Stage::Last, vec![node]))
            }
            Stage::Last => {
                if let (Some(comparison), Some(process)) =
                    (&mut check.comparison, &self.nodes[node].process)
                    && responders.contains(&node)
                {
                    comparison.record_read(&process.reader);
                }
                None
            }
        };
        if let Some((stage, targets)) = next {
            self.start_query_round(node, &targets, Some(PendingCheck { purpose, stage, check }));
            return Ok(None);
        }
        if let Node { process: Some(process), comparisons: Some(task), .. } = &self.nodes[node] {
            check.confirmed_hash = task.comparator.confirmed_hash();
            check.comparison.iter_mut().for_each(|comparison| task.seek_flaw(comparison, process));
        }
        if purpose == Purpose::Compaction {
            self.finish_comparison(node, purpose, check.comparison.as_ref());
            return Ok(None);
        }
        let revisions = self.with_monitor(node, |_, state| check.earlier_revisions(state));
        let earlier = revisions.into_iter().flatten();
        check.earlier = earlier.filter_map(|at| self.compare_earlier(node, at)).collect();
        Ok(Some(check))
    }

    fn check_and_repair(&mut self, node: usize) -> io::Result<Option<String>> {
        if self.check_pages(node).is_none() {
            return Ok(None);
        }
        self.repair_running(node)?;
        Ok(self.check_pages(node))
    }

    fn check_pages(&self, node: usize) -> Option<String> {
        let reader = &self.nodes[node].process.as_ref()?.reader;
        let checked = catch_panic(|| Ok(heal::check_pages(reader)));
        checked.unwrap_or_else(|panic| Err(format!("{panic:?}"))).err()
    }

    /// The nodes that a member asks, with their IDs. As in the server, the response from a URL
    /// counts for the member that is listed with it, unless it is of another cluster.
    fn compared_peers(&self, node: usize) -> Vec<(usize, u64)> {
        let listed = |other: usize| {
            let process = self.nodes[node].process.as_ref()?;
            let mut members = process.applier.cluster().members();
            let member = members.find(|it| it.peer_urls == [url(other)] && it.id != process.id)?;
            (self.cluster_of(other) == self.cluster_of(node)).then_some((other, member.id))
        };
        self.reachable(node).into_iter().filter_map(listed).collect()
    }

    fn collect_hashes(&self, node: usize, revision: i64, current: &[usize], check: &mut HashCheck) {
        let Some(process) = &self.nodes[node].process else { return };
        check.comparison = self.nodes[node].begin_comparison(revision);
        for (other, id) in self.compared_peers(node) {
            let host = &self.nodes[other];
            let Some(response) = host.respond(revision, current.contains(&other)) else { continue };
            check.comparison.iter_mut().for_each(|it| it.responses.extend([(id, response)]));
            check.add_peer(id, response, host.peer_report(), process.applier.cluster());
        }
    }

    /// Compares an earlier revision without reads, so only hashes of the same revisions count.
    fn compare_earlier(&self, node: usize, revision: i64) -> Option<Comparison> {
        let mut comparison = self.nodes[node].begin_comparison(revision)?;
        let compacted = comparison.local.compact_revision;
        for (other, id) in self.compared_peers(node) {
            if let Some(mut response) = self.nodes[other].respond(revision, false)
                && matches!(response.hash, Some(PeerHash::Known(hash)) if hash.compact_revision == compacted)
            {
                response.revision = None;
                comparison.responses.insert(id, response);
            }
        }
        comparison.record_read(&self.nodes[node].process.as_ref()?.reader);
        Some(comparison)
    }
}

//! Checks each self-healing action as it happens, using the simulator's global view of the members'
//! data. These invariants need no control run, and have no exemptions.

use cluster::Cluster;
use heal::Loss;
use raft::{ConfChange, ConfChangeType, Message};

use super::volume;
use super::writes::{WriteIds, stored_writes_of};
use crate::healing::has_corrupt_record;
use crate::plan::SECOND;
use crate::world::World;

/// The maximum age of the responses on which a member acts. It cannot know of a more recent fault.
const RESPONSE_AGE_MAX: u64 = 2 * SECOND;

impl World {
    fn report_violation(&mut self, node: usize, operation: String) {
        self.observer.violations.push(format!("m{node} {operation}"));
    }

    /// The acknowledged writes that a node would serve.
    pub(super) fn served_by(&self, node: usize) -> WriteIds {
        let mut writes = volume::committed(&self.nodes[node].disk);
        let stored = self.nodes[node].process.as_deref().and_then(stored_writes_of);
        writes.extend(stored.into_iter().flatten().map(|record| record.write));
        writes.retain(|write| self.operator.acks.is_acknowledged(*write));
        writes
    }

    /// The writes that a node is responsible for. A replacement member's unverified copy has none:
    /// it has never served, and the member's own files are quarantined. `safety.rs` still detects
    /// the loss of a last copy.
    fn authoritative_writes(&self, node: usize) -> WriteIds {
        if self.nodes[node].deployment.volume.is_copied {
            WriteIds::new()
        } else {
            self.served_by(node)
        }
    }

    /// Those of `writes` that none of the `nodes` has received.
    fn writes_missing_from(&self, mut writes: WriteIds, nodes: &[usize]) -> WriteIds {
        for host in nodes.iter().map(|node| &self.nodes[*node]) {
            if !writes.is_empty() {
                writes = &(&writes - &volume::active_writes(&host.disk))
                    - &host.deployment.volume.lost_to_corruption;
            }
        }
        writes
    }

    /// The other nodes that count for `node`: those that run, and those that did until a moment
    /// ago.
    fn live_peers(&self, node: usize) -> Vec<usize> {
        let is_present = |other: &usize| {
            let host = &self.nodes[*other];
            let runs = host.process.is_some() && !host.deployment.is_partitioned;
            let has_run = self.now < host.deployment.disrupted_at + RESPONSE_AGE_MAX;
            *other != node && host.clone_of.is_none() && (runs || has_run)
        };
        (0..self.nodes.len()).filter(is_present).collect()
    }

    /// An empty member must not bootstrap the cluster again while it can reach a member that has
    /// data.
    pub(super) fn check_bootstrap(&mut self, node: usize, id: u64, initial: &Cluster) {
        if !self.plan.heals() || initial.member(id).is_none() {
            return;
        }
        for other in self.reachable(node).into_iter().filter(|other| *other < self.plan.members) {
            if self.nodes[other].process.is_some() && !self.served_by(other).is_empty() {
                return self
                    .report_violation(node, format!("starts empty beside the data of m{other}"));
            }
        }
    }

    /// The flag acts once, and keeps all acknowledged writes of the WAL. `had_flag` says that the
    /// last process on this volume had it, too.
    pub(super) fn check_force_new_cluster(&mut self, node: usize, had_flag: bool) {
        if had_flag {
            self.report_violation(node, "forces a new cluster again with the same flag".to_owned());
        }
        let logged = &self.nodes[node].deployment.logged_before_force;
        let lost = &(logged & &self.operator.acks.acknowledged()) - &self.served_by(node);
        if !lost.is_empty() {
            self.report_violation(
                node,
                format!("drops the acknowledged writes {lost:?} in a forced start"),
            );
        }
    }

    /// A member that could go on must not stop while the quorum needs it, or if it has writes that
    /// the others lack.
    pub(crate) fn check_stop(&mut self, node: usize, loss: Loss) {
        if !self.has_operator_errors() {
            return;
        }
        self.count_event("member stopped to heal");
        self.nodes[node].deployment.is_being_replaced = true;
        let (Some(process), None) = (&self.nodes[node].process, self.nodes[node].clone_of) else {
            return;
        };
        let cluster = process.applier.cluster();
        let live_peers = self.live_peers(node);
        let votes = |other: &&usize| {
            super::operator::member_at(cluster, **other).is_some_and(|member| !member.is_learner)
        };
        let others = live_peers.iter().filter(votes).count();
        let voters = cluster.voters().count();
        // A member with a diverged history cannot form a quorum with them.
        if loss == Loss::Corruption
            && self.is_voter(node)
            && others <= voters / 2
            && others + 1 > voters / 2
        {
            return self.report_violation(node, "stops although the quorum needs it".to_owned());
        }
        let is_stable = |other: &usize| {
            self.now >= self.nodes[*other].deployment.disrupted_at + RESPONSE_AGE_MAX
        };
        let missing = self.writes_missing_from(self.authoritative_writes(node), &live_peers);
        if live_peers.iter().all(is_stable) && !missing.is_empty() {
            self.report_violation(
                node,
                format!("gives way to members that lack its writes {missing:?}"),
            );
        }
    }

    /// Records what a member holds when its startup recovery starts.
    pub(crate) fn record_startup_recovery(&mut self, node: usize) {
        self.nodes[node].deployment.restarts_itself = false;
        if self.has_operator_errors() {
            self.nodes[node].deployment.volume.writes_before_recovery =
                self.authoritative_writes(node);
        }
    }

    /// A process must remove only its own member, and only for a cluster that has all its writes.
    /// `responders` are the members that have just confirmed a quorum to it.
    pub(crate) fn check_proposal(&mut self, node: usize, message: &Message, responders: &[usize]) {
        let change = message.entries.first().map(|entry| ConfChange::decode(entry.data.clone()));
        let Some(Ok(ConfChange { change_type: ConfChangeType::RemoveNode, node_id, .. })) = change
        else {
            return;
        };
        if let Some(original) = self.nodes[node].clone_of {
            return self.report_violation(
                node,
                format!("is a copy, and removes the member at m{original}"),
            );
        }
        let deployment = &mut self.nodes[node].deployment;
        deployment.is_being_replaced = true;
        if deployment.replaced.insert(node_id) {
            let stored_writes = deployment.volume.writes_before_recovery.clone();
            self.check_retained(node, stored_writes, responders);
        }
    }

    fn check_retained(&mut self, node: usize, writes: WriteIds, responders: &[usize]) {
        let missing = self.writes_missing_from(writes, responders);
        if !responders.is_empty() && !missing.is_empty() {
            self.report_violation(
                node,
                format!("gives up the writes {missing:?}, which the cluster lacks"),
            );
        }
    }

    /// Called when self-healing has changed files. What it quarantines must be in the cluster, and
    /// must stay on the disk until a verified replacement has it.
    pub(crate) fn check_quarantine(&mut self, node: usize, responders: &[usize]) {
        let host = &mut self.nodes[node];
        let metadata = &mut host.deployment.volume;
        if host.process.is_none() && !metadata.writes_before_recovery.is_empty() {
            let moved = &metadata.writes_before_recovery - &volume::active_writes(&host.disk);
            metadata.writes_before_recovery.retain(|write| !moved.contains(write));
            metadata.quarantined_writes.extend(&moved);
            if !moved.is_empty() {
                self.count_event("files quarantined");
                self.check_retained(node, moved, responders);
            }
        }
        let host = &self.nodes[node];
        if !host.deployment.volume.quarantined_writes.is_empty() {
            let deleted =
                &host.deployment.volume.quarantined_writes - &volume::quarantined(&host.disk);
            if !deleted.is_empty() {
                self.report_violation(
                    node,
                    format!("deletes {deleted:?} before a replacement is verified"),
                );
            }
        }
    }

    /// Records the progress of a replacement. `is_confirmed` says that its last hash check has
    /// found a majority for its data.
    pub(crate) fn record_replacement_progress(&mut self, node: usize, is_confirmed: bool) {
        let is_voter = self.is_voter(node);
        let host = &mut self.nodes[node];
        let Some(process) = &host.process else { return };
        if host.deployment.replaced.contains(&process.id) || !is_confirmed {
            return;
        }
        if is_voter {
            host.deployment.end_replacement();
        }
        host.deployment.has_old_data = false;
        host.deployment.has_lost_recovery_journal = false;
        host.deployment.volume.is_copied = false;
        host.deployment.volume.is_restored = false;
        if host.deployment.volume.quarantined_writes.is_empty() {
            return;
        }
        if has_corrupt_record(&process.reader) {
            return self.report_violation(node, "has accepted a damaged snapshot".to_owned());
        }
        host.deployment.volume.quarantined_writes.clear();
    }

    /// Forgets the writes that were lost in a power failure because they were never fsynced.
    pub(crate) fn record_power_failure(&mut self, node: usize) {
        let host = &mut self.nodes[node];
        if !host.deployment.volume.quarantined_writes.is_empty() {
            host.deployment.volume.quarantined_writes =
                &host.deployment.volume.quarantined_writes & &volume::quarantined(&host.disk);
        }
    }
}

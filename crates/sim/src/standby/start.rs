//! How the flags and the data directory of a node affect the startup and exit of its process.

use cluster::has_seen_run;
use datadir::boot::{Start, accepts_learners};
use standby::StandbyFiles;

use super::{Loss, NodeInCluster};
use crate::healing::url;
use crate::operator_errors::member_at;
use crate::process::{Exit, Process};
use crate::world::World;

impl World {
    /// The `--max-learners` of a node.
    pub(crate) fn max_learners(&self, node: usize) -> usize {
        self.nodes[node].standby.max_learners.unwrap_or(self.plan.settings.max_learners)
    }

    /// Executes a failover that the member has accepted. Every startup starts with this.
    pub(crate) fn complete_failover(&mut self, node: usize) -> Result<(), Exit> {
        if self.has_standbys() {
            let segment_bytes = self.plan.settings.segment_bytes;
            let options = wal::Options { segment_bytes, ..wal::Options::default() };
            let plan = StandbyFiles(self.nodes[node].files()).complete(options, |_| ());
            self.nodes[node].standby.takeover = plan.map_err(|err| Exit::Disk(err.to_string()))?;
        }
        Ok(())
    }

    /// Gives a standby without a WAL the IDs from the first peer in `--initial-cluster` that
    /// responds, as the server's `join` does.
    pub(crate) fn fetch_ids(&mut self, node: usize, start: &Start) -> Result<(), Exit> {
        let host = &self.nodes[node];
        let Some(initial_nodes) = &host.deployment.initial_nodes else { return Ok(()) };
        let has_wal = wal::exists(&host.disk, &host.files().wal_dir);
        if has_wal.map_err(|err| Exit::Disk(err.to_string()))?
            || matches!(start, Start::Replacement(_))
        {
            return Ok(());
        }
        let mut peers =
            self.reachable(node).into_iter().filter(|other| initial_nodes.contains(other));
        let first = peers.find_map(|other| self.nodes[other].process.as_ref());
        let urls: Vec<String> = initial_nodes.iter().map(|other| url(*other)).collect();
        let member_list = first
            .map(|process| process.applier.cluster())
            .filter(|member_list| member_list.peer_urls() == urls);
        let reject = |reason: &str| Exit::Rejected(reason.to_owned());
        let member_list =
            member_list.ok_or_else(|| reject("no answer has the members of --initial-cluster"))?;
        let member =
            member_at(member_list, node).filter(|member| !has_seen_run(member_list, member.id));
        let node_id = member.ok_or_else(|| reject("already bootstrapped"))?.id;
        if !accepts_learners(member_list, self.max_learners(node)) {
            return Err(reject("too many learners"));
        }
        let ids = wal::Metadata { node_id, cluster_id: member_list.id() };
        self.nodes[node].identity.metadata = ids;
        Ok(())
    }

    /// Records the IDs under which a process is about to run, and selects its cluster.
    pub(crate) fn record_boot(&mut self, node: usize, process: &Process) {
        let cluster_id = process.applier.cluster().id();
        let host = &mut self.nodes[node];
        host.identity.metadata = wal::Metadata { node_id: process.id, cluster_id };
        host.standby.takeover.take_if(|plan| plan.cluster_id != cluster_id);
        let plan = host.standby.takeover.clone();
        let has_truncated_list = host.standby.max_learners.is_some() && plan.is_none();
        if let Some(plan) = plan
            && self
                .disaster_recovery
                .nodes_in_new_cluster
                .insert(NodeInCluster { cluster_id, node })
        {
            self.check_failover(node, process, &plan);
        }
        self.select_cluster_of(node);
        if has_truncated_list {
            self.observer.truncated_member_lists.insert(process.id);
        }
        self.check_restart_cluster(node);
    }

    /// Whether a process exits because of what the operator of a run with standbys has done.
    pub(crate) fn is_caused_by_operator(&self, node: usize, exit: &Exit) -> bool {
        match exit {
            Exit::Removed => self.has_standbys(),
            // The leader refers to entries that the earlier directory does not have.
            Exit::Fatal(_) => self.nodes[node].standby.loss == Some(Loss::RolledBack),
            _ => false,
        }
    }
}

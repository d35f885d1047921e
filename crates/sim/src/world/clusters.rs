//! Lets one simulation check several clusters. Each failover creates a new one.
//!
//! Each cluster has its own [`Observer`], and the clients have their own [`ClusterView`] of it.
//! Those of the *selected* cluster are in the world's fields, so the checks are written as if there
//! were no other. Each action first selects the cluster of its node.

use std::mem;

use super::World;
use crate::clients::ClusterView;
use crate::observer::Observer;

/// What is known of a cluster that is not selected.
#[derive(Debug, Default)]
pub(super) struct ClusterRecords {
    observer: Observer,
    client_view: ClusterView,
}

impl World {
    /// The ID of the cluster in which a node runs, or has last run.
    pub(crate) fn cluster_of(&self, node: usize) -> u64 {
        self.nodes[node].identity.metadata.cluster_id
    }

    /// The nodes of the selected cluster.
    pub(crate) fn cluster_nodes(&self) -> impl Iterator<Item = usize> {
        (0..self.nodes.len()).filter(|node| self.cluster_of(*node) == self.cluster_id)
    }

    /// The observer of a cluster that has run.
    pub(crate) fn observer_of(&self, cluster_id: u64) -> &Observer {
        self.other_clusters.get(&cluster_id).map_or(&self.observer, |records| &records.observer)
    }

    pub(crate) fn add_cluster(&mut self, id: u64, observer: Observer, client_view: ClusterView) {
        self.other_clusters.insert(id, ClusterRecords { observer, client_view });
    }

    /// Selects a cluster. The violations of all clusters stay with the selected observer.
    pub(crate) fn select_cluster(&mut self, cluster_id: u64) {
        if cluster_id == self.cluster_id {
            return;
        }
        let mut records = self.other_clusters.remove(&cluster_id).unwrap_or_default();
        records.observer.now = self.now;
        records.observer.violations = mem::take(&mut self.observer.violations);
        mem::swap(&mut self.observer, &mut records.observer);
        self.clients.swap_cluster_view(&mut records.client_view);
        self.other_clusters.insert(mem::replace(&mut self.cluster_id, cluster_id), records);
    }

    pub(crate) fn select_cluster_of(&mut self, node: usize) {
        self.select_cluster(self.cluster_of(node));
    }

    /// Chooses the cluster that a client contacts. Clients do not keep to the endpoints that they
    /// were given.
    pub(crate) fn select_random_cluster(&mut self) {
        let running = if self.has_standbys() { self.running() } else { Vec::new() };
        if !running.is_empty() {
            let node = *self.rng.pick(&running);
            self.select_cluster_of(node);
        }
    }

    pub(crate) fn with_cluster(&mut self, cluster_id: u64, work: impl FnOnce(&mut Self)) {
        let before = self.cluster_id;
        self.select_cluster(cluster_id);
        work(self);
        self.select_cluster(before);
    }

    pub(crate) fn for_each_cluster(&mut self, mut work: impl FnMut(&mut Self)) {
        let ids: Vec<u64> = self.other_clusters.keys().copied().chain([self.cluster_id]).collect();
        for cluster_id in ids {
            self.with_cluster(cluster_id, &mut work);
        }
    }
}

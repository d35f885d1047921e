//! Lets one simulation check several clusters. Each failover creates a new one.
//!
//! Each cluster has its own [`Observer`], and the clients have their own [`ClusterView`] of it.
//! Those of the cluster *in focus* are in the world's fields, so the checks are written as if there
//! were no other. Each action first puts the cluster of its node in focus.

use std::mem;

use super::World;
use crate::clients::ClusterView;
use crate::observer::Observer;

/// What is known of a cluster that is not in focus.
#[derive(Debug, Default)]
pub(super) struct Records {
    observer: Observer,
    knowledge: ClusterView,
}

impl World {
    /// The ID of the cluster in which a node runs, or has last run.
    pub(crate) fn cluster_of(&self, node: usize) -> u64 {
        self.nodes[node].identity.metadata.cluster_id
    }

    /// The nodes of the cluster in focus.
    pub(crate) fn in_focus(&self) -> impl Iterator<Item = usize> {
        (0..self.nodes.len()).filter(|node| self.cluster_of(*node) == self.cluster_id)
    }

    /// The observer of a cluster that has run.
    pub(crate) fn observer_of(&self, cluster_id: u64) -> &Observer {
        self.shelved.get(&cluster_id).map_or(&self.observer, |records| &records.observer)
    }

    pub(crate) fn add_cluster(&mut self, id: u64, observer: Observer, knowledge: ClusterView) {
        self.shelved.insert(id, Records { observer, knowledge });
    }

    /// Puts a cluster in focus. The violations of all clusters stay with the observer in focus.
    pub(crate) fn focus(&mut self, cluster_id: u64) {
        if cluster_id == self.cluster_id {
            return;
        }
        let mut records = self.shelved.remove(&cluster_id).unwrap_or_default();
        records.observer.now = self.now;
        records.observer.violations = mem::take(&mut self.observer.violations);
        mem::swap(&mut self.observer, &mut records.observer);
        self.clients.swap_cluster_view(&mut records.knowledge);
        self.shelved.insert(mem::replace(&mut self.cluster_id, cluster_id), records);
    }

    pub(crate) fn focus_on(&mut self, node: usize) {
        self.focus(self.cluster_of(node));
    }

    /// Chooses the cluster that a client turns to. Clients do not keep to the endpoints that they
    /// were given.
    pub(crate) fn focus_on_any(&mut self) {
        let running = if self.has_standbys() { self.running() } else { Vec::new() };
        if !running.is_empty() {
            let node = *self.rng.pick(&running);
            self.focus_on(node);
        }
    }

    pub(crate) fn with_focus(&mut self, cluster_id: u64, work: impl FnOnce(&mut Self)) {
        let before = self.cluster_id;
        self.focus(cluster_id);
        work(self);
        self.focus(before);
    }

    pub(crate) fn in_each_cluster(&mut self, mut work: impl FnMut(&mut Self)) {
        let ids: Vec<u64> = self.shelved.keys().copied().chain([self.cluster_id]).collect();
        for cluster_id in ids {
            self.with_focus(cluster_id, &mut work);
        }
    }
}

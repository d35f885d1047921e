//! The size of a Kubernetes cluster: what it stores, and how often that changes.

use std::time::Duration;

use crate::resource::{OTHERS, Resource};

/// The largest cluster that Kubernetes supports, and the largest that is modelled.
const SUPPORTED_NODES: u64 = 5000;
const LARGEST_NODES: u64 = 100_000;

/// The parameters of a workload.
#[derive(Clone, Copy, Debug)]
pub struct Model {
    pub(crate) nodes: u64,
    api_servers: usize,
    node_bytes: usize,
    pub(crate) replaced_pods_per_second: f64,
    /// The numbers of objects at the start. Each node also has a Lease object.
    node_objects: u64,
    pods: u64,
    events: u64,
    others: u64,
    /// Whether the API servers store and list objects as those of a real cluster do. Otherwise that
    /// is scaled down to a short run.
    pub(crate) is_full: bool,
}

impl Model {
    /// A cluster with few objects. A run is ready within seconds, and three members fit on a small
    /// machine.
    pub fn small(nodes: u64) -> Self {
        Self {
            nodes,
            api_servers: 3,
            node_bytes: 20_000,
            replaced_pods_per_second: nodes as f64 / 200.0,
            node_objects: nodes,
            pods: nodes,
            events: 3 * nodes,
            others: nodes,
            is_full: false,
        }
    }

    /// A cluster with all its objects. The model has figures for 5,000 and for 100,000 nodes. Other
    /// sizes are interpolated.
    pub fn full(nodes: u64) -> Self {
        let scale = |supported: u64, largest: u64| match nodes.checked_sub(SUPPORTED_NODES) {
            None => supported as f64 * nodes as f64 / SUPPORTED_NODES as f64,
            Some(more) => {
                let part = more as f64 / (LARGEST_NODES - SUPPORTED_NODES) as f64;
                supported as f64 + (largest - supported) as f64 * part
            }
        };
        Self {
            nodes,
            api_servers: (scale(3, 5).round() as usize).max(3),
            node_bytes: (scale(20_000, 55_000) as usize).max(20_000),
            replaced_pods_per_second: scale(50, 500),
            node_objects: nodes,
            pods: scale(150_000, 1_000_000) as u64,
            events: scale(900_000, 9_000_000) as u64,
            others: scale(80_000, 300_000) as u64,
            is_full: true,
        }
    }

    /// The same rates and sizes, with fewer objects if their values exceed `bytes`. Each node keeps
    /// its Lease object, so that the most frequent writes do not wait for each other.
    #[must_use]
    pub fn storing_at_most(self, bytes: u64) -> Self {
        let part = (bytes as f64 / self.stored_bytes() as f64).min(1.0);
        let [node_objects, pods, events, others] =
            [self.node_objects, self.pods, self.events, self.others]
                .map(|count| (count as f64 * part).ceil() as u64);
        Self { node_objects, pods, events, others, ..self }
    }

    pub fn api_servers(self) -> usize {
        self.api_servers
    }

    /// The size of all values at the start.
    pub fn stored_bytes(self) -> u64 {
        Resource::all().map(|it| self.stored(it) * self.value_bytes(it) as u64).sum()
    }

    /// The number of objects at the start.
    pub(crate) fn stored(self, resource: Resource) -> u64 {
        match resource {
            Resource::Leases => self.nodes,
            Resource::Nodes => self.node_objects,
            Resource::Pods => self.pods,
            Resource::Events => self.events,
            Resource::Other(_) => self.others.div_ceil(OTHERS),
        }
    }

    pub(crate) fn value_bytes(self, resource: Resource) -> usize {
        match resource {
            Resource::Leases => 500,
            Resource::Nodes => self.node_bytes,
            Resource::Pods => 10_000,
            Resource::Events => 800,
            Resource::Other(_) => 2000,
        }
    }

    /// The time limit for reading all objects of a resource, which allows for 20 MB a second.
    pub(crate) fn list_patience(self, resource: Resource) -> Duration {
        let bytes = self.stored(resource) * self.value_bytes(resource) as u64;
        crate::PATIENCE.max(Duration::from_secs(bytes / 20_000_000))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_values_are_those_of_the_model_unless_they_are_limited() {
        let megabytes = |model: Model| model.stored_bytes() / 1_000_000;
        assert_eq!([500, 5000, 100_000].map(Model::full).map(megabytes), [248, 2482, 23_350]);
        assert_eq!(megabytes(Model::full(500).storing_at_most(1_000_000_000)), 248);
        assert_eq!(megabytes(Model::full(5000).storing_at_most(1_000_000_000)), 1001);
    }
}

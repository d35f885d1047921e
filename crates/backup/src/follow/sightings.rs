//! Remembers which clusters the endpoints have served. That tells a restore, which takes the place
//! of a cluster, from a rehearsal, which runs beside it.

use std::cell::RefCell;

use client::Client;
use tracing::warn;

use super::members::Probe;
use crate::{Nanos, Result};

/// Beyond this many, the sighting that was confirmed longest ago is forgotten.
const SIGHTINGS_MAX: usize = 256;

struct Sighting {
    endpoint: String,
    cluster: u64,
    first_at: Nanos,
    /// A learner does not count as a place of its cluster, since a failover drill uses it.
    was_voter: bool,
}

/// The one that was confirmed last is last.
#[derive(Default)]
pub(super) struct Sightings(RefCell<Vec<Sighting>>);

impl Sightings {
    /// Records the response of an endpoint to a probe.
    pub(super) async fn record(&self, endpoint: &str, client: &Client, probe: Probe) -> Result {
        let cluster = probe.cluster;
        let was_voter = self.had_voter(endpoint, cluster)
            || !Box::pin(client.status(endpoint)).await?.is_learner;
        let mut sightings = self.0.borrow_mut();
        let is_same = |old: &mut Sighting| old.endpoint == endpoint && old.cluster == cluster;
        let earlier = sightings.extract_if(.., is_same).next();
        if !sightings.is_empty()
            && earlier.is_none()
            && sightings.iter().all(|old| old.cluster != cluster)
        {
            warn!(endpoint, cluster = cluster::hex(cluster), "an endpoint serves another cluster");
        }
        if sightings.len() == SIGHTINGS_MAX {
            sightings.remove(0);
        }
        let first_at = earlier.map_or(probe.observed.first_seen_at, |old| old.first_at);
        sightings.push(Sighting { endpoint: endpoint.to_owned(), cluster, first_at, was_voter });
        Ok(())
    }

    /// The cluster that an endpoint has served last.
    pub(super) fn cluster_at(&self, endpoint: &str) -> Option<u64> {
        self.0.borrow().iter().rfind(|old| old.endpoint == endpoint).map(|old| old.cluster)
    }

    /// When an endpoint first served a cluster.
    pub(super) fn first_at(&self, cluster: u64) -> Option<Nanos> {
        self.0.borrow().iter().filter(|old| old.cluster == cluster).map(|old| old.first_at).min()
    }

    /// Whether a voter of a cluster has been at an endpoint.
    pub(super) fn had_voter(&self, endpoint: &str, cluster: u64) -> bool {
        let sightings = self.0.borrow();
        sightings
            .iter()
            .any(|old| old.endpoint == endpoint && old.cluster == cluster && old.was_voter)
    }
}

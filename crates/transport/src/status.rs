//! Whether a peer is reachable, and since when.

use std::time::Instant;

use parking_lot::Mutex;
use tracing::{debug, info, warn};

use crate::hex;
use crate::metrics::Metrics;

/// The attempt that showed that a peer is unreachable.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Failure {
    /// The stream, the pipeline or the sender of snapshots.
    pub(crate) source: &'static str,
    pub(crate) action: &'static str,
}

/// Whether a peer is active, which it is from the first success to the next failure.
#[derive(Debug)]
pub(crate) struct Status {
    local_id: u64,
    peer_id: u64,
    active_since: Mutex<Option<Instant>>,
    metrics: Metrics,
}

impl Status {
    pub(crate) fn new(local_id: u64, peer_id: u64, metrics: Metrics) -> Self {
        Self { local_id, peer_id, active_since: Mutex::new(None), metrics }
    }

    pub(crate) fn activate(&self) {
        let mut since = self.active_since.lock();
        if since.is_none() {
            info!("peer-id" = hex(self.peer_id), "peer became active");
            *since = Some(Instant::now());
            self.metrics
                .active_peers
                .with_label_values(&[&hex(self.local_id), &hex(self.peer_id)])
                .inc();
        }
    }

    /// Marks the peer as inactive. Returns whether it was active.
    pub(crate) fn deactivate(&self, failure: Failure, reason: &dyn std::fmt::Display) -> bool {
        let Failure { action, source } = failure;
        let peer = hex(self.peer_id);
        let error = format!("failed to {action} {peer} on {source} ({reason})");
        let was_active = self.active_since.lock().take().is_some();
        if was_active {
            warn!("peer-id" = peer, error, "peer became inactive (message send to peer failed)");
            let labels = [hex(self.local_id), peer];
            let labels = [labels[0].as_str(), labels[1].as_str()];
            self.metrics.active_peers.with_label_values(&labels).dec();
            self.metrics.disconnected_peers_total.with_label_values(&labels).inc();
        } else {
            debug!("peer-id" = peer, error, "peer deactivated again");
        }
        was_active
    }

    /// Called when the peer is removed or this member stops. That counts as a disconnection, as in
    /// etcd.
    pub(crate) fn on_peer_stopped(&self) {
        if self.active_since.lock().take().is_some() {
            let labels = [hex(self.local_id), hex(self.peer_id)];
            self.metrics.active_peers.with_label_values(&labels).dec();
            self.metrics.disconnected_peers_total.with_label_values(&labels).inc();
        }
    }

    pub(crate) fn active_since(&self) -> Option<Instant> {
        *self.active_since.lock()
    }

    pub(crate) fn is_active(&self) -> bool {
        self.active_since().is_some()
    }
}

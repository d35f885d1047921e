//! Sends snapshots with the database as it was when they were made.

use std::io;
use std::sync::Arc;
use std::time::Instant;

use metrics::Metrics;
use transport::{SnapshotDb, Transport};

/// Sends a snapshot's message and the database that belongs to it.
pub(crate) fn send(
    transport: &Transport,
    metrics: &Arc<Metrics>,
    message: raft::Message,
    view: apply::SnapshotView,
) {
    let db = SnapshotDatabase {
        image: view.tx.image(),
        metrics: Arc::clone(metrics),
        opened_at: Instant::now(),
    };
    transport.send_snapshot(message, db);
}

/// The whole file of a database as a transaction sees it.
struct SnapshotDatabase {
    image: bolt::Image,
    metrics: Arc<Metrics>,
    opened_at: Instant,
}

impl Drop for SnapshotDatabase {
    /// As in etcd, the duration of a snapshot is the time that its database is open, even if
    /// sending fails.
    fn drop(&mut self) {
        let took = self.opened_at.elapsed();
        self.metrics.disk_backend_snapshot_duration_seconds.observe(took.as_secs_f64());
    }
}

impl SnapshotDb for SnapshotDatabase {
    fn size(&self) -> u64 {
        self.image.size()
    }

    fn read_at(&mut self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        self.image.read_at(offset, buf).map_err(io::Error::other)
    }
}

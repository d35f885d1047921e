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
    let db =
        Database { image: view.tx.image(), metrics: Arc::clone(metrics), opened: Instant::now() };
    transport.send_resumable_snapshot(message, db);
}

/// The whole file of a database as a transaction sees it.
struct Database {
    image: bolt::Image,
    metrics: Arc<Metrics>,
    opened: Instant,
}

impl Drop for Database {
    /// As in etcd, the duration of a snapshot is the time that its database is open, even if
    /// sending fails.
    fn drop(&mut self) {
        let took = self.opened.elapsed();
        self.metrics.disk_backend_snapshot_duration_seconds.observe(took.as_secs_f64());
    }
}

impl SnapshotDb for Database {
    fn size(&self) -> u64 {
        self.image.size()
    }

    fn read_at(&mut self, into: &mut [u8], offset: u64) -> io::Result<usize> {
        self.image.read_at(offset, into).map_err(io::Error::other)
    }
}

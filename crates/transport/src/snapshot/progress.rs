//! Logs the progress of a long snapshot transfer.

use std::time::{Duration, Instant};

use tracing::info;

use crate::hex;

const INTERVAL: Duration = Duration::from_secs(5);

pub(super) struct Progress {
    /// `sending` or `receiving`.
    verb: &'static str,
    peer_id: u64,
    /// The size of the database; etcd does not announce it.
    total_bytes: Option<u64>,
    reported_at: Instant,
    reported_bytes: u64,
}

impl Progress {
    pub(super) fn new(
        verb: &'static str,
        peer_id: u64,
        total_bytes: Option<u64>,
        transferred_bytes: u64,
    ) -> Self {
        Self {
            verb,
            peer_id,
            total_bytes,
            reported_at: Instant::now(),
            reported_bytes: transferred_bytes,
        }
    }

    pub(super) fn update(&mut self, transferred_bytes: u64) {
        let elapsed = self.reported_at.elapsed();
        if elapsed < INTERVAL {
            return;
        }
        let rate = (transferred_bytes - self.reported_bytes) as f64 / elapsed.as_secs_f64();
        self.reported_at = Instant::now();
        self.reported_bytes = transferred_bytes;
        info!(
            "remote-peer-id" = hex(self.peer_id),
            done = gotext::size(transferred_bytes),
            total = self.total_bytes.map(gotext::size),
            "per-second" = gotext::size(rate as u64),
            "still {} the database of a snapshot",
            self.verb
        );
    }
}

//! Logs the progress of a long snapshot transfer.

use std::time::{Duration, Instant};

use tracing::info;

use super::human_size;
use crate::hex;

const INTERVAL: Duration = Duration::from_secs(5);

pub(super) struct Progress {
    /// `sending` or `receiving`.
    verb: &'static str,
    peer: u64,
    /// The size of the database; etcd does not announce it.
    total: Option<u64>,
    reported_at: Instant,
    reported_bytes: u64,
}

impl Progress {
    pub(super) fn new(verb: &'static str, peer: u64, total: Option<u64>, done: u64) -> Self {
        Self { verb, peer, total, reported_at: Instant::now(), reported_bytes: done }
    }

    pub(super) fn update(&mut self, done: u64) {
        let took = self.reported_at.elapsed();
        if took < INTERVAL {
            return;
        }
        let rate = (done - self.reported_bytes) as f64 / took.as_secs_f64();
        self.reported_at = Instant::now();
        self.reported_bytes = done;
        info!(
            "remote-peer-id" = hex(self.peer),
            done = human_size(done),
            total = self.total.map(human_size),
            "per-second" = human_size(rate as u64),
            "still {} the database of a snapshot",
            self.verb
        );
    }
}

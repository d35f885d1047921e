//! Reads entries from the WAL for followers that are far behind.

use std::path::PathBuf;

use cluster::hex;
use platform::OsDisk;
use replica::Event;
use tokio::sync::mpsc::Sender;
use tracing::{info, warn};
use wal::Lookup;

/// Performs lookups on helper threads, so that neither consensus nor WAL writes wait for them.
#[derive(Clone)]
pub(super) struct LogReader {
    pub(super) wal_dir: PathBuf,
    pub(super) consensus: Sender<Event>,
}

impl LogReader {
    /// Starts a lookup. Its result arrives as [`Event::LogRead`].
    pub(super) fn read(&self, follower: u64, lookup: Lookup) {
        let Self { wal_dir, consensus } = self.clone();
        tokio::task::spawn_blocking(move || {
            let index = lookup.first.index;
            let wal_entries = lookup.read(&OsDisk, &wal_dir).unwrap_or_else(|error| {
                match error {
                    wal::Error::NoSegment { .. } => info!(
                        "remote-peer-id" = hex(follower),
                        index, "the log's files no longer have the entries that a follower needs; sending a snapshot"
                    ),
                    _ => warn!(
                        "remote-peer-id" = hex(follower),
                        index,
                        %error,
                        "failed to read the log for a follower; sending a snapshot. If this repeats, check this member's disk"
                    ),
                }
                wal::Excerpt::default()
            });
            // Consensus may have ended, and does not need this then.
            let _ = consensus.blocking_send(Event::LogRead {
                follower,
                index,
                excerpt: wal_entries.into(),
            });
        });
    }
}

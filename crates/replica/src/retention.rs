//! Keeps the WAL that the receivers of snapshots need, as far as the disk has space for it.
//!
//! A receiver needs all entries that are appended while it downloads its snapshot, installs it and
//! catches up. Without them, one long transfer would only lead to the next. The leader tracks its
//! [`Receivers`], and tells the disk thread their [`Retention`], which each purge weighs against
//! the free space.
//!
//! These segments are not locked. So they take no file descriptors, and the
//! [`Ballast`](crate::Ballast) can delete them when the database needs the space.
//!
//! DIFF(etcd): etcd keeps these entries in memory, and only until shortly after the transfer.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use platform::Disk;
use raft::tracker::ProgressState;
use raft::{RawNode, Storage as _};

use crate::log_cache::LogCache;

/// A receiver that stores no entry for this long after its transfer is given up. It must cover the
/// installation of the largest database.
const STALL_TIMEOUT: Duration = Duration::from_secs(600);
/// The number of segments that stay free in any case, for the writes until the next purge.
const SPARE_SEGMENTS: u64 = 4;
/// The maximum number of segments that one purge removes, because appends wait meanwhile.
const PURGE_SEGMENTS_MAX: usize = 8;

/// The members that a leader has sent a snapshot, and that have not caught up yet.
#[derive(Debug, Default)]
pub(crate) struct Receivers {
    by_id: BTreeMap<u64, Receiver>,
}

#[derive(Debug)]
struct Receiver {
    /// The last entry that it has, or that its snapshot covers.
    index: u64,
    stalled_for: Duration,
}

impl Receivers {
    /// Records that a member is sent a snapshot that covers at least the entries up to `index`.
    pub(crate) fn insert(&mut self, id: u64, index: u64) {
        self.by_id.insert(id, Receiver { index, stalled_for: Duration::ZERO });
    }

    pub(crate) fn remove(&mut self, id: u64) {
        self.by_id.remove(&id);
    }

    pub(crate) fn clear(&mut self) {
        self.by_id.clear();
    }

    /// Follows the progress of the receivers after `elapsed` time. It forgets those that have
    /// stalled or left the cluster, and those that have reached the leader's last snapshot and the
    /// `catchup_entries` that the next one keeps.
    pub(crate) fn update(
        &mut self,
        node: &RawNode<LogCache>,
        catchup_entries: u64,
        elapsed: Duration,
    ) {
        if self.by_id.is_empty() {
            return;
        }
        let log = node.storage();
        let safe_index = log.snapshot_index().max(log.last_index().saturating_sub(catchup_entries));
        let mut before = std::mem::take(&mut self.by_id);
        node.with_progress(|id, progress| {
            let Some(Receiver { index, stalled_for }) = before.remove(&id) else { return };
            // The transport has its own timeouts for a transfer.
            let is_moving =
                progress.state == ProgressState::Snapshot || progress.match_index > index;
            let stalled_for = if is_moving { Duration::ZERO } else { stalled_for + elapsed };
            let is_behind = progress.match_index < index.max(safe_index);
            if is_behind && stalled_for < STALL_TIMEOUT {
                let index = index.max(progress.match_index);
                self.by_id.insert(id, Receiver { index, stalled_for });
            }
        });
    }

    /// The index up to which the Raft log may be compacted.
    pub(crate) fn compaction_limit(&self) -> u64 {
        self.by_id.values().map(|receiver| receiver.index).min().unwrap_or(u64::MAX)
    }

    pub(crate) fn retention(&self) -> Retention {
        let next_indexes = self.by_id.iter().map(|(id, receiver)| (*id, receiver.index + 1));
        Retention { next_indexes: next_indexes.collect() }
    }
}

/// The entries that the receivers of snapshots need from the WAL.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Retention {
    /// The first such entry, by member ID.
    next_indexes: BTreeMap<u64, u64>,
}

/// The result of [`Retention::purge`].
#[derive(Debug, Default)]
pub struct Purged {
    /// The names of the removed files.
    pub names: Vec<String>,
    /// The receivers whose entries were removed for lack of space. They will need another snapshot.
    pub given_up: Vec<u64>,
    /// Whether the purge has stopped early, and should be repeated soon.
    pub has_more: bool,
}

impl Retention {
    /// Whether no member needs anything.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.next_indexes.is_empty()
    }

    /// Like [`wal::purge`], but keeps the segments that a receiver needs while at least as much
    /// space stays free as they take. So they get at most half of the space that would be free
    /// without them, and give way to a growing database, its defragmentation or any other file.
    /// Nothing is kept if `free_bytes` is unknown.
    ///
    /// The receiver that is furthest behind is given up first. It keeps nothing once its first
    /// segment is gone.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn purge<D: Disk>(
        &self,
        disk: &D,
        dir: &Path,
        keep: usize,
        segment_bytes: u64,
        free_bytes: Option<u64>,
    ) -> Result<Purged, wal::Error> {
        let mut purged = Purged::default();
        let mut removed = 0;
        let names = wal::purge_while(disk, dir, keep, |indexes, excess| {
            let needs = self.next_indexes.iter().filter(|(_, next)| indexes.contains(next));
            let receivers: Vec<u64> = needs.map(|(id, _)| *id).collect();
            let has_space = free_bytes.is_some_and(|free| {
                free / segment_bytes + removed as u64 >= excess as u64 + SPARE_SEGMENTS
            });
            if has_space && !receivers.is_empty() {
                return false;
            }
            purged.has_more = removed == PURGE_SEGMENTS_MAX;
            if !purged.has_more {
                purged.given_up.extend(receivers);
                removed += 1;
            }
            !purged.has_more
        })?;
        Ok(Purged { names, ..purged })
    }
}

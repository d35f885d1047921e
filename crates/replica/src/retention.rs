//! Keeps the WAL that the receivers of snapshots need, as far as the disk has space for it.
//!
//! A receiver needs all entries that are appended while it downloads its snapshot, installs it and
//! catches up. Without them, one long transfer would only lead to the next. The leader tracks its
//! [`Receivers`], and tells the disk thread their [`Retention`], which each purge weighs against
//! the free space.
//!
//! A receiver whose remaining entries are much larger than the database gets another snapshot
//! instead. From the second on, this must also outweigh what is written during a snapshot, so
//! steady writes cannot cause one after the other.
//!
//! These segments are not locked. So they take no file descriptors, and the
//! [`Ballast`](datadir::Ballast) can delete them when the database needs the space.
//!
//! DIFF(etcd): etcd keeps these entries in memory, and only until shortly after the transfer.

use std::collections::{BTreeMap, VecDeque};
use std::path::Path;
use std::time::Duration;

use platform::Disk;
use raft::tracker::ProgressState;
use raft::{RawNode, Storage as _};

use crate::log_cache::{LogCache, LogPosition};

/// A receiver that stores no entry for this long after its transfer is given up. It must cover the
/// installation of the largest database.
const STALL_TIMEOUT: Duration = Duration::from_secs(600);
/// A replay that is this many times as large as a snapshot is replaced by one.
const REPLAY_FACTOR: u64 = 2;
/// A replay of up to this size is never replaced, because a snapshot also has fixed costs.
const SHORT_REPLAY_BYTES: u64 = 16 << 20;
/// The number of segments that stay free in any case, for the writes until the next purge.
const SPARE_SEGMENTS: u64 = 4;
/// The maximum number of segments that one purge removes, because appends wait meanwhile.
const PURGE_SEGMENTS_MAX: usize = 8;

/// The members that a leader has sent a snapshot, and that have not caught up yet.
#[derive(Debug, Default)]
pub(crate) struct Receivers {
    by_id: BTreeMap<u64, Receiver>,
    growth: Growth,
    database_bytes: Option<u64>,
}

#[derive(Clone, Copy, Debug)]
struct Receiver {
    /// The last entry that it has, or that its snapshot covers.
    index: u64,
    stalled_for: Duration,
    stage: Stage,
    /// Whether its snapshot has replaced a replay.
    is_repeated: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// It has not acknowledged the snapshot that was sent this long ago.
    Receiving(Duration),
    /// It fetches entries, after a snapshot that took this long.
    Replaying(Duration),
    /// It waits for another snapshot, and needs no entry.
    Outpaced,
}

/// How the log has grown since the oldest entry that a receiver needs.
#[derive(Debug, Default)]
struct Growth {
    now: Duration,
    /// The end of the committed log at different times, oldest first.
    samples: VecDeque<(Duration, LogPosition)>,
}

impl Growth {
    fn record(&mut self, end: LogPosition, oldest_needed: u64, elapsed: Duration) {
        self.now += elapsed;
        if self.samples.back().is_none_or(|(_, last)| *last != end) {
            self.samples.push_back((self.now, end));
        }
        let needless = self.samples.partition_point(|(_, sample)| sample.index < oldest_needed);
        self.samples.drain(..needless.saturating_sub(1));
    }

    /// A lower bound of the bytes after an entry.
    fn bytes_after(&self, index: u64) -> u64 {
        self.bytes_from(self.samples.partition_point(|(_, sample)| sample.index < index))
    }

    /// The bytes that were committed in the last `period`.
    fn bytes_within(&self, period: Duration) -> u64 {
        let older = self.samples.partition_point(|(at, _)| *at + period < self.now);
        self.bytes_from(older.saturating_sub(1))
    }

    fn bytes_from(&self, position: usize) -> u64 {
        let ends = self.samples.get(position).zip(self.samples.back());
        ends.map_or(0, |((_, first), (_, last))| last.bytes - first.bytes)
    }
}

impl Receivers {
    /// Records that a member is sent a snapshot that covers at least the entries up to `index`.
    pub(crate) fn insert(&mut self, id: u64, index: u64) {
        let is_repeated = self.by_id.get(&id).is_some_and(|earlier| earlier.is_repeated);
        let stage = Stage::Receiving(Duration::ZERO);
        self.by_id.insert(id, Receiver { index, stalled_for: Duration::ZERO, stage, is_repeated });
    }

    pub(crate) fn remove(&mut self, id: u64) {
        self.by_id.remove(&id);
    }

    pub(crate) fn clear(&mut self) {
        self.by_id.clear();
    }

    pub(crate) fn set_database_bytes(&mut self, bytes: u64) {
        self.database_bytes = Some(bytes);
    }

    /// Follows the progress of the receivers after `elapsed` time. It forgets those that have
    /// stalled or left the cluster. It also forgets those that have only a short replay left, and
    /// have reached the leader's last snapshot and the `catchup_entries` that the next one keeps.
    pub(crate) fn update(
        &mut self,
        node: &RawNode<LogCache>,
        catchup_entries: u64,
        elapsed: Duration,
    ) {
        let Some(oldest_needed) = self.by_id.values().map(|receiver| receiver.index).min() else {
            self.growth = Growth::default();
            return;
        };
        let log = node.storage();
        self.growth.record(log.committed(), oldest_needed, elapsed);
        let safe_index = log.snapshot_index().max(log.last_index().saturating_sub(catchup_entries));
        let mut before = std::mem::take(&mut self.by_id);
        node.with_progress(|id, progress| {
            let Some(receiver) = before.remove(&id) else { return };
            let Receiver { index, stalled_for, stage, .. } = receiver;
            // The transport has its own timeouts for a transfer.
            let is_moving =
                progress.state == ProgressState::Snapshot || progress.match_index > index;
            let stalled_for = if is_moving { Duration::ZERO } else { stalled_for + elapsed };
            let stage = match stage {
                Stage::Receiving(age) if progress.match_index < index => {
                    Stage::Receiving(age + elapsed)
                }
                Stage::Receiving(age) => Stage::Replaying(age + elapsed),
                Stage::Replaying(_) | Stage::Outpaced => stage,
            };
            let is_behind = progress.match_index < index.max(safe_index)
                || self.growth.bytes_after(progress.match_index) > SHORT_REPLAY_BYTES;
            if is_behind && stalled_for < STALL_TIMEOUT {
                let index = index.max(progress.match_index);
                self.by_id.insert(id, Receiver { index, stalled_for, stage, ..receiver });
            }
        });
    }

    /// Gives up the receiver that is furthest behind if another snapshot is much smaller than the
    /// entries that it has not been sent yet. Returns the index up to which the Raft log must be
    /// compacted for that. All receivers share the log, so the others wait for their turn.
    pub(crate) fn give_up_outpaced(&mut self, node: &RawNode<LogCache>) -> Option<u64> {
        let (&id, &receiver) = self.in_need().min_by_key(|(_, receiver)| receiver.index)?;
        let Stage::Replaying(snapshot_time) = receiver.stage else { return None };
        let next_index = node.progress().get(id)?.next_index;
        let written_meanwhile =
            if receiver.is_repeated { self.growth.bytes_within(snapshot_time) } else { 0 };
        let snapshot_bytes = self.database_bytes?.saturating_add(written_meanwhile);
        let replay_bytes_max = snapshot_bytes.saturating_mul(REPLAY_FACTOR).max(SHORT_REPLAY_BYTES);
        if self.growth.bytes_after(next_index) <= replay_bytes_max
            || next_index > node.basic_status().applied
        {
            return None;
        }
        self.by_id.insert(id, Receiver { stage: Stage::Outpaced, is_repeated: true, ..receiver });
        Some(next_index)
    }

    /// The receivers that need entries.
    fn in_need(&self) -> impl Iterator<Item = (&u64, &Receiver)> {
        self.by_id.iter().filter(|(_, receiver)| receiver.stage != Stage::Outpaced)
    }

    /// The index up to which the Raft log may be compacted.
    pub(crate) fn compaction_limit(&self) -> u64 {
        self.in_need().map(|(_, receiver)| receiver.index).min().unwrap_or(u64::MAX)
    }

    pub(crate) fn retention(&self) -> Retention {
        let next_indexes = self.in_need().map(|(id, receiver)| (*id, receiver.index + 1));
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

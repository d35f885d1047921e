//! Paces compactions, and applies backpressure to entries when compaction falls behind.
//!
//! A compaction sleeps between steps to limit its effect on client latency. While it runs, the size
//! in use may grow by a budget. At half of the budget the compaction stops sleeping, and at the
//! full budget apply stalls. The budget resets only when all compactions are committed to the
//! backend. The database size therefore depends on the Raft log, and not on how fast entries
//! arrive.
//!
//! A member that serves clients is only throttled: after each short stall its budget grows, and it
//! ignores the budget while a long read blocks the compaction. But a follower stops halfway to its
//! quota: it may be replaying what it has missed in a pause or a partition, and its NOSPACE would
//! stop the writes of all members.
// DIFF(etcd): etcd always sleeps between batches, and never stalls apply for a compaction.

use std::time::Duration;

use known_bugs::known_bug;
use raft::Entry;

use super::Applier;
use crate::execute::NOSPACE;

/// The time from one step of a compaction to the next within a batch. Entries are applied in
/// between.
const STEP_INTERVAL: Duration = Duration::from_millis(1);
/// The same for an urgent compaction, which does not pause between batches either.
const URGENT_STEP_INTERVAL: Duration = Duration::from_micros(200);
/// An urgent compaction takes a step after at most this many entries. A step looks at several times
/// as many records.
const ENTRIES_PER_STEP: usize = 64;

/// The budget is the data in use divided by this.
const USED_DIVISOR: u64 = 4;
/// For a small database, it is [`Options::snapshot_bytes`](super::Options::snapshot_bytes) divided
/// by this.
const SNAPSHOT_DIVISOR: u64 = 16;
/// The budget is at most the headroom below the quota divided by this. The rest is for the overhead
/// of pages, and for copy-on-write.
const HEADROOM_DIVISOR: u64 = 8;

/// The longest single stall on a member that serves clients.
const STALL_MAX: Duration = Duration::from_millis(100);
/// After a stall, the data may grow by the budget divided by this, and at least by the bytes
/// between two checks.
const EXTENSION_DIVISOR: u64 = 8;

/// The budget is checked after entries of at most this many bytes, or of the quota divided by
/// [`QUOTA_DIVISOR`].
const CHECK_BYTES_MAX: u64 = 256 << 10;
const QUOTA_DIVISOR: u64 = 256;

/// Until it serves clients, a member keeps records of at most `snapshot_bytes` divided by this in
/// memory.
const UNWRITTEN_DIVISOR: usize = 8;

/// How far the data in use may grow until the requested compactions are committed to the backend.
#[derive(Debug)]
pub(super) struct GrowthBudget {
    /// The bytes in use at the beginning.
    initial_used_bytes: u64,
    allowed_bytes: u64,
    /// How far the data may grow after each stall.
    extension_bytes: u64,
    stall: Stall,
    /// Whether `initial_used_bytes` was measured after the first backend commit. Before that, free
    /// pages count as in use.
    is_measured: bool,
    /// Whether half of the budget has been spent at some time.
    is_urgent: bool,
    /// The entries that were admitted since the last step of an urgent compaction.
    pub(super) entries_since_step: usize,
}

/// Whether apply is stalled on a member that serves clients.
#[derive(Clone, Copy, Debug)]
enum Stall {
    None,
    Until(Duration),
    Ended,
}

impl GrowthBudget {
    pub(super) fn next_tick(&self) -> Option<Duration> {
        if let Stall::Until(end) = self.stall { Some(end) } else { None }
    }

    pub(super) fn tick(&mut self, now: Duration) {
        if self.next_tick().is_some_and(|end| now >= end) {
            self.stall = Stall::Ended;
        }
    }
}

impl Applier {
    /// How many of `entries` may be applied now. A result of 0 can change after a tick, a commit or
    /// a snapshot installation.
    pub(crate) fn admit(&mut self, entries: &[Entry], now: Duration) -> usize {
        let mut is_installing = self.pending_install.is_some();
        if known_bug!("overlapping-snapshot-installs") {
            is_installing = false;
        }
        if is_installing {
            return 0;
        }
        let count = self.count_until_check(entries);
        self.update_growth_budget();
        // A full disk or a corrupted page can persist indefinitely, and one of the entries may be
        // the fix.
        if self.commit_waiters.is_blocked() || now < self.compaction_paused_until {
            return count;
        }
        if self.is_replay_ahead_of_backend() {
            return 0;
        }
        if self.growth_budget.is_none() || self.alarms.is_raised(NOSPACE) {
            return count;
        }
        self.admit_within_budget(count, now)
    }

    fn check_interval_bytes(&self) -> u64 {
        match self.options.settings.quota {
            Some(quota) => CHECK_BYTES_MAX.min(quota / QUOTA_DIVISOR),
            None => CHECK_BYTES_MAX,
        }
    }

    fn count_until_check(&self, entries: &[Entry]) -> usize {
        let limit = self.check_interval_bytes();
        let mut bytes = 0;
        for (position, entry) in entries.iter().enumerate() {
            bytes += entry.data.len() as u64;
            if bytes > limit {
                return position.max(1);
            }
        }
        entries.len()
    }

    fn is_replay_ahead_of_backend(&self) -> bool {
        !self.has_published
            && self.is_committing()
            && self.backend.unwritten_bytes() > self.options.snapshot_bytes / UNWRITTEN_DIVISOR
    }

    fn used_bytes(&self) -> u64 {
        self.backend.live_size() + self.backend.unwritten_bytes() as u64
    }

    /// Whether a compaction is running, or not committed to the backend yet.
    pub(super) fn is_freeing_pages(&self) -> bool {
        self.is_busy() || self.backend.has_unwritten_removals()
    }

    fn update_growth_budget(&mut self) {
        if !self.is_freeing_pages() {
            self.growth_budget = None;
            return;
        }
        let is_measured = self.commit_waiters.has_had_first_commit();
        if self.growth_budget.as_ref().is_some_and(|budget| budget.is_measured == is_measured) {
            return;
        }
        let initial_used_bytes = self.used_bytes();
        let mut allowed_bytes = (initial_used_bytes / USED_DIVISOR)
            .max(self.options.snapshot_bytes as u64 / SNAPSHOT_DIVISOR);
        if let Some(quota) = self.options.settings.quota
            && initial_used_bytes < quota
        {
            allowed_bytes = allowed_bytes.min((quota - initial_used_bytes) / HEADROOM_DIVISOR);
        }
        self.growth_budget = Some(GrowthBudget {
            initial_used_bytes,
            allowed_bytes,
            is_measured,
            extension_bytes: (allowed_bytes / EXTENSION_DIVISOR).max(self.check_interval_bytes()),
            stall: Stall::None,
            is_urgent: false,
            entries_since_step: 0,
        });
    }

    fn admit_within_budget(&mut self, count: usize, now: Duration) -> usize {
        let used_bytes = self.used_bytes();
        let can_step =
            self.is_busy() && !self.is_deleting() && !self.is_compaction_ahead_of_backend();
        let Some(budget) = &mut self.growth_budget else { return count };
        let growth = used_bytes.saturating_sub(budget.initial_used_bytes);
        budget.is_urgent |= growth > budget.allowed_bytes / 2;
        if growth > budget.allowed_bytes {
            let nears_quota = self.options.settings.quota.is_some_and(|quota| {
                budget.initial_used_bytes < quota
                    && used_bytes + budget.extension_bytes
                        > budget.initial_used_bytes.midpoint(quota)
            });
            match budget.stall {
                Stall::None if self.has_published => {
                    budget.stall = Stall::Until(now + STALL_MAX);
                    return 0;
                }
                Stall::None | Stall::Until(_) => return 0,
                Stall::Ended if self.store.compaction_awaits_reads() => return count,
                Stall::Ended if nears_quota && self.leader_term.is_none() => return 0,
                Stall::Ended => budget.allowed_bytes = growth + budget.extension_bytes,
            }
        }
        budget.stall = Stall::None;
        if !budget.is_urgent || !can_step {
            return count;
        }
        let count = count.min(ENTRIES_PER_STEP - budget.entries_since_step);
        budget.entries_since_step += count;
        count
    }

    /// Whether compaction must skip its sleeps, because the database grows too fast or a
    /// defragmentation waits for it.
    pub(super) fn is_compaction_urgent(&self) -> bool {
        self.commit_waiters.is_compaction_awaited()
            || self.growth_budget.as_ref().is_some_and(|budget| budget.is_urgent)
    }

    /// Whether a compaction must wait for a commit. A commit needs a free page for each one that it
    /// changes, so in the last quarter of the quota it gets only one batch of removals.
    pub(super) fn is_compaction_ahead_of_backend(&self) -> bool {
        let is_near_quota = |quota: u64| self.backend.live_size() > quota - quota / 4;
        self.backend.is_behind_compaction()
            || (self.backend.has_queued_removals()
                && self.options.settings.quota.is_some_and(is_near_quota))
    }

    pub(super) fn next_compaction_step(&self) -> Duration {
        if self
            .growth_budget
            .as_ref()
            .is_some_and(|budget| budget.entries_since_step == ENTRIES_PER_STEP)
        {
            self.compaction_stepped_at
        } else if self.is_compaction_urgent() {
            self.compaction_stepped_at + URGENT_STEP_INTERVAL
        } else if self.store.is_within_compaction_batch() {
            self.compaction_stepped_at
                + STEP_INTERVAL.min(self.options.settings.compaction_sleep_interval / 8)
        } else {
            self.compaction_batch_at
        }
    }
}

//! Bounds the entries that a member keeps beyond its last snapshot.
//!
//! These entries wait for the WAL, for apply, or for a backend commit. While they exceed the limit,
//! a leader defers proposals and a follower stops reading its leader's appends. This
//! backpressure keeps writes from outrunning the disk.

use std::collections::VecDeque;

use raft::Entry;

use crate::BudgetUse;

/// The backlog is full beyond this many times [`Options::log_bytes`](crate::Options::log_bytes).
/// Apply takes a snapshot after `log_bytes` bytes, so a backlog that is committed and written is
/// never full.
const BACKLOG_FACTOR: usize = 2;
/// The limit for deferred proposals, in the same unit. It covers everything that three members
/// accept from their clients.
const DEFERRED_FACTOR: usize = 6;
/// A follower that catches up fetches entries of at most `log_bytes` divided by this ahead of
/// apply.
const PREFETCH_DIVISOR: usize = 4;
/// The prefetch limit applies for this many ticks after the leader's commit index has risen. So if
/// a peer goes quiet, writes wait for this follower's apply at most this long, which is below
/// their default timeout.
const PREFETCH_TICKS: u32 = 50;
/// The minimum number of ticks between two warnings.
const WARNING_TICKS: u32 = 600;

/// The sizes of the entries after the last snapshot.
#[derive(Debug)]
pub(crate) struct Backlog {
    log_bytes: usize,
    /// The index of the snapshot, or the one that was applied at startup.
    base_index: u64,
    /// For `base_index` and each later index, a running total of the bytes of data. Invariant: not
    /// empty.
    cumulative_bytes: VecDeque<u64>,
    /// The bytes submitted to Raft that it has not yet emitted for the WAL.
    admitted_bytes: usize,
    /// The memory of the deferred proposals.
    deferred_bytes: usize,
    ticks_until_warning: u32,
    catch_up: Option<CatchUp>,
}

/// What a follower whose log is behind knows of the quorum.
#[derive(Debug, Default)]
struct CatchUp {
    /// The highest commit index in an append, or the end of a candidate's log.
    target_index: u64,
    /// If these ticks elapse without a further commit, writes may be waiting for this follower.
    ticks_left: u32,
    /// Set when a peer stops or campaigns. A later commit index proves nothing then, since it may
    /// have been reached before.
    quorum_may_need_it: bool,
    /// Whether it has confirmed the leader for a read in this tick.
    has_confirmed_read: bool,
}

impl CatchUp {
    fn is_quorum_elsewhere(&self) -> bool {
        self.ticks_left > 0 && !self.quorum_may_need_it
    }
}

impl Backlog {
    pub(crate) fn new(log_bytes: usize, base_index: u64) -> Self {
        Self {
            log_bytes,
            base_index,
            cumulative_bytes: [0].into(),
            admitted_bytes: 0,
            deferred_bytes: 0,
            ticks_until_warning: 0,
            catch_up: None,
        }
    }

    /// Records entries that extend the log, or replace its end.
    pub(crate) fn append(&mut self, entries: &[Entry]) {
        for entry in entries.iter().filter(|entry| entry.index > self.base_index) {
            let before = self.position(entry.index - 1);
            self.cumulative_bytes.truncate(before + 1);
            self.cumulative_bytes
                .push_back(self.cumulative_bytes[before] + entry.data.len() as u64);
        }
    }

    /// Forgets the entries that this member's own snapshot covers.
    pub(crate) fn compact(&mut self, index: u64) {
        self.cumulative_bytes.drain(..self.position(index));
        self.base_index = self.base_index.max(index);
    }

    /// Forgets all entries, because the leader's snapshot replaces the log.
    pub(crate) fn replace(&mut self, index: u64) {
        self.cumulative_bytes.truncate(1);
        self.base_index = index;
    }

    /// The position of an index in `cumulative_bytes`, or the nearest one.
    fn position(&self, index: u64) -> usize {
        index.saturating_sub(self.base_index).min(self.cumulative_bytes.len() as u64 - 1) as usize
    }

    /// Counts bytes that Raft is about to get, unless the entries up to `index` fill the backlog.
    /// Returns whether it did.
    pub(crate) fn admit(&mut self, bytes: usize, index: u64) -> bool {
        let logged_bytes = self.cumulative_bytes[self.position(index)] - self.cumulative_bytes[0];
        let fits = logged_bytes + self.admitted_bytes as u64
            <= self.log_bytes.saturating_mul(BACKLOG_FACTOR) as u64;
        if fits {
            self.admitted_bytes += bytes;
        }
        fits
    }

    /// Records the commit index of an append that ends before that index. Returns whether the
    /// leader can commit without this follower.
    pub(crate) fn record_commit(&mut self, commit: u64) -> bool {
        let catch_up = self.catch_up.get_or_insert_default();
        if commit > catch_up.target_index {
            catch_up.target_index = commit;
            catch_up.ticks_left = PREFETCH_TICKS;
        }
        catch_up.is_quorum_elsewhere()
    }

    /// Whether to respond to a heartbeat that confirms the leader for a read. A follower that
    /// catches up does so once per tick, unless the quorum may need it. Each response makes the
    /// leader send another append, which repeats a megabyte of entries while it probes.
    pub(crate) fn take_read_confirmation(&mut self) -> bool {
        match &mut self.catch_up {
            Some(catch_up) if catch_up.is_quorum_elsewhere() => {
                !std::mem::replace(&mut catch_up.has_confirmed_read, true)
            }
            _ => true,
        }
    }

    /// Records a request for a vote. The cluster may have had no quorum without this follower.
    pub(crate) fn record_candidate(&mut self, last_index: u64) {
        self.catch_up = Some(CatchUp {
            target_index: last_index,
            quorum_may_need_it: true,
            ..CatchUp::default()
        });
    }

    /// Records that a peer has stopped, so the quorum may need this follower from now on.
    pub(crate) fn record_stopped_peer(&mut self) {
        if let Some(catch_up) = &mut self.catch_up {
            catch_up.quorum_may_need_it = true;
        }
    }

    /// Whether the entries after `applied` are enough to keep apply busy until the leader sends
    /// more. Those in the log count only while apply or the WAL works on them, because they may be
    /// waiting for further appends.
    pub(crate) fn has_prefetched(&self, applied: u64, is_draining: bool) -> bool {
        let mut bytes = self.admitted_bytes as u64;
        if is_draining {
            bytes += self.cumulative_bytes[self.position(u64::MAX)]
                - self.cumulative_bytes[self.position(applied)];
        }
        bytes > (self.log_bytes / PREFETCH_DIVISOR) as u64
    }

    /// Resets the admitted bytes. Raft has emitted or rejected them by now.
    pub(crate) fn end_iteration(&mut self) {
        self.admitted_bytes = 0;
    }

    /// Accounts for a deferred proposal. Returns false if the limit is reached.
    pub(crate) fn try_defer(&mut self, bytes: usize) -> bool {
        let fits = self.deferred_bytes <= self.log_bytes.saturating_mul(DEFERRED_FACTOR);
        if fits {
            self.deferred_bytes += size_of::<Entry>() + bytes;
        }
        fits
    }

    /// Releases a deferred proposal.
    pub(crate) fn release(&mut self, bytes: usize) {
        self.deferred_bytes -= size_of::<Entry>() + bytes;
    }

    /// The entries after the last snapshot, and the deferred proposals.
    pub(crate) fn budgets(&self) -> [BudgetUse; 2] {
        let logged_bytes =
            self.cumulative_bytes[self.position(u64::MAX)] - self.cumulative_bytes[0];
        let budget = |name, used, factor| BudgetUse {
            name,
            used,
            limit: self.log_bytes.saturating_mul(factor),
        };
        [
            budget("backlog", logged_bytes as usize + self.admitted_bytes, BACKLOG_FACTOR),
            budget("throttled_writes", self.deferred_bytes, DEFERRED_FACTOR),
        ]
    }

    /// Whether any proposals are deferred.
    pub(crate) fn has_deferred(&self) -> bool {
        self.deferred_bytes > 0
    }

    pub(crate) fn tick(&mut self) {
        let last_index = self.base_index + self.cumulative_bytes.len() as u64 - 1;
        self.catch_up.take_if(|catch_up| catch_up.target_index <= last_index);
        if let Some(catch_up) = &mut self.catch_up {
            catch_up.ticks_left = catch_up.ticks_left.saturating_sub(1);
            catch_up.has_confirmed_read = false;
        }
        self.ticks_until_warning = self.ticks_until_warning.saturating_sub(1);
    }

    /// Whether to log the rate-limited warning about a full backlog now. If so, the interval
    /// restarts.
    pub(crate) fn take_warning(&mut self) -> bool {
        let is_due = self.ticks_until_warning == 0;
        if is_due {
            self.ticks_until_warning = WARNING_TICKS;
        }
        is_due
    }
}

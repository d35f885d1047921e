//! Bounds the entries that a member keeps beyond its last snapshot.
//!
//! These entries wait for the WAL, for apply, or for a backend commit. While they exceed the limit,
//! a leader defers proposals and a follower drops appends, which its leader resends. This
//! backpressure keeps writes from outrunning the disk.

use std::collections::VecDeque;

use raft::Entry;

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
    base: u64,
    /// For `base` and each later index, a running total of the bytes of data. Invariant: not empty.
    totals: VecDeque<u64>,
    /// The bytes submitted to Raft that it has not yet emitted for the WAL.
    admitted: usize,
    /// The memory of the deferred proposals.
    deferred_bytes: usize,
    ticks_until_warning: u32,
    catch_up: Option<CatchUp>,
}

/// What a follower whose log is behind knows of the quorum.
#[derive(Debug)]
struct CatchUp {
    /// The highest commit index in an append, or the end of a candidate's log.
    target: u64,
    /// If these ticks elapse without a further commit, writes may be waiting for this follower.
    ticks_left: u32,
    /// Set when a peer stops or campaigns. A later commit index proves nothing then, since it may
    /// have been reached before.
    may_be_needed: bool,
}

impl Backlog {
    pub(crate) fn new(log_bytes: usize, base: u64) -> Self {
        Self {
            log_bytes,
            base,
            totals: [0].into(),
            admitted: 0,
            deferred_bytes: 0,
            ticks_until_warning: 0,
            catch_up: None,
        }
    }

    /// Records entries that extend the log, or replace its end.
    pub(crate) fn append(&mut self, entries: &[Entry]) {
        for entry in entries.iter().filter(|entry| entry.index > self.base) {
            let before = self.position(entry.index - 1);
            self.totals.truncate(before + 1);
            self.totals.push_back(self.totals[before] + entry.data.len() as u64);
        }
    }

    /// Forgets the entries that this member's own snapshot covers.
    pub(crate) fn compact(&mut self, index: u64) {
        self.totals.drain(..self.position(index));
        self.base = self.base.max(index);
    }

    /// Forgets all entries, because the leader's snapshot replaces the log.
    pub(crate) fn replace(&mut self, index: u64) {
        self.totals.truncate(1);
        self.base = index;
    }

    /// The position of an index in `totals`, or the nearest one.
    fn position(&self, index: u64) -> usize {
        index.saturating_sub(self.base).min(self.totals.len() as u64 - 1) as usize
    }

    /// Counts bytes that Raft is about to get, unless the entries up to `index` fill the backlog.
    /// Returns whether it did.
    pub(crate) fn admit(&mut self, bytes: usize, index: u64) -> bool {
        let logged = self.totals[self.position(index)] - self.totals[0];
        let fits =
            logged + self.admitted as u64 <= self.log_bytes.saturating_mul(BACKLOG_FACTOR) as u64;
        if fits {
            self.admitted += bytes;
        }
        fits
    }

    /// Records the commit index of an append that ends before that index. Returns whether the
    /// leader can commit without this follower.
    pub(crate) fn record_commit(&mut self, commit: u64) -> bool {
        let unknown = CatchUp { target: 0, ticks_left: 0, may_be_needed: false };
        let catch_up = self.catch_up.get_or_insert(unknown);
        if commit > catch_up.target {
            catch_up.target = commit;
            catch_up.ticks_left = PREFETCH_TICKS;
        }
        catch_up.ticks_left > 0 && !catch_up.may_be_needed
    }

    /// Records a request for a vote. The cluster may have had no quorum without this follower.
    pub(crate) fn record_candidate(&mut self, last_index: u64) {
        self.catch_up = Some(CatchUp { target: last_index, ticks_left: 0, may_be_needed: true });
    }

    /// Records that a peer has stopped, so the quorum may need this follower from now on.
    pub(crate) fn record_stopped_peer(&mut self) {
        if let Some(catch_up) = &mut self.catch_up {
            catch_up.may_be_needed = true;
        }
    }

    /// Whether the entries after `applied` are enough to keep apply busy until the leader sends
    /// more. Those in the log count only while apply or the WAL works on them, because they may be
    /// waiting for further appends.
    pub(crate) fn has_prefetched(&self, applied: u64, is_draining: bool) -> bool {
        let mut bytes = self.admitted as u64;
        if is_draining {
            bytes += self.totals[self.position(u64::MAX)] - self.totals[self.position(applied)];
        }
        bytes > (self.log_bytes / PREFETCH_DIVISOR) as u64
    }

    /// Resets the admitted bytes. Raft has emitted or rejected them by now.
    pub(crate) fn end_iteration(&mut self) {
        self.admitted = 0;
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

    /// Whether any proposals are deferred.
    pub(crate) fn has_deferred(&self) -> bool {
        self.deferred_bytes > 0
    }

    pub(crate) fn tick(&mut self) {
        let last_index = self.base + self.totals.len() as u64 - 1;
        self.catch_up.take_if(|catch_up| catch_up.target <= last_index);
        if let Some(catch_up) = &mut self.catch_up {
            catch_up.ticks_left = catch_up.ticks_left.saturating_sub(1);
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

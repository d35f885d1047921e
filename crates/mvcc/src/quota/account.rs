//! The usage of one prefix, and which puts it admits.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use known_bugs::known_bug;
use rustc_hash::FxHashMap;

use super::reservations::{WaitQueue, WaitQueues};
use super::rules::{Limits, Scope};
use crate::Rev;

/// Which puts a prefix admits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum AdmissionLevel {
    AcceptAll,
    /// It has reached a limit. Keys that exist can still be changed, because Kubernetes updates a
    /// pod in order to delete it.
    UpdatesOnly,
    /// Updates have grown the stored bytes by a further 10 %.
    NoGrowth,
    /// Updates have exceeded the write limit by 10 %.
    RejectAll,
}

/// What a prefix uses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Usage {
    pub(super) scope: Scope,
    /// Its limits.
    pub limits: Limits,
    /// The bytes of its current keys and values.
    pub bytes: u64,
    /// The number of its current keys.
    pub keys: u64,
    /// The bytes put in the last period; 0 unless they are limited.
    pub written: u64,
    /// The requests that this member has rejected.
    pub refused: u64,
}

impl Usage {
    /// The prefix as in a rule. One that ends with `*` stands for the keys that are in no child
    /// with a quota of its own.
    #[must_use]
    pub fn name(&self) -> String {
        self.scope.to_string()
    }
}

/// Aggregates over all accounts.
#[derive(Debug, Default)]
pub(super) struct Totals {
    /// The number of accounts that reject some puts.
    pub(super) full_accounts: usize,
    /// The accounts that have reached a limit, for logging.
    pub(super) limit_events: Vec<Usage>,
}

#[derive(Debug)]
pub(super) struct Account {
    pub(super) usage: Usage,
    /// Whether it has no rule of its own, and exists only while it is used.
    pub(super) is_child: bool,
    /// The number of such accounts below this one, if its rule has a `*`.
    pub(super) children: usize,
    pub(super) queue: Arc<WaitQueue>,
    pub(super) write_window: SlidingWindow,
    level: AdmissionLevel,
    /// The size of each current record. The index does not have it, and reading a replaced record
    /// would cost more than the put.
    record_sizes: FxHashMap<PackedRev, u32>,
    /// The hard limit on growth while the byte limit is reached. It is based on the usage at that
    /// time, so that a quota far below the usage still leaves a margin. See also
    /// [`Account::base_margin_on_limit`].
    pub(super) hard_limit: Option<u64>,
    /// Whether reaching a limit was logged, and the usage has stayed near it.
    is_limit_logged: bool,
}

/// A revision in twelve bytes.
#[derive(Debug, PartialEq, Eq, Hash)]
struct PackedRev {
    main_high: u32,
    sub: u32,
    main_low: u32,
}

impl From<Rev> for PackedRev {
    fn from(rev: Rev) -> Self {
        Self {
            main_high: (rev.main >> u32::BITS) as u32,
            sub: rev.sub as u32,
            main_low: rev.main as u32,
        }
    }
}

pub(super) fn with_margin(amount: u64) -> u64 {
    amount.saturating_add(amount / 10 + 1)
}

impl Account {
    pub(super) fn new(
        scope: Scope,
        limits: Limits,
        is_child: bool,
        queues: &mut WaitQueues,
    ) -> Self {
        Self {
            queue: queues.of(&scope.prefix),
            usage: Usage { scope, limits, bytes: 0, keys: 0, written: 0, refused: 0 },
            is_child,
            children: 0,
            write_window: SlidingWindow::default(),
            level: AdmissionLevel::AcceptAll,
            record_sizes: FxHashMap::default(),
            hard_limit: None,
            is_limit_logged: false,
        }
    }

    pub(super) fn prefix(&self) -> &[u8] {
        &self.usage.scope.prefix
    }

    /// Whether it admits a put of this size. `replaced_rev` finds the record that the put would
    /// replace.
    pub(super) fn admits(&self, size: u32, replaced_rev: impl FnOnce() -> Option<Rev>) -> bool {
        match self.level {
            AdmissionLevel::AcceptAll => true,
            AdmissionLevel::UpdatesOnly => replaced_rev().is_some(),
            AdmissionLevel::NoGrowth => {
                replaced_rev().and_then(|rev| self.size_of(rev)) >= Some(size)
            }
            AdmissionLevel::RejectAll => false,
        }
    }

    /// The size of a current record, if it is counted here.
    pub(super) fn size_of(&self, rev: Rev) -> Option<u32> {
        self.record_sizes.get(&rev.into()).copied()
    }

    /// Whether it rejects new keys.
    #[inline]
    pub(super) fn is_full(&self) -> bool {
        self.level != AdmissionLevel::AcceptAll
    }

    pub(super) fn is_unused(&self) -> bool {
        self.is_child && self.usage.keys == 0 && self.usage.written == 0
    }

    pub(super) fn set_limits(&mut self, limits: Limits) {
        let old_limits = std::mem::replace(&mut self.usage.limits, limits);
        self.is_limit_logged &= old_limits == limits;
        // A stricter rule must give a full tenant no new headroom.
        if limits.bytes.is_none() || limits.bytes > old_limits.bytes || old_limits.is_report_only {
            self.reset_margin();
        }
        if let (Some(old), Some(new)) = (old_limits.period(), limits.period()) {
            self.write_window.change_period(old, new);
        } else {
            self.usage.written = 0;
            self.write_window = SlidingWindow::default();
        }
    }

    pub(super) fn reset_margin(&mut self) {
        self.hard_limit = None;
    }

    /// Caps the margin at 10 % above the limit, regardless of usage.
    pub(super) fn base_margin_on_limit(&mut self, totals: &mut Totals) {
        self.hard_limit = self.usage.limits.bytes.map(with_margin);
        self.update_level_near_limit(totals);
    }

    #[inline]
    pub(super) fn add(&mut self, rev: Rev, size: u32) {
        self.record_sizes.insert(rev.into(), size);
        self.usage.bytes += u64::from(size);
        self.usage.keys += 1;
    }

    /// Counts a put that was made up to `lag` ago as written, unless it may be older than the
    /// period.
    #[inline]
    pub(super) fn record_write(&mut self, size: u32, lag: Duration) {
        if self.usage.limits.written.is_some_and(|(_, period)| lag < period) {
            self.usage.written += u64::from(size);
        }
    }

    /// Timestamps the puts since the last call, which was at `since`, and drops those that are
    /// older than the period.
    pub(super) fn advance_window(&mut self, since: Duration, lag: Duration, now: Duration) {
        let Some(period) = self.usage.limits.period() else { return };
        let new_bytes = self.usage.written - self.write_window.bytes;
        if new_bytes > 0 {
            self.write_window
                .add(step_start((since + period).saturating_sub(lag), period), new_bytes);
        }
        self.write_window.expire(now);
        self.usage.written = self.write_window.bytes;
    }

    /// Returns whether the record was counted here.
    #[inline]
    pub(super) fn remove(&mut self, rev: Rev) -> bool {
        let Some(size) = self.record_sizes.remove(&rev.into()) else { return false };
        self.usage.bytes -= u64::from(size);
        self.usage.keys -= 1;
        true
    }

    /// Releases memory after most keys were deleted.
    pub(super) fn shrink(&mut self) {
        if self.record_sizes.len() < self.record_sizes.capacity() / 8 {
            self.record_sizes.shrink_to(2 * self.record_sizes.len());
        }
    }

    /// Sets the level after a change.
    #[inline]
    pub(super) fn update_level(&mut self, totals: &mut Totals) {
        if self.is_limit_logged || self.reaches_limit(|used| used) {
            self.update_level_near_limit(totals);
        }
    }

    #[inline]
    fn reaches_limit(&self, adjust: impl Fn(u64) -> u64) -> bool {
        let Usage { limits, bytes, keys, written, .. } = &self.usage;
        limits.bytes.is_some_and(|limit| adjust(*bytes) >= limit)
            || limits.keys.is_some_and(|limit| adjust(*keys) >= limit)
            || limits.written.is_some_and(|(limit, _)| adjust(*written) >= limit)
    }

    /// Like [`Account::update_level`], without the shortcut for an account that stays below its
    /// limits.
    pub(super) fn update_level_near_limit(&mut self, totals: &mut Totals) {
        let Usage { limits, bytes, written, .. } = self.usage;
        let hard_limit = match self.hard_limit {
            Some(previous) => previous.min(with_margin(bytes)),
            None => with_margin(bytes),
        };
        let is_at_byte_limit = limits.bytes.is_some_and(|limit| bytes >= limit);
        self.hard_limit = if is_at_byte_limit { Some(hard_limit) } else { None };
        let is_reached = self.reaches_limit(|used| used);
        let mut is_enforced = !limits.is_report_only;
        if known_bug!("report-only-quota-rejects") {
            is_enforced = true;
        }
        let level = if !is_reached || !is_enforced {
            AdmissionLevel::AcceptAll
        } else if limits.written.is_some_and(|(limit, _)| written >= with_margin(limit)) {
            AdmissionLevel::RejectAll
        } else if bytes >= hard_limit {
            AdmissionLevel::NoGrowth
        } else {
            AdmissionLevel::UpdatesOnly
        };
        totals.full_accounts += usize::from(level != AdmissionLevel::AcceptAll);
        totals.full_accounts -= usize::from(self.level != AdmissionLevel::AcceptAll);
        self.level = level;
        if is_reached && !self.is_limit_logged {
            totals.limit_events.push(self.usage.clone());
        }
        self.is_limit_logged =
            is_reached || (self.is_limit_logged && self.reaches_limit(with_margin));
    }
}

/// The number of steps in the window. The puts of one step expire together, so each expires up to
/// one step early.
pub const PERIOD_STEPS: u32 = 16;

/// The beginning of the step that contains `time`.
pub(super) fn step_start(time: Duration, period: Duration) -> Duration {
    time - Duration::from_nanos((time.as_nanos() % (period / PERIOD_STEPS).as_nanos()) as u64)
}

/// Written bytes that leave the window at the same time.
#[derive(Debug)]
pub(super) struct ExpiringBytes {
    pub(super) expires_at: Duration,
    pub(super) bytes: u64,
}

/// The written bytes of an account, without those since the last tick.
///
/// The bytes of a put count for one period from when the member applies it. Fixed windows would
/// differ between the members, and a tenant could exhaust each member's window in turn.
#[derive(Debug, Default)]
pub(super) struct SlidingWindow {
    /// In ascending order of expiry.
    pub(super) expiring_bytes: VecDeque<ExpiringBytes>,
    pub(super) bytes: u64,
}

impl SlidingWindow {
    pub(super) fn add(&mut self, expires_at: Duration, bytes: u64) {
        self.bytes += bytes;
        match self.expiring_bytes.back_mut() {
            Some(last) if last.expires_at >= expires_at => last.bytes += bytes,
            _ => self.expiring_bytes.push_back(ExpiringBytes { expires_at, bytes }),
        }
    }

    pub(super) fn change_period(&mut self, old: Duration, new: Duration) {
        for step in &mut self.expiring_bytes {
            step.expires_at = (step.expires_at + new).saturating_sub(old);
        }
    }

    pub(super) fn expire(&mut self, now: Duration) {
        while let Some(oldest) = self.expiring_bytes.front()
            && oldest.expires_at <= now
        {
            self.bytes -= oldest.bytes;
            self.expiring_bytes.pop_front();
        }
    }
}

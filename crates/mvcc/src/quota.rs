//! Prefix quotas: limits on what each tenant stores and writes.
//!
//! Writes update the usage accounting. Quotas are enforced at admission: a member calls
//! [`Reader::admit`] before it proposes a put, and applies every committed entry regardless.
//! Members with different rules, or none, therefore cannot diverge.
// DIFF(etcd): etcd has only the quota of the whole database.

mod account;
mod accounting;
mod admission;
mod checkpoint;
mod pinned_value;
mod prefix_map;
mod reservations;
mod rules;

use std::collections::VecDeque;
use std::ops::ControlFlow;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use backend::Bucket;
use parking_lot::RwLock;

use self::account::step_start;
pub use self::account::{PERIOD_STEPS, Usage};
use self::accounting::Accounting;
pub use self::accounting::CHILDREN_MAX;
pub use self::admission::{QuotaDecision, Sharing, UPDATES_MIN, puts};
pub use self::pinned_value::PinnedValue;
pub use self::reservations::{InDoubtReservations, QueuePosition, QuotaReservation};
use self::rules::Scope;
pub use self::rules::{Limits, Rules, RulesError};
use crate::index::KeyState;
use crate::live_keys::LiveKeys;
use crate::record::decode;
use crate::rev::LATEST_REVISION;
use crate::{Reader, Rev, Store};

/// The backoff before a usage scan retries a corrupted page.
const CORRUPTION_BACKOFF: Duration = Duration::from_secs(1);

/// The quota accounting, and the state that the put path reads without taking its lock.
#[derive(Debug, Default)]
pub(crate) struct SharedAccounting {
    accounting: RwLock<Accounting>,
    has_rules: AtomicBool,
    has_full_prefixes: AtomicBool,
    has_limit_events: AtomicBool,
}

/// The state of all quotas.
#[derive(Clone, Debug)]
pub struct Report {
    /// See [`Rules::checksum`].
    pub rules_checksum: u32,
    /// Whether stored keys are still being counted, so that the figures may be too low.
    pub is_counting: bool,
    /// One item for each rule, and for each child that has keys.
    pub usages: Vec<Usage>,
}

/// Background work, done only by the store's owner.
#[derive(Debug, Default)]
pub(crate) struct Maintenance {
    /// Whether the rules have been set since the store was restored.
    is_configured: bool,
    /// The new rules whose stored keys are not all counted.
    pending_scans: VecDeque<(Scope, LiveKeys)>,
    /// Whether these scans complete the initial count of a restored store, and so grant no new
    /// margin.
    is_restoring: bool,
    /// The shortest period of `written=`.
    shortest_period: Option<Duration>,
    /// When the written bytes were last timestamped.
    window_advanced_at: Duration,
    /// Whether the member applies entries soon after they are committed.
    is_caught_up: bool,
    due_at: Option<Duration>,
}

impl SharedAccounting {
    #[inline]
    pub(crate) fn has_rules(&self) -> bool {
        self.has_rules.load(Ordering::Relaxed)
    }

    /// Accounts for a put that `insert` inserts. Both happen under one lock, so that admission
    /// finds the size of each current record.
    #[inline(never)]
    pub(crate) fn on_put(
        &self,
        key: &[u8],
        value: &[u8],
        rev: Rev,
        insert: impl FnOnce() -> Option<KeyState>,
    ) -> Option<KeyState> {
        self.update(|accounting| {
            let state = insert();
            accounting.put(key, size(key, value), rev, state.map(|state| state.modified));
            state
        })
    }

    #[inline(never)]
    pub(crate) fn on_delete<'a>(&self, records: impl Iterator<Item = (&'a [u8], Rev)>) {
        self.update(|accounting| records.for_each(|(key, rev)| accounting.delete(key, rev)));
    }

    fn update<T>(&self, apply: impl FnOnce(&mut Accounting) -> T) -> T {
        let mut accounting = self.accounting.write();
        let result = apply(&mut accounting);
        self.has_full_prefixes.store(accounting.totals.full_accounts > 0, Ordering::Relaxed);
        self.has_limit_events.store(!accounting.totals.limit_events.is_empty(), Ordering::Relaxed);
        result
    }
}

#[inline]
fn size(key: &[u8], value: &[u8]) -> u32 {
    u32::try_from(key.len() + value.len()).unwrap_or(u32::MAX)
}

impl Reader {
    /// Whether there are quotas. Otherwise no write needs [`Reader::admit`].
    #[inline]
    #[must_use]
    pub fn has_quotas(&self) -> bool {
        self.shared.quotas.has_rules()
    }

    /// Whether any prefix has reached a quota that is enforced. Otherwise [`Reader::admits`] is
    /// true for all keys.
    #[inline]
    #[must_use]
    pub fn has_full_prefix(&self) -> bool {
        self.shared.quotas.has_full_prefixes.load(Ordering::Relaxed)
    }

    /// Whether the applied usage permits this put.
    #[must_use]
    pub fn admits(&self, key: &[u8], value: &[u8]) -> bool {
        let accounting = self.shared.quotas.accounting.read();
        let Some(account) = accounting.account(key) else { return true };
        account.admits(size(key, value), || self.latest_rev(key))
    }

    /// The caller may hold the accounting lock, because the writer never waits for it while holding
    /// the index lock.
    fn latest_rev(&self, key: &[u8]) -> Option<Rev> {
        self.shared.index.read().get(key, LATEST_REVISION).map(|state| state.modified)
    }

    /// Counts the current records of a restored store, in the order of the file.
    fn scan_restored_usage(&self) -> Result<(), backend::Error> {
        self.shared.quotas.update(|accounting| {
            self.backend.scan_at_start(
                Bucket::Key,
                &Rev::first_of(1).to_key(),
                |rev_key, record| {
                    if let Some((rev, false)) = Rev::from_key(rev_key)
                        && let Ok(record) = decode(record)
                        && accounting.find(record.key).is_some()
                        && self.latest_rev(record.key) == Some(rev)
                    {
                        accounting.account_stored(record.key, size(record.key, record.value), rev);
                    }
                    ControlFlow::Continue(())
                },
            )?;
            accounting.is_counting = false;
            Ok(())
        })
    }

    /// The state of the quotas; `None` if there are none.
    #[must_use]
    pub fn quotas(&self) -> Option<Report> {
        let quotas = &self.shared.quotas;
        if quotas.has_rules() { Some(quotas.accounting.read().report()) } else { None }
    }
}

impl Store {
    /// Replaces the quotas. Prefixes that stay keep their usage; the keys of new ones are counted
    /// in [`Store::tick_quotas`].
    ///
    /// The first call on a store counts before it returns. Otherwise each restart would let a full
    /// tenant write during the count.
    pub fn set_quotas(&mut self, rules: &Rules, now: Duration) {
        let quotas = &self.reader.shared.quotas;
        let maintenance = &mut self.quota_maintenance;
        maintenance.pending_scans.retain(|(scope, _)| rules.get(scope).is_some());
        maintenance.is_restoring &= !maintenance.pending_scans.is_empty();
        quotas.update(|accounting| {
            for (scope, _) in
                rules.iter().filter(|(scope, _)| accounting.rules.get(scope).is_none())
            {
                maintenance
                    .pending_scans
                    .push_back((scope.clone(), LiveKeys::with_prefix(&scope.prefix)));
            }
            accounting.set_rules(rules);
            accounting.is_counting = !maintenance.pending_scans.is_empty();
        });
        if !maintenance.is_configured && !rules.is_empty() {
            match self.reader.scan_restored_usage() {
                Ok(()) => maintenance.pending_scans.clear(),
                // Fall back to the incremental scan, which retries.
                Err(_) => maintenance.is_restoring = true,
            }
            // It is unknown whether a full prefix has used its margin, so it gets no new one.
            quotas.update(Accounting::base_margins_on_limits);
        }
        maintenance.is_configured = true;
        quotas.has_rules.store(!rules.is_empty(), Ordering::Relaxed);
        maintenance.shortest_period = rules.iter().filter_map(|(_, limits)| limits.period()).min();
        maintenance.advance_window(quotas, now);
        maintenance.schedule(now);
    }

    /// Sets whether the member is up to date. Puts applied during catch-up are attributed to the
    /// time when it was last up to date. They do not count if that is unknown, or more than a
    /// period ago.
    pub fn count_writes(&mut self, is_caught_up: bool) {
        let quotas = &self.reader.shared.quotas;
        let maintenance = &mut self.quota_maintenance;
        if is_caught_up && !maintenance.is_caught_up {
            quotas.update(|accounting| {
                accounting
                    .advance_window(maintenance.window_advanced_at, maintenance.window_advanced_at);
                accounting.lag = Some(Duration::ZERO);
                accounting.counted_revision = 0;
            });
        }
        maintenance.is_caught_up = is_caught_up;
    }

    /// Whether any quota limits the bytes written in a period.
    #[must_use]
    pub fn limits_writes(&self) -> bool {
        self.quota_maintenance.shortest_period.is_some()
    }

    /// When [`Store::tick_quotas`] has something to do.
    #[inline]
    #[must_use]
    pub fn quotas_due_at(&self) -> Option<Duration> {
        self.quota_maintenance.due_at
    }

    /// Drops the written bytes that are older than their period, and counts some more stored keys.
    pub fn tick_quotas(&mut self, now: Duration) {
        let quotas = &self.reader.shared.quotas;
        let maintenance = &mut self.quota_maintenance;
        if maintenance.due_at.is_none_or(|at| now < at) {
            return;
        }
        if maintenance.step_end().is_some_and(|end| now >= end) {
            maintenance.advance_window(quotas, now);
        }
        let Some((_, keys)) = maintenance.pending_scans.front_mut() else {
            return maintenance.schedule(now);
        };
        let result = keys.step(&self.reader, |rev, record| {
            quotas.update(|accounting| {
                accounting.account_stored(record.key, size(record.key, record.value), rev)
            });
        });
        if maintenance.is_restoring {
            quotas.update(Accounting::base_margins_on_limits);
        }
        if keys.is_done() {
            maintenance.pending_scans.pop_front();
            quotas.update(|accounting| {
                accounting.is_counting = !maintenance.pending_scans.is_empty()
            });
        }
        maintenance.schedule(if result.is_ok() { now } else { now + CORRUPTION_BACKOFF });
    }

    /// Adds the prefixes that have reached a limit since the last call to `limit_events`.
    #[inline]
    pub fn take_reached_quotas(&mut self, limit_events: &mut Vec<Usage>) {
        let quotas = &self.reader.shared.quotas;
        if quotas.has_limit_events.load(Ordering::Relaxed) {
            quotas.update(|accounting| limit_events.append(&mut accounting.totals.limit_events));
        }
    }
}

impl Maintenance {
    fn advance_window(&mut self, quotas: &SharedAccounting, now: Duration) {
        let since = std::mem::replace(&mut self.window_advanced_at, now);
        quotas.update(|accounting| {
            accounting.advance_window(since, now);
            if !self.is_caught_up {
                accounting.lag =
                    accounting.lag.map(|lag| lag.saturating_add(now.saturating_sub(since)));
            }
        });
    }

    fn step_end(&self) -> Option<Duration> {
        self.shortest_period
            .map(|period| step_start(self.window_advanced_at, period) + period / PERIOD_STEPS)
    }

    fn schedule(&mut self, scan_at: Duration) {
        self.due_at = if self.pending_scans.is_empty() { self.step_end() } else { Some(scan_at) };
    }
}

//! Shared scans, which sync any number of unsynced watchers with a single read of the
//! backend.
//!
//! A scan reads from the lowest revision that one of its watchers lacks up to the hub's, in as
//! many passes as that takes. It looks each record up among its watchers, so those without events
//! cost nothing on the way. A watcher joins the scan that is in progress if that has not passed
//! its revision, and otherwise waits for the next one.
//!
//! Watchers are sorted into *tiers* by how far they are behind, and each tier has its own scans.
//! So a watcher waits only for those that are about as far behind as itself.
//!
//! After a reconnect, a client creates its watchers one after the other. To avoid rereading the
//! records for every few watchers, new watchers wait for a delay after a scan that has read many
//! records without an event.

use std::collections::BTreeSet;
use std::time::Duration;

use super::group::WatcherGroup;
use super::pass::{ScanResult, SyncPass};
use super::watcher::{ScanKey, SyncState, WatcherKey};
use super::{Hub, Response};
use crate::Error;

pub(super) const TIERS: usize = 5;
/// The first tier reaches back [`knobs::WATCH_RECENT_REVISIONS`]. Each further one reaches this
/// many times as far, and the last one has no limit.
const TIER_FACTOR: i64 = 16;

/// The delay for each record without an event, which is many times as long as reading it takes.
const DELAY_PER_RECORD: Duration = Duration::from_micros(4);
/// No delay follows a scan with fewer such records.
const DELAY_RECORDS_MIN: usize = 1024;
/// The longest delay. In etcd, every watcher that is behind may wait this long.
const DELAY_MAX: Duration = Duration::from_millis(100);

#[derive(Debug, Default)]
pub(super) struct LagTiers {
    tiers: [LagTier; TIERS],
    /// The number of watchers in all scans.
    watchers: usize,
}

#[derive(Debug, Default)]
struct LagTier {
    /// The scan that is in progress, if it has watchers, and the next one.
    scans: [SharedScan; 2],
    /// The index of the current scan in `scans`.
    current_slot: u8,
    /// The records without an event that the latest scan has read.
    unmatched_records: usize,
    delay_until: Option<Duration>,
    /// Whether the next scan has a watcher that is not new, and therefore does not wait for the
    /// end of the delay.
    is_urgent: bool,
}

#[derive(Debug, Default)]
struct SharedScan {
    /// The watchers by their `min_revision`, which is only brought up to date when they leave.
    watchers: BTreeSet<(i64, WatcherKey)>,
    group: WatcherGroup,
    /// How many of them do not allow fragments.
    unfragmented_watchers: usize,
    /// None of them lacks a revision below this one.
    position: i64,
    /// Watchers leave the scan once it reaches this revision, so that a high write rate cannot
    /// starve the next scan.
    end: i64,
}

impl SharedScan {
    /// The first revision that a watcher lacks, and that watcher.
    fn first(&self) -> Option<(i64, WatcherKey)> {
        let (min_revision, watcher) = *self.watchers.first()?;
        Some((min_revision.max(self.position), watcher))
    }
}

impl LagTier {
    fn current(&self) -> &SharedScan {
        &self.scans[usize::from(self.current_slot)]
    }

    fn current_mut(&mut self) -> &mut SharedScan {
        &mut self.scans[usize::from(self.current_slot)]
    }

    fn has_next(&self) -> bool {
        !self.scans[usize::from(1 - self.current_slot)].watchers.is_empty()
    }

    fn is_ready(&self) -> bool {
        !self.current().watchers.is_empty()
            || self.has_next() && (self.is_urgent || self.delay_until.is_none())
    }

    /// Begins the next scan unless one is in progress.
    fn start_next_scan(&mut self, end: i64) {
        if self.current().watchers.is_empty() {
            self.current_slot = 1 - self.current_slot;
            self.current_mut().end = end;
            self.unmatched_records = 0;
            self.is_urgent = false;
        }
    }

    /// Records a pass of the current scan.
    fn advance(&mut self, position: i64, unmatched_records: usize, now: Duration) {
        self.current_mut().position = position;
        self.unmatched_records += unmatched_records;
        let records = u32::try_from(self.unmatched_records).unwrap_or(u32::MAX);
        let delay = (DELAY_PER_RECORD * records).min(DELAY_MAX);
        self.delay_until =
            if self.unmatched_records >= DELAY_RECORDS_MIN { Some(now + delay) } else { None };
    }
}

impl LagTiers {
    pub(super) fn watchers(&self) -> usize {
        self.watchers
    }

    /// Whether there is such a tier, and it can make a pass now.
    pub(super) fn is_ready(&self, tier: usize) -> bool {
        self.tiers.get(tier).is_some_and(LagTier::is_ready)
    }

    pub(super) fn is_any_ready(&self) -> bool {
        self.watchers > 0 && self.tiers.iter().any(LagTier::is_ready)
    }

    /// When the earliest delay with waiting watchers ends.
    pub(super) fn next_delay_end(&self) -> Option<Duration> {
        self.tiers.iter().filter(|tier| tier.has_next()).filter_map(|tier| tier.delay_until).min()
    }

    pub(super) fn expire_delays(&mut self, now: Duration) {
        for tier in &mut self.tiers {
            tier.delay_until.take_if(|end| *end <= now);
        }
    }

    /// A watcher that lacks a revision below this one.
    pub(super) fn first_below(&self, revision: i64) -> Option<WatcherKey> {
        let mut firsts =
            self.tiers.iter().flat_map(|tier| &tier.scans).filter_map(SharedScan::first);
        firsts.find(|(first, _)| *first < revision).map(|(_, watcher)| watcher)
    }
}

impl Hub {
    /// Puts a watcher that is behind into a scan.
    pub(super) fn join_scan(&mut self, key: WatcherKey, is_new: bool) {
        let watcher = &mut self.watchers[key];
        let relative_lag =
            (self.revision - watcher.min_revision) / knobs::WATCH_RECENT_REVISIONS.get() as i64;
        let tier_index = relative_lag.checked_ilog(TIER_FACTOR).map_or(0, |log| log as usize + 1);
        let tier_index = tier_index.min(TIERS - 1);
        let tier = &mut self.tiers.tiers[tier_index];
        let can_join_current =
            (tier.current().position..tier.current().end).contains(&watcher.min_revision);
        let slot = if can_join_current { tier.current_slot } else { 1 - tier.current_slot };
        tier.is_urgent |= !can_join_current && !is_new;
        let scan = &mut tier.scans[usize::from(slot)];
        scan.watchers.insert((watcher.min_revision, key));
        scan.unfragmented_watchers += usize::from(!watcher.fragment);
        let position = scan.group.add(&watcher.keys, key);
        watcher.state = SyncState::Scanning(ScanKey { tier: tier_index as u8, slot }, position);
        self.tiers.watchers += 1;
    }

    /// Removes a watcher from its scan, in whose group it has this position.
    pub(super) fn leave_scan(&mut self, key: WatcherKey, scan_key: ScanKey, position: usize) {
        let watcher = &mut self.watchers[key];
        let scan =
            &mut self.tiers.tiers[usize::from(scan_key.tier)].scans[usize::from(scan_key.slot)];
        scan.watchers.remove(&(watcher.min_revision, key));
        scan.unfragmented_watchers -= usize::from(!watcher.fragment);
        watcher.min_revision = watcher.min_revision.max(scan.position);
        if let Some(moved) = scan.group.remove(&watcher.keys, position) {
            self.watchers[moved].state = SyncState::Scanning(scan_key, position);
        }
        if scan.watchers.is_empty() {
            *scan = SharedScan::default();
        }
        self.tiers.watchers -= 1;
    }

    /// Makes the next pass of a tier that is ready.
    pub(super) fn advance_scan(
        &mut self,
        tier: usize,
        now: Duration,
        compact_rev: i64,
        out: &mut Vec<Response>,
    ) -> Result<(), Error> {
        self.tiers.tiers[tier].start_next_scan(self.revision + 1);
        let scan = self.tiers.tiers[tier].current();
        let (first_revision, slowest_watcher) =
            scan.first().expect("a lane that is ready has watchers");
        let scan_result =
            SyncPass::new(self, compact_rev, &scan.group, scan.unfragmented_watchers == 0)
                .walk(first_revision);
        let Some(result) = self.check_scan_result(scan_result, slowest_watcher, out)? else {
            return Ok(());
        };
        let ScanResult { end, records, events, watcher_events, overflow_watchers } = result;
        self.tiers.tiers[tier].advance(end, records - events.len(), now);
        self.deliver(&events, watcher_events, end, out);
        for watcher in overflow_watchers {
            if self.watchers.get(watcher).is_some_and(|found| found.state != SyncState::Stalled) {
                self.detach(watcher);
                self.enqueue(watcher);
            }
        }
        let scan = self.tiers.tiers[tier].current();
        if scan.position >= scan.end {
            let finished_watchers: Vec<_> =
                scan.watchers.iter().take(knobs::WATCH_PASS_WATCHERS_MAX.get()).copied().collect();
            for (_, watcher) in finished_watchers {
                self.detach(watcher);
                self.sync_or_join_scan(watcher);
            }
        }
        Ok(())
    }
}

//! Syncs unsynced watchers from the store, one pass at a time.
//!
//! Most of them catch up in a [shared scan](super::shared_scan). Those that a scan cannot serve
//! wait in the *queue*: watchers whose stream was full, and those of a record with very many
//! watchers. The queue serves some of them at a time, and returns a watcher to a scan when a pass
//! finds no event for it.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use super::group::WatcherGroup;
use super::pass::{ScanResult, SyncPass, WatcherEvents};
use super::shared_scan::TIERS;
use super::watcher::{SyncState, WatcherKey};
use super::{Hub, Kind, Response};
use crate::{Error, Event};

/// The tiers, the recent end of the queue and the whole queue are the groups that are served
/// round-robin, one pass each.
const RECENT_GROUP: usize = TIERS;
const QUEUE_GROUP: usize = TIERS + 1;
const GROUPS: usize = TIERS + 2;

impl Hub {
    /// Syncs some of the unsynced watchers. Call it as long as [`Hub::has_work`] returns true, and
    /// after [`Hub::idle_time`]. Handle new commands and events between the calls.
    ///
    /// # Errors
    /// If the store is corrupted. A watcher that needs the corrupted records then receives
    /// [`Kind::Corrupted`], and the others continue.
    pub fn sync(&mut self, now: Duration, out: &mut Vec<Response>) -> Result<(), Error> {
        self.tick(now, out);
        if self.needs_users() {
            return Ok(());
        }
        let result = if self.has_work() { self.serve_next_group(now, out) } else { Ok(()) };
        self.respond_to_progress(out);
        result
    }

    /// Makes one pass, for the next tier or part of the queue that has watchers.
    fn serve_next_group(&mut self, now: Duration, out: &mut Vec<Response>) -> Result<(), Error> {
        let reader = self.reader.clone();
        let _guard = reader.shared.read_guard();
        let compact_rev = reader.compact_revision();
        self.resume_next_stream();
        self.cancel_all_compacted(compact_rev, out);
        let recent_start = (self.revision - knobs::WATCH_RECENT_REVISIONS.get() as i64, 0);
        for _ in 0..GROUPS {
            self.last_served_group = (self.last_served_group + 1) % GROUPS;
            match self.last_served_group {
                RECENT_GROUP
                    if self.unsynced_queue.last().is_some_and(|last| *last >= recent_start) =>
                {
                    return self
                        .serve_queue(Bound::Included(recent_start), compact_rev, out)
                        .map(drop);
                }
                QUEUE_GROUP if !self.unsynced_queue.is_empty() => {
                    return self.continue_round(compact_rev, out);
                }
                tier if self.tiers.is_ready(tier) => {
                    return self.advance_scan(tier, now, compact_rev, out);
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Cancels all watchers that wait for a compacted revision. There is no limit for one pass,
    /// because these watchers can never catch up.
    fn cancel_all_compacted(&mut self, compact_rev: i64, out: &mut Vec<Response>) {
        while let Some(watcher) = self.tiers.first_below(compact_rev) {
            self.detach(watcher);
            self.enqueue(watcher);
        }
        while let Some(&(min_revision, watcher)) = self.unsynced_queue.first()
            && min_revision < compact_rev
        {
            self.detach(watcher);
            if self.is_full(self.watchers[watcher].stream) {
                self.stall(watcher);
            } else {
                self.cancel_compacted(watcher, compact_rev, out);
            }
        }
    }

    /// A round goes through the queue from the lowest awaited revision to the one that the hub had
    /// when the round began. So every watcher is served, however many join.
    fn continue_round(&mut self, compact_rev: i64, out: &mut Vec<Response>) -> Result<(), Error> {
        let next = self
            .unsynced_queue
            .range((Bound::Excluded(self.queue_cursor), Bound::Unbounded))
            .next();
        if next.is_none_or(|(min_revision, _)| *min_revision > self.round_end_rev) {
            self.queue_cursor = (0, 0);
            self.round_end_rev = self.revision;
        }
        let last = self.serve_queue(Bound::Excluded(self.queue_cursor), compact_rev, out)?;
        self.queue_cursor = last.unwrap_or(self.queue_cursor);
        Ok(())
    }

    /// Makes a pass for the next watchers of the queue. Returns the former position of the last one
    /// that has advanced.
    fn serve_queue(
        &mut self,
        after: Bound<(i64, WatcherKey)>,
        compact_rev: i64,
        out: &mut Vec<Response>,
    ) -> Result<Option<(i64, WatcherKey)>, Error> {
        let next = self
            .unsynced_queue
            .range((after, Bound::Unbounded))
            .take(knobs::WATCH_PASS_WATCHERS_MAX.get())
            .copied();
        let (blocked_watchers, mut selected_watchers): (Vec<_>, Vec<_>) =
            next.partition(|(_, watcher)| self.is_full(self.watchers[*watcher].stream));
        for (_, watcher) in blocked_watchers {
            self.detach(watcher);
            self.stall(watcher);
        }
        let Some(&(first_revision, slowest_watcher)) = selected_watchers.first() else {
            return Ok(None);
        };
        let mut group = WatcherGroup::default();
        for (_, watcher) in &selected_watchers {
            group.add(&self.watchers[*watcher].keys, *watcher);
        }
        let fragment =
            selected_watchers.iter().all(|(_, watcher)| self.watchers[*watcher].fragment);
        let scan_result = SyncPass::new(self, compact_rev, &group, fragment).walk(first_revision);
        let Some(ScanResult { end, events, watcher_events, .. }) =
            self.check_scan_result(scan_result, slowest_watcher, out)?
        else {
            return Ok(None);
        };
        let served_watchers = self.deliver(&events, watcher_events, end, out);
        selected_watchers.retain(|(min_revision, _)| *min_revision < end);
        selected_watchers.retain(|(_, key)| {
            self.watchers.get(*key).is_some_and(|watcher| watcher.state == SyncState::Queued)
        });
        for entry in &selected_watchers {
            let (_, watcher) = *entry;
            self.detach(watcher);
            self.watchers[watcher].min_revision = end;
            if end <= self.revision && served_watchers.binary_search(entry).is_ok() {
                self.enqueue(watcher);
            } else {
                self.sync_or_join_scan(watcher);
            }
        }
        Ok(selected_watchers.last().copied())
    }

    /// The result of a pass, if it is usable. If the pass hit corruption, the `slowest_watcher`
    /// is cancelled.
    pub(super) fn check_scan_result(
        &mut self,
        scan_result: Result<ScanResult, Error>,
        slowest_watcher: WatcherKey,
        out: &mut Vec<Response>,
    ) -> Result<Option<ScanResult>, Error> {
        let result = scan_result.inspect_err(|error| {
            self.reader.record_error(error);
            self.cancel_watcher(slowest_watcher, Kind::Corrupted, out);
        })?;
        #[cfg(test)]
        {
            self.steps.records += result.records;
        }
        // The events of a retired store may lack their previous values. The watchers catch up from
        // the next store.
        Ok(if self.reader.is_retired() { None } else { Some(result) })
    }

    /// Sends the events of a pass that has read all revisions below `end`, and stalls the watchers
    /// whose streams are full. Those with a forbidden event are removed. Returns the others with
    /// their `min_revision`, in ascending order. The caller must advance them to `end`.
    pub(super) fn deliver(
        &mut self,
        events: &[Event],
        mut watcher_events: Vec<WatcherEvents>,
        end: i64,
        out: &mut Vec<Response>,
    ) -> Vec<(i64, WatcherKey)> {
        watcher_events
            .sort_by_key(|entry| (self.watchers[entry.watcher].min_revision, entry.watcher));
        let mut slices: BTreeMap<Vec<usize>, Arc<Vec<Event>>> = BTreeMap::new();
        let mut served_watchers = Vec::new();
        for WatcherEvents { watcher, first_revision, event_indexes } in watcher_events {
            if self.is_full(self.watchers[watcher].stream) {
                self.detach(watcher);
                self.watchers[watcher].min_revision = first_revision;
                self.stall(watcher);
                continue;
            }
            let slice = slices.entry(event_indexes).or_insert_with_key(|event_indexes| {
                Arc::new(event_indexes.iter().map(|index| events[*index].clone()).collect())
            });
            // DIFF(etcd): etcd reports its current revision even if more events follow. Clients
            // that resume after the header's revision would lose those.
            if self.respond_events(watcher, end - 1, Arc::clone(slice), out) {
                served_watchers.push((self.watchers[watcher].min_revision, watcher));
            }
        }
        served_watchers
    }
}

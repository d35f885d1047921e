//! How watchers move between the states *synced*, *behind* and *stalled*.

use std::ops::Bound;

use known_bugs::known_bug;

use super::watcher::{StreamKey, SyncState, WatcherKey};
use super::{Hub, Kind, Response};
use crate::Reader;

impl Hub {
    /// Handles a gap up to the store's current revision, or up to a deletion in progress, whose
    /// events are still to come.
    pub fn skip_to_store(&mut self) {
        self.handle_gap(self.reader.written_revision());
    }

    /// Handles a gap: events up to `revision` may be missing because the queue from apply was full
    /// or a snapshot was installed. The watchers catch up from the store.
    pub fn handle_gap(&mut self, revision: i64) {
        if revision <= self.revision {
            return;
        }
        // A synced watcher is up to date with `old_revision`, even if it received no events, so a
        // compaction at or below that revision must not cancel it.
        let old_revision = std::mem::replace(&mut self.revision, revision);
        let unsynced: Vec<WatcherKey> = self
            .watchers
            .iter()
            .filter(|(_, watcher)| watcher.is_synced() && watcher.min_revision <= revision)
            .map(|(key, _)| key)
            .collect();
        for key in unsynced {
            self.detach(key);
            let watcher = &mut self.watchers[key];
            watcher.min_revision = watcher.min_revision.max(old_revision + 1);
            if known_bug!("watcher-rewinds-after-snapshot") {
                watcher.min_revision = watcher.start_revision.max(1);
            }
            self.sync_or_join_scan(key);
        }
    }

    /// Handles the replacement of the store by a snapshot: from now on reads go to `reader`, and
    /// the watchers catch up from it.
    pub fn handle_restore(&mut self, reader: Reader) {
        self.reader = reader;
        if known_bug!("watcher-misses-snapshot-events") {
            self.revision = self.revision.max(self.reader.current_revision());
            return;
        }
        self.skip_to_store();
    }

    /// Whether there are watchers that are behind and could catch up now.
    #[must_use]
    pub fn has_work(&self) -> bool {
        let is_due = !self.unsynced_queue.is_empty()
            || !self.resuming_streams.is_empty()
            || self.tiers.is_any_ready();
        is_due && !self.reader.is_retired() && !self.needs_users()
    }

    pub(super) fn join_synced(&mut self, key: WatcherKey) {
        let watcher = &mut self.watchers[key];
        assert!(watcher.min_revision > self.revision, "a synced watcher is not behind");
        watcher.state = SyncState::Synced(self.synced.add(&watcher.keys, key));
        let stream = watcher.stream;
        self.streams[stream].synced += 1;
        self.retry_progress(stream);
    }

    /// Removes a watcher from the collection for its current state. The caller must give it a new
    /// state, or remove it.
    pub(super) fn detach(&mut self, key: WatcherKey) {
        #[cfg(test)]
        self.steps.count_watcher();
        let watcher = &self.watchers[key];
        let entry = (watcher.min_revision, key);
        match watcher.state {
            SyncState::Synced(position) => {
                self.streams[watcher.stream].synced -= 1;
                if let Some(moved) = self.synced.remove(&watcher.keys, position) {
                    self.watchers[moved].state = SyncState::Synced(position);
                }
            }
            SyncState::Scanning(scan, position) => self.leave_scan(key, scan, position),
            SyncState::Queued => drop(self.unsynced_queue.remove(&entry)),
            SyncState::Stalled => {
                self.streams[watcher.stream].stalled_watchers.remove(&entry);
                self.stalled_watchers -= 1;
            }
            SyncState::Compacted => self.streams[watcher.stream].compacted_count -= 1,
        }
    }

    /// Puts a watcher that is not new into a scan, or among the synced ones if it lacks nothing.
    pub(super) fn sync_or_join_scan(&mut self, key: WatcherKey) {
        if self.watchers[key].min_revision > self.revision {
            self.join_synced(key);
        } else {
            self.join_scan(key, false);
        }
    }

    /// Puts a watcher that is behind into the queue.
    pub(super) fn enqueue(&mut self, key: WatcherKey) {
        let watcher = &mut self.watchers[key];
        watcher.state = SyncState::Queued;
        self.unsynced_queue.insert((watcher.min_revision, key));
    }

    /// Stalls a watcher whose stream is full, until the stream has drained.
    pub(super) fn stall(&mut self, key: WatcherKey) {
        let watcher = &mut self.watchers[key];
        watcher.state = SyncState::Stalled;
        self.streams[watcher.stream].stalled_watchers.insert((watcher.min_revision, key));
        self.resuming_streams.remove(&watcher.stream);
        self.stalled_watchers += 1;
    }

    /// Lets more stalled watchers of one stream resume. The streams that have drained are served
    /// round-robin.
    pub(super) fn resume_next_stream(&mut self) {
        let next = self.resuming_streams.range(self.last_resumed_stream + 1..).next();
        if let Some(&stream) = next.or(self.resuming_streams.first()) {
            self.last_resumed_stream = stream;
            self.resume(stream);
        }
    }

    /// Moves some stalled watchers of a stream into the queue, beginning after those that were
    /// moved last.
    pub(super) fn resume(&mut self, key: StreamKey) {
        let stream = &mut self.streams[key];
        let later = stream
            .stalled_watchers
            .range((Bound::Excluded(stream.last_resumed_watcher), Bound::Unbounded));
        let earlier = stream.stalled_watchers.range(..=stream.last_resumed_watcher);
        let entries: Vec<_> =
            later.chain(earlier).take(knobs::WATCH_RESUMED_WATCHERS_MAX.get()).copied().collect();
        if entries.len() == stream.stalled_watchers.len() {
            self.resuming_streams.remove(&key);
        }
        for entry @ (_, watcher) in entries {
            self.streams[key].last_resumed_watcher = entry;
            self.detach(watcher);
            self.enqueue(watcher);
        }
    }

    /// Cancels a watcher that waits for a compacted revision.
    pub(super) fn cancel_compacted(
        &mut self,
        key: WatcherKey,
        compact_revision: i64,
        out: &mut Vec<Response>,
    ) {
        let watcher = &mut self.watchers[key];
        watcher.state = SyncState::Compacted;
        let stream = watcher.stream;
        let watch_id = watcher.watch_id;
        self.streams[stream].compacted_count += 1;
        self.stop_notifications(key);
        self.retry_progress(stream);
        self.respond(stream, watch_id, 0, Kind::Compacted { compact_revision }, out);
    }
}

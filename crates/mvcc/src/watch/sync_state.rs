//! How watchers move between the states *synced*, *behind* and *stalled*.

use known_bugs::known_bug;

use super::watcher::{ProgressNotice, SyncState, WatcherKey};
use super::{Hub, Kind, Response};
use crate::Reader;

impl Hub {
    /// Handles a gap up to the store's current revision.
    pub fn skip_to_store(&mut self) {
        self.handle_gap(self.reader.current_revision());
    }

    /// Handles a gap: events up to `revision` may be missing because the queue from apply was full or a snapshot was
    /// installed. The watchers catch up from the store.
    pub fn handle_gap(&mut self, revision: i64) {
        if revision <= self.revision {
            return;
        }
        // A synced watcher is up to date with `old_revision`, even if it received no events, so a compaction at or below that
        // revision must not cancel it.
        let old_revision = std::mem::replace(&mut self.revision, revision);
        let late: Vec<WatcherKey> = self
            .watchers
            .iter()
            .filter(|(_, watcher)| watcher.is_synced() && watcher.min_revision <= revision)
            .map(|(key, _)| key)
            .collect();
        for key in late {
            self.leave_synced(key);
            let watcher = &mut self.watchers[key];
            watcher.min_revision = match known_bug!("15271") {
                true => watcher.start_revision.max(1),
                false => watcher.min_revision.max(old_revision + 1),
            };
            self.fall_behind(key);
        }
    }

    /// Handles the replacement of the store by a snapshot: from now on reads go to `reader`, and the watchers catch up from
    /// it.
    pub fn handle_restore(&mut self, reader: Reader) {
        self.reader = reader;
        if known_bug!("9281") {
            self.revision = self.revision.max(self.reader.current_revision());
            return;
        }
        self.handle_gap(self.reader.current_revision());
    }

    /// Whether there are watchers that are behind and could catch up now.
    #[must_use]
    pub fn has_work(&self) -> bool {
        !self.behind.is_empty() && !self.reader.is_retired() && !self.needs_users()
    }

    pub(super) fn join_synced(&mut self, key: WatcherKey) {
        let watcher = &mut self.watchers[key];
        assert!(watcher.min_revision > self.revision, "a synced watcher is not behind");
        watcher.state = SyncState::Synced(self.synced.add(&watcher.keys, key));
    }

    /// Removes a watcher from the group. The caller must set its new state.
    pub(super) fn leave_synced(&mut self, key: WatcherKey) {
        let watcher = &self.watchers[key];
        let SyncState::Synced(position) = watcher.state else {
            unreachable!("the watcher is synced");
        };
        if let Some(moved) = self.synced.remove(&watcher.keys, position) {
            self.watchers[moved].state = SyncState::Synced(position);
        }
    }

    /// Puts a watcher among those that are to catch up from the store.
    pub(super) fn fall_behind(&mut self, key: WatcherKey) {
        let watcher = &mut self.watchers[key];
        watcher.state = SyncState::Behind;
        self.behind.insert((watcher.min_revision, key));
    }

    /// Stalls a watcher that is behind until its stream has room.
    pub(super) fn stall(&mut self, key: WatcherKey) {
        let watcher = &mut self.watchers[key];
        self.behind.remove(&(watcher.min_revision, key));
        watcher.state = SyncState::Stalled;
        self.streams[watcher.stream].stalled.insert(key);
        self.stalled += 1;
    }

    /// Cancels a watcher that waits for a compacted revision.
    pub(super) fn cancel_compacted(
        &mut self,
        key: WatcherKey,
        compact_revision: i64,
        out: &mut Vec<Response>,
    ) {
        let watcher = &mut self.watchers[key];
        self.behind.remove(&(watcher.min_revision, key));
        watcher.state = SyncState::Compacted;
        watcher.progress_notice = ProgressNotice::Never;
        let (stream, watch_id) = (watcher.stream, watcher.watch_id);
        self.respond(stream, watch_id, 0, Kind::Compacted { compact_revision }, out);
    }
}

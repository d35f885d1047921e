//! Sends new events to the synced watchers, and counts what their streams have not acknowledged.

use std::collections::BTreeMap;
use std::sync::Arc;

use known_bugs::known_bug;

use super::watcher::{StreamKey, WatcherKey};
use super::{Hub, Kind, Response};
use crate::{Event, EventBatch};

impl Hub {
    /// Handles the changes of the next revision. If revisions are missing before it, the watchers
    /// catch up from the store. A revision that is not newer than the hub's is ignored.
    pub fn notify(&mut self, batch: &EventBatch, out: &mut Vec<Response>) {
        if batch.revision <= self.revision {
            return;
        }
        if batch.revision > self.revision + 1 {
            self.handle_gap(batch.revision);
            return;
        }
        self.revision = batch.revision;
        if let [event] = &batch.events[..] {
            let mut matched_watchers = std::mem::take(&mut self.matched_watchers);
            self.synced.find(event.key(), &mut matched_watchers);
            for watcher in matched_watchers.drain(..) {
                self.send_new(watcher, batch, &batch.events, out);
            }
            self.matched_watchers = matched_watchers;
        } else {
            self.notify_many(batch, out);
        }
        self.respond_to_progress(out);
    }

    /// Delivers a batch of several events. Each watcher gets its events in one response.
    fn notify_many(&mut self, batch: &EventBatch, out: &mut Vec<Response>) {
        let mut matched_watchers = std::mem::take(&mut self.matched_watchers);
        let mut watcher_event_pairs = std::mem::take(&mut self.watcher_event_pairs);
        for (index, event) in batch.events.iter().enumerate() {
            self.synced.find(event.key(), &mut matched_watchers);
            watcher_event_pairs.extend(matched_watchers.drain(..).map(|watcher| (watcher, index)));
        }
        watcher_event_pairs.sort_unstable();
        // Watchers of the same keys get the same events, so they share one slice.
        let mut slices: BTreeMap<Vec<usize>, Arc<Vec<Event>>> = BTreeMap::new();
        for watcher_hits in watcher_event_pairs.chunk_by(|(a, _), (b, _)| a == b) {
            let (watcher, _) = watcher_hits[0];
            if watcher_hits.len() == batch.events.len() {
                self.send_new(watcher, batch, &batch.events, out);
                continue;
            }
            let event_indexes: Vec<usize> = watcher_hits.iter().map(|(_, index)| *index).collect();
            let events = slices.entry(event_indexes).or_insert_with_key(|event_indexes| {
                Arc::new(event_indexes.iter().map(|index| batch.events[*index].clone()).collect())
            });
            self.send_new(watcher, batch, &Arc::clone(events), out);
        }
        watcher_event_pairs.clear();
        self.watcher_event_pairs = watcher_event_pairs;
        self.matched_watchers = matched_watchers;
    }

    /// Sends a synced watcher its events of `batch`, unless it starts at a later revision or
    /// filters them out. If they cannot be sent now, the watcher falls behind.
    fn send_new(
        &mut self,
        key: WatcherKey,
        batch: &EventBatch,
        events: &Arc<Vec<Event>>,
        out: &mut Vec<Response>,
    ) {
        let watcher = &mut self.watchers[key];
        let mut starts_later = batch.revision < watcher.min_revision;
        if known_bug!("future-watcher-gets-old-events") {
            starts_later = false;
        }
        if starts_later {
            return;
        }
        let filtered_count = events.iter().filter(|event| watcher.filters_out(event.kind)).count();
        if filtered_count < events.len() {
            let is_full = self.streams[watcher.stream].is_full(&self.options, &self.pool);
            if is_full || (watcher.prev_kv && !batch.with_prev) {
                watcher.min_revision = batch.revision;
                if known_bug!("slow-watcher-skips-event") {
                    watcher.min_revision += 1;
                }
                self.detach(key);
                self.enqueue(key);
                return;
            }
            let events = if filtered_count == 0 {
                Arc::clone(events)
            } else {
                Arc::new(
                    events
                        .iter()
                        .filter(|event| !watcher.filters_out(event.kind))
                        .cloned()
                        .collect(),
                )
            };
            if !self.respond_events(key, batch.revision, events, out) {
                return;
            }
        }
        self.watchers[key].min_revision = batch.revision + 1;
    }

    /// Sends a watcher its events up to `revision`. Returns false if the watcher was removed,
    /// because its user may not read one of them.
    #[inline]
    pub(super) fn respond_events(
        &mut self,
        key: WatcherKey,
        revision: i64,
        events: Arc<Vec<Event>>,
        out: &mut Vec<Response>,
    ) -> bool {
        if self.watchers[key].is_restricted {
            return self.respond_permitted_events(key, revision, events, out);
        }
        self.send_events(key, revision, events, out);
        true
    }

    #[inline]
    pub(super) fn send_events(
        &mut self,
        key: WatcherKey,
        revision: i64,
        events: Arc<Vec<Event>>,
        out: &mut Vec<Response>,
    ) {
        let watcher = &mut self.watchers[key];
        watcher.has_had_events = true;
        let prev_kv = watcher.prev_kv;
        let fragment = watcher.fragment;
        let stream = watcher.stream;
        let watch_id = watcher.watch_id;
        let kind = Kind::Events { events, prev_kv, fragment };
        self.respond(stream, watch_id, revision, kind, out);
    }

    pub(super) fn respond(
        &mut self,
        stream: StreamKey,
        watch_id: i64,
        revision: i64,
        kind: Kind,
        out: &mut Vec<Response>,
    ) {
        let stream = &mut self.streams[stream];
        let mut response =
            Response { stream: stream.id, watch_id, revision, kind, is_ack_urgent: false };
        self.pending_events += stream.record_response(&response, &self.options, &mut self.pool);
        response.is_ack_urgent = !stream.has_window(&self.options, &self.pool);
        out.push(response);
    }

    /// Whether a stream gets no more events.
    pub(super) fn is_full(&self, stream: StreamKey) -> bool {
        self.streams[stream].is_full(&self.options, &self.pool)
    }
}

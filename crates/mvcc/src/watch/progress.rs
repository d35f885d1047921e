//! Progress responses, which tell a client up to which revision it has received everything. It gets
//! them on request, and at regular intervals for watchers that were created with `progress_notify`.

use std::collections::BTreeSet;
use std::hash::BuildHasher;
use std::time::Duration;

use known_bugs::known_bug;
use rustc_hash::FxBuildHasher;

use super::watcher::{StreamKey, SyncState, Watcher, WatcherKey};
use super::{Hub, Kind, NO_WATCHER, Options, Response, StreamId};

/// The minimum interval of progress notifications; more frequent ones would be too much load.
const INTERVAL_MIN: Duration = Duration::from_millis(100);

/// How long the hub waits for input if nothing is due.
const WAIT_MAX: Duration = Duration::from_secs(3600);
/// Progress notifications that are due within this time share one wake-up.
const WAIT_MIN: Duration = Duration::from_millis(5);

/// The streams that wait for progress responses.
#[derive(Debug, Default)]
pub(super) struct Progress {
    /// Streams with pending progress requests. Each event looks at all of them, so a stream with an
    /// unsynced watcher is excluded until [`Hub::retry_progress`].
    requesting_streams: BTreeSet<StreamKey>,
    /// When the next progress notifications are due, for each stream whose watchers get some.
    deadlines: BTreeSet<(Duration, StreamKey)>,
    /// Streams that were created since the last tick, or have got their first watcher with progress
    /// notifications.
    unscheduled_streams: BTreeSet<StreamKey>,
    streams_added: u64,
}

impl Progress {
    /// The interval for the next new stream. It is up to 10 % longer than the option says, so that
    /// not all streams get their notifications at once.
    pub(super) fn next_interval(&self, options: &Options) -> Duration {
        let interval = options.progress_notify_interval.max(INTERVAL_MIN);
        let jitter_max_nanos = u64::try_from((interval / 10).as_nanos()).unwrap_or(u64::MAX).max(1);
        let jitter = FxBuildHasher.hash_one((options.seed, self.streams_added)) % jitter_max_nanos;
        interval.saturating_add(Duration::from_nanos(jitter))
    }

    pub(super) fn add_stream(&mut self, stream: StreamKey) {
        self.unscheduled_streams.insert(stream);
        self.streams_added += 1;
    }

    /// Removes a stream that has no watchers left.
    pub(super) fn remove_stream(&mut self, stream: StreamKey) {
        self.requesting_streams.remove(&stream);
        self.unscheduled_streams.remove(&stream);
    }
}

impl Hub {
    /// Sends the progress notifications that are due. [`Hub::sync`] does this, too.
    pub fn tick(&mut self, now: Duration, out: &mut Vec<Response>) {
        self.tiers.expire_delays(now);
        while let Some(stream) = self.progress.unscheduled_streams.pop_first() {
            self.set_deadline(stream, self.streams[stream].next_deadline(now));
        }
        while let Some(&(deadline, stream)) = self.progress.deadlines.first()
            && deadline <= now
        {
            self.progress.deadlines.pop_first();
            let interval = self.streams[stream].progress_interval;
            let next = deadline + interval;
            self.set_deadline(stream, if next > now { next } else { now + interval });
            self.send_notifications(stream, out);
        }
    }

    fn set_deadline(&mut self, stream: StreamKey, deadline: Duration) {
        self.streams[stream].progress_deadline = Some(deadline);
        if !self.streams[stream].progress_watchers.is_empty() {
            self.progress.deadlines.insert((deadline, stream));
        }
    }

    /// Lets a new watcher get progress notifications.
    pub(super) fn start_notifications(&mut self, key: WatcherKey) {
        let Watcher { stream, watch_id, .. } = self.watchers[key];
        let progress_watchers = &mut self.streams[stream].progress_watchers;
        if progress_watchers.is_empty() {
            self.progress.unscheduled_streams.insert(stream);
        }
        progress_watchers.insert(watch_id, key);
    }

    /// Ends the progress notifications of a watcher, if it gets any.
    pub(super) fn stop_notifications(&mut self, key: WatcherKey) {
        let watcher = &self.watchers[key];
        let stream = &mut self.streams[watcher.stream];
        stream.progress_watchers.remove(&watcher.watch_id);
        if let Some(deadline) = stream.progress_deadline
            && stream.progress_watchers.is_empty()
        {
            self.progress.deadlines.remove(&(deadline, watcher.stream));
        }
    }

    /// How long the caller may wait for input before it calls [`Hub::sync`]. It is an hour if
    /// nothing is due, so a change of users must wake the caller as other input does.
    #[must_use]
    pub fn idle_time(&self, now: Duration) -> Duration {
        if self.has_work() {
            return Duration::ZERO;
        }
        // Users and roles may have changed since the caller checked, and no watcher catches up
        // until the hub has the update.
        if !self.progress.unscheduled_streams.is_empty() || self.needs_users() {
            return WAIT_MIN;
        }
        let next_notification = self.progress.deadlines.first().map(|(due, _)| *due);
        let next = next_notification.into_iter().chain(self.tiers.next_delay_end()).min();
        next.map_or(WAIT_MAX, |due| due.saturating_sub(now).clamp(WAIT_MIN, WAIT_MAX))
    }

    /// Sends the notifications of a stream that are due at a tick.
    fn send_notifications(&mut self, stream: StreamKey, out: &mut Vec<Response>) {
        let watchers: Vec<WatcherKey> =
            self.streams[stream].progress_watchers.values().copied().collect();
        for watcher in watchers {
            let watcher = &mut self.watchers[watcher];
            if std::mem::take(&mut watcher.has_had_events) {
                continue;
            }
            let watch_id = watcher.watch_id;
            let starts_later = watcher.start_revision > self.revision;
            if !starts_later && watcher.is_up_to_date(self.revision) && !self.is_full(stream) {
                self.respond(stream, watch_id, self.revision, Kind::Progress, out);
            }
        }
    }

    pub(super) fn request_progress(&mut self, stream: StreamId, out: &mut Vec<Response>) {
        let Some(stream) = self.stream_keys.get(&stream).copied() else {
            return;
        };
        let current_rev = self.reader.current_revision();
        let state = &mut self.streams[stream];
        // DIFF(etcd): etcd drops a request while a watcher of the stream is behind, and the client
        // waits until it retries. Here, such requests share one response, which follows when all
        // watchers have caught up.
        if state.is_synced() || state.progress_requests == 0 {
            state.progress_requests = state.progress_requests.saturating_add(1);
        }
        // If the hub's revision is older than the store's, the response waits until the hub has
        // caught up, too.
        state.progress_revision = state.progress_revision.max(current_rev);
        self.progress.requesting_streams.insert(stream);
        self.respond_to_progress(out);
    }

    /// Resumes a stream's progress requests if none of its watchers is behind any more. Call it
    /// whenever a watcher becomes synced or ends. Waiting for the next event instead would not do,
    /// since a watcher can catch up without any.
    pub(super) fn retry_progress(&mut self, key: StreamKey) {
        let stream = &self.streams[key];
        if stream.progress_requests > 0 && stream.is_synced() {
            self.progress.requesting_streams.insert(key);
        }
    }

    /// The watchers of a stream, except those that a compaction has canceled.
    // DIFF(etcd): in etcd, a watcher that was canceled by a compaction keeps its stream from
    // getting progress responses.
    fn active_watchers(&self, stream: StreamKey) -> impl Iterator<Item = &Watcher> {
        let watchers = self.streams[stream].watchers.values();
        let watchers = watchers.map(|watcher| &self.watchers[*watcher]);
        #[cfg(test)]
        let watchers = watchers.inspect(|_| self.steps.count_watcher());
        watchers.filter(|watcher| watcher.state != SyncState::Compacted)
    }

    /// Responds to the progress requests of all streams that are up to date.
    pub(super) fn respond_to_progress(&mut self, out: &mut Vec<Response>) {
        if self.progress.requesting_streams.is_empty() {
            return;
        }
        for stream in std::mem::take(&mut self.progress.requesting_streams) {
            #[cfg(test)]
            {
                self.steps.streams += 1;
            }
            if self.respond_to_stream_progress(stream, out) {
                self.streams[stream].progress_requests = 0;
            } else {
                self.retry_progress(stream);
            }
        }
    }

    /// Responds to the progress requests of a stream. Returns false if some have to wait. Requests
    /// are dropped if the stream has no watchers or if one of them starts at a later revision.
    fn respond_to_stream_progress(&mut self, stream: StreamKey, out: &mut Vec<Response>) -> bool {
        let state = &self.streams[stream];
        // The minimum revision of the response.
        let revision = state.progress_revision.max(self.revision);
        // The watchers are inspected only if one was created with a revision that is still to come.
        let starts_later = state.start_revision_max > revision
            && self.active_watchers(stream).any(|watcher| watcher.start_revision > revision);
        if state.compacted_count == state.watchers.len() || starts_later {
            return true;
        }
        let mut is_up_to_date = state.is_synced()
            && (state.min_revision_max <= self.revision + 1
                || self
                    .active_watchers(stream)
                    .all(|watcher| watcher.is_up_to_date(self.revision)));
        if known_bug!("progress-ahead-of-events") {
            is_up_to_date = true;
        }
        if !is_up_to_date || self.revision < revision {
            return false;
        }
        while self.streams[stream].progress_requests > 0 {
            if self.is_full(stream) {
                return false;
            }
            self.streams[stream].progress_requests -= 1;
            self.respond(stream, NO_WATCHER, self.revision, Kind::Progress, out);
        }
        true
    }
}

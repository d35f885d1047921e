//! The state of one stream: its watchers, and the responses that the client has not read yet.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use super::pool::{MemoryPool, Reservations};
use super::watcher::{Watcher, WatcherKey};
use super::{Kind, Options, Response, StreamId};

#[derive(Debug)]
pub(super) struct Stream {
    pub(super) id: StreamId,
    /// The watchers by their `watch_id`.
    pub(super) watchers: BTreeMap<i64, WatcherKey>,
    /// Those of them that get progress notifications.
    pub(super) progress_watchers: BTreeMap<i64, WatcherKey>,
    /// How many of them are synced, and how many a compaction has canceled.
    pub(super) synced: usize,
    pub(super) compacted_count: usize,
    /// The highest `start_revision` and `min_revision` with which a watcher was created.
    pub(super) start_revision_max: i64,
    pub(super) min_revision_max: i64,
    next_watch_id: i64,
    unacknowledged: Unacknowledged,
    /// The stalled watchers, ordered by the first revision that they lack.
    pub(super) stalled_watchers: BTreeSet<(i64, WatcherKey)>,
    /// The position in `stalled_watchers` of the last watcher that has resumed.
    pub(super) last_resumed_watcher: (i64, WatcherKey),
    /// The number of pending progress requests.
    pub(super) progress_requests: u32,
    /// The lowest revision that satisfies the pending progress requests.
    pub(super) progress_revision: i64,
    /// The interval of progress notifications, and when the next ones are due. That time may be
    /// past while no watcher gets them.
    pub(super) progress_interval: Duration,
    pub(super) progress_deadline: Option<Duration>,
}

/// The responses to a stream that the RPC layer has not acknowledged.
#[derive(Debug, Default)]
struct Unacknowledged {
    /// Oldest first.
    sizes: VecDeque<ResponseSize>,
    /// Invariant: the sum of the sizes in bytes.
    bytes: usize,
    /// The number of the oldest one; responses are numbered from 0.
    first_sequence: u64,
    reservations: Reservations,
}

/// The number of events in a response, and their size.
#[derive(Debug)]
struct ResponseSize {
    events: usize,
    bytes: usize,
}

impl Stream {
    pub(super) fn new(id: StreamId, progress_interval: Duration) -> Self {
        Self {
            id,
            watchers: BTreeMap::new(),
            progress_watchers: BTreeMap::new(),
            synced: 0,
            compacted_count: 0,
            start_revision_max: 0,
            min_revision_max: 0,
            next_watch_id: 0,
            unacknowledged: Unacknowledged::default(),
            stalled_watchers: BTreeSet::new(),
            last_resumed_watcher: (0, 0),
            progress_requests: 0,
            progress_revision: 0,
            progress_interval,
            progress_deadline: None,
        }
    }

    pub(super) fn add_watcher(&mut self, key: WatcherKey, watcher: &Watcher) {
        self.watchers.insert(watcher.watch_id, key);
        self.start_revision_max = self.start_revision_max.max(watcher.start_revision);
        self.min_revision_max = self.min_revision_max.max(watcher.min_revision);
    }

    /// Whether all watchers are synced, except those that a compaction has canceled.
    pub(super) fn is_synced(&self) -> bool {
        self.synced + self.compacted_count == self.watchers.len()
    }

    /// Chooses an ID for a new watcher.
    pub(super) fn allocate_watch_id(&mut self) -> i64 {
        while self.watchers.contains_key(&self.next_watch_id) {
            self.next_watch_id = self.next_watch_id.wrapping_add(1);
        }
        let watch_id = self.next_watch_id;
        self.next_watch_id = watch_id.wrapping_add(1);
        watch_id
    }

    /// The first time after `now` at which progress notifications are due. The intervals count from
    /// the stream's beginning.
    pub(super) fn next_deadline(&self, now: Duration) -> Duration {
        let last = self.progress_deadline.unwrap_or(now);
        let Some(overdue) = now.checked_sub(last) else { return last };
        let elapsed = overdue.as_nanos() % self.progress_interval.as_nanos();
        let elapsed = Duration::from_nanos(u64::try_from(elapsed).unwrap_or(u64::MAX));
        now + (self.progress_interval - elapsed)
    }

    fn responses_max(&self, options: &Options) -> usize {
        options.outstanding_max.max(options.outstanding_per_watcher * self.watchers.len())
    }

    /// Whether the stream gets events without borrowing.
    pub(super) fn has_window(&self, options: &Options, pool: &MemoryPool) -> bool {
        self.unacknowledged.sizes.len() < self.responses_max(options)
            && self.unacknowledged.bytes < pool.window_bytes(options)
    }

    /// Whether the stream gets no more events.
    pub(super) fn is_full(&self, options: &Options, pool: &MemoryPool) -> bool {
        !self.has_window(options, pool)
            && !pool.has_capacity(&self.unacknowledged.reservations, self.watchers.len(), 1)
    }

    /// Whether enough was acknowledged for stalled watchers to resume: half of the stream's window,
    /// or of what it may borrow.
    pub(super) fn is_drained(&self, options: &Options, pool: &MemoryPool) -> bool {
        self.unacknowledged.sizes.len() <= self.responses_max(options) / 2
            && self.unacknowledged.bytes <= pool.window_bytes(options) / 2
            || pool.has_capacity(&self.unacknowledged.reservations, self.watchers.len(), 2)
    }

    /// Counts a new response. Returns the number of its events.
    pub(super) fn record_response(
        &mut self,
        response: &Response,
        options: &Options,
        pool: &mut MemoryPool,
    ) -> usize {
        let events =
            if let Kind::Events { events, .. } = &response.kind { events.len() } else { 0 };
        // Other responses are sent even to a full stream, so they could exhaust the shared memory
        // pool.
        let uses_pool = matches!(response.kind, Kind::Events { .. } | Kind::Progress)
            && !self.has_window(options, pool);
        let Unacknowledged { sizes, bytes, first_sequence, reservations } =
            &mut self.unacknowledged;
        if uses_pool {
            pool.reserve(reservations, *first_sequence + sizes.len() as u64, response);
        }
        let size = response.bytes();
        sizes.push_back(ResponseSize { events, bytes: size });
        *bytes += size;
        pool.unacknowledged_bytes += size;
        events
    }

    /// Removes the oldest `responses` responses. Returns the number of their events.
    pub(super) fn acknowledge(&mut self, responses: u32, pool: &mut MemoryPool) -> usize {
        let Unacknowledged { sizes, bytes, first_sequence, reservations } =
            &mut self.unacknowledged;
        let count = sizes.len().min(responses as usize);
        let mut event_count = 0;
        for ResponseSize { events, bytes: size } in sizes.drain(..count) {
            event_count += events;
            *bytes -= size;
            pool.unacknowledged_bytes -= size;
        }
        super::shrink(sizes);
        *first_sequence += count as u64;
        pool.release(reservations, *first_sequence);
        event_count
    }
}

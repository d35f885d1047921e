//! The state of one stream: its watchers, and the responses that the client has not read yet.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use super::reserve::{Loans, Reserve};
use super::watcher::{Watcher, WatcherKey};
use super::{Kind, Options, Response, StreamId};

/// The key of a stream in [`Hub::streams`](super::Hub). It is used again after the stream was
/// closed.
pub(super) type StreamKey = usize;

#[derive(Debug)]
pub(super) struct Stream {
    pub(super) id: StreamId,
    /// The watchers by their `watch_id`.
    pub(super) watchers: BTreeMap<i64, WatcherKey>,
    /// Those of them that get progress notifications.
    pub(super) notified: BTreeMap<i64, WatcherKey>,
    /// How many of them are synced, and how many a compaction has canceled.
    pub(super) synced: usize,
    pub(super) compacted: usize,
    /// The highest `start_revision` and `min_revision` with which a watcher was created.
    pub(super) start_revision_max: i64,
    pub(super) min_revision_max: i64,
    next_watch_id: i64,
    unacknowledged: Unacknowledged,
    /// The stalled watchers, ordered by the first revision that they lack.
    pub(super) stalled: BTreeSet<(i64, WatcherKey)>,
    /// The position in `stalled` of the last watcher that has resumed.
    pub(super) resumed: (i64, WatcherKey),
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
    /// The number of events of each response, and their size in bytes, oldest first.
    sizes: VecDeque<(usize, usize)>,
    /// Invariant: the sum of the sizes in bytes.
    bytes: usize,
    /// The number of the oldest one; responses are numbered from 0.
    first: u64,
    loans: Loans,
}

impl Stream {
    pub(super) fn new(id: StreamId, progress_interval: Duration) -> Self {
        Self {
            id,
            watchers: BTreeMap::new(),
            notified: BTreeMap::new(),
            synced: 0,
            compacted: 0,
            start_revision_max: 0,
            min_revision_max: 0,
            next_watch_id: 0,
            unacknowledged: Unacknowledged::default(),
            stalled: BTreeSet::new(),
            resumed: (0, 0),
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
        self.synced + self.compacted == self.watchers.len()
    }

    /// Chooses an ID for a new watcher.
    pub(super) fn take_watch_id(&mut self) -> i64 {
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
        let Some(late) = now.checked_sub(last) else { return last };
        let passed = late.as_nanos() % self.progress_interval.as_nanos();
        let passed = Duration::from_nanos(u64::try_from(passed).unwrap_or(u64::MAX));
        now + (self.progress_interval - passed)
    }

    fn responses_max(&self, options: &Options) -> usize {
        options.outstanding_max.max(options.outstanding_per_watcher * self.watchers.len())
    }

    /// Whether the stream gets events without borrowing.
    pub(super) fn has_allowance(&self, options: &Options, reserve: &Reserve) -> bool {
        self.unacknowledged.sizes.len() < self.responses_max(options)
            && self.unacknowledged.bytes < reserve.allowance(options)
    }

    /// Whether the stream gets no more events.
    pub(super) fn is_full(&self, options: &Options, reserve: &Reserve) -> bool {
        !self.has_allowance(options, reserve)
            && !reserve.has_capacity(&self.unacknowledged.loans, self.watchers.len(), 1)
    }

    /// Whether enough was acknowledged for stalled watchers to resume: half of the stream's window,
    /// or of what it may borrow.
    pub(super) fn is_drained(&self, options: &Options, reserve: &Reserve) -> bool {
        self.unacknowledged.sizes.len() <= self.responses_max(options) / 2
            && self.unacknowledged.bytes <= reserve.allowance(options) / 2
            || reserve.has_capacity(&self.unacknowledged.loans, self.watchers.len(), 2)
    }

    /// Counts a new response. Returns the number of its events.
    pub(super) fn count(
        &mut self,
        response: &Response,
        options: &Options,
        reserve: &mut Reserve,
    ) -> usize {
        let events =
            if let Kind::Events { events, .. } = &response.kind { events.len() } else { 0 };
        // Other responses are sent even to a full stream, so they could exhaust the shared memory
        // pool.
        let borrows = matches!(response.kind, Kind::Events { .. } | Kind::Progress)
            && !self.has_allowance(options, reserve);
        let Unacknowledged { sizes, bytes, first, loans } = &mut self.unacknowledged;
        if borrows {
            reserve.lend(loans, *first + sizes.len() as u64, response);
        }
        let size = response.bytes();
        sizes.push_back((events, size));
        *bytes += size;
        reserve.unacknowledged_bytes += size;
        events
    }

    /// Removes the oldest `responses` responses. Returns the number of their events.
    pub(super) fn acknowledge(&mut self, responses: u32, reserve: &mut Reserve) -> usize {
        let Unacknowledged { sizes, bytes, first, loans } = &mut self.unacknowledged;
        let count = sizes.len().min(responses as usize);
        let mut all_events = 0;
        for (events, size) in sizes.drain(..count) {
            all_events += events;
            *bytes -= size;
            reserve.unacknowledged_bytes -= size;
        }
        super::shrink(sizes);
        *first += count as u64;
        reserve.take_back(loans, *first);
        all_events
    }
}

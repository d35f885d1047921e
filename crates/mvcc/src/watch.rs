//! Watchers and the events that they receive.
//!
//! [`Hub`] is a state machine: commands from the RPC layer and events from apply go in, responses
//! for the streams come out. It runs on its own thread, reads the store only for watchers that are
//! behind, and never waits.
//!
//! A watcher is *synced*, *behind* (etcd's "unsynced") or *stalled*. Synced watchers are looked up
//! by key for each event. Watchers that are behind catch up from the store, and share the reading
//! of its records. Stalled watchers are behind too, but wait because their stream has too many
//! unacknowledged responses. No event is kept in memory for a watcher that is not synced.
//!
//! For flow control, each stream has a window of unacknowledged responses. Beyond it, the stream
//! borrows from a shared memory pool, and its watchers stall only when it can borrow no more. The
//! RPC layer keeps the responses in an [`Outbox`], which also decides when they are acknowledged.
//!
//! The hub's revision is that of the last batch from apply. Watchers catch up to this revision and
//! not to the store's, which may be newer. The header of a response with events names the revision
//! up to which its watcher has received everything.

mod catch_up;
mod delivery;
mod group;
mod hub;
mod interval;
mod outbox;
mod pass;
mod permissions;
mod pool;
mod progress;
mod shared_scan;
mod stream;
mod sync_state;
#[cfg(test)]
mod tests;
mod watcher;

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;

pub use hub::Hub;
pub use outbox::{Commands, Outbox, Unsent};

use crate::Event;

/// A stream of watch requests and responses. The RPC layer chooses the ID and keeps the number of
/// its reactor in the high bits.
pub type StreamId = u64;

/// The watcher ID of responses that are not about one watcher.
const NO_WATCHER: i64 = -1;

/// Options of the hub. The defaults are etcd's, except for the limits on unacknowledged responses.
#[derive(Clone, Debug)]
pub struct Options {
    /// How often a watcher that requested progress notifications gets one if it has no events; at
    /// least 100 ms.
    pub progress_notify_interval: Duration,
    /// Seed for the random delay of up to 10 % that is added to each stream's interval.
    pub seed: u64,
    /// The number of unacknowledged responses at which a stream has filled its flow control window.
    pub outstanding_max: usize,
    /// Raises that limit to this many responses for each watcher of the stream, if that is more,
    /// since one change may concern all of them.
    pub outstanding_per_watcher: usize,
    /// The number of unacknowledged bytes of events at which a stream has filled its flow control
    /// window.
    pub outstanding_bytes_max: usize,
    /// Once all streams together have this many unacknowledged bytes, each gets only a small
    /// window, and must borrow the rest.
    pub crowded_bytes: usize,
    /// The memory that all streams together may borrow beyond their windows; none by default.
    pub reserve_bytes: usize,
    /// The most bytes of events in a response with several revisions, unless its watcher allows
    /// fragments.
    pub response_bytes_max: usize,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            progress_notify_interval: Duration::from_secs(600),
            seed: 0,
            outstanding_max: 1024,
            outstanding_per_watcher: 4,
            outstanding_bytes_max: 1 << 20,
            crowded_bytes: 128 << 20,
            reserve_bytes: 0,
            // Well below gRPC's default limit of 4 MiB, and below 1 MiB also as JSON.
            response_bytes_max: 512 << 10,
        }
    }
}

/// A request to create a watcher, with the fields of etcd's `WatchCreateRequest`. The caller has
/// checked the permission.
#[derive(Clone, Debug, Default)]
pub struct Create {
    /// The stream to create it on.
    pub stream: StreamId,
    /// The ID of the watcher; 0 lets the hub choose one.
    pub watch_id: i64,
    /// The key, or the first key of the range. Empty means `"\0"`.
    pub key: Bytes,
    /// Empty: `key` alone. `"\0"`: all keys from `key` on. Otherwise the first key after the range.
    pub range_end: Bytes,
    /// The first revision to send; 0 means the next one.
    pub start_revision: i64,
    /// Whether to send progress notifications when there are no events.
    pub progress_notify: bool,
    /// Leaves out puts.
    pub no_put: bool,
    /// Leaves out deletes.
    pub no_delete: bool,
    /// Whether events carry the previous key-value pair.
    pub prev_kv: bool,
    /// Whether the RPC layer may split large responses; copied into each response with events.
    pub fragment: bool,
    /// The watcher is cancelled at the first event that this user may not read. A new password
    /// after the identity's revision forbids all events, unless that is 0, as for a certificate.
    /// With `None` the watcher is never checked.
    pub user: Option<auth::Identity>,
}

/// A command from the RPC layer to the hub.
#[derive(Clone, Debug)]
pub enum Command {
    /// Creates a watcher.
    Create(Create),
    /// Rejects a creation that the caller has denied, after the responses to earlier commands.
    Deny {
        /// The stream of the request.
        stream: StreamId,
        /// Why the user may not create the watcher.
        error: api::Error,
    },
    /// Cancels a watcher. The response is [`Kind::Canceled`] if the watcher exists.
    Cancel {
        /// The stream of the watcher.
        stream: StreamId,
        /// The ID of the watcher.
        watch_id: i64,
    },
    /// Requests one progress response for the stream, sent when all its watchers are up to date.
    /// Requests that are made while one of them is behind share a response.
    Progress {
        /// The stream to report on.
        stream: StreamId,
    },
    /// The stream is closed, and its watchers are removed. No response follows.
    Close {
        /// The closed stream.
        stream: StreamId,
    },
    /// `responses` more responses to the stream, of any kind, have been written out.
    Ack {
        /// The stream they were written to.
        stream: StreamId,
        /// The number of responses.
        responses: u32,
    },
}

/// A message for a stream. The messages of one stream must be written in order.
#[derive(Clone, Debug)]
pub struct Response {
    /// The stream to write it to.
    pub stream: StreamId,
    /// The watcher; -1 if the response is about the whole stream or about a watcher that was not
    /// created.
    pub watch_id: i64,
    /// The revision for the header; 0 if a compaction has canceled the watcher.
    pub revision: i64,
    /// The content.
    pub kind: Kind,
    /// Whether the stream's flow control window is full, so that the acknowledgement must not be
    /// delayed for batching.
    pub is_ack_urgent: bool,
}

impl Response {
    /// The size of its events in bytes, without previous key-value pairs that are not sent.
    #[must_use]
    pub fn bytes(&self) -> usize {
        let Kind::Events { events, prev_kv, .. } = &self.kind else { return 0 };
        let prev =
            |event: &Event| if *prev_kv { event.prev_kv.as_ref().map_or(0, Bytes::len) } else { 0 };
        events.iter().map(|event| event.kv.len() + prev(event)).sum()
    }
}

/// The content of a [`Response`].
#[derive(Clone, Debug)]
pub enum Kind {
    /// `created`: the watcher exists.
    Created,
    /// `created` and `canceled`: the request was rejected for this reason.
    Refused(WatchRejection),
    /// `canceled`: the client has cancelled the watcher.
    Canceled,
    /// `canceled`: revisions that the watcher has not received yet were compacted.
    Compacted {
        /// The `compact_revision` of the message.
        compact_revision: i64,
    },
    /// `canceled`: the watcher's user may not read its next event.
    Denied(api::Error),
    /// The watcher was cancelled because of corrupted records. Its stream must fail, so that the
    /// client resumes at another member.
    Corrupted,
    /// No events: everything up to the header's revision has been sent.
    Progress,
    /// Events; never empty.
    Events {
        /// All events of one or several revisions for this watcher, in order. Watchers with the
        /// same events share the slice.
        events: Arc<Vec<Event>>,
        /// Whether to send [`Event::prev_kv`], which may be present only because another watcher
        /// wants it.
        prev_kv: bool,
        /// Whether a message that is too large may be split.
        fragment: bool,
    },
}

/// Why a create request was rejected. The messages are etcd's, for `cancel_reason`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WatchRejection {
    /// The start revision is negative.
    #[error("etcdserver: mvcc: required revision has been compacted")]
    Compacted,
    /// The ID is already in use on this stream.
    #[error("mvcc: duplicate watch ID provided on the WatchStream")]
    DuplicateId,
    /// `key` is not below `range_end`.
    #[error("mvcc: watcher range is empty")]
    EmptyRange,
    /// See [`Command::Deny`].
    #[error("{}", api::Status::from(*.0))]
    Denied(api::Error),
}

/// Tells apply whether any watcher wants previous key-value pairs.
#[derive(Clone, Debug, Default)]
pub struct WantPrev(Arc<AtomicUsize>);

impl WantPrev {
    /// Whether events should carry the previous key-value pair. The value may be slightly stale:
    /// the hub reads previous key-value pairs that are missing.
    #[must_use]
    pub fn get(&self) -> bool {
        self.0.load(Ordering::Relaxed) > 0
    }

    fn add(&self) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }

    fn remove(&self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Counters for metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stats {
    /// The number of streams.
    pub streams: usize,
    /// The number of watchers that exist, including those canceled by a compaction.
    pub watchers: usize,
    /// The number of watchers that are behind or stalled.
    pub slow_watchers: usize,
    /// The number of events in unacknowledged responses.
    pub pending_events: usize,
}

/// Releases the memory of a queue that was long while its client paused.
fn shrink<T>(queue: &mut VecDeque<T>) {
    const CAPACITY_MIN: usize = 256;
    if queue.capacity() > 4 * queue.len().max(CAPACITY_MIN) {
        queue.shrink_to(2 * queue.len());
    }
}

//! The state of one watcher.

use super::group::Keys;
use crate::EventKind;

/// The key of a watcher in [`Hub::watchers`](super::Hub). It is used again after the watcher was
/// removed.
pub(super) type WatcherKey = usize;
/// The key of a stream in [`Hub::streams`](super::Hub). It is used again after the stream was
/// closed.
pub(super) type StreamKey = usize;

#[derive(Debug)]
pub(super) struct Watcher {
    pub(super) stream: StreamKey,
    /// The ID that the client knows, unique on the stream.
    pub(super) watch_id: i64,
    pub(super) keys: Keys,
    pub(super) user: Option<auth::Identity>,
    /// Whether the user may not read all of `keys`, so that each event must be checked.
    pub(super) is_restricted: bool,
    pub(super) start_revision: i64,
    /// The first revision that was not sent to it. In a scan, the scan's position counts if that
    /// is higher.
    pub(super) min_revision: i64,
    pub(super) no_put: bool,
    pub(super) no_delete: bool,
    pub(super) prev_kv: bool,
    pub(super) fragment: bool,
    /// Whether it has received events since the last tick of its stream. It then gets no progress
    /// notification at the next one.
    pub(super) has_had_events: bool,
    pub(super) state: SyncState,
}

/// A watcher's sync state; see [`watch`](super).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SyncState {
    /// In the group of synced watchers, at this position.
    Synced(usize),
    /// Behind, in this scan, and at this position of its group.
    Scanning(ScanKey, usize),
    /// Behind, in the queue.
    Queued,
    Stalled,
    /// Canceled by a compaction. Its ID stays in use, as in etcd.
    Compacted,
}

/// Identifies a scan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ScanKey {
    pub(super) tier: u8,
    pub(super) slot: u8,
}

impl Watcher {
    /// Whether the watcher's filters drop events of this kind.
    pub(super) fn filters_out(&self, kind: EventKind) -> bool {
        match kind {
            EventKind::Put => self.no_put,
            EventKind::Delete => self.no_delete,
        }
    }

    pub(super) fn is_synced(&self) -> bool {
        matches!(self.state, SyncState::Synced(_))
    }

    /// Whether the watcher has received everything up to `revision`, and does not start at a later
    /// revision than the next.
    pub(super) fn is_up_to_date(&self, revision: i64) -> bool {
        self.is_synced() && self.min_revision <= revision + 1
    }
}

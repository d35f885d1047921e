//! One pass over the records of some revisions, which collects the events of a group of watchers.

use std::ops::ControlFlow;

use api::key_value::KeyValueRef;
use api::wire::Encode;
use backend::Bucket;
use bytes::Bytes;
use known_bugs::known_bug;
use rustc_hash::FxHashMap;

use super::Hub;
use super::group::WatcherGroup;
use super::watcher::WatcherKey;
use crate::hash::parse_revision_key;
use crate::record::decode;
use crate::view::View;
use crate::{Error, Event, EventKind, Rev};

/// The number of revisions in one response.
const REVISIONS_MAX: usize = 1000;
/// The number of bytes of events collected in one pass if all of its watchers allow fragments.
const FRAGMENTED_BYTES_MAX: usize = 16 << 20;
/// The most bytes that the encoding of an event adds to its records.
const EVENT_OVERHEAD_BYTES: usize = 20;

/// What a pass has found.
#[derive(Default)]
pub(super) struct ScanResult {
    /// The first revision that was not read, which is the one after the hub's revision unless a
    /// limit was reached.
    pub(super) end: i64,
    pub(super) records: usize,
    /// The events of all watchers.
    pub(super) events: Vec<Event>,
    /// One for each watcher that has events.
    pub(super) watcher_events: Vec<WatcherEvents>,
    /// The watchers of a record of revision `end`, if they are too many for one pass.
    pub(super) overflow_watchers: Vec<WatcherKey>,
}

/// The events of one watcher.
pub(super) struct WatcherEvents {
    pub(super) watcher: WatcherKey,
    /// The revision of the first one.
    pub(super) first_revision: i64,
    /// Their positions in [`ScanResult::events`].
    pub(super) event_indexes: Vec<usize>,
}

pub(super) struct SyncPass<'a> {
    hub: &'a Hub,
    view: View<'a>,
    compact_rev: i64,
    group: &'a WatcherGroup,
    /// The watchers of the record being read.
    matched_watchers: Vec<WatcherKey>,
    result: ScanResult,
    /// The position of each watcher in [`ScanResult::watcher_events`].
    watcher_indexes: FxHashMap<WatcherKey, usize>,
    /// The revision being read.
    revision: i64,
    revision_count: usize,
    /// The encoded size of the events, and its limit. Only a single revision may exceed that.
    bytes: usize,
    bytes_max: usize,
    /// The number of events before `revision`.
    earlier_event_count: usize,
}

impl<'a> SyncPass<'a> {
    /// Prepares a pass for the watchers of `group`. `fragment` says whether all of them allow
    /// fragments.
    pub(super) fn new(
        hub: &'a Hub,
        compact_rev: i64,
        group: &'a WatcherGroup,
        fragment: bool,
    ) -> Self {
        // DIFF(etcd): etcd puts up to 1,000 revisions of any size into a response, which clients
        // with gRPC's default limit cannot receive.
        let desired_bytes =
            if fragment { FRAGMENTED_BYTES_MAX } else { hub.options.response_bytes_max };
        Self {
            hub,
            view: hub.reader.view(),
            compact_rev,
            group,
            matched_watchers: Vec::new(),
            result: ScanResult::default(),
            watcher_indexes: FxHashMap::default(),
            revision: 0,
            revision_count: 0,
            bytes: 0,
            bytes_max: hub.pool.read_budget(desired_bytes, &hub.options),
            earlier_event_count: 0,
        }
    }

    /// Reads the records from revision `first_revision` on.
    pub(super) fn walk(mut self, first_revision: i64) -> Result<ScanResult, Error> {
        // A scan begins by copying all uncommitted records of its range, so the range is no longer
        // than a pass can read.
        let mut end = (self.hub.revision + 1)
            .min(first_revision.saturating_add(knobs::WATCH_PASS_RECORDS_MAX.get() as i64));
        let from = Rev::first_of(first_revision).to_key();
        let to = Rev::first_of(end).to_key();
        let mut status = Ok(());
        self.view.backend.scan(Bucket::Key, &from, &to, 0, |key, value| {
            match self.visit(key, value) {
                Ok(None) => return ControlFlow::Continue(()),
                Ok(Some(stop_revision)) => end = stop_revision,
                Err(error) => status = Err(error),
            }
            ControlFlow::Break(())
        })?;
        status.map(|()| ScanResult { end, ..self.result })
    }

    /// Handles a record. If a limit was reached, the record's revision is left out and returned.
    fn visit(&mut self, key: &[u8], value: &[u8]) -> Result<Option<i64>, Error> {
        let (rev, tombstone) = parse_revision_key(key)?;
        if rev.main != self.revision {
            self.revision_count += usize::from(self.result.events.len() > self.earlier_event_count);
            // Stop early if one more revision of the average size would have to be read twice.
            let expected_bytes = self.bytes + self.bytes / self.revision_count.max(1);
            let is_full = self.result.records >= knobs::WATCH_PASS_RECORDS_MAX.get()
                || expected_bytes > self.bytes_max
                || self.revision_count >= REVISIONS_MAX
                || self.result.watcher_events.len() > knobs::WATCH_PASS_WATCHERS_MAX.get();
            if is_full {
                return Ok(Some(rev.main));
            }
            self.revision = rev.main;
            self.earlier_event_count = self.result.events.len();
        }
        self.result.records += 1;
        if known_bug!("watch-skips-compacted-tombstone")
            && tombstone
            && rev.main == self.compact_rev
        {
            return Ok(None);
        }
        let kv = decode(value)?;
        let kind = if tombstone { EventKind::Delete } else { EventKind::Put };
        self.group.find(kv.key, &mut self.matched_watchers);
        if self.matched_watchers.len() > knobs::WATCH_PASS_WATCHERS_MAX.get() {
            self.result.overflow_watchers = std::mem::take(&mut self.matched_watchers);
            self.drop_last_revision();
            return Ok(Some(rev.main));
        }
        if let Some(wants_prev) = self.assign_next_event(kind) {
            let event = self.event(rev, kind, &kv, value, wants_prev)?;
            let prev_bytes = event.prev_kv.as_ref().map_or(0, Bytes::len);
            self.bytes += EVENT_OVERHEAD_BYTES + event.kv.len() + prev_bytes;
            self.result.events.push(event);
            if self.bytes > self.bytes_max && self.earlier_event_count > 0 {
                self.drop_last_revision();
                return Ok(Some(rev.main));
            }
        }
        Ok(None)
    }

    /// Assigns the next event to the watchers in `matched_watchers` that want it. Returns whether
    /// one of them wants the previous key-value pair, or `None` if none wants the event.
    fn assign_next_event(&mut self, kind: EventKind) -> Option<bool> {
        let ScanResult { events, watcher_events, .. } = &mut self.result;
        let mut wants_prev = None;
        for key in self.matched_watchers.drain(..) {
            let watcher = &self.hub.watchers[key];
            if self.revision < watcher.min_revision || watcher.filters_out(kind) {
                continue;
            }
            let index = *self.watcher_indexes.entry(key).or_insert_with(|| {
                watcher_events.push(WatcherEvents {
                    watcher: key,
                    first_revision: self.revision,
                    event_indexes: Vec::new(),
                });
                watcher_events.len() - 1
            });
            watcher_events[index].event_indexes.push(events.len());
            *wants_prev.get_or_insert(false) |= watcher.prev_kv;
        }
        wants_prev
    }

    fn drop_last_revision(&mut self) {
        self.result.events.truncate(self.earlier_event_count);
        self.result.watcher_events.retain_mut(|WatcherEvents { event_indexes, .. }| {
            event_indexes
                .truncate(event_indexes.partition_point(|index| *index < self.earlier_event_count));
            !event_indexes.is_empty()
        });
    }

    fn event(
        &self,
        rev: Rev,
        kind: EventKind,
        kv: &KeyValueRef<'_>,
        value: &[u8],
        wants_prev: bool,
    ) -> Result<Event, Error> {
        let is_create = kind == EventKind::Put && kv.create_revision == kv.mod_revision;
        let prev_kv = if wants_prev && !is_create && rev.main > self.compact_rev {
            self.view.record_at(kv.key, rev.main - 1)?
        } else {
            None
        };
        let kv = match kind {
            EventKind::Put => Bytes::copy_from_slice(value),
            EventKind::Delete => KeyValueRef::deleted(kv.key, rev.main).encode_to_vec().into(),
        };
        Ok(Event { kind, kv, prev_kv })
    }
}

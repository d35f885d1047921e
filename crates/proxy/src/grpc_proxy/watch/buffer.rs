//! A broadcast's event buffer. Each event is encoded once, and copied for the watchers.

use std::cell::Cell;
use std::rc::Rc;

use api::mvccpb::{self, event::EventType};
use bytes::Bytes;
use prost::Message as _;

/// The bytes of fully consumed events that a buffer retains, for new watchers that start at a
/// slightly earlier revision.
const RETAINED_BYTES: usize = 16 << 10;
/// The maximum bytes that a buffer retains for slow watchers.
const BUFFER_BYTES_MAX: usize = 4 << 20;
/// A buffer retains this many revisions even if they exceed the byte limit, as etcd's proxy does,
/// because a compaction cancels watchers whose events must be fetched again.
const REVISIONS_MAX: usize = 1024;
/// Retention by revision count applies only until all buffers together reach this size.
const SOFT_TOTAL_BYTES_MAX: usize = 192 << 20;
/// While all buffers together exceed this size, each retains only its latest events.
const TOTAL_BYTES_MAX: usize = 256 << 20;

#[derive(Default)]
pub(super) struct Event {
    pub(super) revision: i64,
    pub(super) is_delete: bool,
    /// The encoded header of the member's response.
    pub(super) header: Bytes,
    encoded: Vec<u8>,
    /// The length without the previous value, which is the last field.
    len_without_prev_kv: usize,
}

impl Event {
    /// Encodes an event, without the namespace in its keys.
    pub(super) fn new(mut event: mvccpb::Event, header: &Bytes, namespace: &[u8]) -> Self {
        for kv in event.kv.iter_mut().chain(&mut event.prev_kv) {
            kv.key = kv.key.slice(namespace.len().min(kv.key.len())..);
        }
        Self {
            revision: event.kv.as_ref().map_or(0, |kv| kv.mod_revision),
            is_delete: event.r#type() == EventType::Delete,
            header: header.clone(),
            encoded: event.encode_to_vec(),
            len_without_prev_kv: mvccpb::Event { prev_kv: None, ..event }.encoded_len(),
        }
    }

    pub(super) fn bytes(&self, prev_kv: bool) -> &[u8] {
        if prev_kv { &self.encoded } else { &self.encoded[..self.len_without_prev_kv] }
    }

    fn size(&self) -> usize {
        size_of::<Self>() + self.encoded.len()
    }
}

/// Invariant: `events[head_index..]` has every event with a revision in
/// `first_revision..next_revision`, in order.
pub(super) struct EventBuffer {
    first_revision: i64,
    next_revision: i64,
    events: Vec<Event>,
    /// The number of emptied slots at the front of `events`. They are removed when they are the
    /// majority.
    head_index: usize,
    /// The revision at which the events of the last append begin.
    last_append_revision: i64,
    /// The number of revisions with events.
    revision_count: usize,
    bytes: usize,
    /// The size of all event buffers of the proxy.
    total_bytes: Rc<Cell<usize>>,
}

impl EventBuffer {
    pub(super) fn new(first_revision: i64, total_bytes: Rc<Cell<usize>>) -> Self {
        Self {
            first_revision,
            next_revision: first_revision,
            events: Vec::new(),
            head_index: 0,
            last_append_revision: first_revision,
            revision_count: 0,
            bytes: 0,
            total_bytes,
        }
    }

    pub(super) fn first_revision(&self) -> i64 {
        self.first_revision
    }

    pub(super) fn next_revision(&self) -> i64 {
        self.next_revision
    }

    /// Appends those events of a member's response that are new. A response has all events of its
    /// revisions.
    pub(super) fn append(&mut self, events: impl Iterator<Item = Event>) {
        let first_new = self.next_revision;
        for event in events.filter(|event| event.revision >= first_new) {
            self.last_append_revision = first_new;
            self.revision_count += usize::from(event.revision >= self.next_revision);
            self.advance_past(event.revision);
            self.resize(self.bytes + event.size());
            self.events.push(event);
        }
    }

    /// Records that there are no further events up to this revision.
    pub(super) fn advance_past(&mut self, revision: i64) {
        self.next_revision = self.next_revision.max(revision.saturating_add(1));
    }

    /// The events from this revision on.
    pub(super) fn since(&self, revision: i64) -> &[Event] {
        let events = &self.events[self.head_index..];
        &events[events.partition_point(|event| event.revision < revision)..]
    }

    pub(super) fn is_full(&self) -> bool {
        let total_bytes = self.total_bytes.get();
        let may_grow = self.revision_count <= REVISIONS_MAX && total_bytes <= SOFT_TOTAL_BYTES_MAX;
        self.bytes > BUFFER_BYTES_MAX && !may_grow || total_bytes > TOTAL_BYTES_MAX
    }

    /// Drops old events, given the cursors of the slowest and the fastest watcher. The fastest
    /// never loses one.
    pub(super) fn trim(&mut self, slowest: i64, fastest: i64) {
        while let Some(&Event { revision, .. }) = self.events.get(self.head_index) {
            let is_unused = revision < slowest && self.bytes > RETAINED_BYTES;
            let must_evict = revision < fastest.min(self.last_append_revision) && self.is_full();
            if !is_unused && !must_evict {
                break;
            }
            let event = std::mem::take(&mut self.events[self.head_index]);
            self.head_index += 1;
            self.revision_count -= usize::from(revision >= self.first_revision);
            self.first_revision = revision + 1;
            self.resize(self.bytes - event.size());
        }
        if self.head_index > self.events.len() / 2 {
            self.events = self.events.split_off(std::mem::take(&mut self.head_index));
        }
    }

    fn resize(&mut self, bytes: usize) {
        self.total_bytes.set(self.total_bytes.get() - self.bytes + bytes);
        self.bytes = bytes;
    }
}

impl Drop for EventBuffer {
    fn drop(&mut self) {
        self.resize(0);
    }
}

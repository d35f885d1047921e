//! A memory pool that all watch streams share, for responses beyond their own flow control windows.
//!
//! Events that are only in the store are lost to a compaction. etcd keeps 130 responses of any size
//! for a client that pauses, after the 4 MiB that the kernel buffers, so such a client survives a
//! compaction there. The pool provides at least as much. It also shrinks the windows while very
//! many clients pause, since their sum has no other bound.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;

use super::{Kind, Options, Response};
use crate::Event;

/// The weight of the responses for which a stream may borrow. Each of its watchers adds
/// [`RESPONSE_WEIGHT_MAX`], since one change may concern all of them.
const STREAM_WEIGHT_MAX: usize = 16 << 20;
/// A response's weight is its size, capped at this value.
const RESPONSE_WEIGHT_MAX: usize = 64 << 10;
/// The memory of a response in the queues of the hub and of the RPC layer, which grow by doubling.
const RESPONSE_BYTES: usize = 192;
/// The memory of a slice of events and of an event, besides the records.
const SLICE_BYTES: usize = 160;
const EVENT_BYTES: usize = size_of::<Event>() + 64;
/// A stream may borrow up to this multiple of the pool's free memory, so a stream that is never
/// read again leaves memory for others.
const SHARE_FACTOR: usize = 3;
/// Under memory pressure, the limits of one stream are divided by this.
const PRESSURE_DIVISOR: usize = 32;

#[derive(Debug)]
pub(super) struct MemoryPool {
    bytes_max: usize,
    bytes: usize,
    /// The bytes of events that all streams have not acknowledged, whether they are borrowed or
    /// not.
    pub(super) unacknowledged_bytes: usize,
    /// The events that reservations refer to, by their address. They count once, however many
    /// streams wait for them.
    slices: BTreeMap<usize, SharedEvents>,
}

#[derive(Debug)]
struct SharedEvents {
    events: Arc<Vec<Event>>,
    reservations: usize,
}

/// What one stream has borrowed.
#[derive(Debug, Default)]
pub(super) struct Reservations {
    /// Oldest first.
    list: VecDeque<Reservation>,
    /// Invariant: the sums of the reservations' fields.
    weight: usize,
    bytes: usize,
}

#[derive(Debug)]
struct Reservation {
    /// The number of the response on its stream.
    response: u64,
    /// The key in [`MemoryPool::slices`]; 0 without events.
    slice: usize,
    weight: usize,
    /// How much it has added to the memory pool.
    bytes: usize,
}

impl MemoryPool {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self { bytes_max, bytes: 0, unacknowledged_bytes: 0, slices: BTreeMap::new() }
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    fn free_bytes(&self) -> usize {
        self.bytes_max.saturating_sub(self.bytes)
    }

    fn is_under_pressure(&self, options: &Options) -> bool {
        self.unacknowledged_bytes >= options.crowded_bytes
    }

    /// The bytes of events that a stream may have in flight without borrowing.
    pub(super) fn window_bytes(&self, options: &Options) -> usize {
        let bytes = options.outstanding_bytes_max;
        if self.is_under_pressure(options) { bytes.div_ceil(PRESSURE_DIVISOR) } else { bytes }
    }

    /// How many of the `desired_bytes` bytes of events may be read from the store for the next
    /// responses.
    pub(super) fn read_budget(&self, desired_bytes: usize, options: &Options) -> usize {
        if !self.is_under_pressure(options) {
            return desired_bytes;
        }
        desired_bytes.min(self.free_bytes().max(options.response_bytes_max / PRESSURE_DIVISOR))
    }

    /// Whether a stream with these reservations and this many watchers could still borrow if it had
    /// `factor` times as much.
    pub(super) fn has_capacity(
        &self,
        reservations: &Reservations,
        watchers: usize,
        factor: usize,
    ) -> bool {
        let watcher_weight = watchers.saturating_mul(RESPONSE_WEIGHT_MAX);
        reservations.bytes.saturating_mul(factor) < self.free_bytes().saturating_mul(SHARE_FACTOR)
            && reservations.weight.saturating_mul(factor)
                < STREAM_WEIGHT_MAX.saturating_add(watcher_weight)
    }

    /// Reserves the memory of a response, which has this number on its stream.
    pub(super) fn reserve(
        &mut self,
        reservations: &mut Reservations,
        sequence: u64,
        response: &Response,
    ) {
        let mut slice = 0;
        let mut bytes = RESPONSE_BYTES;
        if let Kind::Events { events, .. } = &response.kind {
            slice = Arc::as_ptr(events).addr();
            let new = || {
                bytes += memory_of(events);
                SharedEvents { events: Arc::clone(events), reservations: 0 }
            };
            self.slices.entry(slice).or_insert_with(new).reservations += 1;
        }
        let weight = (RESPONSE_BYTES + response.bytes()).min(RESPONSE_WEIGHT_MAX);
        self.bytes += bytes;
        reservations.bytes += bytes;
        reservations.weight += weight;
        reservations.list.push_back(Reservation { response: sequence, slice, weight, bytes });
    }

    /// Releases the reservations for the responses with numbers below `end`.
    pub(super) fn release(&mut self, reservations: &mut Reservations, end: u64) {
        let count = reservations.list.partition_point(|reservation| reservation.response < end);
        for reservation in reservations.list.drain(..count) {
            reservations.bytes -= reservation.bytes;
            reservations.weight -= reservation.weight;
            self.bytes -= RESPONSE_BYTES;
            if let Entry::Occupied(mut slice) = self.slices.entry(reservation.slice) {
                slice.get_mut().reservations -= 1;
                if slice.get().reservations == 0 {
                    self.bytes -= memory_of(&slice.remove().events);
                }
            }
        }
        super::shrink(&mut reservations.list);
    }
}

fn memory_of(events: &[Event]) -> usize {
    let record_bytes =
        |event: &Event| event.kv.len() + event.prev_kv.as_ref().map_or(0, Bytes::len);
    SLICE_BYTES + events.iter().map(|event| EVENT_BYTES + record_bytes(event)).sum::<usize>()
}

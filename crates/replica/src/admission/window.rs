//! Accounts for the writes in flight.
//!
//! A write costs its bytes. A write over a key range also costs the apply time measured for such
//! writes on its connection. Until there is a measurement, only a range with many keys in this
//! member's store is assumed to take any time.

use std::collections::hash_map::Entry;
use std::time::Duration;

use known_bugs::known_bug;
use rustc_hash::FxHashMap;

use super::fair_queue::FairQueue;
use super::{Call, Flow, KeyScope, Member, Time, WINDOW};
use crate::UNAPPLIED_MAX;

/// The minimum window shrinks by one for this many bytes not yet written to the database file. A
/// larger window shrinks in proportion. A fixed fraction always stays open, so that small writes
/// proceed.
const SHRINK_RATIO: u64 = 16;
/// What a write costs besides its bytes.
const BASE_COST: u64 = 512;
/// What a microsecond in apply costs: about the bytes that a member stores in that time.
const MICROSECOND_COST: u64 = 256;
/// How long the minimum window keeps a member busy: about 8 ms.
pub(super) const WINDOW_TIME: Duration = Duration::from_micros(WINDOW / MICROSECOND_COST);
/// The assumed apply time of a long range, until one is measured for its connection.
const LONG_RANGE_TIME: Duration = Duration::from_millis(1);
/// How long the time of a connection's last range is remembered.
const APPLY_TIME_TTL: Duration = Duration::from_secs(10);
/// How many urgent writes may be in flight besides the window. Further ones wait like others.
const URGENT_MAX: usize = 256;

/// The capacity that a write holds.
#[derive(Clone, Copy, Debug)]
pub(super) enum Grant {
    /// Nothing: it waits, or is a membership change.
    None,
    /// This much of the window.
    Window(u32),
    /// The same, for a write with a long range.
    LongRange(u32),
    /// One of the slots for urgent writes.
    Urgent,
    /// It is in doubt, and this much is charged to its own connection.
    InDoubt(u32),
}

/// The window and the queue of one thread. `T` is a point in time.
#[derive(Debug)]
pub(super) struct Window<T> {
    /// The part of the window that is in use, and the share of it held by long ranges.
    in_flight: u64,
    long_range_weight: u64,
    urgent_writes: usize,
    pub(super) queue: FairQueue,
    /// The weight of each connection's writes in doubt. They may be waiting in an overloaded
    /// leader, so a connection with more than a whole window of them gets no further quantum. One
    /// broken connection to the leader loses at most that much.
    in_doubt_weights: FxHashMap<Flow, u64>,
    /// How long the ranges of each connection take to apply, and when one was last applied.
    apply_times: FxHashMap<Flow, ApplyTime<T>>,
}

/// The time that the ranges of one connection take to apply.
#[derive(Debug)]
struct ApplyTime<T> {
    /// An exponentially weighted moving average.
    average: Duration,
    updated_at: T,
}

impl<T> Default for Window<T> {
    fn default() -> Self {
        Self {
            in_flight: 0,
            long_range_weight: 0,
            urgent_writes: 0,
            queue: FairQueue::default(),
            in_doubt_weights: FxHashMap::default(),
            apply_times: FxHashMap::default(),
        }
    }
}

impl<T: Time> Window<T> {
    /// The part of the window that is in use.
    #[inline]
    pub(super) fn in_flight(&self) -> u64 {
        self.in_flight
    }

    /// The current cost estimate for a write.
    #[inline]
    pub(super) fn cost(&self, call: &impl Call) -> u64 {
        let measured = || self.apply_times.get(&call.flow()).map(|time| time.average);
        let mut key_scope = call.key_scope();
        if known_bug!("window-ignores-latency") && key_scope == KeyScope::ShortRange {
            key_scope = KeyScope::LongRange;
        }
        let time = match key_scope {
            KeyScope::Keys => Duration::ZERO,
            KeyScope::ShortRange => measured().unwrap_or_default(),
            KeyScope::LongRange => measured().unwrap_or(LONG_RANGE_TIME),
        };
        BASE_COST + call.data().len() as u64 + time.as_micros() as u64 * MICROSECOND_COST
    }

    /// Admits a write at once if there is a leader, and either the write is urgent, or nothing is
    /// queued and it fits the minimum window.
    #[inline]
    pub(super) fn admit(
        &mut self,
        call: &impl Call,
        cost: u64,
        is_urgent: bool,
        member: &impl Member,
    ) -> Grant {
        if !member.has_leader() {
            return Grant::None;
        }
        if is_urgent && self.urgent_writes < URGENT_MAX {
            self.urgent_writes += 1;
            return Grant::Urgent;
        }
        let window_size = member.window();
        let weight = weight(cost, window_size);
        let fits = self.queue.is_empty()
            && self.effective_in_flight(call.key_scope(), window_size) + weight
                <= usable_size(window_size, member)
            && (self.in_doubt_weights.is_empty()
                || !self.has_too_much_in_doubt(call.flow(), window_size));
        if fits { self.occupy(weight, call.key_scope()) } else { Grant::None }
    }

    #[cold]
    fn has_too_much_in_doubt(&self, connection: Flow, window_size: u64) -> bool {
        self.in_doubt_weights.get(&connection).is_some_and(|weight| *weight > window_size)
    }

    #[inline]
    fn occupy(&mut self, weight: u64, key_scope: KeyScope) -> Grant {
        self.in_flight += weight;
        if key_scope != KeyScope::LongRange {
            return Grant::Window(weight as u32);
        }
        self.long_range_weight += weight;
        Grant::LongRange(weight as u32)
    }

    /// How much of a window of size `window_size` counts as used when admitting a write of this
    /// reach. Long ranges may run for seconds, and the window may have shrunk meanwhile. So for
    /// other writes, their total is capped at twice the maximum weight.
    #[inline]
    fn effective_in_flight(&self, key_scope: KeyScope, window_size: u64) -> u64 {
        if self.long_range_weight == 0 || key_scope == KeyScope::LongRange {
            return self.in_flight;
        }
        self.in_flight - self.long_range_weight.saturating_sub(2 * weight(window_size, window_size))
    }

    /// The ID of the next queued write that fits a window of size `window_size`. `call_of` looks up
    /// the RPC for an ID.
    pub(super) fn dequeue<'a, C: Call + 'a>(
        &mut self,
        window_size: u64,
        member: &impl Member,
        call_of: impl Fn(u64) -> &'a C,
    ) -> Option<(u64, Grant)> {
        let call = loop {
            let call = call_of(self.queue.first()?.id);
            if self.in_doubt_weights.is_empty()
                || !self.has_too_much_in_doubt(call.flow(), window_size)
            {
                break call;
            }
            self.queue.pause_first();
        };
        // The connection's apply time may have been measured while this write was queued.
        let weight = weight(self.cost(call), window_size);
        if self.effective_in_flight(call.key_scope(), window_size) + weight
            > usable_size(window_size, member)
        {
            return None;
        }
        Some((self.queue.pop()?.id, self.occupy(weight, call.key_scope())))
    }

    /// Releases the grant of a write on this connection.
    #[inline]
    pub(super) fn release(&mut self, grant: Grant, connection: Flow) {
        match grant {
            Grant::None => {}
            Grant::Window(weight) => self.in_flight -= u64::from(weight),
            Grant::LongRange(weight) => {
                self.in_flight -= u64::from(weight);
                self.long_range_weight -= u64::from(weight);
            }
            Grant::Urgent => self.urgent_writes -= 1,
            Grant::InDoubt(weight) => self.release_in_doubt(weight, connection),
        }
    }

    /// Releases the grant of an in-flight write, and charges it to its connection instead.
    pub(super) fn mark_in_doubt(&mut self, grant: Grant, connection: Flow) -> Grant {
        self.release(grant, connection);
        let weight = match grant {
            Grant::Window(weight) | Grant::LongRange(weight) => weight,
            _ => BASE_COST as u32,
        };
        *self.in_doubt_weights.entry(connection).or_default() += u64::from(weight);
        Grant::InDoubt(weight)
    }

    #[cold]
    fn release_in_doubt(&mut self, weight: u32, connection: Flow) {
        if let Entry::Occupied(mut in_doubt) = self.in_doubt_weights.entry(connection) {
            *in_doubt.get_mut() -= u64::from(weight);
            if *in_doubt.get() == 0 {
                in_doubt.remove();
            }
        }
        self.queue.resume_all();
    }

    /// Whether the ranges of a connection have taken as long as is assumed for a long one.
    pub(super) fn has_shown_long_ranges(&self, connection: Flow) -> bool {
        self.apply_times.get(&connection).is_some_and(|time| time.average >= LONG_RANGE_TIME)
    }

    /// Records how long a write with a range took to apply. One quick write does not make up for
    /// slow ones.
    pub(super) fn on_range_applied(&mut self, connection: Flow, apply_time: Duration, now: T) {
        let first_sample = ApplyTime { average: apply_time, updated_at: now };
        let time = self.apply_times.entry(connection).or_insert(first_sample);
        time.average = (time.average * 3 + apply_time) / 4;
        time.updated_at = now;
    }

    /// Forgets the connections that have sent no range for a while.
    pub(super) fn evict_expired(&mut self, now: T) {
        self.apply_times.retain(|_, time| now < time.updated_at + APPLY_TIME_TTL);
    }

    pub(super) fn is_unused(&self) -> bool {
        self.in_flight == 0
            && self.urgent_writes == 0
            && self.queue.is_empty()
            && self.in_doubt_weights.is_empty()
    }
}

/// How much of a window of the size `window_size` a write takes. Two of the most costly writes
/// leave capacity for small ones.
#[inline]
fn weight(cost: u64, window_size: u64) -> u64 {
    cost.min(window_size * 3 / 8)
}

/// How much of a window of the size `window_size` may be used now. It is closed while apply is far
/// behind.
#[inline]
fn usable_size(window_size: u64, member: &impl Member) -> u64 {
    if member.unapplied() > UNAPPLIED_MAX {
        return 0;
    }
    let min_window = member.window();
    let usable_min_window = min_window.saturating_sub(member.unwritten_bytes() / SHRINK_RATIO);
    usable_min_window.max(min_window / SHRINK_RATIO) * window_size / min_window
}

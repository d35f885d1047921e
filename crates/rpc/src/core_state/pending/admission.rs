//! Decides when the writes of a core are proposed, so that one client cannot hold up the others.
//!
//! Nothing overtakes in the log, so only a *window* of writes is in flight, and the rest waits in a [`FairQueue`]. A write costs
//! its bytes. One that visits a range of keys also costs the time that such writes of its connection have taken in apply.
// DIFF(etcd): etcd proposes each write at once, and refuses all of them while apply is far behind.

use std::sync::atomic::Ordering;
use std::time::Duration;

use replica::UNAPPLIED_MAX;
use rustc_hash::FxHashMap;
use tokio::time::Instant;

use super::fair_queue::{FairQueue, Queued, Ticket};
use crate::State;
use crate::call::{CallKey, Flow};

/// The cost of the writes that a core has in flight while the member keeps up.
const WINDOW: u64 = 2 << 20;
/// The window shrinks to this as the database's file falls behind by [`UNWRITTEN_BYTES_MAX`]. Small writes go on.
const WINDOW_MIN: u64 = 128 << 10;
const UNWRITTEN_BYTES_MAX: u64 = 32 << 20;
/// No write takes more of the window. Two such writes leave room for small ones.
const WEIGHT_MAX: u64 = WINDOW * 3 / 8;
/// What a write costs besides its bytes.
const BASE_COST: u64 = 512;
/// What a microsecond in apply costs: about the bytes that a member stores in that time. So the window is worth 8 ms.
const MICROSECOND_COST: u64 = 256;
/// The time in apply that is assumed for the first range of a connection.
const UNKNOWN_APPLY_TIME: Duration = Duration::from_millis(1);
/// How long the time of a connection's last range is remembered.
const APPLY_TIME_KEPT: Duration = Duration::from_secs(10);
/// How many urgent writes may be in flight besides the window. Further ones wait like others.
const URGENT_MAX: usize = 256;

/// What a proposal has been given.
#[derive(Clone, Copy, Debug, Default)]
pub(super) enum Grant {
    /// Nothing: it waits, or is not subject to admission.
    #[default]
    None,
    /// This much of the window.
    Window(u32),
    /// A place among the urgent writes.
    Urgent,
}

/// The window and the queue of one core.
#[derive(Debug, Default)]
pub(super) struct Admission {
    /// The part of the window that is in use.
    in_flight: u64,
    urgent: usize,
    queue: FairQueue,
    tickets: FxHashMap<CallKey, Ticket>,
    /// How long the ranges of each connection take to apply, and when one was last applied.
    apply_times: FxHashMap<Flow, (Duration, Instant)>,
}

impl Admission {
    /// The cost of a write of this size.
    #[inline]
    pub(super) fn cost(&self, connection: Flow, bytes: usize, has_range: bool) -> u64 {
        let time = match has_range {
            true => self.apply_times.get(&connection).map_or(UNKNOWN_APPLY_TIME, |(time, _)| *time),
            false => Duration::ZERO,
        };
        BASE_COST + bytes as u64 + time.as_micros() as u64 * MICROSECOND_COST
    }

    /// Lets a write go at once if it is urgent, or if there is room and no other waits.
    #[inline]
    pub(super) fn admit(&mut self, cost: u64, is_urgent: bool, state: &State) -> Option<Grant> {
        if is_urgent && self.urgent < URGENT_MAX {
            self.urgent += 1;
            return Some(Grant::Urgent);
        }
        let fits = self.queue.is_empty() && self.in_flight + weight(cost) <= window(state);
        fits.then(|| self.occupy(cost))
    }

    fn occupy(&mut self, cost: u64) -> Grant {
        self.in_flight += weight(cost);
        Grant::Window(weight(cost) as u32)
    }

    /// Takes back what a proposal was given.
    #[inline]
    pub(super) fn release(&mut self, grant: Grant) {
        match grant {
            Grant::None => {}
            Grant::Window(weight) => self.in_flight -= u64::from(weight),
            Grant::Urgent => self.urgent -= 1,
        }
    }

    pub(super) fn has_queued(&self) -> bool {
        !self.queue.is_empty()
    }

    /// See [`FairQueue::exceeds_share`].
    pub(super) fn exceeds_share(&self, flow: Flow, bytes: usize) -> bool {
        self.queue.exceeds_share(flow, bytes)
    }

    /// Makes the one proposal of a call wait for its turn.
    pub(super) fn enqueue(&mut self, call: CallKey, flow: Flow, item: Queued) {
        let earlier = self.tickets.insert(call, self.queue.push(flow, item));
        assert!(earlier.is_none(), "a call makes one proposal at a time");
    }

    /// The id of the next proposal for which there is room. `call_of` finds its call.
    pub(super) fn dequeue(
        &mut self,
        state: &State,
        call_of: impl FnOnce(u64) -> CallKey,
    ) -> Option<(u64, Grant)> {
        let item = self.queue.pop_if(|item| self.in_flight + weight(item.cost) <= window(state))?;
        self.tickets.remove(&call_of(item.id));
        Some((item.id, self.occupy(item.cost)))
    }

    /// Removes the proposal of a call from the queue. Returns its id if it was there.
    pub(super) fn withdraw(&mut self, call: CallKey) -> Option<u64> {
        Some(self.queue.remove(self.tickets.remove(&call)?)?.id)
    }

    /// Notes how long a write with a range took to apply. One quick write does not make up for slow ones.
    pub(super) fn on_range_applied(&mut self, connection: Flow, took: Duration, now: Instant) {
        let (time, at) = self.apply_times.entry(connection).or_insert((took, now));
        (*time, *at) = ((*time * 3 + took) / 4, now);
    }

    /// Forgets the connections that have sent no range for a while.
    pub(super) fn forget_old(&mut self, now: Instant) {
        self.apply_times.retain(|_, (_, at)| now < *at + APPLY_TIME_KEPT);
    }
}

fn weight(cost: u64) -> u64 {
    cost.min(WEIGHT_MAX)
}

/// The present size of the window. It is closed while apply is far behind.
#[inline]
fn window(state: &State) -> u64 {
    if state.backlog() > UNAPPLIED_MAX {
        return 0;
    }
    let unwritten = state.unwritten_bytes.load(Ordering::Relaxed) as u64;
    WINDOW.saturating_sub(unwritten / (UNWRITTEN_BYTES_MAX / WINDOW)).max(WINDOW_MIN)
}

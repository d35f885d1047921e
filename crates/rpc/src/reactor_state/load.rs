//! Tracks the resource usage of a reactor's connections, and limits each to its fair share under
//! overload.

mod reservations;

use std::cmp::Reverse;
use std::collections::VecDeque;

use rustc_hash::FxHashMap;
use tokio::time::Instant;

use crate::Limits;
use crate::call::CallKey;
use crate::member::shared_load::{OtherReactors, Reporter, Usage};

/// Totals over the connections of a reactor. Each connection may always use its fair share, so that
/// clients that stay within theirs are served whatever others do.
#[derive(Debug, Default)]
pub(crate) struct Load {
    /// Open HTTP/2 connections.
    pub(crate) connections: usize,
    /// Open calls.
    pub(crate) calls: usize,
    /// Bytes of requests that have not arrived in full, or are queued.
    pub(crate) incomplete_bytes: usize,
    /// Bytes that wait to be written.
    pub(crate) unwritten_bytes: usize,
    /// What the other reactors use. The limits hold for the sum.
    pub(crate) other_reactors: OtherReactors,
    /// Requests that were incomplete at some time, the oldest first, with that time. Some of them
    /// are complete by now.
    incomplete_requests: VecDeque<(Instant, Owner)>,
    /// The length at which complete requests are removed from that list.
    prune_threshold: usize,
    /// The memory reservations of tasks, by their IDs. Their bytes are part of the totals above.
    request_reservations: FxHashMap<usize, reservations::TrackedReservation>,
    buffer_reservations: FxHashMap<usize, reservations::TrackedReservation>,
    response_reservations: FxHashMap<usize, reservations::TrackedReservation>,
    last_generation: u64,
    /// The part of `incomplete_bytes` that is in `buffer_reservations`.
    buffer_bytes: usize,
}

/// What holds the memory of an incomplete request.
#[derive(Debug)]
enum Owner {
    Call(CallKey),
    TaskReservation { id: usize, generation: u64 },
}

/// The list of incomplete requests may grow to this length before complete ones are removed from
/// it.
const PRUNE_MIN: usize = 1024;

impl Load {
    /// What this reactor reports to the others.
    pub(crate) fn usage(&self) -> Usage {
        Usage {
            connections: self.connections,
            response_reservations: self.response_reservations.len(),
            calls: self.calls,
            incomplete_bytes: self.incomplete_bytes,
            buffer_bytes: self.buffer_bytes,
            unwritten_bytes: self.unwritten_bytes,
            oldest_incomplete_at: self.incomplete_requests.front().map(|(since, _)| *since),
        }
    }

    /// The maximum number of streams that a connection may have open.
    pub(crate) fn streams_max(&self, limits: &Limits) -> usize {
        let calls = self.calls + self.other_reactors.total.calls;
        if calls < limits.calls_max { usize::MAX } else { self.fair_share(limits.calls_max) }
    }

    /// Whether unwritten bytes have reached their limit.
    pub(crate) fn is_unwritten_over_limit(&self, limits: &Limits) -> bool {
        self.unwritten_bytes + self.other_reactors.total.unwritten_bytes
            >= limits.unwritten_bytes_max
    }

    /// A connection's limit on unwritten bytes: `connection_limit`, or, under memory pressure, its
    /// fair share if that is lower.
    pub(crate) fn unwritten_bytes_limit(&self, limits: &Limits, connection_limit: usize) -> usize {
        if self.is_unwritten_over_limit(limits) {
            connection_limit.min(self.fair_share(limits.unwritten_bytes_max))
        } else {
            connection_limit
        }
    }

    fn fair_share(&self, limit: usize) -> usize {
        limit / (self.connections + self.other_reactors.total.connections).max(1)
    }

    /// Updates the total after an incomplete request has changed its size from `old_bytes` to
    /// `new_bytes`.
    pub(crate) fn count_incomplete(&mut self, call: CallKey, old_bytes: usize, new_bytes: usize) {
        self.incomplete_bytes = self.incomplete_bytes + new_bytes - old_bytes;
        if old_bytes == 0 && new_bytes > 0 {
            self.incomplete_requests.push_back((Instant::now(), Owner::Call(call)));
        }
    }

    /// Whether the incomplete requests of all reactors use too much memory.
    pub(crate) fn is_incomplete_over_limit(&self, limits: &Limits) -> bool {
        self.incomplete_bytes + self.other_reactors.total.incomplete_bytes
            > limits.incomplete_bytes_max
    }

    /// Buffers that connections merely retain are normally spared, because their clients are not
    /// waiting for anything. Under memory pressure, however, they are capped at half of the limit,
    /// so that idle connections cannot starve large requests.
    fn are_buffers_over_limit(&self, limits: &Limits) -> bool {
        self.buffer_bytes + self.other_reactors.total.buffer_bytes > limits.incomplete_bytes_max / 2
    }

    /// Whether this reactor must free memory even if another reactor should be first. That reactor
    /// may be slow, so the total is bounded here: at one and a half times the limit, no reactor
    /// keeps more than its fair share.
    fn must_evict_now(&self, limits: &Limits) -> bool {
        let local_bytes = self.incomplete_bytes;
        let limit = limits.incomplete_bytes_max;
        let excess =
            (local_bytes + self.other_reactors.total.incomplete_bytes).saturating_sub(limit);
        local_bytes > limit
            || excess > limit / 2 && local_bytes > limit / (self.other_reactors.reactors + 1)
    }

    /// Removes and returns the oldest call of the list of incomplete requests, if these use too
    /// much memory. Older reservations are revoked first. Returns `None` if another reactor has an
    /// older request, or larger buffers; see [`Load::wake_next_evictor`].
    pub(crate) fn next_to_evict(&mut self, limits: &Limits) -> Option<CallKey> {
        while self.is_incomplete_over_limit(limits) {
            let must_evict_now = self.must_evict_now(limits);
            let is_next = if self.are_buffers_over_limit(limits) {
                let has_largest = self.buffer_bytes >= self.other_reactors.buffer_bytes_max;
                if (has_largest || must_evict_now) && self.revoke_largest_buffer() {
                    continue;
                }
                false
            } else {
                let (since, _) = self.incomplete_requests.front()?;
                match self.other_reactors.total.oldest_incomplete_at {
                    Some(oldest_elsewhere) => *since <= oldest_elsewhere,
                    None => true,
                }
            };
            if !is_next && !must_evict_now {
                break;
            }
            let (_, owner) = self.incomplete_requests.pop_front()?;
            match owner {
                Owner::Call(call) => return Some(call),
                Owner::TaskReservation { id, generation } => {
                    self.revoke_request_reservation(id, generation)
                }
            }
        }
        None
    }

    /// Wakes the reactor that is next to free memory of incomplete requests.
    pub(crate) fn wake_next_evictor(&self, reporter: &Reporter, limits: &Limits) {
        if self.are_buffers_over_limit(limits) {
            reporter.wake_lowest_ranked(|usage| Some(Reverse(usage.buffer_bytes)));
        } else {
            reporter.wake_lowest_ranked(|usage| usage.oldest_incomplete_at);
        }
    }

    /// Removes complete requests from the list of incomplete ones when it has become long.
    pub(crate) fn prune(&mut self, mut is_incomplete: impl FnMut(&CallKey) -> bool) {
        if self.incomplete_bytes == 0 {
            self.incomplete_requests.clear();
        } else if self.incomplete_requests.len() > self.prune_threshold.max(PRUNE_MIN) {
            let mut incomplete = std::mem::take(&mut self.incomplete_requests);
            incomplete.retain(|(_, owner)| match *owner {
                Owner::Call(call) => is_incomplete(&call),
                Owner::TaskReservation { id, generation } => {
                    self.has_request_reservation(id, generation)
                }
            });
            self.prune_threshold = 2 * incomplete.len();
            self.incomplete_requests = incomplete;
        }
    }
}

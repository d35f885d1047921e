//! Tracks the resource usage of a reactor's connections, and limits each to its fair share under
//! overload.

mod claims;

use std::cmp::Reverse;
use std::collections::VecDeque;

use rustc_hash::FxHashMap;
use tokio::time::Instant;

use crate::Limits;
use crate::call::CallKey;
use crate::member::load_board::{Others, Reporter, Usage};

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
    pub(crate) others: Others,
    /// Requests that were incomplete at some time, the oldest first, with that time. Some of them
    /// are complete by now.
    incomplete: VecDeque<(Instant, Holder)>,
    /// The length at which complete requests are removed from that list.
    prune_at: usize,
    /// The memory reservations of tasks, by their IDs. Their bytes are part of the totals above.
    request_claims: FxHashMap<usize, claims::Counted>,
    buffer_claims: FxHashMap<usize, claims::Counted>,
    response_claims: FxHashMap<usize, claims::Counted>,
    last_claim: u64,
    /// The part of `incomplete_bytes` that is in `buffer_claims`.
    buffer_bytes: usize,
}

/// What holds the memory of an incomplete request.
#[derive(Debug)]
enum Holder {
    Call(CallKey),
    Claim { id: usize, number: u64 },
}

/// The list of incomplete requests may grow to this length before complete ones are removed from
/// it.
const PRUNE_MIN: usize = 1024;

impl Load {
    /// What this reactor reports to the others.
    pub(crate) fn usage(&self) -> Usage {
        Usage {
            connections: self.connections,
            response_claims: self.response_claims.len(),
            calls: self.calls,
            incomplete_bytes: self.incomplete_bytes,
            buffer_bytes: self.buffer_bytes,
            unwritten_bytes: self.unwritten_bytes,
            oldest: self.incomplete.front().map(|(since, _)| *since),
        }
    }

    /// The maximum number of streams that a connection may have open.
    pub(crate) fn streams_max(&self, limits: &Limits) -> usize {
        let calls = self.calls + self.others.total.calls;
        if calls < limits.calls_max { usize::MAX } else { self.share(limits.calls_max) }
    }

    /// Whether unwritten bytes have reached their limit.
    pub(crate) fn is_unwritten_too_much(&self, limits: &Limits) -> bool {
        self.unwritten_bytes + self.others.total.unwritten_bytes >= limits.unwritten_bytes_max
    }

    /// A connection's limit on unwritten bytes: `max`, or, under memory pressure, its fair share if
    /// that is lower.
    pub(crate) fn unwritten_max(&self, limits: &Limits, max: usize) -> usize {
        if self.is_unwritten_too_much(limits) {
            max.min(self.share(limits.unwritten_bytes_max))
        } else {
            max
        }
    }

    fn share(&self, of: usize) -> usize {
        of / (self.connections + self.others.total.connections).max(1)
    }

    /// Updates the total after an incomplete request has changed its size from `before` to `now`.
    pub(crate) fn count_incomplete(&mut self, call: CallKey, before: usize, now: usize) {
        self.incomplete_bytes = self.incomplete_bytes + now - before;
        if before == 0 && now > 0 {
            self.incomplete.push_back((Instant::now(), Holder::Call(call)));
        }
    }

    /// Whether the incomplete requests of all reactors use too much memory.
    pub(crate) fn is_incomplete_too_much(&self, limits: &Limits) -> bool {
        self.incomplete_bytes + self.others.total.incomplete_bytes > limits.incomplete_bytes_max
    }

    /// Buffers that connections merely retain are normally spared, because their clients are not
    /// waiting for anything. Under memory pressure, however, they are capped at half of the limit,
    /// so that idle connections cannot starve large requests.
    fn are_buffers_too_much(&self, limits: &Limits) -> bool {
        self.buffer_bytes + self.others.total.buffer_bytes > limits.incomplete_bytes_max / 2
    }

    /// Whether this reactor must free memory even if another reactor should be first. That reactor
    /// may be slow, so the total is bounded here: at one and a half times the limit, no reactor
    /// keeps more than its fair share.
    fn cannot_wait(&self, limits: &Limits) -> bool {
        let own = self.incomplete_bytes;
        let max = limits.incomplete_bytes_max;
        let excess = (own + self.others.total.incomplete_bytes).saturating_sub(max);
        own > max || excess > max / 2 && own > max / (self.others.reactors + 1)
    }

    /// Removes and returns the oldest call of the list of incomplete requests, if these use too
    /// much memory. Older reservations are revoked first. Returns `None` if another reactor has an
    /// older request, or larger buffers; see [`Load::wake_next_to_end`].
    pub(crate) fn next_to_end(&mut self, limits: &Limits) -> Option<CallKey> {
        while self.is_incomplete_too_much(limits) {
            let cannot_wait = self.cannot_wait(limits);
            let is_next = if self.are_buffers_too_much(limits) {
                let has_most = self.buffer_bytes >= self.others.buffer_bytes_max;
                if (has_most || cannot_wait) && self.end_largest_buffer_claim().is_some() {
                    continue;
                }
                false
            } else {
                let (since, _) = self.incomplete.front()?;
                self.others.total.oldest.is_none_or(|oldest| *since <= oldest)
            };
            if !is_next && !cannot_wait {
                break;
            }
            match self.incomplete.pop_front()?.1 {
                Holder::Call(call) => return Some(call),
                Holder::Claim { id, number } => self.end_request_claim(id, number),
            }
        }
        None
    }

    /// Wakes the reactor that is next to free memory of incomplete requests.
    pub(crate) fn wake_next_to_end(&self, reporter: &Reporter, limits: &Limits) {
        if self.are_buffers_too_much(limits) {
            reporter.wake_first(|usage| Some(Reverse(usage.buffer_bytes)));
        } else {
            reporter.wake_first(|usage| usage.oldest);
        }
    }

    /// Removes complete requests from the list of incomplete ones when it has become long.
    pub(crate) fn prune(&mut self, mut is_incomplete: impl FnMut(&CallKey) -> bool) {
        if self.incomplete_bytes == 0 {
            self.incomplete.clear();
        } else if self.incomplete.len() > self.prune_at.max(PRUNE_MIN) {
            let mut incomplete = std::mem::take(&mut self.incomplete);
            incomplete.retain(|(_, holder)| match *holder {
                Holder::Call(call) => is_incomplete(&call),
                Holder::Claim { id, number } => self.has_request_claim(id, number),
            });
            self.prune_at = 2 * incomplete.len();
            self.incomplete = incomplete;
        }
    }
}

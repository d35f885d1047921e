//! Linearizable reads with `ReadIndex`. The leader confirms a read at an index, and the read is
//! ready once this index is applied.

use std::cmp::Ordering;
use std::collections::VecDeque;

use crate::message::ReadDelay;

/// How many client timeouts a read is kept. The RPC layer does not wait longer: a read that arrives
/// while others are waiting gets the time of two rounds, and the RPC layer's clock may be slightly
/// behind this one.
const RETENTION_TIMEOUTS: u32 = 3;

/// A read that the RPC layer is waiting for.
#[derive(Clone, Copy, Debug)]
struct Read {
    id: u64,
    /// The tick in which it arrived.
    arrived_tick: u64,
}

/// Reads in progress. One read index request serves all reads that have arrived since the previous
/// request.
#[derive(Debug)]
pub(crate) struct Reads {
    /// Reads for which no request was made yet.
    queued: Vec<Read>,
    /// Reads for which a request was made, by the number of the request, oldest first. A request
    /// without reads retries the earlier ones.
    issued: VecDeque<(u64, Vec<Read>)>,
    /// Reads that the leader has confirmed, with their index.
    confirmed: Vec<(u64, Vec<Read>)>,
    /// Ticks since startup.
    ticks: u64,
    /// The member's ID, and the number at which the contexts of this start begin. They make
    /// contexts unique in the cluster, so that a response for another member or for an earlier
    /// start never confirms a read here.
    member_id: u64,
    context_seed: u64,
    /// The number of requests made.
    issued_count: u64,
    /// Ticks without a response since the last request.
    ticks_since_request: u32,
    /// Ticks since the oldest request without a response.
    ticks_without_response: u32,
    retry_ticks: u32,
    timeout_ticks: u32,
    /// Whether to retry the request even if no new read has arrived.
    needs_retry: bool,
}

impl Reads {
    /// `retry_ticks` is the number of ticks without a response after which the request to the
    /// leader is retried. `timeout_ticks` is the number of ticks after which clients give up. For
    /// `context_seed`, see [`crate::Options::seed`].
    pub(crate) fn new(
        member_id: u64,
        context_seed: u64,
        retry_ticks: u32,
        timeout_ticks: u32,
    ) -> Self {
        Self {
            queued: Vec::new(),
            issued: VecDeque::new(),
            confirmed: Vec::new(),
            ticks: 0,
            member_id,
            context_seed,
            issued_count: 0,
            ticks_since_request: 0,
            ticks_without_response: 0,
            retry_ticks: retry_ticks.max(1),
            timeout_ticks: timeout_ticks.max(1),
            needs_retry: false,
        }
    }

    pub(crate) fn request(&mut self, id: u64) {
        if self.ticks_without_response >= self.timeout_ticks {
            // The clients of the earlier reads have given up; this read begins to wait now.
            self.ticks_since_request = 0;
            self.ticks_without_response = 0;
        }
        self.queued.push(Read { id, arrived_tick: self.ticks });
    }

    /// Retries the request if a response is late, because the request or the response may be lost.
    /// A response to an earlier request still counts. So a network that is slower than the retries
    /// delays reads, but does not stop them.
    pub(crate) fn tick(&mut self) -> Option<ReadDelay> {
        self.ticks += 1;
        if self.ticks.is_multiple_of(self.timeout_ticks.into()) {
            self.drop_expired();
        }
        if self.issued.is_empty() && self.queued.is_empty() {
            self.ticks_since_request = 0;
            self.ticks_without_response = 0;
            return None;
        }
        self.ticks_since_request += 1;
        self.ticks_without_response = self.ticks_without_response.saturating_add(1);
        let is_due = self.ticks_since_request >= self.retry_ticks;
        if is_due {
            self.ticks_since_request = 0;
            self.needs_retry = !self.issued.is_empty();
        }
        match self.ticks_without_response.cmp(&self.timeout_ticks) {
            Ordering::Less if is_due => {
                Some(ReadDelay::Retried { request: self.issued_count, ticks: self.retry_ticks })
            }
            Ordering::Equal => Some(ReadDelay::TimedOut { ticks: self.timeout_ticks }),
            _ => None,
        }
    }

    /// Drops reads whose clients have given up, so that they do not pile up on a member without a
    /// leader.
    fn drop_expired(&mut self) {
        let retention_ticks = u64::from(self.timeout_ticks) * u64::from(RETENTION_TIMEOUTS);
        let oldest = self.ticks.saturating_sub(retention_ticks);
        let is_live = |read: &Read| read.arrived_tick >= oldest;
        self.queued.retain(is_live);
        self.issued.iter_mut().for_each(|(_, reads)| reads.retain(is_live));
        while self.issued.front().is_some_and(|(_, reads)| reads.is_empty()) {
            self.issued.pop_front();
        }
        self.confirmed.retain_mut(|(_, reads)| {
            reads.retain(is_live);
            !reads.is_empty()
        });
    }

    /// Whether there are reads whose clients have not given up.
    pub(crate) fn are_waiting(&self) -> bool {
        let is_empty = self.issued.is_empty() && self.queued.is_empty();
        !is_empty && self.ticks_without_response < self.timeout_ticks
    }

    /// Whether reads wait for nothing but the application of their index.
    pub(crate) fn are_confirmed(&self) -> bool {
        !self.confirmed.is_empty()
    }

    /// Handles a change of the leader: all reads need a new request, with a new context.
    pub(crate) fn reissue(&mut self) {
        self.ticks_since_request = 0;
        self.needs_retry = false;
        for (_, reads) in self.issued.drain(..) {
            self.queued.extend(reads);
        }
    }

    /// The context for a new read index request, if one is needed.
    pub(crate) fn issue(&mut self) -> Option<[u8; 16]> {
        if self.queued.is_empty() && !self.needs_retry {
            return None;
        }
        self.needs_retry = false;
        self.issued_count += 1;
        self.issued.push_back((self.issued_count, std::mem::take(&mut self.queued)));
        Some(self.context(self.issued_count))
    }

    fn context(&self, number: u64) -> [u8; 16] {
        let mut context = [0; 16];
        context[..8].copy_from_slice(&self.member_id.to_be_bytes());
        context[8..].copy_from_slice(&self.context_seed.wrapping_add(number).to_be_bytes());
        context
    }

    /// Handles the leader's response. It also confirms all earlier requests, because its index is
    /// not older than theirs would be.
    pub(crate) fn handle_confirmation(&mut self, context: &[u8], index: u64) {
        let matching = self.issued.iter().find(|&&(number, _)| self.context(number) == context);
        let Some(&(confirmed, _)) = matching else { return };
        while self.issued.front().is_some_and(|&(number, _)| number <= confirmed) {
            let (_, reads) = self.issued.pop_front().expect("checked above");
            self.confirmed.push((index, reads));
        }
        self.ticks_since_request = 0;
        self.ticks_without_response = 0;
    }

    /// Takes the reads whose index is applied.
    pub(crate) fn take_ready(&mut self, applied: u64) -> Vec<u64> {
        let mut ready = Vec::new();
        self.confirmed.retain_mut(|(index, reads)| {
            if *index > applied {
                return true;
            }
            ready.extend(reads.iter().map(|read| read.id));
            if self.queued.capacity() == 0 {
                // The next reads reuse the memory.
                reads.clear();
                std::mem::swap(&mut self.queued, reads);
            }
            false
        });
        ready
    }
}

#[cfg(test)]
mod tests;

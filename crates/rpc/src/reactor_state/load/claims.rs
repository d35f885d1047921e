//! The part of a reactor's load that its tasks hold for HTTP clients: requests of the gateway and
//! of HTTP endpoints, WebSockets, and responses to them.

use tokio::time::Instant;

use super::{Holder, Load};
use crate::Limits;
use crate::task::claim::{ClaimEnd, ClaimReport, Purpose};

/// A reservation that is not empty.
#[derive(Debug)]
pub(super) struct Counted {
    bytes: usize,
    end: ClaimEnd,
    /// Distinguishes this use of the reservation from earlier ones, which have older entries in the
    /// list of incomplete requests.
    number: u64,
    /// When the reservation began, or last became smaller.
    progress: Instant,
}

impl Load {
    /// Updates the totals after a reservation has changed its size.
    pub(crate) fn count_claim(&mut self, report: ClaimReport, now: Instant) {
        let ClaimReport { purpose, bytes, end } = report;
        if end.is_signalled() {
            // It was subtracted from the totals when it was revoked.
            return;
        }
        let (claims, total) = match purpose {
            Purpose::Request => (&mut self.request_claims, &mut self.incomplete_bytes),
            Purpose::Buffer => (&mut self.buffer_claims, &mut self.incomplete_bytes),
            Purpose::Response => (&mut self.response_claims, &mut self.unwritten_bytes),
        };
        let id = end.id();
        let claim = claims.entry(id).or_insert_with(|| {
            self.last_claim += 1;
            if purpose == Purpose::Request {
                self.incomplete.push_back((now, Holder::Claim { id, number: self.last_claim }));
            }
            Counted { bytes: 0, end, number: self.last_claim, progress: now }
        });
        if bytes < claim.bytes {
            claim.progress = now;
        }
        if purpose == Purpose::Buffer {
            self.buffer_bytes = self.buffer_bytes + bytes - claim.bytes;
        }
        *total = *total + bytes - std::mem::replace(&mut claim.bytes, bytes);
        if bytes == 0 {
            claims.remove(&id);
        }
    }

    /// Whether this entry in the list of incomplete requests is still current.
    pub(super) fn has_request_claim(&self, id: usize, number: u64) -> bool {
        self.request_claims.get(&id).is_some_and(|claim| claim.number == number)
    }

    pub(super) fn end_request_claim(&mut self, id: usize, number: u64) {
        if self.has_request_claim(id, number)
            && let Some(claim) = self.request_claims.remove(&id)
        {
            self.incomplete_bytes -= claim.bytes;
            claim.end.signal();
        }
    }

    /// Ends the connection that keeps the largest buffers; `None` if there is none.
    pub(super) fn end_largest_buffer_claim(&mut self) -> Option<()> {
        let (&id, _) = self.buffer_claims.iter().max_by_key(|(_, claim)| claim.bytes)?;
        let claim = self.buffer_claims.remove(&id)?;
        self.buffer_bytes -= claim.bytes;
        self.incomplete_bytes -= claim.bytes;
        claim.end.signal();
        Some(())
    }

    /// Aborts responses whose clients have stopped reading and hold more than their fair share,
    /// while unwritten responses exceed their memory limit. Called about once a second.
    pub(crate) fn end_stalled_claims(&mut self, limits: &Limits, now: Instant) {
        if !self.is_unwritten_too_much(limits) {
            return;
        }
        let others = self.others.total.connections + self.others.total.response_claims;
        let clients = self.connections + self.response_claims.len() + others;
        let share = limits.unwritten_bytes_max / clients.max(1);
        let stalled = self.response_claims.extract_if(|_, claim| {
            claim.bytes >= share && claim.progress + limits.stall_timeout <= now
        });
        for (_, claim) in stalled {
            tracing::warn!(
                "unread-bytes" = claim.bytes,
                "ending an HTTP response whose client has stopped reading, because memory for responses is short"
            );
            self.unwritten_bytes -= claim.bytes;
            claim.end.signal();
        }
    }
}

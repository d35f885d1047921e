//! The part of a reactor's load that its tasks hold for HTTP clients: requests of the gateway and
//! of HTTP endpoints, WebSockets, and responses to them.

use tokio::time::Instant;

use super::{Load, Owner};
use crate::Limits;
use crate::task::reservation::{Purpose, ReservationUpdate, RevokeHandle};

/// A reservation that is not empty.
#[derive(Debug)]
pub(super) struct TrackedReservation {
    bytes: usize,
    handle: RevokeHandle,
    /// Distinguishes this use of the reservation from earlier ones, which have older entries in the
    /// list of incomplete requests.
    generation: u64,
    /// When the reservation started, or last became smaller.
    last_progress_at: Instant,
}

impl Load {
    /// Updates the totals after a reservation has changed its size.
    pub(crate) fn on_reservation_update(&mut self, update: ReservationUpdate, now: Instant) {
        let ReservationUpdate { purpose, bytes, handle } = update;
        if handle.is_revoked() {
            // It was subtracted from the totals when it was revoked.
            return;
        }
        let (reservations, total) = match purpose {
            Purpose::Request => (&mut self.request_reservations, &mut self.incomplete_bytes),
            Purpose::Buffer => (&mut self.buffer_reservations, &mut self.incomplete_bytes),
            Purpose::Response => (&mut self.response_reservations, &mut self.unwritten_bytes),
        };
        let id = handle.id();
        let reservation = reservations.entry(id).or_insert_with(|| {
            self.last_generation += 1;
            if purpose == Purpose::Request {
                self.incomplete_requests.push_back((
                    now,
                    Owner::TaskReservation { id, generation: self.last_generation },
                ));
            }
            TrackedReservation {
                bytes: 0,
                handle,
                generation: self.last_generation,
                last_progress_at: now,
            }
        });
        if bytes < reservation.bytes {
            reservation.last_progress_at = now;
        }
        if purpose == Purpose::Buffer {
            self.buffer_bytes = self.buffer_bytes + bytes - reservation.bytes;
        }
        *total = *total + bytes - std::mem::replace(&mut reservation.bytes, bytes);
        if bytes == 0 {
            reservations.remove(&id);
        }
    }

    /// Whether this entry in the list of incomplete requests is still current.
    pub(super) fn has_request_reservation(&self, id: usize, generation: u64) -> bool {
        self.request_reservations
            .get(&id)
            .is_some_and(|reservation| reservation.generation == generation)
    }

    pub(super) fn revoke_request_reservation(&mut self, id: usize, generation: u64) {
        if self.has_request_reservation(id, generation)
            && let Some(reservation) = self.request_reservations.remove(&id)
        {
            self.incomplete_bytes -= reservation.bytes;
            reservation.handle.revoke();
        }
    }

    /// Revokes the largest buffer reservation, which closes its connection. Returns whether there
    /// was one.
    pub(super) fn revoke_largest_buffer(&mut self) -> bool {
        let largest =
            self.buffer_reservations.iter().max_by_key(|(_, reservation)| reservation.bytes);
        let Some((&id, _)) = largest else { return false };
        let Some(reservation) = self.buffer_reservations.remove(&id) else { return false };
        self.buffer_bytes -= reservation.bytes;
        self.incomplete_bytes -= reservation.bytes;
        reservation.handle.revoke();
        true
    }

    /// Aborts responses whose clients have stopped reading and hold more than their fair share,
    /// while unwritten responses exceed their memory limit. Called about once a second.
    pub(crate) fn revoke_stalled_responses(&mut self, limits: &Limits, now: Instant) {
        if !self.is_unwritten_over_limit(limits) {
            return;
        }
        let other_clients =
            self.other_reactors.total.connections + self.other_reactors.total.response_reservations;
        let clients = self.connections + self.response_reservations.len() + other_clients;
        let fair_share = limits.unwritten_bytes_max / clients.max(1);
        let stalled = self.response_reservations.extract_if(|_, reservation| {
            reservation.bytes >= fair_share
                && reservation.last_progress_at + limits.stall_timeout <= now
        });
        for (_, reservation) in stalled {
            tracing::warn!(
                "unread-bytes" = reservation.bytes,
                "ending an HTTP response whose client has stopped reading, because memory for responses is short"
            );
            self.unwritten_bytes -= reservation.bytes;
            reservation.handle.revoke();
        }
    }
}

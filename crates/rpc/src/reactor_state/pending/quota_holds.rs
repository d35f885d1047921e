//! What proposals hold of the prefix quotas, both while their calls wait and afterwards.

use std::collections::BTreeSet;

use bytes::Bytes;
use mvcc::quota::{InDoubtReservations, QuotaReservation};
use replica::admission::KeyScope;
use tokio::time::Instant;

use crate::Link;

/// A write's share of the prefix quotas. Dropping it releases the reservation.
#[derive(Debug)]
pub(crate) struct QuotaHold(Kind);

/// The common case needs no allocation.
#[derive(Debug)]
enum Kind {
    /// The write touches only the keys that it names.
    Keys(QuotaReservation),
    /// The write also scans a range.
    Range(Box<(QuotaReservation, KeyScope)>),
    /// The write is proposed inside the transaction of its [`mvcc::quota::PinnedValue`].
    Pinned(Box<Pinned>),
}

#[derive(Debug)]
struct Pinned {
    /// The encoded transaction, until it has become `entry`.
    wrapping_txn: Vec<u8>,
    /// The log entry that is proposed in place of the request's own.
    entry: Bytes,
    reservation: Option<QuotaReservation>,
}

impl QuotaHold {
    #[inline]
    pub(crate) fn new(reservation: QuotaReservation, key_scope: KeyScope) -> Self {
        Self(match key_scope {
            KeyScope::Keys => Kind::Keys(reservation),
            _ => Kind::Range(Box::new((reservation, key_scope))),
        })
    }

    pub(crate) fn pinned(wrapping_txn: Vec<u8>, reservation: Option<QuotaReservation>) -> Self {
        Self(Kind::Pinned(Box::new(Pinned { wrapping_txn, entry: Bytes::new(), reservation })))
    }

    #[inline]
    pub(super) fn key_scope(&self) -> KeyScope {
        if let Kind::Range(range) = &self.0 { range.1 } else { KeyScope::Keys }
    }

    /// Lets `encode` turn the transaction around a pinned put into its log entry.
    #[inline]
    pub(super) fn encode_wrapper(&mut self, encode: impl FnOnce(&[u8]) -> Bytes) {
        if let Kind::Pinned(pinned) = &mut self.0 {
            pinned.entry = encode(&std::mem::take(&mut pinned.wrapping_txn));
        }
    }

    /// The log entry that is proposed in place of a pinned put.
    #[inline]
    pub(super) fn wrapper(&self) -> Option<&Bytes> {
        if let Kind::Pinned(pinned) = &self.0 { Some(&pinned.entry) } else { None }
    }
}

/// The holds of writes that have ended without a result, but may still be applied.
#[derive(Debug, Default)]
pub(super) struct InDoubtHolds {
    reservations: InDoubtReservations,
    pinned_ids: BTreeSet<u64>,
    last_probe_at: Option<Instant>,
}

impl InDoubtHolds {
    pub(super) fn add(&mut self, id: u64, hold: QuotaHold) {
        let reservation = match hold.0 {
            Kind::Keys(reservation) => Some(reservation),
            Kind::Range(range) => Some(range.0),
            Kind::Pinned(pinned) => {
                self.pinned_ids.insert(id);
                pinned.reservation
            }
        };
        if let Some(reservation) = reservation {
            self.reservations.add(reservation);
        }
    }

    /// Records that a proposal without a waiting call was applied. Returns whether it was pinned.
    pub(super) fn on_applied(&mut self, id: u64) -> bool {
        let was_pinned = self.pinned_ids.remove(&id);
        self.reservations.on_applied(id);
        if self.reservations.is_empty() {
            self.pinned_ids.clear();
        }
        was_pinned
    }

    /// Whether to propose a probe, which releases the earlier holds when it is applied.
    pub(super) fn is_probe_due(&self, link: &Link, now: Instant) -> bool {
        !self.reservations.is_empty()
            && link.state.has_leader()
            && self.last_probe_at.is_none_or(|at| now >= at + link.limits.election_timeout)
    }

    pub(super) fn on_probe(&mut self, id: u64, now: Instant) {
        self.last_probe_at = Some(now);
        self.reservations.on_probe(id);
    }
}

//! Quota reservations for in-flight writes, and the queue of writes that wait for them.
//!
//! A [`QuotaReservation`] and a [`QueuePosition`] are RAII guards, so no exit path of a write can
//! leak them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

/// The sum of some puts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Reservation {
    /// The bytes of the keys and values in their requests.
    pub(super) bytes: u64,
    pub(super) puts: u64,
    /// How many of them have `ignore_value`. Each stores a value whose size is not known until it
    /// is applied.
    pub(super) copies: u64,
}

/// The reservations and the wait queue of one prefix.
#[derive(Debug, Default)]
pub(super) struct WaitQueue {
    prefix: Arc<[u8]>,
    bytes: AtomicU64,
    puts: AtomicU64,
    copies: AtomicU64,
    waiters: AtomicU64,
    /// The sequence numbers of the writes that are blocked by reservations.
    blocked_sequences: Mutex<BTreeSet<u64>>,
    recheck_count: AtomicU64,
}

impl WaitQueue {
    #[inline]
    pub(super) fn load(&self) -> Reservation {
        Reservation {
            bytes: self.bytes.load(Relaxed),
            puts: self.puts.load(Relaxed),
            copies: self.copies.load(Relaxed),
        }
    }

    #[inline]
    pub(super) fn has_waiters(&self) -> bool {
        self.waiters.load(Relaxed) > 0
    }

    /// Whether no write that is older than the one with this number waits for quota.
    pub(super) fn is_next(&self, sequence: u64) -> bool {
        self.blocked_sequences.lock().first().is_none_or(|first| *first >= sequence)
    }

    #[inline]
    fn adjust(&self, amount: Reservation, change: impl Fn(&AtomicU64, u64, Ordering) -> u64) {
        change(&self.bytes, amount.bytes, Relaxed);
        change(&self.puts, amount.puts, Relaxed);
        if amount.copies > 0 {
            change(&self.copies, amount.copies, Relaxed);
        }
    }
}

/// One queue per prefix. It is separate from the account, because a child prefix can have
/// reservations before its first key is created and after its last is deleted.
#[derive(Debug, Default)]
pub(super) struct WaitQueues {
    by_prefix: BTreeMap<Arc<[u8]>, Weak<WaitQueue>>,
    /// The map size at which unused queues are purged.
    purge_at_len: usize,
    last_sequence: u64,
}

impl WaitQueues {
    pub(super) fn of(&mut self, prefix: &Arc<[u8]>) -> Arc<WaitQueue> {
        if let Some(queue) = self.by_prefix.get(prefix).and_then(Weak::upgrade) {
            return queue;
        }
        if self.by_prefix.len() >= self.purge_at_len {
            self.by_prefix.retain(|_, queue| queue.strong_count() > 0);
            self.purge_at_len = 2 * self.by_prefix.len();
        }
        let queue = Arc::new(WaitQueue { prefix: Arc::clone(prefix), ..WaitQueue::default() });
        self.by_prefix.insert(Arc::clone(prefix), Arc::downgrade(&queue));
        queue
    }

    /// The sequence number of a write that begins to wait.
    pub(super) fn next_sequence(&mut self) -> u64 {
        self.last_sequence += 1;
        self.last_sequence
    }
}

/// The quota reservation of an admitted write. Drop it when the write is applied, or can never be;
/// see [`InDoubtReservations`].
#[derive(Debug)]
pub struct QuotaReservation(ReservationKind);

/// The common case needs no allocation. Both variants are small, because every proposal has a field
/// for one.
#[derive(Debug)]
enum ReservationKind {
    Put(Arc<WaitQueue>, u32),
    PerPrefix(Box<PerPrefix>),
}

#[derive(Debug)]
struct PerPrefix(Vec<(Arc<WaitQueue>, Reservation)>);

#[inline]
fn put_reservation(size: u32) -> Reservation {
    Reservation { bytes: size.into(), puts: 1, copies: 0 }
}

impl QuotaReservation {
    #[inline]
    pub(super) fn of_put(queue: &Arc<WaitQueue>, size: u32) -> Self {
        queue.adjust(put_reservation(size), AtomicU64::fetch_add);
        Self(ReservationKind::Put(Arc::clone(queue), size))
    }

    pub(super) fn of(amounts: Vec<(Arc<WaitQueue>, Reservation)>) -> Self {
        amounts.iter().for_each(|(queue, amount)| queue.adjust(*amount, AtomicU64::fetch_add));
        Self(ReservationKind::PerPrefix(Box::new(PerPrefix(amounts))))
    }
}

impl Drop for QuotaReservation {
    #[inline]
    fn drop(&mut self) {
        match &self.0 {
            ReservationKind::Put(queue, size) => {
                queue.adjust(put_reservation(*size), AtomicU64::fetch_sub)
            }
            ReservationKind::PerPrefix(amounts) => {
                amounts
                    .0
                    .iter()
                    .for_each(|(queue, amount)| queue.adjust(*amount, AtomicU64::fetch_sub));
            }
        }
    }
}

/// The queue position of a write that waits for earlier writes to its prefix. While it lacks quota,
/// later writes do not overtake it.
#[derive(Debug)]
pub struct QueuePosition {
    queue: Arc<WaitQueue>,
    sequence: u64,
    /// The reservations that block it; `None` if it waits only for an older write.
    blocked_by: Option<Reservation>,
}

impl QueuePosition {
    pub(super) fn new(
        queue: Arc<WaitQueue>,
        sequence: u64,
        blocked_by: Option<Reservation>,
    ) -> Self {
        queue.waiters.fetch_add(1, Relaxed);
        if blocked_by.is_some() {
            queue.blocked_sequences.lock().insert(sequence);
        }
        Self { queue, sequence, blocked_by }
    }

    /// The prefix for which the write waits.
    #[must_use]
    pub fn prefix(&self) -> &Arc<[u8]> {
        &self.queue.prefix
    }

    /// Leaves the queue in order to be checked again.
    pub(super) fn into_sequence(self) -> u64 {
        self.queue.recheck_count.fetch_add(1, Relaxed);
        self.sequence
    }

    /// How often writes that have waited for the prefix were checked again.
    #[must_use]
    pub fn recheck_count(&self) -> u64 {
        self.queue.recheck_count.load(Relaxed)
    }

    /// The sequence number within the prefix's queue. A caller with several waiting writes checks
    /// them in this order.
    #[must_use]
    pub fn sequence(&self) -> u64 {
        self.sequence
    }

    /// Whether the write should be checked again.
    #[must_use]
    pub fn is_due(&self) -> bool {
        self.blocked_by != Some(self.queue.load()) && self.queue.is_next(self.sequence)
    }
}

impl Drop for QueuePosition {
    fn drop(&mut self) {
        self.queue.blocked_sequences.lock().remove(&self.sequence);
        self.queue.waiters.fetch_sub(1, Relaxed);
    }
}

/// The reservations of in-doubt writes: proposals whose results are no longer awaited. Such a write
/// may still be applied, so a stalled disk would otherwise give a tenant its quota anew with each
/// timeout.
///
/// Their owner proposes no-op *probes* as barriers. Proposals are not reordered, so a write that is
/// not applied before a later probe never will be.
#[derive(Debug, Default)]
pub struct InDoubtReservations {
    awaiting_probe: Vec<QuotaReservation>,
    /// The ID of each probe, with the reservations that were added since the probe before.
    probes: Vec<(u64, Vec<QuotaReservation>)>,
}

impl InDoubtReservations {
    /// Keeps a reservation until a later probe is applied.
    pub fn add(&mut self, reservation: QuotaReservation) {
        self.awaiting_probe.push(reservation);
    }

    /// Whether there are no reservations. Otherwise a probe must be proposed from time to time,
    /// because probes can be lost.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.awaiting_probe.is_empty() && self.probes.is_empty()
    }

    /// Records that a probe is proposed under this ID.
    pub fn on_probe(&mut self, id: u64) {
        self.probes.push((id, std::mem::take(&mut self.awaiting_probe)));
    }

    /// Records that the proposal with this ID is applied, which may be a probe.
    pub fn on_applied(&mut self, id: u64) {
        let Some(pos) = self.probes.iter().position(|(probe, _)| *probe == id) else { return };
        self.probes.drain(..=pos);
        if self.probes.iter().all(|(_, reservations)| reservations.is_empty()) {
            self.probes.clear();
        }
    }
}

//! The primary lessor, which tracks lease expiry on the Raft leader.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::{Lease, Succession, Table};

/// How often the remaining TTL of longer leases is checkpointed, if the feature gate
/// `LeaseCheckpoint` is on, as in etcd.
pub const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(5 * 60);
/// The time from an election to the first checkpoints. It then doubles up to the interval, so that
/// leases also expire if no leader lasts for that long.
// DIFF(etcd): in etcd, a new leader waits for a whole interval.
pub const FIRST_CHECKPOINT_AFTER: Duration = Duration::from_secs(2);
/// The grace period between finding an expired lease and returning it for revocation. If the
/// process was suspended, the keep-alives that have waited in its sockets arrive meanwhile.
const EXPIRY_GRACE_PERIOD: Duration = Duration::from_millis(100);
/// The time after which the revocation of a lease is retried.
const REVOKE_RETRY_INTERVAL: Duration = Duration::from_secs(3);

/// When a lease is due in a queue. Deadlines are ordered by time first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Deadline {
    at: Duration,
    id: i64,
}

/// What a timer counts from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Start {
    /// A former leader's term checkpoint. The lease cannot have been renewed since.
    Checkpoint,
    /// The election or the grant.
    Unrenewed,
    /// A keep-alive in this term.
    KeepAlive,
}

/// The expiry timer of one lease.
#[derive(Debug)]
struct Timer {
    /// The lease, as the primary has last seen it.
    lease: Lease,
    start: Start,
    expiry: Duration,
    /// Its place in [`Primary::expiry_queue`]. A keep-alive leaves it there, so this may be before
    /// `expiry`.
    wake_at: Duration,
    /// Its place in [`Primary::checkpoint_queue`].
    checkpoint_at: Option<Duration>,
}

impl Timer {
    /// Lets the lease last for at least this many seconds after `from`.
    fn extend(&mut self, seconds: i64, from: Duration) {
        let ttl = Duration::from_secs(seconds.max(0).cast_unsigned());
        self.expiry = self.expiry.max(from.saturating_add(ttl));
    }
}

/// A lease's remaining TTL according to the Raft log.
fn replicated_ttl(lease: Lease) -> i64 {
    if lease.remaining_ttl > 0 { lease.remaining_ttl } else { lease.ttl }
}

/// The times at which leases expire.
#[derive(Debug)]
pub struct Primary {
    has_checkpoints: bool,
    succession: Succession,
    elected_at: Duration,
    timers: BTreeMap<i64, Timer>,
    /// When to check each lease. Invariant: holds exactly the `wake_at` of all timers.
    expiry_queue: BTreeSet<Deadline>,
    /// Invariant: holds exactly the `checkpoint_at` of all timers.
    checkpoint_queue: BTreeSet<Deadline>,
    /// When leases were found due, until all of those are handed out.
    expiry_detected_at: Option<Duration>,
}

impl Primary {
    /// Starts the timers at `now`, with each lease's remaining TTL according to the Raft log.
    #[must_use]
    pub fn new(
        table: &Table,
        has_checkpoints: bool,
        succession: Succession,
        now: Duration,
    ) -> Self {
        let mut primary = Self {
            has_checkpoints,
            succession,
            elected_at: now,
            timers: BTreeMap::new(),
            expiry_queue: BTreeSet::new(),
            checkpoint_queue: BTreeSet::new(),
            expiry_detected_at: None,
        };
        for (&id, &lease) in &table.leases {
            let checkpoint_after = if primary.has_etcd_checkpoints(lease) {
                Some(FIRST_CHECKPOINT_AFTER)
            } else {
                succession.checkpoint_interval
            };
            primary.start_timer(id, lease, now, checkpoint_after);
        }
        primary
    }

    /// Whether a lease gets etcd's checkpoints instead of term checkpoints.
    fn has_etcd_checkpoints(&self, lease: Lease) -> bool {
        self.has_checkpoints && lease.ttl > CHECKPOINT_INTERVAL.as_secs().cast_signed()
    }

    /// Extends the leases that a former leader may have renewed, as if their timers had started at
    /// `from`. No lease is shortened.
    pub fn extend(&mut self, from: Duration) {
        for timer in self.timers.values_mut().filter(|timer| timer.start != Start::Checkpoint) {
            timer.extend(replicated_ttl(timer.lease), from);
        }
    }

    /// Follows an entry about a lease that was applied, whether it has had an effect or not. The
    /// timer of a new lease starts at `now`.
    pub fn follow(&mut self, id: i64, table: &Table, now: Duration) {
        let lease = table.get(id);
        if let (Some(lease), Some(timer)) = (lease, self.timers.get_mut(&id))
            && lease.generation == timer.lease.generation
            && (timer.start == Start::KeepAlive
                || self.succession.inherited(lease.remaining_ttl).is_none())
        {
            // The former leader has cleared a checkpoint for a keep-alive.
            if timer.start == Start::Checkpoint && !self.succession.is_own(lease.remaining_ttl) {
                timer.start = Start::Unrenewed;
                timer.extend(replicated_ttl(lease), now);
            } else if replicated_ttl(lease) > replicated_ttl(timer.lease) {
                timer.extend(replicated_ttl(lease), now);
            }
            timer.lease = lease;
            return;
        }
        if let Some(timer) = self.timers.remove(&id) {
            self.expiry_queue.remove(&Deadline { at: timer.wake_at, id });
            if let Some(at) = timer.checkpoint_at {
                self.checkpoint_queue.remove(&Deadline { at, id });
            }
        }
        if let Some(lease) = lease {
            let checkpoint_after = self.has_etcd_checkpoints(lease).then_some(CHECKPOINT_INTERVAL);
            self.start_timer(id, lease, now, checkpoint_after);
        }
    }

    fn start_timer(
        &mut self,
        id: i64,
        lease: Lease,
        now: Duration,
        checkpoint_after: Option<Duration>,
    ) {
        let start = Start::Unrenewed;
        let mut timer = Timer { lease, start, expiry: now, wake_at: now, checkpoint_at: None };
        if let Some(remaining) = self.succession.inherited(lease.remaining_ttl) {
            timer.start = Start::Checkpoint;
            timer.expiry = self.elected_at + remaining;
        } else {
            timer.extend(replicated_ttl(lease), now);
        }
        timer.wake_at = timer.expiry;
        // A term checkpoint is replaced at once, because the next leader may know only this term.
        timer.checkpoint_at = if lease.remaining_ttl < 0 {
            Some(self.elected_at)
        } else {
            let ttl = Duration::from_secs(lease.ttl.max(0).cast_unsigned());
            checkpoint_after.filter(|after| *after < ttl).map(|after| now + after)
        };
        self.expiry_queue.insert(Deadline { at: timer.wake_at, id });
        self.checkpoint_queue.extend(timer.checkpoint_at.map(|at| Deadline { at, id }));
        self.timers.insert(id, timer);
    }

    /// Whether there is no lease.
    #[inline]
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.timers.is_empty()
    }

    /// The lease with this ID, as of the last entry about it that was followed.
    #[must_use]
    pub fn get(&self, id: i64) -> Option<Lease> {
        self.timers.get(&id).map(|timer| timer.lease)
    }

    /// Resets a lease to its full TTL, if it exists.
    pub fn renew(&mut self, id: i64, now: Duration) {
        if let Some(timer) = self.timers.get_mut(&id) {
            timer.start = Start::KeepAlive;
            timer.extend(timer.lease.ttl, now);
        }
    }

    /// Whether a lease has expired but still exists.
    #[must_use]
    pub fn is_expired(&self, id: i64, now: Duration) -> bool {
        self.timers.get(&id).is_some_and(|timer| timer.expiry <= now)
    }

    /// The whole seconds until a lease expires, rounded towards zero; negative if it has expired.
    /// The moment `now` counts as over, so a new lease has less than its TTL, as on etcd's running
    /// clock.
    #[must_use]
    pub fn remaining(&self, id: i64, now: Duration) -> Option<i64> {
        let expiry = self.timers.get(&id)?.expiry;
        Some(match expiry.checked_sub(now + Duration::from_nanos(1)) {
            Some(remaining) => remaining.as_secs().cast_signed(),
            None => -(now - expiry).as_secs().cast_signed(),
        })
    }

    /// Sorts IDs so that the next lease to expire comes first. Leases that the primary has not seen
    /// yet come last.
    pub fn sort(&self, ids: &mut [i64]) {
        ids.sort_by_cached_key(|id| {
            self.timers.get(id).map_or(Duration::MAX, |timer| timer.expiry)
        });
    }

    /// When [`Primary::take_expired`] should next be called.
    #[must_use]
    pub fn next_expiry(&self) -> Option<Duration> {
        match self.expiry_detected_at {
            Some(detected_at) => Some(detected_at + EXPIRY_GRACE_PERIOD),
            None => self.expiry_queue.first().map(|deadline| deadline.at),
        }
    }

    /// When [`Primary::take_checkpoints`] should next be called.
    #[must_use]
    pub fn next_checkpoint(&self) -> Option<Duration> {
        self.checkpoint_queue.first().map(|deadline| deadline.at)
    }

    /// The next expired leases to revoke together. A lease that is neither revoked nor renewed is
    /// returned again after 3 s.
    // DIFF(etcd): etcd revokes up to 500 leases every half second, however many keys they have.
    pub fn take_expired(&mut self, table: &Table, now: Duration) -> Vec<i64> {
        let mut expired = Vec::new();
        let Some(expiry_detected_at) = self.expiry_detected_at else {
            if self.expiry_queue.first().is_some_and(|deadline| deadline.at <= now) {
                self.expiry_detected_at = Some(now);
            }
            return expired;
        };
        if now < expiry_detected_at + EXPIRY_GRACE_PERIOD {
            return expired;
        }
        let mut batch_cost = 0;
        while batch_cost < knobs::REVOKE_BATCH_MAX.get() {
            let Some(id) = take_due(&mut self.expiry_queue, expiry_detected_at) else {
                self.expiry_detected_at = None;
                break;
            };
            let timer = self.timers.get_mut(&id).expect("a lease in the queue is there");
            batch_cost += 1;
            if timer.expiry <= expiry_detected_at {
                timer.wake_at = now + REVOKE_RETRY_INTERVAL;
                batch_cost += table.keys(id).take(knobs::REVOKE_BATCH_MAX.get()).count();
                expired.push(id);
            } else {
                timer.wake_at = timer.expiry;
            }
            self.expiry_queue.insert(Deadline { at: timer.wake_at, id });
        }
        expired
    }

    /// The next checkpoints that are due and fit into one proposal, as lease ID and remaining TTL.
    /// [`Primary::extend`] may still add up to `pending_extension`.
    pub fn take_checkpoints(
        &mut self,
        pending_extension: Duration,
        now: Duration,
    ) -> Vec<(i64, i64)> {
        let mut checkpoints = Vec::new();
        let led_for = now - self.elected_at;
        while checkpoints.len() < knobs::CHECKPOINT_BATCH_MAX.get()
            && let Some(id) = take_due(&mut self.checkpoint_queue, now)
        {
            let Timer { lease, start, expiry, .. } = self.timers[&id];
            let mut remaining = expiry.saturating_sub(now);
            let (remaining_ttl, interval) = if self.has_etcd_checkpoints(lease) {
                let seconds = remaining.as_nanos().div_ceil(1_000_000_000) as i64;
                let is_shorter = (1..replicated_ttl(lease)).contains(&seconds);
                let interval = led_for.clamp(FIRST_CHECKPOINT_AFTER, CHECKPOINT_INTERVAL);
                (is_shorter.then_some(seconds), Some(interval))
            } else if start == Start::KeepAlive {
                // Its next keep-alive would have to clear the checkpoint.
                (None, None)
            } else {
                if start == Start::Unrenewed {
                    remaining += pending_extension;
                }
                // The intervals grow, so a term that turns out to be long costs few checkpoints.
                let interval = self.succession.checkpoint_interval.map(|min| min.max(led_for / 2));
                (self.succession.encode(remaining), interval.filter(|_| !remaining.is_zero()))
            };
            checkpoints.extend(remaining_ttl.map(|remaining_ttl| (id, remaining_ttl)));
            let timer = self.timers.get_mut(&id).expect("a lease in the queue is there");
            timer.checkpoint_at = interval.map(|interval| now + interval);
            self.checkpoint_queue.extend(timer.checkpoint_at.map(|at| Deadline { at, id }));
        }
        checkpoints
    }
}

/// Pops the first lease of a queue if it is due.
fn take_due(queue: &mut BTreeSet<Deadline>, now: Duration) -> Option<i64> {
    if queue.first()?.at > now {
        return None;
    }
    queue.pop_first().map(|deadline| deadline.id)
}

//! The primary lessor, which counts time on raft's leader.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::Lessor;
use crate::lessor::Lease;

/// How often expired leases are looked for.
const TICK_INTERVAL: Duration = Duration::from_millis(500);
/// The maximum number of leases revoked per second.
const REVOKE_RATE: usize = 1000;
/// The least time between two revocations, on average.
const REVOKE_INTERVAL: Duration = Duration::from_micros(1_000_000 / REVOKE_RATE as u64);
/// The time that is allowed for deleting each key of a lease, so that other requests are applied between large leases.
const REVOKE_TIME_PER_KEY: Duration = Duration::from_micros(8);
/// The most keys of a lease that are counted for that.
const REVOKE_KEYS_MAX: usize = 4096;
/// The revocations of this much time are proposed at once when expired leases are found.
const REVOKE_BURST: Duration = Duration::from_millis(7);
/// The time after which a revocation is proposed again if it was not applied.
const REVOKE_RETRY_INTERVAL: Duration = Duration::from_secs(3);
/// The maximum number of checkpoints in one proposal.
const CHECKPOINT_BATCH_MAX: usize = 1000;

/// Why a lease was not renewed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RenewError {
    /// Another member's lessor is the primary; send the request there.
    #[error("not a primary lessor")]
    NotPrimary,
    /// There is no such lease.
    #[error("lease not found")]
    NotFound,
    /// The lease has expired and its revocation was proposed. The revocation can still fail if the
    /// leader changes, so try again after the next entry was applied or the lessor was demoted.
    #[error("lease expired")]
    Expired,
    /// A new leader would shorten the lease to its last checkpoint. Propose a checkpoint that sets
    /// the remaining TTL to 0, and try again after it was applied.
    #[error("lease has a checkpoint")]
    Checkpointed,
}

/// Queues of leases by the time at which something is due.
#[derive(Debug, Default)]
pub(crate) struct Primary {
    /// The time at which to look at each lease. Invariant: holds exactly the `wake_at` of all
    /// leases.
    expiries: BTreeSet<(Duration, i64)>,
    /// The time of each lease's next checkpoint. Invariant: holds exactly the `checkpoint_at` of
    /// all leases.
    checkpoints: BTreeSet<(Duration, i64)>,
    ticked_at: Option<Duration>,
    /// When the next lease may be revoked, while expired leases may be left.
    revoke_at: Option<Duration>,
}

impl Primary {
    /// Removes a lease from the queues.
    pub(crate) fn forget(&mut self, id: i64, lease: &Lease) {
        if let Some(at) = lease.wake_at {
            self.expiries.remove(&(at, id));
        }
        if let Some(at) = lease.checkpoint_at {
            self.checkpoints.remove(&(at, id));
        }
    }

    fn wake(&mut self, id: i64, lease: &mut Lease, at: Duration) {
        if let Some(old) = lease.wake_at.replace(at) {
            self.expiries.remove(&(old, id));
        }
        self.expiries.insert((at, id));
    }

    /// Takes the next lease that is due, in the order of the times.
    fn take_due(queue: &mut BTreeSet<(Duration, i64)>, now: Duration) -> Option<i64> {
        let &(at, id) = queue.first()?;
        if at > now {
            return None;
        }
        queue.pop_first();
        Some(id)
    }
}

impl Lessor {
    /// Whether this lessor is the primary.
    pub fn is_primary(&self) -> bool {
        self.primary.is_some()
    }

    /// Makes this lessor the primary. All leases are renewed and extended by `extend`, the election
    /// timeout, because clients could not renew them while there was no leader.
    ///
    /// If too many leases would then expire at the same time, their expiries are spread out.
    pub fn promote(&mut self, extend: Duration, now: Duration) {
        self.demote();
        self.primary = Some(Primary::default());
        let ids: Vec<i64> = self.leases.keys().copied().collect();
        for &id in &ids {
            self.refresh(id, extend, now);
            self.schedule_checkpoint(id, now);
        }
        if ids.len() >= REVOKE_RATE {
            self.spread(extend, now);
        }
    }

    /// Makes this lessor a secondary one, on which no lease expires.
    pub fn demote(&mut self) {
        self.primary = None;
        for lease in self.leases.values_mut() {
            lease.expiry = None;
            lease.wake_at = None;
            lease.checkpoint_at = None;
        }
    }

    /// Renews a lease. Returns its TTL in seconds.
    ///
    /// # Errors
    /// See [`RenewError`].
    pub fn renew(&mut self, id: i64, now: Duration) -> Result<i64, RenewError> {
        if !self.is_primary() {
            return Err(RenewError::NotPrimary);
        }
        let lease = self.leases.get(&id).ok_or(RenewError::NotFound)?;
        if lease.expiry.is_some_and(|expiry| expiry <= now) {
            return Err(RenewError::Expired);
        }
        if self.options.checkpoint_interval.is_some() && lease.remaining_ttl > 0 {
            return Err(RenewError::Checkpointed);
        }
        let ttl = lease.ttl;
        self.refresh(id, Duration::ZERO, now);
        Ok(ttl)
    }

    /// The leases to propose for revocation. It looks for expired leases every 500 ms, and then hands them out evenly, 1,000
    /// in a second. A lease that still exists after 3 s is returned again.
    // DIFF(etcd): etcd proposes up to 500 revocations at once, and other requests wait behind them.
    pub fn tick(&mut self, now: Duration) -> Vec<i64> {
        let mut expired = Vec::new();
        let Some(mut primary) = self.primary.take() else { return expired };
        if primary.ticked_at.is_none_or(|at| now >= at + TICK_INTERVAL) {
            primary.ticked_at = Some(now);
            let at = primary.revoke_at.unwrap_or(now.saturating_sub(REVOKE_BURST));
            primary.revoke_at = Some(at.max(now.saturating_sub(TICK_INTERVAL)));
        }
        while let Some(at) = primary.revoke_at.take_if(|at| *at <= now)
            && let Some(id) = Primary::take_due(&mut primary.expiries, now)
        {
            let keys = self.keys(id).take(REVOKE_KEYS_MAX).count() as u32;
            primary.revoke_at = Some(at + REVOKE_INTERVAL.max(REVOKE_TIME_PER_KEY * keys));
            let lease = self.leases.get_mut(&id).expect("a lease in the queue is there");
            lease.wake_at = None;
            primary.wake(id, lease, now + REVOKE_RETRY_INTERVAL);
            expired.push(id);
        }
        self.primary = Some(primary);
        expired
    }

    /// When [`Lessor::tick`] hands out the next one of the expired leases that it has found.
    pub fn next_revocation(&self) -> Option<Duration> {
        self.primary.as_ref()?.revoke_at
    }

    /// The checkpoints that are due, as lease id and remaining seconds. Returns at most 1000, which
    /// fit into one proposal; if it returns that many, more may be due.
    pub fn checkpoint(&mut self, now: Duration) -> Vec<(i64, i64)> {
        let mut due = Vec::new();
        let Some(primary) = &mut self.primary else { return due };
        while due.len() < CHECKPOINT_BATCH_MAX {
            let Some(id) = Primary::take_due(&mut primary.checkpoints, now) else { break };
            let lease = self.leases.get_mut(&id).expect("a lease in the queue is there");
            lease.checkpoint_at = None;
            let left = lease.expiry.and_then(|expiry| expiry.checked_sub(now));
            let Some(left) = left.filter(|left| !left.is_zero()) else { continue };
            let remaining = left.as_nanos().div_ceil(1_000_000_000) as i64;
            if remaining < lease.ttl {
                due.push((id, remaining));
            }
        }
        due
    }

    /// On the primary, restarts the time of a lease.
    pub(crate) fn refresh(&mut self, id: i64, extend: Duration, now: Duration) {
        let Some(primary) = &mut self.primary else { return };
        let Some(lease) = self.leases.get_mut(&id) else { return };
        let ttl = Duration::from_secs(lease.initial_ttl().max(0).cast_unsigned());
        let expiry = now.saturating_add(extend).saturating_add(ttl);
        lease.expiry = Some(expiry);
        primary.wake(id, lease, expiry);
    }

    /// On the primary, schedules the next checkpoint of a lease that is longer than the interval.
    pub(crate) fn schedule_checkpoint(&mut self, id: i64, now: Duration) {
        let Some(primary) = &mut self.primary else { return };
        let Some(interval) = self.options.checkpoint_interval else { return };
        let Some(lease) = self.leases.get_mut(&id) else { return };
        if lease.initial_ttl() <= interval.as_secs().cast_signed() {
            return;
        }
        let at = now.saturating_add(interval);
        if let Some(old) = lease.checkpoint_at.replace(at) {
            primary.checkpoints.remove(&(old, id));
        }
        primary.checkpoints.insert((at, id));
    }

    /// Spreads expiries so that in no second more leases expire than three quarters of what can be
    /// revoked in one.
    fn spread(&mut self, extend: Duration, now: Duration) {
        const TARGET_PER_SECOND: u64 = (3 * REVOKE_RATE / 4) as u64;
        const SECOND: Duration = Duration::from_secs(1);
        let remaining = |lease: &Lease| {
            lease.expiry.map_or(Duration::ZERO, |expiry| expiry.saturating_sub(now))
        };
        let mut order: Vec<_> =
            self.leases.iter().map(|(&id, lease)| (remaining(lease), id)).collect();
        order.sort_unstable();
        let Some(&(mut base, _)) = order.first() else { return };
        let mut next = base.saturating_add(SECOND);
        let mut expires = 0;
        for (remaining, id) in order {
            if remaining > next {
                base = remaining;
                next = base.saturating_add(SECOND);
                expires = 1;
                continue;
            }
            expires += 1;
            if expires <= TARGET_PER_SECOND {
                continue;
            }
            // The lease already expires `remaining - base` after the start of the window, so it
            // needs less delay.
            let wanted = Duration::from_nanos(expires * 1_000_000_000 / TARGET_PER_SECOND);
            let delay = wanted.saturating_sub(remaining.saturating_sub(base));
            next = base.saturating_add(delay);
            self.refresh(id, delay.saturating_add(extend), now);
        }
    }
}

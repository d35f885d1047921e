//! Checks the locks and elections of a history: each has one winner, and a failed call blocks
//! no other client.

use super::Checker;
use super::leases::{self, Lease};
use crate::history::Change;
use crate::history::leases::{Cause, LOCK_KEYS, LeaseCall, LeaseOperation};

/// A lock that was granted.
struct LockHold<'a> {
    call: &'a LeaseCall,
    name: &'a str,
    granted: u64,
    /// When its client began to release it.
    released: u64,
    /// Until when its client may rely on it.
    until: u64,
    /// The revision at which its lease ended.
    lease_end: Option<i64>,
}

impl<'a> Checker<'a> {
    pub(super) fn check_locks(&mut self) {
        let leases = leases::collect(self.history);
        let holds: Vec<LockHold<'_>> = leases.values().filter_map(LockHold::of).collect();
        for first in &holds {
            for second in holds.iter().filter(|second| second.overlaps(first)) {
                let until = first.until;
                self.report(format!(
                    "{} is held until {until}, and again: {}",
                    first.call, second.call
                ));
            }
        }
        for hold in &holds {
            if let Some(revision) = self.lost_at(hold) {
                let call = hold.call;
                self.report(format!("the winner has released nothing, but does not own the oldest key at {revision}: {call}"));
            }
        }
        for lease in leases.values() {
            if let Some(call) = self.blocking_call(lease) {
                self.report(format!("the key of a failed call blocks others: {call}"));
            }
        }
    }

    /// The keys of a lock's contenders at a revision, the oldest first. The value of each is its
    /// lease.
    fn queue(&self, name: &str, revision: i64) -> Vec<&'a Change> {
        let prefix = format!("{LOCK_KEYS}{name}/");
        let mut queue = self.rows_at(|key| key.starts_with(&prefix), revision);
        queue.sort_by_key(|row| row.created);
        queue
    }

    /// A revision at which the winner's lease lives and it has released nothing, but the key with
    /// which it has won is not the oldest.
    fn lost_at(&self, hold: &LockHold<'_>) -> Option<i64> {
        let first = self.revision_after(hold.granted)?;
        let last = self.revision_before(hold.released)?;
        let last = hold.lease_end.map_or(last, |end| last.min(end - 1));
        let is_held = self.queue(hold.name, last).first().is_some_and(|row| {
            row.value == Some(hold.call.lease.unsigned_abs()) && row.created < first
        });
        (first <= last && !is_held).then_some(last)
    }

    /// The only call of a lease for a lock, if it has failed, and its key is still there long after
    /// all faults.
    fn blocking_call<'b>(&self, lease: &Lease<'b>) -> Option<&'b LeaseCall> {
        let mut attempts = lease.calls.iter().filter_map(|&call| match &call.operation {
            LeaseOperation::Lock(name) => Some((call, name)),
            _ => None,
        });
        let (Some((call, name)), None) = (attempts.next(), attempts.next()) else { return None };
        let (failed_at, cause) = call.failure?;
        let is_own = |row: &&Change| row.value == Some(call.lease.unsigned_abs());
        let late = self.revision_long_after(failed_at.max(self.history.calm_at?))?;
        // A call that has won just before its deadline is like one whose response was lost.
        let may_have_won = cause == Cause::Deadline
            && self.queue(name, self.revision_after(failed_at)?).first().is_some_and(is_own);
        (!may_have_won && self.queue(name, late).iter().any(is_own)).then_some(call)
    }
}

impl<'a> LockHold<'a> {
    fn of(lease: &Lease<'a>) -> Option<Self> {
        let released =
            lease.first(&LeaseOperation::Unlock).min(lease.first(&LeaseOperation::Revoke));
        let until = released.min(lease.guaranteed_until()?.0);
        lease.calls.iter().find_map(|&call| match (&call.operation, call.response) {
            (LeaseOperation::Lock(name), Some((granted, _))) => {
                Some(Self { call, name, granted, released, until, lease_end: lease.deleted })
            }
            _ => None,
        })
    }

    /// Whether this lock was granted while `first` was held.
    fn overlaps(&self, first: &Self) -> bool {
        // A response that arrives after the end of its own lease may be about an earlier hold.
        let is_current = self.granted < self.until || self.call.begin > first.granted;
        self.name == first.name
            && self.call.lease != first.call.lease
            && (first.granted..first.until).contains(&self.granted)
            && is_current
    }
}

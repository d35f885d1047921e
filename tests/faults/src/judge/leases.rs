//! Checks the leases and locks of a history.
//!
//! A TTL counts from when its request was sent, and a lease has ended when a client first learned
//! so. Both favour the server, so a slow machine causes no violation.

use std::collections::BTreeMap;

use crate::history::CallHistory;
use crate::history::leases::{LEASE_KEYS, LeaseCall, LeaseOperation};

const SECOND: u64 = 1_000_000_000;

/// The calls about one lease, in the order in which they began.
#[derive(Default)]
struct Lease<'a> {
    calls: Vec<&'a LeaseCall>,
    /// Whether its key exists at the end.
    remains: bool,
    /// The revision at which its key was deleted.
    deleted: Option<i64>,
}

/// A lock that was granted.
struct LockHold<'a> {
    call: &'a LeaseCall,
    name: &'a str,
    granted: u64,
    /// Until when its client may rely on it.
    until: u64,
}

/// Returns the violations.
pub(super) fn check_history(history: &CallHistory) -> Vec<String> {
    let leases = collect(history);
    let mut violations = Vec::new();
    for (id, lease) in &leases {
        if lease.remains {
            violations.push(format!("lease {id} is not renewed any more, and does not end"));
        }
        let Some(ended) = lease.ended(history) else { continue };
        if lease.first(&LeaseOperation::Revoke) <= ended {
            continue;
        }
        match lease.guaranteed_until() {
            Some((until, call)) if ended < until => {
                violations
                    .push(format!("lease {id} has ended at {ended}, before the TTL of: {call}"));
            }
            Some((_, call)) if history.is_steady && lease.is_renewed_between(call, ended) => {
                violations
                    .push(format!("lease {id} has ended at {ended}, although it was renewed"));
            }
            _ => {}
        }
    }
    let holds: Vec<LockHold<'_>> = leases.values().filter_map(Lease::hold).collect();
    for first in &holds {
        for second in holds.iter().filter(|second| second.overlaps(first)) {
            let until = first.until;
            violations
                .push(format!("{} is held until {until}, and again: {}", first.call, second.call));
        }
    }
    violations
}

fn collect(history: &CallHistory) -> BTreeMap<i64, Lease<'_>> {
    let mut leases: BTreeMap<i64, Lease<'_>> = BTreeMap::new();
    for call in &history.lease_calls {
        leases.entry(call.lease).or_default().calls.push(call);
    }
    for change in &history.changes {
        if let Some(id) = change.key.strip_prefix(LEASE_KEYS).and_then(|id| id.parse().ok()) {
            let lease = leases.entry(id).or_default();
            lease.remains = change.value.is_some();
            lease.deleted = lease.deleted.or(change.value.is_none().then_some(change.revision));
        }
    }
    leases.values_mut().for_each(|lease| lease.calls.sort_by_key(|call| call.begin));
    leases
}

impl<'a> Lease<'a> {
    /// Returns the time at which the first call with this operation was sent, or `u64::MAX` if the
    /// lease has none.
    fn first(&self, operation: &LeaseOperation) -> u64 {
        let call = self.calls.iter().find(|call| call.operation == *operation);
        call.map_or(u64::MAX, |call| call.begin)
    }

    /// The latest end that a grant or a keep-alive has acknowledged, and that call.
    fn guaranteed_until(&self) -> Option<(u64, &'a LeaseCall)> {
        let guaranteed_until = |call: &&'a LeaseCall| {
            let (_, ttl) = call.response.filter(|(_, ttl)| *ttl > 0)?;
            Some((call.begin + ttl.unsigned_abs() * SECOND, *call))
        };
        self.calls.iter().filter_map(guaranteed_until).max_by_key(|(until, _)| *until)
    }

    /// When a client first learned of the end: from a keep-alive, or from a revision at which the
    /// key was deleted.
    fn ended(&self, history: &CallHistory) -> Option<u64> {
        let keep_alives = self.calls.iter().filter(|call| call.operation == LeaseOperation::Renew);
        let expired_responses =
            keep_alives.filter_map(|call| call.response).filter(|(_, ttl)| *ttl <= 0);
        let later_calls = history.calls.iter().filter(|call| {
            let revision = call.response.as_ref().map(|(revision, _)| *revision);
            self.deleted.is_some() && revision >= self.deleted
        });
        expired_responses.map(|(end, _)| end).chain(later_calls.map(|call| call.end)).min()
    }

    /// Whether keep-alives were sent from `acknowledged` to `end` without a gap of half the TTL.
    fn is_renewed_between(&self, acknowledged: &LeaseCall, end: u64) -> bool {
        let gap_max = acknowledged.response.map_or(0, |(_, ttl)| ttl.unsigned_abs() * SECOND / 2);
        let keep_alives = self.calls.iter().filter(|call| call.operation == LeaseOperation::Renew);
        let mut covered = acknowledged.begin + gap_max;
        for keep_alive in keep_alives {
            if keep_alive.begin <= covered {
                covered = covered.max(keep_alive.begin + gap_max);
            }
        }
        end <= covered
    }

    fn hold(&self) -> Option<LockHold<'a>> {
        let released = self.first(&LeaseOperation::Unlock).min(self.first(&LeaseOperation::Revoke));
        let until = released.min(self.guaranteed_until()?.0);
        self.calls.iter().find_map(|&call| match (&call.operation, call.response) {
            (LeaseOperation::Lock(name), Some((granted, _))) => {
                Some(LockHold { call, name, granted, until })
            }
            _ => None,
        })
    }
}

impl LockHold<'_> {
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

#[cfg(test)]
mod tests;

//! Checks the leases of a history.
//!
//! A TTL counts from when its request was sent, and a lease has ended when a client first learned
//! so. Both favour the server, so a slow machine causes no violation.

use std::collections::BTreeMap;

use super::{Checker, PATIENCE};
use crate::history::CallHistory;
use crate::history::leases::{LEASE_KEYS, LeaseCall, LeaseOperation};

pub(super) const SECOND: u64 = 1_000_000_000;

/// The calls about one lease, in the order in which they began.
#[derive(Default)]
pub(super) struct Lease<'a> {
    pub(super) calls: Vec<&'a LeaseCall>,
    /// Whether its key exists at the end.
    remains: bool,
    /// The revision at which its key was deleted.
    pub(super) deleted: Option<i64>,
}

impl Checker<'_> {
    pub(super) fn check_leases(&mut self) {
        for (id, lease) in &collect(self.history) {
            if lease.remains || self.outlasts_patience(lease) {
                self.report(format!("lease {id} is not renewed any more, and does not end"));
            }
            let Some(ended) = lease.ended(self.history) else { continue };
            if lease.first(&LeaseOperation::Revoke) <= ended {
                continue;
            }
            match lease.guaranteed_until() {
                Some((until, call)) if ended < until => {
                    self.report(format!(
                        "lease {id} has ended at {ended}, before the TTL of: {call}"
                    ));
                }
                Some((_, call))
                    if self.history.is_steady && lease.is_renewed_between(call, ended) =>
                {
                    self.report(format!(
                        "lease {id} has ended at {ended}, although it was renewed"
                    ));
                }
                _ => {}
            }
        }
    }

    /// The first revision that is known to be more than [`PATIENCE`] later than a time.
    pub(super) fn revision_long_after(&self, time: u64) -> Option<i64> {
        self.revision_after(time.saturating_add(PATIENCE.as_secs() * SECOND))
    }

    /// Whether a lease still exists long after it became overdue.
    fn outlasts_patience(&self, lease: &Lease<'_>) -> bool {
        let late = self.revision_long_after(lease.first(&LeaseOperation::Overdue));
        late.is_some() && lease.deleted > late
    }
}

pub(super) fn collect(history: &CallHistory) -> BTreeMap<i64, Lease<'_>> {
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
    pub(super) fn first(&self, operation: &LeaseOperation) -> u64 {
        let call = self.calls.iter().find(|call| call.operation == *operation);
        call.map_or(u64::MAX, |call| call.begin)
    }

    /// The latest end that a grant or a keep-alive has acknowledged, and that call.
    pub(super) fn guaranteed_until(&self) -> Option<(u64, &'a LeaseCall)> {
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
}

#[cfg(test)]
mod tests;

//! The calls about leases and locks in a history.

use std::fmt;

use super::parse_variant;

/// The prefix of the keys that no recorded call writes. The value of such a key in a history is its
/// lease, or 0.
pub(crate) const OTHER_KEYS: &str = "x/";
/// The prefix of the key that each lease gets. Only the end of the lease deletes it.
pub(crate) const LEASE_KEYS: &str = "x/lease/";
/// The prefix of the names of locks and elections.
pub(crate) const LOCK_KEYS: &str = "x/lock/";

/// What a client does with a lease. It asks for at most one lock with each, but may retry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum LeaseOperation {
    Grant,
    Renew,
    Revoke,
    /// Notes that leaders have served for several TTLs since the last keep-alive.
    Overdue,
    /// Waits for the lock of this name, or campaigns in the election.
    Lock(String),
    /// Unlocks or resigns.
    Unlock,
}

/// Why a member has ended a call with an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    /// One of its steps has failed.
    Step,
    /// The call had a deadline, which may have passed just after it succeeded.
    Deadline,
}

/// A call about a lease. Times are those of the other calls.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LeaseCall {
    pub(crate) begin: u64,
    pub(crate) lease: i64,
    pub(crate) operation: LeaseOperation,
    /// When the response came, and the TTL in it in seconds, or 0. `None` if the outcome is not
    /// known.
    pub(crate) response: Option<(u64, i64)>,
    /// When and why the member ended the call with an error, if it did.
    pub(crate) failure: Option<(u64, Cause)>,
}

impl fmt::Display for LeaseCall {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{} {} ", self.lease, self.begin)?;
        match &self.operation {
            LeaseOperation::Grant => out.write_str("grant"),
            LeaseOperation::Renew => out.write_str("renew"),
            LeaseOperation::Revoke => out.write_str("revoke"),
            LeaseOperation::Overdue => out.write_str("overdue"),
            LeaseOperation::Lock(name) => write!(out, "lock {name}"),
            LeaseOperation::Unlock => out.write_str("unlock"),
        }?;
        if let Some((end, cause)) = self.failure {
            return write!(out, " -> {end} failed {cause:?}");
        }
        self.response.map_or(Ok(()), |(end, ttl)| write!(out, " -> {end} {ttl}"))
    }
}

impl LeaseCall {
    /// Reads the words that are written for a call.
    pub(super) fn parse(tokens: &[&str]) -> Option<Self> {
        let (request, response, failure) = match tokens {
            [request @ .., "->", end, "failed", cause] => {
                let cause = parse_variant(&[Cause::Step, Cause::Deadline], cause)?;
                (request, None, Some((end.parse().ok()?, cause)))
            }
            [request @ .., "->", end, ttl] => {
                (request, Some((end.parse().ok()?, ttl.parse().ok()?)), None)
            }
            request => (request, None, None),
        };
        let [lease, begin, operation @ ..] = request else { return None };
        let operation = match operation {
            ["grant"] => LeaseOperation::Grant,
            ["renew"] => LeaseOperation::Renew,
            ["revoke"] => LeaseOperation::Revoke,
            ["overdue"] => LeaseOperation::Overdue,
            ["lock", name] => LeaseOperation::Lock((*name).to_owned()),
            ["unlock"] => LeaseOperation::Unlock,
            _ => return None,
        };
        Some(Self {
            begin: begin.parse().ok()?,
            lease: lease.parse().ok()?,
            operation,
            response,
            failure,
        })
    }
}

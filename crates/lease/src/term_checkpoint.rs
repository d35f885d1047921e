//! Checkpoints that name their term, and that etcd ignores.
//!
//! An etcd leader without the feature gate `LeaseCheckpoint` does not clear a checkpoint when it
//! renews the lease, so an ordinary one could end the lease early. But etcd stores a negative
//! remaining TTL without ever using it. Such a value holds the term and the remaining time, and
//! counts only if no leader since that term can have left it stale.
// DIFF(etcd): in etcd, each leader restarts the TTL, so a lease never expires if none outlasts it.

use std::time::Duration;

use crate::Table;

/// The low bits of the value have the remaining milliseconds, which may be about two years. The
/// others have the term.
const MILLIS_BITS: u32 = 36;

/// What a new leader knows of the terms before its own.
#[derive(Clone, Copy, Debug, Default)]
pub struct Succession {
    /// Its own term.
    pub term: u64,
    /// From this term on, each leader has cleared a lease's checkpoint before it acknowledged a
    /// keep-alive.
    pub trusted_since: u64,
    /// The time to the first term checkpoints, and the shortest time between two. `None` if nothing
    /// suggests that this term will be short.
    pub checkpoint_interval: Option<Duration>,
}

impl Succession {
    /// The remaining time in a checkpoint that a former leader has written, if it is still valid.
    pub(crate) fn inherited(self, remaining_ttl: i64) -> Option<Duration> {
        let (term, remaining) = decode(remaining_ttl)?;
        (self.trusted_since..self.term).contains(&term).then_some(remaining)
    }

    /// Whether a lease has a former leader's checkpoint that is still valid.
    #[must_use]
    pub fn inherits_from(self, table: &Table) -> bool {
        table.leases.values().any(|lease| self.inherited(lease.remaining_ttl).is_some())
    }

    /// Whether this leader has written a checkpoint.
    pub(crate) fn is_own(self, remaining_ttl: i64) -> bool {
        decode(remaining_ttl).is_some_and(|(term, _)| term == self.term)
    }

    /// The value of this leader's checkpoint; `None` if it cannot be represented.
    pub(crate) fn encode(self, remaining: Duration) -> Option<i64> {
        let millis = remaining.as_nanos().div_ceil(1_000_000);
        let bits = i64::try_from(u128::from(self.term) << MILLIS_BITS | millis).ok()?;
        (millis >> MILLIS_BITS == 0).then_some(!bits)
    }
}

fn decode(remaining_ttl: i64) -> Option<(u64, Duration)> {
    let bits = u64::try_from(!remaining_ttl).ok()?;
    Some((bits >> MILLIS_BITS, Duration::from_millis(bits & ((1 << MILLIS_BITS) - 1))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_is_negative_and_never_has_less_time_or_another_term() {
        let millis = Duration::from_millis;
        let encode = |term, remaining| Succession { term, ..Default::default() }.encode(remaining);
        for term in [1, (1 << 27) - 1] {
            for remaining in [Duration::ZERO, millis(1), millis((1 << MILLIS_BITS) - 1)] {
                let value = encode(term, remaining).expect("it fits");
                assert!(value < 0);
                assert_eq!(decode(value), Some((term, remaining)));
            }
        }
        assert_eq!(encode(1, Duration::from_nanos(1)), encode(1, millis(1)));
        assert_eq!(encode(1 << 27, millis(1)), None);
        assert_eq!(encode(1, millis(1 << MILLIS_BITS)), None);
        assert_eq!([0, 1, i64::MAX].map(decode), [None; 3]);
    }
}

//! Lists what must happen at least once in a run over many seeds: a fault that never strikes tests
//! nothing.

use std::collections::BTreeMap;

use crate::corruption::{LOSSES, REPLACED};
use crate::nemesis::KINDS;
use crate::run::Options;
use crate::{healing, mistakes, standby};

/// The number of seeds from which on everything must have happened.
pub const SEEDS_MANY: u64 = 300;

/// Events other than faults that are counted, and must happen.
const OTHERS: [&str; 32] = [
    "starved process",
    "slow leader",
    "outranked leader",
    "repeated proposal",
    "proposal in doubt",
    "write without a turn",
    "served after a loss",
    "served at a distance",
    "served at a distance without batches",
    "served by the last voter",
    "relayed renewal",
    "leader taken for gone",
    "small batch that waits",
    "deferred scan",
    "deletion in steps",
    "write during a deletion",
    "lost message",
    "doubled message",
    "blocked message",
    "installed snapshot",
    "log read from files",
    "snapshot cut off",
    "resumed watch",
    "revoked lease",
    "message without room",
    "slow snapshot",
    "alarm raised",
    "watch from the past",
    "watch of the future",
    "large value",
    "users changed",
    "refused for a permission",
];

/// The names of all events that have never happened. Runs with self-healing or mistakes have lists of their own.
#[must_use]
pub fn missing(counts: &BTreeMap<&'static str, u64>, options: &Options) -> Vec<&'static str> {
    let kinds = KINDS.iter().map(|(_, name)| *name);
    let all: Vec<_> = match options {
        Options { has_standbys: true, .. } => standby::EVENTS.into(),
        Options { has_mistakes: true, .. } => mistakes::EVENTS.into(),
        Options { is_short_of_space: true, .. } => crate::space::EVENTS.into(),
        Options { heals: true, .. } => healing::EVENTS.into(),
        _ => kinds.chain(LOSSES).chain([REPLACED]).chain(OTHERS).collect(),
    };
    all.into_iter().filter(|name| counts.get(name).is_none_or(|count| *count == 0)).collect()
}

/// The limits and excuses that so many runs have needed more often than their ceilings allow, each with what was allowed.
#[must_use]
pub fn too_frequent(counts: &BTreeMap<&'static str, u64>, runs: u64) -> Vec<(&'static str, u64)> {
    let ceilings = mistakes::ceilings().chain(healing::CEILINGS);
    let allowed = ceilings.map(|(name, per_thousand)| {
        let expected = per_thousand * runs / 1000;
        // Few runs can be unlucky.
        (name, expected + 3 * expected.isqrt() + 2)
    });
    allowed.filter(|(name, most)| counts.get(name).is_some_and(|count| count > most)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limit_that_is_met_too_often_is_reported() {
        for (name, per_thousand) in mistakes::ceilings().chain(healing::CEILINGS) {
            let found = |count| too_frequent(&[(name, count)].into(), 100_000);
            assert!(found(100 * per_thousand).is_empty());
            assert_eq!(found(200 * per_thousand).first().map(|it| it.0), Some(name));
        }
    }

    #[test]
    fn coverage_reports_events_that_never_happened() {
        let mut counts: BTreeMap<&'static str, u64> = BTreeMap::new();
        let all = missing(&counts, &Options::default());
        assert!(all.len() > KINDS.len());
        counts.extend(all.iter().map(|name| (*name, 1)));
        assert!(missing(&counts, &Options::default()).is_empty());
        counts.insert("torn write", 0);
        assert_eq!(missing(&counts, &Options::default()), ["torn write"]);
    }
}

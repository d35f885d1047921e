//! Lists what must happen at least once in a run over many seeds: a fault that never strikes tests
//! nothing.

use std::collections::BTreeMap;

use crate::corruption::{LOSSES, REPLACED};
use crate::healing;
use crate::nemesis::KINDS;

/// The number of seeds from which on everything must have happened.
pub const SEEDS_MANY: u64 = 300;

/// Events other than faults that are counted, and must happen.
const OTHERS: [&str; 15] = [
    "lost message",
    "doubled message",
    "blocked message",
    "installed snapshot",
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

/// The names of all events that have never happened. Runs with self-healing have a list of their own.
#[must_use]
pub fn missing(counts: &BTreeMap<&'static str, u64>, heals: bool) -> Vec<&'static str> {
    let kinds = KINDS.iter().map(|(_, name)| *name);
    let all: Vec<_> = match heals {
        true => healing::EVENTS.into(),
        false => kinds.chain(LOSSES).chain([REPLACED]).chain(OTHERS).collect(),
    };
    all.into_iter().filter(|name| counts.get(name).is_none_or(|count| *count == 0)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn coverage_reports_events_that_never_happened() {
        let mut counts: BTreeMap<&'static str, u64> = BTreeMap::new();
        let all = missing(&counts, false);
        assert!(all.len() > KINDS.len());
        counts.extend(all.iter().map(|name| (*name, 1)));
        assert!(missing(&counts, false).is_empty());
        counts.insert("torn write", 0);
        assert_eq!(missing(&counts, false), ["torn write"]);
    }
}

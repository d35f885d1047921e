//! Lists the events that must occur at least once across many seeds: a fault that is never injected
//! tests nothing.

use crate::corruption::{DATA_LOSS_EVENTS, MEMBER_REPLACED_EVENT};
use crate::counts::Counts;
use crate::features::Features;
use crate::nemesis::KINDS;
use crate::run::Options;
use crate::{
    backups, bottlenecks, catch_up, fault_pairs, healing, housekeeping, operator_errors, space,
    standby,
};

/// The number of seeds after which every event must have occurred; `None` if the seeds do not
/// choose the features.
#[must_use]
pub fn seeds_needed(options: &Options) -> Option<u64> {
    if options.features.is_some() || options.extra_features != Features::default() {
        return None;
    }
    Some(if options.is_long || options.has_operator_errors { 300 } else { 1000 })
}

/// Events other than faults that are counted, and must happen.
const NON_FAULT_EVENTS: [&str; 35] = [
    crate::audits::COMPARED_EVENT,
    "starved process",
    "slow leader",
    "priority leadership transfer",
    "repeated proposal",
    "proposal in doubt",
    "admission timeout",
    "served after lost writes",
    "served with high latency",
    "served with high latency, without batching",
    "served by the last voter",
    "forwarded keep-alive",
    "leader considered down",
    "deferred scan",
    "start from the index cache",
    "deletion in steps",
    "write during a deletion",
    "lost message",
    "duplicated message",
    "blocked message",
    "message too large",
    "installed snapshot",
    "entries read from the WAL",
    "leader held back",
    "truncated snapshot",
    "resumed watch",
    "revoked lease",
    "full send queue",
    "slow snapshot",
    "alarm raised",
    "watch from a past revision",
    "watch from a future revision",
    "large value",
    "users changed",
    "permission denied",
];

/// The names of all events that have never happened. Short runs must show those of all features.
#[must_use]
pub fn missing_events(counts: &Counts, options: &Options) -> Vec<&'static str> {
    let kinds = KINDS.iter().map(|(_, name)| *name);
    let all: Vec<_> = match options {
        Options { has_restores: true, .. } => crate::restores::EVENTS.into(),
        Options { has_operator_errors: true, .. } => operator_errors::EVENTS.into(),
        Options { is_long: true, .. } => kinds
            .chain(DATA_LOSS_EVENTS)
            .chain([MEMBER_REPLACED_EVENT, crate::identity::REFUSAL_EVENT])
            .chain(NON_FAULT_EVENTS)
            .collect(),
        _ => [
            &healing::EVENTS[..],
            &space::EVENTS,
            &standby::EVENTS,
            &backups::EVENTS,
            &housekeeping::EVENTS,
            &catch_up::EVENTS,
            &bottlenecks::EVENTS,
            &[fault_pairs::EVENT, crate::leader_changes::EVENT],
            &crate::tears::EVENTS,
        ]
        .concat(),
    };
    all.into_iter().filter(|name| counts.get(name) == 0).collect()
}

/// An upper bound on how often runs may hit a known limitation or need an exemption.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FrequencyCap {
    pub(crate) name: &'static str,
    /// The counter of the runs that could hit it; `None` for all runs.
    pub(crate) eligible_runs_counter: Option<&'static str>,
    pub(crate) per_thousand: u64,
}

fn frequency_caps() -> impl Iterator<Item = FrequencyCap> {
    let for_operator_errors = operator_errors::frequency_caps().map(|(name, per_thousand)| {
        FrequencyCap { name, eligible_runs_counter: None, per_thousand }
    });
    for_operator_errors.chain(healing::FREQUENCY_CAPS)
}

/// Whether this counts a known limitation of self-healing.
#[must_use]
pub fn is_healing_limitation(name: &str) -> bool {
    healing::FREQUENCY_CAPS.iter().any(|cap| cap.name == name)
}

/// The limitations and exemptions that exceeded their upper bounds for this number of runs, each
/// with its bound.
#[must_use]
pub fn exceeded_caps(counts: &Counts, runs: u64) -> Vec<(&'static str, u64)> {
    let allowed =
        frequency_caps().map(|FrequencyCap { name, eligible_runs_counter, per_thousand }| {
            let eligible_runs = eligible_runs_counter.map(|counter| counts.get(counter));
            let runs = eligible_runs.filter(|runs| *runs > 0).unwrap_or(runs);
            let expected = per_thousand * runs / 1000;
            // Allow for the variance of small samples.
            (name, expected + 3 * expected.isqrt() + 2)
        });
    allowed.filter(|(name, max)| counts.get(name) > *max).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_exceeded_frequency_cap_is_reported() {
        for FrequencyCap { name, per_thousand, .. } in frequency_caps() {
            let mut counts = Counts::default();
            counts.extend([(name, 100 * per_thousand)]);
            assert!(exceeded_caps(&counts, 100_000).is_empty());
            counts.extend([(name, 100 * per_thousand)]);
            assert_eq!(exceeded_caps(&counts, 100_000).first().map(|(name, _)| *name), Some(name));
        }
    }

    #[test]
    fn coverage_reports_events_that_never_happened() {
        let mut counts = Counts::default();
        let options = Options { is_long: true, ..Options::default() };
        let all = missing_events(&counts, &options);
        assert!(all.len() > KINDS.len());
        counts.extend(all.iter().map(|name| (*name, u64::from(*name != "torn write"))));
        assert_eq!(missing_events(&counts, &options), ["torn write"]);
        counts.add("torn write");
        assert!(missing_events(&counts, &options).is_empty());
    }
}

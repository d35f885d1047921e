//! The metrics that have a series for each member: known peers and alarms.

use std::collections::{BTreeSet, VecDeque};

use apply::Alarm;
use cluster::hex;
use metrics::Metrics;

/// How many removed members keep their series. DIFF(etcd): in etcd, all do.
const REMOVED_MAX: usize = 8;

/// The labels of the alarm types, by their numbers.
const ALARM_TYPES: [&str; 3] = ["NONE", "NOSPACE", "CORRUPT"];

/// The members that have series.
#[derive(Default)]
pub(super) struct MemberSeries {
    current: BTreeSet<u64>,
    /// The oldest is first.
    removed: VecDeque<u64>,
}

impl MemberSeries {
    /// Exports the `current` members as known, and the last few that were removed as unknown. The
    /// order of earlier removals is not stored, so the first call takes any of `all_removed`.
    pub(super) fn set_members(
        &mut self,
        metrics: &Metrics,
        local_id: u64,
        current: BTreeSet<u64>,
        all_removed: impl Iterator<Item = u64>,
    ) {
        if self.current.is_empty() {
            self.removed.extend(all_removed.take(REMOVED_MAX));
        }
        self.removed.extend(self.current.difference(&current));
        self.current = current;
        let excess = self.removed.len().saturating_sub(REMOVED_MAX);
        for id in self.removed.drain(..excess) {
            remove_series(metrics, local_id, id);
        }
        for id in self.removed.iter().chain(&self.current) {
            let known = metrics.network_known_peers.with_label_values(&[hex(local_id), hex(*id)]);
            known.set(self.current.contains(id).into());
        }
    }

    /// Exports all active alarms. A disarmed alarm stays at 0 as long as its member has series.
    pub(super) fn set_alarms(&self, metrics: &Metrics, previous: &[Alarm], active: &[Alarm]) {
        let gauge = &metrics.debugging_server_alarms;
        for disarmed in previous.iter().filter(|alarm| !active.contains(alarm)) {
            if self.current.contains(&disarmed.member_id)
                || self.removed.contains(&disarmed.member_id)
            {
                gauge.with_label_values(&alarm_labels(disarmed)).set(0);
            } else {
                let _ = gauge.remove_label_values(&alarm_labels(disarmed));
            }
        }
        for alarm in active {
            gauge.with_label_values(&alarm_labels(alarm)).set(1);
        }
    }
}

/// Removes a member's series, except those of its active alarms.
fn remove_series(metrics: &Metrics, local_id: u64, id: u64) {
    // A removal fails only if there is no such series.
    let _ = metrics.network_known_peers.remove_label_values(&[hex(local_id), hex(id)]);
    let alarms = &metrics.debugging_server_alarms;
    for kind in ALARM_TYPES {
        let labels = [hex(id), kind.to_owned()];
        if alarms.with_label_values(&labels).get() == 0 {
            let _ = alarms.remove_label_values(&labels);
        }
    }
}

/// The values of the labels for the member ID and the alarm type. An unknown type counts as `NONE`.
fn alarm_labels(alarm: &Alarm) -> [String; 2] {
    let alarm_type = match usize::try_from(alarm.alarm) {
        Ok(number) if number < ALARM_TYPES.len() => ALARM_TYPES[number],
        _ => ALARM_TYPES[0],
    };
    [hex(alarm.member_id), alarm_type.to_owned()]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_last_removed_members_and_active_alarms_keep_their_series() {
        let metrics = Metrics::new();
        let count = |part: &str| String::from_utf8_lossy(&metrics.render()).matches(part).count();
        let mut series = MemberSeries::default();
        let lasting = [Alarm { member_id: 0x100, alarm: 2 }];
        series.set_alarms(&metrics, &[], &lasting);
        for id in 0x100..0x120 {
            series.set_members(&metrics, 1, [1, id].into(), 2..id);
            let passing = [Alarm { member_id: id, alarm: 1 }];
            series.set_alarms(&metrics, &[], &passing);
            series.set_alarms(&metrics, &passing, &[]);
            assert_eq!(count("known_peers{"), 2 + REMOVED_MAX);
        }
        assert_eq!(count("Remote=\"11e\"} 0"), 1);
        assert_eq!(count("\"NOSPACE\""), 1 + REMOVED_MAX);
        assert_eq!(count("\"CORRUPT\""), 1);
        series.set_alarms(&metrics, &lasting, &[]);
        assert_eq!(count("\"CORRUPT\""), 0);
    }
}

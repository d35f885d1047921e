//! Determines whether a timeline continues the history of the one before it. If not, the cluster
//! may have lost its data, and the earlier timeline may be the only copy.
//!
//! After a compaction, revisions cannot be compared. A restore then shows in the cluster's
//! *index offset*: its Raft index minus its revision. An entry creates at
//! most one revision, so the offset never decreases, unless a restore starts a new Raft log.

use crate::discontinuity::is_reason_a_fork;
use crate::{Catalog, Timeline};

impl Timeline {
    /// Whether this timeline was already pruned down to at most its daily base snapshots.
    fn is_fully_pruned(&self) -> bool {
        let is_pruned = self.pruned_revision > 0 && self.end().revision <= self.pruned_revision;
        self.head.is_none() && (is_pruned || !self.has_data)
    }

    /// Whether `next` diverges from this timeline, or continuity can no longer be proved.
    pub(crate) fn diverges_from_next(&self, next: &Self) -> bool {
        let is_unknown = next.head.is_none() || next.id.number.abs_diff(self.id.number) != 1;
        let recorded = next.head.as_ref().and_then(|head| head.is_fork);
        let is_fork = recorded.unwrap_or_else(|| is_reason_a_fork(next.reason()))
            || next.id.cluster != self.id.cluster;
        !self.is_fully_pruned() && (is_unknown || is_fork || next.start() < self.end().revision)
    }

    /// Whether the cluster was last replaced by one that was shown to have data of the store. It
    /// was then restored on purpose, and has not just lost its data.
    pub(crate) fn is_restored(&self) -> bool {
        self.head.as_ref().is_some_and(|head| head.is_restored)
    }

    /// Whether the head records an index offset, and the cluster's shows no restore since.
    pub(crate) fn has_same_raft_log(&self, index_offset: i64) -> bool {
        let is_recorded = self.head.as_ref().is_some_and(|head| head.index_offset.is_some());
        is_recorded && !self.has_new_raft_log(index_offset)
    }

    /// Whether the cluster has begun a new Raft log since this timeline followed it. `index_offset`
    /// is an upper bound of its current one.
    pub(crate) fn has_new_raft_log(&self, index_offset: i64) -> bool {
        let recorded = self.head.as_ref().and_then(|head| head.index_offset);
        // No index is negative, which gives a bound even for a head that records none.
        let lowest = self.end().revision.saturating_neg();
        index_offset < recorded.map_or(lowest, |recorded| recorded.max(lowest))
    }
}

impl Catalog {
    /// The timelines before the one with this number after which the cluster may have lost its
    /// data, oldest first. A later restore from the store settles that question.
    pub fn diverged_before(&self, number: u64) -> impl Iterator<Item = &Timeline> {
        let timelines =
            &self.timelines[..self.timelines.partition_point(|it| it.id.number <= number)];
        let timelines =
            &timelines[timelines.iter().rposition(Timeline::is_restored).unwrap_or(0)..];
        timelines
            .windows(2)
            .filter(|pair| pair[0].diverges_from_next(&pair[1]))
            .map(|pair| &pair[0])
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::Head;
    use crate::{RestorePoint, TimelineId};

    #[test]
    fn the_stored_reason_counts_only_in_a_head_of_an_earlier_release() {
        let timeline = |number, reason: &str, is_fork| {
            let point = RestorePoint { revision: 5, ..RestorePoint::default() };
            let head = Head {
                restore_point: point,
                reason: reason.to_owned(),
                is_fork,
                ..Head::default()
            };
            Timeline {
                id: TimelineId { number, cluster: 1 },
                head: Some(head),
                ..Timeline::default()
            }
        };
        let fork = "the cluster went back from revision 9 to 5";
        let gap = "the cluster was compacted to revision 9 while the follower was at 5";
        for (reason, is_fork, expected) in [
            (fork, None, true),
            (gap, None, false),
            (fork, Some(false), false),
            (gap, Some(true), true),
        ] {
            let next = timeline(2, reason, is_fork);
            assert_eq!(timeline(1, "", None).diverges_from_next(&next), expected, "{reason}");
        }
    }
}

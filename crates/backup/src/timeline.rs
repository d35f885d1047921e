//! The objects of one timeline, and which revisions they can restore.

mod load;

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::sync::Arc;

use crate::format::Head;
use crate::listing::{Entry, Listing};
use crate::name::{ObjectKind, ObjectName, SegmentRange};
use crate::object::OBJECT_BYTES_MIN;
use crate::{BaseSnapshot, Error, Loss, RestorePoint, Result, TimelineId};

/// A contiguous range of revisions of one cluster, as a listing of the store shows it.
#[derive(Debug, Default)]
pub struct Timeline {
    /// Its number and cluster.
    pub id: TimelineId,
    /// The bases that have all their parts, oldest first.
    pub base_snapshots: Vec<BaseSnapshot>,
    /// What is missing or corrupted, as far as that shows without reading segments and parts.
    pub problems: Vec<Error>,
    pub(crate) head: Option<Head>,
    /// The revision up to which segments were removed on purpose.
    pub(crate) pruned_revision: i64,
    pub(crate) objects: Arc<Listing>,
    /// Whether it has more than a prune leaves behind.
    pub(crate) has_data: bool,
    /// The contiguous revision ranges that the segments cover, oldest first.
    pub(crate) revision_ranges: Vec<SegmentRange>,
    /// The base snapshots that have a metadata object, even if they are incomplete.
    pub(crate) snapshots_with_metadata: BTreeSet<RestorePoint>,
    pub(crate) rejected_snapshots: BTreeSet<RestorePoint>,
    /// The bases that were moved out of the head.
    pub(crate) listed_bases: Vec<RestorePoint>,
}

impl Timeline {
    /// Whether a base is known to be bad, although its checksums may match.
    pub(crate) fn is_rejected(&self, base_snapshot: &BaseSnapshot) -> bool {
        self.rejected_snapshots.contains(&base_snapshot.restore_point)
    }

    fn find_missing(&self) -> Result<Vec<Error>> {
        let has_segments = self
            .revision_ranges
            .iter()
            .any(|revision_range| revision_range.last.revision > self.pruned_revision);
        let expected = BTreeSet::from_iter(self.known_bases());
        let absent = expected.difference(&self.snapshots_with_metadata);
        let mut missing =
            Vec::from_iter(absent.map(|point| self.missing(ObjectName::BaseSnapshot(*point))));
        if has_segments && !self.objects.contains(ObjectName::Head)? {
            missing.push(self.missing(ObjectName::Head));
        }
        let has_anchor = self
            .base_snapshots
            .iter()
            .any(|base_snapshot| base_snapshot.restore_point.revision == self.pruned_revision);
        if self.pruned_revision > 0 && has_segments && !has_anchor {
            missing.push(Error::Missing(Loss::Anchor {
                timeline: self.id,
                revision: self.pruned_revision,
            }));
        }
        let mut covered_to = self.start().max(self.pruned_revision);
        let end = self.end().revision;
        for segment_range in &self.revision_ranges {
            if segment_range.first - 1 > covered_to {
                missing.push(self.gap_error(covered_to + 1..=segment_range.first - 1));
            }
            covered_to = covered_to.max(segment_range.last.revision);
        }
        if covered_to < end {
            missing.push(self.gap_error(covered_to + 1..=end));
        }
        Ok(missing)
    }

    /// The bases that were taken and not pruned, whether or not they are intact.
    pub(crate) fn known_bases(&self) -> impl Iterator<Item = RestorePoint> {
        // In old stores, a timeline that was removed may have left its lists behind.
        let is_expected =
            |point: &RestorePoint| self.head.is_some() && point.revision > self.pruned_revision;
        let earlier = self.listed_bases.iter().copied().filter(is_expected);
        self.expected_bases().chain(earlier).chain(self.snapshots_with_metadata.iter().copied())
    }

    /// The bases that the head lists, and that no prune may have removed.
    pub(crate) fn expected_bases(&self) -> impl Iterator<Item = RestorePoint> {
        let written = self.head.iter().flat_map(|head| &head.base_snapshots).copied();
        written.filter(|point| point.revision > self.pruned_revision)
    }

    pub(crate) fn missing(&self, name: ObjectName) -> Error {
        Error::Missing(Loss::Object(self.id.path(name)))
    }

    pub(crate) fn gap_error(&self, revisions: RangeInclusive<i64>) -> Error {
        let (first, last) = revisions.into_inner();
        Error::Missing(Loss::Revisions { timeline: self.id, first, last })
    }

    /// The segments, in the order of their first revisions. Those that a prune could not remove
    /// stay usable. One that is too short to be valid counts as lost.
    pub(crate) fn segments(&self) -> impl Iterator<Item = Result<SegmentRange>> + use<> {
        segments_in(&self.objects)
    }

    /// The restore points of the bases, of the ends of the revision ranges, and of the head.
    pub(crate) fn restore_points(&self) -> impl Iterator<Item = RestorePoint> {
        let base_snapshots =
            self.base_snapshots.iter().map(|base_snapshot| base_snapshot.restore_point);
        let head = self.head.as_ref().map(|head| head.restore_point);
        base_snapshots
            .chain(self.revision_ranges.iter().map(|revision_range| revision_range.last))
            .chain(head)
    }

    /// What is known about times without reading a segment.
    pub(crate) fn all_restore_points(&self) -> impl Iterator<Item = Result<RestorePoint>> {
        self.restore_points()
            .map(Ok)
            .chain(self.segments().map(|segment_range| Ok(segment_range?.last)))
    }

    /// The revision after which the timeline keeps every change.
    #[must_use]
    pub fn start(&self) -> i64 {
        let starts = self.revision_ranges.iter().map(|segment_range| segment_range.first - 1);
        let oldest =
            starts.chain(self.restore_points().map(|point| point.revision)).min().unwrap_or(0);
        let mut start = oldest.max(self.pruned_revision);
        for segment_range in self.revision_ranges.iter().rev() {
            if segment_range.last.revision >= start {
                start = start.min(segment_range.first - 1);
            }
        }
        start
    }

    /// The newest revision that was written, even if it is missing now.
    #[must_use]
    pub fn end(&self) -> RestorePoint {
        let base_snapshot =
            self.base_snapshots.last().map(|base_snapshot| base_snapshot.restore_point);
        let head = self.head.as_ref().map(|head| head.restore_point);
        let ends = [
            base_snapshot,
            self.revision_ranges.last().map(|revision_range| revision_range.last),
            head,
        ]
        .into_iter()
        .flatten();
        ends.max_by_key(|point| (point.revision, point.current_until)).unwrap_or_default()
    }

    /// The last revision that can be restored from a base.
    #[must_use]
    pub fn last_restorable_point(&self, base_snapshot: &BaseSnapshot) -> RestorePoint {
        let mut last_restorable = base_snapshot.restore_point;
        for &SegmentRange { first, last } in &self.revision_ranges {
            if first - 1 <= last_restorable.revision && last_restorable.revision < last.revision {
                last_restorable = last;
            }
        }
        // The head may know a later time at which that revision was still the newest.
        let end = self.end();
        if end.revision == last_restorable.revision { end } else { last_restorable }
    }

    /// The bases from which a revision can be restored, newest first. Rejected ones come last.
    pub(crate) fn bases_for(&self, revision: i64) -> impl Iterator<Item = &BaseSnapshot> {
        let earlier = self
            .base_snapshots
            .iter()
            .rev()
            .filter(move |base_snapshot| base_snapshot.restore_point.revision <= revision);
        let usable = earlier.filter(move |base_snapshot| {
            revision <= self.last_restorable_point(base_snapshot).revision
        });
        let good = usable.clone().filter(|base_snapshot| !self.is_rejected(base_snapshot));
        good.chain(usable.filter(|base_snapshot| self.is_rejected(base_snapshot)))
    }

    /// Whether the last revision can be restored, given the listing and the `losses` that reading
    /// the objects has shown.
    #[must_use]
    pub fn can_restore_end(&self, losses: &[Error]) -> bool {
        self.bases_for(self.end().revision).any(|base_snapshot| {
            !self.is_rejected(base_snapshot)
                && !losses.iter().any(|loss| self.breaks_restore(base_snapshot, loss))
        })
    }

    /// Whether a loss makes it impossible to restore the last revision from a base.
    fn breaks_restore(&self, base_snapshot: &BaseSnapshot, loss: &Error) -> bool {
        match loss {
            Error::Missing(Loss::Object(path)) | Error::Corrupted(path, _) => {
                match self.id.name_in(path) {
                    Some(ObjectName::BaseSnapshot(point) | ObjectName::Part(point, _)) => {
                        point == base_snapshot.restore_point
                    }
                    Some(ObjectName::Segment(segment_range)) => {
                        segment_range.last.revision > base_snapshot.restore_point.revision
                    }
                    _ => false,
                }
            }
            Error::Missing(Loss::Revisions { timeline, .. }) => timeline.number == self.id.number,
            Error::InvalidBase { timeline, revision, .. } => {
                *timeline == self.id && *revision == base_snapshot.restore_point.revision
            }
            _ => false,
        }
    }

    /// Why the backup process started this timeline.
    #[must_use]
    pub fn reason(&self) -> &str {
        self.head.as_ref().map_or("", |head| &head.reason)
    }
}

/// See [`Timeline::segments`].
pub(crate) fn segments_in(
    objects: &Arc<Listing>,
) -> impl Iterator<Item = Result<SegmentRange>> + use<> {
    objects.entries(ObjectKind::Segment.first_name(0)).filter_map(|entry| match entry {
        Ok(Entry { name: ObjectName::Segment(segment_range), bytes: OBJECT_BYTES_MIN.. }) => {
            Some(Ok(segment_range))
        }
        Ok(_) => None,
        Err(error) => Some(Err(error)),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_loss_on_the_way_from_the_base_keeps_the_end_from_being_restored() {
        let point = |revision| RestorePoint { revision, ..RestorePoint::default() };
        let segment = |first, last| ObjectName::Segment(SegmentRange { first, last: point(last) });
        let id = TimelineId { number: 2, cluster: 0xab };
        let other = TimelineId { number: 1, ..id };
        let timeline = Timeline {
            id,
            base_snapshots: vec![BaseSnapshot {
                restore_point: point(5),
                ..BaseSnapshot::default()
            }],
            revision_ranges: vec![SegmentRange { first: 2, last: point(9) }],
            ..Timeline::default()
        };
        let missing = |path| Error::Missing(Loss::Object(path));
        let gap_error = |timeline| Error::Missing(Loss::Revisions { timeline, first: 6, last: 7 });
        let invalid = |timeline, revision| {
            let reason = format!("unlike revision 5 of {id}");
            Error::InvalidBase { timeline, revision, reason }
        };
        for (loss, is_restorable) in [
            (missing(id.path(ObjectName::Part(point(5), 0))), false),
            (missing(id.path(ObjectName::Part(point(1), 0))), true),
            (missing(other.path(segment(6, 9))), true),
            (Error::Corrupted(id.path(segment(6, 9)), "it is cut short"), false),
            (Error::Corrupted(id.path(segment(2, 5)), "it is cut short"), true),
            (gap_error(id), false),
            (gap_error(other), true),
            (invalid(id, 5), false),
            (invalid(id, 1), true),
            (invalid(other, 5), true),
        ] {
            let text = loss.to_string();
            assert_eq!(timeline.can_restore_end(&[loss]), is_restorable, "{text}");
        }
    }
}

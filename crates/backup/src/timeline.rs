//! The objects of one timeline, and which revisions they can restore.

mod load;

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::sync::Arc;

use crate::format::Head;
use crate::listing::{Entry, Listing};
use crate::name::{Extent, Kind, Name};
use crate::object::OBJECT_BYTES_MIN;
use crate::{Base, Error, Loss, Mark, Result, TimelineId};

/// A contiguous range of revisions of one cluster, as a listing of the store shows it.
#[derive(Debug, Default)]
pub struct Timeline {
    /// Its number and cluster.
    pub id: TimelineId,
    /// The bases that have all their parts, oldest first.
    pub bases: Vec<Base>,
    /// What is missing or corrupted, as far as that shows without reading segments and parts.
    pub problems: Vec<Error>,
    pub(crate) head: Option<Head>,
    /// The revision up to which segments were removed on purpose.
    pub(crate) pruned: i64,
    /// Whether the head is in the first format, so that the previous release may still use the
    /// timeline.
    pub(crate) is_first_format: bool,
    pub(crate) objects: Arc<Listing>,
    /// Whether it has more than a prune leaves behind.
    pub(crate) has_data: bool,
    /// The unbroken runs of segments, oldest first.
    pub(crate) runs: Vec<Extent>,
    /// The base snapshots that have a metadata object, even if they are incomplete.
    pub(crate) with_metadata: BTreeSet<Mark>,
    pub(crate) rejected: BTreeSet<Mark>,
    /// The bases that were moved out of the head.
    pub(crate) listed_bases: Vec<Mark>,
}

impl Timeline {
    /// Whether a base is known to be bad, although its checksums may match.
    pub(crate) fn is_rejected(&self, base: &Base) -> bool {
        self.rejected.contains(&base.mark)
    }

    fn find_missing(&self) -> Result<Vec<Error>> {
        let has_segments = self.runs.iter().any(|run| run.last.revision > self.pruned);
        let earlier = self.listed_bases.iter().copied().filter(|mark| mark.revision > self.pruned);
        let mut expected = BTreeSet::from_iter(self.expected_bases());
        // An earlier release leaves the lists behind when it removes a timeline.
        if self.head.is_some() {
            expected.extend(earlier);
        }
        let absent = expected.difference(&self.with_metadata);
        let mut missing = Vec::from_iter(absent.map(|mark| self.missing(Name::Base(*mark))));
        if has_segments && !self.objects.contains(Name::Head)? {
            missing.push(self.missing(Name::Head));
        }
        let has_anchor = self.bases.iter().any(|base| base.mark.revision == self.pruned);
        if self.pruned > 0 && has_segments && !has_anchor {
            missing.push(Error::Missing(Loss::Anchor { timeline: self.id, revision: self.pruned }));
        }
        let mut covered_to = self.start().max(self.pruned);
        let end = self.end().revision;
        for extent in &self.runs {
            if extent.first - 1 > covered_to {
                missing.push(self.gap_error(covered_to + 1..=extent.first - 1));
            }
            covered_to = covered_to.max(extent.last.revision);
        }
        if covered_to < end {
            missing.push(self.gap_error(covered_to + 1..=end));
        }
        Ok(missing)
    }

    /// The bases that the head lists, and that no prune may have removed.
    pub(crate) fn expected_bases(&self) -> impl Iterator<Item = Mark> {
        let written = self.head.iter().flat_map(|head| &head.bases).copied();
        written.filter(|mark| mark.revision > self.pruned)
    }

    pub(crate) fn missing(&self, name: Name) -> Error {
        Error::Missing(Loss::Object(self.id.path(name)))
    }

    pub(crate) fn gap_error(&self, revisions: RangeInclusive<i64>) -> Error {
        let (first, last) = revisions.into_inner();
        Error::Missing(Loss::Revisions { timeline: self.id, first, last })
    }

    /// The segments, in the order of their first revisions. Those that a prune could not remove
    /// stay usable. One that is too short to be valid counts as lost.
    pub(crate) fn segments(&self) -> impl Iterator<Item = Result<Extent>> + use<> {
        segments_in(&self.objects)
    }

    /// The marks of the bases, of the ends of the runs, and of the head.
    pub(crate) fn marks(&self) -> impl Iterator<Item = Mark> {
        let bases = self.bases.iter().map(|base| base.mark);
        let head = self.head.as_ref().map(|head| head.mark);
        bases.chain(self.runs.iter().map(|run| run.last)).chain(head)
    }

    /// What is known about times without reading a segment.
    pub(crate) fn all_marks(&self) -> impl Iterator<Item = Result<Mark>> {
        self.marks().map(Ok).chain(self.segments().map(|extent| Ok(extent?.last)))
    }

    /// The revision after which the timeline keeps every change.
    #[must_use]
    pub fn start(&self) -> i64 {
        let starts = self.runs.iter().map(|extent| extent.first - 1);
        let oldest = starts.chain(self.marks().map(|mark| mark.revision)).min().unwrap_or(0);
        let mut start = oldest.max(self.pruned);
        for extent in self.runs.iter().rev() {
            if extent.last.revision >= start {
                start = start.min(extent.first - 1);
            }
        }
        start
    }

    /// The newest revision that was written, even if it is missing now.
    #[must_use]
    pub fn end(&self) -> Mark {
        let base = self.bases.last().map(|base| base.mark);
        let head = self.head.as_ref().map(|head| head.mark);
        let ends = [base, self.runs.last().map(|run| run.last), head].into_iter().flatten();
        ends.max_by_key(|mark| (mark.revision, mark.until)).unwrap_or_default()
    }

    /// The last revision that can be restored from a base.
    #[must_use]
    pub fn reach(&self, base: &Base) -> Mark {
        let mut reached = base.mark;
        for &Extent { first, last } in &self.runs {
            if first - 1 <= reached.revision && reached.revision < last.revision {
                reached = last;
            }
        }
        // The head may know a later time at which that revision was still the newest.
        let end = self.end();
        if end.revision == reached.revision { end } else { reached }
    }

    /// The bases from which a revision can be restored, newest first. Rejected ones come last.
    pub(crate) fn bases_for(&self, revision: i64) -> impl Iterator<Item = &Base> {
        let earlier = self.bases.iter().rev().filter(move |base| base.mark.revision <= revision);
        let usable = earlier.filter(move |base| revision <= self.reach(base).revision);
        let good = usable.clone().filter(|base| !self.is_rejected(base));
        good.chain(usable.filter(|base| self.is_rejected(base)))
    }

    /// Whether the last revision can be restored, given the listing and the `losses` that reading
    /// the objects has shown.
    #[must_use]
    pub fn can_restore_end(&self, losses: &[Error]) -> bool {
        self.bases_for(self.end().revision).any(|base| {
            !self.is_rejected(base) && !losses.iter().any(|loss| self.breaks_restore(base, loss))
        })
    }

    /// Whether a loss makes it impossible to restore the last revision from a base.
    fn breaks_restore(&self, base: &Base, loss: &Error) -> bool {
        match loss {
            Error::Missing(Loss::Object(path)) | Error::Corrupted(path, _) => {
                match self.id.name_in(path) {
                    Some(Name::Base(mark) | Name::Part(mark, _)) => mark == base.mark,
                    Some(Name::Segment(extent)) => extent.last.revision > base.mark.revision,
                    _ => false,
                }
            }
            Error::Missing(Loss::Revisions { timeline, .. }) => timeline.number == self.id.number,
            Error::InvalidBase { timeline, revision, .. } => {
                *timeline == self.id && *revision == base.mark.revision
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
pub(crate) fn segments_in(objects: &Arc<Listing>) -> impl Iterator<Item = Result<Extent>> + use<> {
    objects.entries(Kind::Segment.first_name(0)).filter_map(|entry| match entry {
        Ok(Entry { name: Name::Segment(extent), bytes: OBJECT_BYTES_MIN.. }) => Some(Ok(extent)),
        Ok(_) => None,
        Err(error) => Some(Err(error)),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_loss_on_the_way_from_the_base_keeps_the_end_from_being_restored() {
        let mark = |revision| Mark { revision, ..Mark::default() };
        let segment = |first, last| Name::Segment(Extent { first, last: mark(last) });
        let id = TimelineId { number: 2, cluster: 0xab };
        let other = TimelineId { number: 1, ..id };
        let timeline = Timeline {
            id,
            bases: vec![Base { mark: mark(5), ..Base::default() }],
            runs: vec![Extent { first: 2, last: mark(9) }],
            ..Timeline::default()
        };
        let missing = |path| Error::Missing(Loss::Object(path));
        let gap_error = |timeline| Error::Missing(Loss::Revisions { timeline, first: 6, last: 7 });
        let invalid = |timeline, revision| {
            let reason = format!("unlike revision 5 of {id}");
            Error::InvalidBase { timeline, revision, reason }
        };
        for (loss, is_restorable) in [
            (missing(id.path(Name::Part(mark(5), 0))), false),
            (missing(id.path(Name::Part(mark(1), 0))), true),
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

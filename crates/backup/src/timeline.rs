//! The objects of one timeline, and which revisions they can restore.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use prost::Message;

use crate::format::Head;
use crate::name::{Extent, Name};
use crate::object::OBJECT_BYTES_MIN;
use crate::{Base, Error, Loss, Mark, Result, Store, TimelineId};

/// How often a timeline is listed while its problems keep changing.
const LISTINGS_MAX: usize = 8;

/// An unbroken run of revisions of one cluster, as a listing of the store shows it.
#[derive(Debug, Default)]
pub struct Timeline {
    /// Its number and cluster.
    pub id: TimelineId,
    /// The bases that have all their parts, oldest first.
    pub bases: Vec<Base>,
    /// What is missing or damaged, as far as that shows without reading segments and parts.
    pub problems: Vec<Error>,
    pub(crate) head: Option<Head>,
    /// The revision up to which segments were removed on purpose.
    pub(crate) pruned: i64,
    /// Whether the head is in the first format, so that the previous release may still use the timeline.
    pub(crate) is_first_format: bool,
    /// The size of each object.
    pub(crate) objects: BTreeMap<Name, u64>,
}

impl Timeline {
    /// A listing is not atomic, and may miss both what a merge or prune removes and what it writes in its place. So a
    /// problem counts only if two listings in a row show it.
    pub(crate) async fn load(store: &Store, id: TimelineId) -> Result<Self> {
        let mut previous = Vec::new();
        for _ in 0..LISTINGS_MAX {
            let timeline = Self::load_once(store, id).await?;
            let problems = Vec::from_iter(timeline.problems.iter().map(Error::to_string));
            if problems.iter().all(|problem| previous.contains(problem)) {
                return Ok(timeline);
            }
            previous = problems;
        }
        let reason = "each listing lacks other objects".to_owned();
        Err(Error::Store { action: format!("list {id}"), reason })
    }

    async fn load_once(store: &Store, id: TimelineId) -> Result<Self> {
        let mut timeline = Self { id, ..Self::default() };
        // Beside a backup process or a prune, this order makes nothing look lost: the head is written after the objects that
        // it names, and `pruned` before objects are deleted.
        timeline.head = timeline.read(store, Name::Head).await?;
        timeline.objects = list(store, id).await?;
        let bases = timeline.objects.keys().filter(|name| matches!(name, Name::Base(_)));
        for name in Vec::from_iter(bases.copied()) {
            if let Some(base) = timeline.read(store, name).await? {
                timeline.add_base(base);
            }
        }
        let pruned = timeline.read(store, Name::Pruned).await?.unwrap_or(0);
        timeline.pruned = pruned.max(highest_prune_marker(&timeline.objects));
        timeline.report_rejected_bases();
        timeline.report_truncated_objects();
        timeline.problems.extend(timeline.find_missing());
        Ok(timeline)
    }

    /// Reads an object that may be absent. Damage is noted as a problem.
    async fn read<M: Message + Default>(&mut self, store: &Store, name: Name) -> Result<Option<M>> {
        let path = self.id.path(name);
        let message = async {
            let object = store.read(&path).await?;
            self.is_first_format |= name == Name::Head && object.is_first_format;
            store.unpack(&path, object).await
        };
        match message.await {
            Err(Error::Missing(_)) => {}
            Err(error @ Error::Damaged(..)) => self.problems.push(error),
            result => return result.map(Some),
        }
        Ok(None)
    }

    fn report_rejected_bases(&mut self) {
        let rejected = self.bases.iter().filter(|base| self.is_rejected(base));
        let names = Vec::from_iter(rejected.map(|base| self.id.path(Name::Base(base.mark))));
        let reason = "`backup verify` has found wrong data in it";
        self.problems.extend(names.into_iter().map(|name| Error::Damaged(name, reason)));
    }

    fn report_truncated_objects(&mut self) {
        let is_needed = |name: &Name| match name {
            Name::Part(mark, _) => self.objects.contains_key(&Name::Base(*mark)),
            Name::Segment(extent) => extent.last.revision > self.pruned,
            _ => false,
        };
        let truncated =
            self.objects.iter().filter(|(name, size)| **size < OBJECT_BYTES_MIN && is_needed(name));
        let names = Vec::from_iter(truncated.map(|(name, _)| self.id.path(*name)));
        self.problems.extend(names.into_iter().map(|name| Error::Damaged(name, "it is cut short")));
    }

    /// Whether a base is known to be bad, although its checksums may match.
    pub(crate) fn is_rejected(&self, base: &Base) -> bool {
        self.objects.contains_key(&Name::Rejected(base.mark))
    }

    fn add_base(&mut self, base: Base) {
        let mut parts = (0..base.parts()).map(|index| Name::Part(base.mark, index));
        let is_lost =
            |part: &Name| self.objects.get(part).is_none_or(|size| *size < OBJECT_BYTES_MIN);
        match parts.find(is_lost) {
            // `report_truncated_objects` reports it.
            Some(part) if self.objects.contains_key(&part) => {}
            Some(part) => self.problems.push(self.missing(part)),
            None => self.bases.push(base),
        }
    }

    fn find_missing(&self) -> Vec<Error> {
        let has_segments = self.segments().any(|extent| extent.last.revision > self.pruned);
        let expected =
            self.expected_bases().map(Name::Base).chain(has_segments.then_some(Name::Head));
        let absent = expected.filter(|name| !self.objects.contains_key(name));
        let mut missing: Vec<Error> = absent.map(|name| self.missing(name)).collect();
        let has_anchor = self.bases.iter().any(|base| base.mark.revision == self.pruned);
        if self.pruned > 0 && has_segments && !has_anchor {
            missing.push(Error::Missing(Loss::Anchor { timeline: self.id, revision: self.pruned }));
        }
        let mut reached = self.start().max(self.pruned);
        let end = self.end().revision;
        for extent in self.segments() {
            if extent.first - 1 > reached {
                missing.push(self.hole(reached + 1..=extent.first - 1));
            }
            reached = reached.max(extent.last.revision);
        }
        if reached < end {
            missing.push(self.hole(reached + 1..=end));
        }
        missing
    }

    /// The bases that the backup process has written, and that no prune may have removed.
    pub(crate) fn expected_bases(&self) -> impl Iterator<Item = Mark> {
        let written = self.head.iter().flat_map(|head| &head.bases).copied();
        written.filter(|mark| mark.revision > self.pruned)
    }

    fn missing(&self, name: Name) -> Error {
        Error::Missing(Loss::Object(self.id.path(name)))
    }

    pub(crate) fn hole(&self, revisions: RangeInclusive<i64>) -> Error {
        let (first, last) = revisions.into_inner();
        Error::Missing(Loss::Revisions { timeline: self.id, first, last })
    }

    /// The segments, in the order of their first revisions. Those that a prune could not remove stay usable.
    /// One that is too short to be valid counts as lost.
    pub(crate) fn segments(&self) -> impl Iterator<Item = Extent> {
        self.objects.iter().filter_map(|(name, size)| match name {
            Name::Segment(extent) if *size >= OBJECT_BYTES_MIN => Some(*extent),
            _ => None,
        })
    }

    /// What is known about times without reading a segment.
    pub(crate) fn marks(&self) -> impl Iterator<Item = Mark> {
        let bases = self.bases.iter().map(|base| base.mark);
        let head = self.head.as_ref().map(|head| head.mark);
        bases.chain(self.segments().map(|extent| extent.last)).chain(head)
    }

    /// The revision after which the timeline keeps every change.
    #[must_use]
    pub fn start(&self) -> i64 {
        let starts = self.segments().map(|extent| extent.first - 1);
        let oldest = starts.chain(self.marks().map(|mark| mark.revision)).min().unwrap_or(0);
        let mut start = oldest.max(self.pruned);
        for extent in Vec::from_iter(self.segments()).into_iter().rev() {
            if extent.last.revision >= start {
                start = start.min(extent.first - 1);
            }
        }
        start
    }

    /// The newest revision that was written, even if it is missing now.
    #[must_use]
    pub fn end(&self) -> Mark {
        self.marks().max_by_key(|mark| (mark.revision, mark.until)).unwrap_or_default()
    }

    /// The last revision that can be restored from a base.
    #[must_use]
    pub fn reach(&self, base: &Base) -> Mark {
        let mut reached = base.mark;
        for Extent { first, last } in self.segments() {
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

    /// Whether the last revision can be restored, given the listing and the `losses` that reading the objects has shown.
    #[must_use]
    pub fn can_restore_end(&self, losses: &[Error]) -> bool {
        self.bases_for(self.end().revision).any(|base| {
            !self.is_rejected(base) && !losses.iter().any(|loss| self.breaks_restore(base, loss))
        })
    }

    /// Whether a loss makes it impossible to restore the last revision from a base.
    fn breaks_restore(&self, base: &Base, loss: &Error) -> bool {
        match loss {
            Error::Missing(Loss::Object(path)) | Error::Damaged(path, _) => {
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

/// The objects of a timeline, with their sizes.
pub(crate) async fn list(store: &Store, id: TimelineId) -> Result<BTreeMap<Name, u64>> {
    let listed = store.list(&id.to_string()).await?.into_iter();
    Ok(listed.filter_map(|(name, size)| Some((Name::parse(&name)?, size))).collect())
}

/// The highest revision that the marker of a prune names.
fn highest_prune_marker(objects: &BTreeMap<Name, u64>) -> i64 {
    match objects.last_key_value() {
        Some((Name::PrunedTo(revision), _)) => *revision,
        _ => 0,
    }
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
            objects: [segment(2, 5), segment(6, 9)].map(|name| (name, OBJECT_BYTES_MIN)).into(),
            ..Timeline::default()
        };
        let missing = |path| Error::Missing(Loss::Object(path));
        let hole = |timeline| Error::Missing(Loss::Revisions { timeline, first: 6, last: 7 });
        let invalid = |timeline, revision| {
            let reason = format!("unlike revision 5 of {id}");
            Error::InvalidBase { timeline, revision, reason }
        };
        for (loss, is_restorable) in [
            (missing(id.path(Name::Part(mark(5), 0))), false),
            (missing(id.path(Name::Part(mark(1), 0))), true),
            (missing(other.path(segment(6, 9))), true),
            (Error::Damaged(id.path(segment(6, 9)), "it is cut short"), false),
            (Error::Damaged(id.path(segment(2, 5)), "it is cut short"), true),
            (hole(id), false),
            (hole(other), true),
            (invalid(id, 5), false),
            (invalid(id, 1), true),
            (invalid(other, 5), true),
        ] {
            let text = loss.to_string();
            assert_eq!(timeline.can_restore_end(&[loss]), is_restorable, "{text}");
        }
    }
}

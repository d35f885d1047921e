//! The objects of one timeline, and which revisions they can restore.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use prost::Message;

use crate::format::Head;
use crate::name::{Extent, Name};
use crate::{Base, Error, Mark, Result, Store, TimelineId};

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
    /// The size of each object.
    pub(crate) objects: BTreeMap<Name, u64>,
}

impl Timeline {
    pub(crate) async fn load(store: &Store, id: TimelineId) -> Result<Self> {
        let mut timeline = Self { id, ..Self::default() };
        // Beside a follower or a prune, this order makes nothing look lost: the head is written after the objects that
        // it names, and `pruned` before objects are deleted.
        timeline.head = timeline.read(store, Name::Head).await?;
        let listed = store.list(&id.to_string()).await?.into_iter();
        timeline.objects =
            listed.filter_map(|(name, size)| Some((Name::parse(&name)?, size))).collect();
        let bases = timeline.objects.keys().filter(|name| matches!(name, Name::Base(_)));
        for name in Vec::from_iter(bases.copied()) {
            if let Some(base) = timeline.read(store, name).await? {
                timeline.add_base(base);
            }
        }
        timeline.pruned = timeline.read(store, Name::Pruned).await?.unwrap_or(0);
        timeline.problems.extend(timeline.find_missing());
        Ok(timeline)
    }

    /// Reads an object that may be absent. Damage is noted as a problem.
    async fn read<M: Message + Default>(&mut self, store: &Store, name: Name) -> Result<Option<M>> {
        match store.get(&self.id.path(name)).await {
            Err(Error::Missing(_)) => {}
            Err(error @ Error::Damaged(..)) => self.problems.push(error),
            result => return result.map(Some),
        }
        Ok(None)
    }

    fn add_base(&mut self, base: Base) {
        let mut parts = (0..base.parts()).map(|index| Name::Part(base.mark, index));
        match parts.find(|part| !self.objects.contains_key(part)) {
            Some(part) => self.problems.push(Error::Missing(self.id.path(part))),
            None => self.bases.push(base),
        }
    }

    fn find_missing(&self) -> Vec<Error> {
        let has_segments = self.segments().next().is_some();
        let expected =
            self.expected_bases().map(Name::Base).chain(has_segments.then_some(Name::Head));
        let absent = expected.filter(|name| !self.objects.contains_key(name));
        let mut missing: Vec<Error> =
            absent.map(|name| Error::Missing(self.id.path(name))).collect();
        let has_anchor = self.bases.iter().any(|base| base.mark.revision == self.pruned);
        if self.pruned > 0 && has_segments && !has_anchor {
            missing.push(Error::Missing(format!(
                "the base at revision {} of {}",
                self.pruned, self.id
            )));
        }
        let (mut reached, end) = (self.start(), self.end().revision);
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

    /// The bases that the follower has written, and that no prune may have removed.
    pub(crate) fn expected_bases(&self) -> impl Iterator<Item = Mark> {
        let written = self.head.iter().flat_map(|head| &head.bases).copied();
        written.filter(|mark| mark.revision > self.pruned)
    }

    pub(crate) fn hole(&self, revisions: RangeInclusive<i64>) -> Error {
        let (first, last) = revisions.into_inner();
        Error::Missing(format!("revisions {first} to {last} of timeline {}", self.id.number))
    }

    /// The segments that are kept, in the order of their first revisions.
    pub(crate) fn segments(&self) -> impl Iterator<Item = Extent> {
        self.objects.keys().filter_map(|name| match name {
            Name::Segment(extent) if extent.last.revision > self.pruned => Some(*extent),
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
        starts.chain(self.marks().map(|mark| mark.revision)).min().unwrap_or(0).max(self.pruned)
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
        Some(self.end()).filter(|end| end.revision == reached.revision).unwrap_or(reached)
    }

    /// The bases from which a revision can be restored, newest first.
    pub(crate) fn bases_for(&self, revision: i64) -> impl Iterator<Item = &Base> {
        let earlier = self.bases.iter().rev().filter(move |base| base.mark.revision <= revision);
        earlier.filter(move |base| revision <= self.reach(base).revision)
    }

    /// Why the follower started this timeline.
    #[must_use]
    pub fn reason(&self) -> &str {
        self.head.as_ref().map_or("", |head| &head.reason)
    }
}

//! Reads the revisions of a timeline from its segments.

use std::ops::RangeInclusive;

use futures_util::stream::{self, BoxStream, StreamExt};

use crate::format::Segment;
use crate::name::{Extent, Name};
use crate::progress::Progress;
use crate::{Error, Nanos, Result, Revision, Store, Timeline, TimelineId};

/// How many objects are requested at a time, to hide the latency of a remote store.
pub(crate) const READ_AHEAD: usize = 4;

/// Yields each revision of a range once, in order.
pub struct Revisions<'a> {
    timeline: &'a Timeline,
    segments: BoxStream<'a, Result<Segment>>,
    next: i64,
    last: i64,
    progress: Progress,
}

impl<'a> Revisions<'a> {
    /// Starts reading. Only a few segments are in memory at a time.
    #[must_use]
    pub fn new(store: &'a Store, timeline: &'a Timeline, range: RangeInclusive<i64>) -> Self {
        let (next, last) = range.into_inner();
        let is_needed = |extent: &Extent| extent.first <= last && next <= extent.last.revision;
        let needed: Vec<Extent> = timeline.segments().filter(is_needed).collect();
        let progress = Progress::new("reading segments", needed.len() as u64);
        let reads = stream::iter(needed).map(|extent| read_segment(store, timeline.id, extent));
        Self { timeline, segments: reads.buffered(READ_AHEAD).boxed(), next, last, progress }
    }

    /// A range that includes all kept revisions which may have been made in a period.
    #[must_use]
    pub fn around(timeline: &Timeline, period: &RangeInclusive<Nanos>) -> RangeInclusive<i64> {
        let earlier = timeline.marks().filter(|mark| mark.reached < *period.start());
        let later = timeline.marks().filter(|mark| mark.until > *period.end());
        let start = earlier.map(|mark| mark.revision).fold(timeline.start(), i64::max);
        start.saturating_add(1)
            ..=later.map(|mark| mark.revision).fold(timeline.end().revision, i64::min)
    }

    /// Returns the next revisions, or `None` after the last.
    ///
    /// # Errors
    /// If the store fails, or a revision is missing or damaged.
    pub async fn next(&mut self) -> Result<Option<Vec<Revision>>> {
        Ok(self.next_segment().await?.map(|segment| segment.revisions))
    }

    pub(crate) async fn next_segment(&mut self) -> Result<Option<Segment>> {
        if self.next > self.last {
            return Ok(None);
        }
        let segment = self.segments.next().await;
        let mut segment = segment.ok_or_else(|| self.timeline.hole(self.next..=self.last))??;
        segment.revisions.retain(|revision| (self.next..=self.last).contains(&revision.number));
        if let Some(first) = segment.revisions.first().filter(|first| first.number != self.next) {
            return Err(self.timeline.hole(self.next..=first.number - 1));
        }
        self.next = segment.revisions.last().map_or(self.next, |last| last.number + 1);
        self.progress.advance(1);
        Ok(Some(segment))
    }
}

impl std::fmt::Debug for Revisions<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Revisions").field(&(self.next..=self.last)).finish()
    }
}

pub(crate) async fn read_segment(store: &Store, id: TimelineId, extent: Extent) -> Result<Segment> {
    let name = id.path(Name::Segment(extent));
    let segment: Segment = store.get(&name).await?;
    let numbers = segment.revisions.iter().map(|revision| revision.number);
    if numbers.ne(extent.first..=extent.last.revision) {
        return Err(Error::Damaged(name, "its revisions are not those in its name"));
    }
    Ok(segment)
}

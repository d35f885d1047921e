//! Reads the revisions of a timeline from its segments.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use futures_util::stream::{self, BoxStream, StreamExt};

use crate::format::{Segment, fingerprint};
use crate::name::{ObjectName, SegmentRange};
use crate::object::{Object, parse};
use crate::progress::Progress;
use crate::timeline::segments_in;
use crate::{Error, Nanos, Result, Revision, Store, Timeline, TimelineId};

/// How many objects are requested at a time, to hide the latency of a remote store.
pub(crate) const READ_AHEAD: usize = 4;

/// Yields each revision of a range once, in order.
pub struct Revisions<'a> {
    store: &'a Store,
    timeline: &'a Timeline,
    segments: BoxStream<'a, Result<(SegmentRange, Result<Segment>)>>,
    /// The segments that were missing or corrupted.
    lost_segments: BTreeSet<SegmentRange>,
    next: i64,
    last: i64,
    progress: Progress,
}

impl<'a> Revisions<'a> {
    /// Starts reading. Only a few segments are in memory at a time.
    #[must_use]
    pub fn new(store: &'a Store, timeline: &'a Timeline, range: RangeInclusive<i64>) -> Self {
        let (next, last) = range.into_inner();
        let needed_segments = needed_segments(timeline.segments(), next, last);
        let progress =
            Progress::new("reading revisions", last.saturating_sub(next).unsigned_abs() + 1);
        let segments = read_ahead(store, timeline.id, needed_segments);
        Self { store, timeline, segments, lost_segments: BTreeSet::new(), next, last, progress }
    }

    /// A range that includes all kept revisions which may have been made in a period.
    pub fn around(
        timeline: &Timeline,
        period: &RangeInclusive<Nanos>,
    ) -> Result<RangeInclusive<i64>> {
        let mut start = timeline.start();
        let mut end = timeline.end().revision;
        for point in timeline.all_restore_points() {
            let point = point?;
            if point.first_seen_at < *period.start() {
                start = start.max(point.revision);
            }
            if point.current_until > *period.end() {
                end = end.min(point.revision);
            }
        }
        Ok(start.saturating_add(1)..=end)
    }

    /// Returns the next revisions, or `None` after the last.
    ///
    /// # Errors
    /// If the store fails, or a revision is missing or corrupted.
    pub async fn next(&mut self) -> Result<Option<Vec<Revision>>> {
        Ok(self.next_segment().await?.map(|segment| segment.revisions))
    }

    pub(crate) async fn next_segment(&mut self) -> Result<Option<Segment>> {
        if self.next > self.last {
            return Ok(None);
        }
        let mut segment = loop {
            match self.segments.next().await.transpose()? {
                None => return Err(self.timeline.gap_error(self.next..=self.last)),
                Some((segment_range, Err(error))) if error.is_loss() => {
                    self.find_replacement(segment_range, error).await?
                }
                Some((_, segment)) => break segment?,
            }
        };
        segment.revisions.retain(|revision| (self.next..=self.last).contains(&revision.number));
        if let Some(first) = segment.revisions.first().filter(|first| first.number != self.next) {
            return Err(self.timeline.gap_error(self.next..=first.number - 1));
        }
        self.next = segment.revisions.last().map_or(self.next, |last| last.number + 1);
        self.progress.advance(segment.revisions.len());
        Ok(Some(segment))
    }

    /// Continues with the segments that the store has now, since a merge may have replaced the one
    /// that is lost.
    async fn find_replacement(&mut self, segment_range: SegmentRange, loss: Error) -> Result {
        self.lost_segments.insert(segment_range);
        let lost = self.lost_segments.clone();
        let current = list_segments(self.store, self.timeline.id).await?;
        let intact = current.filter(move |segment| {
            !segment.as_ref().is_ok_and(|segment_range| lost.contains(segment_range))
        });
        let mut needed_segments = needed_segments(intact, self.next, self.last).peekable();
        if !matches!(needed_segments.peek(), Some(Ok(first)) if first.first <= self.next) {
            return Err(loss);
        }
        self.segments = read_ahead(self.store, self.timeline.id, needed_segments);
        Ok(())
    }
}

impl std::fmt::Debug for Revisions<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Revisions").field(&(self.next..=self.last)).finish()
    }
}

/// The segments that add a revision from `next` to `last`, in order.
fn needed_segments(
    segments: impl Iterator<Item = Result<SegmentRange>>,
    mut next: i64,
    last: i64,
) -> impl Iterator<Item = Result<SegmentRange>> {
    segments.filter(move |segment_range| {
        let Ok(segment_range) = segment_range else { return true };
        let is_needed =
            segment_range.first <= last && next <= segment_range.last.revision.min(last);
        if is_needed {
            next = segment_range.last.revision + 1;
        }
        is_needed
    })
}

fn read_ahead(
    store: &Store,
    id: TimelineId,
    segment_ranges: impl Iterator<Item = Result<SegmentRange>> + Send + 'static,
) -> BoxStream<'_, Result<(SegmentRange, Result<Segment>)>> {
    let reads = stream::iter(segment_ranges).map(move |segment_range| async move {
        let segment_range = segment_range?;
        Ok((segment_range, read_exact(store, id, segment_range).await))
    });
    reads.buffered(READ_AHEAD).boxed()
}

async fn list_segments(
    store: &Store,
    id: TimelineId,
) -> Result<impl Iterator<Item = Result<SegmentRange>> + use<>> {
    Ok(segments_in(&store.list_twice(id).await?))
}

/// Reads the revisions of a segment, even if a merge has moved them into another since the listing.
pub(crate) async fn read_segment(
    store: &Store,
    id: TimelineId,
    segment_range: SegmentRange,
) -> Result<Segment> {
    let mut source_segment = segment_range;
    let mut tried_segments = Vec::new();
    loop {
        match read_exact(store, id, source_segment).await {
            Ok(mut segment) => {
                segment.revisions.retain(|revision| {
                    (segment_range.first..=segment_range.last.revision).contains(&revision.number)
                });
                return Ok(segment);
            }
            Err(error) if error.is_loss() => {
                tried_segments.push(source_segment);
                source_segment =
                    find_cover(list_segments(store, id).await?, segment_range, &tried_segments)?
                        .ok_or(error)?;
            }
            Err(error) => return Err(error),
        }
    }
}

/// The first of `segments` that has all revisions of `segment_range`, and was not tried.
fn find_cover(
    segments: impl Iterator<Item = Result<SegmentRange>>,
    segment_range: SegmentRange,
    tried_segments: &[SegmentRange],
) -> Result<Option<SegmentRange>> {
    for segment in segments {
        let segment = segment?;
        if segment.covers(segment_range) && !tried_segments.contains(&segment) {
            return Ok(Some(segment));
        }
    }
    Ok(None)
}

async fn read_exact(store: &Store, id: TimelineId, segment_range: SegmentRange) -> Result<Segment> {
    let name = id.path(ObjectName::Segment(segment_range));
    unpack(store, &name, segment_range, store.read(&name).await?).await
}

async fn unpack(
    store: &Store,
    name: &str,
    segment_range: SegmentRange,
    object: Object,
) -> Result<Segment> {
    let segment: Segment = store.unpack(name, object).await?;
    let numbers = segment.revisions.iter().map(|revision| revision.number);
    if numbers.ne(segment_range.first..=segment_range.last.revision) {
        return Err(Error::Corrupted(name.to_owned(), "its revisions are not those in its name"));
    }
    Ok(segment)
}

/// The stored fingerprint of the last revision in the newest segment. It needs no key.
pub(crate) async fn last_fingerprint(
    store: &Store,
    id: TimelineId,
    segment_range: SegmentRange,
) -> Result<Vec<u8>> {
    let name = id.path(ObjectName::Segment(segment_range));
    let object = store.read(&name).await?;
    if !object.is_v1_format {
        return Ok(object.fingerprint);
    }
    let last = parse::<Segment>(&name, object.message)?.revisions.pop().unwrap_or_default();
    Ok(store.encryption().mask(&fingerprint(&last.changes)))
}

/// Checks the checksums of a timeline's segments, and their revisions where a key matches. Returns
/// what is lost. `visit` gets each intact segment, or `None` if no key matches it.
pub(crate) async fn check_segments(
    store: &Store,
    timeline: &Timeline,
    mut visit: impl FnMut(Option<Segment>) -> Result,
) -> Result<Vec<Error>> {
    let id = timeline.id;
    let mut problems = Vec::new();
    let mut total =
        timeline.segments().try_fold(0, |count, segment_range| segment_range.map(|_| count + 1))?;
    let mut pending = stream::iter(timeline.segments()).boxed();
    let mut seen = BTreeSet::new();
    loop {
        let mut progress = Progress::new("verifying segments", total);
        let checks = pending.map(async |segment_range| {
            let segment_range = segment_range?;
            Ok::<_, Error>((segment_range, check_segment(store, id, segment_range).await))
        });
        let mut checks = checks.buffered(READ_AHEAD);
        let mut missing = Vec::new();
        while let Some((segment_range, result)) = checks.next().await.transpose()? {
            match result {
                Err(error @ Error::Missing(_)) => missing.push((segment_range, error)),
                Err(error) if error.is_loss() => problems.push(error),
                segment => visit(segment?)?,
            }
            progress.advance(1);
        }
        if missing.is_empty() {
            break;
        }
        // A prune may have removed them, or a merge has written others that are checked in their
        // place.
        let current = Timeline::load(store, id).await?;
        let is_gone = current.objects.is_empty();
        let mut covers: Vec<SegmentRange> = Vec::new();
        for (segment_range, error) in missing {
            let is_pruned = is_gone || segment_range.last.revision <= current.pruned_revision;
            if is_pruned || covers.last().is_some_and(|cover| cover.covers(segment_range)) {
                continue;
            }
            match find_cover(current.segments(), segment_range, &[segment_range])? {
                Some(cover) => {
                    let is_new = seen.insert(cover);
                    if is_new && !timeline.objects.contains(ObjectName::Segment(cover))? {
                        covers.push(cover);
                    }
                }
                None => problems.push(error),
            }
        }
        total = covers.len() as u64;
        pending = stream::iter(covers).map(Ok).boxed();
    }
    Ok(problems)
}

async fn check_segment(
    store: &Store,
    id: TimelineId,
    segment_range: SegmentRange,
) -> Result<Option<Segment>> {
    let name = id.path(ObjectName::Segment(segment_range));
    let object = store.read(&name).await?;
    if !store.encryption().can_read(&object.recipients) {
        return Ok(None);
    }
    unpack(store, &name, segment_range, object).await.map(Some)
}

//! Merges many small segments into few large ones. It moves their blocks as they are, so it needs
//! no key.
//!
//! A segment is removed only after a larger one that holds its revisions was read from the store.
//! The largest always stays, so a merge may be interrupted, and may run concurrently with a backup
//! process, a prune or another merge. A reader that misses a segment lists the timeline again.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt, stream};
use tracing::warn;

use crate::block::Block;
use crate::listing::Entry;
use crate::name::{ObjectKind, ObjectName, SegmentRange};
use crate::object::{OBJECT_BYTES_MIN, Object};
use crate::progress::Progress;
use crate::revisions::READ_AHEAD;
use crate::store::ObjectRange;
use crate::{Catalog, Encryption, Nanos, Result, Store, Timeline, TimelineId};

/// The default age at which segments are merged.
pub const MERGE_AFTER: Duration = Duration::from_secs(3600);
/// The largest stored size of a merged segment. It bounds the memory of a merge.
const STORED_BYTES_MAX: u64 = 4 << 20;
/// The largest unpacked size of a merged segment. It bounds the memory of a reader.
const UNPACKED_BYTES_MAX: u64 = 16 << 20;
/// A segment above this size is rewritten only if that adds a quarter to it, which bounds write
/// amplification.
const SMALL_BYTES: u64 = 64 << 10;
/// How many segments are planned at a time.
const BATCH_SEGMENTS: usize = if cfg!(test) { 32 } else { 2048 };

/// What a merge has done.
#[derive(Clone, Copy, Debug, Default)]
pub struct MergeStats {
    /// The number of segments that were removed.
    pub removed: u64,
    /// The number of segments that were written in their place.
    pub written: u64,
}

/// Merges the small segments that ended before the time `before`, in all timelines or in the one
/// with this number. With `dry_run`, it only estimates the numbers.
///
/// # Errors
/// If the store fails. Segments that are missing or corrupted are left as they are.
pub async fn merge(
    store: &Store,
    timeline: Option<u64>,
    before: Nanos,
    dry_run: bool,
) -> Result<MergeStats> {
    let timelines = Catalog::load_all(store, timeline).await?;
    let mut total = MergeStats::default();
    for timeline in &timelines {
        let mut from_revision = 0;
        while Box::pin(merge_next(store, timeline, &mut from_revision, before, dry_run, &mut total))
            .await?
        {}
    }
    Ok(total)
}

/// Merges a batch of the segments that begin at `from_revision` or later, and moves `from_revision`
/// past those that will not be merged again. Returns whether another batch follows. Of the
/// timeline, it needs only the head.
pub(crate) async fn merge_next(
    store: &Store,
    timeline: &Timeline,
    from_revision: &mut i64,
    cutoff: Nanos,
    dry_run: bool,
    total: &mut MergeStats,
) -> Result<bool> {
    let batch = SegmentBatch::list(store, timeline, *from_revision, cutoff).await?;
    let Some(last) = batch.sizes.keys().next_back() else { return Ok(false) };
    let MergePlan { covering, merge_groups, last_group_start } = MergePlan::new(&batch, cutoff);
    let count = merge_groups.iter().map(|group| group.len() as u64).sum();
    if dry_run {
        total.removed += count;
        total.written += merge_groups.len() as u64;
    } else {
        let mut merger = Merger { store, id: timeline.id, total };
        // This comes first, so that a store which rejects deletions does not gain a copy with each
        // merge.
        for CoveringSegment { cover, covered_segments } in covering {
            merger.remove_covered(cover, &covered_segments).await?;
        }
        let mut progress = Progress::new("merging segments", count);
        for group in merge_groups {
            merger.merge_group(&group, &mut progress).await?;
        }
    }
    let would_repeat = last_group_start <= *from_revision;
    *from_revision = if batch.is_full && (dry_run || would_repeat) {
        last.first + 1
    } else {
        last_group_start.max(*from_revision)
    };
    Ok(batch.is_full)
}

/// Consecutive segments that may be merged.
#[derive(Default)]
struct SegmentBatch {
    sizes: BTreeMap<SegmentRange, u64>,
    /// The revisions of the bases among them.
    base_snapshots: BTreeSet<i64>,
    is_full: bool,
}

impl SegmentBatch {
    async fn list(
        store: &Store,
        timeline: &Timeline,
        from_revision: i64,
        cutoff: Nanos,
    ) -> Result<Self> {
        let id = timeline.id;
        let pruned = timeline.load_ranges(store, &[]).await?.pruned_revision;
        let from_revision = from_revision.max(pruned.saturating_add(1));
        let end = timeline.end().revision;
        let object_range = ObjectRange {
            limit: BATCH_SEGMENTS,
            ..ObjectRange::new(ObjectKind::Segment, from_revision..=end).ending_at(cutoff)
        };
        let segments = store.list_ranges(id, &[object_range]).await?;
        let mut batch = Self::default();
        for (entry, count) in segments.entries(ObjectName::Head).zip(1..=BATCH_SEGMENTS) {
            // The backup process needs the fingerprint in the newest segment.
            if let Entry {
                name: ObjectName::Segment(segment_range),
                bytes: bytes @ OBJECT_BYTES_MIN..,
            } = entry?
                && segment_range.last.revision < end
            {
                batch.sizes.insert(segment_range, bytes);
            }
            batch.is_full = count == BATCH_SEGMENTS;
        }
        if let Some(last) = batch.sizes.keys().next_back() {
            let base_snapshots = store
                .list_ranges(
                    id,
                    &[ObjectRange::new(ObjectKind::BaseSnapshot, from_revision..=last.first)],
                )
                .await?;
            let revisions =
                base_snapshots.entries(ObjectName::Head).map(|entry| Ok(entry?.name.revision()));
            batch.base_snapshots = revisions.collect::<Result<_>>()?;
        }
        Ok(batch)
    }
}

/// A segment, and the smaller ones whose revisions it contains.
struct CoveringSegment {
    cover: SegmentRange,
    covered_segments: Vec<SegmentRange>,
}

#[derive(Default)]
struct MergePlan {
    /// Segments with the smaller ones that lie within them, as an interrupted merge leaves them.
    covering: Vec<CoveringSegment>,
    /// Small segments that follow each other without gap or overlap.
    merge_groups: Vec<Vec<SegmentRange>>,
    /// The first revision of the last group, which later segments may extend.
    last_group_start: i64,
}

impl MergePlan {
    fn new(batch: &SegmentBatch, cutoff: Nanos) -> Self {
        let mut segments = Vec::from_iter(batch.sizes.keys().copied());
        segments.sort_by_key(|segment_range| {
            (segment_range.first, std::cmp::Reverse(segment_range.last))
        });
        let mut plan = Self::default();
        for segment_range in segments {
            match plan.covering.last_mut() {
                Some(CoveringSegment { cover, covered_segments })
                    if cover.covers(segment_range) =>
                {
                    covered_segments.push(segment_range)
                }
                _ => plan
                    .covering
                    .push(CoveringSegment { cover: segment_range, covered_segments: Vec::new() }),
            }
        }
        let size = |segment_range: &SegmentRange| batch.sizes[segment_range].min(STORED_BYTES_MAX);
        let mut bytes = 0;
        for segment_range in plan
            .covering
            .iter()
            .map(|covering| covering.cover)
            .filter(|segment| segment.last.first_seen_at < cutoff)
        {
            // A group ends at a base, so that a prune can remove it, and its loss does not reach
            // beyond the base.
            let continues = |last: &SegmentRange| {
                let revisions = last.first..=last.last.revision;
                last.last.revision + 1 == segment_range.first
                    && batch.base_snapshots.range(revisions).next().is_none()
            };
            bytes += size(&segment_range);
            match plan.merge_groups.last_mut() {
                Some(group) if bytes <= STORED_BYTES_MAX && group.last().is_some_and(continues) => {
                    group.push(segment_range)
                }
                _ => {
                    plan.merge_groups.push(vec![segment_range]);
                    plan.last_group_start = segment_range.first;
                    bytes = size(&segment_range);
                }
            }
        }
        for group in &mut plan.merge_groups {
            while let [first, rest @ ..] = &group[..] {
                let added: u64 = rest.iter().map(size).sum();
                let is_worth_rewriting = size(first) <= SMALL_BYTES.max(4 * added);
                if is_worth_rewriting {
                    break;
                }
                group.remove(0);
            }
        }
        plan.merge_groups.retain(|group| group.len() > 1);
        plan.covering.retain(|covering| !covering.covered_segments.is_empty());
        plan
    }
}

struct Merger<'a> {
    store: &'a Store,
    id: TimelineId,
    total: &'a mut MergeStats,
}

impl Merger<'_> {
    /// Writes a group as one segment, or as several where a segment is lost, the encryption keys
    /// change, or the content is too large.
    async fn merge_group(&mut self, group: &[SegmentRange], progress: &mut Progress) -> Result {
        let store = self.store;
        let id = self.id;
        let reads = stream::iter(group.iter().copied())
            .map(async |segment_range| (segment_range, read(store, id, segment_range).await));
        // The whole group is read first, since requests that wait during a slow write would time
        // out.
        let mut reads = pin!(reads.buffered(READ_AHEAD));
        let mut objects = Vec::new();
        while let Some((segment_range, object)) = reads.next().await {
            objects.push((segment_range, object?));
            progress.advance(1);
        }
        let mut merged = Object::default();
        let mut sources = Vec::new();
        let mut unpacked_bytes = 0_u64;
        for (segment_range, object) in objects {
            let fits = |candidate: &Object| {
                candidate.recipients == merged.recipients
                    && unpacked_bytes.saturating_add(candidate.uncompressed_bytes())
                        <= UNPACKED_BYTES_MAX
            };
            if !object.as_ref().is_some_and(fits) {
                self.replace(&sources, &merged).await?;
                sources.clear();
                merged = Object::default();
                unpacked_bytes = 0;
            }
            let Some(object) = object else { continue };
            unpacked_bytes = unpacked_bytes.saturating_add(object.uncompressed_bytes());
            if object.is_v1_format {
                let block = Block::pack(&object.message, &Encryption::default())?;
                merged.blocks.push(Block { last_revision: segment_range.last.revision, ..block });
            }
            merged.blocks.extend(object.blocks);
            merged.recipients = object.recipients;
            sources.push(segment_range);
        }
        self.replace(&sources, &merged).await
    }

    async fn replace(&mut self, sources: &[SegmentRange], merged: &Object) -> Result {
        let [first, .., last] = sources else { return Ok(()) };
        let segment_range = SegmentRange { first: first.first, last: last.last };
        self.store.write(&self.id.path(ObjectName::Segment(segment_range)), merged).await?;
        self.total.written += 1;
        self.remove_covered(segment_range, sources).await
    }

    /// Removes those of `segments` whose blocks the store has in `cover`.
    async fn remove_covered(&mut self, cover: SegmentRange, segments: &[SegmentRange]) -> Result {
        let store = self.store;
        let id = self.id;
        let Some(object) = read(store, id, cover).await? else { return Ok(()) };
        let block_last_revisions =
            Vec::from_iter(object.blocks.iter().map(|block| block.last_revision));
        // A segment that a backup process wrote twice may use different encryption keys, and is
        // then not a copy.
        let is_copied = |segment_range: &&SegmentRange| {
            let is_smaller = (segment_range.first, segment_range.last.revision)
                != (cover.first, cover.last.revision);
            is_smaller
                && block_last_revisions.binary_search(&segment_range.last.revision).is_ok()
                && block_last_revisions.len() > 1
        };
        let names = Vec::from_iter(
            segments.iter().filter(is_copied).map(|segment| id.path(ObjectName::Segment(*segment))),
        );
        let mut progress = Progress::new("removing merged segments", names.len() as u64);
        let deletions = stream::iter(names).map(async |name| store.delete(&name).await);
        let mut deletions = pin!(deletions.buffer_unordered(READ_AHEAD));
        while deletions.try_next().await?.is_some() {
            self.total.removed += 1;
            progress.advance(1);
        }
        Ok(())
    }
}

/// Returns `None` for a segment that is corrupted, or that another merge or prune has removed.
async fn read(
    store: &Store,
    id: TimelineId,
    segment_range: SegmentRange,
) -> Result<Option<Object>> {
    match store.read(&id.path(ObjectName::Segment(segment_range))).await {
        Err(crate::Error::Missing(_)) => Ok(None),
        Err(error) if error.is_loss() => {
            warn!(%error, "this segment is not merged");
            Ok(None)
        }
        object => object.map(Some),
    }
}

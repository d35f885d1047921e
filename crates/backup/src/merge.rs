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
use tracing::{info, warn};

use crate::block::Block;
use crate::listing::Entry;
use crate::name::{Extent, Kind, Name};
use crate::object::{OBJECT_BYTES_MIN, Object};
use crate::progress::Progress;
use crate::revisions::READ_AHEAD;
use crate::store::Span;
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
pub struct Merged {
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
) -> Result<Merged> {
    let timelines = Catalog::load_all(store, timeline).await?;
    let mut total = Merged::default();
    if timelines.last().is_some_and(|timeline| timeline.is_first_format) {
        // A backup process of the previous release may be running, and could not read the result.
        info!(
            "segments are not merged until a follower has continued the store in the format etcdbak2"
        );
        return Ok(total);
    }
    for timeline in &timelines {
        let mut from = 0;
        while Box::pin(merge_next(store, timeline, &mut from, before, dry_run, &mut total)).await? {
        }
    }
    Ok(total)
}

/// Merges a batch of the segments that begin at `from` or later, and moves `from` past those that
/// will not be merged again. Returns whether another batch follows. Of the timeline, it needs only
/// the head.
pub(crate) async fn merge_next(
    store: &Store,
    timeline: &Timeline,
    from: &mut i64,
    before: Nanos,
    dry_run: bool,
    total: &mut Merged,
) -> Result<bool> {
    let batch = Batch::list(store, timeline, *from, before).await?;
    let Some(last) = batch.sizes.keys().next_back() else { return Ok(false) };
    let Plan { covered, runs, open_from } = Plan::new(&batch, before);
    let count = runs.iter().map(|run| run.len() as u64).sum();
    if dry_run {
        total.removed += count;
        total.written += runs.len() as u64;
    } else {
        let mut merger = Merger { store, id: timeline.id, total };
        // This comes first, so that a store which rejects deletions does not gain a copy with each
        // merge.
        for (cover, segments) in covered {
            merger.remove_covered(cover, &segments).await?;
        }
        let mut progress = Progress::new("merging segments", count);
        for run in runs {
            merger.merge_run(&run, &mut progress).await?;
        }
    }
    let would_repeat = open_from <= *from;
    *from = if batch.is_full && (dry_run || would_repeat) {
        last.first + 1
    } else {
        open_from.max(*from)
    };
    Ok(batch.is_full)
}

/// Consecutive segments that may be merged.
#[derive(Default)]
struct Batch {
    sizes: BTreeMap<Extent, u64>,
    /// The revisions of the bases among them.
    bases: BTreeSet<i64>,
    is_full: bool,
}

impl Batch {
    async fn list(store: &Store, timeline: &Timeline, from: i64, before: Nanos) -> Result<Self> {
        let id = timeline.id;
        let pruned = timeline.load_spans(store, &[]).await?.pruned;
        let from = from.max(pruned.saturating_add(1));
        let end = timeline.end().revision;
        let span =
            Span { limit: BATCH_SEGMENTS, ..Span::new(Kind::Segment, from..=end).until(before) };
        let segments = store.list_spans(id, &[span]).await?;
        let mut batch = Self::default();
        for (entry, count) in segments.entries(Name::Head).zip(1..=BATCH_SEGMENTS) {
            // The backup process needs the fingerprint in the newest segment.
            if let Entry { name: Name::Segment(extent), bytes: bytes @ OBJECT_BYTES_MIN.. } = entry?
                && extent.last.revision < end
            {
                batch.sizes.insert(extent, bytes);
            }
            batch.is_full = count == BATCH_SEGMENTS;
        }
        if let Some(last) = batch.sizes.keys().next_back() {
            let bases = store.list_spans(id, &[Span::new(Kind::Base, from..=last.first)]).await?;
            let revisions = bases.entries(Name::Head).map(|entry| Ok(entry?.name.revision()));
            batch.bases = revisions.collect::<Result<_>>()?;
        }
        Ok(batch)
    }
}

#[derive(Default)]
struct Plan {
    /// Segments with the smaller ones that lie within them, as an interrupted merge leaves them.
    covered: Vec<(Extent, Vec<Extent>)>,
    /// Small segments that follow each other without gap or overlap.
    runs: Vec<Vec<Extent>>,
    /// The first revision of the last run, which later segments may extend.
    open_from: i64,
}

impl Plan {
    fn new(batch: &Batch, before: Nanos) -> Self {
        let mut segments = Vec::from_iter(batch.sizes.keys().copied());
        segments.sort_by_key(|extent| (extent.first, std::cmp::Reverse(extent.last)));
        let mut plan = Self::default();
        for extent in segments {
            match plan.covered.last_mut() {
                Some((cover, within)) if cover.covers(extent) => within.push(extent),
                _ => plan.covered.push((extent, Vec::new())),
            }
        }
        let size = |extent: &Extent| batch.sizes[extent].min(STORED_BYTES_MAX);
        let mut bytes = 0;
        for extent in plan
            .covered
            .iter()
            .map(|(cover, _)| *cover)
            .filter(|segment| segment.last.reached < before)
        {
            // A run ends at a base, so that a prune can remove it, and its loss does not reach
            // beyond the base.
            let continues = |last: &Extent| {
                let revisions = last.first..=last.last.revision;
                last.last.revision + 1 == extent.first
                    && batch.bases.range(revisions).next().is_none()
            };
            bytes += size(&extent);
            match plan.runs.last_mut() {
                Some(run) if bytes <= STORED_BYTES_MAX && run.last().is_some_and(continues) => {
                    run.push(extent)
                }
                _ => {
                    plan.runs.push(vec![extent]);
                    plan.open_from = extent.first;
                    bytes = size(&extent);
                }
            }
        }
        for run in &mut plan.runs {
            while let [first, rest @ ..] = &run[..] {
                let added: u64 = rest.iter().map(size).sum();
                let is_worth_rewriting = size(first) <= SMALL_BYTES.max(4 * added);
                if is_worth_rewriting {
                    break;
                }
                run.remove(0);
            }
        }
        plan.runs.retain(|run| run.len() > 1);
        plan.covered.retain(|(_, within)| !within.is_empty());
        plan
    }
}

struct Merger<'a> {
    store: &'a Store,
    id: TimelineId,
    total: &'a mut Merged,
}

impl Merger<'_> {
    /// Writes a run as one segment, or as several where a segment is lost, the encryption keys
    /// change, or the content is too large.
    async fn merge_run(&mut self, run: &[Extent], progress: &mut Progress) -> Result {
        let store = self.store;
        let id = self.id;
        let reads = stream::iter(run.iter().copied())
            .map(async |extent| (extent, read(store, id, extent).await));
        // The whole run is read first, since requests that wait during a slow write would time out.
        let mut reads = pin!(reads.buffered(READ_AHEAD));
        let mut objects = Vec::new();
        while let Some((extent, object)) = reads.next().await {
            objects.push((extent, object?));
            progress.advance(1);
        }
        let mut merged = Object::default();
        let mut sources = Vec::new();
        let mut unpacked_bytes = 0_u64;
        for (extent, object) in objects {
            let fits = |candidate: &Object| {
                candidate.recipients == merged.recipients
                    && unpacked_bytes.saturating_add(candidate.plain_bytes()) <= UNPACKED_BYTES_MAX
            };
            if !object.as_ref().is_some_and(fits) {
                self.replace(&sources, &merged).await?;
                sources.clear();
                merged = Object::default();
                unpacked_bytes = 0;
            }
            let Some(object) = object else { continue };
            unpacked_bytes = unpacked_bytes.saturating_add(object.plain_bytes());
            if object.is_first_format {
                let block = Block::pack(&object.message, &Encryption::default())?;
                merged.blocks.push(Block { last_revision: extent.last.revision, ..block });
            }
            merged.blocks.extend(object.blocks);
            merged.recipients = object.recipients;
            sources.push(extent);
        }
        self.replace(&sources, &merged).await
    }

    async fn replace(&mut self, sources: &[Extent], merged: &Object) -> Result {
        let [first, .., last] = sources else { return Ok(()) };
        let extent = Extent { first: first.first, last: last.last };
        self.store.write(&self.id.path(Name::Segment(extent)), merged).await?;
        self.total.written += 1;
        self.remove_covered(extent, sources).await
    }

    /// Removes those of `segments` whose blocks the store has in `cover`.
    async fn remove_covered(&mut self, cover: Extent, segments: &[Extent]) -> Result {
        let store = self.store;
        let id = self.id;
        let Some(object) = read(store, id, cover).await? else { return Ok(()) };
        let ends = Vec::from_iter(object.blocks.iter().map(|block| block.last_revision));
        // A segment that a backup process wrote twice may use different encryption keys, and is
        // then not a copy.
        let is_copied = |extent: &&Extent| {
            let is_smaller =
                (extent.first, extent.last.revision) != (cover.first, cover.last.revision);
            is_smaller && ends.binary_search(&extent.last.revision).is_ok() && ends.len() > 1
        };
        let names = Vec::from_iter(
            segments.iter().filter(is_copied).map(|segment| id.path(Name::Segment(*segment))),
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
async fn read(store: &Store, id: TimelineId, extent: Extent) -> Result<Option<Object>> {
    match store.read(&id.path(Name::Segment(extent))).await {
        Err(crate::Error::Missing(_)) => Ok(None),
        Err(error) if error.is_loss() => {
            warn!(%error, "this segment is not merged");
            Ok(None)
        }
        object => object.map(Some),
    }
}

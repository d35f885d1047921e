//! Loads a timeline from the store: all of it for readers, and only its ends for the backup
//! process.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::{StreamExt, stream};
use prost::Message;
use tokio::task::coop::consume_budget;

use crate::format::BaseList;
use crate::listing::{Entry, Listing};
use crate::name::{ObjectKind, ObjectName, SegmentRange};
use crate::object::OBJECT_BYTES_MIN;
use crate::store::ObjectRange;
use crate::{BaseSnapshot, Error, RestorePoint, Result, Store, Timeline, TimelineId};

/// The maximum number of times a timeline is listed while its problems keep changing.
const LISTINGS_MAX: usize = 8;
/// How many base snapshot metadata objects are fetched concurrently.
const METADATA_READ_AHEAD: usize = 8;
/// How many revisions before a base snapshot each successive attempt starts to search for the
/// segment that continues it.
const LOOK_BACKS: [i64; 6] = [16, 128, 1 << 10, 1 << 13, 1 << 16, 1 << 20];
/// The head is written after each segment, so it never lags by this many revisions.
const HEAD_LAG_MAX: i64 = 1 << 24;

impl Timeline {
    /// A listing is not atomic, and may miss both what a merge or prune removes and what it writes
    /// in its place. So a problem counts only if two consecutive listings show it.
    pub(crate) async fn load(store: &Store, id: TimelineId) -> Result<Self> {
        let mut previous = Vec::new();
        for _ in 0..LISTINGS_MAX {
            // With a concurrent backup process or prune, this order makes nothing look lost: the
            // head is written after the objects that it names, and `pruned_revision` before objects
            // are deleted.
            let mut timeline = Self::load_head(store, id).await?;
            Box::pin(timeline.add_objects(store, store.list(id).await?)).await?;
            timeline.problems.extend(timeline.find_missing()?);
            let problems = Vec::from_iter(timeline.problems.iter().map(Error::to_string));
            if problems.iter().all(|problem| previous.contains(problem)) {
                return Ok(timeline);
            }
            previous = problems;
        }
        let reason = "each listing lacks other objects".to_owned();
        Err(Error::Store { action: format!("list {id}"), reason })
    }

    /// Loads the newest base snapshot and what follows it. Falls back to loading everything if
    /// neither it nor the previous one can restore the last revision.
    pub(crate) async fn load_recent(store: &Store, id: TimelineId) -> Result<Self> {
        let head = Self::load_head(store, id).await?;
        let last = head.revision_max();
        for point in head.head.iter().flat_map(|head| &head.base_snapshots).rev().take(2) {
            for look_back in LOOK_BACKS {
                let first_segment = point.revision.saturating_sub(look_back).max(0);
                let object_ranges = [
                    ObjectRange::new(ObjectKind::BaseSnapshot, point.revision..=last),
                    ObjectRange::new(ObjectKind::Part, point.revision..=last),
                    ObjectRange::new(ObjectKind::Segment, first_segment..=last),
                    ObjectRange::new(ObjectKind::Rejected, point.revision..=last),
                ];
                let recent = head.load_ranges(store, &object_ranges).await?;
                if recent.bases_for(recent.end().revision).next().is_some() {
                    return Ok(recent);
                }
                let has_start = recent
                    .revision_ranges
                    .first()
                    .is_some_and(|revision_range| revision_range.first <= point.revision);
                if has_start || first_segment == 0 || recent.base_snapshots.is_empty() {
                    break;
                }
            }
        }
        Self::load(store, id).await
    }

    /// Loads nothing but the head.
    pub(crate) async fn load_head(store: &Store, id: TimelineId) -> Result<Self> {
        let mut timeline = Self { id, ..Self::default() };
        let path = id.path(ObjectName::Head);
        if let Some(object) = timeline.ok_if_lost(store.read(&path).await)? {
            timeline.head = timeline.ok_if_lost(store.unpack(&path, object).await)?;
        }
        Ok(timeline)
    }

    /// A revision that no object exceeds.
    pub(crate) fn revision_max(&self) -> i64 {
        self.head
            .as_ref()
            .map_or(i64::MAX, |head| head.restore_point.revision.saturating_add(HEAD_LAG_MAX))
    }

    /// Returns a timeline with this head, the markers of prunes, and only the objects in
    /// `object_ranges`. It reports no gaps.
    pub(crate) async fn load_ranges(
        &self,
        store: &Store,
        object_ranges: &[ObjectRange],
    ) -> Result<Self> {
        let id = self.id;
        let mut partial = Self { id, head: self.head.clone(), ..Self::default() };
        let objects = store
            .list_ranges(id, &[object_ranges, &[ObjectRange::all(ObjectKind::PrunedTo)]].concat())
            .await?;
        Box::pin(partial.add_objects(store, objects)).await?;
        Ok(partial)
    }

    async fn add_objects(&mut self, store: &Store, objects: Arc<Listing>) -> Result {
        self.objects = objects;
        self.pruned_revision = self.read(store, ObjectName::Pruned).await?.unwrap_or(0);
        // For each base with metadata, how many parts it has before the first that is lost.
        let mut parts = BTreeMap::new();
        let mut truncated = Vec::new();
        for entry in self.objects.entries(ObjectName::Head) {
            let Entry { name, bytes } = entry?;
            match name {
                ObjectName::BaseSnapshot(point) => drop(self.snapshots_with_metadata.insert(point)),
                ObjectName::Part(point, _) if !self.snapshots_with_metadata.contains(&point) => {}
                ObjectName::Part(..) | ObjectName::Segment(_) if bytes < OBJECT_BYTES_MIN => {
                    truncated.push(name)
                }
                ObjectName::Part(point, index) => {
                    let count = parts.entry(point).or_insert(0);
                    *count += u64::from(*count == index);
                }
                ObjectName::Segment(segment_range) => self.add_segment(segment_range),
                ObjectName::Rejected(point) => drop(self.rejected_snapshots.insert(point)),
                ObjectName::BaseList(_) => {
                    let list: BaseList = self.read(store, name).await?.unwrap_or_default();
                    self.listed_bases.extend(list.base_snapshots);
                }
                ObjectName::PrunedTo(revision) => {
                    self.pruned_revision = self.pruned_revision.max(revision)
                }
                ObjectName::Head | ObjectName::Pruned => {}
            }
            self.has_data |= !name.is_marker() && !matches!(name, ObjectName::BaseList(_));
            consume_budget().await;
        }
        self.add_bases(store, &parts, &truncated).await?;
        for name in truncated {
            if !matches!(name, ObjectName::Segment(segment_range) if segment_range.last.revision <= self.pruned_revision)
            {
                self.problems.push(Error::Corrupted(self.id.path(name), "it is cut short"));
            }
        }
        Ok(())
    }

    fn add_segment(&mut self, segment_range: SegmentRange) {
        match self.revision_ranges.last_mut() {
            Some(revision_range) if segment_range.first - 1 <= revision_range.last.revision => {
                revision_range.last =
                    std::cmp::max_by_key(revision_range.last, segment_range.last, |point| {
                        (point.revision, point.current_until)
                    });
            }
            _ => self.revision_ranges.push(segment_range),
        }
    }

    async fn add_bases(
        &mut self,
        store: &Store,
        parts: &BTreeMap<RestorePoint, u64>,
        truncated: &[ObjectName],
    ) -> Result {
        let id = self.id;
        let read = async |point| {
            store.get::<BaseSnapshot>(&id.path(ObjectName::BaseSnapshot(point))).await
        };
        let mut reads = stream::iter(self.snapshots_with_metadata.clone())
            .map(read)
            .buffered(METADATA_READ_AHEAD);
        while let Some(base_snapshot) = reads.next().await {
            let Some(base_snapshot) = self.ok_if_lost(base_snapshot)? else { continue };
            let intact = parts.get(&base_snapshot.restore_point).copied().unwrap_or(0);
            if intact < base_snapshot.parts() {
                let lost = ObjectName::Part(base_snapshot.restore_point, intact);
                if !truncated.contains(&lost) {
                    self.problems.push(self.missing(lost));
                }
                continue;
            }
            if self.is_rejected(&base_snapshot) {
                let reason = "`backup verify` has found wrong data in it";
                self.problems.push(Error::Corrupted(
                    id.path(ObjectName::BaseSnapshot(base_snapshot.restore_point)),
                    reason,
                ));
            }
            self.base_snapshots.push(base_snapshot);
        }
        Ok(())
    }

    async fn read<M: Message + Default>(
        &mut self,
        store: &Store,
        name: ObjectName,
    ) -> Result<Option<M>> {
        self.ok_if_lost(store.get(&self.id.path(name)).await)
    }

    /// Tolerates a missing object. Corruption is recorded as a problem.
    fn ok_if_lost<T>(&mut self, read: Result<T>) -> Result<Option<T>> {
        match read {
            Err(Error::Missing(_)) => {}
            Err(error @ Error::Corrupted(..)) => self.problems.push(error),
            result => return result.map(Some),
        }
        Ok(None)
    }
}

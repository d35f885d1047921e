//! Applies a retention policy to a store.
//!
//! The *anchor* of a history is its newest trusted base snapshot from before the retention window.
//! Only objects from before the anchor are removed. No kept point depends on them and the backup
//! process writes only after it, so a prune may be interrupted, and may run concurrently with the
//! backup process. Of two prunes, neither removes the newer one's anchor.
//!
//! A timeline whose history the next one does not continue has an anchor of its own, until the
//! operator drops it.

mod expiry;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt, stream};
use prost::Message;
use tokio::task::coop::consume_budget;

use crate::listing::Entry;
use crate::name::{ObjectKind, ObjectName};
use crate::object::Object;
use crate::progress::Progress;
use crate::revisions::READ_AHEAD;
use crate::store::ObjectRange;
use crate::time::{before, between};
use crate::{
    BaseSnapshot, Catalog, Error, Nanos, RestorePoint, Result, Store, Timeline, TimelineId,
    base_snapshot,
};
pub(crate) use expiry::expire;

const DAY: Nanos = 24 * 3600 * 1_000_000_000;
/// If a store has had no write for longer than this, its backup process has stopped, or the clock
/// is wrong.
pub(crate) const STALENESS_MAX: Duration = Duration::from_secs(24 * 3600);
/// The maximum number of attempts when a concurrent prune removes a base snapshot that this one
/// planned to keep.
const ATTEMPTS_MAX: usize = 3;

/// What a prune keeps.
#[derive(Clone, Copy, Debug)]
pub struct Retention {
    /// The retention window: every point up to this age stays restorable.
    pub window: Duration,
    /// The first base of each day (in UTC) stays until it has this age.
    pub daily: Duration,
}

/// What a prune has removed.
#[derive(Clone, Debug, Default)]
pub struct Pruned {
    /// The number of objects.
    pub objects: u64,
    /// Their total size.
    pub bytes: u64,
    /// The numbers of the timelines that are deleted entirely.
    pub timelines: Vec<u64>,
    /// The timelines that stay because the next one does not continue their history.
    pub diverged: Vec<DivergedTimeline>,
}

/// A timeline whose history the next one does not continue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DivergedTimeline {
    /// The number of the timeline.
    pub number: u64,
    /// Its last revision.
    pub last_revision: i64,
}

/// Removes what `retention` does not keep at the time `now`. With `dry_run`, it only counts. The
/// timelines with the numbers `dropped_timelines` may be deleted even if the next one does not
/// continue their history.
///
/// # Errors
/// If the store fails, or the base on which the oldest kept points depend is corrupted.
pub async fn prune(
    store: &Store,
    dropped_timelines: &[u64],
    retention: Retention,
    now: Nanos,
    dry_run: bool,
) -> Result<Pruned> {
    let mut attempts = 0;
    loop {
        attempts += 1;
        let timelines = Catalog::load_all(store, None).await?;
        let now = trusted_time(&timelines, now);
        let mut plans = PrunePlans::default();
        let timelines = Vec::from_iter(&timelines);
        let abandoned = timelines.windows(2).filter(|pair| pair[0].diverges_from_next(pair[1]));
        let mut diverged = Vec::from_iter(abandoned.map(|pair| DivergedTimeline {
            number: pair[0].id.number,
            last_revision: pair[0].end().revision,
        }));
        let is_protected = |timeline: &&Timeline| {
            let number = timeline.id.number;
            !dropped_timelines.contains(&number)
                && diverged.iter().any(|other| other.number == number)
        };
        for history in timelines.split_inclusive(is_protected) {
            plans.add_history(history, retention, now).await?;
        }
        let is_unknown =
            |number: &&u64| diverged.iter().all(|timeline| timeline.number != **number);
        if let Some(number) = dropped_timelines.iter().find(is_unknown) {
            return Err(Error::Rejected(format!(
                "nothing was removed, since timeline {number} is not one that --drop-timeline can release. \
                 `backup prune --dry-run` without that flag names those"
            )));
        }
        diverged.retain(|timeline| !dropped_timelines.contains(&timeline.number));
        match plans.check(store).await {
            Ok(()) => return Ok(Pruned { diverged, ..plans.execute(store, dry_run).await? }),
            Err(Error::Missing(_)) if attempts < ATTEMPTS_MAX => {
                tracing::warn!(
                    "another prune has removed a base that this one wanted to keep; starting over"
                );
            }
            Err(error) => return Err(unreadable_base_error(&error)),
        }
    }
}

fn unreadable_base_error(error: &Error) -> Error {
    Error::Rejected(format!("nothing was removed, since the base to keep is unreadable: {error}"))
}

/// The time from which ages are measured: `now`, unless that is far beyond the end of the backup.
fn trusted_time(timelines: &[Timeline], now: Nanos) -> Nanos {
    let points = timelines.iter().flat_map(Timeline::restore_points);
    let end = points.map(|point| point.first_seen_at.max(point.current_until)).max();
    let Some(end) = end.filter(|end| between(*end, now) > STALENESS_MAX) else { return now };
    tracing::warn!(
        end = crate::format_time(end),
        "the backup ends more than a day ago, so ages count from its end. Check the clock, and that the follower runs"
    );
    end
}

/// A base that stays in place of others.
#[derive(Clone, Copy)]
struct RetainedBase<'a> {
    id: TimelineId,
    base_snapshot: &'a BaseSnapshot,
}

#[derive(Default)]
struct PrunePlans<'a> {
    plans: Vec<PrunePlan<'a>>,
    retained: Vec<RetainedBase<'a>>,
}

impl<'a> PrunePlans<'a> {
    /// Adds the plans for the timelines of one history, and returns its anchor.
    async fn add_history(
        &mut self,
        timelines: &[&'a Timeline],
        retention: Retention,
        now: Nanos,
    ) -> Result<Option<RestorePoint>> {
        let cutoff = before(now, retention.window);
        let all = timelines.iter().flat_map(|&timeline| {
            timeline.base_snapshots.iter().map(move |base_snapshot| (timeline, base_snapshot))
        });
        let trusted = all.filter(|(timeline, base_snapshot)| {
            base_snapshot.is_trusted() && !timeline.is_rejected(base_snapshot)
        });
        let base_snapshots = Vec::from_iter(
            trusted
                .map(|(timeline, base_snapshot)| RetainedBase { id: timeline.id, base_snapshot }),
        );
        let Some(&anchor) = base_snapshots
            .iter()
            .rfind(|candidate| candidate.base_snapshot.restore_point.first_seen_at <= cutoff)
        else {
            return Ok(None);
        };
        let daily = first_of_each_day(
            base_snapshots.iter().map(|candidate| candidate.base_snapshot.restore_point),
            before(now, retention.daily),
        );
        let mut plans = Vec::new();
        for timeline in timelines {
            // After the clock was set back, an earlier timeline may have later times.
            if timeline.id < anchor.id && timeline.end().current_until < cutoff {
                plans.push(PrunePlan::new(timeline, None, &daily).await?);
            } else if timeline.id == anchor.id {
                plans.push(
                    PrunePlan::new(timeline, Some(anchor.base_snapshot.restore_point), &daily)
                        .await?,
                );
            }
        }
        plans.retain(|plan| plan.objects > 0 || plan.removes_all);
        if !plans.is_empty() {
            let days = BTreeSet::from_iter(
                plans
                    .iter()
                    .flat_map(PrunePlan::base_snapshots)
                    .map(|point| point.first_seen_at / DAY),
            );
            let replaces_removed = |point: RestorePoint| {
                days.contains(&(point.first_seen_at / DAY)) && daily.contains(&point)
            };
            let is_retained = |candidate: &&RetainedBase<'_>| {
                candidate.base_snapshot.restore_point == anchor.base_snapshot.restore_point
                    || replaces_removed(candidate.base_snapshot.restore_point)
            };
            self.retained.extend(base_snapshots.iter().filter(is_retained));
            self.plans.append(&mut plans);
        }
        Ok(Some(anchor.base_snapshot.restore_point))
    }

    async fn check(&self, store: &Store) -> Result {
        for RetainedBase { id, base_snapshot } in &self.retained {
            base_snapshot::check(store, *id, base_snapshot).await?;
        }
        Ok(())
    }

    async fn execute(&self, store: &Store, dry_run: bool) -> Result<Pruned> {
        let mut total = Pruned::default();
        for plan in &self.plans {
            total.objects += plan.objects;
            total.bytes = total.bytes.saturating_add(plan.bytes);
            if plan.removes_all {
                total.timelines.push(plan.timeline.id.number);
            }
            if !dry_run {
                Box::pin(plan.execute(store)).await?;
            }
        }
        if !dry_run {
            store.remove_temporary_files().await?;
        }
        Ok(total)
    }
}

fn first_of_each_day(
    base_snapshots: impl Iterator<Item = RestorePoint>,
    since: Nanos,
) -> Vec<RestorePoint> {
    let mut days = BTreeMap::new();
    for point in base_snapshots.filter(|point| point.first_seen_at >= since) {
        days.entry(point.first_seen_at / DAY).or_insert(point);
    }
    days.into_values().collect()
}

/// What to remove from one timeline.
struct PrunePlan<'a> {
    timeline: &'a Timeline,
    /// The revision up to which segments are deleted.
    revision: i64,
    /// Without an anchor, only daily bases stay.
    anchor: Option<RestorePoint>,
    daily: BTreeSet<RestorePoint>,
    /// Whether no base stays, so that the markers are deleted too.
    removes_all: bool,
    objects: u64,
    bytes: u64,
}

impl<'a> PrunePlan<'a> {
    async fn new(
        timeline: &'a Timeline,
        anchor: Option<RestorePoint>,
        daily: &[RestorePoint],
    ) -> Result<Self> {
        let revision =
            anchor.unwrap_or_else(|| timeline.end()).revision.max(timeline.pruned_revision);
        let daily = BTreeSet::from_iter(
            daily.iter().copied().filter(|point| timeline.snapshots_with_metadata.contains(point)),
        );
        let removes_all = anchor.is_none() && daily.is_empty();
        let mut plan =
            Self { timeline, revision, anchor, daily, removes_all, objects: 0, bytes: 0 };
        for entry in timeline.objects.entries(ObjectName::Head) {
            let Entry { name, bytes } = entry?;
            if plan.removes(name) || (removes_all && name.is_marker()) {
                plan.objects += 1;
                plan.bytes = plan.bytes.saturating_add(bytes);
            }
            consume_budget().await;
        }
        Ok(plan)
    }

    fn removes(&self, name: ObjectName) -> bool {
        match name {
            ObjectName::Head => self.anchor.is_none(),
            ObjectName::BaseSnapshot(point)
            | ObjectName::Part(point, _)
            | ObjectName::Rejected(point) => {
                self.anchor.is_none_or(|anchor| point < anchor) && !self.daily.contains(&point)
            }
            ObjectName::Segment(segment_range) => segment_range.last.revision <= self.revision,
            ObjectName::BaseList(point) => self.anchor.is_none() || point.revision <= self.revision,
            ObjectName::Pruned | ObjectName::PrunedTo(_) => false,
        }
    }

    /// The base snapshots to delete.
    fn base_snapshots(&self) -> impl Iterator<Item = RestorePoint> {
        self.timeline
            .snapshots_with_metadata
            .iter()
            .copied()
            .filter(|point| self.removes(ObjectName::BaseSnapshot(*point)))
    }

    async fn execute(&self, store: &Store) -> Result {
        let id = self.timeline.id;
        let mut marker_result = self.write_marker(store).await;
        let mut progress = Progress::new("removing objects", self.objects);
        let mut batch: Vec<ObjectName> = Vec::new();
        let mut entries = self.timeline.objects.entries(ObjectName::Head);
        loop {
            consume_budget().await;
            let next = entries.next().transpose()?.map(|entry| entry.name);
            // Objects of one kind do not refer to each other, so they may be deleted in any order.
            if let Some(first) = batch.first()
                && (batch.len() == READ_AHEAD
                    || next.is_none_or(|next_name| next_name.kind() != first.kind()))
            {
                progress.advance(batch.len());
                let deletions = stream::iter(batch.drain(..)).map(|name| delete(store, id, name));
                deletions.buffer_unordered(READ_AHEAD).try_collect::<()>().await?;
                // A full store accepts the marker only after some deletions.
                if marker_result.is_err() {
                    marker_result = self.write_marker(store).await;
                }
            }
            let Some(name) = next else { break };
            if self.removes(name) {
                batch.push(name);
            }
        }
        marker_result?;
        self.remove_markers(store).await
    }

    /// Removes the markers that are outdated, or all if nothing else is left.
    async fn remove_markers(&self, store: &Store) -> Result {
        let id = self.timeline.id;
        if self.removes_all {
            store.delete(&id.path(ObjectName::Pruned)).await?;
        }
        for marker in store
            .list_ranges(id, &[ObjectRange::all(ObjectKind::PrunedTo)])
            .await?
            .entries(ObjectName::Head)
        {
            let name = marker?.name;
            if name.revision() < self.revision
                || (self.removes_all && name.revision() == self.revision)
            {
                store.delete(&id.path(name)).await?;
            }
        }
        Ok(())
    }

    /// Records up to which revision objects are missing on purpose.
    async fn write_marker(&self, store: &Store) -> Result {
        let object = Object { message: self.revision.encode_to_vec().into(), ..Object::default() };
        store.write(&self.timeline.id.path(ObjectName::PrunedTo(self.revision)), &object).await
    }
}

/// Deletes an object, and checks that it is gone. A concurrent merge may write a segment again.
async fn delete(store: &Store, id: TimelineId, name: ObjectName) -> Result {
    let path = id.path(name);
    store.delete(&path).await?;
    if !matches!(name, ObjectName::Segment(_)) && store.exists(&path).await? {
        return Err(Error::DeleteFailed(
            path,
            "the store confirms it, but keeps the object".to_owned(),
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_base_of_each_recent_day_stays() {
        let base_snapshots = [5, DAY + 1, DAY + 9, 3 * DAY]
            .map(|first_seen_at| RestorePoint { first_seen_at, ..RestorePoint::default() });
        assert_eq!(
            first_of_each_day(base_snapshots.into_iter(), DAY),
            [base_snapshots[1], base_snapshots[3]]
        );
    }
}

//! Applies a retention policy to a store.
//!
//! The *anchor* of a cluster is its newest trusted base snapshot from before the retention window.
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
use crate::name::{Kind, Name};
use crate::object::Object;
use crate::progress::Progress;
use crate::revisions::READ_AHEAD;
use crate::store::Span;
use crate::time::{before, between};
use crate::{Base, Catalog, Error, Mark, Nanos, Result, Store, Timeline, TimelineId, base};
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
/// timelines with the numbers `dropped` may be deleted even if the next one does not continue their
/// history.
///
/// # Errors
/// If the store fails, or the base on which the oldest kept points depend is corrupted.
pub async fn prune(
    store: &Store,
    dropped: &[u64],
    retention: Retention,
    now: Nanos,
    dry_run: bool,
) -> Result<Pruned> {
    let mut attempts = 0;
    loop {
        attempts += 1;
        let timelines = Catalog::load_all(store, None).await?;
        let now = trusted_time(&timelines, now);
        let mut plans = Plans::default();
        let mut diverged = Vec::new();
        for cluster in BTreeSet::from_iter(timelines.iter().map(|timeline| timeline.id.cluster)) {
            let cluster_timelines = Vec::from_iter(
                timelines.iter().filter(|candidate| candidate.id.cluster == cluster),
            );
            let abandoned =
                cluster_timelines.windows(2).filter(|pair| pair[0].diverges_from_next(pair[1]));
            diverged.extend(abandoned.map(|pair| DivergedTimeline {
                number: pair[0].id.number,
                last_revision: pair[0].end().revision,
            }));
            let is_protected = |timeline: &&Timeline| {
                let number = timeline.id.number;
                !dropped.contains(&number) && diverged.iter().any(|other| other.number == number)
            };
            for history in cluster_timelines.split_inclusive(is_protected) {
                plans.add_history(history, retention, now).await?;
            }
        }
        let is_unknown =
            |number: &&u64| diverged.iter().all(|timeline| timeline.number != **number);
        if let Some(number) = dropped.iter().find(is_unknown) {
            return Err(Error::Rejected(format!(
                "nothing was removed, since timeline {number} is not one that --drop-timeline can release. \
                 `backup prune --dry-run` without that flag names those"
            )));
        }
        diverged.retain(|timeline| !dropped.contains(&timeline.number));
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
    let marks = timelines.iter().flat_map(Timeline::marks);
    let end = marks.map(|mark| mark.reached.max(mark.until)).max();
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
    base: &'a Base,
}

#[derive(Default)]
struct Plans<'a> {
    plans: Vec<Plan<'a>>,
    retained: Vec<RetainedBase<'a>>,
}

impl<'a> Plans<'a> {
    /// Adds the plans for the timelines of one history, and returns its anchor.
    async fn add_history(
        &mut self,
        timelines: &[&'a Timeline],
        retention: Retention,
        now: Nanos,
    ) -> Result<Option<Mark>> {
        let cutoff = before(now, retention.window);
        let all = timelines
            .iter()
            .flat_map(|&timeline| timeline.bases.iter().map(move |base| (timeline, base)));
        let trusted =
            all.filter(|(timeline, base)| base.is_trusted() && !timeline.is_rejected(base));
        let bases =
            Vec::from_iter(trusted.map(|(timeline, base)| RetainedBase { id: timeline.id, base }));
        let Some(&anchor) = bases.iter().rfind(|candidate| candidate.base.mark.reached <= cutoff)
        else {
            return Ok(None);
        };
        let daily = first_of_each_day(
            bases.iter().map(|candidate| candidate.base.mark),
            before(now, retention.daily),
        );
        let mut plans = Vec::new();
        for timeline in timelines {
            // After the clock was set back, an earlier timeline may have later times.
            if timeline.id < anchor.id && timeline.end().until < cutoff {
                plans.push(Plan::new(timeline, None, &daily).await?);
            } else if timeline.id == anchor.id {
                plans.push(Plan::new(timeline, Some(anchor.base.mark), &daily).await?);
            }
        }
        plans.retain(|plan| plan.objects > 0 || plan.removes_all);
        if !plans.is_empty() {
            let days = BTreeSet::from_iter(
                plans.iter().flat_map(Plan::bases).map(|mark| mark.reached / DAY),
            );
            let replaces_removed =
                |mark: Mark| days.contains(&(mark.reached / DAY)) && daily.contains(&mark);
            let is_retained = |candidate: &&RetainedBase<'_>| {
                candidate.base.mark == anchor.base.mark || replaces_removed(candidate.base.mark)
            };
            self.retained.extend(bases.iter().filter(is_retained));
            self.plans.append(&mut plans);
        }
        Ok(Some(anchor.base.mark))
    }

    async fn check(&self, store: &Store) -> Result {
        for RetainedBase { id, base } in &self.retained {
            base::check(store, *id, base).await?;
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

fn first_of_each_day(bases: impl Iterator<Item = Mark>, since: Nanos) -> Vec<Mark> {
    let mut days = BTreeMap::new();
    for mark in bases.filter(|mark| mark.reached >= since) {
        days.entry(mark.reached / DAY).or_insert(mark);
    }
    days.into_values().collect()
}

/// What to remove from one timeline.
struct Plan<'a> {
    timeline: &'a Timeline,
    /// The revision up to which segments are deleted.
    revision: i64,
    /// Without an anchor, only daily bases stay.
    anchor: Option<Mark>,
    daily: BTreeSet<Mark>,
    /// Whether no base stays, so that the markers are deleted too.
    removes_all: bool,
    objects: u64,
    bytes: u64,
}

impl<'a> Plan<'a> {
    async fn new(timeline: &'a Timeline, anchor: Option<Mark>, daily: &[Mark]) -> Result<Self> {
        let revision = anchor.unwrap_or_else(|| timeline.end()).revision.max(timeline.pruned);
        let daily = BTreeSet::from_iter(
            daily.iter().copied().filter(|mark| timeline.with_metadata.contains(mark)),
        );
        let removes_all = anchor.is_none() && daily.is_empty();
        let mut plan =
            Self { timeline, revision, anchor, daily, removes_all, objects: 0, bytes: 0 };
        for entry in timeline.objects.entries(Name::Head) {
            let Entry { name, bytes } = entry?;
            if plan.removes(name) || (removes_all && name.is_marker()) {
                plan.objects += 1;
                plan.bytes = plan.bytes.saturating_add(bytes);
            }
            consume_budget().await;
        }
        Ok(plan)
    }

    fn removes(&self, name: Name) -> bool {
        match name {
            Name::Head => self.anchor.is_none(),
            Name::Base(mark) | Name::Part(mark, _) | Name::Rejected(mark) => {
                self.anchor.is_none_or(|anchor| mark < anchor) && !self.daily.contains(&mark)
            }
            Name::Segment(extent) => extent.last.revision <= self.revision,
            Name::BaseList(mark) => self.anchor.is_none() || mark.revision <= self.revision,
            Name::Pruned | Name::PrunedTo(_) => false,
        }
    }

    /// The base snapshots to delete.
    fn bases(&self) -> impl Iterator<Item = Mark> {
        self.timeline.with_metadata.iter().copied().filter(|mark| self.removes(Name::Base(*mark)))
    }

    async fn execute(&self, store: &Store) -> Result {
        let id = self.timeline.id;
        let mut marker_result = self.write_marker(store).await;
        let mut progress = Progress::new("removing objects", self.objects);
        let mut batch: Vec<Name> = Vec::new();
        let mut entries = self.timeline.objects.entries(Name::Head);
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
            store.delete(&id.path(Name::Pruned)).await?;
        }
        for marker in store.list_spans(id, &[Span::all(Kind::PrunedTo)]).await?.entries(Name::Head)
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
        let id = self.timeline.id;
        let is_first_format = self.timeline.is_first_format;
        let object = Object {
            message: self.revision.encode_to_vec().into(),
            is_first_format,
            ..Object::default()
        };
        store.write(&id.path(Name::PrunedTo(self.revision)), &object).await?;
        if is_first_format {
            // The previous release knows only this marker.
            store.write(&id.path(Name::Pruned), &object).await?;
        }
        Ok(())
    }
}

/// Deletes an object, and checks that it is gone. A concurrent merge may write a segment again.
async fn delete(store: &Store, id: TimelineId, name: Name) -> Result {
    let path = id.path(name);
    store.delete(&path).await?;
    if !matches!(name, Name::Segment(_)) && store.exists(&path).await? {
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
        let bases =
            [5, DAY + 1, DAY + 9, 3 * DAY].map(|reached| Mark { reached, ..Mark::default() });
        assert_eq!(first_of_each_day(bases.into_iter(), DAY), [bases[1], bases[3]]);
    }
}

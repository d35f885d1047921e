//! Thins out a store.
//!
//! The *anchor* is the newest base from before the period in which every revision is kept. Only objects from before the
//! anchor are removed. No kept point depends on them and the follower writes only after it, so a prune may be
//! interrupted, and may run beside the follower.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::name::Name;
use crate::progress::Progress;
use crate::time::before;
use crate::{Catalog, Error, Mark, Nanos, Result, Store, Timeline, base};

const DAY: Nanos = 24 * 3600 * 1_000_000_000;

/// What a prune keeps.
#[derive(Clone, Copy, Debug)]
pub struct Retention {
    /// Every point of at most this age stays restorable.
    pub everything: Duration,
    /// The first base of each day (in UTC) stays until it has this age.
    pub daily: Duration,
}

/// What a prune has removed.
#[derive(Clone, Copy, Debug, Default)]
pub struct Pruned {
    /// The number of objects.
    pub objects: u64,
    /// Their total size.
    pub bytes: u64,
}

/// Removes what `retention` does not keep at the time `now`. With `dry_run`, it only counts.
///
/// # Errors
/// If the store fails, or the base on which the oldest kept points depend is damaged.
pub async fn prune(
    store: &Store,
    retention: Retention,
    now: Nanos,
    dry_run: bool,
) -> Result<Pruned> {
    let Catalog { timelines } = Catalog::load(store, None).await?;
    let cutoff = before(now, retention.everything);
    let bases = || timelines.iter().flat_map(|it| it.bases.iter().map(|base| (it.id, base)));
    let mut total = Pruned::default();
    let Some((anchor_id, anchor)) = bases().rfind(|(_, base)| base.mark.reached <= cutoff) else {
        return Ok(total);
    };
    let daily = first_of_each_day(bases().map(|(_, base)| base.mark), before(now, retention.daily));
    // After the clock was set back, an earlier timeline may have later times.
    let expired = timelines.iter().filter(|it| it.id < anchor_id && it.end().until < cutoff);
    let mut plans: Vec<Plan<'_>> = expired.map(|it| Plan::new(it, None, &daily)).collect();
    let anchored = timelines.iter().find(|it| it.id == anchor_id);
    plans.extend(anchored.map(|it| Plan::new(it, Some(anchor.mark), &daily)));
    plans.retain(|plan| !plan.remove.is_empty());
    if !plans.is_empty() {
        base::download(store, anchor_id, anchor, std::io::sink()).await.map_err(|error| {
            Error::Refused(format!(
                "nothing was removed, since the base to keep is unreadable: {error}"
            ))
        })?;
    }
    for plan in plans {
        for bytes in plan.remove.iter().filter_map(|name| plan.timeline.objects.get(name)) {
            total =
                Pruned { objects: total.objects + 1, bytes: total.bytes.saturating_add(*bytes) };
        }
        if !dry_run {
            plan.execute(store).await?;
        }
    }
    Ok(total)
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
    /// The revision up to which segments go.
    revision: i64,
    remove: Vec<Name>,
}

impl<'a> Plan<'a> {
    /// Without an anchor, only daily bases stay.
    fn new(timeline: &'a Timeline, anchor: Option<Mark>, daily: &[Mark]) -> Self {
        let revision = anchor.unwrap_or_else(|| timeline.end()).revision.max(timeline.pruned);
        let keeps =
            |mark: &Mark| anchor.is_some_and(|anchor| *mark >= anchor) || daily.contains(mark);
        let goes = |name: &Name| match name {
            Name::Head => anchor.is_none(),
            Name::Base(mark) | Name::Part(mark, _) => !keeps(mark),
            Name::Segment(extent) => extent.last.revision <= revision,
            Name::Pruned => false,
        };
        let mut remove: Vec<Name> = timeline.objects.keys().copied().filter(goes).collect();
        if !timeline.bases.iter().any(|base| keeps(&base.mark)) {
            remove.push(Name::Pruned);
        }
        Self { timeline, revision, remove }
    }

    async fn execute(&self, store: &Store) -> Result {
        let marker = self.timeline.id.path(Name::Pruned);
        let mut marked = store.put(&marker, &self.revision).await;
        let mut progress = Progress::new("removing objects", self.remove.len() as u64);
        for name in &self.remove {
            store.delete(&self.timeline.id.path(*name)).await?;
            // A full store accepts the marker only after some deletions.
            if marked.is_err() {
                marked = store.put(&marker, &self.revision).await;
            }
            progress.advance(1);
        }
        marked
    }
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

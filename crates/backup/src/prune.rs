//! Thins out a store.
//!
//! The *anchor* of a cluster is its newest trusted base from before the period in which every revision is kept. Only
//! objects from before the anchor are removed. No kept point depends on them and the backup process writes only after it, so a
//! prune may be interrupted, and may run beside the backup process. Of two prunes, neither removes the newer one's anchor.
//!
//! A timeline whose history the next one does not continue has an anchor of its own, until the operator drops it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use prost::Message;

use crate::name::Name;
use crate::object::Object;
use crate::progress::Progress;
use crate::time::{before, between};
use crate::{
    Base, Catalog, Error, Mark, Nanos, Result, Store, Timeline, TimelineId, base, timeline,
};

const DAY: Nanos = 24 * 3600 * 1_000_000_000;
/// If a store has had no write for longer than this, its backup process has stopped, or the clock is wrong.
pub(crate) const SILENCE_MAX: Duration = Duration::from_secs(24 * 3600);
/// How often a prune starts over because another has removed a base that it wanted to keep.
const ATTEMPTS_MAX: usize = 3;

/// What a prune keeps.
#[derive(Clone, Copy, Debug)]
pub struct Retention {
    /// Every point of at most this age stays restorable.
    pub everything: Duration,
    /// The first base of each day (in UTC) stays until it has this age.
    pub daily: Duration,
}

/// The timelines that a prune works on.
#[derive(Clone, Copy, Debug)]
pub enum Scope<'a> {
    /// Only the one with this number.
    One(u64),
    /// All. Those with these numbers may go although the next one does not continue their history.
    AllDropping(&'a [u64]),
}

/// What a prune has removed.
#[derive(Clone, Debug, Default)]
pub struct Pruned {
    /// The number of objects.
    pub objects: u64,
    /// Their total size.
    pub bytes: u64,
    /// The numbers of the timelines that go completely.
    pub timelines: Vec<u64>,
    /// The number and the last revision of each timeline that stays because the next does not continue its history.
    pub spared: Vec<(u64, i64)>,
}

/// Removes what `retention` does not keep at the time `now`. With `dry_run`, it only counts.
///
/// # Errors
/// If the store fails, or the base on which the oldest kept points depend is damaged.
pub async fn prune(
    store: &Store,
    scope: Scope<'_>,
    retention: Retention,
    now: Nanos,
    dry_run: bool,
) -> Result<Pruned> {
    let (timeline, dropped) = match scope {
        Scope::One(number) => (Some(number), &[][..]),
        Scope::AllDropping(dropped) => (None, dropped),
    };
    let mut attempts = 0;
    loop {
        attempts += 1;
        let timelines = Catalog::load_all(store, timeline).await?;
        let now = trusted_time(&timelines, now);
        let mut plans = Vec::new();
        let mut kept = Vec::new();
        let mut spared = Vec::new();
        for cluster in BTreeSet::from_iter(timelines.iter().map(|timeline| timeline.id.cluster)) {
            let own = Vec::from_iter(timelines.iter().filter(|it| it.id.cluster == cluster));
            let abandoned = own.windows(2).filter(|pair| pair[0].is_abandoned_by(pair[1]));
            spared.extend(abandoned.map(|pair| (pair[0].id.number, pair[0].end().revision)));
            let is_spared = |timeline: &&Timeline| {
                let number = timeline.id.number;
                !dropped.contains(&number) && spared.iter().any(|(spared, _)| *spared == number)
            };
            for history in own.split_inclusive(is_spared) {
                plan_history(history, retention, now, &mut plans, &mut kept);
            }
        }
        let is_unknown = |number: &&u64| spared.iter().all(|(spared, _)| spared != *number);
        if let Some(number) = dropped.iter().find(is_unknown) {
            return Err(Error::Refused(format!(
                "nothing was removed, since timeline {number} is not one that --drop-timeline can release. \
                 `backup prune --dry-run` without that flag names those"
            )));
        }
        spared.retain(|(number, _)| !dropped.contains(number));
        match check_all(store, &kept).await {
            Ok(()) => return Ok(Pruned { spared, ..execute_all(store, &plans, dry_run).await? }),
            Err(Error::Missing(_)) if attempts < ATTEMPTS_MAX => {
                tracing::warn!(
                    "another prune has removed a base that this one wanted to keep; starting over"
                );
            }
            Err(error) => {
                return Err(Error::Refused(format!(
                    "nothing was removed, since the base to keep is unreadable: {error}"
                )));
            }
        }
    }
}

/// The time from which ages count: `now`, unless that is far beyond the end of the backup.
fn trusted_time(timelines: &[Timeline], now: Nanos) -> Nanos {
    let marks = timelines.iter().flat_map(Timeline::marks);
    let end = marks.map(|mark| mark.reached.max(mark.until)).max();
    let Some(end) = end.filter(|end| between(*end, now) > SILENCE_MAX) else { return now };
    tracing::warn!(
        end = crate::format_time(end),
        "the backup ends more than a day ago, so ages count from its end. Check the clock, and that the follower runs"
    );
    end
}

/// Adds the plans for the timelines of one history, and the bases that stay in place of those which go.
fn plan_history<'a>(
    timelines: &[&'a Timeline],
    retention: Retention,
    now: Nanos,
    plans: &mut Vec<Plan<'a>>,
    kept: &mut Vec<(TimelineId, &'a Base)>,
) {
    let cutoff = before(now, retention.everything);
    let all = timelines.iter().flat_map(|&it| it.bases.iter().map(move |base| (it, base)));
    let trusted = all.filter(|(it, base)| base.is_trusted() && !it.is_rejected(base));
    let bases = Vec::from_iter(trusted.map(|(it, base)| (it.id, base)));
    let Some(&(anchor_id, anchor)) = bases.iter().rfind(|(_, base)| base.mark.reached <= cutoff)
    else {
        return;
    };
    let daily =
        first_of_each_day(bases.iter().map(|(_, base)| base.mark), before(now, retention.daily));
    // After the clock was set back, an earlier timeline may have later times.
    let expired = timelines.iter().filter(|it| it.id < anchor_id && it.end().until < cutoff);
    let mut own: Vec<Plan<'_>> = expired.map(|it| Plan::new(it, None, &daily)).collect();
    let anchored = timelines.iter().find(|it| it.id == anchor_id);
    own.extend(anchored.map(|it| Plan::new(it, Some(anchor.mark), &daily)));
    own.retain(|plan| !plan.remove.is_empty());
    if own.is_empty() {
        return;
    }
    let removed = own.iter().flat_map(|plan| &plan.remove);
    let days = BTreeSet::from_iter(removed.filter_map(|name| match name {
        Name::Base(mark) => Some(mark.reached / DAY),
        _ => None,
    }));
    let replaces_removed =
        |mark: Mark| daily.contains(&mark) && days.contains(&(mark.reached / DAY));
    kept.extend(
        bases.iter().filter(|(_, base)| base.mark == anchor.mark || replaces_removed(base.mark)),
    );
    plans.append(&mut own);
}

async fn check_all(store: &Store, bases: &[(TimelineId, &Base)]) -> Result {
    for (id, base) in bases {
        base::check(store, *id, base).await?;
    }
    Ok(())
}

async fn execute_all(store: &Store, plans: &[Plan<'_>], dry_run: bool) -> Result<Pruned> {
    let mut total = Pruned::default();
    for plan in plans {
        for bytes in plan.remove.iter().filter_map(|name| plan.timeline.objects.get(name)) {
            total.objects += 1;
            total.bytes = total.bytes.saturating_add(*bytes);
        }
        if plan.remove.contains(&Name::Pruned) {
            total.timelines.push(plan.timeline.id.number);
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
        let is_removed = |name: &Name| match name {
            Name::Head => anchor.is_none(),
            Name::Base(mark) | Name::Part(mark, _) | Name::Rejected(mark) => !keeps(mark),
            Name::Segment(extent) => extent.last.revision <= revision,
            Name::Pruned | Name::PrunedTo(_) => false,
        };
        let mut remove: Vec<Name> = timeline.objects.keys().copied().filter(is_removed).collect();
        if !timeline.bases.iter().any(|base| keeps(&base.mark)) {
            remove.extend([Name::Pruned, Name::PrunedTo(revision)]);
        }
        Self { timeline, revision, remove }
    }

    async fn execute(&self, store: &Store) -> Result {
        let id = self.timeline.id;
        let (markers, data): (Vec<Name>, Vec<Name>) =
            self.remove.iter().partition(|name| name.is_marker());
        let mut marked = self.write_marker(store).await;
        let mut progress = Progress::new("removing objects", data.len() as u64);
        for name in &data {
            store.delete(&id.path(*name)).await?;
            // A full store accepts the marker only after some deletions.
            if marked.is_err() {
                marked = self.write_marker(store).await;
            }
            progress.advance(1);
        }
        marked?;
        let left = timeline::list(store, id).await?;
        // A merge beside this prune may write a segment again.
        let is_undeleted =
            |name: &&Name| left.contains_key(name) && !matches!(name, Name::Segment(_));
        if let Some(name) = data.iter().find(is_undeleted) {
            return Err(Error::Undeleted(
                id.path(*name),
                "the store confirms it, but keeps the object".to_owned(),
            ));
        }
        let outdated = left
            .range(Name::PrunedTo(0)..Name::PrunedTo(self.revision.max(0)))
            .map(|(name, _)| *name);
        for name in outdated.chain(markers) {
            store.delete(&id.path(name)).await?;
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

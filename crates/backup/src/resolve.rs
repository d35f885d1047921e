//! Resolves a recovery point to a revision, and finds the base snapshots from which it can be
//! restored.

use std::time::Duration;

use tracing::{info, warn};

use crate::revisions::read_segment;
use crate::time::between;
use crate::{
    BaseSnapshot, Catalog, Error, Nanos, PointSpec, RestorePoint, Result, Store, Timeline,
    describe_future, format_time, now,
};

fn advice(arguments: &str) -> String {
    format!("`etcdutl backup list {arguments}` shows what can be restored")
}

/// A revision that the store can restore.
#[derive(Clone, Debug)]
pub struct Target<'a> {
    /// The timeline that has the revision.
    pub timeline: &'a Timeline,
    /// The revision.
    pub revision: i64,
    /// The bases that lead to it, newest first. There is at least one.
    pub(crate) base_snapshots: Vec<&'a BaseSnapshot>,
    pub(crate) base_choice: BaseChoice,
}

/// Who chooses the base of a [`Target`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BaseChoice {
    /// The user has named it.
    Named,
    /// The newest one that was taken before the target, even if it is lost now. Only this one has
    /// the target's users and roles.
    Newest(RestorePoint),
}

impl Target<'_> {
    /// The restore point of the base that a restore tries first.
    #[must_use]
    pub fn preferred_base(&self) -> RestorePoint {
        self.base_snapshots[0].restore_point
    }

    /// The newest base alone. Unlike a rebuilt point, it is a state that a member has had, with its
    /// Raft index.
    #[must_use]
    pub fn newest_base(mut self) -> Self {
        self.base_snapshots.truncate(1);
        Self { revision: self.base_snapshots[0].restore_point.revision, ..self }
    }

    /// Allows only the base with this time. Members that are restored from different bases may
    /// differ in their users, leases and compact revision.
    pub fn with_base(mut self, store: &Store, time: Nanos) -> Result<Self> {
        self.base_snapshots
            .retain(|base_snapshot| base_snapshot.restore_point.first_seen_at == time);
        if self.base_snapshots.is_empty() {
            let time = format_time(time);
            let revision = self.revision;
            return Err(Error::Rejected(format!(
                "no base of {time} leads to revision {revision}. {}",
                advice(store.arguments())
            )));
        }
        Ok(Self { base_choice: BaseChoice::Named, ..self })
    }

    /// Fails if the base with this time may have older users and roles than the target, unless the
    /// user has named it.
    pub(crate) fn check_users_are_current(&self, base_time: Nanos) -> Result {
        match self.base_choice {
            BaseChoice::Newest(newest) if newest.first_seen_at != base_time => {
                Err(Error::Rejected(format!(
                    "the base of {} cannot be used, and only it has the users and roles of revision {}. An earlier base has \
                     the same keys, but may bring back deleted users, old passwords and revoked permissions. To take it, \
                     pass --base {}",
                    format_time(newest.first_seen_at),
                    self.revision,
                    format_time(base_time)
                )))
            }
            _ => Ok(()),
        }
    }
}

/// Resolves a point. A time stands for the last revision that certainly existed then, so it never
/// includes a later change.
///
/// # Errors
/// If the point is not kept, or is in several timelines. For a time, also if the revision may lack
/// changes that were made more than `tolerance` before it.
pub async fn resolve<'a>(
    store: &Store,
    catalog: &'a Catalog,
    point_spec: PointSpec,
    tolerance: Duration,
) -> Result<Target<'a>> {
    let arguments = store.arguments();
    let (timeline, revision) = match point_spec {
        PointSpec::Latest => latest(arguments, catalog)?,
        PointSpec::Now => {
            let (timeline, revision) = latest(arguments, catalog)?;
            warn_if_behind(timeline.idle_restore_point(now()).unwrap_or(timeline.end()), tolerance);
            (timeline, revision)
        }
        PointSpec::Revision(revision) => {
            (timeline_with_revision(arguments, catalog, revision)?, revision)
        }
        PointSpec::Time(time) => {
            let timeline = timeline_at_time(arguments, catalog, time)?;
            let bounds = bounds_at(store, timeline, time).await?;
            bounds.reject_future()?;
            (timeline, bounds.choose(arguments, tolerance)?)
        }
    };
    // A later base snapshot may have the same revision, but different RBAC state.
    let is_later = |point: &RestorePoint| matches!(point_spec, PointSpec::Time(time) if point.first_seen_at > time);
    let base_snapshots = Vec::from_iter(
        timeline
            .bases_for(revision)
            .filter(|base_snapshot| !is_later(&base_snapshot.restore_point)),
    );
    if base_snapshots.is_empty() {
        let mut lines =
            vec![format!("revision {revision} cannot be restored. {}", advice(arguments))];
        lines.extend(timeline.problems.iter().map(Error::to_string));
        return Err(Error::Rejected(lines.join("\n")));
    }
    timeline.problems.iter().for_each(|problem| warn!(%problem, "the timeline has lost a piece"));
    let newest = timeline
        .known_bases()
        .filter(|point| point.revision <= revision && !is_later(point))
        .fold(base_snapshots[0].restore_point, Ord::max);
    Ok(Target { timeline, revision, base_snapshots, base_choice: BaseChoice::Newest(newest) })
}

fn latest<'a>(arguments: &str, catalog: &'a Catalog) -> Result<(&'a Timeline, i64)> {
    let timeline = catalog.timelines.last().expect("a catalog has a timeline");
    if timeline.base_snapshots.is_empty() && timeline.problems.is_empty() {
        return Err(Error::Rejected(format!(
            "timeline {} has no base yet. Wait for its follower, or choose another with --timeline. {}",
            timeline.id.number,
            advice(arguments)
        )));
    }
    Ok((timeline, timeline.end().revision))
}

/// A backup always ends before the present, so `now` cannot be rejected for that.
fn warn_if_behind(end: RestorePoint, tolerance: Duration) {
    let uncertainty = between(end.current_until, now());
    if uncertainty > tolerance {
        let revision = end.revision;
        let time = format_time(end.current_until);
        let uncertainty =
            gotext::std_duration(Duration::from_millis(uncertainty.as_millis() as u64));
        warn!(
            revision,
            time, "the backup ends {uncertainty} before now; later changes, if any, are not in it"
        );
    }
}

/// Returns a hint on the syntax of Unix times, if a number is within ten years of the current one.
#[must_use]
pub fn unix_time_hint(number: i64) -> Option<String> {
    let is_near = number.abs_diff(now() / 1_000_000_000) < 10 * 365 * 24 * 3600;
    if is_near { Some(format!("For a Unix time, write @{number}")) } else { None }
}

fn timeline_with_revision<'a>(
    arguments: &str,
    catalog: &'a Catalog,
    revision: i64,
) -> Result<&'a Timeline> {
    let contains_revision = |timeline: &&Timeline| {
        revision <= timeline.end().revision
            && timeline
                .base_snapshots
                .first()
                .is_some_and(|base_snapshot| base_snapshot.restore_point.revision <= revision)
    };
    // A timeline that has lost the revision still counts: the same number in another may stand for
    // other data.
    match Vec::from_iter(catalog.timelines.iter().filter(contains_revision)).as_slice() {
        [] => {
            let hint = unix_time_hint(revision).map(|hint| format!("{hint}. ")).unwrap_or_default();
            let is_later = |timeline: &Timeline| timeline.end().revision < revision;
            let delay = match catalog.timelines.iter().all(is_later) {
                true => "A new write reaches it only after the follower's --flush-interval. ",
                false => "",
            };
            Err(Error::Rejected(format!(
                "revision {revision} is not in the backup. {hint}{delay}{}",
                advice(arguments)
            )))
        }
        [timeline] => Ok(timeline),
        several => Err(Error::Rejected(format!(
            "revision {revision} is in the timelines {:?}. Choose one with --timeline, or name a time",
            Vec::from_iter(several.iter().map(|timeline| timeline.id.number))
        ))),
    }
}

fn timeline_at_time<'a>(
    arguments: &str,
    catalog: &'a Catalog,
    time: Nanos,
) -> Result<&'a Timeline> {
    let has_started = |timeline: &&Timeline| {
        timeline
            .base_snapshots
            .iter()
            .any(|base_snapshot| base_snapshot.restore_point.first_seen_at <= time)
    };
    catalog.timelines.iter().rfind(has_started).ok_or_else(|| {
        Error::Rejected(format!(
            "the backup has no base from before {}. {}",
            format_time(time),
            advice(arguments)
        ))
    })
}

/// Takes the bounds from the listing, and narrows them with the segments in which they lie.
async fn bounds_at(store: &Store, timeline: &Timeline, time: Nanos) -> Result<RevisionBounds> {
    let mut points = nearest_restore_points(timeline, time)?;
    points.extend(timeline.restore_points());
    points.extend(timeline.idle_restore_point(time));
    let coarse = RevisionBounds::of(&points, time);
    if coarse.uncertainty.is_zero() {
        return Ok(coarse);
    }
    for segment_range in timeline.segments() {
        let segment_range = segment_range?;
        let contains =
            |revision| (segment_range.first..=segment_range.last.revision).contains(&revision);
        if contains(coarse.low.saturating_add(1)) || coarse.high.is_some_and(contains) {
            points.push(segment_range.last);
            for recorded in read_segment(store, timeline.id, segment_range).await?.revisions {
                // Both times hold for the revision and for the one before it.
                let point = |revision| RestorePoint {
                    revision,
                    first_seen_at: recorded.committed_by,
                    current_until: recorded.committed_after,
                };
                points.extend([point(recorded.number - 1), point(recorded.number)]);
            }
        }
    }
    Ok(RevisionBounds::of(&points, time))
}

/// The restore points that decide the [`RevisionBounds`] of a time.
fn nearest_restore_points(timeline: &Timeline, time: Nanos) -> Result<Vec<RestorePoint>> {
    let mut low = RestorePoint::default();
    let mut high: Option<RestorePoint> = None;
    for point in timeline.all_restore_points() {
        let point = point?;
        if point.first_seen_at <= time {
            low = low.max(point);
        }
        if point.current_until >= time && high.is_none_or(|high| point < high) {
            high = Some(point);
        }
    }
    let mut last_confirmed = low;
    for point in timeline.all_restore_points() {
        let point = point?;
        if point.revision <= low.revision && point.current_until > last_confirmed.current_until {
            last_confirmed = point;
        }
    }
    Ok([low, last_confirmed].into_iter().chain(high).collect())
}

/// Lower and upper bounds on the cluster's revision at a given time.
#[derive(Debug)]
struct RevisionBounds {
    time: Nanos,
    low: i64,
    /// `None` if the timeline ends before the time.
    high: Option<i64>,
    /// How long before the time the revision after `low` may have been made.
    uncertainty: Duration,
}

impl RevisionBounds {
    fn of(points: &[RestorePoint], time: Nanos) -> Self {
        let revision = |point: &RestorePoint| point.revision;
        let low = points
            .iter()
            .filter(|point| point.first_seen_at <= time)
            .map(revision)
            .max()
            .unwrap_or(0);
        let high = points.iter().filter(|point| point.current_until >= time).map(revision).min();
        let current_until = points
            .iter()
            .filter(|point| point.revision <= low)
            .map(|point| point.current_until)
            .max();
        Self { time, low, high, uncertainty: between(current_until.unwrap_or(0), time) }
    }

    /// A time that the backup covers is accepted, since the backup process's clock may be ahead of
    /// this one.
    fn reject_future(&self) -> Result {
        if self.high.is_some() {
            return Ok(());
        }
        match describe_future(self.time) {
            Some(future) => Err(Error::Rejected(format!(
                "{future}. By then the cluster will be at revision {} or later. Check the day and the time zone, \
                 or write \"yesterday HH:MM\" or \"latest\"",
                self.low
            ))),
            None => Ok(()),
        }
    }

    fn choose(&self, arguments: &str, tolerance: Duration) -> Result<i64> {
        let time = format_time(self.time);
        let revision = self.low;
        let uncertainty = gotext::std_duration(self.uncertainty);
        if self.uncertainty > tolerance {
            return Err(Error::Rejected(match self.high {
                Some(high) => format!(
                    "at {time} the cluster was at a revision from {revision} to {high}: the backup has no record of \
                     the {uncertainty} before that time. Name a revision (`etcdutl backup history {arguments} KEY` shows them), or raise \
                     --tolerance to take {revision}"
                ),
                None => format!(
                    "at {time} the cluster was at revision {revision} or later: the timeline ends {uncertainty} before \
                     that time. Either the cluster was idle, which the follower records only rarely, or the \
                     follower is behind or has stopped. Name revision {revision}, or raise --tolerance to take it"
                ),
            }));
        }
        if self.uncertainty.is_zero() {
            info!(time, revision, "the cluster was at exactly this revision");
        } else {
            info!(
                time,
                revision,
                "this revision may lack changes of the last {uncertainty} before the time"
            );
        }
        Ok(revision)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_never_includes_later_changes_and_is_rejected_if_uncertain() {
        // The backup process was down from 40 to 100, while revisions 7 to 9 were committed.
        let points = [(5, 10, 20), (6, 23, 40), (7, 100, 40), (9, 100, 120)].map(
            |(revision, first_seen_at, current_until)| RestorePoint {
                revision,
                first_seen_at,
                current_until,
            },
        );
        let at = |time| {
            RevisionBounds::of(&points, time)
                .choose("STORE", Duration::from_nanos(5))
                .map_err(|error| error.to_string())
        };
        for (time, revision) in [(10, 5), (22, 5), (23, 6), (45, 6), (100, 9), (125, 9)] {
            assert_eq!(at(time), Ok(revision), "{time}");
        }
        for (time, range) in [(46, "from 6 to 9"), (99, "from 6 to 9"), (126, "9 or later")] {
            assert!(at(time).is_err_and(|text| text.contains(range)), "{time}");
        }
    }

    #[test]
    fn a_timeline_without_a_base_is_named() {
        let id = crate::TimelineId { number: 3, cluster: 7 };
        let catalog = Catalog { timelines: vec![Timeline { id, ..Timeline::default() }] };
        let error = latest("STORE", &catalog).expect_err("no base").to_string();
        assert!(error.contains("timeline 3 has no base"), "{error}");
    }
}

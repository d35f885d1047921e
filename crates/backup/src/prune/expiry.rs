//! The prunes of the backup process. Each looks only at what has expired since the last.
//!
//! They cover the process's timeline, and the earlier ones that it is known to continue. Any other may be the only copy of data
//! that the cluster has lost, and is left to the operator.

use tracing::warn;

use super::{DAY, Plans, Pruned, Retention, trusted_time, unreadable};
use crate::catalog::timeline_ids;
use crate::name::Kind;
use crate::store::Span;
use crate::time::before;
use crate::{Mark, Nanos, Result, Store, Timeline, TimelineId};

pub(crate) struct Expiry {
    retention: Retention,
    /// Oldest first. The last is the timeline of the backup process.
    positions: Vec<Position>,
}

/// How far a timeline is pruned.
#[derive(Clone, Copy)]
struct Position {
    id: TimelineId,
    /// Before this revision, only daily bases are left.
    thinned_to: i64,
    /// If the timeline has nothing but daily bases, the time of the oldest.
    oldest_daily: Option<Nanos>,
}

impl Expiry {
    /// `thinned_to` is 0, or what [`Self::thinned_to`] has returned for this timeline.
    pub(crate) async fn new(
        store: &Store,
        id: TimelineId,
        retention: Retention,
        thinned_to: i64,
    ) -> Result<Self> {
        let mut positions = vec![Position { id, thinned_to, oldest_daily: None }];
        let mut next = Timeline::load_head(store, id).await?;
        for earlier in timeline_ids(store).await?.into_iter().rev().filter(|it| *it < id) {
            let timeline = Timeline::load_head(store, earlier).await?;
            // Only its listing tells whether a timeline without a head was pruned or has lost it.
            let is_in_doubt = timeline.head.is_some() && !timeline.is_continued_by(&next);
            if earlier.cluster != id.cluster || is_in_doubt {
                warn_of_spared();
                break;
            }
            positions.push(Position { id: earlier, thinned_to: 0, oldest_daily: None });
            next = timeline;
        }
        positions.reverse();
        Ok(Self { retention, positions })
    }

    fn own(&self) -> Position {
        *self.positions.last().expect("the timeline of the process stays")
    }

    pub(crate) fn id(&self) -> TimelineId {
        self.own().id
    }

    pub(crate) fn thinned_to(&self) -> i64 {
        self.own().thinned_to
    }

    pub(crate) async fn prune(&mut self, store: &Store, now: Nanos) -> Result<Pruned> {
        let own = Timeline::load_head(store, self.id()).await?;
        let now = trusted_time(std::slice::from_ref(&own), now);
        let daily_cutoff = before(now, self.retention.daily);
        let mut total = Pruned::default();
        let mut history = Vec::new();
        for position in self.positions.clone().into_iter().filter(|it| it.id != own.id) {
            if position.oldest_daily.is_some_and(|oldest| oldest >= daily_cutoff) {
                continue;
            }
            let head = Timeline::load_head(store, position.id).await?;
            if head.end().until >= before(now, self.retention.everything) {
                // Later timelines are younger. That of the process is still checked, in case the clock was set back.
                history.push(self.load_expired(store, &head, position, now).await?);
                total = self.prune_history(store, &std::mem::take(&mut history), now).await?;
                break;
            }
            let timeline = load_ended(store, &head, position, daily_cutoff).await?;
            if timeline.objects.is_empty() {
                self.positions.retain(|it| it.id != position.id);
            } else {
                history.push(timeline);
            }
        }
        history.push(self.load_expired(store, &own, self.own(), now).await?);
        let pruned = self.prune_history(store, &history, now).await?;
        total.objects += pruned.objects;
        total.bytes += pruned.bytes;
        Ok(total)
    }

    /// Loads what is older than the retention, without the daily bases that stay.
    async fn load_expired(
        &self,
        store: &Store,
        head: &Timeline,
        position: Position,
        now: Nanos,
    ) -> Result<Timeline> {
        let cutoff = before(now, self.retention.everything);
        let daily_cutoff = before(now, self.retention.daily).min(cutoff);
        let last = head.revision_max();
        let mut spans = Vec::new();
        for kind in [Kind::Base, Kind::Part, Kind::Rejected] {
            spans.push(Span::new(kind, 0..=last).until(daily_cutoff));
            if daily_cutoff < cutoff {
                spans.push(Span::new(kind, position.thinned_to..=last).until(cutoff));
            }
        }
        spans.extend(
            [Kind::Segment, Kind::BaseList].map(|it| Span::new(it, 0..=last).until(cutoff)),
        );
        head.load_spans(store, &spans).await
    }

    async fn prune_history(
        &mut self,
        store: &Store,
        mut history: &[Timeline],
        now: Nanos,
    ) -> Result<Pruned> {
        let is_in_doubt =
            |pair: &[Timeline]| !pair[0].is_remnant() && !pair[0].is_continued_by(&pair[1]);
        if let Some(at) = history.windows(2).rposition(is_in_doubt) {
            warn_of_spared();
            self.positions.retain(|position| position.id > history[at].id);
            history = &history[at + 1..];
        }
        let mut plans = Plans::default();
        let anchor = plans.add_history(&Vec::from_iter(history), self.retention, now).await?;
        plans.check(store).await.map_err(|error| unreadable(&error))?;
        let pruned = plans.execute(store, false).await?;
        let Some(anchor) = anchor else { return Ok(pruned) };
        let daily_cutoff = before(now, self.retention.daily);
        // The next prune must see whether the anchor is the first base of its day.
        let is_on_anchors_day = |mark: Mark| mark.reached / DAY == anchor.base.mark.reached / DAY;
        for position in &mut self.positions {
            let Some(timeline) = history.iter().find(|it| it.id == position.id) else { continue };
            let mut marks = timeline.bases.iter().map(|base| base.mark);
            if timeline.id == anchor.id {
                let first = marks.find(|it| is_on_anchors_day(*it));
                position.thinned_to = first.map_or(0, |mark| mark.revision);
            } else if timeline.id < anchor.id && !marks.clone().any(is_on_anchors_day) {
                position.thinned_to = timeline.end().revision.max(timeline.pruned);
                position.oldest_daily = marks.map(|it| it.reached).find(|it| *it >= daily_cutoff);
            }
        }
        Ok(pruned)
    }
}

/// Loads a timeline that has ended before the retention. Of daily bases alone, the oldest will do, as long as one of them stays.
async fn load_ended(
    store: &Store,
    head: &Timeline,
    position: Position,
    daily_cutoff: Nanos,
) -> Result<Timeline> {
    if position.oldest_daily.is_some() {
        let span = |kind| {
            Span::new(kind, 0..=position.thinned_to).until(daily_cutoff.saturating_add(2 * DAY))
        };
        let oldest =
            head.load_spans(store, &[Kind::Base, Kind::Part, Kind::Rejected].map(span)).await?;
        let last = oldest.bases.iter().rfind(|it| it.is_trusted() && !oldest.is_rejected(it));
        if last.is_some_and(|base| base.mark.reached >= daily_cutoff) {
            return Ok(oldest);
        }
    }
    Timeline::load(store, position.id).await
}

fn warn_of_spared() {
    warn!(
        "retention keeps the earlier timelines that this one may not continue. Once you know that the cluster has its data, \
         remove them with `backup prune`"
    );
}

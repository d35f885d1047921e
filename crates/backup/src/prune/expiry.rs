//! Incremental pruning in the backup process. Each run examines only what has expired since the
//! last.

use super::{DAY, Plans, Pruned, Retention, trusted_time, unreadable_base_error};
use crate::name::{Kind, Name};
use crate::store::Span;
use crate::time::before;
use crate::{Nanos, Result, Store, Timeline, TimelineId};

/// Prunes one timeline. Before the revision `thinned_to`, which begins as 0, only daily bases are
/// left.
pub(crate) async fn expire(
    store: &Store,
    id: TimelineId,
    retention: Retention,
    now: Nanos,
    thinned_to: &mut i64,
) -> Result<Pruned> {
    let head = Timeline::load_head(store, id).await?;
    if head.head.is_none() {
        // Nothing confirms the clock until the next flush has written the head again.
        return Err(head.missing(Name::Head));
    }
    let now = trusted_time(std::slice::from_ref(&head), now);
    let cutoff = before(now, retention.window);
    let daily_cutoff = before(now, retention.daily).min(cutoff);
    let last = head.revision_max();
    let mut spans = Vec::from(
        [Kind::Segment, Kind::BaseList].map(|kind| Span::new(kind, 0..=last).until(cutoff)),
    );
    for kind in [Kind::Base, Kind::Part, Kind::Rejected] {
        spans.push(Span::new(kind, 0..=last).until(daily_cutoff));
        if daily_cutoff < cutoff {
            spans.push(Span::new(kind, *thinned_to..=last).until(cutoff));
        }
    }
    let expired = head.load_spans(store, &spans).await?;
    let mut plans = Plans::default();
    let anchor = plans.add_history(&[&expired], retention, now).await?;
    plans.check(store).await.map_err(|error| unreadable_base_error(&error))?;
    let pruned = plans.execute(store, false).await?;
    if let Some(anchor) = anchor {
        // The next prune must see whether the anchor is the first base of its day.
        let first =
            expired.with_metadata.iter().find(|mark| mark.reached / DAY == anchor.reached / DAY);
        *thinned_to = first.map_or(0, |mark| mark.revision);
    }
    Ok(pruned)
}

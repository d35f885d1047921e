//! Incremental pruning in the backup process. Each run examines only what has expired since the
//! last.

use super::{DAY, PrunePlans, Pruned, Retention, trusted_time, unreadable_base_error};
use crate::name::{ObjectKind, ObjectName};
use crate::store::ObjectRange;
use crate::time::before;
use crate::{Nanos, Result, Store, Timeline, TimelineId};

/// Prunes one timeline. Before the revision `daily_only_before`, which begins as 0, only daily
/// bases are left.
pub(crate) async fn expire(
    store: &Store,
    id: TimelineId,
    retention: Retention,
    now: Nanos,
    daily_only_before: &mut i64,
) -> Result<Pruned> {
    let head = Timeline::load_head(store, id).await?;
    if head.head.is_none() {
        // Nothing confirms the clock until the next flush has written the head again.
        return Err(head.missing(ObjectName::Head));
    }
    let now = trusted_time(std::slice::from_ref(&head), now);
    let cutoff = before(now, retention.window);
    let daily_cutoff = before(now, retention.daily).min(cutoff);
    let last = head.revision_max();
    let mut object_ranges = Vec::from(
        [ObjectKind::Segment, ObjectKind::BaseList]
            .map(|kind| ObjectRange::new(kind, 0..=last).ending_at(cutoff)),
    );
    for kind in [ObjectKind::BaseSnapshot, ObjectKind::Part, ObjectKind::Rejected] {
        object_ranges.push(ObjectRange::new(kind, 0..=last).ending_at(daily_cutoff));
        if daily_cutoff < cutoff {
            object_ranges.push(ObjectRange::new(kind, *daily_only_before..=last).ending_at(cutoff));
        }
    }
    let object_ranges =
        Vec::from_iter(object_ranges.into_iter().flat_map(ObjectRange::sorted_parts));
    let expired = head.load_ranges(store, &object_ranges).await?;
    let mut plans = PrunePlans::default();
    let anchor = plans.add_history(&[&expired], retention, now).await?;
    plans.check(store).await.map_err(|error| unreadable_base_error(&error))?;
    let pruned = plans.execute(store, false).await?;
    if let Some(anchor) = anchor {
        // The next prune must see whether the anchor is the first base of its day.
        let first = expired
            .snapshots_with_metadata
            .iter()
            .find(|point| point.first_seen_at / DAY == anchor.first_seen_at / DAY);
        *daily_only_before = first.map_or(0, |point| point.revision);
    }
    Ok(pruned)
}

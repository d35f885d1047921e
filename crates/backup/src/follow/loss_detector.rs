//! Periodically checks that the store can still restore the latest revision from the latest base
//! snapshot.

use std::time::Duration;

use tokio::time::Instant;
use tracing::warn;

use super::Context;
use super::start::SessionHistory;
use crate::name::ObjectName;
use crate::{BaseSnapshot, Result, Store, Timeline, TimelineId, base_snapshot};

/// The number of flush intervals between listings while the cluster receives writes.
const FLUSHES_MIN: u32 = 60;
/// The maximum number of flush intervals between listings while the cluster is idle.
const FLUSHES_MAX: u32 = 360;

#[derive(Default)]
pub(super) struct LossDetector {
    last_check: Option<LastCheck>,
}

#[derive(Clone, Copy)]
struct LastCheck {
    finished_at: Instant,
    /// The newest stored revision at its start.
    revision: i64,
}

impl LossDetector {
    /// Runs a check if one is due, and returns what is lost. `stored_revision` is the newest
    /// revision that was written.
    pub(super) async fn find_loss(
        &mut self,
        context: Context<'_>,
        history: &SessionHistory,
        id: TimelineId,
        base_snapshot: &BaseSnapshot,
        stored_revision: i64,
    ) -> Option<String> {
        let Context { options, writer, .. } = context;
        let is_due = self.last_check.is_none_or(|LastCheck { finished_at, revision }| {
            let min = options.flush_interval.saturating_mul(FLUSHES_MIN);
            let max = options.flush_interval.saturating_mul(FLUSHES_MAX);
            let interval =
                if revision == stored_revision { options.idle_interval } else { Duration::ZERO };
            finished_at.elapsed() >= interval.clamp(min, max)
        });
        let mut loss = Ok(None);
        if is_due {
            loss = Box::pin(check_listing(writer.store, id, base_snapshot, stored_revision)).await;
            self.last_check =
                Some(LastCheck { finished_at: Instant::now(), revision: stored_revision });
        }
        if matches!(loss, Ok(None)) {
            loss = Box::pin(check_parts(context, history, id, base_snapshot)).await;
        }
        loss.unwrap_or_else(|error| {
            warn!(%error, "cannot check that the newest revision is restorable; trying again later");
            None
        })
    }
}

async fn check_listing(
    store: &Store,
    id: TimelineId,
    base_snapshot: &BaseSnapshot,
    stored_revision: i64,
) -> Result<Option<String>> {
    let timeline = Timeline::load_recent(store, id).await?;
    let snapshots_with_metadata = timeline.snapshots_with_metadata.iter().copied();
    let has_newer = timeline
        .expected_bases()
        .chain(snapshots_with_metadata)
        .any(|point| point > base_snapshot.restore_point);
    if has_newer || !timeline.base_snapshots.contains(base_snapshot) {
        return Ok(Some("the newest base is incomplete".to_owned()));
    }
    if timeline.is_rejected(base_snapshot) {
        return Ok(Some("`backup verify` has found wrong data in the newest base".to_owned()));
    }
    let restorable_to = timeline.last_restorable_point(base_snapshot).revision;
    if restorable_to < stored_revision {
        return Ok(Some(format!("the segment after revision {restorable_to} is lost")));
    }
    Ok(None)
}

/// Verifies the parts of a base snapshot that this process has neither written nor checked. Each
/// call runs for about one flush interval, so that a large snapshot on a slow store does not delay
/// the next one. A new session resumes the check.
async fn check_parts(
    Context { options, writer, .. }: Context<'_>,
    history: &SessionHistory,
    id: TimelineId,
    base_snapshot: &BaseSnapshot,
) -> Result<Option<String>> {
    let started_at = Instant::now();
    let first = match history.last_checked_part.get() {
        Some(ObjectName::Part(point, index)) if point == base_snapshot.restore_point => index + 1,
        _ => 0,
    };
    for part in (first..base_snapshot.parts())
        .map(|index| ObjectName::Part(base_snapshot.restore_point, index))
    {
        match base_snapshot::check_part(writer.store, &id.path(part)).await {
            Err(error) if error.is_loss() => return Ok(Some(error.to_string())),
            result => result?,
        }
        history.last_checked_part.set(Some(part));
        if started_at.elapsed() >= options.flush_interval {
            break;
        }
    }
    Ok(None)
}

//! Periodically checks that the store can still restore the latest revision from the latest base
//! snapshot.

use std::time::Duration;

use tokio::time::Instant;
use tracing::warn;

use super::Context;
use super::start::SessionHistory;
use crate::name::Name;
use crate::{Base, Result, Store, Timeline, TimelineId, base};

/// The number of flush intervals between listings while the cluster receives writes.
const FLUSHES_MIN: u32 = 60;
/// The maximum number of flush intervals between listings while the cluster is idle.
const FLUSHES_MAX: u32 = 360;

#[derive(Default)]
pub(super) struct LossDetector {
    last: Option<Round>,
}

#[derive(Clone, Copy)]
struct Round {
    ended: Instant,
    /// The newest stored revision at its start.
    revision: i64,
}

impl LossDetector {
    /// Runs a check if one is due, and returns what is lost. `stored` is the newest revision that
    /// was written.
    pub(super) async fn find_loss(
        &mut self,
        context: Context<'_>,
        past: &SessionHistory,
        id: TimelineId,
        base: &Base,
        stored: i64,
    ) -> Option<String> {
        let Context { options, writer, .. } = context;
        let is_due = self.last.is_none_or(|Round { ended, revision }| {
            let min = options.flush_interval.saturating_mul(FLUSHES_MIN);
            let max = options.flush_interval.saturating_mul(FLUSHES_MAX);
            let pause = if revision == stored { options.idle_interval } else { Duration::ZERO };
            ended.elapsed() >= pause.clamp(min, max)
        });
        let mut found = Ok(None);
        if is_due {
            found = Box::pin(inspect(writer.store, id, base, stored)).await;
            self.last = Some(Round { ended: Instant::now(), revision: stored });
        }
        if matches!(found, Ok(None)) {
            found = Box::pin(check_parts(context, past, id, base)).await;
        }
        found.unwrap_or_else(|error| {
            warn!(%error, "cannot check that the newest revision is restorable; trying again later");
            None
        })
    }
}

async fn inspect(
    store: &Store,
    id: TimelineId,
    base: &Base,
    stored: i64,
) -> Result<Option<String>> {
    let listed = Timeline::load_recent(store, id).await?;
    let described = listed.described.iter().copied();
    let has_newer = listed.expected_bases().chain(described).any(|mark| mark > base.mark);
    if has_newer || !listed.bases.contains(base) {
        return Ok(Some("the newest base is incomplete".to_owned()));
    }
    if listed.is_rejected(base) {
        return Ok(Some("`backup verify` has found wrong data in the newest base".to_owned()));
    }
    let reach = listed.reach(base).revision;
    if reach < stored {
        return Ok(Some(format!("the segment after revision {reach} is lost")));
    }
    Ok(None)
}

/// Verifies the parts of a base snapshot that this process has neither written nor checked. Each
/// call runs for about one flush interval, so that a large snapshot on a slow store does not delay
/// the next one. A new session resumes the check.
async fn check_parts(
    Context { options, writer, .. }: Context<'_>,
    past: &SessionHistory,
    id: TimelineId,
    base: &Base,
) -> Result<Option<String>> {
    let begun = Instant::now();
    let first = match past.checked_part.get() {
        Some(Name::Part(mark, index)) if mark == base.mark => index + 1,
        _ => 0,
    };
    for part in (first..base.parts()).map(|index| Name::Part(base.mark, index)) {
        match base::check_part(writer.store, &id.path(part)).await {
            Err(error) if error.is_loss() => return Ok(Some(error.to_string())),
            checked => checked?,
        }
        past.checked_part.set(Some(part));
        if begun.elapsed() >= options.flush_interval {
            break;
        }
    }
    Ok(None)
}

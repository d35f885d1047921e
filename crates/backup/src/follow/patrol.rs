//! Looks now and then whether the store can still restore the newest revision from the newest base.

use std::time::Duration;

use tokio::time::Instant;
use tracing::warn;

use super::Context;
use super::start::Past;
use crate::name::Name;
use crate::{Base, Result, Store, Timeline, TimelineId, base};

/// The flush intervals between two listings while the cluster changes.
const FLUSHES_MIN: u32 = 60;
/// The most flush intervals between two listings while it is idle.
const FLUSHES_MAX: u32 = 360;

#[derive(Default)]
pub(super) struct Patrol {
    last: Option<Round>,
}

#[derive(Clone, Copy)]
struct Round {
    ended: Instant,
    /// The newest stored revision at its start.
    revision: i64,
}

impl Patrol {
    /// Makes a round if one is due, and returns what is lost. `stored` is the newest revision that was written.
    pub(super) async fn find_loss(
        &mut self,
        Context { options, writer, .. }: Context<'_>,
        past: &Past,
        id: TimelineId,
        base: &Base,
        stored: i64,
    ) -> Option<String> {
        if let Some(Round { ended, revision }) = self.last {
            let min = options.flush_interval.saturating_mul(FLUSHES_MIN);
            let max = options.flush_interval.saturating_mul(FLUSHES_MAX);
            let pause = if revision == stored { options.idle_interval } else { Duration::ZERO };
            if ended.elapsed() < pause.clamp(min, max) {
                return None;
            }
        }
        let found = Box::pin(inspect(writer.store, past, id, base, stored)).await;
        self.last = Some(Round { ended: Instant::now(), revision: stored });
        found.unwrap_or_else(|error| {
            warn!(%error, "cannot check that the newest revision is restorable; trying again later");
            None
        })
    }
}

async fn inspect(
    store: &Store,
    past: &Past,
    id: TimelineId,
    base: &Base,
    stored: i64,
) -> Result<Option<String>> {
    let listed = Timeline::load(store, id).await?;
    let described = listed.objects.keys().filter_map(|name| match name {
        Name::Base(mark) => Some(*mark),
        _ => None,
    });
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
    if past.checked_base.get() != Some(base.mark) {
        match base::check(store, id, base).await {
            Err(error) if error.is_loss() => return Ok(Some(error.to_string())),
            checked => checked?,
        }
        past.checked_base.set(Some(base.mark));
    }
    Ok(None)
}

//! Prunes and merges beside the backup process. A failure is logged and counted, and never stops the backup.
//!
//! Both run at the start of the process and then on their own schedules, so that the backlog of one does not delay the other.
//! The head records how far they have got, and the next process continues there.

use std::convert::Infallible;
use std::time::Duration;

use tokio::time::{Instant, sleep, sleep_until};
use tracing::{info, warn};

use super::Context;
use super::status::Failure;
use crate::merge::merge_next;
use crate::prune::Expiry;
use crate::time::{SteadyClock, before};
use crate::{Merged, Result, Timeline, TimelineId, now};

/// The longest time from the start of a run to that of the next.
const PERIOD_MAX: Duration = Duration::from_secs(3600);
/// How many runs there are in the time for which data is kept, or left unmerged.
const RUNS_PER_AGE: u32 = 4;

pub(super) async fn run(context: Context<'_>) -> Infallible {
    tokio::select! {
        never = Box::pin(keep_pruning(context)) => never,
        never = Box::pin(keep_merging(context)) => never,
    }
}

/// Waits until `due`, and until the process has a sound timeline. Sets `due` for the next run.
async fn next_run(
    Context { options, writer, status }: Context<'_>,
    due: &mut Instant,
) -> TimelineId {
    let ages = options.retention.map(|it| it.everything).into_iter().chain(options.merge_after);
    let period = ages.map(|age| age / RUNS_PER_AGE).fold(PERIOD_MAX, Duration::min);
    sleep_until(*due).await;
    loop {
        // The recorder reports a store that fails, or has another owner.
        if let Some(id) = status.sound_timeline()
            && writer.check_owner().await.is_ok()
        {
            *due = Instant::now() + period.max(options.flush_interval);
            return id;
        }
        sleep(options.flush_interval).await;
    }
}

async fn keep_pruning(context: Context<'_>) -> Infallible {
    let Context { options, writer, status } = context;
    let Some(retention) = options.retention else { return std::future::pending().await };
    let clock = SteadyClock::start();
    let mut due = Instant::now();
    let mut expiry: Option<Expiry> = None;
    loop {
        let id = next_run(context, &mut due).await;
        if let Some(end) = writer.probation_end() {
            due = end;
            continue;
        }
        let pruning = async {
            let expiry = match &mut expiry {
                Some(expiry) if expiry.id() == id => expiry,
                other => {
                    let thinned_to = writer.upkeep(id).thinned_to;
                    other.insert(Expiry::new(writer.store, id, retention, thinned_to).await?)
                }
            };
            let pruned = expiry.prune(writer.store, clock.now()).await;
            writer.note_upkeep(id, |upkeep| upkeep.thinned_to = expiry.thinned_to());
            pruned
        };
        match Box::pin(pruning).await {
            Ok(pruned) => {
                status.note_prune(&pruned);
                if pruned.objects > 0 {
                    let size = gotext::size(pruned.bytes);
                    info!(objects = pruned.objects, size, "pruned the timeline");
                }
            }
            Err(error) => {
                status.count(Failure::Retention);
                warn!(%error, "retention has failed; the backup goes on");
            }
        }
    }
}

async fn keep_merging(context: Context<'_>) -> Infallible {
    let Some(age) = context.options.merge_after else { return std::future::pending().await };
    let mut due = Instant::now();
    loop {
        let id = next_run(context, &mut due).await;
        if let Err(error) = Box::pin(merge(context, id, age)).await {
            context.status.count(Failure::Merge);
            warn!(%error, "merging has failed; the backup goes on");
        }
    }
}

async fn merge(Context { writer, .. }: Context<'_>, id: TimelineId, age: Duration) -> Result {
    let head = Timeline::load_head(writer.store, id).await?;
    let before = before(now(), age);
    let mut total = Merged::default();
    let mut from = writer.upkeep(id).merged_to;
    let mut has_more = true;
    while has_more {
        has_more = merge_next(writer.store, &head, &mut from, before, false, &mut total).await?;
        writer.note_upkeep(id, |upkeep| upkeep.merged_to = from);
    }
    if total.removed > 0 {
        info!(removed = total.removed, written = total.written, "merged segments");
    }
    Ok(())
}

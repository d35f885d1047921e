//! Prunes and merges in the background. A failure is logged and counted, and never stops the
//! backup.
//!
//! Both run at startup and then on their own schedules, so that the backlog of one does not delay
//! the other. The head records their progress, and the next process resumes from it.
//!
//! Only the backup process's own timeline is touched. A new timeline may be that of an emptied
//! cluster, and then an earlier one is the only copy of the data. The backup process cannot always
//! tell, so it leaves earlier timelines to the operator.

use std::convert::Infallible;
use std::time::Duration;

use tokio::time::{Instant, sleep, sleep_until};
use tracing::{info, warn};

use super::Context;
use super::status::Failure;
use crate::catalog::timeline_ids;
use crate::merge::merge_next;
use crate::prune::expire;
use crate::time::before;
use crate::{MergeStats, Result, Timeline, TimelineId, now};

/// The maximum interval between the starts of two runs.
const PERIOD_MAX: Duration = Duration::from_secs(3600);
/// The number of runs per retention window or merge age.
const RUNS_PER_AGE: u32 = 4;

pub(super) async fn run(context: Context<'_>) -> Infallible {
    tokio::select! {
        never = Box::pin(prune_loop(context)) => never,
        never = Box::pin(merge_loop(context)) => never,
    }
}

/// Waits until `next_run_at`, and until the process has a healthy timeline. Sets `next_run_at` for
/// the next run.
async fn next_run(
    Context { options, writer, status, .. }: Context<'_>,
    next_run_at: &mut Instant,
) -> TimelineId {
    let ages =
        options.retention.map(|retention| retention.window).into_iter().chain(options.merge_after);
    let period = ages.map(|age| age / RUNS_PER_AGE).fold(PERIOD_MAX, Duration::min);
    sleep_until(*next_run_at).await;
    loop {
        // The recorder reports store failures and loss of ownership.
        if let Some(id) = status.healthy_timeline()
            && writer.check_owner().await.is_ok()
        {
            *next_run_at = Instant::now() + period.max(options.flush_interval);
            return id;
        }
        sleep(options.flush_interval).await;
    }
}

async fn prune_loop(context: Context<'_>) -> Infallible {
    let Context { options, writer, status, .. } = context;
    let Some(retention) = options.retention else { std::future::pending().await };
    let mut next_run_at = Instant::now();
    let mut last_pruned_timeline = None;
    loop {
        let id = next_run(context, &mut next_run_at).await;
        let is_first = last_pruned_timeline.replace(id) != Some(id);
        if is_first && timeline_ids(writer.store).await.is_ok_and(|ids| ids.len() > 1) {
            warn!(
                "retention keeps the earlier timelines. Once you know that the cluster has its data, remove them with `backup prune`"
            );
        }
        if let Some(end) = writer.pruning_suspended_until() {
            info!(seconds = (end - Instant::now()).as_secs(), "pruning is paused");
            next_run_at = end;
            continue;
        }
        let mut daily_only_before = writer.maintenance(id).daily_only_before;
        match Box::pin(expire(
            writer.store,
            id,
            retention,
            writer.clock.now(),
            &mut daily_only_before,
        ))
        .await
        {
            Ok(pruned) => {
                writer.update_maintenance(id, |state| state.daily_only_before = daily_only_before);
                status.record_prune(&pruned);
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

async fn merge_loop(context: Context<'_>) -> Infallible {
    let Some(age) = context.options.merge_after else { std::future::pending().await };
    let mut next_run_at = Instant::now();
    loop {
        let id = next_run(context, &mut next_run_at).await;
        if let Err(error) = Box::pin(merge(context, id, age)).await {
            context.status.count(Failure::Merge);
            warn!(%error, "merging has failed; the backup goes on");
        }
    }
}

async fn merge(Context { writer, .. }: Context<'_>, id: TimelineId, age: Duration) -> Result {
    let head = Timeline::load_head(writer.store, id).await?;
    let before = before(now(), age);
    let mut total = MergeStats::default();
    let mut from_revision = writer.maintenance(id).merged_before;
    let mut has_more = true;
    while has_more {
        has_more =
            merge_next(writer.store, &head, &mut from_revision, before, false, &mut total).await?;
        writer.update_maintenance(id, |state| state.merged_before = from_revision);
    }
    if total.removed > 0 {
        info!(removed = total.removed, written = total.written, "merged segments");
    }
    Ok(())
}

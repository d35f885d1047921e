//! Prunes and merges beside the backup process. A failure is logged and counted, and never stops the backup.
//!
//! Only the backup process's own timeline is touched. A new timeline may be that of an emptied cluster, and then an earlier one is the
//! only copy of the data. The backup process cannot tell, so it leaves earlier timelines to the operator.

use std::convert::Infallible;
use std::time::Duration;

use tokio::time::sleep;
use tracing::{info, warn};

use super::Context;
use super::status::Failure;
use crate::catalog::timeline_ids;
use crate::time::{SteadyClock, before};
use crate::{Merged, Nanos, Result, Retention, Scope, Store, TimelineId, now};

/// The longest pause between two runs.
const PAUSE_MAX: Duration = Duration::from_secs(3600);
/// How many runs there are in the time for which data is kept, or left unmerged.
const RUNS_PER_AGE: u32 = 4;

pub(super) async fn run(context: Context<'_>) -> Infallible {
    let Context { options, writer, status } = context;
    let ages = options.retention.map(|it| it.everything).into_iter().chain(options.merge_after);
    let Some(age) = ages.min() else { return std::future::pending().await };
    let pause = (age / RUNS_PER_AGE).min(PAUSE_MAX).max(options.flush_interval);
    let mut last_pruned = None;
    let clock = SteadyClock::start();
    loop {
        let Some(id) = status.sound_timeline() else {
            sleep(options.flush_interval).await;
            continue;
        };
        // The recorder reports a store that fails, or has another owner.
        if writer.check_owner().await.is_ok() {
            if let Some(retention) = options.retention
                && !writer.is_on_probation()
            {
                let is_first = last_pruned != Some(id);
                last_pruned = Some(id);
                let pruning = prune(context, id, retention, clock.now(), is_first);
                if let Err(error) = Box::pin(pruning).await {
                    status.count(Failure::Retention);
                    warn!(%error, "retention has failed; the backup goes on");
                }
            }
            if let Some(age) = options.merge_after
                && let Err(error) = Box::pin(merge(writer.store, id, age)).await
            {
                status.count(Failure::Merge);
                warn!(%error, "merging has failed; the backup goes on");
            }
        }
        sleep(pause).await;
    }
}

/// `is_first` says that this process has not pruned the timeline before.
async fn prune(
    context: Context<'_>,
    id: TimelineId,
    retention: Retention,
    now: Nanos,
    is_first: bool,
) -> Result {
    let store = context.writer.store;
    if is_first && timeline_ids(store).await?.first().is_some_and(|oldest| *oldest != id) {
        warn!(
            "retention keeps the earlier timelines. Once you know that the cluster has its data, remove them with `backup prune`"
        );
    }
    let pruned = crate::prune(store, Scope::One(id.number), retention, now, false).await?;
    context.status.note_prune(&pruned);
    if pruned.objects > 0 {
        info!(objects = pruned.objects, size = gotext::size(pruned.bytes), "pruned the timeline");
    }
    Ok(())
}

async fn merge(store: &Store, id: TimelineId, age: Duration) -> Result {
    let Merged { removed, written } =
        crate::merge(store, Some(id.number), before(now(), age), false).await?;
    if removed > 0 {
        info!(removed, written, "merged segments");
    }
    Ok(())
}

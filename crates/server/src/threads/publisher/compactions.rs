//! Measures compactions, which the applier performs in steps, one in each tick.

use std::sync::atomic::Ordering;
use std::time::Duration;

use apply::{Compacted, Stats};
use gotext::std_duration;
use metrics::Metrics;
use rpc::State;
use tracing::info;

/// Measures the compaction that is in progress.
#[derive(Debug, Default)]
pub(super) struct CompactionMeter {
    started_at: Option<Duration>,
    /// How many ticks have done work for compactions.
    steps: u64,
    /// How many of them have pruned the key index.
    index_steps: u64,
}

impl CompactionMeter {
    /// Measures a tick, which took this long. `was_compacting` says whether a compaction was in
    /// progress before it.
    pub(super) fn on_tick(
        &mut self,
        metrics: &Metrics,
        stats: &Stats,
        was_compacting: bool,
        now: Duration,
        took: Duration,
    ) {
        let previous_steps = std::mem::replace(&mut self.steps, stats.compaction_steps);
        let previous_index_steps = std::mem::replace(&mut self.index_steps, stats.index_prunes);
        if self.steps == previous_steps {
            if !was_compacting {
                self.started_at = None;
            }
            return;
        }
        self.started_at.get_or_insert(now);
        let pause = took.as_secs_f64() * 1e3;
        metrics.debugging_mvcc_db_compaction_pause_duration_milliseconds.observe(pause);
        if self.index_steps > previous_index_steps {
            metrics.debugging_mvcc_index_compaction_pause_duration_milliseconds.observe(pause);
        }
    }

    /// Records a compaction that is complete.
    pub(super) fn on_compacted(
        &mut self,
        state: &State,
        metrics: &Metrics,
        Compacted { revision, hash, records: keys_removed }: &Compacted,
        now: Duration,
        unix_time: Duration,
    ) {
        metrics.debugging_mvcc_db_compaction_keys_total.inc_by(*keys_removed);
        let took = now.saturating_sub(self.started_at.take().unwrap_or(now));
        metrics.debugging_mvcc_db_compaction_last.set(unix_time.as_secs() as i64);
        metrics
            .debugging_mvcc_db_compaction_total_duration_milliseconds
            .observe(took.as_secs_f64() * 1e3);
        let bytes = state.db_size.load(Ordering::Relaxed).unsigned_abs();
        let in_use = state.db_size_in_use.load(Ordering::Relaxed).unsigned_abs();
        info!(
            "compact-revision" = revision,
            took = std_duration(took),
            "number-of-keys-compacted" = keys_removed,
            hash = hash.map_or(0, |hash| hash.hash),
            "current-db-size-bytes" = bytes,
            "current-db-size" = gotext::size(bytes),
            "current-db-size-in-use-bytes" = in_use,
            "current-db-size-in-use" = gotext::size(in_use),
            "finished scheduled compaction"
        );
    }
}

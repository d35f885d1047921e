//! Executes a previewed plan, and reports its progress.
//!
//! A large folder takes many transactions. So the whole plan is checked first, and a change that
//! was made between the preview and the start leaves the folder untouched instead of half done.

use std::fmt::Write as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use serde_json::{Value, json};
use tokio::sync::OwnedSemaphorePermit;

use super::plan::{Counts, OnConflict, Operation, Plan};
use super::transaction::{Commit, commit};
use super::walk::{Batch, BatchIterator, exceeds_limit};
use super::{LISTED_KEYS_MAX, Progress, keys};
use crate::error::Error;
use crate::reply::Sink;
use crate::store::Store;
use crate::wire::{Key, display};

/// Why a job ended early.
#[derive(Debug)]
enum StopReason {
    /// The preview showed conflicts, and the user has not decided about them.
    UnresolvedConflicts,
    /// These keys have changed since the preview.
    Changed(Vec<Bytes>),
    /// Keys of the source or the target were deleted since the preview.
    Deleted,
    /// These keys were written into the source after their part of it was done.
    LeftBehind(Vec<Bytes>),
    Cancelled,
    Failed(Error),
}

impl From<Error> for StopReason {
    fn from(error: Error) -> Self {
        Self::Failed(error)
    }
}

/// A job's progress.
#[derive(Debug, Default)]
struct JobProgress {
    processed_keys: u64,
    skipped_keys: u64,
    /// The keys of a transaction whose outcome is unknown.
    indeterminate_keys: u64,
    last_key: Option<Bytes>,
    /// The revision of the last write.
    revision: Option<i64>,
}

/// A plan that has been started.
#[derive(Debug)]
pub(crate) struct Job {
    pub(super) plan: Plan,
    pub(super) on_conflict: OnConflict,
    pub(super) is_cancelled: Arc<AtomicBool>,
    pub(super) report: fn(&str),
    pub(super) _permit: OwnedSemaphorePermit,
}

impl Job {
    /// Runs the job, and returns the line with its outcome.
    pub(crate) async fn run(self, store: &Store, sink: &Sink) -> Value {
        let mut job_progress = JobProgress::default();
        let result = match self.check(store, sink).await {
            Ok(()) => self.write(store, sink, &mut job_progress).await,
            stopped => stopped,
        };
        let message = self.message(result.as_ref().err(), &job_progress);
        (self.report)(&format!("{}: {message}", self.plan.describe()));
        let (state, changed_keys) = match result {
            Ok(()) => ("done", Vec::new()),
            Err(StopReason::Changed(keys) | StopReason::LeftBehind(keys)) => ("conflict", keys),
            Err(StopReason::UnresolvedConflicts | StopReason::Deleted) => ("conflict", Vec::new()),
            Err(StopReason::Cancelled) => ("cancelled", Vec::new()),
            Err(StopReason::Failed(_)) => ("failed", Vec::new()),
        };
        json!({
            "type": "outcome",
            "state": state,
            "message": message,
            "done": job_progress.processed_keys,
            "skipped": job_progress.skipped_keys,
            "total": self.plan.counts.total(),
            "last_key": job_progress.last_key.map(Key),
            "uncertain": job_progress.indeterminate_keys,
            "revision": job_progress.revision,
            "changed": changed_keys.into_iter().take(LISTED_KEYS_MAX).map(Key).collect::<Vec<_>>(),
        })
    }

    async fn check(&self, store: &Store, sink: &Sink) -> Result<(), StopReason> {
        let plan = &self.plan;
        if plan.counts.conflict > 0 && self.on_conflict == OnConflict::Stop {
            return Err(StopReason::UnresolvedConflicts);
        }
        let mut progress = Progress::start(sink, "check", plan.counts.total());
        let mut batches = BatchIterator::new(store, plan, 0);
        let mut counts = Counts::default();
        while let Some(batch) = self.next(&mut batches, sink).await? {
            batch.items.iter().for_each(|item| counts.add(item.action, 1));
            progress.update(counts.total());
        }
        // No key is newer than the preview, so only a deletion can have changed the counts.
        if counts == plan.counts || plan.operation == Operation::Delete {
            Ok(())
        } else {
            Err(StopReason::Deleted)
        }
    }

    async fn write(
        &self,
        store: &Store,
        sink: &Sink,
        job_progress: &mut JobProgress,
    ) -> Result<(), StopReason> {
        let plan = &self.plan;
        let total = self.plan.counts.total();
        let mut progress = Progress::start(sink, "write", total);
        let mut batches = BatchIterator::new(store, plan, 0);
        while let Some(batch) = self.next(&mut batches, sink).await? {
            let key_count = batch.items.len() as u64;
            match commit(&store.client, plan, &batch, self.on_conflict).await {
                Ok(Commit::Done(revision)) => {
                    job_progress.revision = revision.or(job_progress.revision)
                }
                Ok(Commit::Changed(changed_keys)) => return Err(StopReason::Changed(changed_keys)),
                Err(error)
                    if key_count > 1 && exceeds_limit(&error) && !error.may_have_taken_effect() =>
                {
                    batches.shrink(batch);
                    continue;
                }
                Err(error) => {
                    job_progress.indeterminate_keys =
                        if error.may_have_taken_effect() { key_count } else { 0 };
                    return Err(StopReason::Failed(error.into()));
                }
            }
            let skipped = batch.items.iter().filter(|item| self.on_conflict.skips(item.action));
            job_progress.skipped_keys += skipped.count() as u64;
            job_progress.processed_keys += key_count;
            job_progress.last_key = batch.items.last().map(|item| item.source.key.clone());
            progress.update(job_progress.processed_keys);
        }
        if job_progress.processed_keys != total && plan.operation != Operation::Delete {
            return Err(StopReason::Deleted);
        }
        if matches!(plan.operation, Operation::Rename | Operation::Delete) {
            self.check_nothing_is_left(store).await?;
        }
        Ok(())
    }

    /// Each transaction guards only its own part of the source, and only until it commits.
    async fn check_nothing_is_left(&self, store: &Store) -> Result<(), StopReason> {
        let get = store.client.get(self.plan.source.clone()).prefix().keys_only();
        let limit = i64::try_from(LISTED_KEYS_MAX).unwrap_or(i64::MAX);
        let written = get.min_mod_revision(self.plan.revision + 1).limit(limit).await;
        let left: Vec<Bytes> =
            written.map_err(Error::from)?.kvs.into_iter().map(|kv| kv.key).collect();
        if left.is_empty() { Ok(()) } else { Err(StopReason::LeftBehind(left)) }
    }

    /// The next batch, unless it has changed since the preview or the job is cancelled.
    async fn next(
        &self,
        batches: &mut BatchIterator<'_>,
        sink: &Sink,
    ) -> Result<Option<Batch>, StopReason> {
        let Some(batch) = batches.next().await? else { return Ok(None) };
        if self.is_cancelled.load(Ordering::Relaxed) || sink.is_closed() {
            return Err(StopReason::Cancelled);
        }
        let changed_keys: Vec<Bytes> = batch.changed_after(self.plan.revision).collect();
        if changed_keys.is_empty() {
            Ok(Some(batch))
        } else {
            Err(StopReason::Changed(changed_keys))
        }
    }

    fn message(&self, stop: Option<&StopReason>, job_progress: &JobProgress) -> String {
        let verb = match self.plan.operation {
            Operation::Copy => "Copied",
            Operation::Rename => "Renamed",
            Operation::Delete => "Deleted",
            Operation::Export => "Exported",
            Operation::Import => "Imported",
        };
        let mut text = match stop {
            None => {
                format!("{verb} {}.", keys(job_progress.processed_keys - job_progress.skipped_keys))
            }
            Some(StopReason::UnresolvedConflicts) => {
                "Choose whether to skip or overwrite the conflicts.".to_owned()
            }
            Some(StopReason::Changed(changed_keys)) => {
                let key = changed_keys
                    .first()
                    .map_or_else(|| "A key".to_owned(), |key| format!("\"{}\"", display(key)));
                format!("{key} has changed since the preview. Make a new preview.")
            }
            Some(StopReason::Deleted) => {
                "Keys were deleted since the preview. Make a new preview.".to_owned()
            }
            Some(StopReason::LeftBehind(_)) => format!(
                "Keys that were written meanwhile are still in \"{}\". A new preview shows them.",
                display(&self.plan.source)
            ),
            Some(StopReason::Cancelled) => "Cancelled.".to_owned(),
            Some(StopReason::Failed(error)) => error.message.clone(),
        };
        if stop.is_some() {
            let done = job_progress.processed_keys;
            let total = keys(self.plan.counts.total());
            let _ = match &job_progress.last_key {
                Some(last) => {
                    write!(text, " Finished {done} of {total}, up to \"{}\".", display(last))
                }
                None if job_progress.indeterminate_keys == 0 => {
                    write!(text, " Nothing was written.")
                }
                None => Ok(()),
            };
        }
        if job_progress.skipped_keys > 0 {
            let _ = write!(text, " Skipped {} with a conflict.", keys(job_progress.skipped_keys));
        }
        if job_progress.indeterminate_keys > 0 {
            let next = if job_progress.processed_keys == 0 { "first" } else { "next" };
            let uncertain = keys(job_progress.indeterminate_keys);
            let _ =
                write!(text, " The transaction for the {next} {uncertain} may have taken effect.");
        }
        text
    }
}

//! The server's failpoints, which inject delays, errors and exits in a build with the `failpoints`
//! feature. They sit on the server's threads and in the disk layer. The deterministic crates are
//! observed from there, through the batches that they return and their disk operations.

/// Evaluates the named failpoints, and blocks for any configured delay. This is a no-op in a normal
/// build.
macro_rules! failpoint {
    ($($name:ident),+) => {
        $(
            #[cfg(feature = "failpoints")]
            let _ = failpoints::points::$name.reach();
        )+
    };
}

/// Like `failpoint`, for use in a task: only the task waits, not its thread.
macro_rules! failpoint_async {
    ($name:ident) => {
        #[cfg(feature = "failpoints")]
        if failpoints::points::$name.is_set() {
            let _ = tokio::task::spawn_blocking(|| failpoints::points::$name.reach()).await;
        }
    };
}

pub(crate) use {failpoint, failpoint_async};

/// The steps of a compaction that a batch contains. etcd commits after each step. Here a step is
/// committed with the rest of its batch, so its failpoints are before and after that commit.
#[cfg(feature = "failpoints")]
#[derive(Debug)]
pub(crate) struct CompactionSteps {
    is_scheduled: bool,
    removes_revisions: bool,
    is_finished: bool,
}

#[cfg(feature = "failpoints")]
impl CompactionSteps {
    pub(crate) fn of(batch: &backend::Batch) -> Self {
        use backend::Bucket;
        Self {
            is_scheduled: batch.sets(Bucket::Meta, mvcc::SCHEDULED_COMPACT_KEY),
            // Only compactions remove records of revisions.
            removes_revisions: batch.removes_from(Bucket::Key),
            is_finished: batch.sets(Bucket::Meta, mvcc::FINISHED_COMPACT_KEY),
        }
    }

    pub(crate) fn before_commit(&self) {
        if self.is_scheduled {
            failpoint!(compactBeforeCommitScheduledCompact);
        }
        if self.removes_revisions {
            failpoint!(compactBeforeCommitBatch);
        }
        if self.is_finished {
            failpoint!(compactBeforeSetFinishedCompact);
        }
    }

    pub(crate) fn after_commit(&self) {
        if self.is_scheduled {
            failpoint!(compactAfterCommitScheduledCompact);
        }
        if self.removes_revisions {
            failpoint!(compactAfterCommitBatch);
        }
        if self.is_finished {
            failpoint!(compactAfterSetFinishedCompact);
        }
    }
}

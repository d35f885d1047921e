//! The commit thread: writes frozen batches to the backend's file, and defragments it between them.

use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender, SyncSender};
use std::thread::JoinHandle;
use std::time::Duration;

use backend::{Backend, Batch, CommitStep, Committed, Committer};
use datadir::{InstallError, Installed, install_database};
use metrics::Metrics;
use platform::{Clock, Disk, OsClock, Yielder};
use tracing::{error, info, warn};
use wal::snap::Snapshotter;

use super::reclaim::{OldFile, Reclaimer};
use crate::LaunchError;
use crate::heal::CorruptionExit;
use crate::shared::Shared;
use crate::shared::failpoint::failpoint;
use crate::shared::fatal::fatal;
use crate::shared::spawn::start_thread;
use crate::storage::checksums::add_checksums;
use crate::storage::defrag::{CommitTimes, Defragmentation};
use crate::storage::index_cache::ClosedDatabase;
use crate::storage::memory_lock::MemoryLock;
use crate::storage::metered_disk::{Meter, MeteredDisk};
use crate::storage::progress_file::ProgressFile;

/// The thread's inputs, which it handles in order. There is at most one batch at a time, because
/// the backend freezes the next one only after the previous one was committed.
#[derive(Debug)]
pub(crate) enum CommitInput {
    /// Write a batch.
    Commit(Batch),
    /// Start to defragment the file. Later inputs are handled between the steps.
    Defragment,
    /// Replace the file by the database that came with a snapshot.
    Install(raft::Snapshot),
    /// Save the record of the bytes that count against `written=`.
    QuotaUsage(Vec<u8>),
    /// Save the record of the ages of revisions.
    RevisionAges(Vec<u8>),
}

/// Starts the thread and returns its queue. The thread exits once apply has exited and its last
/// batch is written.
pub(crate) fn start<D: Disk>(
    shared: &Shared<'_>,
    disk: &MeteredDisk<D, OsClock>,
    committer: Committer<MeteredDisk<D, OsClock>>,
    options: backend::Options,
    snapshotter: Snapshotter<MeteredDisk<D, OsClock>>,
    memory_lock: Option<MemoryLock>,
    reclaimer: &Reclaimer,
) -> Result<(Sender<CommitInput>, JoinHandle<ClosedDatabase>), LaunchError> {
    let (queue, inputs) = mpsc::channel();
    let thread = CommitThread {
        committer,
        options,
        snapshotter,
        memory_lock,
        on_corruption: CorruptionExit::new(shared.config),
        quota_usage: ProgressFile::quota_usage(shared.config),
        revision_ages: ProgressFile::revision_ages(shared.config),
        defragmentation: None,
        commit_times: None,
        reclaimer: reclaimer.clone(),
        meter: disk.layer().meter(),
        clock: shared.clock,
        inputs,
        apply: shared.apply.clone(),
        metrics: Arc::clone(&shared.metrics),
    };
    Ok((queue, start_thread("commit", move || thread.run())?))
}

struct CommitThread<D: Disk, C> {
    committer: Committer<D>,
    /// How the backend was opened.
    options: backend::Options,
    snapshotter: Snapshotter<D>,
    memory_lock: Option<MemoryLock>,
    on_corruption: CorruptionExit,
    quota_usage: ProgressFile,
    revision_ages: ProgressFile,
    /// The defragmentation in progress, and the file that it replaces.
    defragmentation: Option<(Defragmentation, Option<OldFile>)>,
    commit_times: Option<CommitTimes>,
    reclaimer: Reclaimer,
    meter: Meter,
    clock: C,
    inputs: Receiver<CommitInput>,
    apply: SyncSender<apply::Input>,
    metrics: Arc<Metrics>,
}

impl<D: Disk, C: Clock> CommitThread<D, C> {
    fn run(mut self) -> ClosedDatabase {
        loop {
            let wait = match &self.defragmentation {
                Some((defragmentation, _)) => {
                    defragmentation.next_step_at.saturating_sub(self.clock.monotonic())
                }
                None => Duration::MAX,
            };
            match self.inputs.recv_timeout(wait) {
                Ok(input) => self.handle(input),
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return ClosedDatabase::new(self.committer),
            }
            self.continue_defragmentation();
        }
    }

    fn handle(&mut self, input: CommitInput) {
        let started_at = self.clock.monotonic();
        match input {
            CommitInput::Commit(batch) => {
                let committed = self.commit(batch, started_at);
                self.notify_apply(apply::Input::Committed(committed));
            }
            CommitInput::Install(snapshot) => {
                let backend = self.install(&snapshot.metadata);
                if let Some((_, old_file)) = &mut self.defragmentation {
                    *old_file = OldFile::open(self.committer.view().path());
                }
                self.notify_apply(apply::Input::Installed(backend));
            }
            CommitInput::QuotaUsage(record) => self.quota_usage.replace(&record),
            CommitInput::RevisionAges(record) => self.revision_ages.replace(&record),
            CommitInput::Defragment => {
                self.metrics.disk_defrag_inflight.set(1);
                failpoint!(defragBeforeCopy);
                let view = self.committer.view();
                self.defragmentation =
                    Some((Defragmentation::start(&view, started_at), OldFile::open(view.path())));
            }
        }
    }

    fn notify_apply(&mut self, result: apply::Input) {
        if let Some(lock) = &mut self.memory_lock {
            let is_new_file = !matches!(result, apply::Input::Committed(_));
            lock.update(self.committer.view().size(), is_new_file);
        }
        // Apply may have ended without waiting for a defragmentation.
        let _ = self.apply.send(result);
    }

    fn commit(&mut self, batch: Batch, started_at: Duration) -> Committed {
        #[cfg(feature = "failpoints")]
        let compaction = crate::shared::failpoint::CompactionSteps::of(&batch);
        #[cfg(feature = "failpoints")]
        compaction.before_commit();
        failpoint!(beforeCommit);
        let mut records_set_at = started_at;
        let mut merged_at = started_at;
        let clock = &self.clock;
        let yielder = Yielder::default();
        let result = self.committer.commit_in_steps(batch, |step| match step {
            // A compaction commits in quick succession, and must not starve requests of CPU.
            CommitStep::RecordsRemoved => yielder.yield_if_due(),
            CommitStep::RecordsSet => records_set_at = clock.monotonic(),
            CommitStep::PagesMerged => merged_at = clock.monotonic(),
        });
        let committed = match result {
            Ok(committed) => committed,
            Err(err) => self.on_corruption.backend_failed("failed to commit the backend", &err),
        };
        failpoint!(afterCommit);
        if committed.reshaped_pages() > 0 {
            let pages = committed.reshaped_pages();
            info!(pages, "reshaped pages of the database on which etcd could panic");
        }
        #[cfg(feature = "failpoints")]
        compaction.after_commit();
        let end = self.clock.monotonic();
        self.observe_durations(end - started_at, merged_at - records_set_at);
        self.commit_times = Some(CommitTimes::after(self.commit_times, started_at, end));
        // etcd opens its next transaction here. This thread does so with the next batch, and has
        // nothing to do between the failpoints.
        failpoint!(beforeStartDBTxn, afterStartDBTxn);
        committed
    }

    /// Records the durations of a commit. All time that is not spent on merging pages or on writing
    /// counts as splitting pages. That includes setting the records, which etcd does before the
    /// commit.
    fn observe_durations(&mut self, took: Duration, merge_time: Duration) {
        let io_time = self.meter.take();
        let write_time = io_time.writes + io_time.syncs;
        let metrics = &self.metrics;
        metrics.disk_backend_commit_duration_seconds.observe(took.as_secs_f64());
        metrics
            .debugging_disk_backend_commit_write_duration_seconds
            .observe(write_time.as_secs_f64());
        metrics
            .debugging_disk_backend_commit_spill_duration_seconds
            .observe(took.saturating_sub(write_time + merge_time).as_secs_f64());
        metrics
            .debugging_disk_backend_commit_rebalance_duration_seconds
            .observe(merge_time.as_secs_f64());
    }

    fn install(&mut self, incoming_snapshot: &raft::SnapshotMetadata) -> Backend {
        failpoint!(applyBeforeOpenSnapshot);
        let Self { committer, snapshotter, options, .. } = self;
        let index = incoming_snapshot.index;
        let install_result = match install_database(committer, snapshotter, index, options.clone())
        {
            Ok(Installed { mut backend, removal_error }) => {
                if let Some(err) = removal_error {
                    warn!(error = %err, "failed to remove the databases of earlier snapshots");
                }
                add_checksums(&mut backend, committer).map(|()| backend)
            }
            Err(InstallError::Missing(err)) => fatal("failed to find database snapshot file", &err),
            Err(InstallError::Backend(err)) => Err(err),
        };
        failpoint!(applyAfterOpenSnapshot);
        self.meter.take();
        match install_result {
            Ok(backend) => {
                info!(
                    "incoming-leader-snapshot-index" = incoming_snapshot.index,
                    "incoming-leader-snapshot-term" = incoming_snapshot.term,
                    "applied snapshot"
                );
                backend
            }
            Err(err) => self.on_corruption.backend_failed("failed to open snapshot backend", &err),
        }
    }

    /// Does the next step of a defragmentation if it is due.
    fn continue_defragmentation(&mut self) {
        let due_defragmentation = self
            .defragmentation
            .take_if(|(pending, _)| pending.next_step_at <= self.clock.monotonic());
        let Some((mut defragmentation, old_file)) = due_defragmentation else { return };
        let old_view = self.committer.view();
        let step = defragmentation.step(&mut self.committer, self.commit_times, &self.clock);
        self.meter.take();
        let Some(result) = step.transpose() else {
            self.defragmentation = Some((defragmentation, old_file));
            return;
        };
        self.metrics.disk_defrag_inflight.set(0);
        match &result {
            Ok(_) => {
                let took = self.clock.monotonic() - defragmentation.started_at;
                self.metrics.disk_backend_defrag_duration_seconds.observe(took.as_secs_f64());
                self.reclaimer.reclaim_database(old_file, old_view);
            }
            Err(err) => error!(error = %err, "failed to defragment"),
        }
        self.notify_apply(apply::Input::Defragmented(result.map_err(|err| err.to_string())));
    }
}

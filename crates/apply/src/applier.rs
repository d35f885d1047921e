//! The replicated state machine.

mod commands;
mod internal_proposals;
mod learner;
mod pacing;
mod restore;
mod space;
mod startup_defrag;

use std::num::NonZeroUsize;
use std::time::Duration;

use backend::Backend;
use cluster::{Alarms, Cluster};
use known_bugs::known_bug;
use lease::Lessor;
use mvcc::watch::WantPrev;
use mvcc::{CompactionProgress, Reader, Store};
use raft::{EntryId, Snapshot, SnapshotMetadata};

use crate::commit::CommitWaiters;
use crate::compactor::Compactor;
use crate::deferred_ranges::DeferredRanges;
use crate::deletion::PendingDeletion;
use crate::entries::Observer;
use crate::message::{Answer, Compacted, Input, Output, SnapshotView};
use crate::{AutoCompaction, DefragRatio, Stats};

pub use learner::LearnerSpace;
pub use restore::{RestoreError, check_database, check_database_with};

/// Options of an [`Applier`].
#[derive(Clone, Debug)]
pub struct Options {
    /// The ID of the member that this state belongs to.
    pub member_id: u64,
    /// The options that can change while the member runs.
    pub settings: Settings,
    /// How the member handles running out of space while it is a learner.
    pub learner_space: LearnerSpace,
    /// The number of applied entries between two snapshots.
    pub snapshot_count: u64,
    /// A snapshot is also due after this many bytes of entries, because a restart reads all entries
    /// after the last snapshot into memory. DIFF(etcd): etcd only counts the entries, and 10,000 of
    /// them can take up 15 GB.
    pub snapshot_bytes: usize,
    /// Whether expensive ranges in transactions are deferred to the caller, in
    /// [`Output::unfinished`].
    pub defers_long_ranges: bool,
    /// The most bytes of key-value pairs that the ranges of one transaction may return.
    pub response_bytes_max: usize,
    /// The last entry of the Raft log at startup. What this process proposes gets a higher term, or
    /// the same term and a higher index. So no client awaits the entries up to this one.
    pub last_replayed: EntryId,
    /// A DeleteRange or LeaseRevoke of more keys runs incrementally, with this many keys per tick.
    /// With `None`, it completes when its entry is applied.
    pub deletion_step_keys: Option<NonZeroUsize>,
    /// The shortest TTL that is granted to a lease, in seconds.
    pub lease_ttl_min: i64,
    /// Whether lease checkpoints, which replicate the remaining TTL, are also persisted.
    pub lease_checkpoint_persist: bool,
    /// The member's name and client URLs, which it publishes to the cluster once there is a leader.
    pub attributes: cluster::Attributes,
    /// If the cluster does not show the attributes yet, the member publishes them again after this
    /// time.
    pub publish_timeout: Duration,
    /// The version that a new cluster gets.
    pub cluster_version: cluster::Version,
    /// The first request ID for proposals that this member makes itself.
    pub first_request_id: u64,
    /// Options of the watch hub.
    pub watch: mvcc::watch::Options,
}

/// The options that [`Input::Reconfigure`] replaces.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The size in bytes at which the backend counts as full; `None` means no limit.
    pub quota: Option<u64>,
    /// The number of records read in one batch of a compaction.
    pub compaction_batch_limit: usize,
    /// The time from one batch of a compaction to the next.
    pub compaction_sleep_interval: Duration,
    /// The automatic compaction; `None` if it is off.
    pub auto_compaction: Option<AutoCompaction>,
    /// The share of free space at which the database is defragmented automatically.
    pub auto_defrag_ratio: DefragRatio,
    /// The history to retain when the member reclaims space automatically; `None` disables that.
    pub auto_free_retention: Option<Duration>,
    /// The prefix quotas.
    pub prefix_quotas: mvcc::quota::Rules,
    /// An entry that takes longer to apply is logged as slow. The caller does that, because it has
    /// the clock.
    pub warning_duration: Duration,
}

impl Default for Settings {
    /// etcd's defaults, without a quota.
    fn default() -> Self {
        Self {
            quota: None,
            compaction_batch_limit: 1000,
            compaction_sleep_interval: Duration::from_millis(10),
            auto_compaction: None,
            auto_defrag_ratio: DefragRatio::default(),
            auto_free_retention: None,
            prefix_quotas: mvcc::quota::Rules::default(),
            warning_duration: Duration::from_millis(100),
        }
    }
}

impl Default for Options {
    /// etcd's defaults, for a member with the ID 1 that has no name yet.
    fn default() -> Self {
        Self {
            member_id: 1,
            settings: Settings::default(),
            learner_space: LearnerSpace::RaisesAlarm,
            snapshot_count: 10_000,
            snapshot_bytes: 128 << 20,
            defers_long_ranges: false,
            response_bytes_max: api::frame::MESSAGE_BYTES_MAX,
            last_replayed: EntryId::default(),
            deletion_step_keys: None,
            lease_ttl_min: 2,
            lease_checkpoint_persist: false,
            attributes: cluster::Attributes::default(),
            publish_timeout: Duration::from_secs(7),
            cluster_version: cluster::Version::new(3, 7, 0),
            first_request_id: 1 << 40,
            watch: mvcc::watch::Options::default(),
        }
    }
}

/// Applies committed entries and serves queries about the state.
#[derive(Debug)]
pub struct Applier {
    pub(crate) options: Options,
    pub(crate) backend: Backend,
    pub(crate) store: Store,
    pub(crate) lessor: Lessor,
    pub(crate) cluster: Cluster,
    pub(crate) auth: auth::Store,
    pub(crate) alarms: Alarms,
    pub(crate) want_prev: WantPrev,
    pub(crate) commit_waiters: CommitWaiters,
    pub(crate) stats: Stats,
    /// The side effect of the request being applied.
    pub(crate) side_effect: Option<Box<crate::SideEffect>>,
    /// The deferred ranges of that request.
    pub(crate) deferred_ranges: Option<Box<DeferredRanges>>,
    pub(crate) deletion: Option<Box<PendingDeletion>>,
    compactor: Compactor,
    space: Box<space::Space>,
    pub(crate) conf_state: raft::ConfState,
    /// The last applied entry.
    pub(crate) applied: EntryId,
    /// The leases, users and roles have not changed since this index was applied.
    pub(crate) tables_changed_at: u64,
    snapshot_index: u64,
    /// The size of the entries that this process has applied since its last snapshot.
    pub(crate) bytes_since_snapshot: usize,
    /// When the compaction ran its last step, and when it may start its next batch.
    compaction_stepped_at: Duration,
    compaction_batch_at: Duration,
    /// When to retry a compaction that hit a corrupted page.
    compaction_paused_until: Duration,
    growth_budget: Option<pacing::GrowthBudget>,
    startup_defrag: Option<startup_defrag::StartupDefrag>,
    /// The term in which this member is the leader; `None` if it is not.
    pub(crate) leader_term: Option<u64>,
    has_leader: bool,
    /// Whether the member may be replaying old entries. That holds from startup or leader loss
    /// until it applies its own publish request.
    is_catching_up: bool,
    /// Whether a publish request proposed by this process has been applied.
    has_published: bool,
    /// When this member last proposed its name and client URLs.
    published_at: Option<Duration>,
    next_request_id: u64,
    /// The snapshot that is about to replace all state, and the inputs to handle afterwards.
    pending_install: Option<PendingInstall>,
    /// The last [`Input::Synced`].
    synced_index: u64,
    /// The frozen batch while it has entries beyond that, and the index of its last one.
    held_batch: Option<(u64, backend::Batch)>,
    /// Whether the next snapshot is due regardless of the number of entries.
    is_snapshot_forced: bool,
}

/// A snapshot that is being installed.
#[derive(Debug)]
struct PendingInstall {
    snapshot: Snapshot,
    /// The inputs to handle after the installation.
    queued_inputs: Vec<Input>,
}

/// The backoff before a compaction retries a corrupted page.
const CORRUPTION_BACKOFF: Duration = Duration::from_secs(1);

impl Applier {
    /// A handle for reading keys from any thread.
    #[must_use]
    pub fn reader(&self) -> Reader {
        self.store.reader()
    }

    /// A handle for reading the leases and their keys from any thread. It stays valid when a
    /// snapshot replaces the state.
    #[must_use]
    pub fn leases(&self) -> lease::Reader {
        self.lessor.reader()
    }

    /// The members and the cluster's version.
    #[must_use]
    pub fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    /// The raised alarms.
    #[must_use]
    pub fn alarms(&self) -> &Alarms {
        &self.alarms
    }

    /// Users and roles, for permission checks on any thread.
    #[must_use]
    pub fn auth(&self) -> &auth::Reader {
        self.auth.reader()
    }

    /// The current settings.
    #[must_use]
    pub fn settings(&self) -> &Settings {
        &self.options.settings
    }

    /// Counters for metrics.
    #[must_use]
    pub fn stats(&self) -> &Stats {
        &self.stats
    }

    /// The backend; callers read its sizes.
    #[must_use]
    pub fn backend(&self) -> &Backend {
        &self.backend
    }

    /// Index of the last applied entry.
    #[must_use]
    pub fn applied_index(&self) -> u64 {
        self.applied.index
    }

    /// The last applied entry.
    #[must_use]
    pub fn applied(&self) -> EntryId {
        self.applied
    }

    /// Handles one input. `now` must be monotonic.
    ///
    /// # Panics
    /// If the state is corrupted or the disk failed. Both are fatal.
    pub fn handle(&mut self, input: Input, now: Duration, out: &mut Output) {
        self.handle_observed(input, now, out, &mut |_, _| {});
    }

    /// Like [`Applier::handle`], and calls `observer` for each entry as soon as it is applied.
    ///
    /// # Panics
    /// As [`Applier::handle`].
    pub fn handle_observed(
        &mut self,
        input: Input,
        now: Duration,
        out: &mut Output,
        observer: &mut Observer<'_>,
    ) {
        let mut waits_for_install = matches!(
            input,
            Input::Entries(_) | Input::Install(_) | Input::Command { .. } | Input::SendSnapshot(_)
        );
        if known_bug!("overlapping-snapshot-installs") && matches!(input, Input::Install(_)) {
            waits_for_install = false;
        }
        if waits_for_install
            && let Some(PendingInstall { queued_inputs, .. }) = &mut self.pending_install
        {
            queued_inputs.push(input);
            return;
        }
        match input {
            Input::Entries(entries) => {
                self.space.count_entry_bytes(&entries);
                self.apply_all(&entries, now, out, observer);
            }
            Input::Synced(index) => self.handle_synced(index, out),
            Input::WalStalled => self.serve_rescues(out),
            Input::Command { token, command } => self.handle_command(token, command, now, out),
            Input::LeasesDue(due_leases) => self.encode_lease_requests(&due_leases, out),
            Input::Committed(commit) => {
                self.backend.handle_committed(commit);
                self.commit_waiters.handle_committed();
            }
            Input::Defragmented(result) => {
                let result = result.map(|commit| self.backend.handle_committed(commit));
                let size = result.is_ok().then(|| self.backend.size());
                self.space.policy.handle_defragmented(now, size);
                self.commit_waiters.handle_defragmented(result, out);
            }
            Input::LeaderChanged { term, leader } => {
                self.space.policy.handle_leader_change();
                self.handle_leader_change(term, leader, now, out);
            }
            Input::Install(snapshot) => {
                // The WAL has the snapshot, and so all that was before it.
                self.handle_synced(self.synced_index.max(snapshot.metadata.index), out);
                self.complete_deletion(out);
                self.pending_install =
                    Some(PendingInstall { snapshot: snapshot.clone(), queued_inputs: Vec::new() });
                out.install = Some(snapshot);
            }
            Input::Installed(backend) => return self.handle_installed(backend, now, out),
            Input::SendSnapshot(message) => self.send_snapshot(message, now),
            Input::Reconfigure(settings) => self.reconfigure(&settings, now),
            Input::Disk(disk) => {
                self.handle_disk_check(disk.is_blocked, out);
                let is_auto_free_enabled = self.options.settings.auto_free_retention.is_some();
                self.space.disk = if is_auto_free_enabled { Some(disk) } else { None };
            }
            Input::OtherDisks(responses) => self.space.handle_disk_reports(&responses),
            Input::Stop => {
                self.handle_synced(u64::MAX, out);
                self.complete_deletion(out);
            }
        }
        self.flush_commits(now, out);
    }

    fn handle_synced(&mut self, index: u64, out: &mut Output) {
        self.synced_index = index;
        if let Some((_, batch)) = self.held_batch.take_if(|(last, _)| *last <= index) {
            out.commit = Some(batch);
        }
    }

    /// Serves the requests that wait for a commit. Its batch is held for the stalled WAL, or is
    /// written to what may be the same disk.
    #[cold]
    fn serve_rescues(&mut self, out: &mut Output) {
        if self.held_batch.is_some() {
            let file = self.backend.reader().snapshot();
            self.commit_waiters.serve_rescues(&file, &self.conf_state, out);
        }
        // During a deletion, the open batch has only part of its revision.
        if !self.is_deleting() && self.pending_install.is_none() {
            for token in self.commit_waiters.take_content_waiters() {
                let contents = self.backend.contents();
                let revision = self.store.revision();
                out.answers.push((token, Answer::Uncommitted { contents, revision }));
            }
        }
    }

    /// Passes a frozen batch on, unless the database file would get ahead of the WAL. Delaying the
    /// freeze instead would not do: under load, the open batch always has an unsynced entry.
    fn submit_batch(&mut self, batch: backend::Batch, out: &mut Output) {
        let last = self.applied.index;
        self.commit_waiters.handle_frozen(last);
        if last <= self.synced_index || known_bug!("database-ahead-of-wal") {
            out.commit = Some(batch);
        } else {
            self.held_batch = Some((last, batch));
            out.awaits_sync = Some(last);
        }
    }

    fn reconfigure(&mut self, settings: &Settings, now: Duration) {
        if self.options.settings.auto_compaction != settings.auto_compaction {
            // The previous schedule's samples are not valid for the new period.
            self.compactor = Compactor::new(settings.auto_compaction, now, self.store.revision());
        }
        self.options.settings = settings.clone();
        self.configure_space(now);
        // A shortened sleep interval takes effect immediately.
        self.compaction_batch_at =
            self.compaction_batch_at.min(now + settings.compaction_sleep_interval);
    }

    /// Does what is due: continues deletions and compactions, and commits a batch that is old
    /// enough. Call it at [`Applier::next_tick`].
    pub fn tick(&mut self, now: Duration, out: &mut Output) {
        self.space.policy.tick(now);
        if let Some(budget) = &mut self.growth_budget {
            budget.tick(now);
        }
        if self.pending_install.is_some() {
            return;
        }
        self.publish_attributes(now, out);
        self.tick_compactor(now, out);
        self.store.tick_quotas(now);
        self.tick_space(now, out);
        self.disarm_if_due(now, out);
        let is_due = now >= self.next_compaction_step() || self.is_compaction_urgent();
        if self.is_deleting() {
            self.step_deletion(out);
        } else if is_due
            && now >= self.compaction_paused_until
            && !self.is_compaction_ahead_of_backend()
        {
            if !self.store.is_within_compaction_batch() {
                self.compaction_batch_at = now + self.options.settings.compaction_sleep_interval;
            }
            let index_steps = self.store.index_steps();
            let made_progress = self.step_compaction(now, out);
            self.compaction_stepped_at = now;
            if let Some(budget) = &mut self.growth_budget {
                budget.entries_since_step = 0;
            }
            self.stats.index_prunes += u64::from(self.store.index_steps() > index_steps);
            self.stats.compaction_steps += u64::from(made_progress);
        }
        self.flush_commits(now, out);
    }

    /// When [`Applier::tick`] has something to do. `None` if only an input can change that.
    #[must_use]
    pub fn next_tick(&self) -> Option<Duration> {
        if self.pending_install.is_some() {
            return None;
        }
        if self.is_deleting() {
            return Some(Duration::ZERO);
        }
        let may_compact = self.is_busy() && !self.is_compaction_ahead_of_backend();
        let deadlines = [
            may_compact.then(|| self.next_compaction_step().max(self.compaction_paused_until)),
            self.commit_waiters.needs_tick().then_some(Duration::ZERO),
            self.backend.next_commit(),
            self.next_publish(),
            self.compactor.next_due(self.leader_term.is_some()),
            self.store.quotas_due_at(),
            self.space.next_tick(),
            self.next_disarm(),
            self.growth_budget.as_ref().and_then(pacing::GrowthBudget::next_tick),
            self.startup_defrag.and_then(startup_defrag::StartupDefrag::next_tick),
        ];
        deadlines.into_iter().flatten().min()
    }

    /// Whether a compaction is running.
    #[must_use]
    pub fn is_busy(&self) -> bool {
        self.commit_waiters.is_compacting()
    }

    /// Whether a defragmentation requested by a client is running.
    #[must_use]
    pub fn is_defragmenting(&self) -> bool {
        self.commit_waiters.is_defragmenting()
    }

    /// Returns the last batch, which must be written before the process exits. `None` if nothing is
    /// left to write, or if another batch is not written yet (see [`Applier::is_committing`]).
    #[must_use]
    pub fn close(&mut self) -> Option<backend::Batch> {
        if self.is_committing() || self.pending_install.is_some() {
            return None;
        }
        // The RPC layer and the watch hub have stopped, so the reply and the events are dropped.
        self.complete_deletion(&mut Output::default());
        let batch = self.backend.freeze()?;
        self.commit_waiters.handle_frozen(self.applied.index);
        Some(batch)
    }

    /// Whether a batch is being written to the database file.
    #[must_use]
    pub fn is_committing(&self) -> bool {
        self.commit_waiters.is_frozen()
    }

    /// Does one step of compaction. Returns whether there was anything to compact.
    fn step_compaction(&mut self, now: Duration, out: &mut Output) -> bool {
        let limit = self.options.settings.compaction_batch_limit;
        let progress = match self.store.compaction_step(&mut self.backend, limit) {
            Ok(progress) => progress,
            // No response depends on a compaction's progress, so it can wait until the page is
            // repaired.
            Err(mvcc::Error::Backend(_)) => {
                self.compaction_paused_until = now + CORRUPTION_BACKOFF;
                return false;
            }
            Err(err) => panic!("compacting: {err}"),
        };
        if let CompactionProgress::Finished { revision, hash, records } = progress {
            self.space.removed_records += records;
            out.compacted.push(Compacted { revision, hash, records });
        }
        self.commit_waiters.handle_compaction_progress(progress);
        progress != CompactionProgress::Idle
    }

    /// Requests a snapshot after the entries that are being applied.
    pub(crate) fn force_snapshot(&mut self) {
        self.is_snapshot_forced = true;
    }

    /// Whether a snapshot still waits for a backend commit although [`Options::snapshot_bytes`] of
    /// entries have followed. All of them are in memory twice, as entries and as records.
    #[must_use]
    pub fn is_file_behind(&self) -> bool {
        self.bytes_since_snapshot > self.options.snapshot_bytes
            && self.commit_waiters.has_snapshot()
    }

    /// Prepares a snapshot if one is due by the number or size of entries or was requested. It may
    /// be saved only after the backend has everything up to its index on disk.
    pub(crate) fn propose_snapshot(&mut self) {
        let is_forced = std::mem::take(&mut self.is_snapshot_forced);
        let is_due = self.applied.index - self.snapshot_index > self.options.snapshot_count
            || self.bytes_since_snapshot > self.options.snapshot_bytes;
        // A snapshot that newer ones keep replacing would never be saved, and the Raft log would
        // never be compacted.
        if !is_forced && (!is_due || self.commit_waiters.has_snapshot()) {
            return;
        }
        self.snapshot_index = self.applied.index;
        if !self.commit_waiters.has_snapshot() {
            self.bytes_since_snapshot = 0;
        }
        self.commit_waiters.wait_for_snapshot(Snapshot {
            data: self.cluster.v2_snapshot(),
            metadata: SnapshotMetadata {
                conf_state: self.conf_state.clone(),
                index: self.applied.index,
                term: self.applied.term,
            },
        });
    }

    /// Completes the operations whose data is now durable, and freezes the open batch if it is due
    /// or something waits for it.
    pub(crate) fn flush_commits(&mut self, now: Duration, out: &mut Output) {
        if self.startup_defrag.is_some() {
            self.advance_startup_defrag(now, out);
        }
        if self.pending_install.is_some() {
            // The open batch is about to be replaced, so there is no point in committing it.
            return;
        }
        self.store.take_reached_quotas(&mut out.reached_quotas);
        self.complete_durable_waiters(out);
        let mut is_deleting = self.is_deleting();
        if known_bug!("partial-deletion-committed") {
            is_deleting = false;
        }
        if is_deleting {
            // The open batch has only part of the deletion's revision.
            return;
        }
        if self.backend.wants_commit(now) || self.commit_waiters.is_waiting() {
            if let Some(batch) = self.backend.freeze() {
                self.submit_batch(batch, out);
            } else if !self.commit_waiters.is_frozen() {
                self.commit_waiters.mark_durable(self.applied.index);
                self.complete_durable_waiters(out);
            }
        }
        // A defragmentation must follow the frozen batch.
        if self.held_batch.is_none() {
            self.commit_waiters.start_defragment(out);
        }
    }

    fn complete_durable_waiters(&mut self, out: &mut Output) {
        let view = || SnapshotView {
            revision: self.store.revision(),
            compact_revision: self.store.compact_revision(),
            tx: self.backend.reader().snapshot(),
        };
        let data = || self.cluster.v2_snapshot();
        self.commit_waiters.complete_durable_waiters(view, data, out);
        if out.snapshot.is_some() {
            // The next snapshot may have waited for this one. It must not wait for entries, which a
            // full backlog blocks.
            self.propose_snapshot();
        }
    }
}

//! Tracks the operations that must wait until applied data is durable in the database file:
//! snapshots, physical compactions, views.

use std::collections::VecDeque;

use backend::ConsistentIndex;
use bytes::Bytes;
use mvcc::CompactionProgress;
use raft::{ConfState, Message, Snapshot, SnapshotMetadata};

use crate::defragment::DefragQueue;
use crate::message::{Answer, Outcome, Output, Reply, SnapshotView};

const DISK_FULL: &str = "etcdserver: the member's disk is full, so its database cannot be written; \
    enlarge that disk, or delete other files from it";

/// Operations that wait for batches to reach the backend file.
#[derive(Debug)]
pub(crate) struct CommitWaiters {
    /// Everything applied up to this index is durable in the backend.
    durable_index: u64,
    /// The last index that the in-flight batch covers.
    frozen_index: Option<u64>,
    /// Whether the last disk check found this batch uncommitted and a write blocked on a full disk.
    was_blocked: bool,
    /// Whether this file has had its first commit, which rewrites the pages on which etcd would
    /// panic.
    has_first_commit: bool,
    snapshot: Option<Snapshot>,
    view_waiters: Vec<Waiter>,
    /// Messages to members that need a snapshot.
    snapshot_transfers: Vec<(Message, BatchState)>,
    /// Raft's current term, as far as it was reported.
    term: u64,
    defrag_queue: DefragQueue,
    /// Requests to respond to after the compaction to a revision has removed its last record.
    physical_compactions: VecDeque<PhysicalCompaction>,
    /// The entries of the requests to respond to once the compaction's deletions are durable.
    compaction_waiters: Vec<(Bytes, BatchState)>,
    pending_compactions: usize,
    consecutive_compactions: u64,
}

/// A request for a physical compaction.
#[derive(Debug)]
struct PhysicalCompaction {
    entry: Bytes,
    revision: i64,
}

/// A request that waits until everything applied before it is durable in the backend.
#[derive(Debug)]
struct Waiter {
    token: u64,
    stage: BatchState,
    /// Whether it goes on waiting if the WAL stalls.
    needs_commit: bool,
}

/// The state of the batch that an operation waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum BatchState {
    /// The batch is still open.
    Open,
    /// The batch is being written.
    Frozen,
    /// The batch is committed.
    Durable,
}

impl CommitWaiters {
    pub(crate) fn new(durable_index: u64) -> Self {
        Self {
            durable_index,
            frozen_index: None,
            was_blocked: false,
            has_first_commit: false,
            snapshot: None,
            view_waiters: Vec::new(),
            snapshot_transfers: Vec::new(),
            term: 0,
            defrag_queue: DefragQueue::default(),
            physical_compactions: VecDeque::new(),
            compaction_waiters: Vec::new(),
            pending_compactions: 1,
            consecutive_compactions: 0,
        }
    }

    pub(crate) fn wait_for_view(&mut self, token: u64, needs_commit: bool) {
        self.view_waiters.push(Waiter { token, stage: BatchState::Open, needs_commit });
    }

    pub(crate) fn queue_snapshot_transfer(&mut self, message: Message) {
        self.snapshot_transfers.push((message, BatchState::Open));
    }

    pub(crate) fn set_term(&mut self, term: u64) {
        self.term = term;
    }

    /// Whether an operation waits for a view of the database file, which may be read when it is
    /// handed out.
    fn has_view_waiters(&self) -> bool {
        !self.view_waiters.is_empty() || !self.snapshot_transfers.is_empty()
    }

    /// `compact_revision` is the latest requested compact revision.
    pub(crate) fn wait_for_defragment(&mut self, token: u64, compact_revision: i64) {
        let awaited_revision = if self.is_compacting() { Some(compact_revision) } else { None };
        self.defrag_queue.request(token, awaited_revision);
    }

    /// Like [`CommitWaiters::wait_for_defragment`], for an automatic defragmentation.
    pub(crate) fn defragment_automatically(&mut self, token: u64, compact_revision: i64) {
        let awaited_revision = if self.is_compacting() { Some(compact_revision) } else { None };
        self.defrag_queue.request_automatic(token, awaited_revision);
    }

    /// Whether a defragmentation request is pending.
    pub(crate) fn has_pending_defrag(&self) -> bool {
        !self.defrag_queue.is_empty()
    }

    /// Whether a compaction should skip its pauses because a defragmentation waits for it.
    pub(crate) fn is_compaction_awaited(&self) -> bool {
        self.defrag_queue.is_waiting_for_compaction()
    }

    pub(crate) fn wait_for_compaction(&mut self, entry: Bytes, revision: i64) {
        self.physical_compactions.push_back(PhysicalCompaction { entry, revision });
    }

    /// A newer snapshot replaces one that is still waiting.
    pub(crate) fn wait_for_snapshot(&mut self, snapshot: Snapshot) {
        self.snapshot = Some(snapshot);
    }

    /// Whether a snapshot waits for a backend commit.
    pub(crate) fn has_snapshot(&self) -> bool {
        self.snapshot.is_some()
    }

    pub(crate) fn start_compaction(&mut self) {
        self.pending_compactions += 1;
    }

    pub(crate) fn is_compacting(&self) -> bool {
        self.pending_compactions > 0
    }

    /// The number of compactions finished since the compaction queue was last empty.
    pub(crate) fn consecutive_compactions(&self) -> u64 {
        self.consecutive_compactions
    }

    pub(crate) fn handle_compaction_progress(&mut self, progress: CompactionProgress) {
        match progress {
            CompactionProgress::Working => {}
            CompactionProgress::Idle => {
                self.pending_compactions = 0;
                self.consecutive_compactions = 0;
                // If a snapshot was installed, it may already have included these compactions.
                let waiters = self
                    .physical_compactions
                    .drain(..)
                    .map(|compaction| (compaction.entry, BatchState::Open));
                self.compaction_waiters.extend(waiters);
                self.defrag_queue.handle_compaction(None);
            }
            CompactionProgress::Finished { revision, .. } => {
                self.pending_compactions = self.pending_compactions.saturating_sub(1).max(1);
                self.consecutive_compactions += 1;
                while self
                    .physical_compactions
                    .front()
                    .is_some_and(|next| next.revision <= revision)
                    && let Some(compaction) = self.physical_compactions.pop_front()
                {
                    self.compaction_waiters.push((compaction.entry, BatchState::Open));
                }
                self.defrag_queue.handle_compaction(Some(revision));
            }
        }
    }

    /// Whether the open batch should be frozen because an operation waits for it.
    pub(crate) fn is_waiting(&self) -> bool {
        let is_open = |waiter: &Waiter| waiter.stage == BatchState::Open;
        self.snapshot.as_ref().is_some_and(|snapshot| {
            let index = snapshot.metadata.index;
            index > self.durable_index && self.frozen_index.is_none_or(|frozen| index > frozen)
        }) || self.view_waiters.iter().any(is_open)
            || self.compaction_waiters.iter().any(|(_, stage)| *stage == BatchState::Open)
            || self.snapshot_transfers.iter().any(|(_, stage)| *stage == BatchState::Open)
            || self.defrag_queue.is_waiting_for_batch()
    }

    /// Whether a snapshot or another operation waits only for the applier's next tick, and not for
    /// the commit thread. That happens when emitting one snapshot makes the next one due.
    pub(crate) fn needs_tick(&self) -> bool {
        self.is_snapshot_durable() || (!self.is_frozen() && self.is_waiting())
    }

    fn is_snapshot_durable(&self) -> bool {
        self.snapshot.as_ref().is_some_and(|snapshot| snapshot.metadata.index <= self.durable_index)
    }

    /// Records that the open batch, which covers everything up to `index`, is being written.
    pub(crate) fn handle_frozen(&mut self, index: u64) {
        self.frozen_index = Some(index);
        self.advance_stage(BatchState::Open, BatchState::Frozen);
    }

    /// Whether a batch is being written.
    pub(crate) fn is_frozen(&self) -> bool {
        self.frozen_index.is_some()
    }

    /// Records that the batch has been written.
    pub(crate) fn handle_committed(&mut self) {
        if let Some(index) = self.frozen_index.take() {
            self.durable_index = index;
        }
        self.was_blocked = false;
        self.has_first_commit = true;
        self.advance_stage(BatchState::Frozen, BatchState::Durable);
    }

    /// Returns whether the frozen batch is blocked on a full disk, given whether any write is. A
    /// single check is not enough, because the blocked write may be to the WAL.
    pub(crate) fn check_blocked(&mut self, is_write_blocked: bool) -> bool {
        let is_blocked = is_write_blocked && self.is_frozen();
        let was_blocked = std::mem::replace(&mut self.was_blocked, is_blocked);
        was_blocked && is_blocked
    }

    /// Whether the last check has found the frozen batch unwritten while a write waits for space.
    pub(crate) fn is_blocked(&self) -> bool {
        self.was_blocked
    }

    /// Whether the database file has had its first commit, which also finds its free pages.
    pub(crate) fn has_had_first_commit(&self) -> bool {
        self.has_first_commit
    }

    /// Fails the requests that wait for a commit, which a full disk can block indefinitely. The
    /// current database file cannot serve as a view, because it lacks acknowledged writes.
    pub(crate) fn fail_requests(&mut self, out: &mut Output) {
        for waiter in self.view_waiters.drain(..) {
            out.answers.push((waiter.token, Answer::DiskFull));
        }
        for token in self.defrag_queue.abandon() {
            out.answers.push((token, Answer::Defragmented(Err(DISK_FULL.to_owned()))));
        }
        let compacted = self.compaction_waiters.drain(..).map(|(entry, _)| entry);
        let compacting = self.physical_compactions.drain(..).map(|compaction| compaction.entry);
        for entry in compacted.chain(compacting) {
            out.replies.push(Reply::deferred(entry, Err(api::Error::NoSpace)));
        }
    }

    /// Serves snapshots for members and defragmentations from the last commit, because a stalled
    /// WAL allows no further one.
    pub(crate) fn serve_rescues(
        &mut self,
        file: &bolt::ReadTx,
        conf_state: &ConfState,
        out: &mut Output,
    ) {
        self.send_without_commit(file, conf_state);
        self.defrag_queue.handle_frozen();
        self.start_defragment(out);
    }

    /// Removes the requests that can do without a commit, and returns their tokens.
    pub(crate) fn take_content_waiters(&mut self) -> Vec<u64> {
        let is_ready = |waiter: &mut Waiter| self.has_first_commit && !waiter.needs_commit;
        self.view_waiters.extract_if(.., is_ready).map(|waiter| waiter.token).collect()
    }

    /// Sends the database file as of its last commit to the members that need a snapshot. They get
    /// the later entries from the Raft log, which is never compacted beyond that commit. The
    /// database file must have the members of `conf_state`, which the snapshot lists.
    pub(crate) fn send_without_commit(&mut self, read_tx: &bolt::ReadTx, conf_state: &ConfState) {
        if self.snapshot_transfers.is_empty() || !self.has_first_commit {
            return;
        }
        if cluster::conf_state_of(read_tx).is_ok_and(|stored| stored.is_equivalent(conf_state)) {
            for (_, stage) in &mut self.snapshot_transfers {
                *stage = BatchState::Durable;
            }
        }
    }

    /// Records that the database file has everything up to `index`, because there was nothing left
    /// to write.
    pub(crate) fn mark_durable(&mut self, index: u64) {
        self.durable_index = index;
        self.advance_stage(BatchState::Open, BatchState::Durable);
    }

    /// Records that a snapshot at `index` has replaced all state, in memory and in the database
    /// file.
    pub(crate) fn handle_installed(&mut self, index: u64) {
        self.durable_index = index;
        self.frozen_index = None;
        self.snapshot = None;
        // The installed database may contain an unfinished compaction.
        self.pending_compactions = 1;
        // The new file is sent only after its first commit, which rewrites pages that etcd cannot
        // handle.
        self.has_first_commit = false;
        self.advance_stage(BatchState::Frozen, BatchState::Open);
        self.advance_stage(BatchState::Durable, BatchState::Open);
    }

    fn advance_stage(&mut self, from: BatchState, to: BatchState) {
        let stages = self.view_waiters.iter_mut().map(|waiter| &mut waiter.stage);
        let stages = stages.chain(self.compaction_waiters.iter_mut().map(|(_, stage)| stage));
        for stage in stages.chain(self.snapshot_transfers.iter_mut().map(|(_, stage)| stage)) {
            if *stage == from {
                *stage = to;
            }
        }
        if from == BatchState::Open {
            self.defrag_queue.handle_frozen();
        }
    }

    pub(crate) fn is_defragmenting(&self) -> bool {
        self.defrag_queue.is_running_for_client()
    }

    /// Requests a rewrite of the database file if a defragmentation is ready for it.
    pub(crate) fn start_defragment(&mut self, out: &mut Output) {
        out.defragment |= self.defrag_queue.start();
    }

    /// Responds to all requests that were ready when the rewrite began; they share its result.
    pub(crate) fn handle_defragmented(&mut self, result: Result<(), String>, out: &mut Output) {
        for token in self.defrag_queue.take_finished() {
            out.answers.push((token, Answer::Defragmented(result.clone())));
        }
    }

    /// Completes the operations whose data is now durable. `view` returns a view of the current
    /// file, and `data` the data for a snapshot.
    pub(crate) fn complete_durable_waiters(
        &mut self,
        view: impl Fn() -> SnapshotView,
        data: impl Fn() -> Bytes,
        out: &mut Output,
    ) {
        if self.is_snapshot_durable() {
            out.snapshot = self.snapshot.take();
        }
        if !self.has_view_waiters() && self.compaction_waiters.is_empty() {
            return;
        }
        let is_durable = |waiter: &mut Waiter| waiter.stage == BatchState::Durable;
        for waiter in self.view_waiters.extract_if(.., is_durable) {
            out.answers.push((waiter.token, Answer::View(view())));
        }
        for (mut message, _) in
            self.snapshot_transfers.extract_if(.., |(_, stage)| *stage == BatchState::Durable)
        {
            let view = view();
            let metadata = snapshot_metadata(&view);
            // The message has outlived its term, and Raft has forgotten it. The database may have
            // entries, also of old terms, that only a later leader has committed. Its receiver
            // would acknowledge them to a leader in between, who may have others.
            // DIFF(etcd): etcd sends it.
            if self.term.max(metadata.term) > message.term {
                continue;
            }
            message.snapshot = Some(Box::new(Snapshot { data: data(), metadata }));
            out.snapshots.push((message, view));
        }
        for (entry, _) in
            self.compaction_waiters.extract_if(.., |(_, stage)| *stage == BatchState::Durable)
        {
            let revision = view().revision;
            let result = Ok(Outcome::Compact { revision });
            out.replies.push(Reply::deferred(entry, result));
        }
    }
}

/// The snapshot metadata that the database file contains: the index and term up to which it is
/// applied, and Raft's configuration at that index.
///
/// # Panics
/// If the database file is corrupted.
fn snapshot_metadata(view: &SnapshotView) -> SnapshotMetadata {
    let ConsistentIndex { index, term } = match ConsistentIndex::of_file(&view.tx) {
        Ok(applied) => applied,
        Err(err) => panic!("reading the database for a snapshot: {err}"),
    };
    let conf_state = match cluster::conf_state_of(&view.tx) {
        Ok(conf_state) => conf_state,
        Err(err) => panic!("reading the members for a snapshot: {err}"),
    };
    SnapshotMetadata { conf_state, index, term }
}

//! Incremental compaction: first the key index, then the backend.
//!
//! Pruning the index yields the revisions to remove. The records are then walked in revision order
//! and compared with them, so no list of the revisions to keep is needed. The walk covers all
//! records up to the compact revision, because it also computes the hash that the members compare.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};
use std::ops::ControlFlow;

use backend::{Backend, Bucket, REWRITTEN_BYTES_MAX};

use crate::hash::{HASHES_MAX, Hasher, parse_revision_key};
use crate::index::Cursor;
use crate::shared::{GracePeriod, WALK_KEYS};
use crate::store::{FINISHED_COMPACT_KEY, write_compact_rev};
use crate::{Error, KvHash, Reader, Rev};

/// How many chunks of [`WALK_KEYS`] keys one step prunes in the index: a fraction of a millisecond,
/// in which no entry is applied.
const WALKS_PER_STEP: usize = 4;

/// The most records that one step looks at. A larger batch takes several steps, and its records are
/// removed by the last one.
const STEP_RECORDS_MAX: usize = 250;

/// The number of revisions that are sorted at once.
const RUN_REVS: usize = 4 * 1024;

/// The outcome of a call of [`crate::Store::compaction_step`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CompactionProgress {
    /// There is nothing to compact.
    Idle,
    /// There is more to do.
    Working,
    /// The compaction to `revision` has removed its last record. Another compaction may be waiting.
    Finished {
        /// The requested compact revision.
        revision: i64,
        /// The hash of this compaction; `None` if the previous one was not finished when this one
        /// was requested.
        hash: Option<KvHash>,
        /// The number of records removed; after a restart, only those removed since then.
        rows: u64,
    },
}

/// The requested compactions, and the progress of the first one.
#[derive(Debug)]
pub(crate) struct Compactor {
    scheduled: Option<i64>,
    finished: Option<i64>,
    /// The requested compactions, oldest first. Invariant: at most two.
    jobs: VecDeque<Job>,
    phase: Phase,
    /// Whether the last step had to wait for reads.
    is_blocked_by_reads: bool,
    /// The number of steps that have pruned the index.
    pub(crate) index_steps: u64,
}

#[derive(Clone, Copy, Debug)]
struct Job {
    revision: i64,
    /// The previous compact revision.
    prev_compact_rev: i64,
    /// Whether the hash covers all changes since the previous compaction, see etcd's #15919.
    is_hash_valid: bool,
}

/// The progress of the first job.
#[derive(Debug)]
enum Phase {
    /// Waiting for reads that may not know the new compact revision.
    Wait(GracePeriod),
    Index {
        cursor: Cursor,
        removed: RemovedRevisions,
        any_kept: bool,
    },
    Backend(BackendScan),
}

/// A walk over the records up to the compact revision, which deletes those to remove.
#[derive(Debug)]
struct BackendScan {
    next: Rev,
    end: Rev,
    removed: RemovedRevisions,
    /// Whether any revision up to the end remains.
    any_kept: bool,
    hasher: Hasher,
    removed_records: u64,
    /// How many records of the current batch were looked at.
    batch_records: usize,
    /// The keys of the batch's records that are to be removed.
    keys_to_delete: Vec<Vec<u8>>,
    neighbours: Neighbours,
}

/// The records that stay directly before or after a removed one.
#[derive(Debug, Default)]
struct Neighbours {
    /// Their size in the current batch.
    bytes: usize,
    follows_removed: bool,
    /// The size of the previous record, if it stays and is not counted yet.
    previous: usize,
}

/// The revisions to remove. They are collected in key order and looked up in revision order. They
/// are sorted in runs, because sorting all at once would block apply for too long.
#[derive(Debug, Default)]
struct RemovedRevisions {
    runs: Vec<Vec<Rev>>,
    /// The lowest remaining revision of each run, with the number of the run.
    heads: BinaryHeap<Reverse<(Rev, usize)>>,
    /// The number of runs that are sorted, counted from the first.
    sorted: usize,
}

impl Compactor {
    pub(crate) fn new(scheduled: Option<i64>, finished: Option<i64>) -> Self {
        Self {
            scheduled,
            finished,
            jobs: VecDeque::new(),
            phase: Phase::default(),
            is_blocked_by_reads: false,
            index_steps: 0,
        }
    }

    /// Queues a compaction whose revision readers already see. It replaces one that waits behind
    /// the first, because each would walk the whole store, and neither has a valid hash.
    // DIFF(etcd): etcd runs every compaction.
    pub(crate) fn schedule(&mut self, revision: i64, prev_compact_rev: i64) {
        let is_hash_valid = self.scheduled == self.finished;
        self.scheduled = Some(revision);
        match self.jobs.get_mut(1) {
            Some(queued) => queued.revision = revision,
            None => self.jobs.push_back(Job { revision, prev_compact_rev, is_hash_valid }),
        }
    }

    pub(crate) fn awaits_reads(&self) -> bool {
        self.is_blocked_by_reads
    }

    pub(crate) fn is_within_batch(&self) -> bool {
        matches!(
            self.phase,
            Phase::Index { .. } | Phase::Backend(BackendScan { batch_records: 1.., .. })
        )
    }

    pub(crate) fn step(
        &mut self,
        reader: &Reader,
        backend: &mut Backend,
        batch_limit: usize,
    ) -> Result<CompactionProgress, Error> {
        let Some(job) = self.jobs.front().copied() else {
            return Ok(CompactionProgress::Idle);
        };
        // If no reads block it and there is little to do, a compaction finishes in one step.
        // Otherwise the next one is more likely to be requested before this one has finished, and
        // then it has no valid hash.
        loop {
            let next = match &mut self.phase {
                Phase::Wait(grace) => {
                    let has_elapsed = grace.poll(&reader.shared);
                    self.is_blocked_by_reads = !has_elapsed;
                    if has_elapsed { Some(Phase::index()) } else { None }
                }
                Phase::Index { cursor, removed, any_kept } => {
                    self.index_steps += 1;
                    prune(reader, &job, cursor, removed, any_kept);
                    cursor
                        .is_done()
                        .then(|| Phase::backend(&job, std::mem::take(removed), *any_kept))
                }
                Phase::Backend(walk) => {
                    if walk.step(reader, backend, batch_limit.max(1))? {
                        let hash = walk.hasher.finish();
                        let records = walk.removed_records;
                        return Ok(self.finish(reader, backend, job, hash, records));
                    }
                    None
                }
            };
            match next {
                Some(next) => self.phase = next,
                None => return Ok(CompactionProgress::Working),
            }
        }
    }

    fn finish(
        &mut self,
        reader: &Reader,
        backend: &mut Backend,
        job: Job,
        hash: KvHash,
        records: u64,
    ) -> CompactionProgress {
        write_compact_rev(backend, FINISHED_COMPACT_KEY, job.revision);
        self.finished = Some(job.revision);
        self.jobs.pop_front();
        self.phase = Phase::default();
        let hash = job.is_hash_valid.then_some(hash);
        if let Some(hash) = hash {
            let mut hashes = reader.shared.hashes.write();
            hashes.push(hash);
            let excess = hashes.len().saturating_sub(HASHES_MAX);
            hashes.drain(..excess);
        }
        CompactionProgress::Finished { revision: job.revision, hash, rows: records }
    }
}

impl Default for Phase {
    fn default() -> Self {
        Self::Wait(GracePeriod::default())
    }
}

impl Phase {
    fn index() -> Self {
        Self::Index {
            cursor: Cursor::default(),
            removed: RemovedRevisions::default(),
            any_kept: false,
        }
    }

    fn backend(job: &Job, mut removed: RemovedRevisions, any_kept: bool) -> Self {
        removed.finish_collecting();
        Self::Backend(BackendScan {
            next: Rev::default(),
            end: Rev::first_of(job.revision.saturating_add(1)),
            removed,
            any_kept,
            hasher: Hasher::new(job.prev_compact_rev, job.revision),
            removed_records: 0,
            batch_records: 0,
            keys_to_delete: Vec::new(),
            neighbours: Neighbours::default(),
        })
    }
}

/// Prunes the next keys of the index.
fn prune(
    reader: &Reader,
    job: &Job,
    cursor: &mut Cursor,
    removed: &mut RemovedRevisions,
    any_kept: &mut bool,
) {
    for _ in 0..WALKS_PER_STEP {
        if cursor.is_done() {
            return;
        }
        let mut index = reader.shared.index.write();
        let kept_revisions =
            index.compact(cursor, job.revision, WALK_KEYS, |rev| removed.push(rev));
        drop(index);
        removed.sort_full();
        *any_kept |= kept_revisions > 0;
    }
}

impl BackendScan {
    /// Looks at the next records, and deletes those to remove once the batch is full: after
    /// `batch_limit` records, or earlier if their neighbours are large. Returns whether there are
    /// no more records.
    fn step(
        &mut self,
        reader: &Reader,
        backend: &mut Backend,
        batch_limit: usize,
    ) -> Result<bool, Error> {
        let from = self.next.to_key();
        let end = self.end.to_key();
        let limit = batch_limit.saturating_sub(self.batch_records).clamp(1, STEP_RECORDS_MAX);
        let mut records = 0;
        let mut result = Ok(());
        reader.backend.scan(Bucket::Key, &from, &end, limit, |key, value| {
            records += 1;
            result = self.visit(key, value).map(|is_removed| {
                if is_removed {
                    self.keys_to_delete.push(key.to_vec());
                }
                self.neighbours.visit(is_removed, value.len());
            });
            let should_continue = result.is_ok() && !self.neighbours.is_batch_full();
            if should_continue { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        result?;
        self.batch_records += records;
        let is_last = records < limit && !self.neighbours.is_batch_full();
        if is_last || self.batch_records >= batch_limit || self.neighbours.is_batch_full() {
            self.batch_records = 0;
            backend.count_rewritten(std::mem::take(&mut self.neighbours.bytes));
            self.removed_records += self.keys_to_delete.len() as u64;
            let mut writer = backend.write();
            self.keys_to_delete.drain(..).for_each(|key| writer.delete(Bucket::Key, &key));
        }
        Ok(is_last)
    }

    /// Adds a record to the hash; returns whether the record is to be removed.
    fn visit(&mut self, key: &[u8], value: &[u8]) -> Result<bool, Error> {
        let (rev, _) = parse_revision_key(key)?;
        self.next = Rev { sub: rev.sub + 1, ..rev };
        let is_removed = self.removed.contains(rev);
        let is_hashed = !self.any_kept || !is_removed;
        self.hasher.write(key, value, |_| is_hashed)?;
        Ok(is_removed)
    }
}

impl Neighbours {
    fn visit(&mut self, is_removed: bool, bytes: usize) {
        if is_removed {
            self.bytes += std::mem::take(&mut self.previous);
        } else if self.follows_removed {
            self.bytes += bytes;
        } else {
            self.previous = bytes;
        }
        self.follows_removed = is_removed;
    }

    fn is_batch_full(&self) -> bool {
        self.bytes >= REWRITTEN_BYTES_MAX
    }
}

impl RemovedRevisions {
    fn push(&mut self, rev: Rev) {
        match self.runs.last_mut() {
            Some(run) if run.len() < run.capacity() => run.push(rev),
            _ => {
                let mut run = Vec::with_capacity(RUN_REVS);
                run.push(rev);
                self.runs.push(run);
            }
        }
    }

    /// Sorts the runs that are full.
    fn sort_full(&mut self) {
        while let Some(run) = self.runs.get_mut(self.sorted)
            && run.len() == run.capacity()
        {
            sort_descending(run);
            self.sorted += 1;
        }
    }

    /// Ends the collection and prepares the lookups.
    fn finish_collecting(&mut self) {
        for run in &mut self.runs[self.sorted..] {
            sort_descending(run);
        }
        for (run_index, run) in self.runs.iter_mut().enumerate() {
            if let Some(first) = run.pop() {
                self.heads.push(Reverse((first, run_index)));
            }
        }
    }

    /// Whether `rev` is to be removed. Must be called with ascending revisions.
    fn contains(&mut self, rev: Rev) -> bool {
        while let Some(Reverse((head, run_index))) = self.heads.peek().copied() {
            if head > rev {
                return false;
            }
            self.heads.pop();
            if let Some(next) = self.runs[run_index].pop() {
                self.heads.push(Reverse((next, run_index)));
            }
            if head == rev {
                return true;
            }
        }
        false
    }
}

/// Sorts in descending order, so that `pop` takes the lowest revision.
fn sort_descending(run: &mut [Rev]) {
    run.sort_unstable_by(|a, b| b.cmp(a));
}

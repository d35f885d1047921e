//! Incremental compaction: first the key index, then the backend.
//!
//! Pruning the index yields the revisions to remove. The records are then walked in revision order
//! and compared with them, so no list of the revisions to keep is needed. The walk covers all
//! records up to the compact revision, because it also computes the hash that the members compare.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};
use std::ops::ControlFlow;

use backend::{Backend, Bucket, REWRITTEN_BYTES_MAX};
use bytes::Bytes;

use crate::hash::{HASHES_MAX, Hasher, parse_revision_key};
use crate::index::Cursor;
use crate::shared::{GracePeriod, KEYS_PER_LOCK};
use crate::{Error, KvHash, Reader, Rev};

/// Key in bucket `meta`: the revision of the last compaction that was requested.
pub const SCHEDULED_COMPACT_KEY: &[u8] = b"scheduledCompactRev";
/// Key in bucket `meta`: the revision of the last compaction that was completed.
pub const FINISHED_COMPACT_KEY: &[u8] = b"finishedCompactRev";

/// How many chunks of [`KEYS_PER_LOCK`] keys one step prunes in the index: a fraction of a
/// millisecond, in which no entry is applied.
const CHUNKS_PER_STEP: usize = 4;

/// The most records that one step looks at. A larger batch takes several steps, and its records are
/// removed by the last one.
const STEP_RECORDS_MAX: usize = 250;

/// The number of revisions that are sorted at once.
const REVS_PER_RUN: usize = 4 * 1024;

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
        records: u64,
    },
}

/// The requested compactions, and the progress of the first one.
#[derive(Debug)]
pub(crate) struct Compactor {
    scheduled_rev: Option<i64>,
    finished_rev: Option<i64>,
    /// The requested compactions, oldest first. Invariant: at most two.
    jobs: VecDeque<CompactionJob>,
    phase: Phase,
    /// Whether the last step had to wait for reads.
    is_blocked_by_reads: bool,
    /// The number of steps that have pruned the index.
    pub(crate) index_steps: u64,
}

#[derive(Clone, Copy, Debug)]
struct CompactionJob {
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
        removed_revs: RemovedRevisions,
        any_retained: bool,
    },
    Backend(BackendScan),
}

/// A walk over the records up to the compact revision, which deletes those to remove.
#[derive(Debug)]
struct BackendScan {
    next_rev: Rev,
    end_rev: Rev,
    removed_revs: RemovedRevisions,
    /// Whether any revision up to the end remains.
    any_retained: bool,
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
    previous_bytes: usize,
}

/// The revisions to remove. They are collected in key order and looked up in revision order. They
/// are sorted in runs, because sorting all at once would block apply for too long.
#[derive(Debug, Default)]
struct RemovedRevisions {
    sorted_runs: Vec<Vec<Rev>>,
    /// The lowest remaining revision of each run, with the number of the run.
    heads: BinaryHeap<Reverse<(Rev, usize)>>,
    /// The number of runs that are sorted, counted from the first.
    sorted_run_count: usize,
}

impl Compactor {
    pub(crate) fn new(scheduled_rev: Option<i64>, finished_rev: Option<i64>) -> Self {
        Self {
            scheduled_rev,
            finished_rev,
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
        let is_hash_valid = self.scheduled_rev == self.finished_rev;
        self.scheduled_rev = Some(revision);
        match self.jobs.get_mut(1) {
            Some(queued) => queued.revision = revision,
            None => {
                self.jobs.push_back(CompactionJob { revision, prev_compact_rev, is_hash_valid })
            }
        }
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.jobs.is_empty()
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
                Phase::Index { cursor, removed_revs, any_retained } => {
                    self.index_steps += 1;
                    prune(reader, &job, cursor, removed_revs, any_retained);
                    if cursor.is_done() {
                        Some(Phase::backend(&job, std::mem::take(removed_revs), *any_retained))
                    } else {
                        None
                    }
                }
                Phase::Backend(scan) => {
                    if scan.step(reader, backend, batch_limit.max(1))? {
                        let hash = scan.hasher.finish();
                        let record_count = scan.removed_records;
                        return Ok(self.finish(reader, backend, job, hash, record_count));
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
        job: CompactionJob,
        hash: KvHash,
        removed_records: u64,
    ) -> CompactionProgress {
        write_compact_rev(backend, FINISHED_COMPACT_KEY, job.revision);
        self.finished_rev = Some(job.revision);
        self.jobs.pop_front();
        self.phase = Phase::default();
        let hash = if job.is_hash_valid { Some(hash) } else { None };
        if let Some(hash) = hash {
            let mut compaction_hashes = reader.shared.compaction_hashes.write();
            compaction_hashes.push(hash);
            let excess = compaction_hashes.len().saturating_sub(HASHES_MAX);
            compaction_hashes.drain(..excess);
        }
        CompactionProgress::Finished { revision: job.revision, hash, records: removed_records }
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
            removed_revs: RemovedRevisions::default(),
            any_retained: false,
        }
    }

    fn backend(
        job: &CompactionJob,
        mut removed_revs: RemovedRevisions,
        any_retained: bool,
    ) -> Self {
        removed_revs.finish_collecting();
        Self::Backend(BackendScan {
            next_rev: Rev::default(),
            end_rev: Rev::first_of(job.revision.saturating_add(1)),
            removed_revs,
            any_retained,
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
    job: &CompactionJob,
    cursor: &mut Cursor,
    removed_revs: &mut RemovedRevisions,
    any_retained: &mut bool,
) {
    for _ in 0..CHUNKS_PER_STEP {
        if cursor.is_done() {
            return;
        }
        let mut index = reader.shared.index.write();
        let retained_revisions =
            index.compact(cursor, job.revision, KEYS_PER_LOCK, |rev| removed_revs.push(rev));
        drop(index);
        removed_revs.sort_full_runs();
        *any_retained |= retained_revisions > 0;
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
        let from = self.next_rev.to_key();
        let end = self.end_rev.to_key();
        let limit = batch_limit.saturating_sub(self.batch_records).clamp(1, STEP_RECORDS_MAX);
        let mut record_count = 0;
        let mut result = Ok(());
        reader.backend.scan(Bucket::Key, &from, &end, limit, |key, value| {
            record_count += 1;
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
        self.batch_records += record_count;
        let is_last = record_count < limit && !self.neighbours.is_batch_full();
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
        self.next_rev = Rev { sub: rev.sub + 1, ..rev };
        let is_removed = self.removed_revs.contains(rev);
        let is_hashed = !self.any_retained || !is_removed;
        self.hasher.write(key, value, |_| is_hashed)?;
        Ok(is_removed)
    }
}

impl Neighbours {
    fn visit(&mut self, is_removed: bool, bytes: usize) {
        if is_removed {
            self.bytes += std::mem::take(&mut self.previous_bytes);
        } else if self.follows_removed {
            self.bytes += bytes;
        } else {
            self.previous_bytes = bytes;
        }
        self.follows_removed = is_removed;
    }

    fn is_batch_full(&self) -> bool {
        self.bytes >= REWRITTEN_BYTES_MAX
    }
}

impl RemovedRevisions {
    fn push(&mut self, rev: Rev) {
        match self.sorted_runs.last_mut() {
            Some(run) if run.len() < run.capacity() => run.push(rev),
            _ => {
                let mut run = Vec::with_capacity(REVS_PER_RUN);
                run.push(rev);
                self.sorted_runs.push(run);
            }
        }
    }

    /// Sorts the runs that are full.
    fn sort_full_runs(&mut self) {
        while let Some(run) = self.sorted_runs.get_mut(self.sorted_run_count)
            && run.len() == run.capacity()
        {
            sort_descending(run);
            self.sorted_run_count += 1;
        }
    }

    /// Ends the collection and prepares the lookups.
    fn finish_collecting(&mut self) {
        for run in &mut self.sorted_runs[self.sorted_run_count..] {
            sort_descending(run);
        }
        for (run_index, run) in self.sorted_runs.iter_mut().enumerate() {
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
            if let Some(next) = self.sorted_runs[run_index].pop() {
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

pub(crate) fn write_compact_rev(backend: &mut Backend, name: &[u8], revision: i64) {
    let value = Rev::first_of(revision).to_key();
    backend.put(Bucket::Meta, name, Bytes::copy_from_slice(&value));
}

pub(crate) fn read_compact_rev(
    backend_reader: &backend::Reader,
    name: &[u8],
) -> Result<Option<i64>, Error> {
    let Some(value) = backend_reader.get(Bucket::Meta, name)? else {
        return Ok(None);
    };
    match Rev::from_key(&value) {
        Some((rev, false)) => Ok(Some(rev.main)),
        _ => Err(Error::Corrupted { bucket: "meta", what: "a compaction mark is not a revision" }),
    }
}

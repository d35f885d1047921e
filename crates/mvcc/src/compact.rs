//! Incremental compaction: first the key index, then the backend.
//!
//! Pruning the index yields the revisions to remove. The records are then walked in revision order
//! and compared with them, so no list of the revisions to keep is needed. The walk covers all
//! records up to the compact revision, because it also computes the hash that the members compare.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};
use std::ops::ControlFlow;

use backend::{Backend, Bucket, REWRITTEN_BYTES_MAX};

use crate::hash::{HASHES_MAX, Hasher, parse};
use crate::index::Cursor;
use crate::shared::{Grace, WALK_KEYS};
use crate::store::{FINISHED_COMPACT_KEY, put_compact_mark};
use crate::{Error, KvHash, Reader, Rev};

/// How many chunks of [`WALK_KEYS`] keys one step prunes in the index: a fraction of a millisecond,
/// in which no entry is applied.
const WALKS_PER_STEP: usize = 4;

/// The most records that one step looks at. A larger batch takes several steps, and its records are
/// removed by the last one.
const STEP_ROWS_MAX: usize = 250;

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
    has_met_reads: bool,
    /// The number of steps that have pruned the index.
    pub(crate) index_steps: u64,
}

#[derive(Clone, Copy, Debug)]
struct Job {
    revision: i64,
    /// The previous compact revision.
    compact_before: i64,
    /// Whether the hash covers all changes since the previous compaction, see etcd's #15919.
    hash_counts: bool,
}

/// The progress of the first job.
#[derive(Debug)]
enum Phase {
    /// Waiting for reads that may not know the new compact revision.
    Wait(Grace),
    Index {
        cursor: Cursor,
        removed: Removed,
        kept: bool,
    },
    Rows(RowWalk),
}

/// A walk over the records up to the compact revision, which deletes those to remove.
#[derive(Debug)]
struct RowWalk {
    next: Rev,
    end: Rev,
    removed: Removed,
    /// Whether any revision up to the end remains.
    kept: bool,
    hasher: Hasher,
    rows_removed: u64,
    /// How many records of the current batch were looked at.
    batch_rows: usize,
    /// The keys of the batch's records that are to be removed.
    gone: Vec<Vec<u8>>,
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
struct Removed {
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
            has_met_reads: false,
            index_steps: 0,
        }
    }

    /// Queues a compaction whose revision readers already see. It replaces one that waits behind
    /// the first, because each would walk the whole store, and neither has a valid hash.
    // DIFF(etcd): etcd runs every compaction.
    pub(crate) fn schedule(&mut self, revision: i64, compact_before: i64) {
        let hash_counts = self.scheduled == self.finished;
        self.scheduled = Some(revision);
        match self.jobs.get_mut(1) {
            Some(waiting) => waiting.revision = revision,
            None => self.jobs.push_back(Job { revision, compact_before, hash_counts }),
        }
    }

    pub(crate) fn awaits_reads(&self) -> bool {
        self.has_met_reads
    }

    pub(crate) fn is_within_batch(&self) -> bool {
        matches!(self.phase, Phase::Index { .. } | Phase::Rows(RowWalk { batch_rows: 1.., .. }))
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
                    let is_over = grace.poll(&reader.shared);
                    self.has_met_reads = !is_over;
                    is_over.then(Phase::index)
                }
                Phase::Index { cursor, removed, kept } => {
                    self.index_steps += 1;
                    prune(reader, &job, cursor, removed, kept);
                    cursor.is_done().then(|| Phase::rows(&job, std::mem::take(removed), *kept))
                }
                Phase::Rows(walk) => {
                    if walk.step(reader, backend, batch_limit.max(1))? {
                        let hash = walk.hasher.finish();
                        let rows = walk.rows_removed;
                        return Ok(self.finish(reader, backend, job, hash, rows));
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
        rows: u64,
    ) -> CompactionProgress {
        put_compact_mark(backend, FINISHED_COMPACT_KEY, job.revision);
        self.finished = Some(job.revision);
        self.jobs.pop_front();
        self.phase = Phase::default();
        let hash = job.hash_counts.then_some(hash);
        if let Some(hash) = hash {
            let mut hashes = reader.shared.hashes.write();
            hashes.push(hash);
            let surplus = hashes.len().saturating_sub(HASHES_MAX);
            hashes.drain(..surplus);
        }
        CompactionProgress::Finished { revision: job.revision, hash, rows }
    }
}

impl Default for Phase {
    fn default() -> Self {
        Self::Wait(Grace::default())
    }
}

impl Phase {
    fn index() -> Self {
        Self::Index { cursor: Cursor::default(), removed: Removed::default(), kept: false }
    }

    fn rows(job: &Job, mut removed: Removed, kept: bool) -> Self {
        removed.seal();
        Self::Rows(RowWalk {
            next: Rev::default(),
            end: Rev::first_of(job.revision.saturating_add(1)),
            removed,
            kept,
            hasher: Hasher::new(job.compact_before, job.revision),
            rows_removed: 0,
            batch_rows: 0,
            gone: Vec::new(),
            neighbours: Neighbours::default(),
        })
    }
}

/// Prunes the next keys of the index.
fn prune(reader: &Reader, job: &Job, cursor: &mut Cursor, removed: &mut Removed, kept: &mut bool) {
    for _ in 0..WALKS_PER_STEP {
        if cursor.is_done() {
            return;
        }
        let mut index = reader.shared.index.write();
        let kept_now = index.compact(cursor, job.revision, WALK_KEYS, |rev| removed.push(rev));
        drop(index);
        removed.sort_full();
        *kept |= kept_now > 0;
    }
}

impl RowWalk {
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
        let limit = batch_limit.saturating_sub(self.batch_rows).clamp(1, STEP_ROWS_MAX);
        let mut rows = 0;
        let mut looked = Ok(());
        reader.backend.scan(Bucket::Key, &from, &end, limit, |key, value| {
            rows += 1;
            looked = self.visit(key, value).map(|goes| {
                if goes {
                    self.gone.push(key.to_vec());
                }
                self.neighbours.visit(goes, value.len());
            });
            let goes_on = looked.is_ok() && !self.neighbours.fill_batch();
            if goes_on { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        looked?;
        self.batch_rows += rows;
        let is_last = rows < limit && !self.neighbours.fill_batch();
        if is_last || self.batch_rows >= batch_limit || self.neighbours.fill_batch() {
            self.batch_rows = 0;
            backend.count_rewritten(std::mem::take(&mut self.neighbours.bytes));
            self.rows_removed += self.gone.len() as u64;
            let mut writer = backend.write();
            self.gone.drain(..).for_each(|key| writer.delete(Bucket::Key, &key));
        }
        Ok(is_last)
    }

    /// Adds a record to the hash; returns whether the record is to be removed.
    fn visit(&mut self, key: &[u8], value: &[u8]) -> Result<bool, Error> {
        let (rev, _) = parse(key)?;
        self.next = Rev { sub: rev.sub + 1, ..rev };
        let goes = self.removed.contains(rev);
        let kept = !self.kept || !goes;
        self.hasher.write(key, value, |_| kept)?;
        Ok(goes)
    }
}

impl Neighbours {
    fn visit(&mut self, goes: bool, bytes: usize) {
        if goes {
            self.bytes += std::mem::take(&mut self.previous);
        } else if self.follows_removed {
            self.bytes += bytes;
        } else {
            self.previous = bytes;
        }
        self.follows_removed = goes;
    }

    fn fill_batch(&self) -> bool {
        self.bytes >= REWRITTEN_BYTES_MAX
    }
}

impl Removed {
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
    fn seal(&mut self) {
        for run in &mut self.runs[self.sorted..] {
            sort_descending(run);
        }
        for (number, run) in self.runs.iter_mut().enumerate() {
            if let Some(first) = run.pop() {
                self.heads.push(Reverse((first, number)));
            }
        }
    }

    /// Whether `rev` is to be removed. Must be called with ascending revisions.
    fn contains(&mut self, rev: Rev) -> bool {
        while let Some(Reverse((head, number))) = self.heads.peek().copied() {
            if head > rev {
                return false;
            }
            self.heads.pop();
            if let Some(next) = self.runs[number].pop() {
                self.heads.push(Reverse((next, number)));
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

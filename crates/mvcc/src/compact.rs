//! Incremental compaction: first the key index, then the backend.
//!
//! Pruning the index yields the revisions to remove. The [digests](crate::digests) of the records
//! are then walked in revision order, which gives the hash that the members compare. So the backend
//! reads only the pages from which it removes records.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};

use backend::{Backend, Bucket};
use bytes::Bytes;

use crate::digests::{Digests, Entry};
use crate::hash::{HASHES_MAX, Hasher};
use crate::index::Cursor;
use crate::shared::GracePeriod;
use crate::{Error, KvHash, Reader, Rev};

/// Key in bucket `meta`: the revision of the last compaction that was requested.
pub const SCHEDULED_COMPACT_KEY: &[u8] = b"scheduledCompactRev";
/// Key in bucket `meta`: the revision of the last compaction that was completed.
pub const FINISHED_COMPACT_KEY: &[u8] = b"finishedCompactRev";

/// The usual size of the backend's pages.
const PAGE_BYTES: usize = 4096;

/// A chunk whose entries are visited counts as this many.
const UNPACKED_CHUNK_WEIGHT: usize = 128;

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
    },
    Backend(Box<Removal>),
}

/// Deletes the records that a [`DigestWalk`] finds, in batches.
#[derive(Debug)]
struct Removal {
    walk: DigestWalk,
    removed_records: u64,
    /// The keys of the current batch, whose pages are verified.
    batch: Vec<Vec<u8>>,
    weight: Weight,
    is_within_batch: bool,
}

/// A walk over the digests up to the compact revision, which computes the hash, and takes out those
/// of the records to remove.
#[derive(Debug)]
struct DigestWalk {
    /// `None` at the end.
    next_rev: Option<Rev>,
    end_rev: Rev,
    removed_revs: RemovedRevisions,
    hasher: Hasher,
    /// The hash of all records, until one is found that stays. If none does, etcd hashes all.
    hasher_of_all: Option<Hasher>,
    neighbours: Neighbours,
    /// The records to remove that are in no batch yet.
    found: VecDeque<(Entry, Weight)>,
}

/// What removals add to a batch. Its commit needs a free page for each one that it changes, so the
/// records that stay on these pages count too.
#[derive(Clone, Copy, Debug, Default)]
struct Weight {
    /// The removed records, and those that stay between them, up to [`PAGE_BYTES`] for each gap.
    records: usize,
    /// The size of the records that stay directly before or after a removed one.
    rewritten_bytes: usize,
}

/// Measures the records that stay between two removed ones.
#[derive(Debug, Default)]
struct Neighbours {
    weight: Weight,
    gap_bytes: usize,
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
    /// the first, because each would walk the digests, and neither has a valid hash.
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
        match &self.phase {
            Phase::Wait(_) => false,
            Phase::Index { .. } => true,
            Phase::Backend(removal) => removal.is_within_batch,
        }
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
                Phase::Index { cursor, removed_revs } => {
                    self.index_steps += 1;
                    prune(reader, &job, cursor, removed_revs);
                    if cursor.is_done() {
                        Some(Phase::backend(&job, std::mem::take(removed_revs)))
                    } else {
                        None
                    }
                }
                Phase::Backend(removal) => {
                    if removal.step(reader, backend, batch_limit.max(1))? {
                        let hash = removal.walk.hash();
                        let record_count = removal.removed_records;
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
        Self::Index { cursor: Cursor::default(), removed_revs: RemovedRevisions::default() }
    }

    fn backend(job: &CompactionJob, mut removed_revs: RemovedRevisions) -> Self {
        removed_revs.finish_collecting();
        let hasher = Hasher::new(job.prev_compact_rev, job.revision);
        let walk = DigestWalk {
            next_rev: Some(Rev::default()),
            end_rev: Rev::first_of(job.revision.saturating_add(1)),
            removed_revs,
            hasher_of_all: Some(hasher.clone()),
            hasher,
            neighbours: Neighbours::default(),
            found: VecDeque::new(),
        };
        Self::Backend(Box::new(Removal {
            walk,
            removed_records: 0,
            batch: Vec::new(),
            weight: Weight::default(),
            is_within_batch: false,
        }))
    }
}

/// Prunes the next keys of the index.
fn prune(
    reader: &Reader,
    job: &CompactionJob,
    cursor: &mut Cursor,
    removed_revs: &mut RemovedRevisions,
) {
    for _ in 0..knobs::COMPACTION_INDEX_CHUNKS_PER_STEP.get() {
        if cursor.is_done() {
            return;
        }
        let mut index = reader.shared.index.write();
        index.compact(cursor, job.revision, knobs::KEYS_PER_LOCK.get(), |rev| {
            removed_revs.push(rev)
        });
        drop(index);
        removed_revs.sort_full_runs();
    }
}

impl Removal {
    /// Adds the next records to the batch, and deletes them once it is full. Returns whether there
    /// are no more records. After an error, the next step tries the same records again.
    fn step(
        &mut self,
        reader: &Reader,
        backend: &mut Backend,
        batch_limit: usize,
    ) -> Result<bool, Error> {
        self.walk.find(reader);
        let mut weight = self.weight;
        let mut keys = Vec::new();
        for (entry, added) in self.walk.found.iter().take(knobs::COMPACTION_STEP_RECORDS_MAX.get())
        {
            keys.push(entry.key());
            weight.records += added.records;
            weight.rewritten_bytes += added.rewritten_bytes;
            if weight.is_full(batch_limit) {
                break;
            }
        }
        // A compaction can wait for the repair of a corrupted page, but a commit cannot.
        reader.backend.load_pages(Bucket::Key, &keys)?;
        self.walk.found.drain(..keys.len());
        self.batch.append(&mut keys);
        self.weight = weight;

        let is_last = self.walk.next_rev.is_none() && self.walk.found.is_empty();
        self.is_within_batch = !is_last && !weight.is_full(batch_limit);
        if !self.is_within_batch {
            backend.count_rewritten(std::mem::take(&mut self.weight).rewritten_bytes);
            self.removed_records += self.batch.len() as u64;
            let mut writer = backend.write();
            self.batch.drain(..).for_each(|key| writer.delete(Bucket::Key, &key));
        }
        Ok(is_last)
    }
}

impl Weight {
    fn is_full(self, batch_limit: usize) -> bool {
        self.records >= batch_limit || self.rewritten_bytes >= knobs::REWRITTEN_BYTES_MAX.get()
    }
}

impl DigestWalk {
    /// Goes on until it has found more records than a step takes, or has done the work of a step.
    fn find(&mut self, reader: &Reader) {
        let mut chunks = 0;
        while let Some(from) = self.next_rev
            && self.found.len() <= knobs::COMPACTION_STEP_RECORDS_MAX.get()
            && chunks < knobs::COMPACTION_STEP_DIGEST_CHUNKS_MAX.get()
        {
            let is_unpacked = self.visit_chunk(&mut reader.shared.digests.lock(), from);
            chunks += if is_unpacked { UNPACKED_CHUNK_WEIGHT } else { 1 };
        }
    }

    /// Visits the first chunk that begins at `from` or later. Returns whether it had to look at
    /// each entry.
    fn visit_chunk(&mut self, digests: &mut Digests, from: Rev) -> bool {
        let chunk = digests.chunk_from(from).filter(|(first, _)| *first < self.end_rev);
        let Some((first, chunk)) = chunk else {
            self.next_rev = None;
            return false;
        };
        let last = chunk.last();
        self.next_rev = Some(Rev { sub: last.sub + 1, ..last });
        if last >= self.end_rev || self.removed_revs.has_any_up_to(last) {
            digests.retain_in_chunk(first, |entry| self.visit(*entry));
            return true;
        }
        let is_unpacked = !chunk.knows_digest();
        self.hasher.append(chunk.digest());
        self.hasher_of_all = None;
        is_unpacked
    }

    /// Adds a record to the hash; returns whether the record stays.
    fn visit(&mut self, entry: Entry) -> bool {
        let is_removed = self.removed_revs.contains(entry.rev());
        self.hasher.write_entry(entry, !is_removed);
        if is_removed {
            self.hasher_of_all.iter_mut().for_each(|hasher| hasher.write_entry(entry, true));
            self.found.push_back((entry, self.neighbours.visit_removed()));
        } else if entry.rev() < self.end_rev {
            self.neighbours.visit_retained(entry.digest.len as usize);
            self.hasher_of_all = None;
        }
        !is_removed
    }

    fn hash(&self) -> KvHash {
        self.hasher_of_all.as_ref().unwrap_or(&self.hasher).finish()
    }
}

impl Neighbours {
    fn visit_retained(&mut self, bytes: usize) {
        self.weight.records += usize::from(self.gap_bytes < PAGE_BYTES);
        self.gap_bytes += bytes;
        if std::mem::take(&mut self.follows_removed) {
            self.weight.rewritten_bytes += bytes;
        } else {
            self.previous_bytes = bytes;
        }
    }

    /// Returns the weight of a removed record and of the gap before it.
    fn visit_removed(&mut self) -> Weight {
        let Self { weight, previous_bytes, .. } =
            std::mem::replace(self, Self { follows_removed: true, ..Self::default() });
        Weight {
            records: weight.records + 1,
            rewritten_bytes: weight.rewritten_bytes + previous_bytes,
        }
    }
}

impl RemovedRevisions {
    fn push(&mut self, rev: Rev) {
        match self.sorted_runs.last_mut() {
            Some(run) if run.len() < run.capacity() => run.push(rev),
            _ => {
                let mut run = Vec::with_capacity(knobs::COMPACTION_REVS_PER_RUN.get());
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

    /// Whether a revision up to `last` is still to be looked up.
    fn has_any_up_to(&self, last: Rev) -> bool {
        self.heads.peek().is_some_and(|Reverse((head, _))| *head <= last)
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

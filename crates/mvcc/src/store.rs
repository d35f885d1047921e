//! The write side of the store, owned by apply.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use backend::Backend;
use bytes::Bytes;

use crate::compact::{
    Compactor, FINISHED_COMPACT_KEY, SCHEDULED_COMPACT_KEY, read_compact_rev, write_compact_rev,
};
use crate::digests::Digests;
use crate::index::Index;
use crate::quota::Maintenance;
use crate::restore::{RecordCheck, Restored};
use crate::shared::Shared;
use crate::{CompactionProgress, Error, Reader, SavedIndex, WriteTxn, restore};

/// The highest revision accepted from disk: no real store reaches it, and it is far from overflow.
pub(crate) const REVISION_MAX: i64 = i64::MAX / 2;

/// The compact revision of a store that was never compacted, as in etcd.
const NEVER_COMPACTED: i64 = -1;

/// The key space. It stores its records in the backend passed to each call, which must always be
/// the same one.
#[derive(Debug)]
pub struct Store {
    pub(crate) reader: Reader,
    compactor: Compactor,
    pub(crate) quota_maintenance: Maintenance,
}

impl Store {
    /// Builds the store from the backend. Also returns the existing keys that have a lease, with
    /// the lease, in ascending order. An interrupted compaction resumes with
    /// [`Store::compaction_step`].
    ///
    /// # Errors
    /// If the backend fails or is corrupted.
    pub fn restore(backend: &mut Backend) -> Result<(Self, Vec<(Bytes, i64)>), Error> {
        Self::restore_with(backend, None)
    }

    /// Like [`Store::restore`]. If `saved` is given, it must be of the backend's last commit, and
    /// no record is read.
    ///
    /// # Errors
    /// If the backend fails or is corrupted.
    pub fn restore_with(
        backend: &mut Backend,
        saved: Option<SavedIndex>,
    ) -> Result<(Self, Vec<(Bytes, i64)>), Error> {
        let backend_reader = backend.reader();
        let Restored { index, digests, revision, leases, leaves } = match saved {
            Some(SavedIndex(restored)) => restored,
            None => restore::restore(&backend_reader)?,
        };
        backend.set_leaves(leaves);
        Ok((Self::load(backend_reader, index, digests, revision)?, leases))
    }

    /// Builds the index of a database that is only read.
    ///
    /// # Errors
    /// If the backend fails or is corrupted.
    pub fn read_only(backend_reader: backend::Reader) -> Result<Reader, Error> {
        let Restored { index, digests, revision, .. } =
            restore::restore_without_digests(&backend_reader)?;
        Ok(Self::load(backend_reader, index, digests, revision)?.reader)
    }

    /// Checks that a store can be restored from a database, without the memory for its index.
    /// `records` has seen all of its records.
    ///
    /// # Errors
    /// If the backend fails or is corrupted.
    pub fn check(backend_reader: backend::Reader, records: RecordCheck) -> Result<(), Error> {
        let revision = records.finish()?;
        Self::load(backend_reader, Index::default(), Digests::default(), revision).map(drop)
    }

    /// `revision` is that of the newest record.
    fn load(
        backend_reader: backend::Reader,
        index: Index,
        digests: Digests,
        revision: i64,
    ) -> Result<Self, Error> {
        let scheduled_rev = read_compact_rev(&backend_reader, SCHEDULED_COMPACT_KEY)?;
        let finished_rev = read_compact_rev(&backend_reader, FINISHED_COMPACT_KEY)?;
        // A compaction may have removed all records up to its revision, including those of the
        // newest one, so the store must not start below it.
        let highest_compact_rev = finished_rev.into_iter().chain(scheduled_rev).max();
        let current_rev = highest_compact_rev.map_or(revision, |rev| rev.max(revision));
        if current_rev > REVISION_MAX {
            return Err(Error::Corrupted { bucket: "key", what: "an implausibly large revision" });
        }
        let compact_rev = finished_rev.unwrap_or(NEVER_COMPACTED);
        let shared = Arc::new(Shared::new(index, digests, current_rev, compact_rev));
        let mut compactor = Compactor::new(scheduled_rev, finished_rev);
        if let Some(scheduled_rev) =
            scheduled_rev.filter(|scheduled_rev| *scheduled_rev > compact_rev)
        {
            shared.set_compact_rev(scheduled_rev);
            compactor.schedule(scheduled_rev, compact_rev);
        }
        let reader = Reader { shared, backend: backend_reader, retired: Arc::default() };
        Ok(Self { reader, compactor, quota_maintenance: Maintenance::default() })
    }

    /// Prepares the store for being replaced by a snapshot; it must not be written any more. A
    /// large index is freed at once, so that the member never holds two of them, and reads then
    /// fail with [`Error::Retired`].
    ///
    /// DIFF(etcd): etcd lets reads wait until the new index is built.
    pub fn retire(&mut self) {
        let index = &self.reader.shared.index;
        if index.read().is_large() {
            self.reader.retired.store(true, Ordering::SeqCst);
            let old_index = std::mem::take(&mut *index.write());
            let old_digests = std::mem::take(&mut *self.reader.shared.digests.lock());
            drop((old_index, old_digests));
            platform::trim_heap();
        }
    }

    /// A handle for reading from any thread.
    #[must_use]
    pub fn reader(&self) -> Reader {
        self.reader.clone()
    }

    /// The revision of the last finished transaction, 1 for an empty store.
    #[must_use]
    pub fn revision(&self) -> i64 {
        self.reader.current_revision()
    }

    /// The compact revision, -1 if the store was never compacted.
    #[must_use]
    pub fn compact_revision(&self) -> i64 {
        self.reader.compact_revision()
    }

    /// Begins a transaction. `want_prev` says whether events carry the previous key-value pair (see
    /// [`crate::watch::WantPrev`]).
    pub fn begin<'a>(&'a mut self, backend: &'a mut Backend, want_prev: bool) -> WriteTxn<'a> {
        WriteTxn::new(&self.reader, backend, want_prev)
    }

    /// Makes `revision` the compact revision: reads below it fail from now on.
    /// [`Store::compaction_step`] removes the records, after those of earlier compactions.
    ///
    /// # Errors
    /// [`Error::Compacted`] if `revision` is not above the compact revision, [`Error::Future`] if
    /// it is above the current one.
    pub fn compact(&mut self, backend: &mut Backend, revision: i64) -> Result<(), Error> {
        let prev_compact_rev = self.compact_revision();
        if revision <= prev_compact_rev {
            return Err(Error::Compacted);
        }
        if revision > self.revision() {
            return Err(Error::Future);
        }
        // This is written before the first deletion, so it is committed with it or earlier.
        write_compact_rev(backend, SCHEDULED_COMPACT_KEY, revision);
        self.reader.shared.set_compact_rev(revision);
        self.compactor.schedule(revision, prev_compact_rev);
        Ok(())
    }

    /// Continues the requested compactions, oldest first. Each call does a fraction of a
    /// millisecond of work, and records are removed in batches of `batch_limit`. Call it between
    /// entries until it returns [`CompactionProgress::Idle`].
    ///
    /// # Errors
    /// If the backend fails or is corrupted.
    pub fn compaction_step(
        &mut self,
        backend: &mut Backend,
        batch_limit: usize,
    ) -> Result<CompactionProgress, Error> {
        self.compactor.step(&self.reader, backend, batch_limit)
    }

    /// Whether a requested compaction is unfinished. The index may then lack revisions that the
    /// backend still has.
    #[must_use]
    pub fn is_compacting(&self) -> bool {
        !self.compactor.is_idle()
    }

    /// Whether the last step of a compaction has ended in the index or in the middle of a batch,
    /// and so has written nothing.
    #[must_use]
    pub fn is_within_compaction_batch(&self) -> bool {
        self.compactor.is_within_batch()
    }

    /// Whether the last step of a compaction has found reads that began before it, and so could do
    /// nothing.
    #[must_use]
    pub fn compaction_awaits_reads(&self) -> bool {
        self.compactor.awaits_reads()
    }

    /// The number of compaction steps that have pruned the index.
    #[must_use]
    pub fn index_steps(&self) -> u64 {
        self.compactor.index_steps
    }
}

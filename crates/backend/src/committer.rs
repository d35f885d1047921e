//! Writes batches to the database file, on the commit thread.

use std::path::Path;
use std::sync::Arc;

use platform::Disk;

use crate::defrag::Defrag;
use crate::overlay::Overlay;
use crate::{Backend, Bucket, Error, LastRequest, Options};

/// Branch pages are about 1 % of a file. Adding checksums needs the file size divided by this as
/// free space, and a little more for the first commits.
const CHECKSUM_SPACE_DIVISOR: u64 = 64;
const CHECKSUM_SPARE_BYTES: u64 = 64 << 10;

/// A frozen batch that is to be committed.
#[derive(Debug)]
pub struct Batch {
    pub(crate) id: u64,
    pub(crate) overlay: Arc<Overlay>,
    pub(crate) last_request: Option<LastRequest>,
    /// See [`Backend::set_leaves`].
    pub(crate) verified_leaves: Option<Box<bolt::Leaves>>,
}

/// The result of a commit or of a defragmentation, for
/// [`Backend::handle_committed`](crate::Backend::handle_committed).
#[derive(Debug)]
pub struct Committed {
    /// The batch that was written; `None` if only the layout of the file has changed.
    pub(crate) batch_id: Option<u64>,
    pub(crate) file: Arc<bolt::ReadTx>,
    reshaped_pages: usize,
}

impl Committed {
    /// How many [`bolt::MalformedPage`] pages the commit has replaced. Only the first commit to a
    /// file can find any.
    #[must_use]
    pub fn reshaped_pages(&self) -> usize {
        self.reshaped_pages
    }
}

/// The progress of a commit, for a caller that times its phases or yields between them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CommitStep {
    /// A few dozen records were deleted from their pages, in memory. This occurs repeatedly for a
    /// compaction's batch.
    RecordsRemoved,
    /// The batch's records are on their pages, in memory.
    RecordsSet,
    /// Pages that have become too small are merged. Next, pages are split and written.
    PagesMerged,
}

/// The result of [`Committer::defrag_step`].
#[derive(Debug)]
pub enum DefragProgress {
    /// More steps are needed. So far, keys and values of this many bytes are copied.
    Copied(u64),
    /// The new file has replaced the old one.
    Finished(Committed),
}

/// Writes batches into the database file.
#[derive(Debug)]
pub struct Committer<D: Disk> {
    disk: D,
    db: bolt::Db<D>,
    /// Whether a commit has made sure that the file has all buckets.
    has_buckets: bool,
    /// The defragmentation in progress, or the error that has ended it since its last step.
    defrag: Option<Result<Defrag<D>, Error>>,
    defrags_started: u64,
}

impl Batch {
    /// How many records the batch sets or removes.
    #[must_use]
    pub fn len(&self) -> usize {
        self.overlay.len()
    }

    /// Whether the batch has no records. Its commit may still create missing buckets.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.overlay.is_empty()
    }

    /// Whether the batch sets the record of `key`.
    #[must_use]
    pub fn sets(&self, bucket: Bucket, key: &[u8]) -> bool {
        matches!(self.overlay.bucket(bucket).get(key), Some(Some(_)))
    }

    /// Whether the batch removes any record of the bucket.
    #[must_use]
    pub fn removes_from(&self, bucket: Bucket) -> bool {
        self.overlay.bucket(bucket).iter_from(b"").any(|(_, value)| value.is_none())
    }
}

impl<D: Disk> Committer<D> {
    pub(crate) fn new(disk: D, db: bolt::Db<D>) -> Self {
        Self { disk, db, has_buckets: false, defrag: None, defrags_started: 0 }
    }

    /// Writes a batch and makes it durable. After an error the process must stop.
    pub fn commit(&mut self, batch: Batch) -> Result<Committed, Error> {
        self.commit_in_steps(batch, |_| ())
    }

    /// As [`Committer::commit`], and calls `on_step` at each [`CommitStep`].
    ///
    /// Creates the buckets of [`Bucket::ALL`] that are missing, so that etcd finds all of them when
    /// it opens the file.
    pub fn commit_in_steps(
        &mut self,
        batch: Batch,
        mut on_step: impl FnMut(CommitStep),
    ) -> Result<Committed, Error> {
        if let Some(leaves) = &batch.verified_leaves {
            self.db.find_free_pages(leaves)?;
        }
        self.db.set_note(batch.last_request.map(LastRequest::to_note));
        let mut tx = self.db.begin_write()?;
        let reshaped_pages = tx.malformed_pages().len();
        for bucket in Bucket::ALL {
            if self.has_buckets && batch.overlay.bucket(bucket).iter_from(b"").next().is_none() {
                continue;
            }
            batch.overlay.write(
                bucket,
                tx.create_bucket_if_missing(bucket.name())?,
                |_| true,
                || on_step(CommitStep::RecordsRemoved),
            )?;
        }
        on_step(CommitStep::RecordsSet);
        tx.rebalance()?;
        on_step(CommitStep::PagesMerged);
        tx.commit()?;
        self.has_buckets = true;
        if let Some(Ok(defrag)) = &mut self.defrag
            && let Err(err) = defrag.replay_commit(&batch.overlay)
        {
            self.defrag = Some(Err(err));
        }
        Ok(Committed { reshaped_pages, ..self.committed(Some(batch.id)) })
    }

    /// Adds page checksums if the file has none; see [`bolt::Db::add_checksums`]. No batch may be
    /// in progress. If the disk has no space for that, the file stays as it is: a member that still
    /// starts can be defragmented.
    pub fn add_checksums(
        &mut self,
        backend: &mut Backend,
        progress: impl FnMut(u64),
    ) -> Result<(), Error> {
        let file = self.view();
        let dir = file.path().parent().unwrap_or(Path::new("."));
        let needed_bytes = file.size() / CHECKSUM_SPACE_DIVISOR + CHECKSUM_SPARE_BYTES;
        let lacks_space = || self.disk.free_bytes(dir).is_some_and(|free| free < needed_bytes);
        if !file.has_checksums() && !lacks_space() {
            self.db.add_checksums(progress)?;
            backend.handle_committed(self.committed(None));
        }
        Ok(())
    }

    /// Makes the last commit the only state of the file; see [`bolt::Db::repeat_commit`]. No batch
    /// may be in progress.
    pub fn repeat_commit(&mut self) -> Result<(), Error> {
        Ok(self.db.repeat_commit()?)
    }

    /// See [`bolt::Db::free_pages`].
    #[must_use]
    pub fn free_pages(&self) -> Option<bolt::FreePages> {
        self.db.free_pages()
    }

    /// See [`bolt::Db::set_free_pages`].
    pub fn set_free_pages(&mut self, free_pages: &bolt::FreePages) {
        self.db.set_free_pages(free_pages);
    }

    /// The file as of the last commit.
    #[must_use]
    pub fn view(&self) -> bolt::ReadTx {
        self.db.begin_read()
    }

    /// Rewrites the file without its free pages, to a new file `db.tmp.*` in the same directory,
    /// which then replaces the old one. Reads continue on the old file until
    /// [`Backend::handle_committed`](crate::Backend::handle_committed) gets the result. A batch
    /// that is frozen in the meantime is written to the new file.
    ///
    /// If this fails before the new file has replaced the old one, the new file is removed and the
    /// old one stays in use. If it fails later, every following [`Committer::commit`] fails, too.
    pub fn defrag(&mut self) -> Result<Committed, Error> {
        loop {
            if let DefragProgress::Finished(committed) =
                self.defrag_step(knobs::DEFRAG_STEP_BYTES_MAX.get())?
            {
                return Ok(committed);
            }
        }
    }

    /// Does one step of [`Committer::defrag`], or begins it. Batches may be committed between the
    /// steps. A step copies about `bytes` bytes, and at least twice what was committed since the
    /// last one, so it finishes under any load. After an error or [`Committer::install`], the next
    /// step begins anew.
    pub fn defrag_step(&mut self, bytes: usize) -> Result<DefragProgress, Error> {
        let mut defrag = self.defrag.take().unwrap_or_else(|| {
            self.defrags_started += 1;
            Defrag::start(&self.disk, &self.db, self.defrags_started)
        })?;
        if defrag.step(&self.db.begin_read(), bytes)? {
            defrag.replace(&mut self.db)?;
            return Ok(DefragProgress::Finished(self.committed(None)));
        }
        let copied_bytes = defrag.copied_bytes();
        self.defrag = Some(Ok(defrag));
        Ok(DefragProgress::Copied(copied_bytes))
    }

    /// Replaces this database by the one at `from`, which a leader sent with a snapshot, and
    /// returns the new backend. This committer continues with the new file. Readers of the old
    /// backend still see the old file. The old backend must not be written to any more, and a batch
    /// of it that was not committed is lost.
    ///
    /// # Errors
    /// If the disk fails, or `from` is not a database: the process must stop. A restart finds one
    /// of the two databases under the old name.
    pub fn install(&mut self, from: &Path, options: Options) -> Result<Backend, Error> {
        let path = self.db.path().to_owned();
        let (backend, mut new_committer) = Backend::open(self.disk.clone(), from, options)?;
        new_committer.db.rename(&path)?;
        self.db.invalidate_replaced();
        *self = new_committer;
        Ok(backend)
    }

    /// Fails if another process has replaced the file. etcd and its etcdutl release the lock before
    /// they rename the result of a defragmentation, so call this after removing `db.tmp*`: the
    /// rename has then either happened, or it will fail.
    pub fn check_in_place(&self) -> Result<(), Error> {
        Ok(self.db.check_in_place()?)
    }

    fn committed(&self, batch_id: Option<u64>) -> Committed {
        Committed { batch_id, file: Arc::new(self.db.begin_read()), reshaped_pages: 0 }
    }
}

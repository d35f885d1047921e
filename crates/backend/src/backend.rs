//! The write side of the backend, owned by the apply thread.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::RwLockWriteGuard;
use platform::{Disk, Open};

use crate::overlay::Overlay;
use crate::reader::Layers;
use crate::{Batch, Bucket, Committed, Committer, Contents, Error, LastRequest, Reader};

/// The options of a backend. [`Options::default`] has etcd's values.
#[derive(Clone, Debug)]
pub struct Options {
    /// How long records may wait in memory before they are committed.
    pub batch_interval: Duration,
    /// How many puts and deletes make a batch full.
    pub batch_limit: usize,
    /// Whether the file is never fsynced (etcd's `--unsafe-no-fsync`).
    pub no_sync: bool,
    /// The minimum size of the database file's memory map.
    pub map_bytes: u64,
    /// How many bytes the file grows beyond the pages in use, when it must grow.
    pub alloc_bytes: u64,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            batch_interval: Duration::from_millis(100),
            batch_limit: 10_000,
            no_sync: false,
            map_bytes: 10 << 30,
            alloc_bytes: 16 << 20,
        }
    }
}

/// The key in bucket `meta` for the index of the last applied Raft entry, which is stored as 8
/// bytes big-endian.
pub const CONSISTENT_INDEX_KEY: &[u8] = b"consistent_index";
/// The key in bucket `meta` for the term of that entry, which is stored in the same way.
pub const TERM_KEY: &[u8] = b"term";
/// The key in bucket `auth` whose value is 1 while authentication is on.
pub const AUTH_ENABLED_KEY: &[u8] = b"authEnabled";
/// The key in bucket `auth` for the auth revision.
pub const AUTH_REVISION_KEY: &[u8] = b"authRevision";

/// The last Raft entry applied to the backend. Both fields are 0 until an entry is applied.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ConsistentIndex {
    /// The entry's index.
    pub index: u64,
    /// The entry's term.
    pub term: u64,
}

impl ConsistentIndex {
    /// Reads it from a database file.
    pub fn of_file(file: &bolt::ReadTx) -> Result<Self, bolt::Error> {
        let read_u64 = |key| -> Result<u64, bolt::Error> {
            let value = file.get(Bucket::Meta.name(), key)?;
            Ok(value.and_then(<[u8]>::first_chunk).copied().map_or(0, u64::from_be_bytes))
        };
        Ok(Self { index: read_u64(CONSISTENT_INDEX_KEY)?, term: read_u64(TERM_KEY)? })
    }
}

/// Buffers writes in the open batch until it is frozen.
#[derive(Debug)]
pub struct Backend {
    reader: Reader,
    options: Options,
    /// Writes in the open batch.
    pending: usize,
    /// The bytes of their values, and of those in the frozen batch.
    pending_bytes: usize,
    frozen_bytes: usize,
    /// See [`Backend::set_unfinished_bytes`].
    unfinished_bytes: usize,
    /// Whether the open batch removes revisions, as a compaction does.
    removes_revisions: bool,
    /// The same for the frozen batch.
    frozen_removes_revisions: bool,
    /// Whether the open batch removes a member, which etcd commits at once.
    removes_member: bool,
    /// The bytes of the records that the commit must write again, because they share pages with
    /// removed ones.
    rewritten_bytes: usize,
    /// When [`Backend::wants_commit`] first found writes in the open batch.
    pending_since: Option<Duration>,
    /// The number of the frozen batch, until it is committed.
    in_flight_batch: Option<u64>,
    last_batch_id: u64,
    consistent_index: ConsistentIndex,
    /// The consistent index that was last written to a batch, or that of the file.
    written_consistent_index: ConsistentIndex,
    last_request: Option<LastRequest>,
    /// See [`Backend::set_leaves`].
    verified_leaves: Option<Box<bolt::Leaves>>,
}

/// Makes several writes under one lock: a single call of a reader sees all of them or none.
/// Hold it only briefly: readers have to wait for it, and using a [`Reader`] on the same
/// thread is a deadlock.
#[derive(Debug)]
pub struct Writer<'a> {
    layers: RwLockWriteGuard<'a, Layers>,
    pending: &'a mut usize,
    pending_bytes: &'a mut usize,
    removes_revisions: &'a mut bool,
    removes_member: &'a mut bool,
}

impl Backend {
    /// Opens or creates the database at `path`, and fsyncs what an earlier process has left
    /// unsynced. The first batch creates the buckets that are missing.
    pub fn open<D: Disk>(
        disk: D,
        path: &Path,
        options: Options,
    ) -> Result<(Self, Committer<D>), Error> {
        let file = bolt::open_locked(&disk, path, Open::Create(bolt::FILE_MODE))?;
        Self::in_locked_file(disk, Arc::new(file), path, options)
    }

    /// Like [`Backend::open`]; see [`bolt::Db::in_locked_file`].
    pub fn in_locked_file<D: Disk>(
        disk: D,
        file: Arc<D::File>,
        path: &Path,
        options: Options,
    ) -> Result<(Self, Committer<D>), Error> {
        let bolt_options = bolt::Options {
            no_sync: options.no_sync,
            map_bytes: options.map_bytes,
            alloc_bytes: options.alloc_bytes,
            ..bolt::Options::default()
        };
        let db = bolt::Db::in_locked_file(disk.clone(), file, path, bolt_options)?;
        db.sync_inherited()?;
        Ok((Self::of_file(db.begin_read(), options)?, Committer::new(disk, db)))
    }

    /// A backend without a [`Committer`], whose writes stay in memory.
    pub fn of_file(file: bolt::ReadTx, options: Options) -> Result<Self, Error> {
        let consistent_index = ConsistentIndex::of_file(&file)?;
        let mut missing_buckets = 0;
        for bucket in Bucket::ALL {
            missing_buckets += usize::from(file.bucket(bucket.name())?.is_none());
        }
        Ok(Self {
            reader: Reader::of_file(file),
            options,
            pending: missing_buckets,
            pending_bytes: 0,
            frozen_bytes: 0,
            unfinished_bytes: 0,
            removes_revisions: false,
            frozen_removes_revisions: false,
            removes_member: false,
            rewritten_bytes: 0,
            pending_since: None,
            in_flight_batch: None,
            last_batch_id: 0,
            consistent_index,
            written_consistent_index: consistent_index,
            last_request: None,
            verified_leaves: None,
        })
    }

    /// Sends the result of [`Reader::scan_at_start`] along with the next batch. The first commit
    /// must find the free pages, and then need not read these leaves. That batch is due even
    /// without a record, because its commit also rewrites the pages on which etcd would panic, and
    /// a snapshot waits for it.
    pub fn set_leaves(&mut self, leaves: Option<Box<bolt::Leaves>>) {
        self.pending = self.pending.max(1);
        self.verified_leaves = leaves;
    }

    /// Sets a record.
    pub fn put(&mut self, bucket: Bucket, key: &[u8], value: Bytes) {
        self.write().put(bucket, key, value);
    }

    /// Removes a record. A record that does not exist is not an error.
    pub fn delete(&mut self, bucket: Bucket, key: &[u8]) {
        self.write().delete(bucket, key);
    }

    /// Takes the lock once for many writes.
    pub fn write(&mut self) -> Writer<'_> {
        Writer {
            layers: self.reader.layers_mut(),
            pending: &mut self.pending,
            pending_bytes: &mut self.pending_bytes,
            removes_revisions: &mut self.removes_revisions,
            removes_member: &mut self.removes_member,
        }
    }

    /// Returns the value of a record, from the open batch, the frozen one, or the file.
    pub fn get(&self, bucket: Bucket, key: &[u8]) -> Result<Option<Bytes>, Error> {
        self.reader.get(bucket, key)
    }

    /// Records the index and term of the last applied entry. They are written into bucket
    /// `meta` when the batch is frozen, so that a batch always contains the index of the
    /// entries that it covers.
    pub fn set_consistent_index(&mut self, index: u64, term: u64) {
        self.consistent_index = ConsistentIndex { index, term };
    }

    /// Records the last applied request, which every later commit stores.
    #[inline]
    pub fn set_last_request(&mut self, request: LastRequest) {
        self.last_request = Some(request);
    }

    /// The last applied entry: the one that was set last, or that of the file after opening.
    #[must_use]
    pub fn consistent_index(&self) -> ConsistentIndex {
        self.consistent_index
    }

    /// The options with which the backend was opened.
    #[must_use]
    pub fn options(&self) -> &Options {
        &self.options
    }

    /// A view for reading from any thread.
    #[must_use]
    pub fn reader(&self) -> Reader {
        self.reader.clone()
    }

    /// How many writes wait in the open batch.
    #[must_use]
    pub fn pending(&self) -> usize {
        self.pending
    }

    /// The size of the buffered values that are not yet committed.
    #[must_use]
    pub fn unwritten_bytes(&self) -> usize {
        self.pending_bytes.saturating_sub(self.unfinished_bytes) + self.frozen_bytes
    }

    /// Excludes this many bytes of the open batch from [`Backend::unwritten_bytes`]. They belong to
    /// an incomplete change, so backpressure on other writes would not get them committed sooner.
    pub fn set_unfinished_bytes(&mut self, bytes: usize) {
        self.unfinished_bytes = bytes;
    }

    /// Whether the open batch is full, already removes revisions, and waits for a commit. A
    /// compaction must then pause, or its deletions would pile up in memory.
    #[must_use]
    pub fn is_behind_compaction(&self) -> bool {
        self.has_queued_removals()
            && (self.pending >= self.options.batch_limit
                || self.rewritten_bytes >= knobs::REWRITTEN_BYTES_MAX.get())
    }

    /// Whether the open batch removes revisions, and waits for the commit of the frozen one.
    #[must_use]
    pub fn has_queued_removals(&self) -> bool {
        self.in_flight_batch.is_some() && self.removes_revisions
    }

    /// Whether revisions are removed whose pages the file has not freed yet.
    #[must_use]
    pub fn has_unwritten_removals(&self) -> bool {
        self.removes_revisions || self.frozen_removes_revisions
    }

    /// Counts the surviving neighbours of deleted records. They fill the open batch, see
    /// [`knobs::REWRITTEN_BYTES_MAX`].
    pub fn count_rewritten(&mut self, bytes: usize) {
        self.rewritten_bytes += bytes;
    }

    /// Whether it is time to [`Backend::freeze`]: the open batch is full, or the batch interval
    /// has passed since the first call that found writes in it, and no frozen batch is waiting
    /// for its commit.
    ///
    /// A batch that removes revisions is due at once, so that each step of a compaction is
    /// committed separately, as in etcd: the next commit can then reuse the pages that this one
    /// frees, while a single commit would need more space in the file.
    pub fn wants_commit(&mut self, now: Duration) -> bool {
        if self.pending == 0 || self.in_flight_batch.is_some() {
            return false;
        }
        let since = *self.pending_since.get_or_insert(now);
        self.removes_revisions
            || self.removes_member
            || self.pending >= self.options.batch_limit
            // DIFF(etcd): etcd only counts the records.
            || self.pending_bytes >= knobs::BACKEND_BATCH_BYTES_MAX.get()
            || now.saturating_sub(since) >= self.options.batch_interval
    }

    /// When [`Backend::wants_commit`] must be called at the latest, unless a record is written or a
    /// batch is committed before.
    #[must_use]
    pub fn next_commit(&self) -> Option<Duration> {
        if self.pending == 0 || self.in_flight_batch.is_some() {
            return None;
        }
        let deadline = |since: Duration| since.saturating_add(self.options.batch_interval);
        Some(self.pending_since.map_or(Duration::ZERO, deadline))
    }

    /// Closes the open batch and returns it for [`Committer::commit`]; its records stay visible.
    /// `None` if there is nothing to write, or if another frozen batch is waiting for its commit.
    pub fn freeze(&mut self) -> Option<Batch> {
        if self.in_flight_batch.is_some() {
            return None;
        }
        self.write_consistent_index();
        if self.pending == 0 {
            return None;
        }
        let mut layers = self.reader.layers_mut();
        assert!(layers.frozen.is_none(), "one frozen batch at a time");
        let successor = layers.open.successor();
        let overlay = Arc::new(std::mem::replace(&mut layers.open, successor));
        layers.frozen = Some(Arc::clone(&overlay));
        drop(layers);
        self.pending = 0;
        self.pending_since = None;
        self.frozen_removes_revisions = std::mem::take(&mut self.removes_revisions);
        self.removes_member = false;
        self.rewritten_bytes = 0;
        self.frozen_bytes = std::mem::take(&mut self.pending_bytes);
        self.last_batch_id += 1;
        self.in_flight_batch = Some(self.last_batch_id);
        Some(Batch {
            id: self.last_batch_id,
            overlay,
            last_request: self.last_request,
            verified_leaves: self.verified_leaves.take(),
        })
    }

    /// Everything that was written, without a commit.
    pub fn contents(&mut self) -> Contents {
        self.write_consistent_index();
        let layers = self.reader.layers_mut();
        let mut buffered = Overlay::default();
        for batch in layers.frozen.as_deref().into_iter().chain([&layers.open]) {
            buffered.extend(batch);
        }
        Contents { file: Arc::new((*layers.file).clone()), buffered: Arc::new(buffered) }
    }

    fn write_consistent_index(&mut self) {
        if self.consistent_index != self.written_consistent_index {
            let ConsistentIndex { index, term } = self.consistent_index;
            let encode = |number: u64| Bytes::copy_from_slice(&number.to_be_bytes());
            let mut writer = self.write();
            writer.put(Bucket::Meta, CONSISTENT_INDEX_KEY, encode(index));
            writer.put(Bucket::Meta, TERM_KEY, encode(term));
            drop(writer);
            self.written_consistent_index = self.consistent_index;
        }
    }

    /// Handles the result of a commit or of a defragmentation. From then on, readers see the new
    /// state of the file; after a commit, the frozen batch is dropped at the same moment.
    pub fn handle_committed(&mut self, committed: Committed) {
        let mut layers = self.reader.layers_mut();
        let old_file = std::mem::replace(&mut layers.file, committed.file);
        let old_overlay = match committed.batch_id {
            Some(id) => {
                assert_eq!(
                    self.in_flight_batch,
                    Some(id),
                    "batches are committed as they were frozen"
                );
                self.in_flight_batch = None;
                self.frozen_bytes = 0;
                self.frozen_removes_revisions = false;
                layers.frozen.take()
            }
            None => None,
        };
        drop(layers);
        // Freeing ten thousand records takes a while, so it is done without the lock.
        drop((old_file, old_overlay));
    }

    /// The size of the database as etcd reports it: high-water mark times page size, in bytes, as
    /// of the last commit. Not the length of the file.
    #[must_use]
    pub fn size(&self) -> u64 {
        self.reader.file().size()
    }

    /// [`Backend::size`] without the free pages. Which pages are free is known from the first
    /// commit on.
    #[must_use]
    pub fn size_in_use(&self) -> u64 {
        self.reader.file().size_in_use()
    }

    /// The size of the pages that the last commit needs, which a member reports as in use.
    /// [`Backend::size_in_use`] also has those that commits have replaced but cannot reuse yet.
    // DIFF(etcd): etcd reports these as in use until further commits, which an idle member does not
    // make.
    #[must_use]
    pub fn live_size(&self) -> u64 {
        self.reader.file().live_size()
    }

    /// How many transactions read the file at this moment: the backend's own, and one for each
    /// [`Reader::snapshot`] that is still in use.
    #[must_use]
    pub fn open_read_txs(&self) -> usize {
        self.reader.file().open_count()
    }
}

impl Writer<'_> {
    /// Sets a record.
    pub fn put(&mut self, bucket: Bucket, key: &[u8], value: Bytes) {
        *self.pending += 1;
        *self.pending_bytes += value.len();
        self.layers.open.bucket_mut(bucket).set(key, Some(value));
    }

    /// Sets one of many records with ascending keys. This stays fast even if the batch has a few
    /// records with higher keys.
    pub fn put_ascending(&mut self, bucket: Bucket, key: &[u8], value: Bytes) {
        *self.pending += 1;
        *self.pending_bytes += value.len();
        self.layers.open.bucket_mut(bucket).set_ascending(key, value);
    }

    /// Reserves capacity for this many records, and for those that may follow until the batch is
    /// frozen.
    pub fn reserve(&mut self, bucket: Bucket, additional: usize) {
        self.layers.open.bucket_mut(bucket).reserve(additional + additional / 8);
    }

    /// Removes a record. A record that does not exist is not an error.
    pub fn delete(&mut self, bucket: Bucket, key: &[u8]) {
        *self.pending += 1;
        *self.removes_revisions |= bucket == Bucket::Key;
        *self.removes_member |= bucket == Bucket::Members;
        self.layers.open.bucket_mut(bucket).set(key, None);
    }
}

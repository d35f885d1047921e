//! Reads that combine the open batch, the frozen batch and the file.

use std::ops::{ControlFlow, Deref};
use std::sync::Arc;

use bytes::Bytes;
use known_bugs::known_bug;
use parking_lot::{RwLock, RwLockWriteGuard};

use crate::overlay::{Overlay, is_below};
use crate::{Bucket, Error};

/// The layers that a read combines, newest first.
#[derive(Debug)]
pub(crate) struct Layers {
    pub(crate) open: Overlay,
    pub(crate) frozen: Option<Arc<Overlay>>,
    pub(crate) file: Arc<bolt::ReadTx>,
}

/// A view of the backend that may be cloned and used from any thread, at the same time as writes.
///
/// One lock protects all layers, the only exception to "no locks below `server`": a read must see
/// each record exactly once while the record moves from the open batch to the frozen one and into
/// the file, so the three layers must change together. The lock is held to look up or clone records
/// in memory, but never while the file is read or a caller's code runs.
#[derive(Clone, Debug)]
pub struct Reader {
    layers: Arc<RwLock<Layers>>,
}

impl Reader {
    /// Reads the records of a file. A tool that only reads needs no [`Backend`](crate::Backend).
    #[must_use]
    pub fn of_file(file: bolt::ReadTx) -> Self {
        let layers = Layers { open: Overlay::default(), frozen: None, file: Arc::new(file) };
        Self { layers: Arc::new(RwLock::new(layers)) }
    }

    pub(crate) fn layers_mut(&self) -> RwLockWriteGuard<'_, Layers> {
        self.layers.write()
    }

    /// The value of one record.
    pub fn get(&self, bucket: Bucket, key: &[u8]) -> Result<Option<Bytes>, Error> {
        let layers = self.layers.read();
        if let Some(record) = layers.open.bucket(bucket).get(key) {
            return Ok(record.cloned());
        }
        let immutable = layers.immutable();
        drop(layers);
        Ok(immutable.get(bucket, key)?.map(|record| record.to_owned()))
    }

    /// Looks up many records in the same state, and calls `visit` for each of them, in the order of
    /// `keys`, with its position and its value, which is `None` if there is no such record.
    ///
    /// No lock is held while `visit` runs. Values are not copied. `visit` can end the iteration
    /// with `Break`.
    pub fn get_many<K: AsRef<[u8]>>(
        &self,
        keys: &[(Bucket, K)],
        mut visit: impl FnMut(usize, Option<Record<'_>>) -> ControlFlow<()>,
    ) -> Result<(), Error> {
        let layers = self.layers.read();
        let in_open_batch: Vec<Option<Option<Bytes>>> = if layers.open.is_empty() {
            Vec::new()
        } else {
            let record = |(bucket, key): &(Bucket, K)| {
                let record = layers.open.bucket(*bucket).get(key.as_ref());
                record.map(|value| value.cloned())
            };
            keys.iter().map(record).collect()
        };
        let immutable = layers.immutable();
        drop(layers);
        let in_file = immutable.get_many_from_file(keys)?;
        for (index, (bucket, key)) in keys.iter().enumerate() {
            let flow = match (in_open_batch.get(index), in_file.get(index)) {
                (Some(Some(record)), _) => visit(index, record.as_ref().map(Record::Memory)),
                (_, Some(value)) => {
                    let record = match immutable.get_frozen(*bucket, key.as_ref()) {
                        Some(frozen_record) => frozen_record,
                        None => value.map(|value| Record::File(value, &immutable.file)),
                    };
                    visit(index, record)
                }
                (_, None) => visit(index, immutable.get(*bucket, key.as_ref())?),
            };
            if flow.is_break() {
                break;
            }
        }
        Ok(())
    }

    /// Reads the pages of the file on which `keys` belong; see [`bolt::Bucket::load_pages`].
    pub fn load_pages<K: AsRef<[u8]>>(&self, bucket: Bucket, keys: &[K]) -> Result<(), Error> {
        if let Some(bucket) = self.file().bucket(bucket.name())? {
            bucket.load_pages(keys.iter().map(AsRef::as_ref))?;
        }
        Ok(())
    }

    /// Calls `visit` with the records of `bucket` whose key is at least `from` and below `to` (an
    /// empty `to` means that there is no upper bound), in ascending order and all from the same
    /// state. It gets at most `limit` of them; 0 means all.
    ///
    /// No lock is held while `visit` runs. `visit` can end the scan with `Break`.
    pub fn scan(
        &self,
        bucket: Bucket,
        from: &[u8],
        to: &[u8],
        limit: usize,
        visit: impl FnMut(&[u8], &[u8]) -> ControlFlow<()>,
    ) -> Result<(), Error> {
        self.scan_with(bucket, from, to, limit, ScanKind::Cached, visit).map(drop)
    }

    /// Like [`Reader::scan`] without a limit, and without filling the page cache; see
    /// [`bolt::Cursor::in_bulk`].
    pub fn scan_in_bulk(
        &self,
        bucket: Bucket,
        from: &[u8],
        to: &[u8],
        visit: impl FnMut(&[u8], &[u8]) -> ControlFlow<()>,
    ) -> Result<(), Error> {
        self.scan_with(bucket, from, to, 0, ScanKind::Bulk, visit).map(drop)
    }

    /// Like [`Reader::scan`] to the end of a bucket, with readahead. Returns the leaves that it has
    /// read, for [`Backend::set_leaves`](crate::Backend::set_leaves).
    pub fn scan_at_start(
        &self,
        bucket: Bucket,
        from: &[u8],
        mut visit: impl FnMut(&[u8], &[u8]) -> ControlFlow<()>,
    ) -> Result<Option<Box<bolt::Leaves>>, Error> {
        let file = self.snapshot();
        let mut readahead = file.readahead(bucket.name());
        self.scan_with(bucket, from, b"", 0, ScanKind::Startup, |key, value| {
            readahead.next_element();
            visit(key, value)
        })
    }

    fn scan_with(
        &self,
        bucket: Bucket,
        from: &[u8],
        to: &[u8],
        limit: usize,
        kind: ScanKind,
        mut visit: impl FnMut(&[u8], &[u8]) -> ControlFlow<()>,
    ) -> Result<Option<Box<bolt::Leaves>>, Error> {
        let limit = if limit == 0 { usize::MAX } else { limit };
        let layers = self.layers.read();
        let open_records = layers.open.bucket(bucket).clone_range(from, to, limit);
        let immutable = layers.immutable();
        drop(layers);

        let mut open_records =
            open_records.iter().map(|(key, value)| (key.as_slice(), value.as_deref())).peekable();
        let frozen = immutable.frozen.as_ref().map(|frozen| frozen.bucket(bucket).iter_from(from));
        let mut frozen = frozen
            .into_iter()
            .flatten()
            .map(|(key, value)| (key.as_slice(), value.as_deref()))
            .take_while(|(key, _)| is_below(key, to))
            .peekable();
        let cursor = immutable.file.cursor(bucket.name())?;
        let cursor = match kind {
            ScanKind::Cached => cursor,
            ScanKind::Bulk => cursor.map(bolt::Cursor::in_bulk),
            ScanKind::Startup => cursor.map(bolt::Cursor::with_leaves),
        };
        let mut file = FileCursor::seek(cursor, from, to)?;
        let mut remaining = limit;
        loop {
            // The next key is the least one of the three layers; if several layers have it, the
            // newest record counts.
            let heads = [open_records.peek().copied(), frozen.peek().copied(), file.head()];
            let Some(key) = heads.iter().flatten().map(|(key, _)| *key).min() else { break };
            let versions = || heads.iter().flatten().filter(|(head, _)| *head == key);
            let mut newest = versions().next();
            if known_bug!("scan-reads-stale-value") {
                newest = versions().next_back();
            }
            if known_bug!("delete-invisible-until-commit") {
                newest = versions().find(|(_, value)| value.is_some());
            }
            let value = newest.and_then(|(_, value)| *value);
            open_records.next_if(|(head, _)| *head == key);
            frozen.next_if(|(head, _)| *head == key);
            if let Some(value) = value {
                remaining -= 1;
                if visit(key, value).is_break() || remaining == 0 {
                    break;
                }
            }
            // This may read and verify the next page, so it waits until a further record is wanted.
            file.next_if(key)?;
        }
        Ok(file.cursor.and_then(bolt::Cursor::into_leaves))
    }

    /// Returns a separate read transaction on the file as of the last commit, without the records
    /// that are still in memory.
    #[must_use]
    pub fn snapshot(&self) -> Arc<bolt::ReadTx> {
        Arc::new(bolt::ReadTx::clone(&self.file()))
    }

    /// Whether any read has hit a corrupted page in the current database file.
    #[must_use]
    pub fn has_met_corruption(&self) -> bool {
        self.file().has_met_corruption()
    }

    /// The transaction that all reads share.
    pub(crate) fn file(&self) -> Arc<bolt::ReadTx> {
        Arc::clone(&self.layers.read().file)
    }
}

/// How a scan reads the file.
#[derive(Clone, Copy, Debug)]
enum ScanKind {
    Cached,
    Bulk,
    Startup,
}

/// The frozen batch and the file at one moment. They never change, so reading them needs no lock.
#[derive(Debug)]
struct ImmutableLayers {
    frozen: Option<Arc<Overlay>>,
    file: Arc<bolt::ReadTx>,
}

/// The value of a record, in the place where it is stored.
#[derive(Clone, Copy, Debug)]
pub enum Record<'a> {
    /// On the heap.
    Memory(&'a Bytes),
    /// In the file's memory map, as this transaction sees it.
    File(&'a [u8], &'a bolt::ReadTx),
    /// In memory of the caller, which has built the value; it is not stored.
    Made(&'a [u8]),
}

/// The file's records in a range, of which the next one has already been read.
#[derive(Debug)]
struct FileCursor<'a> {
    cursor: Option<bolt::Cursor<'a>>,
    head: Option<bolt::Item<'a>>,
    to: &'a [u8],
}

impl Layers {
    fn immutable(&self) -> ImmutableLayers {
        ImmutableLayers { frozen: self.frozen.clone(), file: Arc::clone(&self.file) }
    }
}

impl ImmutableLayers {
    fn get(&self, bucket: Bucket, key: &[u8]) -> Result<Option<Record<'_>>, Error> {
        if let Some(record) = self.get_frozen(bucket, key) {
            return Ok(record);
        }
        Ok(self.file.get(bucket.name(), key)?.map(|value| Record::File(value, &self.file)))
    }

    /// What the frozen batch says about a record: nothing, that it is deleted, or its value.
    fn get_frozen(&self, bucket: Bucket, key: &[u8]) -> Option<Option<Record<'_>>> {
        Some(self.frozen.as_ref()?.bucket(bucket).get(key)?.map(Record::Memory))
    }

    /// The values that the file has for `keys`. The list is empty unless there are many keys, and
    /// all of one bucket.
    fn get_many_from_file<K: AsRef<[u8]>>(
        &self,
        keys: &[(Bucket, K)],
    ) -> Result<Vec<Option<&[u8]>>, Error> {
        if keys.len() >= knobs::BATCHED_LOOKUP_KEYS_MIN.get()
            && keys.iter().all(|(bucket, _)| *bucket == keys[0].0)
            && let Some(bucket) = self.file.bucket(keys[0].0.name())?
        {
            return Ok(bucket.get_many(keys.iter().map(|(_, key)| key.as_ref()))?);
        }
        Ok(Vec::new())
    }
}

impl Record<'_> {
    /// Returns the value as owned bytes, copying it if necessary.
    #[must_use]
    pub fn to_owned(&self) -> Bytes {
        match self {
            Self::Memory(record) => Bytes::clone(record),
            Self::File(record, _) | Self::Made(record) => Bytes::copy_from_slice(record),
        }
    }

    /// Returns the value without a copy, if it is stored. A value that lies in the file must be
    /// dropped soon, see [`bolt::ReadTx::lend`].
    #[must_use]
    pub fn lend(&self) -> Bytes {
        match self {
            Self::File(record, tx) => tx.lend(record),
            Self::Memory(_) | Self::Made(_) => self.to_owned(),
        }
    }

    /// Whether [`Record::lend`] returns memory of the file, which must be dropped soon.
    #[must_use]
    pub fn is_in_file(&self) -> bool {
        matches!(self, Self::File(..))
    }
}

impl Deref for Record<'_> {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match self {
            Self::Memory(record) => record,
            Self::File(record, _) | Self::Made(record) => record,
        }
    }
}

impl<'a> FileCursor<'a> {
    fn seek(
        mut cursor: Option<bolt::Cursor<'a>>,
        from: &[u8],
        to: &'a [u8],
    ) -> Result<Self, Error> {
        let head = match &mut cursor {
            Some(cursor) => cursor.seek(from)?,
            None => None,
        };
        let mut file_cursor = Self { cursor, head, to };
        file_cursor.apply_upper_bound();
        Ok(file_cursor)
    }

    fn head(&self) -> Option<(&'a [u8], Option<&'a [u8]>)> {
        self.head.map(|item| (item.key, Some(item.value)))
    }

    /// Goes to the next record if the current one has this key.
    fn next_if(&mut self, key: &[u8]) -> Result<(), Error> {
        if self.head.is_some_and(|head| head.key == key)
            && let Some(cursor) = &mut self.cursor
        {
            self.head = cursor.next()?;
            self.apply_upper_bound();
        }
        Ok(())
    }

    fn apply_upper_bound(&mut self) {
        self.head = self.head.filter(|item| is_below(item.key, self.to));
    }
}

//! Opens database files and writes commits to them.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use known_bugs::known_bug;
use platform::{Disk, File, Open};

use crate::freelist::Freelist;
use crate::layout::{
    FLAG_FREELIST, FLAG_LEAF, META_WITH_NOTE_BYTES, Meta, Note, PAGE_BYTES_MAX, PAGE_BYTES_MIN,
    PageHeader, Pointer, StoredBucket,
};
use crate::page_buffer::PageBuffer;
use crate::pages::{Extent, Mapped, Pages};
use crate::read::{ReadTx, Snapshot};
use crate::shape::scan_tree;
use crate::write::WriteTx;
use crate::{Error, FreePages, Leaves, MalformedPage};

/// The permissions of a new file.
pub const FILE_MODE: u32 = 0o600;
/// The number of pages in a new file.
const INITIAL_PAGES: u64 = 4;

/// The options of a [`Db`]. [`Options::default`] has the values that etcd's server uses.
#[derive(Clone, Debug)]
pub struct Options {
    /// The page size of a new file in bytes, a power of two; bbolt uses that of the operating
    /// system. An existing file keeps its page size.
    pub page_size: u32,
    /// Whether the file is never fsynced, which is meant for files that are thrown away after a
    /// crash.
    pub no_sync: bool,
    /// The minimum size of the memory map, so that the file can grow without a remap.
    pub map_bytes: u64,
    /// How many bytes the file grows beyond the pages in use, when it must grow.
    pub alloc_bytes: u64,
}

impl Default for Options {
    fn default() -> Self {
        Self { page_size: 4096, no_sync: false, map_bytes: 10 << 30, alloc_bytes: 16 << 20 }
    }
}

/// An open database. The file is locked against other processes, and against this one, until the
/// database is dropped. Readers and zero-copy values may outlive it.
#[derive(Debug)]
pub struct Db<D: Disk> {
    disk: D,
    options: Options,
    path: Arc<PathBuf>,
    file: Arc<D::File>,
    file_len: u64,
    /// Whether readers of an earlier [`Db`] of this file may still see its pages.
    has_stale_readers: bool,
    /// Shared with every [`ReadTx`], to count them.
    reader_count: Arc<()>,
    /// In ascending order of their transactions. The last one is the last commit; the others still
    /// have readers.
    snapshots: Vec<Arc<Snapshot>>,
    /// The meta page that has the last commit, 0 or 1.
    meta_page: u64,
    /// The free pages, which the first write transaction finds.
    freelist: Option<Freelist>,
    /// The pages that the freelist scan found unsafe for bbolt. The next commit rewrites them.
    pub(crate) malformed: Vec<MalformedPage>,
    /// The buffer for the pages of a commit, which the next commit reuses.
    buffer: PageBuffer,
    /// Set while a commit or a rename is in progress; stays set if it fails.
    failed: bool,
    /// See [`Db::set_note`].
    pub(crate) note: Option<Note>,
}

impl<D: Disk> Db<D> {
    /// Opens the database at `path`, or creates it. Reads only its meta pages.
    pub fn open(disk: D, path: &Path, options: Options) -> Result<Self, Error> {
        let file = open_locked(&disk, path, Open::Create(FILE_MODE))?;
        Self::in_locked_file(disk, Arc::new(file), path, options)
    }

    /// Like [`Db::open`], for a file that is open for reading and writing. It need not have a name
    /// any more.
    pub fn in_file(disk: D, file: D::File, path: &Path, options: Options) -> Result<Self, Error> {
        check_lock(file.try_lock(), path)?;
        Self::in_locked_file(disk, Arc::new(file), path, options)
    }

    /// Like [`Db::open`], for a file from [`open_locked`]. No view of it may be in use.
    pub fn in_locked_file(
        disk: D,
        file: Arc<D::File>,
        path: &Path,
        options: Options,
    ) -> Result<Self, Error> {
        if is_uninitialised(&*file, path)? {
            initialise(&*file, path, &options)?;
            let parent = path.parent().unwrap_or(Path::new("."));
            disk.sync_dir_if_possible(parent).map_err(Error::disk("sync folder", parent))?;
        }
        let path = Arc::new(path.to_owned());
        let (meta, meta_page) = read_meta(&*file, &path)?;
        let (pages, file_len) = open_pages(&file, &path, meta, options.map_bytes)?;
        let has_stale_readers = file.is_read_elsewhere().map_err(Error::disk("lock", &path))?;
        Ok(Self {
            disk,
            options,
            path,
            file,
            file_len,
            has_stale_readers,
            reader_count: Arc::new(()),
            snapshots: vec![Arc::new(Snapshot::new(pages))],
            meta_page,
            freelist: None,
            malformed: Vec::new(),
            buffer: PageBuffer::default(),
            failed: false,
            note: None,
        })
    }

    /// A view of the last committed state.
    #[must_use]
    pub fn begin_read(&self) -> ReadTx {
        ReadTx::new(Arc::clone(self.latest_snapshot()), Arc::clone(&self.reader_count))
    }

    /// Finds the free pages without reading `leaves` again, which spares the first
    /// [`Db::begin_write`] its walk. Does nothing if the free pages are known, or if the leaves are
    /// of another state. Fails if the tree is corrupted.
    pub fn find_free_pages(&mut self, leaves: &Leaves) -> Result<(), Error> {
        if leaves.matches_state(&self.latest_snapshot().pages) {
            self.load_freelist(Some(leaves))?;
        }
        Ok(())
    }

    /// The free pages of the last commit, for [`Db::set_free_pages`] in a later process. Returns
    /// `None` if they are not known, or if that process must read the tree: the file may be
    /// corrupted or lack a write, or has misshapen pages.
    #[must_use]
    pub fn free_pages(&self) -> Option<FreePages> {
        let tx = self.begin_read();
        let is_in_doubt = self.failed || self.options.no_sync || tx.has_met_corruption();
        if is_in_doubt || !self.malformed.is_empty() {
            return None;
        }
        FreePages::new(&tx, self.freelist.as_ref()?)
    }

    /// Spares the first [`Db::begin_write`] its walk. Does nothing if the free pages are known, or
    /// if these are of another commit.
    pub fn set_free_pages(&mut self, free_pages: &FreePages) {
        if self.freelist.is_none() && free_pages.is_of(&self.begin_read()) {
            self.freelist = Some(free_pages.to_freelist());
        }
    }

    /// Returns the free pages. The first call walks the tree to find them, and the misshapen pages.
    fn load_freelist(&mut self, verified_leaves: Option<&Leaves>) -> Result<&mut Freelist, Error> {
        if self.freelist.is_none() {
            let pages = &self.latest_snapshot().pages;
            let (used_pages, malformed) = scan_tree(pages, verified_leaves)?;
            self.freelist = Some(Freelist::from_used_pages(&used_pages, pages.meta.high_water));
            self.malformed = malformed;
        }
        Ok(self.freelist.as_mut().expect("set above"))
    }

    /// Begins the transaction that can change the database. The first one after opening walks the
    /// whole tree to find the free pages, and fails if the tree is corrupted. Its commit rewrites
    /// the [`MalformedPage`] pages.
    pub fn begin_write(&mut self) -> Result<WriteTx<'_, D>, Error> {
        if self.failed {
            return Err(Error::Failed(self.path.to_path_buf()));
        }
        if self.has_stale_readers {
            let is_read_elsewhere = self.file.is_read_elsewhere();
            self.has_stale_readers = is_read_elsewhere.map_err(Error::disk("lock", &self.path))?;
        }
        let latest = Arc::clone(self.latest_snapshot());
        // Unlike reading the reference count, `get_mut` also synchronizes with readers on other
        // threads: everything that a reader did before it ended happens before the writes that
        // reuse its pages.
        self.snapshots.retain_mut(|snapshot| Arc::get_mut(snapshot).is_none());
        let reader_txids: Vec<u64> = self.snapshots.iter().map(|s| s.pages.meta.txid).collect();
        let is_reuse_blocked = self.has_stale_readers;
        let freelist = self.load_freelist(None)?;
        freelist.release(&reader_txids);
        freelist.set_reuse_blocked(is_reuse_blocked);
        WriteTx::new(self, latest.pages.clone())
    }

    /// Sets the metadata ([`Note`]) that the next commits store. It is not inherited: a commit
    /// after reopening the file removes it, and copies lack it.
    pub fn set_note(&mut self, note: Option<Note>) {
        self.note = note;
    }

    /// The database's file.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The options of this database.
    #[must_use]
    pub fn options(&self) -> &Options {
        &self.options
    }

    /// Makes the commits under [`Options::no_sync`] durable, and turns fsyncing on for later
    /// commits.
    pub fn sync(&mut self) -> Result<(), Error> {
        self.options.no_sync = false;
        self.file.sync_all().map_err(Error::disk("sync", &self.path))
    }

    /// Writes the last commit to the other meta page, too. If one meta page is corrupted, readers
    /// fall back to the other, so that must not keep a state which was never meant to be read, such
    /// as half of a copy.
    pub fn repeat_commit(&mut self) -> Result<(), Error> {
        // Like any commit, this needs the free pages, and is rejected after a failure.
        drop(self.begin_write()?);
        let meta = self.latest_snapshot().pages.meta;
        let meta = Meta { txid: self.next_txid(), note: self.note, ..meta };
        let (_, mut buffer) = self.begin_commit();
        self.write_pages(&mut buffer, &meta)?;
        self.publish(meta, BTreeMap::new())?;
        self.end_commit(buffer);
        Ok(())
    }

    /// Makes durable what an earlier process wrote but did not fsync before it was killed. These
    /// bytes are in the page cache, so this process has read them, but a power failure would lose
    /// them.
    pub fn sync_inherited(&self) -> Result<(), Error> {
        if self.options.no_sync {
            return Ok(());
        }
        self.file.sync_all().map_err(Error::disk("sync", &self.path))?;
        let parent = self.path.parent().unwrap_or(Path::new("."));
        self.disk.sync_dir_if_possible(parent).map_err(Error::disk("sync folder", parent))
    }

    /// Renames the file within its directory, replacing any file of that name, and makes the new
    /// name durable. The database stays open; if the new name may be lost, it rejects further
    /// writes.
    pub fn rename(&mut self, to: &Path) -> Result<(), Error> {
        self.disk.rename(&self.path, to).map_err(Error::disk("rename", &self.path))?;
        self.path = Arc::new(to.to_owned());
        let latest = self.latest_snapshot();
        let mut pages = latest.pages.clone();
        pages.path = Arc::clone(&self.path);
        let renamed =
            Snapshot { pages, free_pages: latest.free_pages, pinned_pages: latest.pinned_pages };
        self.snapshots.push(Arc::new(renamed));
        let parent = to.parent().unwrap_or(Path::new("."));
        self.failed = true;
        self.disk.sync_dir_if_possible(parent).map_err(Error::disk("sync folder", parent))?;
        self.failed = false;
        Ok(())
    }

    /// Fails with [`Error::Locked`] if another process has replaced the file.
    pub fn check_in_place(&self) -> Result<(), Error> {
        check_lock(self.disk.is_same_file(&self.file, &self.path), &self.path)
    }

    /// Overwrites the meta pages of a file that was durably replaced, unless it has another name.
    /// Readers do not need them. bbolt waits for the lock of the file that it has opened first, so
    /// a waiting etcd would serve from this one, and its etcdutl would put it back.
    pub fn invalidate_replaced(&mut self) {
        if !self.file.is_unlinked() {
            return;
        }
        self.failed = true;
        let page_size = u64::from(self.latest_snapshot().pages.meta.page_size);
        for offset in [0, page_size] {
            // This process no longer depends on the file.
            let _ = self.write_at(&[0xff; META_WITH_NOTE_BYTES], offset);
        }
    }

    fn latest_snapshot(&self) -> &Arc<Snapshot> {
        self.snapshots.last().expect("the last commit is always there")
    }

    /// The ID of the next commit, which also chooses its meta page. That must not be the page of
    /// the last commit, which a torn write would destroy. A snapshot has its commit on the first
    /// page even if the ID is odd, so an ID may be skipped.
    pub(crate) fn next_txid(&self) -> u64 {
        let last = self.latest_snapshot().pages.meta;
        last.txid + if last.slot() == self.meta_page { 1 } else { 2 }
    }

    /// Returns the free pages and the buffer for a commit. The database counts as failed until
    /// [`Db::end_commit`].
    pub(crate) fn begin_commit(&mut self) -> (&mut Freelist, PageBuffer) {
        self.failed = true;
        let buffer = std::mem::take(&mut self.buffer);
        (self.freelist.as_mut().expect("made by begin_write"), buffer)
    }

    pub(crate) fn end_commit(&mut self, buffer: PageBuffer) {
        self.buffer = buffer;
        self.failed = false;
    }

    /// Writes the remaining data pages and, once all are durable, the meta page.
    pub(crate) fn write_pages(
        &mut self,
        buffer: &mut PageBuffer,
        meta: &Meta,
    ) -> Result<(), Error> {
        let page_size = u64::from(meta.page_size);
        let needed_bytes = meta.size() + page_size;
        if needed_bytes > self.file_len {
            let len = needed_bytes + self.options.alloc_bytes;
            self.file.set_len(len).map_err(Error::disk("grow", &self.path))?;
            self.file_len = len;
        }
        buffer.flush(&self.latest_snapshot().pages)?;
        self.meta_page = meta.slot();
        if known_bug!("meta-page-before-data") {
            self.write_at(&meta.encode_with_note(), meta.slot() * page_size)?;
            return self.sync_data();
        }
        self.sync_data()?;
        self.write_at(&meta.encode_with_note(), meta.slot() * page_size)?;
        self.sync_data()
    }

    /// Makes a committed state the one that new transactions see.
    pub(crate) fn publish(
        &mut self,
        meta: Meta,
        freed_extents: BTreeMap<u64, u64>,
    ) -> Result<(), Error> {
        let previous = Arc::clone(self.latest_snapshot());
        let mut pages = previous.pages.clone();
        if meta.size() > pages.source.map().len() {
            let map = map_file(&*self.file, &self.path, meta.size(), self.options.map_bytes)?;
            pages.source = Arc::new(Mapped { file: Arc::clone(&self.file), map });
        }
        let freelist = self.freelist.as_mut().expect("made by begin_write");
        let freed_extents: Vec<Extent> =
            freed_extents.into_iter().map(|(id, count)| Extent { id, count }).collect();
        freelist.free(&freed_extents, meta.txid, previous.pages.meta.txid);
        let free_pages = freelist.free_pages();
        let pinned_pages = freelist.pinned_pages();
        self.snapshots.push(Arc::new(Snapshot {
            pages: pages.with_meta(meta),
            free_pages,
            pinned_pages,
        }));
        Ok(())
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> Result<(), Error> {
        self.file.write_all_at(bytes, offset).map_err(Error::disk("write", &self.path))
    }

    fn sync_data(&self) -> Result<(), Error> {
        if self.options.no_sync {
            return Ok(());
        }
        self.file.sync_data().map_err(Error::disk("sync", &self.path))
    }
}

impl<D: Disk> Drop for Db<D> {
    /// Releases the file's lock, so that the file can be opened again while zero-copy values from
    /// it are still being sent.
    fn drop(&mut self) {
        // If unlocking fails, the lock is released when the last reader ends.
        let _ = self.file.unlock();
    }
}

/// Opens a view of the database at `path`, which must exist and is not changed. The file stays
/// locked against writers while the view or a clone of it exists.
pub fn open_read_only<D: Disk>(disk: &D, path: &Path) -> Result<ReadTx, Error> {
    read_file(open_locked(disk, path, Open::Read)?, path)
}

/// Opens and locks a database file without reading it. The lock is shared with [`Open::Read`].
pub fn open_locked<D: Disk>(disk: &D, path: &Path, how: Open) -> Result<D::File, Error> {
    let file = disk.open(path, how).map_err(Error::disk("open", path))?;
    check_lock(if how == Open::Read { file.try_lock_shared() } else { file.try_lock() }, path)?;
    // The owner releases the lock of a file that it has replaced, as in a defragmentation.
    check_lock(disk.is_same_file(&file, path), path)?;
    Ok(file)
}

/// Opens a view of the database in an open file, which need not have a name. It takes no lock, so
/// nothing may write to the file. Errors call it `path`.
pub fn read_file(file: impl File, path: &Path) -> Result<ReadTx, Error> {
    view(&Arc::new(file), path)
}

/// Like [`read_file`], for a file from [`open_locked`] that may become a [`Db`] later. Returns
/// `None` if that would create the database first.
pub fn read_if_initialised(file: &Arc<impl File>, path: &Path) -> Result<Option<ReadTx>, Error> {
    if is_uninitialised(&**file, path)? { Ok(None) } else { view(file, path).map(Some) }
}

fn view(file: &Arc<impl File>, path: &Path) -> Result<ReadTx, Error> {
    let (meta, _) = read_meta(&**file, path)?;
    let (pages, _) = open_pages(file, &Arc::new(path.to_owned()), meta, 0)?;
    Ok(ReadTx::new(Arc::new(Snapshot::new(pages)), Arc::default()))
}

fn check_lock(acquired: std::io::Result<bool>, path: &Path) -> Result<(), Error> {
    if acquired.map_err(Error::disk("lock", path))? {
        Ok(())
    } else {
        Err(Error::Locked(path.to_owned()))
    }
}

fn open_pages<F: File>(
    file: &Arc<F>,
    path: &Arc<PathBuf>,
    meta: Meta,
    map_bytes: u64,
) -> Result<(Pages, u64), Error> {
    let file_len = file.len().map_err(Error::disk("measure", path))?;
    if file_len < meta.size() {
        // Reading a map beyond the end of its file kills the process.
        let reason = format!("file has {file_len} bytes, its pages {}", meta.size());
        return Err(Error::corrupted(path, meta.slot(), reason));
    }
    let map = map_file(&**file, path, meta.size(), map_bytes)?;
    let source = Arc::new(Mapped { file: Arc::clone(file), map });
    Ok((Pages::new(source, Arc::clone(path), meta), file_len))
}

/// Maps at least `needed_bytes` bytes. Like bbolt, it rounds them up to a power of two, or to a
/// multiple of 1 GiB if there are more than that. It maps `map_bytes` instead if that is larger and
/// there is enough address space. A large file gets address space to grow fourfold, because every
/// page of a new map must be faulted in again.
fn map_file<F: File>(
    file: &F,
    path: &Path,
    needed_bytes: u64,
    map_bytes: u64,
) -> Result<F::Map, Error> {
    const STEP: u64 = 1 << 30;
    let rounded = if needed_bytes <= STEP {
        needed_bytes.next_power_of_two().max(1 << 15)
    } else {
        needed_bytes.checked_next_multiple_of(STEP).unwrap_or(needed_bytes)
    };
    let headroom = if needed_bytes > STEP { rounded.saturating_mul(4) } else { 0 };
    let map_bytes = map_bytes.max(headroom);
    if map_bytes > rounded
        && let Ok(map) = file.map(map_bytes)
    {
        return Ok(map);
    }
    file.map(rounded).map_err(Error::disk("map", path))
}

/// Whether the file is empty, or its creation was interrupted, also by bbolt. Then it is not a
/// complete empty database, and each of its bytes is either zero or the one that belongs there. Any
/// other byte may be data, even if both meta pages are lost.
fn is_uninitialised<F: File>(file: &F, path: &Path) -> Result<bool, Error> {
    let len = file.len().map_err(Error::disk("measure", path))?;
    if len == 0 || len > INITIAL_PAGES * u64::from(PAGE_BYTES_MAX) {
        return Ok(len == 0);
    }
    let mut bytes = vec![0; len as usize];
    file.read_exact_at(&mut bytes, 0).map_err(Error::disk("read", path))?;
    let is_part_of = |whole: Vec<u8>| {
        bytes != whole && bytes.iter().zip(&whole).all(|(byte, due)| *byte == 0 || byte == due)
    };
    let possible_sizes = page_sizes().filter(|size| len <= INITIAL_PAGES * u64::from(*size));
    Ok(possible_sizes.map(empty_database).any(is_part_of))
}

/// The bytes of a new database, which are the same as bbolt's.
fn empty_database(page_size: u32) -> Vec<u8> {
    let mut bytes = vec![0; INITIAL_PAGES as usize * page_size as usize];
    for (id, page) in (0..).zip(bytes.chunks_mut(page_size as usize)) {
        let mut head = Vec::new();
        if id < 2 {
            let root = StoredBucket { root: Pointer::unchecked(3), sequence: 0 };
            let high_water = INITIAL_PAGES;
            let meta = Meta { page_size, root, freelist: 2, high_water, txid: id, note: None };
            head = meta.encode(id);
        } else {
            let flags = if id == 2 { FLAG_FREELIST } else { FLAG_LEAF };
            PageHeader { id, flags, count: 0, overflow: 0 }.encode(&mut head);
        }
        page[..head.len()].copy_from_slice(&head);
    }
    bytes
}

/// Writes an empty database, in an order that leaves no valid meta page if it is interrupted.
fn initialise<F: File>(file: &F, path: &Path, options: &Options) -> Result<(), Error> {
    let page_size = options.page_size;
    let sizes = PAGE_BYTES_MIN..=PAGE_BYTES_MAX;
    assert!(page_size.is_power_of_two() && sizes.contains(&page_size), "page size {page_size}");
    let sync = || match options.no_sync {
        true => Ok(()),
        false => file.sync_data().map_err(Error::disk("sync", path)),
    };
    let bytes = empty_database(page_size);
    let (meta_pages, other_pages) = bytes.split_at(2 * page_size as usize);
    file.write_all_at(other_pages, meta_pages.len() as u64).map_err(Error::disk("write", path))?;
    sync()?;
    file.write_all_at(meta_pages, 0).map_err(Error::disk("write", path))?;
    sync()
}

/// Returns the valid meta page with the higher transaction ID, and its number. The page size in the
/// first one tells where the second one is. If the first one is invalid, the second one is searched
/// for at every possible page size.
pub(crate) fn read_meta<F: File>(file: &F, path: &Path) -> Result<(Meta, u64), Error> {
    let read =
        |offset: u64| -> Result<Result<(Meta, [u8; META_WITH_NOTE_BYTES]), &'static str>, Error> {
            let mut bytes = [0; META_WITH_NOTE_BYTES];
            let mut len = 0;
            while len < bytes.len() {
                let offset = offset + len as u64;
                match file.read_at(&mut bytes[len..], offset).map_err(Error::disk("read", path))? {
                    0 => break,
                    read => len += read,
                }
            }
            Ok(Meta::decode(&bytes[..len]).map(|meta| (meta, bytes)))
        };
    // Do not fall back to the older meta page if the root checksum is corrupted: that would lose a
    // completed commit.
    let with_trailer = |meta: Meta, bytes: [u8; META_WITH_NOTE_BYTES], page: u64| {
        let meta = Meta { note: meta.decode_note(&bytes), ..meta };
        let meta = meta.with_trailer(&bytes);
        Ok((meta.map_err(|reason| Error::corrupted(path, page, reason))?, page))
    };
    let reason = match read(0)? {
        Ok((first, bytes)) => {
            if let Ok((second, second_bytes)) = read(u64::from(first.page_size))?
                && second.page_size == first.page_size
                && second.txid > first.txid
            {
                return with_trailer(second, second_bytes, 1);
            }
            return with_trailer(first, bytes, 0);
        }
        Err(reason) => reason,
    };
    for page_size in page_sizes() {
        if let Ok((meta, bytes)) = read(u64::from(page_size))?
            && meta.page_size == page_size
            && !has_leaf_before(file, path, page_size)?
        {
            return with_trailer(meta, bytes, 1);
        }
    }
    Err(Error::corrupted(path, 0, format!("{reason}, and there is no valid second meta page")))
}

/// Whether a leaf of a smaller page size begins before `offset`. What looks like the second meta
/// page there is then a part of a client's value.
fn has_leaf_before<F: File>(file: &F, path: &Path, offset: u32) -> Result<bool, Error> {
    let mut bytes = vec![0; offset as usize];
    file.read_exact_at(&mut bytes, 0).map_err(Error::disk("read", path))?;
    let is_leaf = |(id, page): (u64, &[u8])| {
        PageHeader::decode(page).is_some_and(|header| header.id == id && header.flags == FLAG_LEAF)
    };
    Ok(page_sizes().any(|size| (0..).zip(bytes.chunks(size as usize)).skip(2).any(is_leaf)))
}

/// The page sizes that a file can have, in ascending order.
fn page_sizes() -> impl Iterator<Item = u32> {
    (PAGE_BYTES_MIN.ilog2()..=PAGE_BYTES_MAX.ilog2()).map(|bits| 1 << bits)
}

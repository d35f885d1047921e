//! Access to the pages of a committed state. In a checksummed file, each access compares the page
//! with the checksum in its parent, since the system may read a mapped page from the disk again at
//! any time.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use platform::{CachedRead, File, Map};

use crate::Error;
use crate::layout::{FLAG_BRANCH, LeafRow, Meta, Page, PageHeader, Pointer, StoredBucket};

/// The maximum number of top-level buckets whose root is cached, and the maximum size at which the
/// file's root is cached.
const COPIED_BUCKETS_MAX: usize = 16;
const COPIED_OVERFLOW_MAX: u32 = 4;

/// How many branch pages may lie above a leaf. A tree of the largest file has far fewer; more of
/// them mean that there is a cycle.
pub(crate) const DEPTH_MAX: usize = 64;

/// A file and its memory map, independent of the type of the disk.
pub(crate) trait Source: Send + Sync + std::fmt::Debug {
    fn map(&self) -> &dyn Map;
    fn read_exact_at(&self, buf: &mut [u8], offset: u64) -> io::Result<()>;
    fn read_from_disk_at(&self, buf: &mut [u8], offset: u64) -> io::Result<Option<CachedRead>>;
    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()>;
    fn sync_data(&self) -> io::Result<()>;
}

impl dyn Source {
    /// Returns `len` bytes of the memory map at `offset`.
    ///
    /// Callers must uphold a precondition that the types do not enforce: while the slice lives,
    /// its pages belong to a committed state that the caller keeps alive, or the caller holds the
    /// file lock and does not write. For this reason the function must stay private to the crate.
    #[expect(unsafe_code, reason = "the one place that reads the map")]
    #[inline]
    pub(crate) fn mapped(&self, offset: u64, len: usize) -> &[u8] {
        // SAFETY: writes are copy-on-write and never touch a page of a live state, the file does
        // not shrink below such a state, and the file lock excludes other writers.
        //
        // Page repair (`mend.rs`) is the one exception to the contract of `slice_unchecked`: it
        // rewrites a corrupted page in place, possibly while a reader is checksumming it. It writes
        // only the page's original bytes. So an intact cached page does not change, and a partly
        // repaired page fails its checksum as it did before.
        unsafe { self.map().slice_unchecked(offset, len) }
    }
}

/// A [`Source`] on a disk's file.
#[derive(Debug)]
pub(crate) struct Mapped<F: File> {
    pub(crate) file: Arc<F>,
    pub(crate) map: F::Map,
}

impl<F: File> Source for Mapped<F> {
    fn map(&self) -> &dyn Map {
        &self.map
    }

    fn read_exact_at(&self, buf: &mut [u8], offset: u64) -> io::Result<()> {
        self.file.read_exact_at(buf, offset)
    }

    fn read_from_disk_at(&self, buf: &mut [u8], offset: u64) -> io::Result<Option<CachedRead>> {
        self.file.read_from_disk_at(buf, offset)
    }

    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.file.write_all_at(bytes, offset)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.file.sync_data()
    }
}

/// The pages up to a high-water mark.
#[derive(Clone, Debug)]
pub(crate) struct Pages {
    pub(crate) source: Arc<dyn Source>,
    pub(crate) path: Arc<PathBuf>,
    /// Invariant: up to [`Meta::size`] the bytes are in the file and in the map.
    pub(crate) meta: Meta,
    /// Whether anyone has hit corruption, in this state of the file or in another.
    pub(crate) has_met_damage: Arc<AtomicBool>,
    /// Verified copies of the roots, by page ID. Every lookup passes two of these, and verifying
    /// them each time would double its checksum cost.
    roots: Arc<[(u64, Box<[u8]>)]>,
}

impl Pages {
    pub(crate) fn new(source: Arc<dyn Source>, path: Arc<PathBuf>, meta: Meta) -> Self {
        Self { source, path, meta, has_met_damage: Arc::default(), roots: Arc::new([]) }.at(meta)
    }

    /// The pages of another state of this file.
    pub(crate) fn at(mut self, meta: Meta) -> Self {
        self.meta = meta;
        // A corrupted root gets no copy, and so the lookups that need it report it.
        self.roots =
            meta.is_sealed().then(|| self.copy_roots()).flatten().unwrap_or_default().into();
        self
    }

    /// Copies the root of the file, and those of its buckets that are branches.
    fn copy_roots(&self) -> Option<Vec<(u64, Box<[u8]>)>> {
        let copy = |pointer: Pointer, is_wanted: fn(PageHeader) -> bool| {
            let (header, bytes) = self.raw(Pointer::unchecked(pointer.id)).ok()?;
            let bytes: Box<[u8]> = is_wanted(header).then(|| bytes.into())?;
            (Pointer::sealed(pointer.id, &bytes) == pointer).then_some((pointer.id, bytes))
        };
        let (id, bytes) = copy(self.meta.root.root, |it| it.overflow <= COPIED_OVERFLOW_MAX)?;
        let root = Page::new(id, &bytes).ok().filter(Page::is_leaf)?;
        let rows = (0..root.count().min(COPIED_BUCKETS_MAX)).filter_map(|at| root.leaf_row(at));
        let mut roots: Vec<_> = rows
            .filter_map(|row| StoredBucket::decode(row.bucket.then_some(row.value)?, true))
            .filter(|bucket| bucket.root.id != 0)
            .filter_map(|bucket| {
                copy(bucket.root, |it| it.flags == FLAG_BRANCH && it.overflow == 0)
            })
            .collect();
        roots.insert(0, (id, bytes));
        Some(roots)
    }

    /// Returns a page with its overflow pages. Checks its checksum and, of the header, the ID and
    /// the number of overflow pages.
    pub(crate) fn raw(&self, pointer: Pointer) -> Result<(PageHeader, &[u8]), Error> {
        let offset = self.offset(pointer.id)?;
        let mut bytes = self.source.mapped(offset, self.meta.page_size as usize);
        let (header, len) = self.header(pointer.id, bytes)?;
        if header.overflow > 0 {
            bytes = self.source.mapped(offset, len);
        }
        self.verify(pointer, || crc32c::crc32c(bytes))?;
        Ok((header, bytes))
    }

    /// The same pages, with a private corruption flag. Corruption that exists only on disk has not
    /// affected any read.
    pub(crate) fn unobserved(&self) -> Self {
        Self { has_met_damage: Arc::default(), ..self.clone() }
    }

    /// Checks a page as it is on the disk, which may differ from what the page cache shows. Returns
    /// its length in pages, and sets `cached` if a read may not have reached the disk.
    pub(crate) fn verify_on_disk(
        &self,
        pointer: Pointer,
        cached: &mut Option<CachedRead>,
    ) -> Result<u64, Error> {
        const CHUNK_BYTES: usize = 1 << 20;
        let offset = self.offset(pointer.id)?;
        let mut read = |piece: &mut [u8], at: usize| {
            let read = self.source.read_from_disk_at(piece, offset + at as u64);
            let read = read.map(|reason| *cached = reason.or(cached.take()));
            read.map_err(|err| {
                self.corrupted(pointer.id, format!("the disk cannot read it: {err}"))
            })
        };
        let mut piece = vec![0; self.meta.page_size as usize];
        read(&mut piece, 0)?;
        let (header, len) = self.header(pointer.id, &piece)?;
        let mut checksum = crc32c::crc32c(&piece);
        for at in (piece.len()..len).step_by(CHUNK_BYTES) {
            piece.resize(CHUNK_BYTES.min(len - at), 0);
            read(&mut piece, at)?;
            checksum = crc32c::crc32c_append(checksum, &piece);
        }
        self.verify(pointer, || checksum)?;
        Ok(u64::from(header.overflow) + 1)
    }

    fn offset(&self, id: u64) -> Result<u64, Error> {
        match (2..self.meta.high_water).contains(&id) {
            true => Ok(id * u64::from(self.meta.page_size)),
            false => Err(self.corrupted(id, "page out of range")),
        }
    }

    /// Reads the header of page `id` from its first bytes. Also returns the page's length with its
    /// overflow pages.
    fn header(&self, id: u64, first: &[u8]) -> Result<(PageHeader, usize), Error> {
        let header = PageHeader::decode(first).ok_or_else(|| self.corrupted(id, "cut short"))?;
        if header.id != id {
            return Err(self.corrupted(id, format!("page header has id {}", header.id)));
        }
        let pages = Some(u64::from(header.overflow) + 1);
        let pages = pages.filter(|pages| *pages <= self.meta.high_water - id);
        let len = pages.and_then(|it| usize::try_from(it * u64::from(self.meta.page_size)).ok());
        Ok((header, len.ok_or_else(|| self.corrupted(id, "overflow pages out of range"))?))
    }

    fn verify(&self, pointer: Pointer, checksum: impl FnOnce() -> u32) -> Result<(), Error> {
        match pointer.checksum {
            Some(expected) if expected != checksum() => {
                Err(self.corrupted(pointer.id, "its checksum is wrong"))
            }
            _ => Ok(()),
        }
    }

    /// A branch or leaf page.
    pub(crate) fn page(&self, pointer: Pointer) -> Result<Page<'_>, Error> {
        let (_, bytes) = self.raw(pointer)?;
        Page::new(pointer.id, bytes).map_err(|what| self.corrupted(pointer.id, what))
    }

    /// Like [`Pages::page`] for the root of a bucket, which may be a copy outside of the map.
    pub(crate) fn root_page(&self, pointer: Pointer) -> Result<Page<'_>, Error> {
        match self.roots.iter().find(|(id, _)| *id == pointer.id) {
            Some((id, bytes)) => Page::new(*id, bytes).map_err(|what| self.corrupted(*id, what)),
            None => self.page(pointer),
        }
    }

    /// The first page and the length in pages, of a page that is not inline.
    pub(crate) fn extent(&self, page: Page<'_>) -> (u64, u64) {
        (page.id, page.bytes().len() as u64 / u64::from(self.meta.page_size))
    }

    /// The key and the pointer in the `index`-th element of a branch.
    pub(crate) fn child<'a>(
        &self,
        page: Page<'a>,
        index: usize,
    ) -> Result<(&'a [u8], Pointer), Error> {
        page.child(index, self.meta.is_sealed()).ok_or_else(|| self.bad_row(page.id, index))
    }

    /// Reads the beginning of each page, with nothing in between, so that the CPU waits for many of
    /// them at once.
    pub(crate) fn prefetch(&self, ids: impl Iterator<Item = u64>) {
        const CACHE_LINE_BYTES: usize = 64;
        const LINES: usize = 3;
        let page_size = u64::from(self.meta.page_size);
        let heads: Vec<_> = ids
            .filter(|id| (2..self.meta.high_water).contains(id))
            .map(|id| self.source.mapped(id * page_size, LINES * CACHE_LINE_BYTES))
            .collect();
        let bytes = heads.iter().flat_map(|head| head.iter().step_by(CACHE_LINE_BYTES));
        std::hint::black_box(bytes.fold(0, |sum, byte| sum ^ byte));
    }

    #[cold]
    pub(crate) fn corrupted(&self, page: u64, what: impl Into<String>) -> Error {
        self.has_met_damage.store(true, Ordering::Relaxed);
        Error::corrupted(&self.path, page, what)
    }

    pub(crate) fn bad_row(&self, page: u64, index: usize) -> Error {
        self.corrupted(page, format!("row {index} lies outside the page"))
    }

    /// The `index`-th element of a leaf.
    pub(crate) fn leaf_row<'a>(&self, page: Page<'a>, index: usize) -> Result<LeafRow<'a>, Error> {
        page.leaf_row(index).ok_or_else(|| self.bad_row(page.id, index))
    }

    /// The element of `key` in the tree under `page`.
    pub(crate) fn find<'a>(
        &'a self,
        mut page: Page<'a>,
        key: &[u8],
    ) -> Result<Option<LeafRow<'a>>, Error> {
        for _ in 0..DEPTH_MAX {
            let broken = || self.corrupted(page.id, "a row lies outside the page");
            if page.is_leaf() {
                return match page.search(key).ok_or_else(broken)? {
                    Ok(at) => self.leaf_row(page, at).map(Some),
                    Err(_) => Ok(None),
                };
            }
            let at = page.search_branch(key).ok_or_else(broken)?;
            page = self.page(self.child(page, at)?.1)?;
        }
        Err(self.corrupted(page.id, "tree too deep"))
    }

    /// Reads the value of a bucket's element, which is on `page`.
    pub(crate) fn stored_bucket(&self, page: u64, value: &[u8]) -> Result<StoredBucket, Error> {
        StoredBucket::decode(value, self.meta.is_sealed())
            .ok_or_else(|| self.corrupted(page, "bucket is cut short"))
    }
}

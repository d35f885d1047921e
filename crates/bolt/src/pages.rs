//! Access to the pages of a committed state. In a checksummed file, each access compares the page
//! with the checksum in its parent, since the system may read a mapped page from the disk again at
//! any time.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use platform::{CachedRead, File, Map};

use crate::Error;
use crate::layout::{FLAG_BRANCH, LeafElement, Meta, Page, PageHeader, Pointer, StoredBucket};

/// The maximum number of top-level buckets whose root is cached, and the maximum size at which the
/// file's root is cached.
const CACHED_ROOTS_MAX: usize = 16;
const CACHED_ROOT_OVERFLOW_MAX: u32 = 4;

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
        // Page repair (`repair.rs`) is the one exception to the contract of `slice_unchecked`: it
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

/// A page with its overflow pages.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Extent {
    /// The first page.
    pub(crate) id: u64,
    /// The length in pages.
    pub(crate) count: u64,
}

/// The pages up to a high-water mark.
#[derive(Clone, Debug)]
pub(crate) struct Pages {
    pub(crate) source: Arc<dyn Source>,
    pub(crate) path: Arc<PathBuf>,
    /// Invariant: up to [`Meta::size`] the bytes are in the file and in the map.
    pub(crate) meta: Meta,
    /// Whether anyone has hit corruption, in this state of the file or in another.
    pub(crate) saw_corruption: Arc<AtomicBool>,
    /// How many pages have got other bytes by a repair, in any state of the file.
    pub(crate) repair_count: Arc<AtomicU64>,
    /// Verified copies of the roots, by page ID. Every lookup passes two of these, and verifying
    /// them each time would double its checksum cost.
    cached_roots: Arc<[(u64, Box<[u8]>)]>,
}

impl Pages {
    pub(crate) fn new(source: Arc<dyn Source>, path: Arc<PathBuf>, meta: Meta) -> Self {
        Self {
            source,
            path,
            meta,
            saw_corruption: Arc::default(),
            repair_count: Arc::default(),
            cached_roots: Arc::new([]),
        }
        .with_meta(meta)
    }

    /// The pages of another state of this file.
    pub(crate) fn with_meta(mut self, meta: Meta) -> Self {
        self.meta = meta;
        // A corrupted root gets no copy, and so the lookups that need it report it.
        let roots = if meta.has_checksums() { self.cache_roots() } else { None };
        self.cached_roots = roots.unwrap_or_default().into();
        self
    }

    /// Copies the root of the file, and those of its buckets that are branches.
    fn cache_roots(&self) -> Option<Vec<(u64, Box<[u8]>)>> {
        let copy = |pointer: Pointer, should_cache: fn(PageHeader) -> bool| {
            let (header, bytes) = self.raw(Pointer::unchecked(pointer.id)).ok()?;
            if !should_cache(header) {
                return None;
            }
            let bytes: Box<[u8]> = bytes.into();
            let is_intact = Pointer::checksummed(pointer.id, &bytes) == pointer;
            if is_intact { Some((pointer.id, bytes)) } else { None }
        };
        let (id, bytes) =
            copy(self.meta.root.root, |page| page.overflow <= CACHED_ROOT_OVERFLOW_MAX)?;
        let root = Page::new(id, &bytes).ok().filter(Page::is_leaf)?;
        let elements =
            (0..root.count().min(CACHED_ROOTS_MAX)).filter_map(|index| root.leaf_element(index));
        let mut roots: Vec<_> = elements
            .filter(|element| element.bucket)
            .filter_map(|element| StoredBucket::decode(element.value, true))
            .filter(|bucket| bucket.root.id != 0)
            .filter_map(|bucket| {
                copy(bucket.root, |page| page.flags == FLAG_BRANCH && page.overflow == 0)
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
    pub(crate) fn with_private_corruption_flag(&self) -> Self {
        Self { saw_corruption: Arc::default(), ..self.clone() }
    }

    /// Checks a page as it is on the disk, which may differ from what the page cache shows. Returns
    /// its length in pages, and sets `cached_read` if a read may not have reached the disk.
    pub(crate) fn verify_on_disk(
        &self,
        pointer: Pointer,
        cached_read: &mut Option<CachedRead>,
    ) -> Result<u64, Error> {
        const CHUNK_BYTES: usize = 1 << 20;
        let offset = self.offset(pointer.id)?;
        let mut read = |chunk: &mut [u8], chunk_offset: usize| {
            let read = self.source.read_from_disk_at(chunk, offset + chunk_offset as u64);
            let read = read.map(|reason| *cached_read = reason.or(cached_read.take()));
            read.map_err(|err| {
                self.corrupted(pointer.id, format!("the disk cannot read it: {err}"))
            })
        };
        let mut chunk = vec![0; self.meta.page_size as usize];
        read(&mut chunk, 0)?;
        let (header, len) = self.header(pointer.id, &chunk)?;
        let mut checksum = crc32c::crc32c(&chunk);
        for chunk_offset in (chunk.len()..len).step_by(CHUNK_BYTES) {
            chunk.resize(CHUNK_BYTES.min(len - chunk_offset), 0);
            read(&mut chunk, chunk_offset)?;
            checksum = crc32c::crc32c_append(checksum, &chunk);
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
    fn header(&self, id: u64, first_bytes: &[u8]) -> Result<(PageHeader, usize), Error> {
        let header =
            PageHeader::decode(first_bytes).ok_or_else(|| self.corrupted(id, "cut short"))?;
        if header.id != id {
            return Err(self.corrupted(id, format!("page header has id {}", header.id)));
        }
        let count = u64::from(header.overflow) + 1;
        let len = if count <= self.meta.high_water - id {
            usize::try_from(count * u64::from(self.meta.page_size)).ok()
        } else {
            None
        };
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
        Page::new(pointer.id, bytes).map_err(|reason| self.corrupted(pointer.id, reason))
    }

    /// Like [`Pages::page`] for the root of a bucket, which may be a copy outside of the map.
    pub(crate) fn root_page(&self, pointer: Pointer) -> Result<Page<'_>, Error> {
        match self.cached_roots.iter().find(|(id, _)| *id == pointer.id) {
            Some((id, bytes)) => {
                Page::new(*id, bytes).map_err(|reason| self.corrupted(*id, reason))
            }
            None => self.page(pointer),
        }
    }

    /// The extent of a page that is not inline.
    pub(crate) fn extent(&self, page: Page<'_>) -> Extent {
        Extent { id: page.id, count: page.bytes().len() as u64 / u64::from(self.meta.page_size) }
    }

    /// The key and the pointer in the `index`-th element of a branch.
    pub(crate) fn child<'a>(
        &self,
        page: Page<'a>,
        index: usize,
    ) -> Result<(&'a [u8], Pointer), Error> {
        page.child(index, self.meta.has_checksums())
            .ok_or_else(|| self.invalid_element(page.id, index))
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
    pub(crate) fn corrupted(&self, page: u64, reason: impl Into<String>) -> Error {
        self.saw_corruption.store(true, Ordering::Relaxed);
        Error::corrupted(&self.path, page, reason)
    }

    pub(crate) fn invalid_element(&self, page: u64, index: usize) -> Error {
        self.corrupted(page, format!("row {index} lies outside the page"))
    }

    /// The `index`-th element of a leaf.
    pub(crate) fn leaf_element<'a>(
        &self,
        page: Page<'a>,
        index: usize,
    ) -> Result<LeafElement<'a>, Error> {
        page.leaf_element(index).ok_or_else(|| self.invalid_element(page.id, index))
    }

    /// The element of `key` in the tree under `page`.
    pub(crate) fn find<'a>(
        &'a self,
        mut page: Page<'a>,
        key: &[u8],
    ) -> Result<Option<LeafElement<'a>>, Error> {
        for _ in 0..DEPTH_MAX {
            let corruption_error = || self.corrupted(page.id, "a row lies outside the page");
            if page.is_leaf() {
                return match page.search(key).ok_or_else(corruption_error)? {
                    Ok(index) => self.leaf_element(page, index).map(Some),
                    Err(_) => Ok(None),
                };
            }
            let index = page.search_branch(key).ok_or_else(corruption_error)?;
            let (_, child) = self.child(page, index)?;
            page = self.page(child)?;
        }
        Err(self.corrupted(page.id, "tree too deep"))
    }

    /// Reads the value of a bucket's element, which is on `page`.
    pub(crate) fn stored_bucket(&self, page: u64, value: &[u8]) -> Result<StoredBucket, Error> {
        StoredBucket::decode(value, self.meta.has_checksums())
            .ok_or_else(|| self.corrupted(page, "bucket is cut short"))
    }
}

//! Reads single pages without following the tree, even if the file is truncated or has lost its
//! meta pages.
#![deny(clippy::indexing_slicing)]

use std::fmt;
use std::path::Path;
use std::sync::Arc;

use platform::{Disk, File, Open};

use crate::Error;
use crate::db::{open_locked, read_meta};
pub use crate::layout::{
    BucketHeader, FREELIST_NONE, InvalidMeta, LeafElement, PageHeader, RawMeta,
};
use crate::layout::{
    FLAG_BRANCH, FLAG_FREELIST, FLAG_LEAF, FLAG_META, Meta, PAGE_BYTES_MAX, PAGE_BYTES_MIN,
    PAGE_HEADER_BYTES, Page, freelist_ids,
};
use crate::pages::{Mapped, Source};

/// How many pages are examined to find the page size of a file without a valid meta page.
const PROBED_PAGES: u64 = 1024;

/// Why a page cannot be read. The messages are bbolt's where it has one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PageError {
    /// The page or its overflow pages lie beyond the end of the file.
    #[error("EOF")]
    BeyondEnd,
    /// The page was never written, is an overflow page, or is corrupted.
    #[error("error: invalid value due to unexpected Page id: {found} != {expected}")]
    WrongId {
        /// The ID in the header.
        found: u64,
        /// The ID that follows from the position in the file.
        expected: u64,
    },
    /// The element with this index is corrupted.
    #[error("row {0} lies outside the page")]
    Element(usize),
    /// The contents don't agree with the header.
    #[error("{0}")]
    Malformed(&'static str),
}

/// The type of a page.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PageKind {
    /// Keys with the IDs of child pages.
    Branch,
    /// Keys with values or buckets.
    Leaf,
    /// A [`RawMeta`].
    Meta,
    /// The IDs of free pages.
    Freelist,
    /// Flags that mean no type.
    Unknown(u16),
}

impl fmt::Display for PageKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Branch => f.pad("branch"),
            Self::Leaf => f.pad("leaf"),
            Self::Meta => f.pad("meta"),
            Self::Freelist => f.pad("freelist"),
            Self::Unknown(flags) => f.pad(&format!("unknown<{flags:02x}>")),
        }
    }
}

impl PageHeader {
    /// The type that the flags name.
    #[must_use]
    pub fn kind(&self) -> PageKind {
        match self.flags {
            FLAG_BRANCH => PageKind::Branch,
            FLAG_LEAF => PageKind::Leaf,
            FLAG_META => PageKind::Meta,
            FLAG_FREELIST => PageKind::Freelist,
            flags => PageKind::Unknown(flags),
        }
    }
}

/// A file as an array of pages. It is locked against writers until this is dropped.
#[derive(Debug)]
pub struct RawFile {
    source: Box<dyn Source>,
    len: usize,
    page_size: u32,
    /// The newest valid meta page.
    meta: Option<Meta>,
}

impl RawFile {
    /// Opens a file for reading. Fails if it has neither a meta page nor any other page.
    pub fn open<D: Disk>(disk: &D, path: &Path) -> Result<Self, Error> {
        let file = open_locked(disk, path, Open::Read)?;
        let (page_size, meta) = match read_meta(&file, path) {
            Ok((meta, _)) => (meta.page_size, Some(meta)),
            Err(error) => (probe_page_size(&file).ok_or(error)?, None),
        };
        let len = file.len().map_err(Error::disk("measure", path))?;
        let map = file.map(len).map_err(Error::disk("map", path))?;
        let source = Box::new(Mapped { file: Arc::new(file), map });
        Ok(Self { source, len: len as usize, page_size, meta })
    }

    /// The whole file.
    #[must_use]
    pub fn bytes(&self) -> &[u8] {
        self.source.mapped(0, self.len)
    }

    /// The page size in bytes.
    #[must_use]
    pub fn page_size(&self) -> u32 {
        self.page_size
    }

    /// The number of pages that are in the file, and below the high-water mark if that is known.
    #[must_use]
    pub fn page_count(&self) -> u64 {
        let in_file = self.len as u64 / u64::from(self.page_size);
        self.meta.map_or(in_file, |meta| meta.high_water.min(in_file))
    }

    /// Whether the newest valid meta page refers to a freelist.
    #[must_use]
    pub fn has_freelist(&self) -> bool {
        self.meta.is_some_and(|meta| meta.freelist != FREELIST_NONE)
    }

    /// The bytes of page `id` and of `overflow` pages after it, whatever they are.
    pub fn page_bytes(&self, id: u64, overflow: u32) -> Result<&[u8], PageError> {
        let size = |pages: u64| usize::try_from(pages.checked_mul(self.page_size.into())?).ok();
        let bytes = || self.bytes().get(size(id)?..)?.get(..size(u64::from(overflow) + 1)?);
        bytes().ok_or(PageError::BeyondEnd)
    }

    /// The start of page `id`, read as a header.
    pub fn header(&self, id: u64) -> Result<PageHeader, PageError> {
        PageHeader::decode(self.page_bytes(id, 0)?).ok_or(PageError::BeyondEnd)
    }

    /// The page `id`, read as a meta page.
    pub fn meta(&self, id: u64) -> Result<RawMeta, PageError> {
        RawMeta::decode(self.page_bytes(id, 0)?).ok_or(PageError::BeyondEnd)
    }

    /// The page `id`, if its header has that ID.
    pub fn page(&self, id: u64) -> Result<RawPage<'_>, PageError> {
        let header = self.header(id)?;
        if header.id != id {
            return Err(PageError::WrongId { found: header.id, expected: id });
        }
        Ok(RawPage { header, bytes: self.page_bytes(id, header.overflow)? })
    }
}

/// Finds the page size at which a page has its own ID in its header.
fn probe_page_size(file: &impl File) -> Option<u32> {
    let has_page = |id: u64, page_size: u32| {
        let mut bytes = [0; PAGE_HEADER_BYTES];
        file.read_exact_at(&mut bytes, id * u64::from(page_size)).is_ok()
            && PageHeader::decode(&bytes).is_some_and(|header| {
                header.id == id && !matches!(header.kind(), PageKind::Unknown(_))
            })
    };
    let sizes = (PAGE_BYTES_MIN.ilog2()..=PAGE_BYTES_MAX.ilog2()).map(|shift| 1 << shift);
    (1..PROBED_PAGES).find_map(|id| sizes.clone().find(|size| has_page(id, *size)))
}

/// A page of any type.
#[derive(Clone, Copy, Debug)]
pub struct RawPage<'a> {
    /// The header.
    pub header: PageHeader,
    /// The page with its header and its overflow pages.
    pub bytes: &'a [u8],
}

impl<'a> RawPage<'a> {
    pub(crate) fn as_page(&self) -> Result<Page<'a>, PageError> {
        Page::new(self.header.id, self.bytes).map_err(PageError::Malformed)
    }

    /// The elements of a leaf. Each one can be corrupted on its own.
    pub fn leaf_elements(
        self,
    ) -> Result<impl Iterator<Item = Result<LeafElement<'a>, PageError>>, PageError> {
        let page = self.as_page()?;
        Ok((0..page.count())
            .map(move |index| page.leaf_element(index).ok_or(PageError::Element(index))))
    }

    /// The key and the child page of an element of a branch.
    pub fn branch_element(&self, index: usize) -> Result<(&'a [u8], u64), PageError> {
        self.as_page()?.branch_element(index).ok_or(PageError::Element(index))
    }

    /// The IDs in a freelist.
    pub fn free_pages(&self) -> Result<Vec<u64>, PageError> {
        freelist_ids(self.bytes).map_err(PageError::Malformed)
    }
}

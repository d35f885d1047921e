//! Depth-first tree traversal, shared by the consistency check, the scrub, checksumming, statistics
//! and the freelist scan.
//!
//! The caller takes each [`Place`] in turn, reads its page, and descends into it. It skips a
//! subtree by not descending. Pages come in pre-order, and keys ascend. No page is read twice, so a
//! walk terminates on any input.

use crate::bounds::Bounds;
use crate::bulk::BulkRead;
use crate::layout::{Page, Pointer, StoredBucket};
use crate::page_set::PageSet;
use crate::pages::{DEPTH_MAX, Pages};
use crate::readahead::prefetch_pages;
use crate::{Error, Leaves};

/// How deep buckets may be nested, for the callers that build a tree of them.
pub(crate) const NESTING_MAX: usize = 64;

/// A page that the walk has come to, and has not read yet.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Place<'a> {
    /// For an inline bucket, this leads to the leaf that holds it.
    pub(crate) pointer: Pointer,
    pub(crate) bounds: Bounds<'a>,
    pub(crate) origin: Origin<'a>,
    /// How many pages of its bucket lie above it.
    pub(crate) level: usize,
    /// The number of named buckets that enclose it.
    pub(crate) nesting: usize,
    /// On the way down to where an earlier walk has ended, this is the rest of that position.
    /// Elsewhere it is empty.
    pub(crate) resume: &'a [Vec<u8>],
}

/// What refers to a page.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Origin<'a> {
    /// The walk begins here.
    Start,
    /// The `index`-th element of a branch.
    Branch { page: Page<'a>, index: usize },
    /// The element of a bucket with pages of its own.
    Bucket { name: &'a [u8], stored: StoredBucket },
    /// The element of an inline bucket, which contains the bucket's only page.
    Inline { name: &'a [u8], page: Page<'a> },
}

impl<'a> Place<'a> {
    /// The name of the bucket whose root this is.
    pub(crate) fn name(&self) -> Option<&'a [u8]> {
        match self.origin {
            Origin::Bucket { name, .. } | Origin::Inline { name, .. } => Some(name),
            Origin::Start | Origin::Branch { .. } => None,
        }
    }

    pub(crate) fn is_inline(&self) -> bool {
        matches!(self.origin, Origin::Inline { .. })
    }

    /// Fails if the caller's tree of buckets would become too deep for its recursion.
    pub(crate) fn limit_nesting(&self, pages: &Pages) -> Result<(), Error> {
        match self.nesting > NESTING_MAX {
            true => Err(pages.corrupted(self.pointer.id, "buckets are nested too deep")),
            false => Ok(()),
        }
    }
}

/// A walk in progress.
#[derive(Debug)]
pub(crate) struct Walk<'a> {
    pages: &'a Pages,
    /// The stack of pages still to visit.
    ahead: Vec<Place<'a>>,
    /// The bucket path of the current page.
    bucket: Vec<&'a [u8]>,
    /// The pages that were read or claimed.
    pub(crate) reached: PageSet,
    /// Leaves that count as reached without being visited.
    pub(crate) known: Option<&'a Leaves>,
    /// Keeps a file that is too large for the page cache from filling it.
    pub(crate) bulk: Option<BulkRead>,
    /// Whether the children of a branch are prefetched.
    pub(crate) reads_ahead: bool,
}

impl<'a> Walk<'a> {
    /// A walk over the tree under `root`, with the buckets in it.
    pub(crate) fn new(pages: &'a Pages, root: Pointer) -> Self {
        Self::resume(pages, root, &[], BulkRead::new(pages))
    }

    /// Like [`Walk::new`], but skips the pages before `position`: a bucket path followed by a key.
    pub(crate) fn resume(
        pages: &'a Pages,
        root: Pointer,
        position: &'a [Vec<u8>],
        bulk: Option<BulkRead>,
    ) -> Self {
        let start = Place {
            pointer: root,
            bounds: Bounds::ALL,
            origin: Origin::Start,
            level: 0,
            nesting: 0,
            resume: position,
        };
        Self {
            pages,
            ahead: vec![start],
            bucket: Vec::new(),
            reached: PageSet::new(pages.meta.high_water),
            known: None,
            bulk,
            reads_ahead: true,
        }
    }

    /// Advances to the next page.
    pub(crate) fn next(&mut self) -> Option<Place<'a>> {
        let place = self.ahead.pop()?;
        self.bucket.truncate(place.nesting - usize::from(place.name().is_some()));
        self.bucket.extend(place.name());
        Some(place)
    }

    /// The bucket path of the current page.
    pub(crate) fn bucket(&self) -> &[&'a [u8]] {
        &self.bucket
    }

    /// A copy of [`Walk::bucket`].
    pub(crate) fn path(&self) -> Vec<Vec<u8>> {
        self.bucket.iter().map(|name| name.to_vec()).collect()
    }

    /// Reads and verifies the page at `place`.
    pub(crate) fn read(&mut self, place: &Place<'a>) -> Result<Page<'a>, Error> {
        let Pointer { id, .. } = place.pointer;
        match (place.origin, &mut self.bulk) {
            (Origin::Inline { page, .. }, _) => return Ok(page),
            (Origin::Branch { page, index }, Some(bulk)) if self.reads_ahead => {
                bulk.before_child(page, index, place.nesting + place.level - 1);
            }
            _ => {}
        }
        if place.level > DEPTH_MAX {
            return Err(self.pages.corrupted(id, "tree too deep"));
        }
        let (header, bytes) = self.pages.raw(place.pointer)?;
        self.claim(id, u64::from(header.overflow) + 1)?;
        Page::new(id, bytes).map_err(|what| self.pages.corrupted(id, what))
    }

    /// Pushes the children of a page, or the buckets on it, onto the stack. If any element is
    /// corrupted, nothing is pushed.
    pub(crate) fn descend(&mut self, place: &Place<'a>, page: Page<'a>) -> Result<(), Error> {
        let first = self.ahead.len();
        let added = match page.is_leaf() {
            true => self.add_buckets(place, page),
            false => self.add_children(place, page),
        };
        if added.is_err() {
            self.ahead.truncate(first);
        }
        let places = &mut self.ahead[first..];
        if self.reads_ahead && self.bulk.is_none() && place.resume.is_empty() {
            prefetch_pages(self.pages, places.iter().map(|place| place.pointer.id));
        }
        places.reverse();
        added
    }

    /// Reads the page at `place`, and descends into it.
    pub(crate) fn enter(&mut self, place: &Place<'a>) -> Result<Page<'a>, Error> {
        let page = self.read(place)?;
        self.descend(place, page).map(|()| page)
    }

    /// Records that `count` pages from `id` on are used. This is the guard against cycles.
    pub(crate) fn claim(&mut self, id: u64, count: u64) -> Result<(), Error> {
        match (id..id + count).find(|id| !self.reached.insert(*id)) {
            Some(id) => Err(self.pages.corrupted(id, "page is reached twice")),
            None => Ok(()),
        }
    }

    fn add_children(&mut self, place: &Place<'a>, page: Page<'a>) -> Result<(), Error> {
        let first = place.resume.first().and_then(|key| page.search_branch(key)).unwrap_or(0);
        for index in first..page.count() {
            let (pointer, bounds) = place.bounds.child(self.pages, page, index)?;
            if let Some(count) = self.known.and_then(|leaves| leaves.length(pointer.id)) {
                self.claim(pointer.id, count)?;
                continue;
            }
            self.ahead.push(Place {
                pointer,
                bounds,
                origin: Origin::Branch { page, index },
                level: place.level + 1,
                nesting: place.nesting,
                resume: if index == first { place.resume } else { &[] },
            });
        }
        Ok(())
    }

    fn add_buckets(&mut self, place: &Place<'a>, leaf: Page<'a>) -> Result<(), Error> {
        let pages = self.pages;
        let first = place.resume.first().map_or(&b""[..], Vec::as_slice);
        for index in 0..leaf.count() {
            let row = pages.leaf_row(leaf, index)?;
            if !row.bucket || row.key < first {
                continue;
            }
            let name = row.key;
            let stored = pages.stored_bucket(leaf.id, row.value)?;
            let (pointer, origin) = match stored.root.id {
                0 => {
                    (place.pointer, Origin::Inline { name, page: inline(pages, leaf, row.value)? })
                }
                _ => (stored.root, Origin::Bucket { name, stored }),
            };
            self.ahead.push(Place {
                pointer,
                bounds: Bounds::ALL,
                origin,
                level: 0,
                nesting: place.nesting + 1,
                resume: if name == first { place.resume.get(1..).unwrap_or_default() } else { &[] },
            });
        }
        Ok(())
    }
}

/// The page of an inline bucket, given the value of its element on `leaf`.
fn inline<'a>(pages: &Pages, leaf: Page<'_>, value: &'a [u8]) -> Result<Page<'a>, Error> {
    let page = Page::inline(leaf.id, value).map_err(|what| pages.corrupted(leaf.id, what))?;
    for index in 0..page.count() {
        if pages.leaf_row(page, index)?.bucket {
            return Err(pages.corrupted(leaf.id, "bucket inside an inline bucket"));
        }
    }
    Ok(page)
}

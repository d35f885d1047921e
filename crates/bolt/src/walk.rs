//! Depth-first tree traversal, shared by the consistency check, the scrub, checksumming, statistics
//! and the freelist scan.
//!
//! The caller takes each [`Visit`] in turn, reads its page, and descends into it. It skips a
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
pub(crate) struct Visit<'a> {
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

impl<'a> Visit<'a> {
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
    pub(crate) fn check_nesting(&self, pages: &Pages) -> Result<(), Error> {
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
    stack: Vec<Visit<'a>>,
    /// The bucket path of the current page.
    bucket: Vec<&'a [u8]>,
    /// The pages that were read or claimed.
    pub(crate) reachable_pages: PageSet,
    /// Leaves that count as reached without being visited.
    pub(crate) verified_leaves: Option<&'a Leaves>,
    /// Keeps a file that is too large for the page cache from filling it.
    pub(crate) bulk: Option<BulkRead>,
    /// Whether the children of a branch are prefetched.
    pub(crate) prefetches_children: bool,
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
        let start = Visit {
            pointer: root,
            bounds: Bounds::ALL,
            origin: Origin::Start,
            level: 0,
            nesting: 0,
            resume: position,
        };
        Self {
            pages,
            stack: vec![start],
            bucket: Vec::new(),
            reachable_pages: PageSet::new(pages.meta.high_water),
            verified_leaves: None,
            bulk,
            prefetches_children: true,
        }
    }

    /// Advances to the next page.
    pub(crate) fn next(&mut self) -> Option<Visit<'a>> {
        let visit = self.stack.pop()?;
        self.bucket.truncate(visit.nesting - usize::from(visit.name().is_some()));
        self.bucket.extend(visit.name());
        Some(visit)
    }

    /// The bucket path of the current page.
    pub(crate) fn bucket(&self) -> &[&'a [u8]] {
        &self.bucket
    }

    /// A copy of [`Walk::bucket`].
    pub(crate) fn path(&self) -> Vec<Vec<u8>> {
        self.bucket.iter().map(|name| name.to_vec()).collect()
    }

    /// Reads and verifies the page at `visit`.
    pub(crate) fn read(&mut self, visit: &Visit<'a>) -> Result<Page<'a>, Error> {
        let Pointer { id, .. } = visit.pointer;
        match (visit.origin, &mut self.bulk) {
            (Origin::Inline { page, .. }, _) => return Ok(page),
            (Origin::Branch { page, index }, Some(bulk)) if self.prefetches_children => {
                bulk.before_child(page, index, visit.nesting + visit.level - 1);
            }
            _ => {}
        }
        if visit.level > DEPTH_MAX {
            return Err(self.pages.corrupted(id, "tree too deep"));
        }
        let (header, bytes) = self.pages.raw(visit.pointer)?;
        self.mark_reached(id, u64::from(header.overflow) + 1)?;
        Page::new(id, bytes).map_err(|reason| self.pages.corrupted(id, reason))
    }

    /// Pushes the children of a page, or the buckets on it, onto the stack. If any element is
    /// corrupted, nothing is pushed.
    pub(crate) fn descend(&mut self, visit: &Visit<'a>, page: Page<'a>) -> Result<(), Error> {
        let old_len = self.stack.len();
        let result = match page.is_leaf() {
            true => self.add_buckets(visit, page),
            false => self.add_children(visit, page),
        };
        if result.is_err() {
            self.stack.truncate(old_len);
        }
        let children = &mut self.stack[old_len..];
        if self.prefetches_children && self.bulk.is_none() && visit.resume.is_empty() {
            prefetch_pages(self.pages, children.iter().map(|visit| visit.pointer.id));
        }
        children.reverse();
        result
    }

    /// Reads the page at `visit`, and descends into it.
    pub(crate) fn enter(&mut self, visit: &Visit<'a>) -> Result<Page<'a>, Error> {
        let page = self.read(visit)?;
        self.descend(visit, page).map(|()| page)
    }

    /// Records that `count` pages from `id` on are used. This is the guard against cycles.
    pub(crate) fn mark_reached(&mut self, id: u64, count: u64) -> Result<(), Error> {
        match (id..id + count).find(|id| !self.reachable_pages.insert(*id)) {
            Some(id) => Err(self.pages.corrupted(id, "page is reached twice")),
            None => Ok(()),
        }
    }

    fn add_children(&mut self, visit: &Visit<'a>, page: Page<'a>) -> Result<(), Error> {
        let first_index = visit.resume.first().and_then(|key| page.search_branch(key)).unwrap_or(0);
        for index in first_index..page.count() {
            let (pointer, bounds) = visit.bounds.child(self.pages, page, index)?;
            if let Some(count) = self.verified_leaves.and_then(|leaves| leaves.length(pointer.id)) {
                self.mark_reached(pointer.id, count)?;
                continue;
            }
            self.stack.push(Visit {
                pointer,
                bounds,
                origin: Origin::Branch { page, index },
                level: visit.level + 1,
                nesting: visit.nesting,
                resume: if index == first_index { visit.resume } else { &[] },
            });
        }
        Ok(())
    }

    fn add_buckets(&mut self, visit: &Visit<'a>, leaf: Page<'a>) -> Result<(), Error> {
        let pages = self.pages;
        let resume_key = visit.resume.first().map_or(&b""[..], Vec::as_slice);
        for index in 0..leaf.count() {
            let element = pages.leaf_element(leaf, index)?;
            if !element.bucket || element.key < resume_key {
                continue;
            }
            let name = element.key;
            let stored = pages.stored_bucket(leaf.id, element.value)?;
            let (pointer, origin) = match stored.root.id {
                0 => (
                    visit.pointer,
                    Origin::Inline { name, page: inline(pages, leaf, element.value)? },
                ),
                _ => (stored.root, Origin::Bucket { name, stored }),
            };
            self.stack.push(Visit {
                pointer,
                bounds: Bounds::ALL,
                origin,
                level: 0,
                nesting: visit.nesting + 1,
                resume: if name == resume_key {
                    visit.resume.get(1..).unwrap_or_default()
                } else {
                    &[]
                },
            });
        }
        Ok(())
    }
}

/// The page of an inline bucket, given the value of its element on `leaf`.
fn inline<'a>(pages: &Pages, leaf: Page<'_>, value: &'a [u8]) -> Result<Page<'a>, Error> {
    let page = Page::inline(leaf.id, value).map_err(|reason| pages.corrupted(leaf.id, reason))?;
    for index in 0..page.count() {
        if pages.leaf_element(page, index)?.bucket {
            return Err(pages.corrupted(leaf.id, "bucket inside an inline bucket"));
        }
    }
    Ok(page)
}

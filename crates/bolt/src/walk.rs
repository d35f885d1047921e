//! Visits every page that a bucket uses, and detects damaged ones.

use crate::bulk::{BulkRead, Order};
use crate::layout::{Page, Pointer};
use crate::pages::Pages;
use crate::readahead::prefetch_pages;
use crate::{Error, Leaves};

/// A set of page ids.
#[derive(Clone, Debug)]
pub(crate) struct PageSet {
    words: Vec<u64>,
}

impl PageSet {
    /// An empty set for the ids below `high_water`.
    pub(crate) fn new(high_water: u64) -> Self {
        Self { words: vec![0; (high_water / 64) as usize + 1] }
    }

    /// Adds an id; `false` if it was there already.
    pub(crate) fn insert(&mut self, id: u64) -> bool {
        let word = &mut self.words[(id / 64) as usize];
        let bit = 1 << (id % 64);
        let new = *word & bit == 0;
        *word |= bit;
        new
    }

    pub(crate) fn remove(&mut self, id: u64) {
        self.words[(id / 64) as usize] &= !(1 << (id % 64));
    }

    pub(crate) fn contains(&self, id: u64) -> bool {
        self.words[(id / 64) as usize] & (1 << (id % 64)) != 0
    }
}

/// Calls `visit` with the id and the length in pages of every page in the tree under `root`,
/// including those of nested buckets; a page comes before its children. If a tree has a cycle, the
/// walk only ends if `visit` fails for a page that it has already seen. The leaves in `known` are visited without being read.
pub(crate) fn walk(
    pages: &Pages,
    root: Pointer,
    known: Option<&Leaves>,
    mut visit: impl FnMut(u64, u64) -> Result<(), Error>,
) -> Result<(), Error> {
    let mut bulk = BulkRead::new(pages, Order::Descending);
    let mut found = Vec::new();
    // Each page with its depth, and with the branch and the row that refer to it.
    let mut ahead = vec![(root, 0, None)];
    while let Some((pointer @ Pointer { id, .. }, depth, parent)) = ahead.pop() {
        if let Some((bulk, (branch, index))) = bulk.as_mut().zip(parent) {
            bulk.before_child(branch, index, depth - 1);
        }
        let (header, bytes) = pages.raw(pointer)?;
        visit(id, u64::from(header.overflow) + 1)?;
        let page = Page::new(id, bytes).map_err(|what| pages.damaged(id, what))?;
        children(pages, page, &mut found)?;
        let first_unread = ahead.len();
        for (index, child) in found.drain(..).enumerate() {
            match known.and_then(|leaves| leaves.length(child.id)) {
                Some(length) => visit(child.id, length)?,
                None => ahead.push((child, depth + 1, (!page.is_leaf()).then_some((page, index)))),
            }
        }
        if bulk.is_none() {
            prefetch_pages(pages, ahead[first_unread..].iter().map(|(child, ..)| child.id));
        }
    }
    Ok(())
}

/// Adds the children of `page` to `out`, including the root pages of buckets.
fn children(pages: &Pages, page: Page<'_>, out: &mut Vec<Pointer>) -> Result<(), Error> {
    for index in 0..page.count() {
        if !page.is_leaf() {
            out.push(pages.child(page, index)?.1);
            continue;
        }
        let row = pages.leaf_row(page, index)?;
        if row.bucket {
            out.extend(bucket_root(pages, page.id, row.value)?);
        }
    }
    Ok(())
}

/// The root page of the bucket that a row's value describes; `None` if the bucket is stored inline.
pub(crate) fn bucket_root(
    pages: &Pages,
    page: u64,
    value: &[u8],
) -> Result<Option<Pointer>, Error> {
    let root = pages.stored_bucket(page, value)?.root;
    if root.id != 0 {
        return Ok(Some(root));
    }
    let inline = Page::inline(page, value).map_err(|what| pages.damaged(page, what))?;
    for index in 0..inline.count() {
        if pages.leaf_row(inline, index)?.bucket {
            return Err(pages.damaged(page, "bucket inside an inline bucket"));
        }
    }
    Ok(None)
}

//! Iterates over a bucket in key order.

use crate::bulk::BulkRead;
use crate::layout::Page;
use crate::pages::{DEPTH_MAX, Pages};
use crate::{Error, Leaves};

/// An element that a cursor returns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Item<'tx> {
    /// The key, or the name of a bucket.
    pub key: &'tx [u8],
    /// The value; empty for a bucket.
    pub value: &'tx [u8],
    /// Whether the element holds a bucket.
    pub is_bucket: bool,
}

/// A position in a bucket: on an element, before the first one, or after the last one.
///
/// Iteration terminates on any input: it accepts keys only in ascending or only in descending
/// order, and so fails at a cycle in a corrupted tree.
#[derive(Clone, Debug)]
pub struct Cursor<'tx> {
    pages: &'tx Pages,
    root: Page<'tx>,
    /// From the root to a leaf; empty before the first and after the last element.
    stack: Vec<Frame<'tx>>,
    /// If `stack` is empty: whether the cursor is after the last element, and not before the first
    /// one.
    is_past_end: bool,
    bulk: Option<Box<BulkRead>>,
    leaves: Option<Box<Leaves>>,
}

#[derive(Clone, Copy, Debug)]
struct Frame<'tx> {
    page: Page<'tx>,
    index: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Direction {
    Forward,
    Backward,
}

impl<'tx> Cursor<'tx> {
    pub(crate) fn new(pages: &'tx Pages, root: Page<'tx>) -> Self {
        Self { pages, root, stack: Vec::new(), is_past_end: false, bulk: None, leaves: None }
    }

    /// Makes this a cursor for one pass over many elements in ascending order. If the file is too
    /// large for the page cache, what it reads does not stay there. An element should be used
    /// before the cursor has moved on by megabytes.
    #[must_use]
    pub fn in_bulk(self) -> Self {
        Self { bulk: BulkRead::new(self.pages).map(Box::new), ..self }
    }

    /// Makes this cursor remember the leaves that it reads, for [`Cursor::into_leaves`].
    #[must_use]
    pub fn with_leaves(self) -> Self {
        Self { leaves: Some(Box::new(Leaves::new(self.pages))), ..self }
    }

    /// The leaves that were read since [`Cursor::with_leaves`], for
    /// [`Db::find_free_pages`](crate::Db::find_free_pages).
    #[must_use]
    pub fn into_leaves(self) -> Option<Box<Leaves>> {
        self.leaves
    }

    /// Goes to the first element.
    pub fn first(&mut self) -> Result<Option<Item<'tx>>, Error> {
        self.seek_end(Direction::Forward)
    }

    /// Goes to the last element.
    pub fn last(&mut self) -> Result<Option<Item<'tx>>, Error> {
        self.seek_end(Direction::Backward)
    }

    /// Goes to the first element whose key is at least `key`.
    pub fn seek(&mut self, key: &[u8]) -> Result<Option<Item<'tx>>, Error> {
        self.stack.clear();
        let mut page = self.root;
        loop {
            let corruption_error = || self.pages.corrupted(page.id, "a row lies outside the page");
            if page.is_leaf() {
                let index = match page.search(key).ok_or_else(corruption_error)? {
                    Ok(pos) | Err(pos) => pos,
                };
                self.stack.push(Frame { page, index });
                break;
            }
            let index = page.search_branch(key).ok_or_else(corruption_error)?;
            self.stack.push(Frame { page, index });
            page = self.child(page, index)?;
        }
        let Some(top) = self.stack.last() else { return Ok(None) };
        if top.index < top.page.count() {
            return self.item();
        }
        self.next_leaf(Direction::Forward, None)
    }

    /// Goes to the next element; from before the first element, to the first one.
    #[expect(
        clippy::should_implement_trait,
        reason = "returns a `Result`, unlike `Iterator::next`"
    )]
    pub fn next(&mut self) -> Result<Option<Item<'tx>>, Error> {
        let Some(top) = self.stack.last_mut() else {
            return if self.is_past_end { Ok(None) } else { self.first() };
        };
        if top.index + 1 < top.page.count() {
            top.index += 1;
            return self.item();
        }
        let previous_key = top.page.key(top.index);
        self.next_leaf(Direction::Forward, previous_key)
    }

    /// Goes to the previous element; from after the last element, to the last one.
    pub fn prev(&mut self) -> Result<Option<Item<'tx>>, Error> {
        let Some(top) = self.stack.last_mut() else {
            return if self.is_past_end { self.last() } else { Ok(None) };
        };
        if top.index > 0 {
            top.index -= 1;
            return self.item();
        }
        let previous_key = top.page.key(top.index);
        self.next_leaf(Direction::Backward, previous_key)
    }

    fn seek_end(&mut self, direction: Direction) -> Result<Option<Item<'tx>>, Error> {
        self.stack.clear();
        self.descend(self.root, direction)?;
        match self.stack.last() {
            Some(top) if top.page.count() > 0 => self.item(),
            _ => self.next_leaf(direction, None),
        }
    }

    /// Goes to the nearest element in another leaf, skipping empty leaves, which bbolt leaves
    /// behind within a transaction. `previous_key` is the key that the cursor comes from.
    fn next_leaf(
        &mut self,
        direction: Direction,
        previous_key: Option<&'tx [u8]>,
    ) -> Result<Option<Item<'tx>>, Error> {
        for _ in 0..self.pages.meta.high_water {
            if !self.step_to_adjacent_leaf(direction)? {
                self.stack.clear();
                self.is_past_end = direction == Direction::Forward;
                return Ok(None);
            }
            let Some(Frame { page, .. }) = self.stack.last().copied() else { return Ok(None) };
            if page.count() == 0 {
                continue;
            }
            let item = self.item()?;
            let in_order = match (previous_key, &item, direction) {
                (Some(previous_key), Some(item), Direction::Forward) => previous_key < item.key,
                (Some(previous_key), Some(item), Direction::Backward) => previous_key > item.key,
                _ => true,
            };
            return if in_order {
                Ok(item)
            } else {
                Err(self.pages.corrupted(page.id, "keys are not in order across pages"))
            };
        }
        Err(self.pages.corrupted(self.root.id, "more leaves than pages"))
    }

    /// Goes from the current leaf to the next one in this direction; `false` at the last leaf.
    fn step_to_adjacent_leaf(&mut self, direction: Direction) -> Result<bool, Error> {
        self.stack.pop();
        while let Some(frame) = self.stack.last_mut() {
            let next = match direction {
                Direction::Forward => frame.index + 1,
                Direction::Backward => frame.index.wrapping_sub(1),
            };
            if next < frame.page.count() {
                frame.index = next;
                let page = frame.page;
                let child = self.child(page, next)?;
                self.descend(child, direction)?;
                return Ok(true);
            }
            self.stack.pop();
        }
        Ok(false)
    }

    /// Pushes the path from `page` to its first leaf, or to its last one when going backward.
    fn descend(&mut self, mut page: Page<'tx>, direction: Direction) -> Result<(), Error> {
        loop {
            let index = match direction {
                Direction::Forward => 0,
                Direction::Backward => page.count().saturating_sub(1),
            };
            self.stack.push(Frame { page, index });
            if page.is_leaf() {
                return Ok(());
            }
            page = self.child(page, index)?;
        }
    }

    fn child(&mut self, page: Page<'tx>, index: usize) -> Result<Page<'tx>, Error> {
        if self.stack.len() > DEPTH_MAX {
            return Err(self.pages.corrupted(page.id, "tree too deep"));
        }
        if let Some(bulk) = &mut self.bulk {
            bulk.before_child(page, index, self.stack.len() - 1);
        }
        let (key, pointer) = self.pages.child(page, index)?;
        let child = self.pages.page(pointer)?;
        if let Some(leaves) = &mut self.leaves {
            leaves.add(self.pages, key, child);
        }
        Ok(child)
    }

    /// The element that the cursor is on.
    fn item(&self) -> Result<Option<Item<'tx>>, Error> {
        let Some(top) = self.stack.last() else { return Ok(None) };
        let element = self.pages.leaf_element(top.page, top.index)?;
        let value = if element.bucket { &[] } else { element.value };
        Ok(Some(Item { key: element.key, value, is_bucket: element.bucket }))
    }

    /// The bucket that the cursor is on, if it is on one.
    pub fn bucket(&self) -> Result<Option<crate::Bucket<'tx>>, Error> {
        let Some(top) = self.stack.last() else { return Ok(None) };
        match self.pages.leaf_element(top.page, top.index)? {
            element if element.bucket => {
                crate::Bucket::open(self.pages, top.page.id, element.value).map(Some)
            }
            _ => Ok(None),
        }
    }
}

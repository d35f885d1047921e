//! Pages loaded into memory to be changed.

use bytes::Bytes;

use crate::Error;
use crate::layout::{PAGE_HEADER_BYTES, Page, Pointer, ROW_HEADER_BYTES};
use crate::pages::{DEPTH_MAX, Pages};

/// A value of this size is shared instead of copied. Removing it may free its memory at once, since
/// a transaction that removes many would otherwise hold them all.
const LARGE_VALUE_BYTES: u32 = 4 << 10;

/// A page of a tree in memory, with the nodes under it that have been loaded.
#[derive(Debug)]
pub(crate) struct Node {
    /// The ID of the page that the node was loaded from, and its length in pages; `None` if the
    /// node is new.
    pub(crate) page: Option<(u64, u64)>,
    /// Whether the node's own elements differ from its page; changes further down in the tree do
    /// not count.
    pub(crate) dirty: bool,
    /// Whether elements were removed, so that the node may have become too small.
    pub(crate) unbalanced: bool,
    /// The keys and values to which the elements refer.
    data: Vec<u8>,
    /// The values that are not in `data`.
    shared: Vec<Bytes>,
    pub(crate) rows: Rows,
}

/// The elements of a node, ascending.
#[derive(Debug)]
pub(crate) enum Rows {
    Leaf(Vec<LeafRow>),
    Branch(Vec<BranchRow>),
}

/// The position of an element's key, which is directly followed by the value unless that is shared.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LeafRow {
    at: usize,
    key_len: u32,
    value_len: u32,
    /// The value's position in [`Node::shared`].
    shared_at: Option<u32>,
    pub(crate) bucket: bool,
}

/// A key and the child that it leads to, which is a page or a loaded node.
#[derive(Debug)]
pub(crate) struct BranchRow {
    at: usize,
    key_len: u32,
    /// The page of the child; has no meaning once `child` is set.
    pub(crate) pointer: Pointer,
    pub(crate) child: Option<Box<Node>>,
}

impl BranchRow {
    fn new(at: usize, key: &[u8], pointer: Pointer) -> Self {
        Self { at, key_len: key.len() as u32, pointer, child: None }
    }
}

impl Node {
    pub(crate) fn empty_leaf() -> Self {
        Self {
            page: None,
            dirty: true,
            unbalanced: false,
            data: Vec::new(),
            shared: Vec::new(),
            rows: Rows::Leaf(Vec::new()),
        }
    }

    /// Creates a branch over pages, given their first keys and pointers.
    pub(crate) fn branch(children: &[(Vec<u8>, Pointer)]) -> Self {
        let mut node = Self { rows: Rows::Branch(Vec::new()), ..Self::empty_leaf() };
        for (key, pointer) in children {
            node.push_branch(key, *pointer);
        }
        node
    }

    /// Loads a page of the file. It is verified here, so that corruption never gets a new checksum.
    pub(crate) fn load(pages: &Pages, pointer: Pointer) -> Result<Self, Error> {
        Self::from_own_page(pages, pages.page(pointer)?, &[])
    }

    fn from_own_page(pages: &Pages, page: Page<'_>, deleted: &[&[u8]]) -> Result<Self, Error> {
        Ok(Self { page: Some(pages.extent(page)), ..Self::from_page(pages, page, deleted)? })
    }

    /// Creates a node with the elements of a page, which does not count as the node's own page. It
    /// leaves out the values of the keys in `deleted`, which should be in ascending order.
    pub(crate) fn from_page(
        pages: &Pages,
        page: Page<'_>,
        deleted: &[&[u8]],
    ) -> Result<Self, Error> {
        let start = page.bytes().as_ptr() as usize;
        let place = |bytes: &[u8]| bytes.as_ptr() as usize - start;
        let mut total = PAGE_HEADER_BYTES;
        let rows = if page.is_leaf() {
            let mut deleted = deleted.iter().copied().peekable();
            let mut rows = Vec::with_capacity(page.count() + 1);
            for index in 0..page.count() {
                let row = pages.leaf_row(page, index)?;
                total += ROW_HEADER_BYTES + row.key.len() + row.value.len();
                while deleted.next_if(|key| *key < row.key).is_some() {}
                if deleted.peek() == Some(&row.key) && !row.bucket {
                    continue;
                }
                rows.push(LeafRow {
                    at: place(row.key),
                    key_len: row.key.len() as u32,
                    value_len: row.value.len() as u32,
                    shared_at: None,
                    bucket: row.bucket,
                });
            }
            Rows::Leaf(rows)
        } else {
            let mut rows = Vec::with_capacity(page.count() + 1);
            for index in 0..page.count() {
                let (key, pointer) = pages.child(page, index)?;
                total += ROW_HEADER_BYTES + key.len() + pointer.checksum_bytes();
                rows.push(BranchRow::new(place(key), key, pointer));
            }
            Rows::Branch(rows)
        };
        if total > page.bytes().len() {
            return Err(pages.corrupted(page.id, "rows overlap"));
        }
        let mut node = Self { rows, ..Self::empty_leaf() };
        node.dirty = node.len() < page.count();
        node.unbalanced = node.dirty;
        if node.dirty {
            node.copy_rows_from(page.bytes());
        } else {
            node.data = page.bytes().to_vec();
        }
        Ok(node)
    }

    pub(crate) fn len(&self) -> usize {
        match &self.rows {
            Rows::Leaf(rows) => rows.len(),
            Rows::Branch(rows) => rows.len(),
        }
    }

    pub(crate) fn key(&self, index: usize) -> &[u8] {
        let (at, len) = match &self.rows {
            Rows::Leaf(rows) => (rows[index].at, rows[index].key_len),
            Rows::Branch(rows) => (rows[index].at, rows[index].key_len),
        };
        &self.data[at..at + len as usize]
    }

    pub(crate) fn value(&self, row: LeafRow) -> &[u8] {
        if let Some(at) = row.shared_at {
            return &self.shared[at as usize];
        }
        let start = row.at + row.key_len as usize;
        &self.data[start..start + row.value_len as usize]
    }

    /// The bytes that an element takes on a page.
    pub(crate) fn row_size(&self, index: usize) -> usize {
        ROW_HEADER_BYTES
            + match &self.rows {
                Rows::Leaf(rows) => rows[index].key_len as usize + rows[index].value_len as usize,
                Rows::Branch(rows) => {
                    rows[index].key_len as usize + rows[index].pointer.checksum_bytes()
                }
            }
    }

    /// The bytes that the node takes on a page.
    pub(crate) fn size(&self) -> usize {
        (0..self.len()).map(|index| self.row_size(index)).sum::<usize>() + PAGE_HEADER_BYTES
    }

    pub(crate) fn search(&self, key: &[u8]) -> Result<usize, usize> {
        let len = self.len();
        // Most writes go to the end of a bucket.
        match len.checked_sub(1).map(|last| self.key(last).cmp(key)) {
            None => return Err(0),
            Some(std::cmp::Ordering::Less) => return Err(len),
            Some(std::cmp::Ordering::Equal) => return Ok(len - 1),
            Some(std::cmp::Ordering::Greater) => {}
        }
        let mut low = 0;
        let mut high = len - 1;
        while low < high {
            let middle = low.midpoint(high);
            match self.key(middle).cmp(key) {
                std::cmp::Ordering::Less => low = middle + 1,
                std::cmp::Ordering::Equal => return Ok(middle),
                std::cmp::Ordering::Greater => high = middle,
            }
        }
        Err(low)
    }

    /// The element of a branch under which `key` belongs.
    pub(crate) fn search_branch(&self, key: &[u8]) -> usize {
        match self.search(key) {
            Ok(at) => at,
            Err(at) => at.saturating_sub(1),
        }
    }

    /// Searches for the element of `key` in the tree under this node, as far as the nodes have been
    /// loaded. The error is the page where the search has to continue.
    pub(crate) fn find(&self, key: &[u8]) -> Result<Option<(bool, &[u8])>, Pointer> {
        let mut node = self;
        loop {
            match &node.rows {
                Rows::Leaf(rows) => {
                    let row = node.search(key).ok().map(|at| rows[at]);
                    return Ok(row.map(|row| (row.bucket, node.value(row))));
                }
                Rows::Branch(rows) if rows.is_empty() => return Ok(None),
                Rows::Branch(rows) => {
                    let row = &rows[node.search_branch(key)];
                    node = row.child.as_deref().ok_or(row.pointer)?;
                }
            }
        }
    }

    /// Returns the leaf where `key` belongs, and loads all nodes on the way to it.
    pub(crate) fn leaf_mut(&mut self, pages: &Pages, key: &[u8]) -> Result<&mut Self, Error> {
        self.leaf_or_load(pages, key, |pointer| Self::load(pages, pointer))
    }

    fn leaf_or_load(
        &mut self,
        pages: &Pages,
        key: &[u8],
        mut load: impl FnMut(Pointer) -> Result<Self, Error>,
    ) -> Result<&mut Self, Error> {
        let mut node = self;
        for _ in 0..DEPTH_MAX {
            if matches!(node.rows, Rows::Leaf(_)) {
                return Ok(node);
            }
            let at = node.search_branch(key);
            node = node.child_or_load(at, &mut load)?;
        }
        let page = node.page.map_or(0, |(id, _)| id);
        Err(pages.corrupted(page, "tree too deep"))
    }

    /// The node under the `index`-th element of a branch, if it has been loaded.
    pub(crate) fn loaded_child(&self, index: usize) -> Option<&Self> {
        let Rows::Branch(rows) = &self.rows else { panic!("a leaf has no nodes under it") };
        rows[index].child.as_deref()
    }

    /// Returns the node under the `index`-th element of a branch, and loads it if necessary.
    pub(crate) fn child_mut(&mut self, pages: &Pages, index: usize) -> Result<&mut Self, Error> {
        self.child_or_load(index, |pointer| Self::load(pages, pointer))
    }

    fn child_or_load(
        &mut self,
        index: usize,
        load: impl FnOnce(Pointer) -> Result<Self, Error>,
    ) -> Result<&mut Self, Error> {
        let Rows::Branch(rows) = &mut self.rows else { panic!("a leaf has no nodes under it") };
        let row = &mut rows[index];
        match &mut row.child {
            Some(child) => Ok(child),
            empty => Ok(empty.insert(Box::new(load(row.pointer)?))),
        }
    }

    /// Sets an element of this leaf. An existing element must be of the same kind, a value or a
    /// bucket.
    pub(crate) fn put(&mut self, key: &[u8], value: &[u8], bucket: bool) -> Result<(), Error> {
        let found = self.search(key);
        let Rows::Leaf(rows) = &mut self.rows else { panic!("only a leaf has values") };
        let value_len = value.len() as u32;
        if let Ok(index) = found {
            let row = rows[index];
            if row.bucket != bucket {
                return Err(Error::IncompatibleValue);
            }
            if row.value_len == value_len && row.shared_at.is_none() {
                let start = row.at + row.key_len as usize;
                self.data[start..start + value.len()].copy_from_slice(value);
                self.dirty = true;
                return Ok(());
            }
        }
        self.dirty = true;
        let at = self.data.len();
        self.data.extend_from_slice(key);
        self.data.extend_from_slice(value);
        let row = LeafRow { at, key_len: key.len() as u32, value_len, shared_at: None, bucket };
        match found {
            Ok(index) => rows[index] = row,
            Err(index) => rows.insert(index, row),
        }
        Ok(())
    }

    /// Like [`Node::put`] for a value, which it does not copy if it is large.
    pub(crate) fn put_shared(&mut self, key: &[u8], value: &Bytes) -> Result<(), Error> {
        if value.len() < LARGE_VALUE_BYTES as usize {
            return self.put(key, value, false);
        }
        self.put(key, b"", false)?;
        let index = self.search(key).expect("set above");
        let Rows::Leaf(rows) = &mut self.rows else { panic!("only a leaf has values") };
        rows[index].value_len = value.len() as u32;
        rows[index].shared_at = Some(self.shared.len() as u32);
        self.shared.push(value.clone());
        Ok(())
    }

    /// Removes values from the tree under this node, and returns how many of them existed.
    pub(crate) fn delete_values(&mut self, pages: &Pages, keys: &[&[u8]]) -> Result<usize, Error> {
        let mut removed = 0;
        for (at, key) in keys.iter().enumerate() {
            let leaf = self.leaf_or_load(pages, key, |pointer| {
                let page = pages.page(pointer)?;
                let node = Self::from_own_page(pages, page, &keys[at..])?;
                removed += page.count() - node.len();
                Ok(node)
            })?;
            let Ok(index) = leaf.search(key) else { continue };
            if matches!(&leaf.rows, Rows::Leaf(rows) if rows[index].bucket) {
                return Err(Error::IncompatibleValue);
            }
            leaf.remove_row(index);
            removed += 1;
        }
        Ok(removed)
    }

    /// Removes the element of `key` from this leaf.
    pub(crate) fn delete(&mut self, key: &[u8]) {
        if let Ok(index) = self.search(key) {
            self.remove_row(index);
        }
    }

    fn remove_row(&mut self, index: usize) {
        let Rows::Leaf(rows) = &mut self.rows else { panic!("only a leaf has values") };
        let is_large = rows.remove(index).value_len >= LARGE_VALUE_BYTES;
        self.dirty = true;
        self.unbalanced = true;
        if is_large && self.size() < self.data.len() / 2 {
            let old = std::mem::take(&mut self.data);
            self.copy_rows_from(&old);
        }
    }

    /// Replaces the data of this leaf by the parts of `source` to which its elements refer.
    fn copy_rows_from(&mut self, source: &[u8]) {
        let mut data = Vec::with_capacity(self.size());
        let Rows::Leaf(rows) = &mut self.rows else { panic!("only a leaf has values") };
        for row in rows {
            let start = std::mem::replace(&mut row.at, data.len());
            let value_len = if row.shared_at.is_none() { row.value_len } else { 0 };
            let length = row.key_len as usize + value_len as usize;
            data.extend_from_slice(&source[start..start + length]);
        }
        self.data = data;
    }

    /// Adds an element after the last one of this branch.
    pub(crate) fn push_branch(&mut self, key: &[u8], pointer: Pointer) {
        let Rows::Branch(rows) = &mut self.rows else { panic!("only a branch has pages") };
        let at = self.data.len();
        self.data.extend_from_slice(key);
        rows.push(BranchRow::new(at, key, pointer));
    }

    /// Calls `write` for each loaded child of a branch, and replaces the child's element by
    /// elements for the pages it was written to.
    pub(crate) fn replace_children(
        &mut self,
        mut write: impl FnMut(Box<Self>) -> Result<Written, Error>,
    ) -> Result<(), Error> {
        let Rows::Branch(rows) = &mut self.rows else { panic!("only a branch has pages") };
        if rows.iter().all(|row| row.child.is_none()) {
            return Ok(());
        }
        let old = std::mem::take(rows);
        let mut new = Vec::with_capacity(old.len());
        for mut row in old {
            let Some(child) = row.child.take() else {
                new.push(row);
                continue;
            };
            match write(child)? {
                Written::Unchanged => new.push(row),
                Written::Pages(pages) => {
                    self.dirty = true;
                    for (key, pointer) in pages {
                        let at = self.data.len();
                        self.data.extend_from_slice(&key);
                        new.push(BranchRow::new(at, &key, pointer));
                    }
                }
            }
        }
        self.rows = Rows::Branch(new);
        Ok(())
    }

    /// Removes the `index`-th element of a branch and returns the node under it, if it was loaded.
    pub(crate) fn remove_child(&mut self, index: usize) -> Option<Box<Self>> {
        let Rows::Branch(rows) = &mut self.rows else { panic!("only a branch has pages") };
        self.dirty = true;
        self.unbalanced = true;
        rows.remove(index).child
    }

    pub(crate) fn is_leaf(&self) -> bool {
        matches!(self.rows, Rows::Leaf(_))
    }

    /// Appends the elements of `other`, the next node on the same level.
    pub(crate) fn append(&mut self, mut other: Self) {
        let shift = self.data.len();
        self.data.append(&mut other.data);
        let shared_shift = self.shared.len() as u32;
        self.shared.append(&mut other.shared);
        match (&mut self.rows, other.rows) {
            (Rows::Leaf(rows), Rows::Leaf(more)) => {
                rows.extend(more.into_iter().map(|row| LeafRow {
                    at: row.at + shift,
                    shared_at: row.shared_at.map(|at| at + shared_shift),
                    ..row
                }));
            }
            (Rows::Branch(rows), Rows::Branch(more)) => {
                rows.extend(more.into_iter().map(|row| BranchRow { at: row.at + shift, ..row }));
            }
            _ => panic!("neighbours lie on one level"),
        }
        self.dirty = true;
    }
}

/// The result of writing a node.
#[derive(Debug)]
pub(crate) enum Written {
    /// The node has not changed.
    Unchanged,
    /// The first keys and the pointers of the pages that now hold the node's elements.
    Pages(Vec<(Vec<u8>, Pointer)>),
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leaf_does_not_keep_the_large_values_that_were_removed() {
        let value = |key: u8| vec![key; 10_000];
        let mut leaf = Node::empty_leaf();
        for key in 0..8 {
            leaf.put(&[key], &value(key), false).expect("a value");
        }
        let mut left = vec![3, 0, 7, 5, 1, 6, 2, 4];
        while let Some(removed) = left.pop() {
            leaf.delete(&[removed]);
            assert!(leaf.data.capacity() <= 4 * leaf.size(), "{} rows", left.len());
            for key in &left {
                assert_eq!(leaf.find(&[*key]), Ok(Some((false, &value(*key)[..]))));
            }
        }
    }
}

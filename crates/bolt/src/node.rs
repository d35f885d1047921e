//! Pages loaded into memory to be changed.

use bytes::Bytes;

use crate::Error;
use crate::layout::{ELEMENT_HEADER_BYTES, PAGE_HEADER_BYTES, Page, Pointer};
use crate::pages::{DEPTH_MAX, Extent, Pages};

/// A value of this size is shared instead of copied. Removing it may free its memory at once, since
/// a transaction that removes many would otherwise hold them all.
const LARGE_VALUE_BYTES: u32 = 4 << 10;

/// A page of a tree in memory, with the nodes under it that have been loaded.
#[derive(Debug)]
pub(crate) struct Node {
    /// The pages that the node was loaded from; `None` if the node is new.
    pub(crate) page: Option<Extent>,
    /// Whether the node's own elements differ from its page; changes further down in the tree do
    /// not count.
    pub(crate) dirty: bool,
    /// Whether elements were removed, so that the node may have become too small.
    pub(crate) unbalanced: bool,
    /// The keys and values to which the elements refer.
    data: Vec<u8>,
    /// The values that are not in `data`.
    shared_values: Vec<Bytes>,
    pub(crate) elements: Elements,
}

/// The elements of a node, ascending.
#[derive(Debug)]
pub(crate) enum Elements {
    Leaf(Vec<LeafElement>),
    Branch(Vec<BranchElement>),
}

/// The position of an element's key, which is directly followed by the value unless that is shared.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LeafElement {
    offset: usize,
    key_len: u32,
    value_len: u32,
    /// The value's position in [`Node::shared_values`].
    shared_value_index: Option<u32>,
    pub(crate) bucket: bool,
}

/// A key and the child that it leads to, which is a page or a loaded node.
#[derive(Debug)]
pub(crate) struct BranchElement {
    offset: usize,
    key_len: u32,
    /// The page of the child; has no meaning once `child` is set.
    pub(crate) pointer: Pointer,
    pub(crate) child: Option<Box<Node>>,
}

/// The value of a leaf element.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LeafValue<'a> {
    Data(&'a [u8]),
    /// The header of a nested bucket, and its inline page if it has one.
    Bucket(&'a [u8]),
}

impl<'a> LeafValue<'a> {
    pub(crate) fn new(is_bucket: bool, value: &'a [u8]) -> Self {
        if is_bucket { Self::Bucket(value) } else { Self::Data(value) }
    }
}

impl BranchElement {
    fn new(offset: usize, key: &[u8], pointer: Pointer) -> Self {
        Self { offset, key_len: key.len() as u32, pointer, child: None }
    }
}

impl Node {
    pub(crate) fn empty_leaf() -> Self {
        Self {
            page: None,
            dirty: true,
            unbalanced: false,
            data: Vec::new(),
            shared_values: Vec::new(),
            elements: Elements::Leaf(Vec::new()),
        }
    }

    /// Creates a branch over pages, given their first keys and pointers.
    pub(crate) fn branch(children: &[(Vec<u8>, Pointer)]) -> Self {
        let mut node = Self { elements: Elements::Branch(Vec::new()), ..Self::empty_leaf() };
        for (key, pointer) in children {
            node.push_branch(key, *pointer);
        }
        node
    }

    /// Loads a page of the file. It is verified here, so that corruption never gets a new checksum.
    pub(crate) fn load(pages: &Pages, pointer: Pointer) -> Result<Self, Error> {
        Self::from_backing_page(pages, pages.page(pointer)?, &[])
    }

    fn from_backing_page(
        pages: &Pages,
        page: Page<'_>,
        deleted_keys: &[&[u8]],
    ) -> Result<Self, Error> {
        Ok(Self { page: Some(pages.extent(page)), ..Self::from_page(pages, page, deleted_keys)? })
    }

    /// Creates a node with the elements of a page, which does not count as the node's own page. It
    /// leaves out the values of the keys in `deleted_keys`, which should be in ascending order.
    pub(crate) fn from_page(
        pages: &Pages,
        page: Page<'_>,
        deleted_keys: &[&[u8]],
    ) -> Result<Self, Error> {
        let start = page.bytes().as_ptr() as usize;
        let offset_of = |bytes: &[u8]| bytes.as_ptr() as usize - start;
        let mut total_bytes = PAGE_HEADER_BYTES;
        let elements = if page.is_leaf() {
            let mut deleted_keys = deleted_keys.iter().copied().peekable();
            let mut elements = Vec::with_capacity(page.count() + 1);
            for index in 0..page.count() {
                let element = pages.leaf_element(page, index)?;
                total_bytes += ELEMENT_HEADER_BYTES + element.key.len() + element.value.len();
                while deleted_keys.next_if(|key| *key < element.key).is_some() {}
                if deleted_keys.peek() == Some(&element.key) && !element.bucket {
                    continue;
                }
                elements.push(LeafElement {
                    offset: offset_of(element.key),
                    key_len: element.key.len() as u32,
                    value_len: element.value.len() as u32,
                    shared_value_index: None,
                    bucket: element.bucket,
                });
            }
            Elements::Leaf(elements)
        } else {
            let mut elements = Vec::with_capacity(page.count() + 1);
            for index in 0..page.count() {
                let (key, pointer) = pages.child(page, index)?;
                total_bytes += ELEMENT_HEADER_BYTES + key.len() + pointer.checksum_bytes();
                elements.push(BranchElement::new(offset_of(key), key, pointer));
            }
            Elements::Branch(elements)
        };
        if total_bytes > page.bytes().len() {
            return Err(pages.corrupted(page.id, "rows overlap"));
        }
        let mut node = Self { elements, ..Self::empty_leaf() };
        node.dirty = node.len() < page.count();
        node.unbalanced = node.dirty;
        if node.dirty {
            node.copy_elements_from(page.bytes());
        } else {
            node.data = page.bytes().to_vec();
        }
        Ok(node)
    }

    pub(crate) fn len(&self) -> usize {
        match &self.elements {
            Elements::Leaf(elements) => elements.len(),
            Elements::Branch(elements) => elements.len(),
        }
    }

    pub(crate) fn key(&self, index: usize) -> &[u8] {
        let (offset, len) = match &self.elements {
            Elements::Leaf(elements) => (elements[index].offset, elements[index].key_len),
            Elements::Branch(elements) => (elements[index].offset, elements[index].key_len),
        };
        &self.data[offset..offset + len as usize]
    }

    pub(crate) fn value(&self, element: LeafElement) -> &[u8] {
        if let Some(index) = element.shared_value_index {
            return &self.shared_values[index as usize];
        }
        let start = element.offset + element.key_len as usize;
        &self.data[start..start + element.value_len as usize]
    }

    /// The bytes that an element takes on a page.
    pub(crate) fn element_size(&self, index: usize) -> usize {
        ELEMENT_HEADER_BYTES
            + match &self.elements {
                Elements::Leaf(elements) => {
                    elements[index].key_len as usize + elements[index].value_len as usize
                }
                Elements::Branch(elements) => {
                    elements[index].key_len as usize + elements[index].pointer.checksum_bytes()
                }
            }
    }

    /// The bytes that the node takes on a page.
    pub(crate) fn size(&self) -> usize {
        (0..self.len()).map(|index| self.element_size(index)).sum::<usize>() + PAGE_HEADER_BYTES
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
            Ok(index) => index,
            Err(index) => index.saturating_sub(1),
        }
    }

    /// Searches for the element of `key` in the tree under this node, as far as the nodes have been
    /// loaded. The error is the page where the search has to continue.
    pub(crate) fn find(&self, key: &[u8]) -> Result<Option<LeafValue<'_>>, Pointer> {
        let mut node = self;
        loop {
            match &node.elements {
                Elements::Leaf(elements) => {
                    let element = node.search(key).ok().map(|index| elements[index]);
                    return Ok(
                        element.map(|element| LeafValue::new(element.bucket, node.value(element)))
                    );
                }
                Elements::Branch(elements) if elements.is_empty() => return Ok(None),
                Elements::Branch(elements) => {
                    let element = &elements[node.search_branch(key)];
                    node = element.child.as_deref().ok_or(element.pointer)?;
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
            if matches!(node.elements, Elements::Leaf(_)) {
                return Ok(node);
            }
            let index = node.search_branch(key);
            node = node.child_or_load(index, &mut load)?;
        }
        let page = node.page.map_or(0, |extent| extent.id);
        Err(pages.corrupted(page, "tree too deep"))
    }

    /// The node under the `index`-th element of a branch, if it has been loaded.
    pub(crate) fn loaded_child(&self, index: usize) -> Option<&Self> {
        let Elements::Branch(elements) = &self.elements else {
            panic!("a leaf has no nodes under it")
        };
        elements[index].child.as_deref()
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
        let Elements::Branch(elements) = &mut self.elements else {
            panic!("a leaf has no nodes under it")
        };
        let element = &mut elements[index];
        match &mut element.child {
            Some(child) => Ok(child),
            empty => Ok(empty.insert(Box::new(load(element.pointer)?))),
        }
    }

    /// Sets an element of this leaf. An existing element must be of the same kind, a value or a
    /// bucket.
    pub(crate) fn put(&mut self, key: &[u8], value: &[u8], bucket: bool) -> Result<(), Error> {
        let position = self.search(key);
        let Elements::Leaf(elements) = &mut self.elements else { panic!("only a leaf has values") };
        let value_len = value.len() as u32;
        if let Ok(index) = position {
            let element = elements[index];
            if element.bucket != bucket {
                return Err(Error::IncompatibleValue);
            }
            if element.value_len == value_len && element.shared_value_index.is_none() {
                let start = element.offset + element.key_len as usize;
                self.data[start..start + value.len()].copy_from_slice(value);
                self.dirty = true;
                return Ok(());
            }
        }
        self.dirty = true;
        let offset = self.data.len();
        self.data.extend_from_slice(key);
        self.data.extend_from_slice(value);
        let element = LeafElement {
            offset,
            key_len: key.len() as u32,
            value_len,
            shared_value_index: None,
            bucket,
        };
        match position {
            Ok(index) => elements[index] = element,
            Err(index) => elements.insert(index, element),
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
        let Elements::Leaf(elements) = &mut self.elements else { panic!("only a leaf has values") };
        elements[index].value_len = value.len() as u32;
        elements[index].shared_value_index = Some(self.shared_values.len() as u32);
        self.shared_values.push(value.clone());
        Ok(())
    }

    /// Removes values from the tree under this node, and returns how many of them existed.
    pub(crate) fn delete_values(&mut self, pages: &Pages, keys: &[&[u8]]) -> Result<usize, Error> {
        let mut removed = 0;
        for (pos, key) in keys.iter().enumerate() {
            let leaf = self.leaf_or_load(pages, key, |pointer| {
                let page = pages.page(pointer)?;
                let node = Self::from_backing_page(pages, page, &keys[pos..])?;
                removed += page.count() - node.len();
                Ok(node)
            })?;
            let Ok(index) = leaf.search(key) else { continue };
            if matches!(&leaf.elements, Elements::Leaf(elements) if elements[index].bucket) {
                return Err(Error::IncompatibleValue);
            }
            leaf.remove_element(index);
            removed += 1;
        }
        Ok(removed)
    }

    /// Removes the element of `key` from this leaf.
    pub(crate) fn delete(&mut self, key: &[u8]) {
        if let Ok(index) = self.search(key) {
            self.remove_element(index);
        }
    }

    fn remove_element(&mut self, index: usize) {
        let Elements::Leaf(elements) = &mut self.elements else { panic!("only a leaf has values") };
        let is_large = elements.remove(index).value_len >= LARGE_VALUE_BYTES;
        self.dirty = true;
        self.unbalanced = true;
        if is_large && self.size() < self.data.len() / 2 {
            let old_data = std::mem::take(&mut self.data);
            self.copy_elements_from(&old_data);
        }
    }

    /// Replaces the data of this leaf by the parts of `source` to which its elements refer.
    fn copy_elements_from(&mut self, source: &[u8]) {
        let mut data = Vec::with_capacity(self.size());
        let Elements::Leaf(elements) = &mut self.elements else { panic!("only a leaf has values") };
        for element in elements {
            let start = std::mem::replace(&mut element.offset, data.len());
            let value_len =
                if element.shared_value_index.is_none() { element.value_len } else { 0 };
            let length = element.key_len as usize + value_len as usize;
            data.extend_from_slice(&source[start..start + length]);
        }
        self.data = data;
    }

    /// Adds an element after the last one of this branch.
    pub(crate) fn push_branch(&mut self, key: &[u8], pointer: Pointer) {
        let Elements::Branch(elements) = &mut self.elements else {
            panic!("only a branch has pages")
        };
        let offset = self.data.len();
        self.data.extend_from_slice(key);
        elements.push(BranchElement::new(offset, key, pointer));
    }

    /// Calls `write` for each loaded child of a branch, and replaces the child's element by
    /// elements for the pages it was written to.
    pub(crate) fn replace_children(
        &mut self,
        mut write: impl FnMut(Box<Self>) -> Result<SpillResult, Error>,
    ) -> Result<(), Error> {
        let Elements::Branch(elements) = &mut self.elements else {
            panic!("only a branch has pages")
        };
        if elements.iter().all(|element| element.child.is_none()) {
            return Ok(());
        }
        let old_elements = std::mem::take(elements);
        let mut new_elements = Vec::with_capacity(old_elements.len());
        for mut element in old_elements {
            let Some(child) = element.child.take() else {
                new_elements.push(element);
                continue;
            };
            match write(child)? {
                SpillResult::Unchanged => new_elements.push(element),
                SpillResult::Pages(pages) => {
                    self.dirty = true;
                    for (key, pointer) in pages {
                        let offset = self.data.len();
                        self.data.extend_from_slice(&key);
                        new_elements.push(BranchElement::new(offset, &key, pointer));
                    }
                }
            }
        }
        self.elements = Elements::Branch(new_elements);
        Ok(())
    }

    /// Removes the `index`-th element of a branch and returns the node under it, if it was loaded.
    pub(crate) fn remove_child(&mut self, index: usize) -> Option<Box<Self>> {
        let Elements::Branch(elements) = &mut self.elements else {
            panic!("only a branch has pages")
        };
        self.dirty = true;
        self.unbalanced = true;
        elements.remove(index).child
    }

    pub(crate) fn is_leaf(&self) -> bool {
        matches!(self.elements, Elements::Leaf(_))
    }

    /// Appends the elements of `other`, the next node on the same level.
    pub(crate) fn append(&mut self, mut other: Self) {
        let shift = self.data.len();
        self.data.append(&mut other.data);
        let shared_shift = self.shared_values.len() as u32;
        self.shared_values.append(&mut other.shared_values);
        match (&mut self.elements, other.elements) {
            (Elements::Leaf(elements), Elements::Leaf(other_elements)) => {
                elements.extend(other_elements.into_iter().map(|element| LeafElement {
                    offset: element.offset + shift,
                    shared_value_index:
                        element.shared_value_index.map(|index| index + shared_shift),
                    ..element
                }));
            }
            (Elements::Branch(elements), Elements::Branch(other_elements)) => {
                elements.extend(
                    other_elements
                        .into_iter()
                        .map(|element| BranchElement { offset: element.offset + shift, ..element }),
                );
            }
            _ => panic!("neighbours lie on one level"),
        }
        self.dirty = true;
    }
}

/// The result of writing a node.
#[derive(Debug)]
pub(crate) enum SpillResult {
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
        let mut remaining = vec![3, 0, 7, 5, 1, 6, 2, 4];
        while let Some(removed) = remaining.pop() {
            leaf.delete(&[removed]);
            assert!(leaf.data.capacity() <= 4 * leaf.size(), "{} rows", remaining.len());
            for key in &remaining {
                assert_eq!(leaf.find(&[*key]), Ok(Some(LeafValue::Data(&value(*key)[..]))));
            }
        }
    }
}

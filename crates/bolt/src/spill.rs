//! Writes nodes back to pages: merges those that have become too small, and splits those that have
//! become too large.

use std::collections::BTreeMap;
use std::ops::Range;

use crate::Error;
use crate::freelist::Freelist;
use crate::layout::{
    BUCKET_LEAF_FLAG, ELEMENT_HEADER_BYTES, FLAG_BRANCH, FLAG_LEAF, PAGE_HEADER_BYTES, PageHeader,
    Pointer, StoredBucket,
};
use crate::node::{Elements, Node, SpillResult};
use crate::page_buffer::PageBuffer;
use crate::pages::{Extent, Pages};

/// The minimum number of elements that a split leaves on a page.
const MIN_KEYS_PER_PAGE: usize = 2;

/// The pages that a commit writes and frees.
#[derive(Debug)]
pub(crate) struct Spill<'a> {
    /// The state before this transaction.
    pub(crate) pages: &'a Pages,
    pub(crate) freelist: &'a mut Freelist,
    /// Pages replaced by this transaction: first page to length.
    pub(crate) freed_extents: &'a mut BTreeMap<u64, u64>,
    pub(crate) txid: u64,
    /// Whether the pointers to the written pages get checksums.
    pub(crate) has_checksums: bool,
    pub(crate) high_water: u64,
    /// Invariant: it is empty only before the first page.
    pub(crate) buffer: PageBuffer,
}

/// What makes a node too small.
#[derive(Clone, Copy)]
struct MergeThreshold {
    bytes: usize,
    page_size: usize,
}

/// Merges the nodes under `root` that have lost elements and become too small: at most half of what
/// a split leaves on a page, as in bbolt. Afterwards no loaded branch has fewer than two children,
/// and no loaded leaf but the root is empty.
pub(crate) fn rebalance(
    root: &mut Node,
    pages: &Pages,
    freed_extents: &mut BTreeMap<u64, u64>,
    fill_percent: f64,
) -> Result<(), Error> {
    let page_size = pages.meta.page_size as usize;
    let threshold = MergeThreshold { bytes: fill_bytes(page_size, fill_percent) / 2, page_size };
    rebalance_children(root, pages, freed_extents, threshold)?;
    while !root.is_leaf() && root.len() <= 1 {
        let page = root.page;
        let mut new_root = if root.len() == 0 {
            Node::empty_leaf()
        } else {
            root.child_mut(pages, 0)?;
            *root.remove_child(0).expect("loaded above")
        };
        // The new root must be written again, because its parent is gone. Its old page is freed
        // then.
        new_root.dirty = true;
        free_page(page, freed_extents);
        *root = new_root;
    }
    Ok(())
}

fn rebalance_children(
    node: &mut Node,
    pages: &Pages,
    freed_extents: &mut BTreeMap<u64, u64>,
    threshold: MergeThreshold,
) -> Result<(), Error> {
    let Elements::Branch(elements) = &mut node.elements else { return Ok(()) };
    let mut has_small_child = false;
    for child in elements.iter_mut().filter_map(|element| element.child.as_deref_mut()) {
        rebalance_children(child, pages, freed_extents, threshold)?;
        has_small_child |= is_small(child, threshold);
    }
    // Each child is visited once. The order determines how densely the elements are packed: bbolt
    // uses the order of a Go map, which is random. Odd pages before even ones give the same result
    // on average, and the same result in every run.
    for parity in if has_small_child { [1, 0].as_slice() } else { &[] } {
        let mut index = 0;
        while index < node.len() {
            let child = node.loaded_child(index).filter(|child| {
                child.page.map_or(0, |extent| extent.id % 2) == *parity
                    && is_small(child, threshold)
            });
            match child {
                Some(child) if child.len() == 0 => {
                    free_page(child.page, freed_extents);
                    node.remove_child(index);
                }
                Some(_) if node.len() > 1 => {
                    let is_merged = merge(node, index.saturating_sub(1), pages, freed_extents)?;
                    index = if is_merged { index.max(1) } else { index + 1 };
                }
                _ => index += 1,
            }
        }
    }
    merge_single_child_branches(node, pages, freed_extents)
}

/// Merges each child of a branch that is too narrow for bbolt with a neighbour. An only child has
/// to stay. The branch is then too narrow itself, and its own merge gives that child neighbours.
fn merge_single_child_branches(
    node: &mut Node,
    pages: &Pages,
    freed_extents: &mut BTreeMap<u64, u64>,
) -> Result<(), Error> {
    let mut index = 0;
    while index < node.len() {
        match node.loaded_child(index) {
            Some(child) if child.len() == 0 => {
                free_page(child.page, freed_extents);
                node.remove_child(index);
            }
            Some(child) if child.len() == 1 && !child.is_leaf() => {
                if index > 0 && merge(node, index - 1, pages, freed_extents)? {
                    index -= 1;
                } else if index + 1 == node.len() || !merge(node, index, pages, freed_extents)? {
                    index += 1;
                }
            }
            _ => index += 1,
        }
    }
    Ok(())
}

/// Whether the node has lost elements and should be merged with a neighbour. Unlike in bbolt, an
/// element that is longer than a page may stay alone: a merge would write it and the neighbour
/// again, and save one page at most.
fn is_small(node: &Node, threshold: MergeThreshold) -> bool {
    let has_few_keys = || match node.is_leaf() {
        true => node.len() <= 1 && node.size() <= threshold.page_size,
        false => node.len() <= 2,
    };
    node.unbalanced && (has_few_keys() || node.size() <= threshold.bytes)
}

/// Moves the elements of the child `index + 1` of a branch to the child `index`. Returns false if
/// it leaves them apart, because one is a leaf of several pages in which the other would not save
/// any, or because one is corrupted.
fn merge(
    node: &mut Node,
    index: usize,
    pages: &Pages,
    freed_extents: &mut BTreeMap<u64, u64>,
) -> Result<bool, Error> {
    if [index, index + 1].into_iter().any(|pos| node.child_mut(pages, pos).is_err()) {
        return Ok(false);
    }
    let left = node.child_mut(pages, index)?;
    let left_is_leaf = left.is_leaf();
    let left_is_empty = left.len() == 0;
    let left_size = left.size();
    let right = node.child_mut(pages, index + 1)?;
    if right.is_leaf() != left_is_leaf {
        if !left_is_empty && right.len() > 0 {
            let page = right.page.map_or(0, |extent| extent.id);
            return Err(pages.corrupted(page, "a branch and a leaf side by side"));
        }
        // A surgery command has replaced a branch with an empty leaf.
        let empty = node.remove_child(index + usize::from(!left_is_empty));
        free_page(empty.and_then(|empty| empty.page), freed_extents);
        return Ok(true);
    }
    let page_count = |bytes: usize| bytes.div_ceil(pages.meta.page_size as usize);
    let separate_pages = page_count(left_size) + page_count(right.size());
    if left_is_leaf
        && separate_pages > 2
        && page_count(left_size + right.size() - PAGE_HEADER_BYTES) >= separate_pages
    {
        return Ok(false);
    }
    let right = *node.remove_child(index + 1).expect("loaded above");
    free_page(right.page, freed_extents);
    let left = node.child_mut(pages, index)?;
    left.append(right);
    if !left_is_leaf {
        merge_single_child_branches(left, pages, freed_extents)?;
    }
    Ok(true)
}

pub(crate) fn free_page(page: Option<Extent>, freed_extents: &mut BTreeMap<u64, u64>) {
    if let Some(Extent { id, count }) = page {
        assert!(freed_extents.insert(id, count).is_none(), "page {id} is freed twice");
    }
}

impl Spill<'_> {
    /// Writes a tree; returns its root page, `None` if nothing has changed.
    pub(crate) fn tree(&mut self, root: Node, fill_percent: f64) -> Result<Option<Pointer>, Error> {
        let SpillResult::Pages(mut top_level_pages) = self.write_node(root, fill_percent)? else {
            return Ok(None);
        };
        while top_level_pages.len() > 1 {
            match self.write_node(Node::branch(&top_level_pages), fill_percent)? {
                SpillResult::Pages(pages) => top_level_pages = pages,
                SpillResult::Unchanged => panic!("a new branch is written"),
            }
        }
        Ok(Some(match top_level_pages.first() {
            Some((_, root)) => *root,
            None => self.write_page(&Node::empty_leaf(), 0..0)?,
        }))
    }

    /// Writes a node that has changed, after its children, to as many pages as it needs.
    fn write_node(&mut self, mut node: Node, fill_percent: f64) -> Result<SpillResult, Error> {
        if !node.is_leaf() {
            node.replace_children(|child| self.write_node(*child, fill_percent))?;
        }
        if !node.dirty {
            return Ok(SpillResult::Unchanged);
        }
        free_page(node.page, self.freed_extents);
        let parts = split(&node, self.pages.meta.page_size as usize, fill_percent);
        let write = |part: Range<usize>| {
            let key = node.key(part.start).to_vec();
            Ok((key, self.write_page(&node, part)?))
        };
        parts.into_iter().map(write).collect::<Result<_, _>>().map(SpillResult::Pages)
    }

    /// Writes some elements of a node to a page of their own.
    fn write_page(&mut self, node: &Node, range: Range<usize>) -> Result<Pointer, Error> {
        let page_size = self.pages.meta.page_size as usize;
        let size =
            range.clone().map(|index| node.element_size(index)).sum::<usize>() + PAGE_HEADER_BYTES;
        if u32::try_from(size).is_err() {
            // Several values of 2 GiB are on one page: the positions of the format have only 32
            // bits.
            return Err(Error::ValueTooLarge);
        }
        let page_count = size.div_ceil(page_size);
        let id = self.allocate(page_count as u64);
        if self.buffer.is_full() {
            self.buffer.flush(self.pages)?;
        }
        let page = self.buffer.push(id, page_count * page_size, |out| {
            let start = out.len();
            encode(node, range, id, page_count as u32 - 1, out);
            assert_eq!(out.len() - start, size, "a page is as long as its rows");
        });
        Ok(match self.has_checksums {
            true => Pointer::checksummed(id, page),
            false => Pointer::unchecked(id),
        })
    }

    fn allocate(&mut self, page_count: u64) -> u64 {
        if let Some(id) = self.freelist.allocate(page_count, self.txid) {
            return id;
        }
        let id = self.high_water;
        self.high_water += page_count;
        self.freelist.record_allocated(id, self.txid);
        id
    }
}

/// Encodes an inline bucket, which is stored in the value of its element; `None` if the bucket is
/// too large for that or contains buckets.
pub(crate) fn inline(root: &Node, sequence: u64, page_size: usize) -> Option<Vec<u8>> {
    let Elements::Leaf(elements) = &root.elements else { return None };
    if elements.iter().any(|element| element.bucket) || root.size() > page_size / 4 {
        return None;
    }
    let mut value = StoredBucket { root: Pointer::default(), sequence }.encode();
    encode(root, 0..elements.len(), 0, 0, &mut value);
    Some(value)
}

/// Appends a page without its padding.
pub(crate) fn encode(node: &Node, range: Range<usize>, id: u64, overflow: u32, out: &mut Vec<u8>) {
    let flags = if node.is_leaf() { FLAG_LEAF } else { FLAG_BRANCH };
    let count = u16::try_from(range.len()).expect("a split leaves no more rows than fit");
    PageHeader { id, flags, count, overflow }.encode(out);
    // The distance from an element's header to its key: the headers from this one on, and the data
    // of the elements before it.
    let mut position = (range.len() * ELEMENT_HEADER_BYTES) as u32;
    for index in range.clone() {
        let key_len = node.key(index).len() as u32;
        let len_after_key = match &node.elements {
            Elements::Leaf(leaf) => {
                let value_len = node.value(leaf[index]).len() as u32;
                let flags = if leaf[index].bucket { BUCKET_LEAF_FLAG } else { 0 };
                for number in [flags, position, key_len, value_len] {
                    out.extend_from_slice(&number.to_le_bytes());
                }
                value_len
            }
            Elements::Branch(branch) => {
                out.extend_from_slice(&position.to_le_bytes());
                out.extend_from_slice(&key_len.to_le_bytes());
                out.extend_from_slice(&branch[index].pointer.id.to_le_bytes());
                branch[index].pointer.checksum_bytes() as u32
            }
        };
        position = position - ELEMENT_HEADER_BYTES as u32 + key_len + len_after_key;
    }
    for index in range {
        out.extend_from_slice(node.key(index));
        match &node.elements {
            Elements::Leaf(leaf) => out.extend_from_slice(node.value(leaf[index])),
            Elements::Branch(branch) => branch[index].pointer.encode_checksum(out),
        }
    }
}

/// How many bytes a split leaves on a page.
fn fill_bytes(page_size: usize, fill_percent: f64) -> usize {
    (page_size as f64 * fill_percent.clamp(0.1, 1.0)) as usize
}

/// Distributes the elements of a leaf of which some are longer than a page. Elements share a page
/// only if that saves space, because the removal of one means writing the others again.
// DIFF(etcd): bbolt puts two to four elements on each page, however long they are.
fn split_oversized(node: &Node, page_size: usize, threshold: usize) -> Vec<Range<usize>> {
    let page_count = |bytes: usize| (PAGE_HEADER_BYTES + bytes).div_ceil(page_size);
    let mut parts = Vec::new();
    let mut start = 0;
    let mut size = node.element_size(0);
    for index in 1..node.len() {
        let element_bytes = node.element_size(index);
        let shares_page =
            match (index - start < MIN_KEYS_PER_PAGE, page_count(size + element_bytes)) {
                (true, combined_pages) => {
                    combined_pages < page_count(size) + page_count(element_bytes)
                }
                (false, 1) => PAGE_HEADER_BYTES + size + element_bytes <= threshold,
                (false, combined_pages) => {
                    combined_pages == page_count(size).max(page_count(element_bytes))
                }
            };
        if !shares_page {
            parts.push(start..index);
            start = index;
            size = 0;
        }
        size += element_bytes;
    }
    parts.push(start..node.len());
    parts
}

/// Distributes a node's elements over pages. Unless they are long, it does so as bbolt does: from
/// the left, each page is filled up to `fill_percent` and has at least two elements.
fn split(node: &Node, page_size: usize, fill_percent: f64) -> Vec<Range<usize>> {
    let threshold = fill_bytes(page_size, fill_percent);
    let len = node.len();
    // Pages are filled completely only in a copy that `bbolt compact` makes, which must have
    // bbolt's layout.
    let has_slack = threshold < page_size;
    if has_slack && node.is_leaf() && (0..len).any(|index| node.element_size(index) > page_size) {
        return split_oversized(node, page_size, threshold);
    }
    let mut start = 0;
    let mut remaining_bytes = node.size();
    let mut parts = Vec::new();
    while start < len {
        let remaining_elements = len - start;
        if remaining_elements <= 2 * MIN_KEYS_PER_PAGE || remaining_bytes < page_size {
            parts.push(start..len);
            break;
        }
        let mut size = PAGE_HEADER_BYTES;
        let mut end = start;
        while end < len - MIN_KEYS_PER_PAGE {
            let element_bytes = node.element_size(end);
            if end - start >= MIN_KEYS_PER_PAGE && size + element_bytes > threshold {
                break;
            }
            size += element_bytes;
            end += 1;
        }
        remaining_bytes -= size - PAGE_HEADER_BYTES;
        parts.push(start..end);
        start = end;
    }
    parts
}

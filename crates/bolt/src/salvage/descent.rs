//! Follows one state of a corrupted file down to its leaves.
//!
//! Unlike [`Walk`](crate::walk::Walk), this goes on below a corrupted page. So it trusts no key of
//! a branch, and describes a corrupted range by the intact leaves on both sides of it.

use std::borrow::Cow;
use std::collections::VecDeque;
use std::ops::Range;

use super::page::{self, ReadOutcome};
use super::{Loss, Schema};
use crate::layout::{BUCKET_HEADER_BYTES, LeafElement, Page, Pointer, StoredBucket};
use crate::page_set::PageSet;
use crate::pages::DEPTH_MAX;
use crate::raw::RawFile;
use crate::walk::NESTING_MAX;

/// A sentinel page ID for a gap that is not caused by corruption.
const TRAILING_GAP: u64 = u64::MAX;

/// What is left of one state.
#[derive(Debug)]
pub(super) struct Tree<'a> {
    /// The list of top-level buckets, and then all buckets, parents first.
    pub(super) buckets: Vec<Contents<'a>>,
    pub(super) corrected: Vec<u64>,
    /// The pages that were read, and the overflow pages of the intact ones.
    pub(super) used: PageSet,
    root: u64,
}

/// What is left of one bucket.
#[derive(Debug, Default)]
pub(super) struct Contents<'a> {
    pub(super) path: Vec<Vec<u8>>,
    pub(super) sequence: u64,
    /// The intact leaves in the order of their keys. None is empty.
    leaves: Vec<Leaf<'a>>,
    corrupted_pages: Vec<UnreadablePage>,
}

#[derive(Debug)]
struct Leaf<'a> {
    id: u64,
    bytes: Cow<'a, [u8]>,
}

/// A corrupted page.
#[derive(Debug)]
struct UnreadablePage {
    page: u64,
    /// The intact leaves under it, by index. Without any, the range begins at the next intact leaf.
    leaves: Range<usize>,
    /// The elements recovered from the page itself.
    elements: Vec<Element>,
    has_missing_elements: bool,
}

/// An element recovered from a corrupted leaf.
#[derive(Debug)]
struct Element {
    is_bucket: bool,
    key: Vec<u8>,
    value: Vec<u8>,
}

/// What a parent says about the keys of a page. Any one of these may be wrong.
#[derive(Clone, Copy, Debug, Default)]
struct KeyHints<'k> {
    first: Option<&'k [u8]>,
    /// The first keys of its neighbours.
    left: Option<&'k [u8]>,
    right: Option<&'k [u8]>,
    /// Whether the checksum for the page may be wrong, too.
    is_suspect: bool,
}

/// A descent in progress.
pub(super) struct Descent<'a, 's> {
    file: &'a RawFile,
    schema: &'s dyn Schema,
    tree: Tree<'a>,
    /// The first pages of those that were read. This is the guard against cycles.
    visited_pages: PageSet,
    current_bucket: Contents<'a>,
    /// The name of the current bucket, if the schema has it.
    schema_bucket: Option<&'static [u8]>,
}

impl<'a, 's> Descent<'a, 's> {
    pub(super) fn run(file: &'a RawFile, schema: &'s dyn Schema, root: Pointer) -> Tree<'a> {
        let new_page_set = || PageSet::new(page::count(file));
        let tree = Tree {
            buckets: Vec::new(),
            corrected: Vec::new(),
            used: new_page_set(),
            root: root.id,
        };
        let current = Contents::default();
        let mut descent = Self {
            file,
            schema,
            tree,
            visited_pages: new_page_set(),
            current_bucket: current,
            schema_bucket: None,
        };
        descent.visit(root, KeyHints::default(), 0);
        let mut queue = VecDeque::from(descent.top_level_buckets(root.id));
        descent.tree.buckets.push(std::mem::take(&mut descent.current_bucket));
        while let Some(InnerBucket { path, page, value }) = queue.pop_front() {
            descent.bucket(path, page, &value, root.checksum.is_some());
            let contents = std::mem::take(&mut descent.current_bucket);
            queue.extend(contents.inner_buckets());
            descent.tree.buckets.push(contents);
        }
        descent.tree
    }

    /// The elements of the list of buckets, with the names that the schema expects.
    fn top_level_buckets(&mut self, root: u64) -> Vec<InnerBucket> {
        let mut buckets = self.current_bucket.inner_buckets();
        for name in self.schema.buckets() {
            if buckets.iter().any(|bucket| bucket.path[0] == name) {
                continue;
            }
            if let Some(InnerBucket { path, page, .. }) =
                buckets.iter_mut().find(|bucket| differs_by_one_bit(&bucket.path[0], name))
            {
                path[0] = name.to_vec();
                self.tree.corrected.push(*page);
            } else if !self.current_bucket.is_intact() {
                buckets.push(InnerBucket {
                    path: vec![name.to_vec()],
                    page: root,
                    value: Vec::new(),
                });
            }
        }
        buckets
    }

    /// Reads a bucket into `current_bucket`, given the value of its element on `page`.
    fn bucket(&mut self, path: Vec<Vec<u8>>, page: u64, value: &[u8], has_checksums: bool) {
        self.schema_bucket = self.schema.buckets().into_iter().find(|name| path == [*name]);
        let stored =
            StoredBucket::decode(value, has_checksums).or(StoredBucket::decode(value, false));
        let stored = if path.len() <= NESTING_MAX { stored } else { None };
        self.current_bucket.path = path;
        let Some(StoredBucket { root, sequence }) = stored else {
            return self.current_bucket.add_gap(page);
        };
        self.current_bucket.sequence = sequence;
        if root.id != 0 {
            return self.visit(root, KeyHints::default(), 0);
        }
        let bytes = &value[BUCKET_HEADER_BYTES..];
        match Page::inline(page, value)
            .ok()
            .filter(|leaf| page::is_in_order(*leaf) && !page::has_uncounted_elements(*leaf))
        {
            Some(_) => self.add_leaf(Leaf { id: page, bytes: bytes.to_vec().into() }, true),
            None => match page::guess(page, bytes, 1).filter(Page::is_leaf) {
                Some(leaf) => self.add_corrupted_leaf(leaf),
                None => self.current_bucket.add_gap(page),
            },
        }
    }

    fn visit(&mut self, mut pointer: Pointer, hint: KeyHints<'_>, depth: usize) {
        let id = pointer.id;
        let mut outcome = page::read(self.file, pointer);
        if hint.is_suspect && matches!(outcome, ReadOutcome::Corrupted(_)) {
            pointer.checksum = None;
            outcome = page::read(self.file, pointer);
        }
        let (page, is_intact) = match &outcome {
            ReadOutcome::Intact(page) => (*page, true),
            ReadOutcome::Corrected { bytes, is_verified } => {
                (leaf_or_branch(id, bytes), *is_verified)
            }
            ReadOutcome::Corrupted(page) => (*page, false),
            ReadOutcome::Unreadable => return self.current_bucket.add_gap(id),
        };
        let is_verified = is_intact && pointer.checksum.is_some();
        let matches_parent = is_verified || page.count() == 0 || page.key(0) == hint.first;
        if !(matches_parent || hint.fits(page))
            || depth > DEPTH_MAX
            || !self.visited_pages.insert(id)
        {
            return self.current_bucket.add_gap(id);
        }
        self.tree.used.insert(id);
        if is_intact {
            let end = page.count().checked_sub(1).and_then(|last| page.element_range(last));
            let pages = end.map_or(1, |data| data.end.div_ceil(self.file.page_size() as usize));
            (id..id + pages as u64).for_each(|id| _ = self.tree.used.insert(id));
            if matches!(outcome, ReadOutcome::Corrected { .. }) {
                self.tree.corrected.push(id);
            }
        }
        match (page.is_leaf(), &outcome) {
            (false, _) => self.visit_children(page, pointer, is_intact, hint, depth),
            (true, _) if !is_intact => self.add_corrupted_leaf(page),
            (true, ReadOutcome::Intact(page)) => {
                self.add_leaf(Leaf { id, bytes: page.bytes().into() }, matches_parent)
            }
            (true, _) => self.add_leaf(Leaf { id, bytes: page.bytes().to_vec().into() }, true),
        }
    }

    fn visit_children(
        &mut self,
        branch: Page<'_>,
        pointer: Pointer,
        is_intact: bool,
        parent_hint: KeyHints<'_>,
        depth: usize,
    ) {
        let has_checksums = pointer.checksum.is_some();
        // A checksum mismatch does not show the extent of the corruption. The page may even be a
        // stale one that lacks children.
        let is_suspect = has_checksums && !is_intact;
        let first = self.current_bucket.leaves.len();
        let key = |index: usize| if index < branch.count() { branch.key(index) } else { None };
        for index in 0..branch.count() {
            let mut hint = KeyHints { first: key(index), is_suspect, ..parent_hint };
            if !is_suspect {
                hint.left = index.checked_sub(1).and_then(key).or(parent_hint.left);
                hint.right = key(index + 1).or(parent_hint.right);
            }
            let child = branch.child(index, has_checksums).map(|(_, child)| child);
            match child.or(branch.child_id(index).map(Pointer::unchecked)) {
                Some(child) => self.visit(child, hint, depth + 1),
                None => self.current_bucket.add_gap(branch.id),
            }
        }
        if !has_checksums && !is_intact {
            self.tree.corrected.push(branch.id);
        }
        if is_suspect {
            let end = self.current_bucket.leaves.len();
            let leaves = first.min(end)..end;
            self.current_bucket.corrupted_pages.push(UnreadablePage {
                page: branch.id,
                leaves,
                elements: Vec::new(),
                has_missing_elements: false,
            });
        }
    }

    /// Adds a well-formed leaf. If its keys overlap those of the one before, the one that is not
    /// anchored in its parent is corrupted.
    fn add_leaf(&mut self, leaf: Leaf<'a>, matches_parent: bool) {
        let page = leaf.page();
        let Some(first) = leaf.elements().next().map(|element| element.key) else { return };
        let overlaps = |previous: &mut Leaf<'_>| previous.last_key() >= first;
        let is_accepted = |element: LeafElement<'_>| {
            self.schema_bucket.is_none_or(|name| {
                !element.bucket && self.schema.accepts(name, element.key, element.value)
            })
        };
        if !leaf.elements().all(is_accepted)
            || (!matches_parent && self.current_bucket.leaves.last_mut().is_some_and(overlaps))
        {
            return self.add_corrupted_leaf(page);
        }
        while let Some(previous) = self.current_bucket.leaves.pop_if(overlaps) {
            let end = self.current_bucket.leaves.len();
            for corrupted in &mut self.current_bucket.corrupted_pages {
                corrupted.leaves = corrupted.leaves.start.min(end)..corrupted.leaves.end.min(end);
            }
            self.add_corrupted_leaf(previous.page());
        }
        self.current_bucket.leaves.push(leaf);
    }

    /// Keeps the elements of a leaf that can be read, and that the schema accepts or can guess.
    fn add_corrupted_leaf(&mut self, leaf: Page<'_>) {
        let mut elements: Vec<Element> = Vec::new();
        // Elements that overlap could be far longer than their page.
        let mut remaining_bytes = 2 * leaf.bytes().len();
        for element in leaf.readable_elements() {
            let LeafElement { bucket, key, value } = element;
            let Some(remaining) = remaining_bytes.checked_sub(key.len() + value.len()) else {
                continue;
            };
            remaining_bytes = remaining;
            match self.schema_bucket {
                _ if key.is_empty() => {}
                Some(name) if !self.schema.accepts(name, key, value) => {
                    let previous_key = elements.last().map(|element| &element.key[..]);
                    let previous_key =
                        previous_key.or(self.current_bucket.leaves.last().map(Leaf::last_key));
                    let mut guesses = self.schema.guesses(name, key, value).into_iter();
                    let guess = guesses.find(|(key, _)| Some(&key[..]) > previous_key);
                    elements.extend(guess.map(|(key, value)| Element {
                        is_bucket: false,
                        key,
                        value,
                    }));
                }
                schema_bucket => elements.push(Element {
                    is_bucket: bucket && schema_bucket.is_none(),
                    key: key.to_vec(),
                    value: value.to_vec(),
                }),
            }
        }
        let next = self.current_bucket.leaves.len();
        let has_missing_elements = elements.len() < leaf.count();
        self.current_bucket.corrupted_pages.push(UnreadablePage {
            page: leaf.id,
            leaves: next..next,
            elements,
            has_missing_elements,
        });
    }
}

/// The path of a bucket, and the page and the value of its element.
struct InnerBucket {
    path: Vec<Vec<u8>>,
    page: u64,
    value: Vec<u8>,
}

impl Tree<'_> {
    /// How many values were reached.
    pub(super) fn elements(&self) -> usize {
        let count = |contents: &Contents<'_>| {
            contents.leaves.iter().map(|leaf| leaf.page().count()).sum::<usize>()
                + contents.suspect_values().count()
        };
        self.buckets.iter().skip(1).map(count).sum()
    }

    pub(super) fn is_intact(&self) -> bool {
        self.buckets.iter().all(Contents::is_intact)
    }

    /// Whether a bucket of the schema is missing. An unfinished copy is like that.
    pub(super) fn has_missing_buckets(&self, schema: &dyn Schema) -> bool {
        schema
            .buckets()
            .into_iter()
            .any(|name| self.buckets.iter().all(|contents| contents.path != [name]))
    }

    /// Adds a gap for the elements of later transactions, at the end of each bucket of the schema.
    pub(super) fn add_trailing_gaps(&mut self, schema: &dyn Schema) {
        for name in schema.buckets() {
            match self.buckets.iter_mut().find(|contents| contents.path == [name]) {
                Some(contents) => contents.add_gap(TRAILING_GAP),
                None => {
                    let mut contents =
                        Contents { path: vec![name.to_vec()], ..Contents::default() };
                    contents.add_gap(self.root);
                    self.buckets.push(contents);
                }
            }
        }
    }

    /// Whether the list of buckets is intact, or some of it was read.
    pub(super) fn has_bucket_list(&self) -> bool {
        self.buckets[0].is_intact() || !self.buckets[0].inner_buckets().is_empty()
    }
}

impl Contents<'_> {
    pub(super) fn is_intact(&self) -> bool {
        self.corrupted_pages.is_empty()
    }

    /// The elements of the intact leaves.
    pub(super) fn elements(&self) -> impl Iterator<Item = LeafElement<'_>> {
        self.leaves.iter().flat_map(Leaf::elements)
    }

    /// The keys and values on corrupted leaves.
    pub(super) fn suspect_values(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        let elements = self
            .corrupted_pages
            .iter()
            .flat_map(|corrupted| &corrupted.elements)
            .filter(|element| !element.is_bucket);
        elements.map(|element| (&element.key[..], &element.value[..]))
    }

    /// One loss for the corrupted pages between the same intact leaves.
    pub(super) fn losses(&self) -> impl Iterator<Item = Loss> {
        self.corrupted_pages.chunk_by(|left, right| left.leaves == right.leaves).map(
            |corrupted_pages| {
                let Range { start, end } = corrupted_pages[0].leaves;
                let lower_bound = start.checked_sub(1).map(|index| self.leaves[index].last_key());
                let upper_bound = self.leaves.get(end).and_then(|leaf| leaf.page().key(0));
                let mut pages: Vec<u64> = corrupted_pages
                    .iter()
                    .map(|corrupted| corrupted.page)
                    .filter(|page| *page != TRAILING_GAP)
                    .collect();
                pages.dedup();
                let elements = corrupted_pages.iter().flat_map(|corrupted| &corrupted.elements);
                Loss {
                    pages,
                    bucket: self.path.clone(),
                    between: [lower_bound, upper_bound].map(|key| key.map(<[u8]>::to_vec)),
                    doubtful: elements
                        .map(|element| (element.key.clone(), element.value.clone()))
                        .collect(),
                    found: Vec::new(),
                    has_missing_elements: corrupted_pages
                        .iter()
                        .any(|corrupted| corrupted.has_missing_elements),
                }
            },
        )
    }

    /// The buckets inside this one. In the list of top-level buckets, every element is one.
    fn inner_buckets(&self) -> Vec<InnerBucket> {
        let intact =
            self.leaves.iter().flat_map(|leaf| leaf.elements().map(|element| (leaf.id, element)));
        let suspect = self.corrupted_pages.iter().flat_map(|corrupted| {
            corrupted.elements.iter().map(|Element { is_bucket, key, value }| {
                (corrupted.page, LeafElement { bucket: *is_bucket, key, value })
            })
        });
        let elements =
            intact.chain(suspect).filter(|(_, element)| element.bucket || self.path.is_empty());
        let path = |name: &[u8]| [&self.path[..], &[name.to_vec()]].concat();
        elements
            .map(|(page, element)| InnerBucket {
                path: path(element.key),
                page,
                value: element.value.to_vec(),
            })
            .collect()
    }

    fn add_gap(&mut self, page: u64) {
        let next = self.leaves.len();
        self.corrupted_pages.push(UnreadablePage {
            page,
            leaves: next..next,
            elements: Vec::new(),
            has_missing_elements: true,
        });
    }
}

impl Leaf<'_> {
    fn page(&self) -> Page<'_> {
        leaf_or_branch(self.id, &self.bytes)
    }

    fn elements(&self) -> impl Iterator<Item = LeafElement<'_>> {
        self.page().readable_elements()
    }

    fn last_key(&self) -> &[u8] {
        let page = self.page();
        page.key(page.count() - 1).expect("a sound leaf has rows")
    }
}

impl KeyHints<'_> {
    /// Whether the middle key of a page lies between its neighbours. If not, it is misplaced or
    /// stale.
    fn fits(&self, page: Page<'_>) -> bool {
        let mut keys = (page.count() / 2..page.count())
            .chain(0..page.count() / 2)
            .filter_map(|index| page.key(index));
        keys.next()
            .is_some_and(|key| self.left < Some(key) && self.right.is_none_or(|right| key < right))
    }
}

fn leaf_or_branch(id: u64, bytes: &[u8]) -> Page<'_> {
    Page::new(id, bytes).expect("the page was found well-formed")
}

fn differs_by_one_bit(left: &[u8], right: &[u8]) -> bool {
    let bits = left.iter().zip(right).map(|(left, right)| (left ^ right).count_ones());
    left.len() == right.len() && bits.sum::<u32>() == 1
}

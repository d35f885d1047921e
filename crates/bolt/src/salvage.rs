//! Copies every recoverable element of a corrupted file, and reports those that are missing or
//! suspect.
//!
//! [`Salvage::plan`] only reads. Each of these steps handles what the previous ones could not
//! recover:
//!
//! 1. A checksum locates a single flipped bit, so such a page is corrected.
//! 2. The elements of any other corrupted page are read as far as they make sense. A branch only
//!    has to lead to its leaves.
//! 3. Missing elements are taken from the state before the last transaction, or from pages that the
//!    tree does not use.
//!
//! If the list of buckets itself is beyond repair, the state before the last transaction is copied
//! instead.

mod descent;
mod page;

use std::borrow::Cow;
use std::cmp::Reverse;
use std::collections::BTreeMap;

use platform::Disk;

use self::descent::{Contents, Descent, Tree};
use crate::layout::{LeafElement, Page, Pointer};
use crate::raw::RawFile;
use crate::{BucketMut, Db, Error, WriteTx};

/// How many bytes of elements a transaction of the copy holds.
const TX_BYTES_MAX: usize = 16 << 20;
/// How many unused pages are tried as the list of buckets, if no meta page leads to one.
const CANDIDATE_ROOTS_MAX: usize = 8;

/// A key and its value.
pub type KeyValue = (Vec<u8>, Vec<u8>);

/// Application-specific knowledge about a file's elements. The default methods assume nothing.
pub trait Schema {
    /// The top-level buckets that the file should have. They hold only values.
    fn buckets(&self) -> Vec<&'static [u8]> {
        Vec::new()
    }

    /// Whether the owner can use this element of one of its buckets.
    fn accepts(&self, _bucket: &[u8], _key: &[u8], _value: &[u8]) -> bool {
        true
    }

    /// Candidate reconstructions of a rejected element, in key order.
    fn guesses(&self, _bucket: &[u8], _key: &[u8], _value: &[u8]) -> Vec<KeyValue> {
        Vec::new()
    }

    /// The bucket of an element on an unused page, if the element can only be of that bucket and an
    /// old copy is better than none.
    fn bucket_of(&self, _key: &[u8], _value: &[u8]) -> Option<&'static [u8]> {
        None
    }
}

impl Schema for () {}

/// The transaction from which the copy is made.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// The last one.
    Last,
    /// That of the only meta page that is left, which is the last one or the one before.
    OnlyMeta,
    /// The one before the last.
    Previous,
    /// Any, or none, because no meta page leads to a complete list of buckets.
    Unknown,
}

/// A range of keys in which elements may be missing or wrong.
#[derive(Debug)]
pub struct Loss {
    /// The corrupted pages. There are none if elements were found after the end of an outdated
    /// state.
    pub pages: Vec<u64>,
    /// The bucket path of the elements. Empty if the elements are top-level buckets.
    pub bucket: Vec<Vec<u8>>,
    /// The last intact key before the range, and the first one after it; `None` at an end of the
    /// bucket.
    pub between: [Option<Vec<u8>>; 2],
    /// The suspect elements, which are copied from the corrupted pages.
    pub doubtful: Vec<KeyValue>,
    /// The keys of the elements that are copied from unused pages or from an earlier state. They
    /// may have been deleted since.
    pub found: Vec<Vec<u8>>,
    /// Whether some elements could not be read.
    has_missing_elements: bool,
}

/// The elements that can be copied from a file, and what is lost.
#[derive(Debug)]
pub struct Salvage<'a> {
    /// The transaction whose elements are copied.
    pub state: State,
    /// The corrupted pages from which no element was lost: those with a corrected bit, and branches
    /// without checksums.
    pub corrected: Vec<u64>,
    /// The list of top-level buckets, and then all buckets, parents first.
    buckets: Vec<SalvagedBucket<'a>>,
}

/// The elements that can be copied from one bucket.
#[derive(Debug)]
pub struct SalvagedBucket<'a> {
    contents: Contents<'a>,
    /// The elements that are not on its intact leaves.
    recovered_elements: BTreeMap<Cow<'a, [u8]>, Cow<'a, [u8]>>,
    losses: Vec<Loss>,
    /// The indexes of the losses that lack elements, in the order of their keys.
    gap_indexes: Vec<usize>,
}

impl<'a> Salvage<'a> {
    /// Reads the whole file.
    pub fn plan(file: &'a RawFile, schema: &dyn Schema) -> Self {
        let (roots, mut corrected) = page::roots(file);
        let descend = |root| Descent::run(file, schema, root);
        let mut state = if roots.len() == 2 { State::Last } else { State::OnlyMeta };
        let mut tree = descend(roots.first().copied().unwrap_or_default());
        let previous = roots.get(1).filter(|root| root.id != roots[0].id && !tree.is_intact());
        let mut previous = previous.map(|root| descend(*root));
        // A wrong checksum makes all inline buckets suspect, since they lie inside the list.
        let has_checksums = roots.first().is_some_and(|root| root.checksum.is_some());
        let needs_bucket_list =
            !tree.has_bucket_list() || (has_checksums && !tree.buckets[0].is_intact());
        if let Some(fallback) =
            previous.take_if(|previous| needs_bucket_list && previous.buckets[0].is_intact())
        {
            tree = fallback;
            state = State::Previous;
        }
        let mut page_limit = file.page_count();
        if !tree.has_bucket_list() || (state != State::Last && tree.has_missing_buckets(schema)) {
            state = State::Unknown;
            page_limit = page::count(file);
            let candidates = candidate_roots(file, schema, &tree).into_iter().map(descend);
            tree = candidates
                .chain([tree])
                .max_by_key(|tree| (tree.has_bucket_list(), tree.elements()))
                .expect("one is added");
            tree.add_trailing_gaps(schema);
        }
        corrected.append(&mut tree.corrected);
        let buckets = tree.buckets.into_iter().map(SalvagedBucket::new).collect();
        let mut salvage = Self { state, corrected, buckets };
        salvage.fill_gaps(
            page::unused_leaves(file, &tree.used, page_limit),
            schema,
            previous.as_ref(),
        );
        salvage.buckets.iter_mut().for_each(SalvagedBucket::add_suspect_elements);
        salvage
    }

    /// The buckets, parents first.
    #[must_use]
    pub fn buckets(&self) -> &[SalvagedBucket<'a>] {
        &self.buckets[1..]
    }

    /// The value that the copy gets for a key of a top-level bucket.
    #[must_use]
    pub fn get(&self, bucket: &[u8], key: &[u8]) -> Option<&[u8]> {
        let bucket = self.buckets().iter().find(|candidate| candidate.path() == [bucket])?;
        match bucket.recovered_elements.get(key) {
            Some(value) => Some(&**value),
            None => bucket.elements().find(|(other, _)| *other == key).map(|(_, value)| value),
        }
    }

    /// Whether any element can be copied.
    #[must_use]
    pub fn has_elements(&self) -> bool {
        self.buckets().iter().any(|bucket| bucket.elements().next().is_some())
    }

    /// The key ranges with missing or suspect elements.
    pub fn losses(&self) -> impl Iterator<Item = &Loss> {
        let losses = self.buckets.iter().flat_map(|bucket| &bucket.losses);
        losses.filter(|loss| !loss.pages.is_empty() || !loss.found.is_empty())
    }

    /// Whether the copy is known to have exactly the elements that the file had.
    #[must_use]
    pub fn is_lossless(&self) -> bool {
        self.state == State::Last && self.losses().next().is_none()
    }

    /// Writes the elements to `dst`, which should be empty, and fills its pages to `fill_percent`.
    /// Returns the number of elements.
    pub fn write<D: Disk>(&self, dst: &mut Db<D>, fill_percent: f64) -> Result<u64, Error> {
        let mut count = 0;
        for source in self.buckets() {
            let mut elements = source.elements();
            let mut is_done = false;
            while !is_done {
                let mut tx = dst.begin_write()?;
                let mut bucket = create_bucket_path(&mut tx, source.path())?;
                bucket.set_sequence(source.contents.sequence);
                bucket.set_fill_percent(fill_percent);
                let mut bytes = 0;
                while bytes < TX_BYTES_MAX && !is_done {
                    match elements.next() {
                        Some((key, value)) if bucket.get(key)?.is_none() => {
                            bucket.put(key, value)?;
                            bytes += key.len() + value.len();
                            count += 1;
                        }
                        element => is_done = element.is_none(),
                    }
                }
                tx.commit()?;
            }
        }
        dst.repeat_commit()?;
        Ok(count)
    }

    /// Looks for missing elements in the state before the last transaction, and on the unused
    /// leaves.
    fn fill_gaps(
        &mut self,
        unused_leaves: impl Iterator<Item = Page<'a>>,
        schema: &dyn Schema,
        previous_tree: Option<&Tree<'a>>,
    ) {
        let incomplete_buckets =
            self.buckets.iter_mut().filter(|bucket| !bucket.gap_indexes.is_empty());
        let mut incomplete_buckets: BTreeMap<_, _> =
            incomplete_buckets.map(|entry| (entry.path().to_vec(), entry)).collect();
        if incomplete_buckets.is_empty() {
            return;
        }
        // Unused pages also have elements that were deleted long ago. So they count only beyond the
        // last key of an intact bucket.
        let mut last_keys = BTreeMap::new();
        for contents in previous_tree.iter().flat_map(|tree| &tree.buckets) {
            let Some(bucket) = incomplete_buckets.get_mut(&contents.path) else { continue };
            if contents.is_intact() {
                let last_key = contents.elements().last().map(|element| element.key);
                last_keys.insert(&contents.path, last_key);
            }
            for LeafElement { key, value, .. } in
                contents.elements().filter(|element| !element.bucket)
            {
                bucket.recover_into_gap(key, || (key.to_vec().into(), value.to_vec().into()));
            }
        }
        for leaf in unused_leaves {
            let mut names = leaf
                .readable_elements()
                .map(|element| schema.bucket_of(element.key, element.value));
            if let Some(Some(name)) = names.next()
                && names.all(|other| other == Some(name))
                && let path = vec![name.to_vec()]
                && let Some(bucket) = incomplete_buckets.get_mut(&path)
            {
                let last_key = last_keys.get(&path).copied().flatten();
                for element in
                    leaf.readable_elements().filter(|element| Some(element.key) > last_key)
                {
                    bucket.recover_into_gap(element.key, || {
                        (element.key.into(), element.value.into())
                    });
                }
            }
        }
    }
}

impl<'a> SalvagedBucket<'a> {
    fn new(contents: Contents<'a>) -> Self {
        let losses: Vec<Loss> = contents.losses().collect();
        let gaps = (0..losses.len()).filter(|index| losses[*index].has_missing_elements).collect();
        Self { contents, recovered_elements: BTreeMap::new(), losses, gap_indexes: gaps }
    }

    /// The names of the buckets from the top-level one down to this one.
    #[must_use]
    pub fn path(&self) -> &[Vec<u8>] {
        &self.contents.path
    }

    /// The keys and values. Those of intact leaves come first, so that an element with a corrupted
    /// key cannot take the place of one.
    pub fn elements(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        let intact = self
            .contents
            .elements()
            .filter(|element| !element.bucket)
            .map(|element| (element.key, element.value));
        intact.chain(self.recovered_elements.iter().map(|(key, value)| (&**key, &**value)))
    }

    /// Keeps the first element that is offered for a key in a gap.
    fn recover_into_gap(
        &mut self,
        key: &[u8],
        element: impl FnOnce() -> (Cow<'a, [u8]>, Cow<'a, [u8]>),
    ) {
        let started_gaps = self
            .gap_indexes
            .partition_point(|gap| self.losses[*gap].between[0].as_deref() < Some(key));
        let Some(gap) = self.gap_indexes[..started_gaps].last() else { return };
        let loss = &mut self.losses[*gap];
        let is_in_gap = loss.between[1].as_deref().is_none_or(|upper_bound| key < upper_bound);
        if is_in_gap && !self.recovered_elements.contains_key(key) {
            self.recovered_elements.extend([element()]);
            loss.found.push(key.to_vec());
        }
    }

    /// Adds the elements of corrupted leaves, unless an intact copy was found.
    fn add_suspect_elements(&mut self) {
        for (key, value) in self.contents.suspect_values() {
            self.recovered_elements
                .entry(key.to_vec().into())
                .or_insert_with(|| value.to_vec().into());
        }
    }
}

/// Unused leaves that look like the list of buckets of an earlier transaction.
fn candidate_roots(file: &RawFile, schema: &dyn Schema, tree: &Tree<'_>) -> Vec<Pointer> {
    let names = schema.buckets();
    let schema_bucket_count = |leaf: &Page<'_>| {
        leaf.readable_elements()
            .filter(|element| element.bucket && names.contains(&element.key))
            .count()
    };
    let unused = page::unused_leaves(file, &tree.used, page::count(file));
    let mut bucket_lists: Vec<Page<'_>> =
        unused.filter(|leaf| schema_bucket_count(leaf) > 0).collect();
    bucket_lists.sort_by_key(|leaf| Reverse(schema_bucket_count(leaf)));
    // The elements of its buckets show whether they have checksums.
    bucket_lists
        .iter()
        .take(CANDIDATE_ROOTS_MAX)
        .map(|leaf| Pointer::checksummed(leaf.id, leaf.bytes()))
        .collect()
}

fn create_bucket_path<'tx, D: Disk>(
    tx: &'tx mut WriteTx<'_, D>,
    path: &[Vec<u8>],
) -> Result<BucketMut<'tx>, Error> {
    let top = tx.create_bucket_if_missing(&path[0])?;
    path[1..].iter().try_fold(top, |outer, name| outer.into_bucket_or_new(name))
}

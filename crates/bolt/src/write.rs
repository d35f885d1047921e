//! Write transactions.

use std::collections::BTreeMap;

use bytes::Bytes;
use platform::Disk;

use crate::db::Db;
use crate::freelist::Freelist;
use crate::layout::{FREELIST_NONE, Meta, Page, Pointer, StoredBucket};
use crate::node::{LeafValue, Node};
use crate::page_buffer::PageBuffer;
use crate::pages::Pages;
use crate::spill::{self, Spill};
use crate::walk::Walk;
use crate::{Error, Image, KEY_BYTES_MAX, MalformedPage, ReadTx, VALUE_BYTES_MAX};

/// How full a split leaves pages by default, as in bbolt.
const FILL_PERCENT_DEFAULT: f64 = 0.5;

/// The transaction that changes the database; there is only one at a time. Dropping it without
/// [`WriteTx::commit`] has no effect, as only the commit allocates and writes pages.
#[derive(Debug)]
pub struct WriteTx<'db, D: Disk> {
    db: &'db mut Db<D>,
    root: BucketState,
    base: BaseState,
    /// Whether nothing was changed since [`WriteTx::rebalance`].
    is_balanced: bool,
    /// Whether the file is checksummed after the commit.
    has_checksums: bool,
}

/// Changes to a committed state that go only into an [`Image`], and never into the file.
#[derive(Debug)]
pub struct Amendment {
    tx: ReadTx,
    root: BucketState,
    base: BaseState,
}

/// The state from which a transaction starts, and the pages of it that the transaction replaces.
#[derive(Debug)]
struct BaseState {
    pages: Pages,
    /// Pages that are not needed any more: first page to length.
    freed_extents: BTreeMap<u64, u64>,
}

/// The part of a bucket that this transaction has loaded or changed.
#[derive(Debug)]
pub(crate) struct BucketState {
    /// The bucket as it is in the file; the root page is 0 if the bucket is new or stored inline.
    stored: StoredBucket,
    /// The root page, unless `root` replaces it. Only adding checksums makes it differ from that of
    /// `stored`.
    pub(crate) root_page: Pointer,
    sequence: u64,
    /// The root node, if it has been loaded. Invariant: it is always loaded if the bucket has no
    /// root page.
    pub(crate) root: Option<Node>,
    pub(crate) buckets: BTreeMap<Vec<u8>, Self>,
    pub(crate) fill_percent: f64,
}

/// A bucket of a [`WriteTx`].
#[derive(Debug)]
pub struct BucketMut<'tx> {
    state: &'tx mut BucketState,
    base: &'tx mut BaseState,
}

impl<'db, D: Disk> WriteTx<'db, D> {
    pub(crate) fn new(db: &'db mut Db<D>, pages: Pages) -> Result<Self, Error> {
        let mut root = BucketState::in_file(pages.meta.root);
        let has_checksums = pages.meta.has_checksums();
        let mut base = BaseState { pages, freed_extents: BTreeMap::new() };
        for page in &db.malformed {
            BucketMut { state: &mut root, base: &mut base }.mark_dirty(page)?;
        }
        Ok(Self { db, root, base, is_balanced: false, has_checksums })
    }

    /// The pages that this transaction rewrites, besides the caller's changes.
    #[must_use]
    pub fn malformed_pages(&self) -> &[MalformedPage] {
        &self.db.malformed
    }

    /// Commits fully checksummed buckets in place of the file's current ones. They no longer use
    /// `freed_extents`. Any misshapen leaves are kept, and left to the next commit.
    pub(crate) fn commit_with_checksums(
        mut self,
        root: BucketState,
        freed_extents: BTreeMap<u64, u64>,
    ) -> Result<(), Error> {
        self.base.freed_extents = freed_extents;
        Self { root, has_checksums: true, ..self }.write().map(drop)
    }

    fn root(&mut self) -> BucketMut<'_> {
        self.is_balanced = false;
        BucketMut { state: &mut self.root, base: &mut self.base }
    }

    /// The top-level bucket `name`.
    pub fn bucket(&mut self, name: &[u8]) -> Result<Option<BucketMut<'_>>, Error> {
        self.root().into_bucket(name)
    }

    /// The top-level bucket `name`, created if it is missing.
    pub fn create_bucket_if_missing(&mut self, name: &[u8]) -> Result<BucketMut<'_>, Error> {
        self.root().into_bucket_or_new(name)
    }

    /// Removes the top-level bucket `name` and all it holds; `false` if the bucket does not exist.
    pub fn delete_bucket(&mut self, name: &[u8]) -> Result<bool, Error> {
        self.root().delete_bucket(name)
    }

    /// Merges the pages that deletions have left too small. [`WriteTx::commit`] does this unless it
    /// is already done; a caller that measures the parts of a commit calls it separately.
    pub fn rebalance(&mut self) -> Result<(), Error> {
        self.root.rebalance(&mut self.base)?;
        self.is_balanced = true;
        Ok(())
    }

    /// Writes the changes and makes them durable. A transaction without changes writes nothing.
    ///
    /// The data pages are durable before the meta page that leads to them is written. After an
    /// error the database rejects further writes: what is on the disk is not known.
    pub fn commit(self) -> Result<(), Error> {
        self.write()?.malformed = Vec::new();
        Ok(())
    }

    fn write(self) -> Result<&'db mut Db<D>, Error> {
        let Self { db, mut root, mut base, is_balanced, has_checksums } = self;
        let mut meta = base.pages.meta;
        let txid = db.next_txid();
        let (freelist, buffer) = db.begin_commit();
        if !is_balanced {
            root.rebalance(&mut base)?;
        }
        let mut spill = Spill {
            pages: &base.pages,
            freelist,
            freed_extents: &mut base.freed_extents,
            txid,
            has_checksums,
            high_water: meta.high_water,
            buffer,
        };
        root.spill_children(&mut spill)?;
        let stored = root.write_tree(&mut spill)?;
        meta.high_water = spill.high_water;
        let Spill { mut buffer, .. } = spill;
        meta.root = stored.unwrap_or(meta.root);
        if buffer.is_empty() {
            assert!(base.freed_extents.is_empty(), "freeing a page changes the root");
            if stored.is_some() {
                // Checksums were added to a single-page file. Its next commit stores the trailer.
                db.publish(meta, base.freed_extents)?;
            }
            db.end_commit(buffer);
            return Ok(db);
        }
        meta.txid = txid;
        meta.note = db.note;
        if meta.freelist != FREELIST_NONE {
            let (header, _) = base.pages.raw(Pointer::unchecked(meta.freelist))?;
            base.freed_extents.insert(meta.freelist, u64::from(header.overflow) + 1);
            meta.freelist = FREELIST_NONE;
        }
        db.write_pages(&mut buffer, &meta)?;
        db.publish(meta, base.freed_extents)?;
        db.end_commit(buffer);
        Ok(db)
    }
}

impl Amendment {
    /// Begins to change the state `tx`.
    #[must_use]
    pub fn new(tx: &ReadTx) -> Self {
        let base = BaseState { pages: tx.pages().clone(), freed_extents: BTreeMap::new() };
        Self { tx: tx.clone(), root: BucketState::in_file(base.pages.meta.root), base }
    }

    /// The top-level bucket `name`, created if it is missing.
    pub fn create_bucket_if_missing(&mut self, name: &[u8]) -> Result<BucketMut<'_>, Error> {
        BucketMut { state: &mut self.root, base: &mut self.base }.into_bucket_or_new(name)
    }

    /// The changed state. Its new pages stay in memory, and follow those of the file.
    pub fn into_image(self) -> Result<Image, Error> {
        let Self { tx, mut root, mut base } = self;
        root.rebalance(&mut base)?;
        let mut meta = base.pages.meta;
        let mut spill = Spill {
            pages: &base.pages,
            freelist: &mut Freelist::from_spans(&[]),
            freed_extents: &mut base.freed_extents,
            txid: meta.txid,
            has_checksums: meta.has_checksums(),
            high_water: meta.high_water,
            buffer: PageBuffer::unbounded(),
        };
        root.spill_children(&mut spill)?;
        if let Some(root) = root.write_tree(&mut spill)? {
            meta = Meta { root, high_water: spill.high_water, freelist: FREELIST_NONE, ..meta };
        }
        Ok(tx.image().extended(meta, spill.buffer.into_bytes()))
    }
}

impl BucketState {
    pub(crate) fn in_file(stored: StoredBucket) -> Self {
        Self {
            stored,
            root_page: stored.root,
            sequence: stored.sequence,
            root: None,
            buckets: BTreeMap::new(),
            fill_percent: FILL_PERCENT_DEFAULT,
        }
    }

    fn new() -> Self {
        Self { root: Some(Node::empty_leaf()), ..Self::in_file(StoredBucket::default()) }
    }

    fn root_mut(&mut self, pages: &Pages) -> Result<&mut Node, Error> {
        match &mut self.root {
            Some(root) => Ok(root),
            empty => Ok(empty.insert(Node::load(pages, self.root_page)?)),
        }
    }

    fn find<'a>(&'a self, pages: &'a Pages, key: &[u8]) -> Result<Option<LeafValue<'a>>, Error> {
        let result = match &self.root {
            Some(root) => root.find(key),
            None => Err(self.root_page),
        };
        match result {
            Ok(element) => Ok(element),
            Err(page) => {
                let element = pages.find(pages.page(page)?, key)?;
                Ok(element.map(|element| LeafValue::new(element.bucket, element.value)))
            }
        }
    }

    /// Writes the bucket to pages of its own, whatever its size, after the buckets inside it have
    /// been written; `None` if nothing has changed.
    fn write_tree(self, spill: &mut Spill<'_>) -> Result<Option<StoredBucket>, Error> {
        let Self { stored, root_page, sequence, root, fill_percent, .. } = self;
        let page = match root {
            Some(root) => spill.tree(root, fill_percent)?,
            None => None,
        };
        let updated = StoredBucket { root: page.unwrap_or(root_page), sequence };
        Ok(if updated == stored { None } else { Some(updated) })
    }

    /// Writes the bucket; returns the new value of its element, `None` if that has not changed.
    fn write(mut self, spill: &mut Spill<'_>) -> Result<Option<Vec<u8>>, Error> {
        self.spill_children(spill)?;
        if self.sequence != self.stored.sequence && self.stored.root.id == 0 {
            self.root_mut(spill.pages)?.dirty = true;
        }
        let page_size = spill.pages.meta.page_size as usize;
        if let Some(root) = self.root.as_ref().filter(|root| root.dirty)
            && let Some(value) = spill::inline(root, self.sequence, page_size)
        {
            spill::free_page(root.page, spill.freed_extents);
            return Ok(Some(value));
        }
        Ok(self.write_tree(spill)?.map(|stored| stored.encode()))
    }

    /// Merges the nodes that have become too small, in this bucket and in those inside it.
    fn rebalance(&mut self, base: &mut BaseState) -> Result<(), Error> {
        for bucket in self.buckets.values_mut() {
            bucket.rebalance(base)?;
        }
        match &mut self.root {
            Some(root) => {
                spill::rebalance(root, &base.pages, &mut base.freed_extents, self.fill_percent)
            }
            None => Ok(()),
        }
    }

    /// Writes the buckets inside this one.
    fn spill_children(&mut self, spill: &mut Spill<'_>) -> Result<(), Error> {
        for (name, bucket) in std::mem::take(&mut self.buckets) {
            if let Some(value) = bucket.write(spill)? {
                let root = self.root_mut(spill.pages)?;
                root.leaf_mut(spill.pages, &name)?.put(&name, &value, true)?;
            }
        }
        Ok(())
    }
}

impl<'tx> BucketMut<'tx> {
    /// Sets how full a split leaves pages, from 0.1 to 1: 0.5 suits keys in any order, more suits
    /// ascending keys. Pages that deletions leave less than half as full are merged.
    pub fn set_fill_percent(&mut self, fill_percent: f64) {
        self.state.fill_percent = fill_percent;
    }

    /// Sets an element.
    pub fn put(&mut self, key: &[u8], value: &[u8]) -> Result<(), Error> {
        self.leaf_for(key, value)?.put(key, value, false)
    }

    /// Like [`BucketMut::put`], but keeps a reference to a large value instead of a copy.
    pub fn put_shared(&mut self, key: &[u8], value: &Bytes) -> Result<(), Error> {
        self.leaf_for(key, value)?.put_shared(key, value)
    }

    fn leaf_for(&mut self, key: &[u8], value: &[u8]) -> Result<&mut Node, Error> {
        check_key(key)?;
        if value.len() > VALUE_BYTES_MAX {
            return Err(Error::ValueTooLarge);
        }
        let pages = &self.base.pages;
        self.state.root_mut(pages)?.leaf_mut(pages, key)
    }

    /// Removes an element; `false` if the element does not exist.
    pub fn delete(&mut self, key: &[u8]) -> Result<bool, Error> {
        Ok(self.delete_many(&[key])? > 0)
    }

    /// Removes elements, and returns how many of them existed. If the keys are in ascending order,
    /// leaves are loaded without copying these elements. After an error, any of them may be
    /// removed.
    pub fn delete_many(&mut self, keys: &[&[u8]]) -> Result<usize, Error> {
        if keys.is_empty() {
            return Ok(0);
        }
        let pages = &self.base.pages;
        self.state.root_mut(pages)?.delete_values(pages, keys)
    }

    /// The value of `key`; `None` if the key is missing or belongs to a bucket.
    pub fn get(&self, key: &[u8]) -> Result<Option<&[u8]>, Error> {
        match self.state.find(&self.base.pages, key)? {
            Some(LeafValue::Data(value)) => Ok(Some(value)),
            Some(LeafValue::Bucket(_)) | None => Ok(None),
        }
    }

    /// The bucket's sequence number.
    #[must_use]
    pub fn sequence(&self) -> u64 {
        self.state.sequence
    }

    /// Sets the bucket's sequence number.
    pub fn set_sequence(&mut self, sequence: u64) {
        self.state.sequence = sequence;
    }

    /// The bucket `name` inside this one.
    pub fn bucket(&mut self, name: &[u8]) -> Result<Option<BucketMut<'_>>, Error> {
        self.reborrow().into_bucket(name)
    }

    /// The bucket `name` inside this one, created if it is missing.
    pub fn create_bucket_if_missing(&mut self, name: &[u8]) -> Result<BucketMut<'_>, Error> {
        self.reborrow().into_bucket_or_new(name)
    }

    /// Removes the bucket `name` inside this one and all it holds; `false` if the bucket does not
    /// exist.
    pub fn delete_bucket(&mut self, name: &[u8]) -> Result<bool, Error> {
        let BaseState { pages, freed_extents } = &mut *self.base;
        let value = match self.state.find(pages, name)? {
            None => return Ok(false),
            Some(LeafValue::Data(_)) => return Err(Error::IncompatibleValue),
            Some(LeafValue::Bucket(value)) => value,
        };
        let root = pages.stored_bucket(pages.meta.root.root.id, value)?.root;
        if root.id != 0 {
            // Buckets inside it may have been removed earlier in this transaction: their pages are
            // visited again here.
            let mut walk = Walk::new(pages, root);
            while let Some(visit) = walk.next() {
                let page = walk.enter(&visit)?;
                if !visit.is_inline() {
                    let extent = pages.extent(page);
                    freed_extents.insert(extent.id, extent.count);
                }
            }
        }
        self.state.buckets.remove(name);
        self.state.root_mut(pages)?.leaf_mut(pages, name)?.delete(name);
        Ok(true)
    }

    /// Makes the commit write a leaf at or under a misshapen page again. It then gives all pages on
    /// the way there a valid shape.
    fn mark_dirty(mut self, page: &MalformedPage) -> Result<(), Error> {
        for name in &page.bucket {
            // Only keys that are out of order can hide a bucket that the walk has found.
            let Some(inner) = self.into_bucket(name)? else { return Ok(()) };
            self = inner;
        }
        let pages = &self.base.pages;
        self.state.root_mut(pages)?.leaf_mut(pages, &page.key)?.dirty = true;
        Ok(())
    }

    fn reborrow(&mut self) -> BucketMut<'_> {
        BucketMut { state: self.state, base: self.base }
    }

    /// Like [`BucketMut::bucket`], but takes `self` by value, so that a loop can follow a path of
    /// names.
    pub fn into_bucket(self, name: &[u8]) -> Result<Option<Self>, Error> {
        let Self { state, base } = self;
        if !state.buckets.contains_key(name) {
            let pages = &base.pages;
            let Some(LeafValue::Bucket(value)) = state.find(pages, name)? else { return Ok(None) };
            let bucket = open(pages, value)?;
            state.buckets.insert(name.to_vec(), bucket);
        }
        Ok(state.buckets.get_mut(name).map(|state| BucketMut { state, base }))
    }

    pub(crate) fn into_bucket_or_new(self, name: &[u8]) -> Result<Self, Error> {
        check_key(name)?;
        let pages = &self.base.pages;
        match self.state.find(pages, name)? {
            Some(LeafValue::Bucket(_)) => {}
            Some(LeafValue::Data(_)) => return Err(Error::IncompatibleValue),
            None => {
                let empty = spill::inline(&Node::empty_leaf(), 0, pages.meta.page_size as usize)
                    .expect("an empty bucket lies inline");
                self.state.root_mut(pages)?.leaf_mut(pages, name)?.put(name, &empty, true)?;
                self.state.buckets.insert(name.to_vec(), BucketState::new());
            }
        }
        Ok(self.into_bucket(name)?.expect("found or made above"))
    }
}

/// Opens the bucket that an element's value describes.
fn open(pages: &Pages, value: &[u8]) -> Result<BucketState, Error> {
    let root_page = pages.meta.root.root.id;
    let mut state = BucketState::in_file(pages.stored_bucket(root_page, value)?);
    if state.root_page.id == 0 {
        let page =
            Page::inline(root_page, value).map_err(|reason| pages.corrupted(root_page, reason))?;
        state.root = Some(Node::from_page(pages, page, &[])?);
    }
    Ok(state)
}

fn check_key(key: &[u8]) -> Result<(), Error> {
    match key.len() {
        0 => Err(Error::KeyRequired),
        len if len > KEY_BYTES_MAX => Err(Error::KeyTooLarge),
        _ => Ok(()),
    }
}

impl Meta {
    /// Which of the two meta pages this state is written to.
    pub(crate) fn slot(&self) -> u64 {
        self.txid % 2
    }
}

//! Gives every page of a file a checksum.
//!
//! The leaves stay where they are, except those that hold buckets. Each bucket gets new branches above its leaves, and one
//! ordinary commit puts them in the place of the old ones. So a crash leaves the file either sealed or as it was.

use std::collections::BTreeMap;

use platform::Disk;

use crate::bounds::Bounds;
use crate::layout::{Page, Pointer, StoredBucket};
use crate::node::Node;
use crate::pages::{DEPTH_MAX, Pages};
use crate::readahead::prefetch_pages;
use crate::walk::PageSet;
use crate::write::BucketState;
use crate::{Db, Error};

/// How full the new branches are.
const FILL_PERCENT: f64 = 0.9;

impl<D: Disk> Db<D> {
    /// Seals the file, unless it is sealed. From then on, every commit keeps it so. This reads every page, and tells
    /// `progress` the bytes that it has read so far. The file needs room for a second copy of its branches.
    ///
    /// # Errors
    /// As a commit. If the tree is damaged or its keys are out of order, nothing is written.
    pub fn seal(&mut self, progress: impl FnMut(u64)) -> Result<(), Error> {
        let tx = self.begin_read();
        if tx.is_sealed() {
            return Ok(());
        }
        let pages = tx.pages();
        let reached = PageSet::new(pages.meta.high_water);
        let mut sealer = Sealer { pages, reached, branches: BTreeMap::new(), bytes: 0, progress };
        let root = sealer.bucket(pages.meta.root, 0)?;
        self.begin_write()?.commit_sealed(root, sealer.branches)
    }
}

struct Sealer<'a, P> {
    pages: &'a Pages,
    reached: PageSet,
    /// The old branches: first page to length.
    branches: BTreeMap<u64, u64>,
    bytes: u64,
    progress: P,
}

impl<'a, P: FnMut(u64)> Sealer<'a, P> {
    /// Returns a bucket with pages of its own, as it is to be written.
    fn bucket(&mut self, stored: StoredBucket, depth: usize) -> Result<BucketState, Error> {
        let mut bucket = BucketState::in_file(stored);
        bucket.fill_percent = FILL_PERCENT;
        self.visit(stored.root, Bounds::ALL, depth, &mut bucket)?;
        Ok(bucket)
    }

    /// Adds the leaves under a page to `bucket`, whose root is a single branch over all of them. The commit splits it.
    fn visit(
        &mut self,
        pointer: Pointer,
        bounds: Bounds<'a>,
        depth: usize,
        bucket: &mut BucketState,
    ) -> Result<(), Error> {
        let pages = self.pages;
        let page = pages.page(pointer)?;
        if depth > DEPTH_MAX {
            return Err(pages.damaged(page.id, "tree too deep"));
        }
        if !self.reached.insert(page.id) {
            return Err(pages.damaged(page.id, "page is reached twice"));
        }
        bounds.require(pages, page)?;
        self.bytes += page.bytes().len() as u64;
        (self.progress)(self.bytes);
        if page.is_leaf() {
            let sealed = Pointer::sealed(page.id, page.bytes());
            match &mut bucket.root {
                Some(branch) => branch.push_branch(bounds.from, sealed),
                None => bucket.root_page = sealed,
            }
            return self.visit_buckets(page, depth, bucket);
        }
        self.branches.extend([pages.extent(page)]);
        bucket.root.get_or_insert_with(|| Node::branch(&[]));
        prefetch_pages(pages, (0..page.count()).filter_map(|at| Some(page.branch_row(at)?.1)));
        (0..page.count()).try_for_each(|index| {
            let (child, bounds) = bounds.child(pages, page, index)?;
            self.visit(child, bounds, depth + 1, bucket)
        })
    }

    /// Adds the buckets on a leaf to `outer`. An inline bucket is part of the leaf, and only its keys are checked.
    fn visit_buckets(
        &mut self,
        leaf: Page<'a>,
        depth: usize,
        outer: &mut BucketState,
    ) -> Result<(), Error> {
        let pages = self.pages;
        for index in 0..leaf.count() {
            let row = pages.leaf_row(leaf, index)?;
            if !row.bucket {
                continue;
            }
            let stored = pages.stored_bucket(leaf.id, row.value)?;
            if stored.root.id == 0 {
                let inline = Page::inline(leaf.id, row.value);
                Bounds::ALL.require(pages, inline.map_err(|what| pages.damaged(leaf.id, what))?)?;
            } else {
                outer.buckets.insert(row.key.to_vec(), self.bucket(stored, depth + 1)?);
            }
        }
        Ok(())
    }
}

//! Gives every page of a file a checksum.
//!
//! The leaves stay where they are, except those that hold buckets. Each bucket gets new branches
//! above its leaves, and one ordinary commit puts them in the place of the old ones. So a crash
//! leaves the file either checksummed or as it was.

use std::collections::BTreeMap;

use platform::Disk;

use crate::layout::{Pointer, StoredBucket};
use crate::node::Node;
use crate::walk::{Origin, Walk};
use crate::write::BucketState;
use crate::{Db, Error};

/// How full the new branches are.
const FILL_PERCENT: f64 = 0.9;

impl<D: Disk> Db<D> {
    /// Adds page checksums if the file has none. Every later commit maintains them. This reads
    /// every page, and calls `progress` with the bytes read so far. It needs disk space for a
    /// second copy of the branch pages.
    ///
    /// # Errors
    /// As a commit. If the tree is corrupted or its keys are out of order, nothing is written.
    pub fn add_checksums(&mut self, mut progress: impl FnMut(u64)) -> Result<(), Error> {
        let tx = self.begin_read();
        if tx.has_checksums() {
            return Ok(());
        }
        let pages = tx.pages();
        let mut walk = Walk::new(pages, pages.meta.root.root);
        let mut root = new_bucket(pages.meta.root);
        // The old branches: first page to length.
        let mut old_branches = BTreeMap::new();
        let mut bytes_read = 0;
        while let Some(visit) = walk.next() {
            visit.check_nesting(pages)?;
            let page = walk.enter(&visit)?;
            visit.bounds.validate(pages, page)?;
            if visit.is_inline() {
                continue;
            }
            bytes_read += page.bytes().len() as u64;
            progress(bytes_read);
            let mut bucket = &mut root;
            for name in walk.bucket() {
                if let (false, Origin::Bucket { stored, .. }) =
                    (bucket.buckets.contains_key(*name), visit.origin)
                {
                    bucket.buckets.insert(name.to_vec(), new_bucket(stored));
                }
                bucket = bucket.buckets.get_mut(*name).expect("the root of a bucket comes first");
            }
            // The root of a bucket becomes a single branch over all its leaves. The commit splits
            // it.
            match (page.is_leaf(), &mut bucket.root) {
                (true, None) => bucket.root_page = Pointer::checksummed(page.id, page.bytes()),
                (true, Some(branch)) => {
                    branch.push_branch(
                        visit.bounds.from,
                        Pointer::checksummed(page.id, page.bytes()),
                    );
                }
                (false, branch) => {
                    let extent = pages.extent(page);
                    old_branches.insert(extent.id, extent.count);
                    branch.get_or_insert_with(|| Node::branch(&[]));
                }
            }
        }
        self.begin_write()?.commit_with_checksums(root, old_branches)
    }
}

fn new_bucket(stored: StoredBucket) -> BucketState {
    let mut bucket = BucketState::in_file(stored);
    bucket.fill_percent = FILL_PERCENT;
    bucket
}

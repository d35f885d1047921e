//! Counts the rows, pages and bytes of each bucket.

use crate::compact::NESTING_MAX;
use crate::layout::{PAGE_HEADER_BYTES, Page, Pointer};
use crate::pages::Pages;
use crate::walk::{PageSet, bucket_root};
use crate::{Error, ReadTx};

/// A bucket, and the buckets inside it.
#[derive(Debug, Default)]
pub struct BucketStats<'tx> {
    /// The bucket's name.
    pub name: &'tx [u8],
    /// The counts without those of the children.
    pub own: Stats,
    /// The buckets inside, by name.
    pub children: Vec<Self>,
}

/// The counts of one or more buckets.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stats {
    /// The number of buckets.
    pub buckets: u64,
    /// The rows of leaves: values and buckets.
    pub rows: u64,
    /// The levels of the deepest tree.
    pub depth: u64,
    /// The branch pages.
    pub branches: PageStats,
    /// The leaf pages.
    pub leaves: PageStats,
    /// The pages of inline buckets, one for each.
    pub inline: PageStats,
}

/// The counts of pages of one type.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PageStats {
    /// The pages with a header.
    pub pages: u64,
    /// Their overflow pages.
    pub overflow: u64,
    /// The bytes of headers, keys and values.
    pub used_bytes: u64,
}

impl PageStats {
    fn add(&mut self, other: Self) {
        self.pages += other.pages;
        self.overflow += other.overflow;
        self.used_bytes += other.used_bytes;
    }
}

impl Stats {
    /// Adds up buckets, including those inside them.
    #[must_use]
    pub fn total(buckets: &[BucketStats<'_>]) -> Self {
        let mut total = Self::default();
        for bucket in buckets {
            let inner = Self::total(&bucket.children);
            total.depth = total.depth.max(bucket.own.depth + inner.depth);
            for part in [bucket.own, inner] {
                total.buckets += part.buckets;
                total.rows += part.rows;
                total.branches.add(part.branches);
                total.leaves.add(part.leaves);
                total.inline.add(part.inline);
            }
        }
        total
    }
}

/// Measures the bucket that holds the top-level buckets, which has no name. Fails at the first damaged page.
pub fn stats(tx: &ReadTx) -> Result<BucketStats<'_>, Error> {
    let pages = tx.pages();
    Counter { pages, reached: PageSet::new(pages.meta.high_water) }.tree(pages.meta.root.root, 0)
}

struct Counter<'a> {
    pages: &'a Pages,
    reached: PageSet,
}

impl<'a> Counter<'a> {
    fn tree(&mut self, root: Pointer, nesting: usize) -> Result<BucketStats<'a>, Error> {
        if nesting > NESTING_MAX {
            return Err(self.pages.damaged(root.id, "buckets are nested too deep"));
        }
        let mut own = Stats { buckets: 1, ..Stats::default() };
        let mut children = Vec::new();
        let mut ahead = vec![(root, 1)];
        while let Some((pointer @ Pointer { id, .. }, depth)) = ahead.pop() {
            let page = self.pages.page(pointer)?;
            if !self.reached.insert(id) {
                return Err(self.pages.damaged(id, "page is reached twice"));
            }
            own.depth = own.depth.max(depth);
            if page.is_leaf() {
                own.leaves.add(self.measure(page)?);
                own.rows += page.count() as u64;
                children.extend(self.buckets_on(page, nesting + 1)?);
                continue;
            }
            own.branches.add(self.measure(page)?);
            for index in (0..page.count()).rev() {
                ahead.push((self.pages.child(page, index)?.1, depth + 1));
            }
        }
        Ok(BucketStats { name: b"", own, children })
    }

    fn buckets_on(
        &mut self,
        leaf: Page<'a>,
        nesting: usize,
    ) -> Result<Vec<BucketStats<'a>>, Error> {
        let mut buckets = Vec::new();
        for index in 0..leaf.count() {
            let row = self.pages.leaf_row(leaf, index)?;
            if row.bucket {
                let bucket = match bucket_root(self.pages, leaf.id, row.value)? {
                    Some(root) => self.tree(root, nesting)?,
                    None => self.inline(leaf.id, row.value)?,
                };
                buckets.push(BucketStats { name: row.key, ..bucket });
            }
        }
        Ok(buckets)
    }

    fn inline(&self, leaf: u64, value: &[u8]) -> Result<BucketStats<'a>, Error> {
        let page = Page::inline(leaf, value).map_err(|what| self.pages.damaged(leaf, what))?;
        let rows = page.count() as u64;
        let inline = self.measure(page)?;
        let own = Stats { buckets: 1, rows, depth: 1, inline, ..Stats::default() };
        Ok(BucketStats { own, ..BucketStats::default() })
    }

    fn measure(&self, page: Page<'_>) -> Result<PageStats, Error> {
        let used = match page.count().checked_sub(1) {
            Some(last) => page.row_data(last).ok_or_else(|| self.pages.bad_row(page.id, last))?.end,
            None => PAGE_HEADER_BYTES,
        };
        let overflow = (page.bytes().len() as u64 - 1) / u64::from(self.pages.meta.page_size);
        Ok(PageStats { pages: 1, overflow, used_bytes: used as u64 })
    }
}

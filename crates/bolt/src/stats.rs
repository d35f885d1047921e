//! Counts the elements, pages and bytes of each bucket.

use crate::layout::{PAGE_HEADER_BYTES, Page};
use crate::pages::Pages;
use crate::walk::Walk;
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
    /// The elements of leaves: values and buckets.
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

/// Measures the bucket that holds the top-level buckets, which has no name. Fails at the first
/// corrupted page.
pub fn stats(tx: &ReadTx) -> Result<BucketStats<'_>, Error> {
    let pages = tx.pages();
    let mut walk = Walk::new(pages, pages.meta.root.root);
    // The buckets that enclose the current page, outermost first.
    let mut stack = Vec::new();
    while let Some(visit) = walk.next() {
        visit.check_nesting(pages)?;
        let page = walk.enter(&visit)?;
        if visit.level == 0 {
            pop_buckets(&mut stack, visit.nesting);
            let counts = Stats { buckets: 1, ..Stats::default() };
            let name = visit.name().unwrap_or_default();
            stack.push(BucketStats { name, own: counts, children: Vec::new() });
        }
        pop_buckets(&mut stack, visit.nesting + 1);
        let counts = &mut stack[visit.nesting].own;
        counts.depth = counts.depth.max(visit.level as u64 + 1);
        counts.rows += if page.is_leaf() { page.count() as u64 } else { 0 };
        let page_stats = match page.is_leaf() {
            true if visit.is_inline() => &mut counts.inline,
            true => &mut counts.leaves,
            false => &mut counts.branches,
        };
        page_stats.add(measure(pages, page)?);
    }
    pop_buckets(&mut stack, 1);
    Ok(stack.remove(0))
}

/// Moves each nested bucket into its parent, until `count` are left.
fn pop_buckets(stack: &mut Vec<BucketStats<'_>>, count: usize) {
    for inner in (count..stack.len()).rev() {
        let bucket = stack.remove(inner);
        stack[inner - 1].children.push(bucket);
    }
}

fn measure(pages: &Pages, page: Page<'_>) -> Result<PageStats, Error> {
    let used_bytes = match page.count().checked_sub(1) {
        Some(last) => {
            page.element_range(last).ok_or_else(|| pages.invalid_element(page.id, last))?.end
        }
        None => PAGE_HEADER_BYTES,
    };
    let overflow = (page.bytes().len() as u64 - 1) / u64::from(pages.meta.page_size);
    Ok(PageStats { pages: 1, overflow, used_bytes: used_bytes as u64 })
}

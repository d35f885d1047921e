//! Verifies all pages of a file in steps, and tells which keys the damaged ones stand for.

use std::ops::ControlFlow;

use crate::bounds::Bounds;
use crate::bulk::{BulkRead, Order};
use crate::layout::{Page, Pointer};
use crate::pages::{DEPTH_MAX, Pages};
use crate::readahead::prefetch_pages;
use crate::walk::bucket_root;
use crate::{Damage, Error, ReadTx};

/// The names of the buckets around a key, from the top-level one down, and then the key.
type Position = Vec<Vec<u8>>;

/// A damaged page, and the rows that cannot be read because of it.
#[derive(Debug)]
pub struct Hole {
    /// The names of the buckets around the rows, from the top-level one down. Empty if the rows are top-level buckets.
    pub bucket: Vec<Vec<u8>>,
    /// The least key that the rows may have.
    pub from: Vec<u8>,
    /// The key of the next row after them; `None` at the end of the bucket.
    pub to: Option<Vec<u8>>,
    /// The page, and what is wrong with it.
    pub damage: Damage,
    pub(crate) pointer: Pointer,
    /// The transaction in which the page is used.
    pub(crate) txid: u64,
}

impl ReadTx {
    /// All damaged pages that reads can meet.
    #[must_use]
    pub fn holes(&self) -> Vec<Hole> {
        const STEP_BYTES: u64 = 16 << 20;
        let mut scrub = Scrub::new(Medium::Map);
        let mut holes = Vec::new();
        // Buckets that share pages could make the pass endless.
        while !scrub.is_done() && scrub.bytes() <= 2 * self.size() {
            holes.extend(scrub.step(self, STEP_BYTES));
        }
        holes
    }
}

/// Where a [`Scrub`] reads the pages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Medium {
    /// In the memory map, as readers do.
    Map,
    /// Also on the disk itself. The system's cache can hide damage there until the next boot.
    Disk,
}

/// One pass over the pages of a file, in the order of their keys. It remembers only a key, so it keeps no page from being
/// reused, and each step may see a later commit or another file.
#[derive(Debug)]
pub struct Scrub {
    medium: Medium,
    /// The first key whose page is not verified yet; `None` at the end.
    position: Option<Position>,
    bytes: u64,
}

impl Scrub {
    /// A pass from the beginning.
    #[must_use]
    pub fn new(medium: Medium) -> Self {
        Self { medium, position: Some(vec![Vec::new()]), bytes: 0 }
    }

    /// A pass from the first key of a hole on.
    #[must_use]
    pub fn from_hole(medium: Medium, hole: &Hole) -> Self {
        let position = hole.bucket.iter().chain([&hole.from]).cloned().collect();
        Self { medium, position: Some(position), bytes: 0 }
    }

    /// Verifies pages of about `bytes` bytes, and at least the next leaf. Returns the holes among them.
    pub fn step(&mut self, tx: &ReadTx, bytes: u64) -> Vec<Hole> {
        self.step_with(tx, bytes, BulkRead::new(tx.pages(), Order::Ascending).as_mut())
    }

    /// Like [`Scrub::step`], as a part of a longer pass over the same state.
    pub(crate) fn step_with(
        &mut self,
        tx: &ReadTx,
        bytes: u64,
        bulk: Option<&mut BulkRead>,
    ) -> Vec<Hole> {
        let Some(position) = self.position.take() else { return Vec::new() };
        let mut step = Step {
            pages: tx.pages(),
            on_disk: tx.pages().unobserved(),
            bulk,
            medium: self.medium,
            bytes_max: bytes,
            bytes: 0,
            bucket: Vec::new(),
            holes: Vec::new(),
        };
        self.position =
            step.visit(tx.pages().meta.root.root, Bounds::ALL, &position, 0).break_value();
        self.bytes += step.bytes;
        step.holes
    }

    /// Whether the pass is complete.
    #[must_use]
    pub fn is_done(&self) -> bool {
        self.position.is_none()
    }

    /// The bytes that were read so far. Each step reads the pages above its first leaf again.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.bytes
    }
}

struct Step<'a> {
    pages: &'a Pages,
    on_disk: Pages,
    bulk: Option<&'a mut BulkRead>,
    medium: Medium,
    bytes_max: u64,
    bytes: u64,
    /// The names of the buckets around the page that is visited.
    bucket: Vec<Vec<u8>>,
    holes: Vec<Hole>,
}

impl<'a> Step<'a> {
    /// Verifies a page and those below it. On the way down to where the last step has ended, `resume` is the rest of that
    /// position; elsewhere it is empty. Breaks with the position of the next step.
    fn visit(
        &mut self,
        pointer: Pointer,
        bounds: Bounds<'a>,
        resume: &[Vec<u8>],
        depth: usize,
    ) -> ControlFlow<Position> {
        if resume.is_empty() && self.bytes >= self.bytes_max {
            return ControlFlow::Break([&self.bucket[..], &[bounds.from.to_vec()]].concat());
        }
        let visited = self.read(pointer, bounds, depth).and_then(|page| match page.is_leaf() {
            true => self.visit_buckets(page, resume, depth),
            false => self.visit_children(page, bounds, resume, depth),
        });
        visited.unwrap_or_else(|error| {
            let path = self.pages.path.to_path_buf();
            let page = pointer.id;
            let damage = match error {
                Error::Damaged(damage) => *damage,
                other => Damage { path, page, what: other.to_string() },
            };
            let from = bounds.from.to_vec();
            let to = bounds.to.map(<[u8]>::to_vec);
            let bucket = self.bucket.clone();
            let txid = self.pages.meta.txid;
            self.holes.push(Hole { bucket, from, to, damage, pointer, txid });
            self.bytes += u64::from(self.pages.meta.page_size);
            ControlFlow::Continue(())
        })
    }

    fn read(&mut self, at: Pointer, bounds: Bounds<'a>, depth: usize) -> Result<Page<'a>, Error> {
        if depth > DEPTH_MAX {
            return Err(self.pages.damaged(at.id, "tree too deep"));
        }
        if self.medium == Medium::Disk {
            // This comes first, because a sector that cannot be read ends the process if it is met in the map.
            let count = self.on_disk.verify_on_disk(at)?;
            if let Some(bulk) = &mut self.bulk {
                bulk.before_pages(at.id..at.id + count);
            }
        }
        let page = self.pages.page(at)?;
        bounds.require(self.pages, page)?;
        self.bytes += page.bytes().len() as u64;
        Ok(page)
    }

    fn visit_children(
        &mut self,
        branch: Page<'a>,
        bounds: Bounds<'a>,
        mut resume: &[Vec<u8>],
        depth: usize,
    ) -> Result<ControlFlow<Position>, Error> {
        let first = resume.first().and_then(|key| branch.search_branch(key)).unwrap_or(0);
        if resume.is_empty() && self.medium == Medium::Map && self.bulk.is_none() {
            let children = (0..branch.count()).filter_map(|at| Some(branch.branch_row(at)?.1));
            prefetch_pages(self.pages, children);
        }
        for index in first..branch.count() {
            if self.medium == Medium::Map
                && let Some(bulk) = &mut self.bulk
            {
                bulk.before_child(branch, index, depth);
            }
            let (child, bounds) = bounds.child(self.pages, branch, index)?;
            let flow = self.visit(child, bounds, std::mem::take(&mut resume), depth + 1);
            if flow.is_break() {
                return Ok(flow);
            }
        }
        Ok(ControlFlow::Continue(()))
    }

    fn visit_buckets(
        &mut self,
        leaf: Page<'a>,
        resume: &[Vec<u8>],
        depth: usize,
    ) -> Result<ControlFlow<Position>, Error> {
        let (first, inner) = resume.split_first().map_or((&b""[..], resume), |it| (it.0, it.1));
        for index in 0..leaf.count() {
            let row = self.pages.leaf_row(leaf, index)?;
            if row.bucket
                && row.key >= first
                && let Some(root) = bucket_root(self.pages, leaf.id, row.value)?
            {
                let resume = if row.key == first { inner } else { &[] };
                self.bucket.push(row.key.to_vec());
                let flow = self.visit(root, Bounds::ALL, resume, depth + 1);
                self.bucket.pop();
                if flow.is_break() {
                    return Ok(flow);
                }
            }
        }
        Ok(ControlFlow::Continue(()))
    }
}

//! Scans a large file without polluting the page cache.
//!
//! The kernel keeps the most recently read pages. So a pass over a file that is larger than the
//! cache would evict the pages that requests need, and each of those would then wait for the disk.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use crate::layout::{FLAG_BRANCH, Page, PageHeader};
use crate::page_set::PageSet;
use crate::pages::{Pages, Source};
use crate::readahead::{GAP_BYTES_MAX, coalesce};

/// How many bytes a pass may add to the cache. Beyond that, it evicts the oldest quarter.
const FETCHED_BYTES_MAX: u64 = 32 << 20;
/// The readahead window, in bytes. The next WAL fsync queues behind these reads.
const READAHEAD_BYTES: u64 = 1 << 20;
/// How many leaves are prefetched together. The first pages of the next group are prefetched with
/// them, to learn their lengths.
const GROUP_LEAVES: usize = 32;
/// Page cache residency is queried in chunks of this size.
const CHUNK_BYTES: u64 = 2 << 20;
/// How far beyond the requested pages residency is queried. The kernel reads ahead by itself, and
/// those pages must not count as cached.
const RESIDENCY_LOOKAHEAD_BYTES: u64 = 8 << 20;

/// Fetches the pages that one pass over one state is about to read, and evicts them afterwards.
/// Pages that the cache had before are left alone. It only gives hints, so it verifies nothing. All
/// ranges are of page IDs.
#[derive(Clone, Debug)]
pub(crate) struct BulkRead {
    source: Arc<dyn Source>,
    page_size: u64,
    high_water: u64,
    /// The chunks for which `uncached_pages` is known, by number.
    probed_chunks: PageSet,
    /// The pages that the cache lacked before the pass came near them.
    uncached_pages: PageSet,
    /// The pages that were fetched and not evicted yet.
    fetched_pages: PageSet,
    /// The same pages, oldest first, and their number.
    fetched_ranges: VecDeque<Range<u64>>,
    fetched_count: u64,
    /// The page after those that were requested last.
    last_fetch_end: u64,
    /// The progress in the branch at each depth.
    branch_path: Vec<BranchProgress>,
}

#[derive(Clone, Copy, Debug, Default)]
struct BranchProgress {
    id: u64,
    /// The first child that was neither passed nor prefetched.
    next_child: usize,
}

impl BulkRead {
    /// `None` if the whole file fits in the page cache, where it should then stay.
    pub(crate) fn new(pages: &Pages) -> Option<Self> {
        if pages.source.map().fits_in_cache(pages.meta.size()) {
            return None;
        }
        let page_size = u64::from(pages.meta.page_size);
        let high_water = pages.meta.high_water;
        Some(Self {
            source: Arc::clone(&pages.source),
            page_size,
            high_water,
            probed_chunks: PageSet::new(pages.meta.size() / CHUNK_BYTES + 1),
            uncached_pages: PageSet::new(high_water),
            fetched_pages: PageSet::new(high_water),
            fetched_ranges: VecDeque::new(),
            fetched_count: 0,
            last_fetch_end: high_water,
            branch_path: Vec::new(),
        })
    }

    /// Prepares for reading the `index`-th child of a branch, and then those after it. `depth`
    /// pages lie above the branch.
    pub(crate) fn before_child(&mut self, branch: Page<'_>, index: usize, depth: usize) {
        self.branch_path.resize(depth + 1, BranchProgress::default());
        let count = branch.count();
        if index >= count {
            return;
        }
        if self.branch_path[depth].id == branch.id && index < self.branch_path[depth].next_child {
            return;
        }
        self.evict_if_full();
        // A branch may have been evicted while the pages below it were read.
        self.fetch(branch.id..branch.id + branch.bytes().len() as u64 / self.page_size);
        let high_water = self.high_water;
        let children = (index..count)
            .map_while(|child| branch.branch_element(child).map(|(_, page_id)| page_id))
            .take_while(|id| (2..high_water).contains(id));
        let Some(first) = children.clone().next() else { return };
        self.fetch_all(children.clone().take(1).map(|id| id..id + 1).collect());
        // The next branch would be evicted again before it is read.
        let is_branch = self.header(first).is_some_and(|header| header.flags == FLAG_BRANCH);
        let (header_count, full_count) =
            if is_branch { (1, 1) } else { (2 * GROUP_LEAVES, GROUP_LEAVES) };
        self.fetch_all(children.clone().take(header_count).map(|id| id..id + 1).collect());
        let mut group = Vec::new();
        let mut bytes = 0;
        for id in children.take(full_count) {
            let count = self.header(id).map_or(0, |header| u64::from(header.overflow)) + 1;
            group.push(id..high_water.min(id + count));
            bytes += count * self.page_size;
            if bytes >= READAHEAD_BYTES {
                break;
            }
        }
        self.branch_path[depth] = BranchProgress { id: branch.id, next_child: index + group.len() };
        self.fetch_all(group);
    }

    /// Prepares for reading these bytes of the file, and then those after them.
    pub(crate) fn before_bytes(&mut self, bytes: Range<u64>) {
        // Commits write to the pages that this state does not use, so an early residency check of
        // those is out of date.
        for chunk in bytes.start.div_ceil(CHUNK_BYTES)..bytes.end.div_ceil(CHUNK_BYTES) {
            let lookahead_chunk =
                chunk + (READAHEAD_BYTES + RESIDENCY_LOOKAHEAD_BYTES).div_ceil(CHUNK_BYTES);
            if !self.chunk_pages(lookahead_chunk).is_empty() {
                self.probe_residency(lookahead_chunk);
            }
        }
        let end = (bytes.end + READAHEAD_BYTES / 2).next_multiple_of(READAHEAD_BYTES / 2);
        self.before_pages(bytes.start / self.page_size..end / self.page_size);
        // That may have evicted the branches.
        self.branch_path.clear();
    }

    /// Prepares for reading these pages.
    pub(crate) fn before_pages(&mut self, ids: Range<u64>) {
        self.evict_if_full();
        self.fetch(ids);
    }

    /// Prefetches those of these pages that are not cached.
    fn fetch(&mut self, ids: Range<u64>) {
        let ids = ids.start..ids.end.min(self.high_water);
        if ids.is_empty() {
            return;
        }
        self.last_fetch_end = ids.end;
        self.probe_residency_near(&ids);
        for range in matching_ranges(ids, |id| {
            self.uncached_pages.contains(id) && !self.fetched_pages.contains(id)
        }) {
            self.source.map().prefetch(self.bytes(&range));
            for id in range.clone() {
                self.fetched_pages.insert(id);
            }
            self.fetched_count += range.end - range.start;
            self.fetched_ranges.push_back(range);
        }
    }

    /// Fetches these pages, and short gaps between them.
    fn fetch_all(&mut self, ranges: Vec<Range<u64>>) {
        let mut ranges = coalesce(ranges, 0);
        for merged in coalesce(ranges.clone(), GAP_BYTES_MAX / self.page_size) {
            // Since the residency check, the system may have evicted a page, or a commit may have
            // written to a gap. Prefetching again costs too much only if all pages are cached.
            if self.fetched_count > 0 {
                self.probe_residency_near(&merged);
                for ids in self.uncached_now(&merged) {
                    ids.clone().for_each(|id| _ = self.uncached_pages.insert(id));
                    ranges.push(ids);
                }
            }
        }
        for range in coalesce(ranges, 0) {
            self.fetch(range);
        }
    }

    fn evict_if_full(&mut self) {
        if self.fetched_count * self.page_size > FETCHED_BYTES_MAX {
            self.evict_down_to(FETCHED_BYTES_MAX / 4 * 3);
        }
    }

    fn evict_down_to(&mut self, bytes_max: u64) {
        let mut oldest_ranges = Vec::new();
        while self.fetched_count * self.page_size > bytes_max
            && let Some(range) = self.fetched_ranges.pop_front()
        {
            range.clone().for_each(|id| self.fetched_pages.remove(id));
            self.fetched_count -= range.end - range.start;
            oldest_ranges.push(range);
        }
        for range in coalesce(oldest_ranges, 0) {
            self.source.map().evict(self.bytes(&range));
        }
    }

    fn probe_residency_near(&mut self, ids: &Range<u64>) {
        let end = (ids.end * self.page_size + RESIDENCY_LOOKAHEAD_BYTES)
            .min(self.high_water * self.page_size);
        for chunk in ids.start * self.page_size / CHUNK_BYTES..end.div_ceil(CHUNK_BYTES) {
            if !self.probed_chunks.contains(chunk) {
                self.probe_residency(chunk);
            }
        }
    }

    /// Records which pages of a chunk are not cached, or are cached only for this pass.
    fn probe_residency(&mut self, chunk: u64) {
        let ids = self.chunk_pages(chunk);
        if !self.probed_chunks.insert(chunk) {
            let not_fetched = ids.clone().filter(|id| !self.fetched_pages.contains(*id));
            not_fetched.for_each(|id| self.uncached_pages.remove(id));
        }
        for id in self.uncached_now(&ids).into_iter().flatten() {
            self.uncached_pages.insert(id);
        }
    }

    fn uncached_now(&self, ids: &Range<u64>) -> Vec<Range<u64>> {
        let ranges = self.source.map().uncached(self.bytes(ids)).into_iter();
        ranges
            .map(|range| range.start / self.page_size..range.end.div_ceil(self.page_size))
            .collect()
    }

    fn chunk_pages(&self, chunk: u64) -> Range<u64> {
        let count = CHUNK_BYTES / self.page_size;
        chunk * count..self.high_water.min((chunk + 1) * count)
    }

    fn bytes(&self, ids: &Range<u64>) -> Range<u64> {
        ids.start * self.page_size..ids.end * self.page_size
    }

    fn header(&self, id: u64) -> Option<PageHeader> {
        PageHeader::decode(self.source.mapped(id * self.page_size, self.page_size as usize))
    }
}

impl Drop for BulkRead {
    fn drop(&mut self) {
        self.evict_down_to(0);
        // Evict the kernel's readahead too, or the next scrub step would treat it as already
        // cached.
        let end =
            self.high_water.min(self.last_fetch_end + RESIDENCY_LOOKAHEAD_BYTES / self.page_size);
        let lookahead_pages = self.last_fetch_end..end;
        if lookahead_pages.clone().any(|id| self.uncached_pages.contains(id)) {
            for id in self.uncached_now(&lookahead_pages).into_iter().flatten() {
                self.uncached_pages.remove(id);
            }
            for range in matching_ranges(lookahead_pages, |id| self.uncached_pages.contains(id)) {
                self.source.map().evict(self.bytes(&range));
            }
        }
    }
}

/// The ranges of consecutive IDs for which `include` holds.
fn matching_ranges(ids: Range<u64>, include: impl Fn(u64) -> bool) -> Vec<Range<u64>> {
    let mut ranges: Vec<Range<u64>> = Vec::new();
    for id in ids.filter(|id| include(*id)) {
        match ranges.last_mut() {
            Some(range) if range.end == id => range.end += 1,
            _ => ranges.push(id..id + 1),
        }
    }
    ranges
}

//! The freelist, which tracks the pages that a commit may reuse.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use crate::layout::{FREELIST_NONE, Pointer, freelist_ids};
use crate::page_set::PageSet;
use crate::pages::Extent;
use crate::shape::scan_tree;
use crate::{Error, ReadTx};

/// The free pages in ascending order: those in the file's list, or those that no bucket reaches if
/// it has no list.
pub fn free_pages(tx: &ReadTx) -> Result<Vec<u64>, Error> {
    let pages = tx.pages();
    let list = pages.meta.freelist;
    if list == FREELIST_NONE {
        let (used, _) = scan_tree(pages, None)?;
        let spans = Freelist::from_used_pages(&used, pages.meta.high_water).spans;
        return Ok(spans.into_iter().flat_map(|(id, length)| id..id + length).collect());
    }
    let (_, bytes) = pages.raw(Pointer::unchecked(list))?;
    let mut ids = freelist_ids(bytes).map_err(|reason| pages.corrupted(list, reason))?;
    ids.sort_unstable();
    Ok(ids)
}

/// The free pages of a file, and the replaced pages that become free once no reader can see them.
#[derive(Debug)]
pub(crate) struct Freelist {
    /// Spans of free pages: first page to length. Invariant: no two spans touch.
    spans: BTreeMap<u64, u64>,
    /// The same spans, ordered by length.
    spans_by_length: BTreeSet<Span>,
    free_count: u64,
    /// Whether no free page may be used, because readers of an earlier database may see it.
    is_reuse_blocked: bool,
    /// The replaced pages that are only kept for a reader, by the transaction that the reader sees.
    pinned_by_reader: BTreeMap<u64, Vec<FreedPage>>,
    pinned_pages: u64,
    /// Which transaction allocated a page, recorded while there are readers of older states. A page
    /// that was allocated and replaced after a reader began is not kept for that reader.
    allocating_txids: BTreeMap<u64, u64>,
}

/// Consecutive free pages. Spans are ordered by length first, for best-fit allocation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Span {
    length: u64,
    /// The first page.
    id: u64,
}

/// A page, with its overflow pages, that a transaction replaced.
#[derive(Clone, Copy, Debug)]
struct FreedPage {
    id: u64,
    page_count: u64,
    allocated_by: u64,
    freed_by: u64,
}

impl Freelist {
    /// All pages below `high_water`, except the meta pages and those that are used.
    pub(crate) fn from_used_pages(used_pages: &PageSet, high_water: u64) -> Self {
        let mut list = Self::empty();
        let mut start = None;
        for id in 2..=high_water {
            match (start, id < high_water && !used_pages.contains(id)) {
                (None, true) => start = Some(id),
                (Some(first), false) => {
                    list.insert_span(first, id - first);
                    start = None;
                }
                _ => {}
            }
        }
        list
    }

    /// A list of these spans, no two of which touch.
    pub(crate) fn from_spans(spans: &[Range<u64>]) -> Self {
        let mut list = Self::empty();
        for span in spans {
            list.insert_span(span.start, span.end - span.start);
        }
        list
    }

    /// The pages that the last commit does not use, in no order: the free and the pinned ones.
    pub(crate) fn unused(&self) -> impl Iterator<Item = Range<u64>> {
        let free = self.spans.iter().map(|(&id, &length)| id..id + length);
        let pinned = self.pinned_by_reader.values().flatten();
        free.chain(pinned.map(|page| page.id..page.id + page.page_count))
    }

    fn empty() -> Self {
        Self {
            spans: BTreeMap::new(),
            spans_by_length: BTreeSet::new(),
            free_count: 0,
            is_reuse_blocked: false,
            pinned_by_reader: BTreeMap::new(),
            pinned_pages: 0,
            allocating_txids: BTreeMap::new(),
        }
    }

    /// How many pages could be allocated now.
    pub(crate) fn free_pages(&self) -> u64 {
        self.free_count
    }

    /// How many pages are replaced, but not free yet.
    pub(crate) fn pinned_pages(&self) -> u64 {
        self.pinned_pages
    }

    /// Sets whether free pages must not be used for now. If so, a commit writes only after the
    /// high-water mark.
    pub(crate) fn set_reuse_blocked(&mut self, is_reuse_blocked: bool) {
        self.is_reuse_blocked = is_reuse_blocked;
    }

    /// Allocates `page_count` adjacent pages from the shortest span that is long enough (best fit).
    pub(crate) fn allocate(&mut self, page_count: u64, txid: u64) -> Option<u64> {
        if self.is_reuse_blocked {
            return None;
        }
        let shortest_fit = Span { length: page_count, id: 0 };
        let Span { length, id } = self.spans_by_length.range(shortest_fit..).next().copied()?;
        self.remove_span(id, length);
        if length > page_count {
            self.insert_span(id + page_count, length - page_count);
        }
        self.allocating_txids.insert(id, txid);
        Some(id)
    }

    /// Records that transaction `txid` allocated page `id` at the high-water mark.
    pub(crate) fn record_allocated(&mut self, id: u64, txid: u64) {
        self.allocating_txids.insert(id, txid);
    }

    /// Records that transaction `txid`, which is now committed, replaced these pages. `reader_txid`
    /// is the transaction before it, whose readers see all of them.
    pub(crate) fn free(&mut self, freed: &[Extent], txid: u64, reader_txid: u64) {
        self.pinned_pages += freed.iter().map(|extent| extent.count).sum::<u64>();
        let allocated = &mut self.allocating_txids;
        let freed = freed.iter().map(|&Extent { id, count }| {
            let allocated_by = allocated.remove(&id).unwrap_or(0);
            FreedPage { id, page_count: count, allocated_by, freed_by: txid }
        });
        self.pinned_by_reader.entry(reader_txid).or_default().extend(freed);
    }

    /// Frees the replaced pages that no reader sees. `reader_txids` are the transactions that still
    /// have readers, in ascending order, and the last commit at the end.
    pub(crate) fn release(&mut self, reader_txids: &[u64]) {
        let closed_readers: Vec<u64> = self
            .pinned_by_reader
            .keys()
            .copied()
            .filter(|id| reader_txids.binary_search(id).is_err())
            .collect();
        for reader in closed_readers {
            for page in self.pinned_by_reader.remove(&reader).unwrap_or_default() {
                let next = reader_txids.partition_point(|&txid| txid < page.allocated_by);
                match reader_txids.get(next).filter(|&&txid| txid < page.freed_by) {
                    Some(&reader) => self.pinned_by_reader.entry(reader).or_default().push(page),
                    None => self.add_free(page),
                }
            }
        }
        if reader_txids.len() == 1 {
            self.allocating_txids.clear();
        }
    }

    fn add_free(&mut self, page: FreedPage) {
        self.pinned_pages -= page.page_count;
        let mut id = page.id;
        let mut length = page.page_count;
        let previous_span = self.spans.range(..=id).next_back().map(|(&id, &length)| (id, length));
        if let Some((first, pages)) = previous_span {
            assert!(first + pages <= id, "page {id} is freed twice");
            if first + pages == id {
                self.remove_span(first, pages);
                id = first;
                length += pages;
            }
        }
        let next_span = self.spans.range(id..).next().map(|(&id, &length)| (id, length));
        if let Some((first, pages)) = next_span {
            assert!(first >= id + length, "page {first} is freed twice");
            if first == id + length {
                self.remove_span(first, pages);
                length += pages;
            }
        }
        self.insert_span(id, length);
    }

    fn insert_span(&mut self, id: u64, length: u64) {
        self.spans.insert(id, length);
        self.spans_by_length.insert(Span { length, id });
        self.free_count += length;
    }

    fn remove_span(&mut self, id: u64, length: u64) {
        let was_present = self.spans.remove(&id) == Some(length)
            && self.spans_by_length.remove(&Span { length, id });
        assert!(was_present, "run of {length} free pages at {id} is not known");
        self.free_count -= length;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list(spans: &[(u64, u64)]) -> Freelist {
        let mut list = Freelist::empty();
        for &(id, length) in spans {
            list.insert_span(id, length);
        }
        list
    }

    fn spans(list: &Freelist) -> Vec<(u64, u64)> {
        list.spans.iter().map(|(&id, &length)| (id, length)).collect()
    }

    #[test]
    fn the_shortest_span_that_is_long_enough_is_used() {
        let mut list = list(&[(10, 5), (20, 2), (30, 3)]);
        assert_eq!(list.allocate(2, 7), Some(20));
        assert_eq!(list.allocate(2, 7), Some(30));
        assert_eq!(list.allocate(6, 7), None);
        assert_eq!(list.allocate(1, 7), Some(32));
        assert_eq!(spans(&list), [(10, 5)]);
        assert_eq!(list.free_pages(), 5);
    }

    #[test]
    fn adjacent_free_spans_are_merged() {
        let mut list = list(&[(10, 2), (15, 5)]);
        list.free(
            &[(12, 1), (14, 1), (13, 1), (30, 2)].map(|(id, count)| Extent { id, count }),
            5,
            4,
        );
        list.release(&[5]);
        assert_eq!(spans(&list), [(10, 10), (30, 2)]);
        assert_eq!(list.free_pages(), 12);
    }

    #[test]
    fn a_reader_pins_only_the_pages_that_it_sees() {
        let mut list = list(&[(10, 4)]);
        // There are readers of transaction 4 and of the last commit. Transaction 5 replaces page
        // 50, 6 replaces the page that 5 wrote, and 7 the page that 6 wrote.
        let first = list.allocate(1, 5).expect("free page");
        list.free(&[Extent { id: 50, count: 1 }], 5, 4);
        list.release(&[4, 5]);
        let second = list.allocate(1, 6).expect("free page");
        list.free(&[Extent { id: first, count: 1 }], 6, 5);
        list.release(&[4, 6]);
        assert_eq!(list.free_pages(), 3, "{first} came and went behind the reader's back");
        list.free(&[Extent { id: second, count: 1 }], 7, 6);
        list.release(&[4, 7]);
        assert_eq!(list.free_pages(), 4);
        list.release(&[7]);
        assert_eq!(spans(&list), [(10, 4), (50, 1)]);
    }
}

//! Remembers the leaves that a cursor has verified, so that the freelist scan need not read them
//! again.
//!
//! Only a leaf's own header says how many pages it takes. Without this, the first commit after
//! startup would read the whole file a second time, and all writes would wait for it.

use std::sync::{Arc, Weak};

use crate::layout::Page;
use crate::page_set::PageSet;
use crate::pages::{Extent, Pages, Source};

/// Some verified leaves of one state of one file, none of which holds a bucket or is misshapen. It
/// takes two bits for each page of the file.
#[derive(Clone, Debug)]
pub struct Leaves {
    source: Weak<dyn Source>,
    txid: u64,
    high_water: u64,
    /// The first page of each leaf, and its last one.
    first_pages: PageSet,
    last_pages: PageSet,
}

impl Leaves {
    pub(crate) fn new(pages: &Pages) -> Self {
        let high_water = pages.meta.high_water;
        Self {
            source: Arc::downgrade(&pages.source),
            txid: pages.meta.txid,
            high_water,
            first_pages: PageSet::new(high_water),
            last_pages: PageSet::new(high_water),
        }
    }

    /// Whether the leaves are those of this state.
    pub(crate) fn matches_state(&self, pages: &Pages) -> bool {
        self.txid == pages.meta.txid && self.source.ptr_eq(&Arc::downgrade(&pages.source))
    }

    /// Adds a verified page of the map, if it is a leaf that refers to no other page, and begins
    /// with `key`, which its parent has for it.
    pub(crate) fn add(&mut self, pages: &Pages, key: &[u8], page: Page<'_>) {
        let is_value = |index| page.leaf_element(index).is_some_and(|element| !element.bucket);
        if page.is_leaf()
            && page.count() > 0
            && page.key(0) == Some(key)
            && (0..page.count()).all(is_value)
        {
            let Extent { id, count } = pages.extent(page);
            self.first_pages.insert(id);
            self.last_pages.insert(id + count - 1);
        }
    }

    /// The length in pages of the leaf `id`, if it was added. Leaves that overlap can get too short
    /// a length, but still overlap.
    pub(crate) fn length(&self, id: u64) -> Option<u64> {
        if id >= self.high_water || !self.first_pages.contains(id) {
            return None;
        }
        (id..self.high_water).find(|page| self.last_pages.contains(*page)).map(|last| last - id + 1)
    }
}

//! Repairs a corrupted page in place, by restoring its original bytes.
//!
//! The checksum in the parent verifies the bytes, so it does not matter where they come from. No
//! commit is needed, and a crash leaves the page repaired or corrupted.

use std::sync::atomic::Ordering;

use crate::layout::Pointer;
use crate::node::Node;
use crate::spill::encode;
use crate::{CorruptedPage, Error, ReadTx};

/// The most pages that the elements of a leaf fill, if an element that is longer than a page counts
/// as one. bbolt leaves up to five long elements together, and we put short ones into the space
/// that a long one leaves.
pub const LEAF_PAGES_MAX: usize = 7;

impl ReadTx {
    /// Repairs a page that is corrupted only on the disk, with the copy in the page cache. Returns
    /// whether there was one.
    ///
    /// # Errors
    /// As [`ReadTx::repair`].
    pub fn repair_from_cache(&self, page: &CorruptedPage) -> Result<bool, Error> {
        match self.pages().raw(page.pointer) {
            Ok((_, cached)) if self.is_original(page, cached) => {
                self.write(page, &Vec::from(cached)).map(|()| true)
            }
            _ => Ok(false),
        }
    }

    /// Repairs a leaf, given the elements that another database has in the page's key range.
    /// Returns whether they were the right ones. At the end of a bucket, later elements may follow
    /// them. The page is durable after [`ReadTx::sync_repairs`].
    ///
    /// # Errors
    /// If the disk fails, or the file was opened only for reading.
    ///
    /// # Panics
    /// If `page` was found by another transaction. Only a live transaction keeps the page from
    /// being reused.
    pub fn repair(&self, page: &CorruptedPage, elements: &[(&[u8], &[u8])]) -> Result<bool, Error> {
        let page_size = self.page_size() as usize;
        let mut leaf = Node::empty_leaf();
        let mut total_bytes = 0;
        for (count, (key, value)) in (1..).zip(elements) {
            if leaf.put(key, value, false).is_err() || total_bytes > LEAF_PAGES_MAX * page_size {
                break;
            }
            total_bytes += page_size.min(key.len() + value.len());
            if page.to.is_some() && count < elements.len() {
                continue;
            }
            let page_count = leaf.size().div_ceil(page_size);
            let mut bytes = Vec::with_capacity(page_count * page_size);
            encode(&leaf, 0..leaf.len(), page.pointer.id, page_count as u32 - 1, &mut bytes);
            bytes.resize(page_count * page_size, 0);
            if self.is_original(page, &bytes) {
                // An image may have copied the corrupted bytes, and must see this when it verifies.
                self.pages().repair_count.fetch_add(1, Ordering::SeqCst);
                return self.write(page, &bytes).map(|()| true);
            }
        }
        Ok(false)
    }

    /// Makes the repaired pages durable.
    ///
    /// # Errors
    /// If the disk fails. The process must stop then, as after a failed commit.
    pub fn sync_repairs(&self) -> Result<(), Error> {
        self.pages().source.sync_data().map_err(Error::disk("sync", self.path()))
    }

    fn is_original(&self, page: &CorruptedPage, bytes: &[u8]) -> bool {
        assert_eq!(page.txid, self.txid(), "a page is repaired in the transaction that found it");
        let is_in_bounds = self.offset_of(page).saturating_add(bytes.len() as u64) <= self.size();
        is_in_bounds && Pointer::checksummed(page.pointer.id, bytes) == page.pointer
    }

    /// A reader may have this page mapped. `Source::mapped` explains this exception to
    /// copy-on-write, which relies on `original` having passed [`Self::is_original`].
    fn write(&self, page: &CorruptedPage, original: &[u8]) -> Result<(), Error> {
        let result = self.pages().source.write_all_at(original, self.offset_of(page));
        result.map_err(Error::disk("write", self.path()))
    }

    fn offset_of(&self, page: &CorruptedPage) -> u64 {
        page.pointer.id.saturating_mul(self.page_size().into())
    }
}

//! Streams a committed state as a database file, for snapshots.

use std::io;
use std::sync::atomic::Ordering;

use crate::bulk::BulkRead;
use crate::layout::Meta;
use crate::scrub::{Medium, Scrub};
use crate::{Error, ReadTx};

/// How many bytes of pages are verified at a time.
const STEP_BYTES: u64 = 1 << 20;

/// Makes [`Image::verify`] cover the whole file.
const ALL_BYTES: u64 = u64::MAX;

/// A complete database of [`Image::size`] bytes. Both meta pages are generated for this state, so
/// that later commits have no influence. Pages that this state does not use contain whatever the
/// file contains at the moment.
///
/// The pages are verified in steps while bytes are read, so no read waits long. The last byte comes
/// only if all pages are intact and none was repaired meanwhile, and no receiver accepts a snapshot
/// without it.
#[derive(Debug)]
pub struct Image {
    tx: ReadTx,
    meta: Meta,
    /// The pages of an [`Amendment`](crate::Amendment), which follow those of `tx`.
    appended: Vec<u8>,
    scrub: Scrub,
    bulk: Option<BulkRead>,
    /// The file's count of repairs when the image was made.
    repair_count: u64,
}

impl ReadTx {
    /// The bytes of this state.
    #[must_use]
    pub fn image(&self) -> Image {
        Image {
            tx: self.clone(),
            meta: self.pages().meta,
            appended: Vec::new(),
            scrub: Scrub::new(Medium::Map),
            bulk: BulkRead::new(self.pages()),
            repair_count: self.pages().repair_count.load(Ordering::SeqCst),
        }
    }
}

impl Image {
    pub(crate) fn extended(self, meta: Meta, appended: Vec<u8>) -> Self {
        assert_eq!(meta.size(), self.tx.size() + appended.len() as u64, "the pages are adjacent");
        Self { meta, appended, ..self }
    }

    /// The length in bytes.
    #[must_use]
    pub fn size(&self) -> u64 {
        self.meta.size()
    }

    /// Fills `buf` with the bytes from `offset` on. Returns how many were read, which is 0 only at
    /// the end.
    pub fn read_at(&mut self, offset: u64, buf: &mut [u8]) -> Result<usize, Error> {
        let offset = offset.min(self.size());
        let remaining = usize::try_from(self.size() - offset).unwrap_or(usize::MAX);
        let len = buf.len().min(remaining);
        if len == remaining {
            self.verify(ALL_BYTES)?;
            self.reject_repairs()?;
        } else {
            self.verify(self.due_bytes(offset + len as u64))?;
        }
        let file_len = self.tx.size().saturating_sub(offset).min(len as u64) as usize;
        let (of_file, of_memory) = buf[..len].split_at_mut(file_len);
        let start = offset.saturating_sub(self.tx.size()) as usize;
        of_memory.copy_from_slice(&self.appended[start..][..of_memory.len()]);
        self.read_file_at(offset, of_file)?;
        Ok(len)
    }

    fn read_file_at(&mut self, offset: u64, buf: &mut [u8]) -> Result<(), Error> {
        let len = buf.len();
        if let Some(bulk) = &mut self.bulk {
            bulk.before_bytes(offset..offset + len as u64);
        }
        let page_size = u64::from(self.tx.page_size());
        let mut copied = 0;
        while copied < len {
            let position = offset + copied as u64;
            let rest = &mut buf[copied..];
            let id = position / page_size;
            let page_offset = (position % page_size) as usize;
            if id >= 2 {
                // Read the file and not the map: a page that is free in this state may be written
                // at this moment, which the map's contract does not allow.
                let read = self.tx.pages().source.read_exact_at(rest, position);
                return read.map_err(Error::disk("read", self.tx.path()));
            }
            let chunk_len = rest.len().min(page_size as usize - page_offset);
            rest[..chunk_len].copy_from_slice(&self.meta_page(id)[page_offset..][..chunk_len]);
            copied += chunk_len;
        }
        Ok(())
    }

    /// How many bytes of pages must be verified when the image is read up to `end`.
    ///
    /// If the file stays in the page cache, verification starts halfway, at twice the pace. Most
    /// pages are then loaded by the sequential read, which takes a fifth of the CPU time of
    /// prefetching them in key order. Otherwise both keep pace, to share pages before their
    /// eviction.
    fn due_bytes(&self, end: u64) -> u64 {
        if self.bulk.is_some() { end } else { end.saturating_sub(self.size() - end) }
    }

    /// Verifies pages until this many bytes, or all pages, are covered.
    fn verify(&mut self, bytes: u64) -> Result<(), Error> {
        while self.scrub.bytes() < bytes && !self.scrub.is_done() {
            let corrupted_pages =
                self.scrub.step_with(&self.tx, STEP_BYTES, &mut self.bulk, |_, _| ());
            if let Some(page) = corrupted_pages.into_iter().next() {
                // A retry must hit the same corruption.
                self.scrub = Scrub::from_page(Medium::Map, &page);
                return Err(Error::Corrupted(Box::new(page.damage)));
            }
        }
        Ok(())
    }

    /// A page that was copied before its repair and verified after it would pass as intact.
    fn reject_repairs(&self) -> Result<(), Error> {
        if self.tx.pages().repair_count.load(Ordering::SeqCst) == self.repair_count {
            return Ok(());
        }
        let cause = io::Error::other("a page was repaired during the transfer; start it again");
        Err(Error::disk("read", self.tx.path())(cause))
    }

    fn meta_page(&self, id: u64) -> Vec<u8> {
        // The second meta page gets a lower transaction ID, so that both are valid and the first
        // one is used.
        let mut meta = self.meta;
        meta.txid = meta.txid.saturating_sub(id);
        let mut page = meta.encode(id);
        page.resize(meta.page_size as usize, 0);
        page
    }
}

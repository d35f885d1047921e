//! Repairs corrupted leaf pages with records from other databases. The page checksum verifies the
//! records, so the source need not be trusted: it may be corrupted elsewhere, lagging or divergent.
//!
//! A request contains the bucket and the two key bounds of a [`CorruptedPage`]. A response contains
//! alternating keys and values. Each field is length-prefixed.

use bolt::{CorruptedPage, LEAF_PAGES_MAX, ReadTx};
use bytes::{BufMut, Bytes};

use crate::{Bucket, Error, Reader};

/// The largest page size on any platform.
const PAGE_BYTES_MAX: usize = 64 << 10;
/// A pass ends after this many corrupted pages that no source could repair. A failing disk can have
/// millions.
const FAILURES_MAX: usize = 64;

/// A page repair in progress, with the corrupted pages of a file.
#[derive(Debug)]
pub struct PageRepairer {
    file: ReadTx,
    corrupted_pages: Vec<CorruptedPage>,
}

impl PageRepairer {
    /// Reads the whole file.
    #[must_use]
    pub fn new(file: ReadTx) -> Self {
        Self { corrupted_pages: file.corrupted_pages(), file }
    }

    /// The pages that are still corrupted.
    #[must_use]
    pub fn corrupted_pages(&self) -> &[CorruptedPage] {
        &self.corrupted_pages
    }

    /// Repairs as many pages as possible from one source, and returns them. `fetch` sends a request
    /// to the source's [`Reader::records_for`], and returns `None` if there is no response.
    ///
    /// # Errors
    /// If the disk fails. The process must stop then.
    pub fn repair(
        &mut self,
        fetch: impl FnMut(Bytes) -> Option<Bytes>,
    ) -> Result<Vec<CorruptedPage>, Error> {
        let repaired = self.write_pages(fetch)?;
        if !repaired.is_empty() {
            self.sync()?;
        }
        Ok(repaired)
    }

    /// Makes the written pages durable.
    ///
    /// # Errors
    /// If the disk fails. The process must stop then, because the error may be that of a commit's
    /// pages.
    pub fn sync(&self) -> Result<(), Error> {
        Ok(self.file.sync_repairs()?)
    }

    /// Like [`PageRepairer::repair`], without [`PageRepairer::sync`].
    ///
    /// # Errors
    /// If a write fails. Intact pages are unaffected, and a new [`PageRepairer`] can retry.
    pub fn write_pages(
        &mut self,
        mut fetch: impl FnMut(Bytes) -> Option<Bytes>,
    ) -> Result<Vec<CorruptedPage>, Error> {
        let mut repaired = Vec::new();
        let mut pages = std::mem::take(&mut self.corrupted_pages).into_iter();
        while self.corrupted_pages.len() < FAILURES_MAX
            && let Some(page) = pages.next()
        {
            let response = match encode_request(&page) {
                Some(request) => fetch(request),
                // No other database has this page, so the source is not queried.
                None => Some(Bytes::new()),
            };
            let Some(response) = response else {
                self.corrupted_pages.push(page);
                break;
            };
            let mut fields = fields(&response);
            let records: Vec<_> = std::iter::from_fn(|| fields.next().zip(fields.next())).collect();
            match self.file.repair(&page, &records)? {
                true => repaired.push(page),
                false => self.corrupted_pages.push(page),
            }
        }
        self.corrupted_pages.extend(pages);
        Ok(repaired)
    }
}

impl Reader {
    /// Serves a [`PageRepairer`]'s request from the database file, with at most one leaf's worth of
    /// records. If this database is also corrupted, the response ends at the corruption.
    #[must_use]
    pub fn records_for(&self, request: &[u8]) -> Bytes {
        let [name, from, to] = fields(request).take(4).collect::<Vec<_>>()[..] else {
            return Bytes::new();
        };
        let Some(bucket) = Bucket::ALL.into_iter().find(|bucket| bucket.name() == name) else {
            return Bytes::new();
        };
        let mut response = Vec::new();
        let mut total_bytes = 0;
        // A scan of all layers reads ahead, and so would lose the last record before a corrupted
        // page.
        let file = self.file();
        if let Ok(Some(mut cursor)) = file.cursor(bucket.name()) {
            let mut next = cursor.seek(from);
            while let Ok(Some(record)) = next
                && (to.is_empty() || record.key < to)
                && total_bytes <= LEAF_PAGES_MAX * PAGE_BYTES_MAX
            {
                put_field(&mut response, record.key);
                put_field(&mut response, record.value);
                total_bytes += PAGE_BYTES_MAX.min(record.key.len() + record.value.len());
                next = cursor.next();
            }
        }
        response.into()
    }
}

/// `None` for the page that lists the buckets. It points to other pages, so it differs in each
/// file.
fn encode_request(page: &CorruptedPage) -> Option<Bytes> {
    let [bucket] = &page.bucket[..] else { return None };
    let mut request = Vec::new();
    for field in [&bucket[..], &page.from, page.to.as_deref().unwrap_or_default()] {
        put_field(&mut request, field);
    }
    Some(request.into())
}

fn put_field(out: &mut Vec<u8>, field: &[u8]) {
    out.put_u32(field.len() as u32);
    out.put_slice(field);
}

/// The fields up to the first one that is truncated.
fn fields(mut bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let (len, rest) = bytes.split_first_chunk()?;
        let (field, rest) = rest.split_at_checked(u32::from_be_bytes(*len) as usize)?;
        bytes = rest;
        Some(field)
    })
}

//! Repairs corrupted leaf pages with records from other databases. The page checksum verifies the
//! records, so the source need not be trusted: it may be corrupted elsewhere, lagging or divergent.
//!
//! A request contains the bucket and the two key bounds of a [`Hole`]. A response contains
//! alternating keys and values. Each field is length-prefixed.

use bolt::{Hole, LEAF_PAGES_MAX, ReadTx};
use bytes::{BufMut, Bytes};

use crate::{Bucket, Error, Reader};

/// The largest page size on any platform.
const PAGE_BYTES_MAX: usize = 64 << 10;
/// A pass ends after this many corrupted pages that no source could repair. A failing disk can have
/// millions.
const FAILURES_MAX: usize = 64;

/// The corrupted pages of a file.
#[derive(Debug)]
pub struct Mender {
    file: ReadTx,
    holes: Vec<Hole>,
}

impl Mender {
    /// Reads the whole file.
    #[must_use]
    pub fn new(file: ReadTx) -> Self {
        Self { holes: file.holes(), file }
    }

    /// The pages that are still corrupted.
    #[must_use]
    pub fn holes(&self) -> &[Hole] {
        &self.holes
    }

    /// Repairs as many pages as possible from one source, and returns them. `ask` sends a request
    /// to the source's [`Reader::rows_for`], and returns `None` if there is no response.
    ///
    /// # Errors
    /// If the disk fails. The process must stop then.
    pub fn mend(&mut self, ask: impl FnMut(Bytes) -> Option<Bytes>) -> Result<Vec<Hole>, Error> {
        let mended = self.write_pages(ask)?;
        if !mended.is_empty() {
            self.sync()?;
        }
        Ok(mended)
    }

    /// Makes the written pages durable.
    ///
    /// # Errors
    /// If the disk fails. The process must stop then, because the error may be that of a commit's
    /// pages.
    pub fn sync(&self) -> Result<(), Error> {
        Ok(self.file.sync_mended()?)
    }

    /// Like [`Mender::mend`], without [`Mender::sync`].
    ///
    /// # Errors
    /// If a write fails. Intact pages are unaffected, and a new [`Mender`] can retry.
    pub fn write_pages(
        &mut self,
        mut ask: impl FnMut(Bytes) -> Option<Bytes>,
    ) -> Result<Vec<Hole>, Error> {
        let mut mended = Vec::new();
        let mut holes = std::mem::take(&mut self.holes).into_iter();
        while self.holes.len() < FAILURES_MAX
            && let Some(hole) = holes.next()
        {
            let Some(answer) = encode_request(&hole).map_or(Some(Bytes::new()), &mut ask) else {
                self.holes.push(hole);
                break;
            };
            let mut fields = fields(&answer);
            let rows: Vec<_> = std::iter::from_fn(|| fields.next().zip(fields.next())).collect();
            match self.file.mend(&hole, &rows)? {
                true => mended.push(hole),
                false => self.holes.push(hole),
            }
        }
        self.holes.extend(holes);
        Ok(mended)
    }
}

impl Reader {
    /// Serves a [`Mender`]'s request from the database file, with at most one leaf's worth of
    /// records. If this database is also corrupted, the response ends at the corruption.
    #[must_use]
    pub fn rows_for(&self, question: &[u8]) -> Bytes {
        let [name, from, to] = fields(question).take(4).collect::<Vec<_>>()[..] else {
            return Bytes::new();
        };
        let Some(bucket) = Bucket::ALL.into_iter().find(|bucket| bucket.name() == name) else {
            return Bytes::new();
        };
        let mut answer = Vec::new();
        let mut filled = 0;
        // A scan of all layers reads ahead, and so would lose the last record before a corrupted
        // page.
        let file = self.file();
        if let Ok(Some(mut cursor)) = file.cursor(bucket.name()) {
            let mut next = cursor.seek(from);
            while let Ok(Some(row)) = next
                && (to.is_empty() || row.key < to)
                && filled <= LEAF_PAGES_MAX * PAGE_BYTES_MAX
            {
                put_field(&mut answer, row.key);
                put_field(&mut answer, row.value);
                filled += PAGE_BYTES_MAX.min(row.key.len() + row.value.len());
                next = cursor.next();
            }
        }
        answer.into()
    }
}

/// `None` for the page that lists the buckets. It points to other pages, so it differs in each
/// file.
fn encode_request(hole: &Hole) -> Option<Bytes> {
    let [bucket] = &hole.bucket[..] else { return None };
    let mut question = Vec::new();
    for field in [&bucket[..], &hole.from, hole.to.as_deref().unwrap_or_default()] {
        put_field(&mut question, field);
    }
    Some(question.into())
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

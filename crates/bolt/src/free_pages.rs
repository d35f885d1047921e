//! Carries the free pages of one commit from one process to the next, which then need not walk the
//! tree to find them.

use std::ops::Range;

use bytes::{Buf as _, BufMut as _};

use crate::freelist::Freelist;
use crate::layout::FREELIST_NONE;
use crate::readahead::coalesce;
use crate::shape::scan_tree;
use crate::{Error, ReadTx};

/// Identifies the whole content of a commit, because each page has the checksums of its children.
type Fingerprint = [u64; 5];

impl ReadTx {
    /// The fingerprint of this commit. Returns `None` if the file has no checksums, or if bbolt has
    /// stored a freelist in it.
    #[must_use]
    pub fn fingerprint(&self) -> Option<Fingerprint> {
        let meta = &self.pages().meta;
        let root = meta.root.root;
        let checksum = root.checksum.filter(|_| meta.freelist == FREELIST_NONE)?;
        Some([meta.txid, meta.page_size.into(), meta.high_water, root.id, checksum.into()])
    }
}

/// The pages that one commit does not use. That commit has no misshapen page.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FreePages {
    commit: Fingerprint,
    /// Invariant: they ascend, are not empty, do not touch, and lie between the meta pages and the
    /// high-water mark.
    spans: Vec<Range<u64>>,
}

impl FreePages {
    /// The pages that `freelist` has for the last commit `tx`. This includes those that are kept
    /// for readers, because the next process has none of these readers.
    pub(crate) fn new(tx: &ReadTx, freelist: &Freelist) -> Option<Self> {
        Some(Self { commit: tx.fingerprint()?, spans: coalesce(freelist.unused().collect(), 0) })
    }

    /// Finds the free pages by reading the whole tree. Returns `None` if the commit has misshapen
    /// pages, or no fingerprint.
    pub fn scan(tx: &ReadTx) -> Result<Option<Self>, Error> {
        let (used_pages, malformed) = scan_tree(tx.pages(), None)?;
        let freelist = Freelist::from_used_pages(&used_pages, tx.pages().meta.high_water);
        Ok(Self::new(tx, &freelist).filter(|_| malformed.is_empty()))
    }

    /// Whether these are the free pages of this commit.
    #[must_use]
    pub fn is_of(&self, tx: &ReadTx) -> bool {
        tx.fingerprint() == Some(self.commit)
    }

    pub(crate) fn to_freelist(&self) -> Freelist {
        Freelist::from_spans(&self.spans)
    }

    /// Encodes the first page and the end of each span. The caller must store the fingerprint of
    /// the commit and a checksum with them.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        for span in &self.spans {
            bytes.put_u64(span.start);
            bytes.put_u64(span.end);
        }
        bytes
    }

    /// Decodes what [`FreePages::encode`] has returned for the commit `tx`. Returns `None` if no
    /// commit of its size and root can have these free pages.
    #[must_use]
    pub fn decode(mut bytes: &[u8], tx: &ReadTx) -> Option<Self> {
        let meta = &tx.pages().meta;
        let mut spans = Vec::new();
        // Pages 0 and 1 are the meta pages.
        let mut used_page = 1;
        while !bytes.is_empty() {
            let span = bytes.try_get_u64().ok()?..bytes.try_get_u64().ok()?;
            let is_in_bounds = used_page < span.start && span.end <= meta.high_water;
            if !is_in_bounds || span.is_empty() || span.contains(&meta.root.root.id) {
                return None;
            }
            used_page = span.end;
            spans.push(span);
        }
        Some(Self { commit: tx.fingerprint()?, spans })
    }
}

//! Collects the new pages of a commit, and writes adjacent ones with a single call.

use std::ops::Range;

use crate::Error;
use crate::pages::Pages;

/// A buffer of this size is written while the commit goes on, so that a large commit reuses memory
/// that is in the CPU's cache. That is safe, because no committed state refers to these pages.
const FULL_BYTES: usize = 1 << 20;
/// How many bytes are copied together for a single write, when pages are adjacent in the file but
/// not in memory.
const GATHER_BYTES_MAX: usize = 1 << 20;
/// The memory is kept for the next commit unless a large page has made it larger than this.
const RETAINED_BYTES_MAX: usize = 4 << 20;

/// Encoded pages that are not in the file yet.
#[derive(Debug, Default)]
pub(crate) struct PageBuffer {
    data: Vec<u8>,
    /// The ID of each page, and its range in `data`.
    entries: Vec<(u64, Range<usize>)>,
    /// Whether the pages are not meant for the file.
    is_unbounded: bool,
}

impl PageBuffer {
    /// A buffer that is never full.
    pub(crate) fn unbounded() -> Self {
        Self { is_unbounded: true, ..Self::default() }
    }

    /// The pages in the order in which they were added.
    pub(crate) fn into_bytes(self) -> Vec<u8> {
        self.data
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub(crate) fn is_full(&self) -> bool {
        self.data.len() >= FULL_BYTES && !self.is_unbounded
    }

    /// Adds the page that `encode` appends, padded to `len` bytes, and returns it.
    pub(crate) fn push(&mut self, id: u64, len: usize, encode: impl FnOnce(&mut Vec<u8>)) -> &[u8] {
        let start = self.data.len();
        self.data.reserve(len);
        encode(&mut self.data);
        self.data.resize(start + len, 0);
        self.entries.push((id, start..self.data.len()));
        &self.data[start..]
    }

    /// Writes the pages to the file of `pages` without an fsync, and empties the buffer.
    pub(crate) fn flush(&mut self, pages: &Pages) -> Result<(), Error> {
        let Self { data, entries, .. } = self;
        let page_size = u64::from(pages.meta.page_size);
        entries.sort_unstable_by_key(|(id, _)| *id);
        let mut gathered = Vec::new();
        let mut rest = entries.as_slice();
        while let Some(((first, range), mut tail)) = rest.split_first() {
            let mut in_memory = range.clone();
            gathered.clear();
            let mut next_id = first + range.len() as u64 / page_size;
            while let Some(((id, range), next_tail)) = tail.split_first() {
                let len = in_memory.len() + gathered.len();
                if *id != next_id {
                    break;
                }
                if gathered.is_empty() && range.start == in_memory.end {
                    in_memory.end = range.end;
                } else if len + range.len() <= GATHER_BYTES_MAX {
                    if gathered.is_empty() {
                        gathered.extend_from_slice(&data[in_memory.clone()]);
                        in_memory = 0..0;
                    }
                    gathered.extend_from_slice(&data[range.clone()]);
                } else {
                    break;
                }
                next_id += range.len() as u64 / page_size;
                tail = next_tail;
            }
            let bytes = if gathered.is_empty() { &data[in_memory] } else { &gathered };
            let result = pages.source.write_all_at(bytes, first * page_size);
            result.map_err(Error::disk("write", &pages.path))?;
            rest = tail;
        }
        entries.clear();
        data.clear();
        data.shrink_to(RETAINED_BYTES_MAX);
        Ok(())
    }
}

//! Files of the operating system, seen as memory.

use std::ops::Range;
use std::{fs, io};

use memmap2::{MmapOptions, MmapRaw};

use super::native;
use crate::Map;

/// A read-only shared memory map of a file.
#[derive(Debug)]
pub struct OsMap(MmapRaw);

impl OsMap {
    pub(super) fn new(file: &fs::File, len: u64) -> io::Result<Self> {
        // Windows would have to extend the file to map more.
        let len = if crate::is_unix() { len } else { len.min(file.metadata()?.len()) };
        let len = usize::try_from(len).map_err(|_| io::ErrorKind::OutOfMemory)?;
        MmapOptions::new().len(len).no_probe_handle().map_raw_read_only(file).map(Self)
    }

    /// Reads these bytes of the file, and keeps them in RAM until the map is dropped.
    ///
    /// # Panics
    /// If the range is outside the map.
    pub fn lock(&self, range: Range<u64>) -> io::Result<()> {
        if range.is_empty() {
            return Ok(());
        }
        crate::assert_in_map(self, range.start, (range.end - range.start) as usize);
        native::lock_in_memory(&self.0, range.start as usize..range.end as usize)
    }
}

impl Map for OsMap {
    fn len(&self) -> u64 {
        self.0.len() as u64
    }

    fn slice(&self, offset: u64, len: usize) -> &[u8] {
        crate::assert_in_map(self, offset, len);
        // SAFETY: the range is inside the mapping, which lives as long as `self`; the caller only
        // uses ranges that lie inside the file and are not being written, as the contract of
        // `Map::slice` says.
        unsafe { std::slice::from_raw_parts(self.0.as_ptr().add(offset as usize), len) }
    }

    fn prefetch(&self, range: Range<u64>) {
        let end = range.end.min(self.len());
        if range.start < end {
            native::prefetch(&self.0, range.start as usize..end as usize);
        }
    }

    fn release(&self) {
        native::release(&self.0);
    }
}

//! Memory-mapped files.

use std::ops::Range;
use std::sync::Arc;
use std::{fs, io};

use memmap2::{MmapOptions, MmapRaw};

use super::native;
use crate::Map;
use crate::fs::Stat as _;

/// A read-only shared memory map of a file.
#[derive(Debug)]
pub struct OsMap {
    map: MmapRaw,
    #[cfg(target_os = "linux")]
    file: Arc<fs::File>,
}

impl OsMap {
    pub(super) fn new(file: &Arc<fs::File>, len: u64) -> io::Result<Self> {
        // Windows would have to extend the file to map more.
        let len = if crate::is_unix() { len } else { len.min(file.stat()?.len()) };
        let len = usize::try_from(len).map_err(|_| io::ErrorKind::OutOfMemory)?;
        Ok(Self {
            map: MmapOptions::new().len(len).no_probe_handle().map_raw_read_only(&**file)?,
            #[cfg(target_os = "linux")]
            file: Arc::clone(file),
        })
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
        native::lock_in_memory(&self.map, range.start as usize..range.end as usize)
    }
}

impl Map for OsMap {
    fn len(&self) -> u64 {
        self.map.len() as u64
    }

    unsafe fn slice_unchecked(&self, offset: u64, len: usize) -> &[u8] {
        crate::assert_in_map(self, offset, len);
        // SAFETY: the range is inside the mapping, which lives as long as `self`; the caller does
        // not let it change.
        unsafe { std::slice::from_raw_parts(self.map.as_ptr().add(offset as usize), len) }
    }

    fn prefetch(&self, range: Range<u64>) {
        let end = range.end.min(self.len());
        if range.start < end {
            native::prefetch(&self.map, range.start as usize..end as usize);
        }
    }

    fn release(&self) {
        native::release(&self.map);
    }

    #[cfg(target_os = "linux")]
    fn fits_in_cache(&self, bytes: u64) -> bool {
        !crate::is_linux() || super::cache::fits(bytes)
    }

    #[cfg(target_os = "linux")]
    fn uncached(&self, range: Range<u64>) -> Vec<Range<u64>> {
        let end = range.end.min(self.len());
        if crate::is_linux() && range.start < end {
            return super::cache::uncached(&self.map, range.start as usize..end as usize);
        }
        Vec::new()
    }

    #[cfg(target_os = "linux")]
    fn evict(&self, range: Range<u64>) {
        let end = range.end.min(self.len());
        if crate::is_linux() && range.start < end {
            super::cache::evict(&self.map, &self.file, range.start as usize..end as usize);
        }
    }
}

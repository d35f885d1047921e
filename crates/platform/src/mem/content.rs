//! The content of a file of a [`MemDisk`](super::MemDisk): its bytes, the changes since the last
//! fsync, and memory maps.

use std::io;
use std::sync::Arc;

use memmap2::{MmapOptions, MmapRaw};

use crate::Map;

/// The largest file that [`MemFile::map`] can map. Address space is reserved, not memory.
pub(super) const MAP_BYTES_MAX: usize = 1 << 30;
/// The size of a sector, which a disk writes completely or not at all.
pub(super) const SECTOR_BYTES: u64 = 512;

#[derive(Debug, Default)]
pub(super) struct Content {
    /// The bytes until the file is mapped for the first time. Shared with copies of the disk until
    /// one of them is written.
    heap_bytes: Arc<Vec<u8>>,
    /// The bytes after the file has been mapped, and their length.
    region: Option<(Arc<Region>, usize)>,
    pub(super) durable_bytes: Arc<Vec<u8>>,
    /// The changes since the last fsync, oldest first, with the numbers of their operations.
    pub(super) unsynced_changes: Vec<(u64, Change)>,
    pub(super) locked: bool,
    /// How many open files have released the lock with [`File::unlock`] and are still being read.
    pub(super) unlocked_readers: usize,
}

/// A change of a file's content.
#[derive(Clone, Debug)]
pub(super) enum Change {
    SetLen(usize),
    Write(usize, Arc<[u8]>),
}

/// Reserved address space that holds a mapped file; never moves.
#[derive(Debug)]
pub(super) struct Region {
    memory: MmapRaw,
}

/// A map of a [`MemFile`](crate::MemFile).
#[derive(Debug)]
pub struct MemMap {
    pub(super) region: Arc<Region>,
    pub(super) len: u64,
}

impl Region {
    fn reserve() -> io::Result<Self> {
        let memory = MmapOptions::new().len(MAP_BYTES_MAX).no_reserve_swap().map_anon()?;
        Ok(Self { memory: memory.into() })
    }
}

impl Map for MemMap {
    fn len(&self) -> u64 {
        self.len
    }

    unsafe fn slice_unchecked(&self, offset: u64, len: usize) -> &[u8] {
        crate::assert_in_map(self, offset, len);
        // SAFETY: inside the region, which lives as long as `self`; the caller does not let the
        // range change.
        unsafe {
            std::slice::from_raw_parts(self.region.memory.as_mut_ptr().add(offset as usize), len)
        }
    }
}

impl Content {
    /// Creates the content of a file that has these bytes, all of them durable.
    pub(super) fn synced(bytes: Arc<Vec<u8>>) -> Self {
        Self { heap_bytes: Arc::clone(&bytes), durable_bytes: bytes, ..Self::default() }
    }

    pub(super) fn bytes(&self) -> &[u8] {
        match &self.region {
            None => &self.heap_bytes,
            // SAFETY: the first `len` bytes of the region are the file; the lock of this content is
            // held, so they are not written at the same time.
            Some((region, len)) => unsafe {
                std::slice::from_raw_parts(region.memory.as_mut_ptr(), *len)
            },
        }
    }

    fn set_len(&mut self, len: usize) {
        match &mut self.region {
            None => Arc::make_mut(&mut self.heap_bytes).resize(len, 0),
            Some((region, current_len)) => {
                assert!(len <= MAP_BYTES_MAX, "mapped file in memory too large");
                if len < *current_len {
                    // SAFETY: inside the region; by the contract of `Map::slice_unchecked`, no
                    // bytes past the new end are borrowed.
                    unsafe {
                        region.memory.as_mut_ptr().add(len).write_bytes(0, *current_len - len)
                    };
                }
                *current_len = len;
            }
        }
    }

    /// Changes the length, and records the change.
    pub(super) fn change_len(&mut self, len: usize, operation: u64) {
        self.unsynced_changes.push((operation, Change::SetLen(len)));
        self.set_len(len);
    }

    /// Makes all changes durable.
    pub(super) fn sync(&mut self) {
        if self.unsynced_changes.is_empty() {
            return;
        }
        let durable = Arc::make_mut(&mut self.durable_bytes);
        for (_, change) in self.unsynced_changes.drain(..) {
            change.apply_to(durable, |_| true);
        }
    }

    pub(super) fn write(&mut self, buf: &[u8], offset: usize) {
        let end = offset.checked_add(buf.len()).expect("offset fits in memory");
        if end > self.bytes().len() {
            self.set_len(end);
        }
        match &self.region {
            None => Arc::make_mut(&mut self.heap_bytes)[offset..end].copy_from_slice(buf),
            Some((region, _)) => {
                // SAFETY: inside the file's part of the region (grown above); by the contract of
                // `Map::slice_unchecked`, the range is not borrowed.
                unsafe {
                    let destination = region.memory.as_mut_ptr().add(offset);
                    destination.copy_from_nonoverlapping(buf.as_ptr(), buf.len());
                }
            }
        }
    }

    pub(super) fn mapped(&mut self) -> io::Result<Arc<Region>> {
        if let Some((region, _)) = &self.region {
            return Ok(Arc::clone(region));
        }
        let region = Arc::new(Region::reserve()?);
        let heap = std::mem::take(&mut self.heap_bytes);
        self.region = Some((Arc::clone(&region), 0));
        self.write(&heap, 0);
        Ok(region)
    }
}

impl Change {
    /// Applies the change to a copy of the file; of a write, only the sectors for which `survives`
    /// is true.
    pub(super) fn apply_to(&self, bytes: &mut Vec<u8>, mut survives: impl FnMut(u64) -> bool) {
        let (mut pos, buf) = match self {
            Self::SetLen(len) => return bytes.resize(*len, 0),
            Self::Write(offset, buf) => (*offset, &buf[..]),
        };
        let mut rest = buf;
        while !rest.is_empty() {
            let sector = pos as u64 / SECTOR_BYTES;
            let end = ((sector + 1) * SECTOR_BYTES) as usize;
            let (part, tail) = rest.split_at(rest.len().min(end - pos));
            if survives(sector) {
                if bytes.len() < pos + part.len() {
                    bytes.resize(pos + part.len(), 0);
                }
                bytes[pos..pos + part.len()].copy_from_slice(part);
            }
            pos += part.len();
            rest = tail;
        }
    }
}

//! The copies behind [`Map::slice`](crate::Map::slice).
//!
//! That method is safe and returns a borrow, so the bytes must not change when the file is written.
//! It therefore returns copies, which the map keeps until it is dropped.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};

/// A range of bytes in a file.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct FileRange {
    offset: u64,
    len: usize,
}

/// Every version of each range that has been read.
type Contents = BTreeMap<FileRange, Vec<Arc<[u8]>>>;

/// Copies of parts of a file. They are immutable, and are only freed together. With `parking_lot`'s
/// lock, the public map types would no longer be `RefUnwindSafe`.
#[derive(Default)]
pub(crate) struct Copies(Mutex<Contents>);

impl Copies {
    /// Copies the `len` bytes at `offset` of the memory that begins at `base`. If that range has
    /// had the same content before, the earlier copy is returned, so that reading it again takes no
    /// more memory.
    ///
    /// # Safety
    /// The range is mapped, and no thread of this process stores into it during the call.
    pub(crate) unsafe fn copy(&self, base: *const u8, offset: u64, len: usize) -> &[u8] {
        let mut bytes = vec![0; len];
        // SAFETY: the caller vouches for the source; `bytes` is new, and has `len` bytes.
        unsafe { base.add(offset as usize).copy_to_nonoverlapping(bytes.as_mut_ptr(), len) };
        let mut contents = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let versions = contents.entry(FileRange { offset, len }).or_default();
        let index = versions.iter().rposition(|copy| **copy == *bytes).unwrap_or_else(|| {
            versions.push(bytes.into());
            versions.len() - 1
        });
        // SAFETY: the content of an `Arc` never moves, and this one is neither changed nor freed
        // while `self` lives.
        unsafe { &*Arc::as_ptr(&versions[index]) }
    }
}

impl fmt::Debug for Copies {
    /// Leaves out the bytes, which are users' data.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Copies").finish_non_exhaustive()
    }
}

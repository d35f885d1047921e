//! Files on Linux and macOS.

use std::fs::{DirBuilder, File, Metadata, OpenOptions, TryLockError};
use std::io;
use std::ops::Range;
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt, lchown};
use std::path::Path;

use memmap2::{Advice, MmapRaw, UncheckedAdvice};
use rustix::io::Errno;

use crate::Inode;

/// The maximum size of a readahead request. Linux truncates a request at the device's limit, which
/// is seldom lower.
const PREFETCH_BYTES_MAX: usize = 128 << 10;

pub(crate) fn set_file_mode(options: &mut OpenOptions, mode: u32) -> &mut OpenOptions {
    options.mode(mode)
}

pub(crate) fn set_dir_mode(builder: &mut DirBuilder, mode: u32) -> &mut DirBuilder {
    builder.mode(mode)
}

pub(crate) fn keep_owner(path: &Path, replaced: &Metadata) -> io::Result<()> {
    lchown(path, Some(replaced.uid()), Some(replaced.gid()))
}

pub(crate) fn inode(file: &Metadata) -> Option<Inode> {
    Some(Inode { id: (file.dev(), file.ino()), changed: (file.ctime(), file.ctime_nsec()) })
}

pub(crate) fn open_folder(path: &Path) -> io::Result<File> {
    File::open(path)
}

pub(super) fn sync_dir(path: &Path) -> io::Result<()> {
    open_folder(path)?.sync_all()
}

pub(super) fn free_bytes(path: &Path) -> Option<u64> {
    let stats = rustix::fs::statvfs(path).ok().filter(|stats| stats.f_blocks > 0)?;
    Some(stats.f_bavail.saturating_mul(stats.f_frsize))
}

pub(super) fn read_at(file: &File, buf: &mut [u8], offset: u64) -> io::Result<usize> {
    file.read_at(buf, offset)
}

pub(super) fn write_at(file: &File, buf: &[u8], offset: u64) -> io::Result<usize> {
    file.write_at(buf, offset)
}

/// Reserves space for the first `len` bytes, if the file system can. The length need not change.
pub(super) fn reserve(file: &File, len: u64) -> io::Result<()> {
    allocate(file, len).or_else(ignore_unsupported)
}

/// Not every file system can reserve space, and on some the call is interrupted by signals again
/// and again.
fn ignore_unsupported(error: Errno) -> io::Result<()> {
    match error {
        Errno::NOTSUP | Errno::NOSYS | Errno::INTR => Ok(()),
        other => Err(other.into()),
    }
}

#[cfg(not(target_os = "macos"))]
fn allocate(file: &File, len: u64) -> Result<(), Errno> {
    if !crate::is_linux() {
        return Err(Errno::NOTSUP);
    }
    rustix::fs::fallocate(file, rustix::fs::FallocateFlags::empty(), 0, len)
}

/// rustix's `fallocate` would reserve `len` bytes in addition to those that the file has, and
/// truncate a longer file.
#[cfg(target_os = "macos")]
fn allocate(file: &File, len: u64) -> Result<(), Errno> {
    use std::os::fd::AsRawFd;
    let len = i64::try_from(len).map_err(|_| Errno::FBIG)?;
    let missing = len - rustix::fs::fstat(file)?.st_size;
    let mut request = libc::fstore_t {
        fst_flags: libc::F_ALLOCATEALL,
        fst_posmode: libc::F_PEOFPOSMODE,
        fst_offset: 0,
        fst_length: missing,
        fst_bytesalloc: 0,
    };
    // SAFETY: the descriptor is open, and this command reads and writes one `fstore_t`.
    if missing > 0
        && unsafe { libc::fcntl(file.as_raw_fd(), libc::F_PREALLOCATE, &raw mut request) } == -1
    {
        return Err(Errno::from_io_error(&io::Error::last_os_error()).unwrap_or(Errno::IO));
    }
    Ok(())
}

/// Takes the lock with `flock`, as bbolt does.
pub(crate) fn try_lock(file: &File, is_shared: bool) -> io::Result<bool> {
    match if is_shared { file.try_lock_shared() } else { file.try_lock() } {
        Ok(()) => Ok(true),
        Err(TryLockError::WouldBlock) => Ok(false),
        Err(TryLockError::Error(error)) => Err(error),
    }
}

pub(super) fn prefetch(map: &MmapRaw, range: Range<usize>) {
    let start = range.start - range.start % rustix::param::page_size();
    for offset in (start..range.end).step_by(PREFETCH_BYTES_MAX) {
        let _ = map.advise_range(
            Advice::WillNeed,
            offset,
            (range.end - offset).min(PREFETCH_BYTES_MAX),
        );
    }
}

pub(super) fn release(map: &MmapRaw) {
    // SAFETY: the map is shared, so the next access finds the same bytes in the file.
    let _ = unsafe { map.unchecked_advise(UncheckedAdvice::DontNeed) };
}

pub(super) fn lock_in_memory(map: &MmapRaw, range: Range<usize>) -> io::Result<()> {
    let start = map.as_mut_ptr().wrapping_add(range.start);
    // SAFETY: locking changes no memory.
    Ok(unsafe { rustix::mm::mlock(start.cast(), range.len()) }?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_unsupported_preallocation_is_ignored() {
        for error in [Errno::INTR, Errno::NOTSUP, Errno::NOSYS] {
            ignore_unsupported(error).expect("the caller extends the file");
        }
        let full = ignore_unsupported(Errno::NOSPC).expect_err("the disk is full");
        assert_eq!(full.kind(), io::ErrorKind::StorageFull);
    }
}

//! Files on Linux and macOS.

use std::fs::{DirBuilder, File, Metadata, OpenOptions, TryLockError};
use std::io;
use std::ops::Range;
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt, fchown, lchown};
use std::path::Path;

use memmap2::{Advice, MmapRaw, UncheckedAdvice};
use rustix::io::{Errno, retry_on_intr};

use crate::Inode;
use crate::fs::{self, Stat as _, retry_interrupted};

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
    change_owner(&fs::symlink_metadata(path)?, replaced, |user, group| lchown(path, user, group))
}

pub(crate) fn keep_file_owner(file: &File, replaced: &Metadata) -> io::Result<()> {
    change_owner(&file.stat()?, replaced, |user, group| fchown(file, user, group))
}

/// Calls `chown` if the owners differ, unless this process is known to lack the right.
fn change_owner(
    current: &Metadata,
    wanted: &Metadata,
    chown: impl Fn(Option<u32>, Option<u32>) -> io::Result<()>,
) -> io::Result<()> {
    let user = wanted.uid();
    let group = wanted.gid();
    if (current.uid(), current.gid()) == (user, group) {
        return Ok(());
    }
    #[cfg(target_os = "linux")]
    // On a network file system, the owner may be another user, and the server decides.
    if super::credentials::Credentials::read()
        .is_some_and(|own| own.user == current.uid() && !own.may_chown(user, group))
    {
        return Err(Errno::PERM.into());
    }
    retry_interrupted(|| chown(Some(user), Some(group)))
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
    let stats = retry_on_intr(|| rustix::fs::statvfs(path)).ok()?;
    // Some FUSE and network file systems report zeros.
    if stats.f_blocks == 0 || stats.f_frsize == 0 {
        return None;
    }
    #[cfg(target_os = "linux")]
    if crate::is_linux()
        && let Some(blocks) = super::reserved_blocks::free_blocks(path, &stats)
    {
        return Some(blocks.max(stats.f_bavail).saturating_mul(stats.f_frsize));
    }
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
    retry_interrupted(|| match if is_shared { file.try_lock_shared() } else { file.try_lock() } {
        Ok(()) => Ok(true),
        Err(TryLockError::WouldBlock) => Ok(false),
        Err(TryLockError::Error(error)) => Err(error),
    })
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
    fn chown_is_not_called_if_the_owner_is_right() {
        let file = fs::metadata(".").expect("metadata");
        change_owner(&file, &file, |_, _| panic!("a filter may kill the process")).expect("kept");
    }

    #[test]
    fn only_an_unsupported_preallocation_is_ignored() {
        for error in [Errno::INTR, Errno::NOTSUP, Errno::NOSYS] {
            ignore_unsupported(error).expect("the caller extends the file");
        }
        let full = ignore_unsupported(Errno::NOSPC).expect_err("the disk is full");
        assert_eq!(full.kind(), io::ErrorKind::StorageFull);
    }
}

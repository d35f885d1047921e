//! Reads that bypass Linux's page cache.

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, OpenOptionsExt};

/// The alignment of memory and of offsets that suits direct access to all common disks.
pub(super) const ALIGNMENT: usize = 4096;

/// Opens a file again, without the cache, since the flag would hold for all users of its descriptor. It need not have its name
/// any more.
pub(super) fn reopen(file: &File, is_written: bool) -> Option<File> {
    let path = format!("/proc/self/fd/{}", file.as_raw_fd());
    File::options().read(true).write(is_written).custom_flags(libc::O_DIRECT).open(path).ok()
}

/// Fills `buf` from the disk. Returns false if that cannot be tried, as on a file system in memory, or at an offset within a
/// sector.
pub(super) fn read(file: &File, buf: &mut [u8], offset: u64) -> io::Result<bool> {
    let Some(direct) = reopen(file, false) else { return Ok(false) };
    let mut memory = vec![0; buf.len() + ALIGNMENT];
    let start = memory.as_ptr().addr().wrapping_neg() % ALIGNMENT;
    let aligned = &mut memory[start..start + buf.len()];
    match direct.read_exact_at(aligned, offset) {
        Ok(()) => buf.copy_from_slice(aligned),
        // Only these mean that the data is lost. Others, such as a lack of memory, say nothing about the disk.
        Err(err) if matches!(err.raw_os_error(), Some(libc::EIO | libc::EBADMSG)) => {
            return Err(err);
        }
        Err(_) => return Ok(false),
    }
    Ok(true)
}

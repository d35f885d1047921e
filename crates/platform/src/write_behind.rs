//! Incremental writeback for large files.

use std::fs::File;
use std::io;

/// Writeback is started in chunks of this size, with at most two in flight.
const CHUNK_BYTES: u64 = 2 << 20;

/// Prevents a large sequential write from stalling other I/O on the disk.
///
/// By default, the kernel accumulates gigabytes of dirty pages and then writes them at once, while
/// the fsyncs of other files wait. This makes nothing durable, and does nothing outside Linux.
#[derive(Debug)]
pub struct WriteBehind {
    /// The length of the file.
    len: u64,
    /// The offset up to which writeback has been started.
    writeback_offset: u64,
    keeps_cache: bool,
}

impl WriteBehind {
    /// For a file that will not be read soon. Its pages are evicted from the page cache as they are
    /// written.
    #[must_use]
    pub const fn uncached() -> Self {
        Self { len: 0, writeback_offset: 0, keeps_cache: false }
    }

    /// For a file that is read next.
    #[must_use]
    pub const fn cached() -> Self {
        Self { len: 0, writeback_offset: 0, keeps_cache: true }
    }

    /// Records that `bytes` more bytes were appended to `file`, and waits if the disk is behind.
    ///
    /// # Errors
    /// If the disk has failed to write. A later fsync would not report that again.
    pub fn appended(&mut self, file: &File, bytes: usize) -> io::Result<()> {
        self.len += bytes as u64;
        while self.len - self.writeback_offset >= CHUNK_BYTES {
            write_back_chunk(file, self.writeback_offset, self.keeps_cache)?;
            self.writeback_offset += CHUNK_BYTES;
        }
        Ok(())
    }
}

/// Starts writeback of the chunk at `offset`, and waits for the one before it.
#[cfg(target_os = "linux")]
fn write_back_chunk(file: &File, offset: u64, keeps_cache: bool) -> io::Result<()> {
    use std::os::fd::AsRawFd;

    use libc::{SYNC_FILE_RANGE_WAIT_AFTER, SYNC_FILE_RANGE_WAIT_BEFORE, SYNC_FILE_RANGE_WRITE};

    let write_once = |offset: u64, flags| {
        let offset = offset.cast_signed();
        let len = CHUNK_BYTES.cast_signed();
        // SAFETY: the descriptor is open, and the call touches no memory.
        if unsafe { libc::sync_file_range(file.as_raw_fd(), offset, len, flags) } == 0 {
            return Ok(());
        }
        let error = io::Error::last_os_error();
        match error.raw_os_error() {
            // The call is not available, or not for this kind of file.
            Some(libc::ENOSYS | libc::EPERM | libc::EINVAL | libc::ESPIPE | libc::EOPNOTSUPP) => {
                Ok(())
            }
            _ => Err(error),
        }
    };
    let write = |offset, flags| crate::fs::retry_interrupted(|| write_once(offset, flags));
    if !crate::is_linux() {
        return Ok(());
    }
    write(offset, SYNC_FILE_RANGE_WRITE)?;
    let Some(previous) = offset.checked_sub(CHUNK_BYTES) else { return Ok(()) };
    write(
        previous,
        SYNC_FILE_RANGE_WAIT_BEFORE | SYNC_FILE_RANGE_WRITE | SYNC_FILE_RANGE_WAIT_AFTER,
    )?;
    if !keeps_cache {
        crate::os::cache::drop_clean(file, previous..offset);
    }
    Ok(())
}

#[cfg(not(target_os = "linux"))]
#[expect(clippy::unnecessary_wraps, reason = "as on Linux")]
fn write_back_chunk(_: &File, _: u64, _: bool) -> io::Result<()> {
    Ok(())
}

//! Appends to the WAL with direct I/O on Linux, which avoids the cost of page cache tracking and
//! writeback.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

use super::direct::{ALIGNMENT, reopen};
use crate::fs::Stat as _;

/// Longer appends go through the cache. They reach the disk sooner that way, and followers that
/// fall behind read them again.
const DIRECT_BYTES_MAX: usize = 64 << 10;

/// The end of a file that gets [`File::append_for_sync`](crate::File::append_for_sync).
///
/// The disk gets whole blocks, as it would from the cache: the earlier bytes of the first block
/// again, the new bytes, and zeros.
///
/// The first write to a preallocated block makes the file system record in its journal that the
/// block is used, which takes about three more blocks. So a series of short appends writes zeros
/// ahead, and needs one such record for many blocks. Long appends do not, because they would write
/// more zeros than they save.
pub(super) struct Appender {
    /// The same file, opened with `O_DIRECT`. `None` if the kernel rejected that.
    direct_file: Option<File>,
    file_len: u64,
    /// The offset of the block at which [`blocks`] begins.
    start: u64,
    /// How many bytes of the blocks are in use. Invariant: the others are zero.
    len: usize,
    /// The length of the next write in bytes; 0 if nothing is buffered.
    pending_len: usize,
    /// The bytes of the last appends, back to the last one that was longer than a block.
    short_append_bytes: usize,
    /// The offset up to which zeros were written ahead.
    zeroed_end: u64,
    buffer: Vec<u8>,
}

impl std::fmt::Debug for Appender {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Appender").field("end", &self.end()).finish_non_exhaustive()
    }
}

impl Appender {
    /// Prepares to append at `offset`.
    pub(super) fn new(file: &File, offset: u64) -> io::Result<Self> {
        let file_len = file.stat()?.len();
        let len = (offset % ALIGNMENT as u64) as usize;
        let use_direct_io = offset < file_len && supports_direct_writes(file);
        let direct_file = if use_direct_io { reopen(file, true).ok() } else { None };
        let start = offset - len as u64;
        let mut appender = Self {
            direct_file,
            file_len,
            start,
            len,
            pending_len: 0,
            short_append_bytes: 0,
            zeroed_end: 0,
            buffer: Vec::new(),
        };
        if appender.direct_file.is_some() {
            appender.buffer = vec![0; DIRECT_BYTES_MAX + 2 * ALIGNMENT];
            file.read_exact_at(&mut blocks(&mut appender.buffer)[..len], start)?;
        }
        Ok(appender)
    }

    /// The offset of the next append.
    pub(super) const fn end(&self) -> u64 {
        self.start + self.len as u64
    }

    /// Appends bytes, or buffers them for [`Appender::flush`].
    pub(super) fn append(&mut self, file: &File, bytes: &[u8]) -> io::Result<()> {
        self.flush(file)?;
        let end = self.end() + bytes.len() as u64;
        // The zeros must not make the file longer.
        if end.next_multiple_of(ALIGNMENT as u64) > self.file_len {
            self.direct_file = None;
        }
        let is_short = bytes.len() <= ALIGNMENT;
        self.short_append_bytes =
            if is_short { self.short_append_bytes.saturating_add(bytes.len()) } else { 0 };
        if self.direct_file.is_none() {
            file.write_all_at(bytes, self.end())?;
            self.start = end;
            self.len = 0;
        } else if bytes.len() <= DIRECT_BYTES_MAX {
            let written_end = self.end().next_multiple_of(ALIGNMENT as u64).max(self.zeroed_end);
            self.push(bytes);
            self.pending_len = self.len.next_multiple_of(ALIGNMENT);
            if is_short && end > written_end {
                self.zero_fill_ahead();
            }
        } else {
            // The cache would read the first block from the disk, unless it gets all of it.
            let (first, rest) = bytes.split_at(ALIGNMENT - self.len);
            self.push(first);
            file.write_all_at(&blocks(&mut self.buffer)[..ALIGNMENT], self.start)?;
            self.advance();
            file.write_all_at(rest, self.start)?;
            let (full_blocks, last) = rest.split_at(rest.len() - rest.len() % ALIGNMENT);
            self.start += full_blocks.len() as u64;
            self.push(last);
        }
        Ok(())
    }

    /// Pads the next write with zeros, up to the total size of the recent short appends, so that
    /// little is wasted if long ones follow.
    fn zero_fill_ahead(&mut self) {
        let capacity = (self.file_len - self.start).min(DIRECT_BYTES_MAX as u64) as usize;
        let padded_len = self.pending_len.saturating_add(self.short_append_bytes).min(capacity);
        self.pending_len = padded_len - padded_len % ALIGNMENT;
        self.zeroed_end = self.start + self.pending_len as u64;
    }

    /// Writes the buffered bytes. They are not durable yet.
    pub(super) fn flush(&mut self, file: &File) -> io::Result<()> {
        if self.pending_len == 0 {
            return Ok(());
        }
        let bytes = &blocks(&mut self.buffer)[..self.pending_len];
        match self.direct_file.as_ref().unwrap_or(file).write_all_at(bytes, self.start) {
            Err(error) if is_direct_io_rejected(&error) => {
                self.direct_file = None;
                file.write_all_at(bytes, self.start)?;
            }
            other => other?,
        }
        self.pending_len = 0;
        self.advance();
        Ok(())
    }

    fn push(&mut self, bytes: &[u8]) {
        blocks(&mut self.buffer)[self.len..][..bytes.len()].copy_from_slice(bytes);
        self.len += bytes.len();
    }

    /// Forgets the blocks that are full.
    fn advance(&mut self) {
        let blocks = blocks(&mut self.buffer);
        let partial_len = self.len % ALIGNMENT;
        if self.len > partial_len {
            blocks.copy_within(self.len - partial_len..self.len, 0);
            blocks[partial_len..self.len].fill(0);
            self.start = self.end() - partial_len as u64;
            self.len = partial_len;
        }
    }
}

/// The aligned part of `buffer`.
fn blocks(buffer: &mut [u8]) -> &mut [u8] {
    let start = buffer.as_ptr().addr().wrapping_neg() % ALIGNMENT;
    &mut buffer[start..]
}

/// Whether the file is on ext4 or XFS, which keep readers that use the cache up to date with direct
/// writes. Many others accept the flag, but ignore it or promise less.
fn supports_direct_writes(file: &File) -> bool {
    rustix::fs::fstatfs(file).is_ok_and(|stats| {
        let fs_types = [i128::from(libc::EXT4_SUPER_MAGIC), i128::from(libc::XFS_SUPER_MAGIC)];
        fs_types.contains(&stats.f_type.into()) && i128::from(stats.f_bsize) <= ALIGNMENT as i128
    })
}

/// Whether an error means that direct I/O was rejected, as opposed to a disk failure.
fn is_direct_io_rejected(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(libc::EINVAL | libc::EOPNOTSUPP | libc::ENOMEM))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Makes appends of these lengths. Returns how many of them have reached new blocks, and the
    /// end of the last block.
    fn reach(name: &str, file_len: usize, lengths: &[usize]) -> (usize, usize) {
        const UNWRITTEN: u8 = 9;
        let path = std::env::temp_dir().join(format!("appender-{name}-{}", std::process::id()));
        let file = File::create_new(&path).expect("a file");
        std::fs::remove_file(path).expect("a name");
        let mut found = vec![UNWRITTEN; file_len];
        file.write_all_at(&found, 0).expect("marks");
        let mut appender = Appender::new(&file, 0).expect("an appender");
        // The test must not depend on the kind of file system.
        appender.direct_file = Some(file.try_clone().expect("a descriptor"));
        appender.buffer = vec![0; DIRECT_BYTES_MAX + 2 * ALIGNMENT];
        let mut ends = Vec::new();
        for length in lengths {
            appender.append(&file, &vec![1; *length]).expect("an append");
            appender.flush(&file).expect("a write");
            file.read_exact_at(&mut found, 0).expect("a read");
            ends.push(found.partition_point(|byte| *byte != UNWRITTEN));
        }
        ends.dedup();
        let end = ends.last().copied().unwrap_or(0);
        let (appended, ahead) = found[..end].split_at(lengths.iter().sum());
        assert!(appended.iter().all(|byte| *byte == 1) && ahead.iter().all(|byte| *byte == 0));
        assert_eq!(file.metadata().expect("a length").len(), file_len as u64);
        (ends.len(), end)
    }

    #[test]
    fn a_series_of_short_appends_seldom_reaches_new_blocks() {
        // They fill 64 blocks, and the file ends within the next one.
        let (times, end) = reach("short", 64 * ALIGNMENT + 100, &[512; 512]);
        assert!(times <= 8, "{times} times");
        assert_eq!(end, 64 * ALIGNMENT);
    }

    #[test]
    fn no_zeros_are_written_ahead_among_long_appends() {
        let lengths = [3000, 20_000, 3000, 70_000, 3000];
        for count in 1..=lengths.len() {
            let bytes: usize = lengths[..count].iter().sum();
            let (_, end) = reach("long", 1 << 20, &lengths[..count]);
            assert!(end <= bytes.next_multiple_of(ALIGNMENT), "{end} after {bytes} bytes");
        }
    }

    #[test]
    fn bytes_whose_direct_write_is_rejected_go_through_the_cache() {
        let path = std::env::temp_dir().join(format!("appender-{}", std::process::id()));
        let file = File::create_new(&path).expect("a file");
        std::fs::remove_file(path).expect("a name");
        file.set_len(1 << 20).expect("a length");
        let mut appender = Appender::new(&file, 0).expect("an appender");
        // This offset is misaligned for every sector size.
        appender.start = 1;
        for bytes in [b"one", b"two"] {
            appender.append(&file, bytes).expect("an append");
            appender.flush(&file).expect("a write");
        }
        let mut found = [9; 8];
        file.read_exact_at(&mut found, 0).expect("a read");
        assert_eq!((&found, appender.direct_file.is_none()), (b"\0onetwo\0", true));
    }
}

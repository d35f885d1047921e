//! Appends to a log past Linux's page cache, which saves the kernel the work of tracking a page and writing it back.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

use super::direct::{ALIGNMENT, reopen};

/// Longer appends go through the cache. They reach the disk sooner that way, and followers that fall behind read them again.
const DIRECT_BYTES_MAX: usize = 64 << 10;

/// The end of a file that gets [`File::append_for_sync`](crate::File::append_for_sync).
///
/// The disk gets whole blocks, as it would from the cache: the earlier bytes of the first block again, the new bytes, and zeros.
pub(super) struct Appender {
    /// The same file, without the cache. `None` if the system has refused that.
    direct: Option<File>,
    file_len: u64,
    /// The offset of the block at which [`blocks`] begins.
    start: u64,
    /// How many bytes of the blocks are in use. Invariant: the others are zero.
    len: usize,
    /// Whether the blocks have bytes that the file lacks.
    is_due: bool,
    memory: Vec<u8>,
}

impl std::fmt::Debug for Appender {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Appender").field("end", &self.end()).finish_non_exhaustive()
    }
}

impl Appender {
    /// Prepares to append at `offset`.
    pub(super) fn new(file: &File, offset: u64) -> io::Result<Self> {
        let file_len = file.metadata()?.len();
        let len = (offset % ALIGNMENT as u64) as usize;
        let direct =
            (offset < file_len && is_suitable(file)).then(|| reopen(file, true).ok()).flatten();
        let start = offset - len as u64;
        let mut this = Self { direct, file_len, start, len, is_due: false, memory: Vec::new() };
        if this.direct.is_some() {
            this.memory = vec![0; DIRECT_BYTES_MAX + 2 * ALIGNMENT];
            file.read_exact_at(&mut blocks(&mut this.memory)[..len], start)?;
        }
        Ok(this)
    }

    /// The offset of the next append.
    pub(super) const fn end(&self) -> u64 {
        self.start + self.len as u64
    }

    /// Appends bytes, or keeps them for [`Appender::flush`].
    pub(super) fn append(&mut self, file: &File, bytes: &[u8]) -> io::Result<()> {
        self.flush(file)?;
        let end = self.end() + bytes.len() as u64;
        // The zeros must not make the file longer.
        if end.next_multiple_of(ALIGNMENT as u64) > self.file_len {
            self.direct = None;
        }
        if self.direct.is_none() {
            file.write_all_at(bytes, self.end())?;
            self.start = end;
            self.len = 0;
        } else if bytes.len() <= DIRECT_BYTES_MAX {
            self.push(bytes);
            self.is_due = true;
        } else {
            // The cache would read the first block from the disk, unless it gets all of it.
            let (first, rest) = bytes.split_at(ALIGNMENT - self.len);
            self.push(first);
            file.write_all_at(&blocks(&mut self.memory)[..ALIGNMENT], self.start)?;
            self.advance();
            file.write_all_at(rest, self.start)?;
            let (whole, last) = rest.split_at(rest.len() - rest.len() % ALIGNMENT);
            self.start += whole.len() as u64;
            self.push(last);
        }
        Ok(())
    }

    /// Writes the bytes that were kept. They are not durable yet.
    pub(super) fn flush(&mut self, file: &File) -> io::Result<()> {
        if !self.is_due {
            return Ok(());
        }
        let bytes = &blocks(&mut self.memory)[..self.len.next_multiple_of(ALIGNMENT)];
        match self.direct.as_ref().unwrap_or(file).write_all_at(bytes, self.start) {
            Err(error) if is_refusal(&error) => {
                self.direct = None;
                file.write_all_at(bytes, self.start)?;
            }
            other => other?,
        }
        self.is_due = false;
        self.advance();
        Ok(())
    }

    fn push(&mut self, bytes: &[u8]) {
        blocks(&mut self.memory)[self.len..][..bytes.len()].copy_from_slice(bytes);
        self.len += bytes.len();
    }

    /// Forgets the blocks that are full.
    fn advance(&mut self) {
        let blocks = blocks(&mut self.memory);
        let rest = self.len % ALIGNMENT;
        if self.len > rest {
            blocks.copy_within(self.len - rest..self.len, 0);
            blocks[rest..self.len].fill(0);
            self.start = self.end() - rest as u64;
            self.len = rest;
        }
    }
}

/// The aligned part of `memory`.
fn blocks(memory: &mut [u8]) -> &mut [u8] {
    let start = memory.as_ptr().addr().wrapping_neg() % ALIGNMENT;
    &mut memory[start..]
}

/// Whether the file is on ext4 or XFS, which keep readers that use the cache up to date with direct writes. Many others accept
/// the flag, but ignore it or promise less.
fn is_suitable(file: &File) -> bool {
    rustix::fs::fstatfs(file).is_ok_and(|it| {
        let kinds = [i128::from(libc::EXT4_SUPER_MAGIC), i128::from(libc::XFS_SUPER_MAGIC)];
        kinds.contains(&it.f_type.into()) && i128::from(it.f_bsize) <= ALIGNMENT as i128
    })
}

/// Whether an error is about the way of writing, and says nothing about the disk.
fn is_refusal(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(libc::EINVAL | libc::EOPNOTSUPP | libc::ENOMEM))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_whose_direct_write_is_refused_go_through_the_cache() {
        let path = std::env::temp_dir().join(format!("appender-{}", std::process::id()));
        let file = File::create_new(&path).expect("a file");
        std::fs::remove_file(path).expect("a name");
        file.set_len(1 << 20).expect("a length");
        let mut appender = Appender::new(&file, 0).expect("an appender");
        // No disk has sectors that begin here.
        appender.start = 1;
        for bytes in [b"one", b"two"] {
            appender.append(&file, bytes).expect("an append");
            appender.flush(&file).expect("a write");
        }
        let mut found = [9; 8];
        file.read_exact_at(&mut found, 0).expect("a read");
        assert_eq!((&found, appender.direct.is_none()), (b"\0onetwo\0", true));
    }
}

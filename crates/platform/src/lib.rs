//! The interface between the deterministic core and the operating system: [`Disk`], [`File`],
//! [`Map`] and [`Clock`].
//!
//! Production uses [`OsDisk`] and [`OsClock`], tests and the simulator use [`MemDisk`], and
//! [`Layered`] wraps either. Handles are cheap to clone and may be used from any thread. The crate
//! makes no decisions: it has no cache and no paths of its own, and retries only a call that was
//! interrupted (see [`fs`]).
//!
//! This is the only crate that uses `std::fs` and `Instant::now`. Storage crates are generic over
//! `D: Disk`, which is chosen once in `server`, so that the same code runs on a simulated disk
//! and in production.
//!
//! The crate also holds whatever else differs between Linux, macOS and Windows, so that no other
//! crate names a call or a file that only Linux has.
#![expect(
    unsafe_code,
    reason = "memory maps and calls that `std` lacks, allowed only here and in bolt"
)]

#[cfg(unix)]
mod bus_error;
mod cached_read;
mod clock;
pub mod default_host;
#[cfg(unix)]
mod exit;
mod files;
pub mod fs;
mod heap;
mod layered;
mod limits;
mod mem;
mod os;
mod partial_file;
mod process;
#[cfg(unix)]
mod program;
mod resources;
pub mod sampler;
#[cfg(unix)]
pub mod signals;
mod size;
mod socket;
mod startup;
mod system;
mod throttle;
mod usage;
mod write_behind;
mod yielder;

use std::io;
use std::ops::Range;
use std::path::Path;

#[cfg(unix)]
pub use bus_error::{BusError, BusErrors};
pub use cached_read::CachedRead;
pub use clock::{Clock, OsClock, uptime};
#[cfg(unix)]
pub use exit::at_exit;
pub use files::{
    CreateMode, Inode, create_locked, is_disk_full, keep_file_owner, keep_new_files_private,
    keep_owner, open_folder, open_without_waiting,
};
pub use heap::{keep_heap_trimmed, trim_heap};
pub use layered::{Call, Layer, Layered, LayeredFile};
pub use limits::Limits;
pub use mem::{Fault, Losses, MemDisk, MemFile, MemMap, Moment, Operation, Survival, Unsynced};
pub use os::{OsDisk, OsFile, OsMap};
pub use partial_file::{PartialFile, check_close};
pub use process::{
    ProcessStart, adopt_orphans, descendants, end_with_parent, own_binary, process_scope,
    process_state,
};
#[cfg(unix)]
pub use process::{host_name, raise_descriptor_limit};
#[cfg(unix)]
pub use program::Program;
pub use resources::Resources;
pub use size::parse_size;
#[cfg(unix)]
pub use socket::limit_unsent;
pub use socket::{set_ping_timeout, set_tcp_options};
pub use startup::{set_up_process, user_command};
pub use system::{go_target, is_linux, is_unix, random};
#[doc(hidden)]
pub use throttle::Throttle;
pub use usage::Usage;
pub use write_behind::WriteBehind;
pub use yielder::Yielder;

/// How [`Disk::open`] opens a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Open {
    /// The file must exist; it is only read.
    Read,
    /// The file must exist; it is read and written.
    ReadWrite,
    /// The file is created with these permission bits if it is missing, and is not truncated.
    Create(u32),
    /// As `Create`, but an existing file is truncated.
    Truncate(u32),
}

/// A file system. Paths are used as given; names in [`Disk::list`] are plain file names.
pub trait Disk: Clone + Send + Sync + 'static {
    /// An open file of this disk.
    type File: File;

    /// Opens `path` as `how` says.
    fn open(&self, path: &Path, how: Open) -> io::Result<Self::File>;
    /// Renames a file or directory, replacing a file at `to`. Durable only after
    /// [`Disk::sync_dir`].
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    /// Removes a file.
    fn remove(&self, path: &Path) -> io::Result<()>;
    /// Removes a directory and everything in it; no error if it is missing.
    fn remove_dir_all(&self, path: &Path) -> io::Result<()>;
    /// Creates a directory and its missing parents, with these permission bits.
    fn create_dir_all(&self, path: &Path, mode: u32) -> io::Result<()>;
    /// The names in a directory, sorted.
    fn list(&self, path: &Path) -> io::Result<Vec<String>>;
    /// Whether a file or directory exists.
    fn exists(&self, path: &Path) -> io::Result<bool>;
    /// Fsyncs a directory, which makes its entries durable.
    fn sync_dir(&self, path: &Path) -> io::Result<()>;
    /// Like [`Disk::sync_dir`], but succeeds if the file system cannot fsync a directory, or this
    /// process may not open it. This is for directories that etcd does not fsync, so that we run
    /// wherever it does. An I/O error is still returned.
    fn sync_dir_if_possible(&self, path: &Path) -> io::Result<()> {
        match self.sync_dir(path) {
            Err(error) if files::is_sync_impossible(&error) => Ok(()),
            result => result,
        }
    }
    /// Makes the existence of a directory durable, by fsyncing up to `levels` of the directories
    /// above it, [if possible](Disk::sync_dir_if_possible). The directory itself must have been
    /// written to: a parent that is read-only then lies beyond a mount point, and is skipped.
    fn sync_parents(&self, path: &Path, levels: usize) -> io::Result<()> {
        for parent in path.ancestors().skip(1).take(levels) {
            let parent = if parent.as_os_str().is_empty() { Path::new(".") } else { parent };
            match self.sync_dir_if_possible(parent) {
                Err(error) if error.kind() == io::ErrorKind::ReadOnlyFilesystem => {}
                result => result?,
            }
        }
        Ok(())
    }
    /// The free space that this process can use in a directory, in bytes; `None` if unknown.
    fn free_bytes(&self, _path: &Path) -> Option<u64> {
        None
    }
    /// Whether `path` still names this open file. `true` if the disk cannot tell.
    fn is_same_file(&self, _file: &Self::File, _path: &Path) -> io::Result<bool> {
        Ok(true)
    }
}

/// An open file. All offsets are absolute; there is no cursor. Calls may come from any thread.
pub trait File: Send + Sync + std::fmt::Debug + 'static {
    /// A view of the file's bytes in memory.
    type Map: Map;

    /// Reads at `offset`; returns how many bytes, 0 only at the end of the file.
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize>;
    /// Writes all of `buf` at `offset`, growing the file if need be.
    fn write_all_at(&self, buf: &[u8], offset: u64) -> io::Result<()>;
    /// Sets the length; bytes gained read as zero.
    fn set_len(&self, len: u64) -> io::Result<()>;
    /// Reserves space and sets the length to at least `len`; bytes gained read as zero.
    fn preallocate(&self, len: u64) -> io::Result<()>;
    /// Makes the file's data, and the length needed to read it, durable (fdatasync).
    ///
    /// After an error the caller must stop: the kernel may have dropped the dirty pages, and a
    /// second call could succeed without them.
    fn sync_data(&self) -> io::Result<()>;
    /// Makes data and all metadata durable (fsync).
    fn sync_all(&self) -> io::Result<()>;
    /// The length in bytes.
    fn len(&self) -> io::Result<u64>;
    /// Whether the file is empty.
    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }
    /// Whether the file has lost its last name. `false` if the disk cannot tell.
    fn is_unlinked(&self) -> bool {
        false
    }
    /// Takes the file's exclusive lock without waiting; `false` if another open file holds it. The
    /// lock is released when the file is closed and its last map is dropped. On Linux it excludes
    /// both `flock`, which bbolt uses, and `fcntl`, with which etcd locks its WAL.
    fn try_lock(&self) -> io::Result<bool>;
    /// Like [`File::try_lock`], for a reader: other readers may hold the lock too, if the disk
    /// supports that.
    fn try_lock_shared(&self) -> io::Result<bool> {
        self.try_lock()
    }
    /// Releases the lock while this file, or a map of it, is still being read. Until both are
    /// closed, [`File::is_read_elsewhere`] reports this to the next owner of the lock.
    ///
    /// # Errors
    /// If the disk has no means to tell the next owner, which is the default. The lock is then
    /// released as described at [`File::try_lock`].
    fn unlock(&self) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
    /// Whether another open file has released the lock with [`File::unlock`] and is still being
    /// read. The bytes that it may read must not be overwritten. A disk that implements `unlock`
    /// must implement this, too.
    fn is_read_elsewhere(&self) -> io::Result<bool> {
        Ok(false)
    }
    /// Maps the first `len` bytes, which may be more than the file has now. Later writes through
    /// [`File::write_all_at`] show in the map. On Windows the map ends where the file ends now, as
    /// [`Map::len`] tells.
    fn map(&self, len: u64) -> io::Result<Self::Map>;

    /// Like [`File::write_all_at`], for the WAL: the file has only zeros from `offset` on, nothing
    /// else writes to it, and the next call is [`File::sync_data`]. The bytes may reach the file
    /// only during that call, and bypass the page cache.
    fn append_for_sync(&self, buf: &[u8], offset: u64) -> io::Result<()> {
        self.write_all_at(buf, offset)
    }

    /// Like [`File::read_exact_at`], but from the disk itself instead of the page cache, where the
    /// system can do that. Returns the reason if the bytes may have come from a cache all the same.
    fn read_from_disk_at(&self, buf: &mut [u8], offset: u64) -> io::Result<Option<CachedRead>> {
        self.read_exact_at(buf, offset).map(|()| None)
    }

    /// Reads exactly `buf.len()` bytes or fails with `UnexpectedEof`.
    fn read_exact_at(&self, mut buf: &mut [u8], mut offset: u64) -> io::Result<()> {
        while !buf.is_empty() {
            let read = self.read_at(buf, offset)?;
            if read == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            buf = &mut buf[read..];
            offset += read as u64;
        }
        Ok(())
    }
}

/// A memory-mapped file.
pub trait Map: Send + Sync + std::fmt::Debug + 'static {
    /// How many bytes are mapped.
    fn len(&self) -> u64;
    /// Whether nothing is mapped.
    fn is_empty(&self) -> bool {
        self.len() == 0
    }
    /// The bytes at `offset`, without a copy.
    ///
    /// # Safety
    /// While the slice exists, the range lies inside the file and is not written.
    ///
    /// # Panics
    /// If the range is outside the map.
    unsafe fn slice_unchecked(&self, offset: u64, len: usize) -> &[u8];
    /// Begins to read these bytes from the disk, without waiting for them. This is only a hint.
    fn prefetch(&self, _range: Range<u64>) {}
    /// Takes the pages that were read out of the process's resident memory. Slices stay valid. This
    /// is only a hint.
    fn release(&self) {}
    /// Whether the page cache can hold this many bytes of the file, and as many of other files.
    /// `true` if unknown.
    fn fits_in_cache(&self, _bytes: u64) -> bool {
        true
    }
    /// The subranges that are not in the page cache, in order; empty if unknown. Call it only if
    /// [`Map::fits_in_cache`] returned false, because a sandbox may forbid the system call.
    fn uncached(&self, _range: Range<u64>) -> Vec<Range<u64>> {
        Vec::new()
    }
    /// Evicts these bytes from the page cache, unless they are dirty. Slices stay valid. This is
    /// only a hint.
    fn evict(&self, _range: Range<u64>) {}
}

/// Panics unless these bytes lie inside the map. The safety of each slice of a map depends on this
/// check.
#[inline]
fn assert_in_map(map: &impl Map, offset: u64, len: usize) {
    let end = offset.checked_add(len as u64).expect("map range overflows");
    assert!(end <= map.len(), "map range {offset}..{end} outside {} bytes", map.len());
}

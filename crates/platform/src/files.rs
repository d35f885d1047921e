//! Portability helpers for code that uses `std::fs` directly.

use std::fs::{self, DirBuilder, Metadata, OpenOptions};
use std::io;
use std::path::Path;

use crate::os::native;

/// Sets the permission bits of what is about to be created. Windows has no such bits: as with etcd,
/// a new file or directory inherits the access rights of its parent there.
pub trait CreateMode {
    /// Sets the bits, such as `0o600`.
    fn mode(&mut self, mode: u32) -> &mut Self;
}

impl CreateMode for OpenOptions {
    fn mode(&mut self, mode: u32) -> &mut Self {
        native::set_file_mode(self, mode)
    }
}

impl CreateMode for DirBuilder {
    fn mode(&mut self, mode: u32) -> &mut Self {
        native::set_dir_mode(self, mode)
    }
}

/// Sets the umask so that new files and directories are accessible only to their owner.
pub fn keep_new_files_private() {
    #[cfg(unix)]
    rustix::process::umask(rustix::fs::Mode::RWXG | rustix::fs::Mode::RWXO);
}

/// Gives a file the owner and group of the file that it has replaced. On Windows both inherit their
/// rights from the directory.
///
/// `chown` is not called if it would change nothing or is sure to fail, because a seccomp filter
/// such as systemd's `~@privileged` kills the process for it.
pub fn keep_owner(path: &Path, replaced: &Metadata) -> io::Result<()> {
    native::keep_owner(path, replaced)
}

/// Like [`keep_owner`], for an open file.
pub fn keep_file_owner(file: &fs::File, replaced: &Metadata) -> io::Result<()> {
    native::keep_file_owner(file, replaced)
}

/// Whether an error of [`Disk::sync_dir`](crate::Disk::sync_dir) means that the fsync was not
/// attempted. squashfs and EROFS return `EINVAL`, for example. The error `EROFS` does not count,
/// because ext4 returns it after a disk failure.
pub(crate) fn is_sync_impossible(error: &io::Error) -> bool {
    use io::ErrorKind::{InvalidInput, PermissionDenied, Unsupported};
    #[cfg(unix)]
    if matches!(error.raw_os_error(), Some(libc::ENOTSUP | libc::ENOTTY)) {
        return true;
    }
    matches!(error.kind(), InvalidInput | PermissionDenied | Unsupported)
}

/// Whether an error means that the disk is full or a disk quota is exceeded.
#[must_use]
pub fn is_disk_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// Creates a file that must not exist yet, and that only its owner can access. On Unix it is locked
/// with `flock`, so that no member uses a database that is still being written.
pub fn create_locked(path: &Path) -> io::Result<fs::File> {
    let file = OpenOptions::new().read(true).write(true).create_new(true).mode(0o600).open(path)?;
    if crate::is_unix() && !native::try_lock(&file, false)? {
        return Err(io::ErrorKind::AlreadyExists.into());
    }
    Ok(file)
}

/// Opens a directory, which can then be locked on Unix.
pub fn open_folder(path: &Path) -> io::Result<fs::File> {
    native::open_folder(path)
}

/// Opens a file for reading. If it is a pipe or a terminal, this neither blocks nor makes it the
/// controlling terminal.
pub fn open_without_waiting(path: &Path) -> io::Result<fs::File> {
    let mut options = OpenOptions::new();
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::custom_flags(
        &mut options,
        libc::O_NONBLOCK | libc::O_NOCTTY,
    );
    options.read(true).open(path)
}

/// The identity of a file and its change time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Inode {
    /// The device and inode numbers.
    pub id: (u64, u64),
    /// When the content or the metadata last changed, in seconds and nanoseconds since 1970.
    /// Programs cannot set this time.
    pub changed: (i64, i64),
}

impl Inode {
    /// `None` on Windows, where the metadata has neither value.
    #[must_use]
    pub fn of(file: &Metadata) -> Option<Self> {
        if crate::is_unix() { native::inode(file) } else { None }
    }
}

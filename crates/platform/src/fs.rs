//! `std::fs`, with calls that are retried after `EINTR`, as in Go.
//!
//! FUSE and network file systems can fail any call with that error, even if the signal's handler
//! has `SA_RESTART`. The standard library retries only `open`, `fsync`, `fdatasync`, `ftruncate`,
//! `chmod`, and the functions that read or write a whole buffer. This module re-exports those,
//! and replaces the other functions that we use. [`Stat`] replaces the methods that call `stat`.

#[cfg(unix)]
mod access;
#[cfg(unix)]
mod directory;

use std::fs::DirBuilder;
#[cfg(not(unix))]
pub use std::fs::{DirEntry, ReadDir, read_dir, remove_dir_all};
pub use std::fs::{
    File, Metadata, OpenOptions, Permissions, TryLockError, read, read_to_string, set_permissions,
    write,
};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

#[cfg(unix)]
pub use self::access::{Writable, act_as_user, check_writable};
#[cfg(unix)]
pub use self::directory::{DirEntry, ReadDir, read_dir, remove_dir_all};
use crate::CreateMode as _;

/// Calls `operation` until it is not interrupted. It should make one system call: several might
/// never all succeed in a row.
pub fn retry_interrupted<T>(mut operation: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    loop {
        match operation() {
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            result => return result,
        }
    }
}

/// Queries about a path or an open file. They follow symbolic links.
pub trait Stat {
    /// See [`Path::metadata`].
    fn stat(&self) -> io::Result<Metadata>;

    /// See [`Path::exists`].
    fn is_present(&self) -> bool {
        self.stat().is_ok()
    }

    /// See [`Path::is_dir`].
    fn is_directory(&self) -> bool {
        self.stat().is_ok_and(|metadata| metadata.is_dir())
    }

    /// See [`Path::is_file`].
    fn is_regular_file(&self) -> bool {
        self.stat().is_ok_and(|metadata| metadata.is_file())
    }
}

impl Stat for Path {
    fn stat(&self) -> io::Result<Metadata> {
        retry_interrupted(|| self.metadata())
    }
}

impl Stat for File {
    fn stat(&self) -> io::Result<Metadata> {
        retry_interrupted(|| self.metadata())
    }
}

/// See [`std::fs::metadata`].
pub fn metadata(path: impl AsRef<Path>) -> io::Result<Metadata> {
    path.as_ref().stat()
}

/// See [`std::fs::symlink_metadata`].
pub fn symlink_metadata(path: impl AsRef<Path>) -> io::Result<Metadata> {
    retry_interrupted(|| std::fs::symlink_metadata(&path))
}

/// See [`std::fs::exists`].
pub fn exists(path: impl AsRef<Path>) -> io::Result<bool> {
    retry_interrupted(|| std::fs::exists(&path))
}

/// See [`std::fs::canonicalize`].
pub fn canonicalize(path: impl AsRef<Path>) -> io::Result<PathBuf> {
    // Each attempt makes a system call for each component, so their number has a limit.
    const ATTEMPTS_MAX: usize = 100;
    for _ in 1..ATTEMPTS_MAX {
        match std::fs::canonicalize(&path) {
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            result => return result,
        }
    }
    std::fs::canonicalize(path)
}

/// See [`std::path::absolute`].
pub fn absolute(path: impl AsRef<Path>) -> io::Result<PathBuf> {
    retry_interrupted(|| std::path::absolute(&path))
}

/// See [`std::fs::read_link`].
pub fn read_link(path: impl AsRef<Path>) -> io::Result<PathBuf> {
    retry_interrupted(|| std::fs::read_link(&path))
}

/// See [`std::fs::rename`].
pub fn rename(from: impl AsRef<Path>, to: impl AsRef<Path>) -> io::Result<()> {
    retry_interrupted(|| std::fs::rename(&from, &to))
}

/// See [`std::fs::hard_link`].
pub fn hard_link(original: impl AsRef<Path>, link: impl AsRef<Path>) -> io::Result<()> {
    retry_interrupted(|| std::fs::hard_link(&original, &link))
}

/// See [`std::fs::remove_file`].
pub fn remove_file(path: impl AsRef<Path>) -> io::Result<()> {
    retry_interrupted(|| std::fs::remove_file(&path))
}

/// See [`std::fs::remove_dir`].
pub fn remove_dir(path: impl AsRef<Path>) -> io::Result<()> {
    retry_interrupted(|| std::fs::remove_dir(&path))
}

/// See [`std::fs::create_dir_all`].
pub fn create_dir_all(path: impl AsRef<Path>) -> io::Result<()> {
    create_dir_all_with_mode(path.as_ref(), 0o777)
}

/// Creates a directory that must not exist yet, with these permission bits.
pub fn create_dir_with_mode(path: &Path, mode: u32) -> io::Result<()> {
    retry_interrupted(|| DirBuilder::new().mode(mode).create(path))
}

/// Creates a directory and its missing parents, with these permission bits.
pub fn create_dir_all_with_mode(path: &Path, mode: u32) -> io::Result<()> {
    if path.as_os_str().is_empty() {
        return Ok(());
    }
    let mut result = create_dir_with_mode(path, mode);
    if result.as_ref().is_err_and(|error| error.kind() == ErrorKind::NotFound)
        && let Some(parent) = path.parent()
    {
        create_dir_all_with_mode(parent, mode)?;
        result = create_dir_with_mode(path, mode);
    }
    result.or_else(|error| if path.is_directory() { Ok(()) } else { Err(error) })
}

/// See [`File::try_lock`].
pub fn try_lock(file: &File) -> Result<(), TryLockError> {
    loop {
        match file.try_lock() {
            Err(TryLockError::Error(error)) if error.kind() == ErrorKind::Interrupted => {}
            result => return result,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_interruption_is_retried() {
        let mut errors = vec![ErrorKind::Other, ErrorKind::Interrupted, ErrorKind::Interrupted];
        let result = retry_interrupted(|| errors.pop().map_or(Ok(()), |kind| Err(kind.into())));
        assert_eq!(result.expect_err("the last error").kind(), ErrorKind::Other);
    }
}

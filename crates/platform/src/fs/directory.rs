//! Lists and removes directories. The standard library's listing ends at an `EINTR`, and cannot be
//! resumed. That of rustix retries the call.

use std::ffi::{OsStr, OsString};
use std::fs::{FileType, Metadata};
use std::os::fd::BorrowedFd;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::{io, iter};

use rustix::fs::{AtFlags, CWD, Dir, Mode, OFlags, openat, unlinkat};
use rustix::io::{Errno, retry_on_intr};

/// See [`std::fs::ReadDir`].
#[derive(Debug)]
pub struct ReadDir {
    path: PathBuf,
    dir: Dir,
}

impl Iterator for ReadDir {
    type Item = io::Result<DirEntry>;

    fn next(&mut self) -> Option<Self::Item> {
        let name = next_name(&mut self.dir)?;
        Some(name.map(|name| DirEntry(self.path.join(name))).map_err(io::Error::from))
    }
}

/// See [`std::fs::DirEntry`].
#[derive(Debug)]
pub struct DirEntry(PathBuf);

impl DirEntry {
    /// The path of the directory, joined with the name.
    #[must_use]
    pub fn path(&self) -> PathBuf {
        self.0.clone()
    }

    /// The name within the directory.
    #[must_use]
    pub fn file_name(&self) -> OsString {
        self.0.file_name().unwrap_or_default().to_owned()
    }

    /// The metadata of the entry itself, even if it is a symbolic link.
    pub fn metadata(&self) -> io::Result<Metadata> {
        super::symlink_metadata(&self.0)
    }

    /// The type of the entry itself, even if it is a symbolic link.
    pub fn file_type(&self) -> io::Result<FileType> {
        Ok(self.metadata()?.file_type())
    }
}

/// See [`std::fs::read_dir`].
pub fn read_dir(path: impl AsRef<Path>) -> io::Result<ReadDir> {
    let path = path.as_ref();
    Ok(ReadDir { dir: open(CWD, path, OFlags::empty())?, path: path.to_owned() })
}

/// See [`std::fs::remove_dir_all`]. This one follows no symbolic link either.
pub fn remove_dir_all(path: impl AsRef<Path>) -> io::Result<()> {
    if super::symlink_metadata(&path)?.is_symlink() {
        return super::remove_file(path);
    }
    Ok(remove_tree(CWD, path.as_ref())?)
}

fn remove_tree(parent: BorrowedFd<'_>, path: &Path) -> Result<(), Errno> {
    let mut dir = open(parent, path, OFlags::NOFOLLOW)?;
    let names: Vec<OsString> = iter::from_fn(|| next_name(&mut dir)).collect::<Result<_, _>>()?;
    let dir = dir.fd()?;
    for name in &names {
        let result = match remove_tree(dir, Path::new(name)) {
            Err(Errno::NOTDIR | Errno::LOOP) => {
                retry_on_intr(|| unlinkat(dir, name, AtFlags::empty()))
            }
            result => result,
        };
        // Another process may have removed the entry meanwhile.
        if result != Err(Errno::NOENT) {
            result?;
        }
    }
    retry_on_intr(|| unlinkat(parent, path, AtFlags::REMOVEDIR))
}

fn open(parent: BorrowedFd<'_>, path: &Path, flags: OFlags) -> Result<Dir, Errno> {
    let flags = flags | OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
    Dir::new(retry_on_intr(|| openat(parent, path, flags, Mode::empty()))?)
}

/// The next name other than `.` and `..`.
fn next_name(dir: &mut Dir) -> Option<Result<OsString, Errno>> {
    dir.map(|entry| Ok(OsStr::from_bytes(entry?.file_name().to_bytes()).to_owned()))
        .find(|name| !name.as_ref().is_ok_and(|name: &OsString| name == "." || name == ".."))
}

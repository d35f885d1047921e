//! The operating system's disk.
//!
//! Every flush to disk goes through `std`, which uses `F_FULLFSYNC` on macOS. A plain `fsync`
//! leaves the data in the drive's cache there.

#[cfg(target_os = "linux")]
mod appender;
#[cfg(target_os = "linux")]
pub(crate) mod cache;
#[cfg(target_os = "linux")]
mod credentials;
#[cfg(target_os = "linux")]
mod direct;
mod map;
#[cfg(target_os = "linux")]
mod reserved_blocks;
mod sharing;
#[cfg(unix)]
pub(crate) mod unix;
#[cfg(windows)]
pub(crate) mod windows;

use std::io;
use std::path::Path;
use std::sync::Arc;

pub use self::map::OsMap;
#[cfg(unix)]
pub(crate) use self::unix as native;
#[cfg(windows)]
pub(crate) use self::windows as native;
use crate::fs::{self, Stat as _, retry_interrupted};
use crate::{CachedRead, CreateMode, Disk, File, Inode, Open};

/// The operating system's file system.
#[derive(Clone, Copy, Debug, Default)]
pub struct OsDisk;

/// A file of the operating system.
#[derive(Debug)]
pub struct OsFile {
    /// Shared with its maps.
    file: Arc<fs::File>,
    /// Set from [`File::append_for_sync`] until the file is changed in another way.
    #[cfg(target_os = "linux")]
    appender: std::sync::Mutex<Option<Box<appender::Appender>>>,
}

/// On Windows, reads and writes move the cursor, which clones of the file share.
impl From<fs::File> for OsFile {
    fn from(file: fs::File) -> Self {
        Self {
            file: Arc::new(file),
            #[cfg(target_os = "linux")]
            appender: std::sync::Mutex::default(),
        }
    }
}

impl Disk for OsDisk {
    type File = OsFile;

    fn open(&self, path: &Path, how: Open) -> io::Result<OsFile> {
        let mut options = fs::OpenOptions::new();
        options.read(true);
        match how {
            Open::Read => {}
            Open::ReadWrite => {
                options.write(true);
            }
            Open::Create(mode) => {
                options.write(true).create(true).truncate(false).mode(mode);
            }
            Open::Truncate(mode) => {
                options.write(true).create(true).truncate(true).mode(mode);
            }
        }
        options.open(path).map(OsFile::from)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        fs::remove_file(path)
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        match fs::remove_dir_all(path) {
            Err(err) if err.kind() == io::ErrorKind::NotFound => Ok(()),
            other => other,
        }
    }

    fn create_dir_all(&self, path: &Path, mode: u32) -> io::Result<()> {
        fs::create_dir_all_with_mode(path, mode)
    }

    fn list(&self, path: &Path) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in fs::read_dir(dir_or_current(path))? {
            if let Ok(name) = entry?.file_name().into_string() {
                names.push(name);
            }
        }
        names.sort_unstable();
        Ok(names)
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        fs::exists(path)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        native::sync_dir(dir_or_current(path))
    }

    fn free_bytes(&self, path: &Path) -> Option<u64> {
        native::free_bytes(dir_or_current(path))
    }

    fn is_same_file(&self, file: &OsFile, path: &Path) -> io::Result<bool> {
        let id = |metadata| Inode::of(&metadata).map(|inode| inode.id);
        match fs::metadata(path) {
            Err(err) if err.kind() == io::ErrorKind::NotFound => Ok(false),
            named => Ok(id(named?) == id(file.file.stat()?)),
        }
    }
}

#[cfg(unix)]
impl OsDisk {
    /// The type and permission bits of a file or directory, as `stat` gives them.
    pub fn mode(&self, path: &Path) -> io::Result<u32> {
        Ok(std::os::unix::fs::MetadataExt::mode(&fs::metadata(path)?))
    }
}

/// Replaces an empty path by `.`: the parent of a relative path with one part is empty, which the
/// system does not accept as the working directory.
fn dir_or_current(path: &Path) -> &Path {
    if path.as_os_str().is_empty() { Path::new(".") } else { path }
}

#[cfg(target_os = "linux")]
impl OsFile {
    fn appender(&self) -> std::sync::MutexGuard<'_, Option<Box<appender::Appender>>> {
        self.appender.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
    }

    /// Writes buffered appends.
    fn flush_appends(&self) -> io::Result<()> {
        match self.appender().as_mut() {
            Some(appender) => appender.flush(&self.file),
            None => Ok(()),
        }
    }

    /// Like [`OsFile::flush_appends`], before a change that would invalidate the appender's state.
    fn end_appends(&self) -> io::Result<()> {
        match self.appender().take() {
            Some(mut appender) => appender.flush(&self.file),
            None => Ok(()),
        }
    }
}

impl File for OsFile {
    type Map = OsMap;

    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        retry_interrupted(|| native::read_at(&self.file, buf, offset))
    }

    fn read_from_disk_at(&self, buf: &mut [u8], offset: u64) -> io::Result<Option<CachedRead>> {
        #[cfg(target_os = "linux")]
        if crate::is_linux() {
            return direct::read(&self.file, buf, offset);
        }
        self.read_exact_at(buf, offset).map(|()| Some(CachedRead::Unsupported))
    }

    fn write_all_at(&self, mut buf: &[u8], mut offset: u64) -> io::Result<()> {
        #[cfg(target_os = "linux")]
        self.end_appends()?;
        while !buf.is_empty() {
            match native::write_at(&self.file, buf, offset) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(written) => (buf, offset) = (&buf[written..], offset + written as u64),
                Err(err) if err.kind() == io::ErrorKind::Interrupted => {}
                Err(err) => return Err(err),
            }
        }
        Ok(())
    }

    #[cfg(target_os = "linux")]
    fn append_for_sync(&self, buf: &[u8], offset: u64) -> io::Result<()> {
        if !crate::is_linux() {
            return self.write_all_at(buf, offset);
        }
        let mut slot = self.appender();
        if let Some(mut outdated) = slot.take_if(|appender| appender.end() != offset) {
            outdated.flush(&self.file)?;
        }
        let appender = match &mut *slot {
            Some(appender) => appender,
            none => none.insert(Box::new(appender::Appender::new(&self.file, offset)?)),
        };
        appender.append(&self.file, buf)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        #[cfg(target_os = "linux")]
        self.end_appends()?;
        self.file.set_len(len)
    }

    fn preallocate(&self, len: u64) -> io::Result<()> {
        if len == 0 {
            return Ok(());
        }
        native::reserve(&self.file, len)?;
        if self.len()? < len { self.set_len(len) } else { Ok(()) }
    }

    fn sync_data(&self) -> io::Result<()> {
        #[cfg(target_os = "linux")]
        self.flush_appends()?;
        self.file.sync_data()
    }

    fn sync_all(&self) -> io::Result<()> {
        #[cfg(target_os = "linux")]
        self.flush_appends()?;
        self.file.sync_all()
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.file.stat()?.len())
    }

    #[cfg(unix)]
    fn is_unlinked(&self) -> bool {
        self.file.stat().is_ok_and(|file| std::os::unix::fs::MetadataExt::nlink(&file) == 0)
    }

    fn try_lock(&self) -> io::Result<bool> {
        self.try_lock_exclusive()
    }

    fn try_lock_shared(&self) -> io::Result<bool> {
        native::try_lock(&self.file, true)
    }

    fn unlock(&self) -> io::Result<()> {
        self.pass_lock_to_readers()
    }

    fn is_read_elsewhere(&self) -> io::Result<bool> {
        Ok(self.has_readers())
    }

    fn map(&self, len: u64) -> io::Result<OsMap> {
        OsMap::new(&self.file, len)
    }
}

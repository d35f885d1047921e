//! A disk that wraps another one, to count, measure, record or reject the calls that it gets.

use std::io;
use std::path::{Path, PathBuf};

use crate::{CachedRead, Disk, File, Open};

/// A disk or file operation, without its path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Call<'a> {
    /// [`Disk::open`].
    Open(Open),
    /// [`Disk::rename`], to this path.
    Rename(&'a Path),
    /// [`Disk::remove`].
    Remove,
    /// [`Disk::remove_dir_all`].
    RemoveDirAll,
    /// [`Disk::create_dir_all`].
    CreateDirAll,
    /// [`Disk::list`].
    List,
    /// [`Disk::exists`].
    Exists,
    /// [`Disk::sync_dir`].
    SyncDir,
    /// [`File::read_at`] or [`File::read_from_disk_at`].
    ReadAt,
    /// [`File::write_all_at`] or [`File::append_for_sync`].
    WriteAllAt {
        /// The position in the file.
        offset: u64,
        /// How many bytes.
        len: usize,
    },
    /// [`File::set_len`].
    SetLen(u64),
    /// [`File::preallocate`].
    Preallocate(u64),
    /// [`File::sync_data`].
    SyncData,
    /// [`File::sync_all`].
    SyncAll,
    /// [`File::len`].
    Len,
    /// [`File::try_lock`].
    TryLock,
    /// [`File::unlock`].
    Unlock,
    /// [`File::is_read_elsewhere`].
    IsReadElsewhere,
    /// [`File::map`].
    Map(u64),
}

/// The code that runs before or around each call. For a call of a file, `path` is the one with
/// which the file was opened.
pub trait Layer: Clone + std::fmt::Debug + Send + Sync + 'static {
    /// Runs before a call. An error fails the call.
    fn before(&self, _path: &Path, _call: Call<'_>) -> io::Result<()> {
        Ok(())
    }

    /// Makes the call with `operation`, if [`Layer::before`] does not reject it.
    fn around<T>(
        &self,
        path: &Path,
        call: Call<'_>,
        operation: impl FnOnce() -> io::Result<T>,
    ) -> io::Result<T> {
        self.before(path, call)?;
        operation()
    }

    /// Whether to retry a failed call, given the number of earlier failures. This applies only to
    /// calls that allocate space and are safe to retry: open, rename, write, set_len and
    /// preallocate. An fsync is never retried.
    fn repeats(&self, _path: &Path, _call: Call<'_>, _error: &io::Error, _failures: u32) -> bool {
        false
    }
}

/// Makes a call through a layer for as long as that [retries](Layer::repeats) it.
fn with_retries<T>(
    layer: &impl Layer,
    path: &Path,
    call: Call<'_>,
    operation: impl Fn() -> io::Result<T>,
) -> io::Result<T> {
    let mut failures = 0_u32;
    loop {
        match layer.around(path, call, &operation) {
            Err(error) if layer.repeats(path, call, &error, failures) => {}
            result => return result,
        }
        failures = failures.saturating_add(1);
    }
}

/// A disk whose calls go through a layer. A clone has a clone of the disk and of the layer.
#[derive(Clone, Debug, Default)]
pub struct Layered<D, L> {
    disk: D,
    layer: L,
}

/// A file of a [`Layered`] disk.
#[derive(Debug)]
pub struct LayeredFile<F, L> {
    file: F,
    layer: L,
    path: PathBuf,
}

impl<D, L> Layered<D, L> {
    /// Puts `disk` inside `layer`.
    pub const fn new(disk: D, layer: L) -> Self {
        Self { disk, layer }
    }

    /// The disk, without the layer.
    pub const fn disk(&self) -> &D {
        &self.disk
    }

    /// The layer.
    pub const fn layer(&self) -> &L {
        &self.layer
    }
}

impl<D: Disk, L: Layer> Disk for Layered<D, L> {
    type File = LayeredFile<D::File, L>;

    fn open(&self, path: &Path, mode: Open) -> io::Result<Self::File> {
        let file =
            with_retries(&self.layer, path, Call::Open(mode), || self.disk.open(path, mode))?;
        Ok(LayeredFile { file, layer: self.layer.clone(), path: path.to_owned() })
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        with_retries(&self.layer, from, Call::Rename(to), || self.disk.rename(from, to))
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.layer.around(path, Call::Remove, || self.disk.remove(path))
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        self.layer.around(path, Call::RemoveDirAll, || self.disk.remove_dir_all(path))
    }

    fn create_dir_all(&self, path: &Path, mode: u32) -> io::Result<()> {
        self.layer.around(path, Call::CreateDirAll, || self.disk.create_dir_all(path, mode))
    }

    fn list(&self, path: &Path) -> io::Result<Vec<String>> {
        self.layer.around(path, Call::List, || self.disk.list(path))
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        self.layer.around(path, Call::Exists, || self.disk.exists(path))
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.layer.around(path, Call::SyncDir, || self.disk.sync_dir(path))
    }

    fn free_bytes(&self, path: &Path) -> Option<u64> {
        self.disk.free_bytes(path)
    }

    fn is_same_file(&self, file: &Self::File, path: &Path) -> io::Result<bool> {
        self.disk.is_same_file(&file.file, path)
    }
}

impl<F: File, L: Layer> LayeredFile<F, L> {
    fn around<T>(
        &self,
        call: Call<'_>,
        operation: impl FnOnce(&F) -> io::Result<T>,
    ) -> io::Result<T> {
        self.layer.around(&self.path, call, || operation(&self.file))
    }

    fn with_retries(
        &self,
        call: Call<'_>,
        operation: impl Fn(&F) -> io::Result<()>,
    ) -> io::Result<()> {
        with_retries(&self.layer, &self.path, call, || operation(&self.file))
    }
}

impl<F: File, L: Layer> File for LayeredFile<F, L> {
    type Map = F::Map;

    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        self.around(Call::ReadAt, |file| file.read_at(buf, offset))
    }

    fn read_from_disk_at(&self, buf: &mut [u8], offset: u64) -> io::Result<Option<CachedRead>> {
        self.around(Call::ReadAt, |file| file.read_from_disk_at(buf, offset))
    }

    fn write_all_at(&self, buf: &[u8], offset: u64) -> io::Result<()> {
        let call = Call::WriteAllAt { offset, len: buf.len() };
        self.with_retries(call, |file| file.write_all_at(buf, offset))
    }

    fn append_for_sync(&self, buf: &[u8], offset: u64) -> io::Result<()> {
        let call = Call::WriteAllAt { offset, len: buf.len() };
        self.with_retries(call, |file| file.append_for_sync(buf, offset))
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.with_retries(Call::SetLen(len), |file| file.set_len(len))
    }

    fn preallocate(&self, len: u64) -> io::Result<()> {
        self.with_retries(Call::Preallocate(len), |file| file.preallocate(len))
    }

    fn sync_data(&self) -> io::Result<()> {
        self.around(Call::SyncData, File::sync_data)
    }

    fn sync_all(&self) -> io::Result<()> {
        self.around(Call::SyncAll, File::sync_all)
    }

    fn len(&self) -> io::Result<u64> {
        self.around(Call::Len, File::len)
    }

    fn is_unlinked(&self) -> bool {
        self.file.is_unlinked()
    }

    fn try_lock(&self) -> io::Result<bool> {
        self.around(Call::TryLock, File::try_lock)
    }

    fn unlock(&self) -> io::Result<()> {
        self.around(Call::Unlock, File::unlock)
    }

    fn is_read_elsewhere(&self) -> io::Result<bool> {
        self.around(Call::IsReadElsewhere, File::is_read_elsewhere)
    }

    fn map(&self, len: u64) -> io::Result<Self::Map> {
        self.around(Call::Map(len), |file| file.map(len))
    }
}

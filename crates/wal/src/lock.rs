//! Locks a WAL without opening it.

use std::path::Path;

use platform::{Disk, File, Open};

use crate::{Error, names};

/// How many of the newest segments are locked. Every writer holds the newest one, except that etcd
/// briefly releases a new segment, while it still holds the one before.
const LOCKED_SEGMENTS: usize = 2;

/// Keeps every writer out of a WAL until it is dropped, also [`Wal::open`](crate::Wal::open) in
/// this process. The default value holds no lock.
#[derive(Debug)]
pub struct Lock<F: File>(Vec<F>);

/// Locks the WAL in `dir`, and changes no file. A missing WAL, or a segment that cannot be opened,
/// is no error: the lock is also for those who repair or replace a WAL.
///
/// # Errors
/// [`Error::Locked`] if the WAL has a writer, or is locked already.
pub fn lock<D: Disk>(disk: &D, dir: &Path) -> Result<Lock<D::File>, Error> {
    let segments = || names::segments(disk, dir).unwrap_or_default();
    let listed = segments();
    let mut lock = Lock::default();
    for name in listed.iter().rev().take(LOCKED_SEGMENTS) {
        let path = dir.join(name.to_string());
        let Ok(file) = disk.open(&path, Open::ReadWrite) else { continue };
        if file.try_lock().is_ok_and(|is_locked| !is_locked) {
            return Err(Error::Locked(path));
        }
        lock.0.push(file);
    }
    // A writer may have begun a segment, and released the listed ones.
    match segments().last() {
        Some(newest) if listed.last() != Some(newest) => {
            Err(Error::Locked(dir.join(newest.to_string())))
        }
        _ => Ok(lock),
    }
}

impl<F: File> Default for Lock<F> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<F: File> Drop for Lock<F> {
    /// Closing would not release the lock while a child process has not yet reached its `exec`.
    fn drop(&mut self) {
        for file in &self.0 {
            let _ = file.unlock();
        }
    }
}

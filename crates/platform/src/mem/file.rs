//! Open files of a [`MemDisk`](crate::MemDisk).

use std::io;
use std::sync::Arc;

use parking_lot::Mutex;

use super::content::{Change, Content, MAP_BYTES_MAX, MemMap};
use super::{Operation, State};
use crate::File;

/// The size of a page. The system copies the data of a write page by page, so that a failing write
/// ends with a whole page.
const PAGE_BYTES: u64 = 4096;

/// An open file of a [`MemDisk`](crate::MemDisk).
#[derive(Debug)]
pub struct MemFile {
    pub(super) disk: Arc<Mutex<State>>,
    pub(super) content: Arc<Mutex<Content>>,
    pub(super) lock: Mutex<Lock>,
}

/// The state of a file's lock, from the view of one [`MemFile`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Lock {
    #[default]
    None,
    Held,
    /// It was released with [`File::unlock`], and the file is still being read.
    ReleasedToReaders,
}

impl MemFile {
    fn growth(&self, end: u64) -> u64 {
        end.saturating_sub(self.content.lock().bytes().len() as u64)
    }
}

impl File for MemFile {
    type Map = MemMap;

    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        self.disk.lock().check_not_failing(Operation::Read)?;
        let content = self.content.lock();
        let bytes = content.bytes();
        let start = usize::try_from(offset).unwrap_or(usize::MAX).min(bytes.len());
        let len = buf.len().min(bytes.len() - start);
        buf[..len].copy_from_slice(&bytes[start..start + len]);
        Ok(len)
    }

    fn write_all_at(&self, buf: &[u8], offset: u64) -> io::Result<()> {
        let growth = self.growth(offset + buf.len() as u64);
        let mut disk = self.disk.lock();
        let result = disk.start_mutation(Operation::Write);
        let result = result.and_then(|()| disk.check_free_space(growth));
        let written = match result {
            Ok(()) => buf,
            Err(_) => {
                // The system copies one page at a time, and checks after each of them whether to
                // continue.
                let end = offset + buf.len() as u64 * disk.short_write_percent.min(100) / 100;
                let page_end = end - end % PAGE_BYTES;
                &buf[..page_end.saturating_sub(offset) as usize]
            }
        };
        if result.is_ok() || !written.is_empty() {
            let mut content = self.content.lock();
            content
                .unsynced_changes
                .push((disk.operations, Change::Write(offset as usize, written.into())));
            content.write(written, offset as usize);
        }
        result
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        let growth = self.growth(len);
        let mut disk = self.disk.lock();
        disk.start_mutation(Operation::Write)?;
        if growth > 0 {
            disk.check_free_space(growth)?;
        }
        self.content.lock().change_len(len as usize, disk.operations);
        Ok(())
    }

    fn preallocate(&self, len: u64) -> io::Result<()> {
        if self.len()? < len { self.set_len(len) } else { Ok(()) }
    }

    fn sync_data(&self) -> io::Result<()> {
        self.disk.lock().start_mutation(Operation::Sync)?;
        self.content.lock().sync();
        Ok(())
    }

    fn sync_all(&self) -> io::Result<()> {
        self.sync_data()
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.content.lock().bytes().len() as u64)
    }

    fn try_lock(&self) -> io::Result<bool> {
        let mut lock_state = self.lock.lock();
        let mut content = self.content.lock();
        if content.locked && *lock_state != Lock::Held {
            return Ok(false);
        }
        content.locked = true;
        content.unlocked_readers -= usize::from(*lock_state == Lock::ReleasedToReaders);
        *lock_state = Lock::Held;
        Ok(true)
    }

    fn unlock(&self) -> io::Result<()> {
        let mut lock_state = self.lock.lock();
        if *lock_state == Lock::Held {
            let mut content = self.content.lock();
            content.locked = false;
            content.unlocked_readers += 1;
            *lock_state = Lock::ReleasedToReaders;
        }
        Ok(())
    }

    fn is_read_elsewhere(&self) -> io::Result<bool> {
        let local_readers = usize::from(*self.lock.lock() == Lock::ReleasedToReaders);
        Ok(self.content.lock().unlocked_readers > local_readers)
    }

    fn map(&self, len: u64) -> io::Result<MemMap> {
        if len > MAP_BYTES_MAX as u64 {
            return Err(io::ErrorKind::OutOfMemory.into());
        }
        Ok(MemMap { region: self.content.lock().mapped()?, len })
    }
}

impl Drop for MemFile {
    fn drop(&mut self) {
        match *self.lock.lock() {
            Lock::None => {}
            Lock::Held => self.content.lock().locked = false,
            Lock::ReleasedToReaders => self.content.lock().unlocked_readers -= 1,
        }
    }
}

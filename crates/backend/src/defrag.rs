//! Online defragmentation: copies the database to a new file incrementally, while commits continue.
//!
//! Each step copies the next records from the latest commit. A commit also writes its changes to
//! the new file, as far as they concern records that are copied already. So no old state is kept,
//! and the old file does not grow meanwhile.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use platform::{Disk, File, Open};

use crate::Error;
use crate::overlay::Overlay;

/// The space that the new file leaves on the disk for the WAL and for commits, whose failure would
/// stop the member. On a disk that is nearly full it leaves a quarter of what was free, because
/// that is when a defragmentation is needed most.
const RESERVE_BYTES: u64 = 256 << 20;

/// The free space needed to defragment a file with `in_use` bytes in use.
#[must_use]
pub fn defrag_space(in_use: u64) -> u64 {
    in_use + RESERVE_BYTES.min(in_use / 3)
}

/// A defragmentation in progress.
#[derive(Debug)]
pub(crate) struct Defrag<D: Disk> {
    db: bolt::Db<D>,
    /// The file of `db`, if it is to be fsynced. `db` itself would fsync twice in each step.
    file_to_sync: Option<D::File>,
    copier: bolt::Copier,
    /// How many bytes must be copied by the end of the next step, so that the copy catches up with
    /// the commits.
    target_bytes: u64,
    reserve_bytes: u64,
    temp_file: TempFile<D>,
}

/// The name of a file that is removed when this is dropped, unless it was renamed.
#[derive(Debug)]
struct TempFile<D: Disk> {
    disk: D,
    path: PathBuf,
}

impl<D: Disk> Defrag<D> {
    /// Creates the new file beside that of `old_db`. Each copy needs its own `number`, because a
    /// disk's layer still knows `old_db` by the name that it had as a copy. Startup removes what a
    /// crash has left.
    pub(crate) fn start(disk: &D, old_db: &bolt::Db<D>, number: u64) -> Result<Self, Error> {
        let path = old_db.path().with_file_name(format!("db.tmp.{number}"));
        match disk.remove(&path) {
            Err(err) if err.kind() == ErrorKind::NotFound => {}
            result => result.map_err(|source| Error::disk("remove", &path, source))?,
        }
        let temp_file = TempFile { disk: disk.clone(), path: path.clone() };
        // DIFF(etcd): etcd uses the page size of the host, with which the copy can be larger than
        // the original.
        let page_size = old_db.begin_read().page_size();
        let options = bolt::Options { page_size, no_sync: true, ..old_db.options().clone() };
        let mut db = bolt::Db::open(disk.clone(), &path, options)?;
        if old_db.begin_read().has_checksums() {
            db.add_checksums(|_| ())?;
        }
        let file_to_sync = if old_db.options().no_sync {
            None
        } else {
            let file = disk.open(&path, Open::ReadWrite);
            Some(file.map_err(|source| Error::disk("open", &path, source))?)
        };
        let reserve_bytes = RESERVE_BYTES.min(temp_file.free_bytes() / 4);
        let copier = bolt::Copier::default();
        Ok(Self { db, file_to_sync, copier, target_bytes: 0, reserve_bytes, temp_file })
    }

    /// Copies about `bytes` bytes, and fsyncs them so that a WAL fsync never waits behind much
    /// data. Returns whether the copy is complete.
    pub(crate) fn step(&mut self, old_file: &bolt::ReadTx, bytes: usize) -> Result<bool, Error> {
        self.db.set_note(old_file.note());
        let is_complete = loop {
            let free_bytes = self.temp_file.free_bytes();
            if free_bytes < self.reserve_bytes {
                let path = old_file.path().to_owned();
                let needed_bytes = old_file.size_in_use();
                return Err(Error::NoSpace { path, needed_bytes });
            }
            let is_complete = self.copier.step(old_file, &mut self.db, bytes)?;
            if is_complete || self.copied_bytes() >= self.target_bytes {
                break is_complete;
            }
        };
        self.target_bytes = self.copied_bytes();
        match &self.file_to_sync {
            None => {}
            Some(_) if is_complete => self.db.sync()?,
            Some(file) => {
                file.sync_data().map_err(|err| Error::disk("sync", self.db.path(), err))?
            }
        }
        Ok(is_complete)
    }

    /// Replays a commit of the old file, for the records that are copied already.
    pub(crate) fn replay_commit(&mut self, overlay: &Overlay) -> Result<(), Error> {
        self.target_bytes += 2 * overlay.put_bytes();
        let mut tx = self.db.begin_write()?;
        for bucket in crate::Bucket::ALL {
            if self.copier.has_passed(&[bucket.name()]) {
                let is_copied = |key: &[u8]| self.copier.has_passed(&[bucket.name(), key]);
                let file_bucket = tx.create_bucket_if_missing(bucket.name())?;
                overlay.write(bucket, file_bucket, is_copied, || ())?;
            }
        }
        Ok(tx.commit()?)
    }

    pub(crate) fn copied_bytes(&self) -> u64 {
        self.copier.copied_bytes()
    }

    /// Replaces `old_db` with the completed copy.
    pub(crate) fn replace(mut self, old_db: &mut bolt::Db<D>) -> Result<(), Error> {
        let rename_result = self.db.rename(old_db.path());
        if known_bugs::known_bug!("commit-to-file-before-defrag") {
            return Ok(rename_result?);
        }
        if rename_result.is_ok() {
            old_db.invalidate_replaced();
        }
        if self.db.path() == old_db.path() {
            *old_db = self.db;
        }
        Ok(rename_result?)
    }
}

impl<D: Disk> TempFile<D> {
    /// The free space on the file's disk. If it cannot be determined, it counts as unlimited.
    fn free_bytes(&self) -> u64 {
        const UNLIMITED: u64 = u64::MAX;
        self.disk.free_bytes(self.path.parent().unwrap_or(Path::new("."))).unwrap_or(UNLIMITED)
    }
}

impl<D: Disk> Drop for TempFile<D> {
    fn drop(&mut self) {
        if self.disk.exists(&self.path).unwrap_or(true) {
            // If the file cannot be removed, the next startup removes it.
            let _ = self.disk.remove(&self.path);
        }
    }
}

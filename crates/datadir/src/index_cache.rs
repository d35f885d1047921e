//! The index cache: the key index, the lease attachments, the records' digests and the free pages,
//! which a clean shutdown saves so that the next startup need not scan the database.
//!
//! The file names the one commit for which it is valid, so it is never fsynced: a crash can only
//! leave a file that is incomplete, stale, or still right.
//!
//! ```text
//! file    format | member | commit | free pages | the blocks of the index...
//! block   length, u64 | bytes | CRC-32C of the bytes of all blocks so far, u32
//! ```
// DIFF(etcd): etcd reads all records at each startup.

use std::io::{self, ErrorKind};

use apply::Applier;
use backend::Committer;
use bolt::{FreePages, ReadTx};
use cluster::Cluster;
use known_bugs::known_bug;
use mvcc::SavedIndex;
use platform::{Disk, File, Open};

use crate::boot::Start;
use crate::{DataDir, FILE_MODE, StateFile};

/// The name and the version of the format. A cache survives an upgrade, so raise the version also
/// when a scan builds another index than before, or looks for other malformed pages.
const FORMAT: &str = "quorate index cache 2";

/// The file leaves this much of the disk free, because startup preallocates WAL segments before it
/// removes the file.
const FREE_BYTES_MIN: u64 = 2 * wal::SEGMENT_BYTES;

/// Why the cache was not saved or not loaded. None of these is fatal.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// There is no file.
    #[error("no clean shutdown has left an index cache")]
    Missing,
    /// The cache might not equal the result of a scan, for this reason.
    #[error("{0}")]
    InDoubt(&'static str),
    /// The file is corrupted, the disk is full or has failed, or time has run out.
    #[error(transparent)]
    Disk(#[from] io::Error),
}

/// The content of a cache that is valid for the database.
#[derive(Debug)]
pub struct IndexCache {
    index: SavedIndex,
    free_pages: FreePages,
}

impl IndexCache {
    /// Saves the state of a member that has made its last commit. `free_pages` come from
    /// [`Committer::free_pages`]. `modified` is the modification time of the database in any unit,
    /// which reveals a tool that changes pages without a commit. Saving is abandoned once `is_late`
    /// returns true.
    ///
    /// # Errors
    /// See [`Error`]. No file is left, if the disk permits its removal.
    pub fn save<D: Disk>(
        files: &DataDir<D>,
        applier: &Applier,
        free_pages: Option<&FreePages>,
        modified: u64,
        is_late: impl Fn() -> bool,
    ) -> Result<(), Error> {
        if let Some(doubt) = applier.index_doubt() {
            return Err(Error::InDoubt(doubt));
        }
        let tx = applier.backend().reader().snapshot();
        let Some(free_pages) = free_pages.filter(|free_pages| free_pages.is_of(&tx)) else {
            return Err(Error::InDoubt("the database lacks checksums or fsyncs, or has changed"));
        };
        let path = files.state_path(StateFile::IndexCache);
        let mut blocks = Blocks::new(files.disk.open(&path, Open::Truncate(FILE_MODE))?);
        let mut write = |block: &[u8]| -> io::Result<()> {
            let needed_bytes = FREE_BYTES_MIN + block.len() as u64;
            if files.disk.free_bytes(&files.member_dir()).is_some_and(|free| free < needed_bytes) {
                return Err(ErrorKind::StorageFull.into());
            }
            if is_late() { Err(ErrorKind::TimedOut.into()) } else { blocks.write(block) }
        };
        let mut write_all = || -> Result<(), Error> {
            for (block, _) in header(applier.cluster(), &tx, modified) {
                write(&block)?;
            }
            write(&free_pages.encode())?;
            let leases = applier.leases();
            let table = leases.table();
            match SavedIndex::encode(&applier.reader(), table.attachments(None), &mut write)? {
                true => Ok(()),
                false => Err(Error::InDoubt("a key has a lease that does not exist")),
            }
        };
        write_all().inspect_err(|_| {
            // If this fails, too, the next startup removes the file.
            let _ = files.disk.remove(&path);
        })
    }

    /// Returns the content of the file if it is valid for the commit `tx` of the local member of
    /// `cluster`. For `modified`, see [`IndexCache::save`].
    ///
    /// # Errors
    /// See [`Error`]. The caller must then scan the database.
    pub fn load<D: Disk>(
        files: &DataDir<D>,
        start: &Start,
        cluster: &Cluster,
        tx: &ReadTx,
        modified: u64,
    ) -> Result<Self, Error> {
        let path = files.state_path(StateFile::IndexCache);
        if !files.disk.exists(&path)? {
            return Err(Error::Missing);
        }
        if !matches!(start, Start::Ordinary) {
            return Err(Error::InDoubt("--force-new-cluster or self-healing changes this start"));
        }
        let mut blocks = Blocks::new(files.disk.open(&path, Open::Read)?);
        let len = blocks.file.len()?;
        for (expected, doubt) in header(cluster, tx, modified) {
            if blocks.read(len)? != expected && !known_bug!("stale-index-cache-trusted") {
                return Err(Error::InDoubt(doubt));
            }
        }
        let free_pages = FreePages::decode(&blocks.read(len)?, tx)
            .ok_or_else(|| corrupted("the free pages are malformed"))?;
        let index = SavedIndex::decode(|| blocks.read(len))?;
        if blocks.offset != len {
            return Err(corrupted("the file is too long").into());
        }
        Ok(Self { index, free_pages })
    }

    /// Whether a scan of the database gives the same result. This is meant for tests.
    ///
    /// # Errors
    /// If the database is corrupted.
    pub fn equals_scan(&self, database: &backend::Reader) -> Result<bool, mvcc::Error> {
        let free_pages = FreePages::scan(&database.snapshot()).map_err(backend::Error::Bolt)?;
        Ok(free_pages.as_ref() == Some(&self.free_pages) && self.index.equals_scan(database)?)
    }

    /// Gives the free pages to `committer`, and returns the index for [`Applier::restore_with`].
    pub fn install<D: Disk>(self, committer: &mut Committer<D>) -> SavedIndex {
        committer.set_free_pages(&self.free_pages);
        self.index
    }
}

/// The first blocks of a valid file, each with what it means if a file has another one.
fn header(cluster: &Cluster, tx: &ReadTx, modified: u64) -> [(Vec<u8>, &'static str); 3] {
    let member = [cluster.id(), cluster.local_id()].map(u64::to_be_bytes);
    let commit = tx.fingerprint().into_iter().flatten().chain([modified]);
    [
        (FORMAT.into(), "the index cache has another format"),
        (member.concat(), "the index cache is from another member"),
        (
            commit.flat_map(u64::to_be_bytes).collect(),
            "the database has changed since the index cache was saved, or was copied without its modification time",
        ),
    ]
}

fn corrupted(reason: &'static str) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, reason)
}

/// Reads or writes the blocks of a file in order.
struct Blocks<F> {
    file: F,
    offset: u64,
    checksum: u32,
}

impl<F: File> Blocks<F> {
    fn new(file: F) -> Self {
        Self { file, offset: 0, checksum: 0 }
    }

    fn write(&mut self, block: &[u8]) -> io::Result<()> {
        self.checksum = crc32c::crc32c_append(self.checksum, block);
        let len = block.len() as u64;
        let framed = [&len.to_be_bytes()[..], block, &self.checksum.to_be_bytes()].concat();
        self.file.write_all_at(&framed, self.offset)?;
        self.offset += framed.len() as u64;
        Ok(())
    }

    /// Returns the next block, once it has verified it.
    fn read(&mut self, file_len: u64) -> io::Result<Vec<u8>> {
        let len = self.read_number(size_of::<u64>(), file_len)?;
        let block = self.read_bytes(len, file_len)?;
        self.checksum = crc32c::crc32c_append(self.checksum, &block);
        if self.read_number(size_of::<u32>(), file_len)? != u64::from(self.checksum) {
            return Err(corrupted("a checksum is wrong"));
        }
        Ok(block)
    }

    fn read_number(&mut self, len: usize, file_len: u64) -> io::Result<u64> {
        let bytes = self.read_bytes(len as u64, file_len)?;
        Ok(bytes.iter().fold(0, |number, byte| number << 8 | u64::from(*byte)))
    }

    fn read_bytes(&mut self, len: u64, file_len: u64) -> io::Result<Vec<u8>> {
        if len > file_len - self.offset {
            return Err(corrupted("the file is truncated"));
        }
        let mut bytes = vec![0; len as usize];
        self.file.read_exact_at(&mut bytes, self.offset)?;
        self.offset += len;
        Ok(bytes)
    }
}

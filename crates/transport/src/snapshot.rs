//! Snapshot transfer. The request body contains the Raft message followed by the database file,
//! which the receiver saves beside its own.

mod blocks;
mod progress;
pub(crate) mod receive;
pub(crate) mod resume;
mod save;
pub(crate) mod send;
pub(crate) mod thread;

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use prometheus::IntGauge;
use raft::Message;
use tracing::info;
use wal::snap::{DbFile, Snapshotter};

pub use self::send::SnapshotDb;

pub(crate) const PATH: &str = api::http::PeerEndpoint::Snapshot.path();
/// How many chunks of a database may wait for the socket or the disk.
pub(crate) const CHUNKS_MAX: usize = 4;

/// Stores the databases that are received.
pub(crate) trait Store: Send + Sync {
    /// Creates the file for the snapshot at `index`, unless there is not enough disk space for
    /// `bytes`.
    fn create(&self, index: u64, bytes: u64) -> Result<Box<dyn PartialFile>, wal::Error>;
}

/// A database that is being received.
pub(crate) trait PartialFile: Send {
    fn write(&mut self, chunk: &[u8]) -> Result<(), wal::Error>;
    fn path(&self) -> &Path;
    /// Saves the file as the database of the snapshot at `index`, and returns its size.
    fn finish(self: Box<Self>, index: u64) -> Result<u64, wal::Error>;
    fn abort(self: Box<Self>);
}

/// The member's snapshot directory.
#[derive(Debug)]
pub(crate) struct SnapshotDir<D: platform::Disk> {
    snapshotter: Snapshotter<D>,
    next_file_id: AtomicU64,
    /// Held while a database gets its name. Otherwise two transfers of one index could both find
    /// that name free, and the second could replace a file that is being installed.
    naming: Arc<Mutex<()>>,
}

/// A database that is being received into a [`SnapshotDir`].
struct ReceivedFile<D: platform::Disk> {
    file: DbFile<D>,
    naming: Arc<Mutex<()>>,
}

impl<D: platform::Disk> SnapshotDir<D> {
    pub(crate) fn new(snapshotter: Snapshotter<D>) -> Self {
        Self { snapshotter, next_file_id: AtomicU64::new(0), naming: Arc::default() }
    }
}

impl<D: platform::Disk> Store for SnapshotDir<D> {
    fn create(&self, index: u64, bytes: u64) -> Result<Box<dyn PartialFile>, wal::Error> {
        self.snapshotter.check_room(bytes)?;
        let file_id = self.next_file_id.fetch_add(1, Ordering::Relaxed);
        let file = self.snapshotter.receive_db(index, file_id)?;
        Ok(Box::new(ReceivedFile { file, naming: Arc::clone(&self.naming) }))
    }
}

impl<D: platform::Disk> PartialFile for ReceivedFile<D> {
    fn write(&mut self, chunk: &[u8]) -> Result<(), wal::Error> {
        self.file.write(chunk)
    }

    fn path(&self) -> &Path {
        self.file.path()
    }

    fn finish(mut self: Box<Self>, index: u64) -> Result<u64, wal::Error> {
        self.file.set_index(index);
        let _naming = self.naming.lock();
        let (path, bytes) = self.file.finish()?;
        info!(path = %path.display(), bytes, size = gotext::size(bytes), "saved database snapshot to disk");
        Ok(bytes)
    }

    fn abort(self: Box<Self>) {
        self.file.abort();
    }
}

/// Counts a transfer until it ends, even if its task is aborted.
struct InFlight(IntGauge);

impl InFlight {
    fn new(gauge: IntGauge) -> Self {
        gauge.inc();
        Self(gauge)
    }
}

impl Drop for InFlight {
    fn drop(&mut self) {
        self.0.dec();
    }
}

fn index_of(message: &Message) -> u64 {
    message.snapshot.as_ref().map_or(0, |snapshot| snapshot.metadata.index)
}

#[cfg(test)]
mod tests;

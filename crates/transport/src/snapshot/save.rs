//! Writes the database of a snapshot to the disk while it arrives.

use std::io;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use http::HeaderMap;
use raft::Message;
use tokio::sync::mpsc;

use super::progress::Progress;
use super::resume::{self, KEEP_TIME, Transfer};
use super::{CHUNKS_MAX, Incomplete, index_of};
use crate::incoming::InBody;
use crate::metrics::Metrics;
use crate::shared::Shared;

/// bbolt's magic number in a meta page, after the page's header.
const DATABASE_MAGIC: [u8; 4] = 0xED0C_DAED_u32.to_le_bytes();
const DATABASE_HEAD: usize = 20;

/// Why a database was not saved.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SaveError {
    #[error(transparent)]
    Disk(wal::Error),
    #[error(
        "{0}; the disk is too full for the snapshot, which needs room beside the current database. Nothing of the \
         snapshot is kept, and this member's data is unchanged. Free space or enlarge the disk; the leader tries again"
    )]
    DiskFull(wal::Error),
    #[error(transparent)]
    Connection(io::Error),
    #[error("invalid database")]
    Invalid,
    #[error("the database does not have the announced size")]
    WrongSize,
    #[error("no such transfer to resume at this offset")]
    NotResumable,
    #[error("stopped")]
    Stopped,
}

impl From<wal::Error> for SaveError {
    fn from(err: wal::Error) -> Self {
        if err.is_disk_full() { Self::DiskFull(err) } else { Self::Disk(err) }
    }
}

/// What a request says about the bytes that follow.
pub(super) struct Announced {
    message: Message,
    transfer: Option<Transfer>,
    /// Where in the database the bytes begin, if the request resumes a transfer.
    offset: Option<u64>,
}

impl Announced {
    pub(super) fn new(message: &Message, headers: &HeaderMap) -> Self {
        let offset = resume::number(headers, &resume::OFFSET);
        Self { message: message.clone(), transfer: Transfer::from_headers(headers), offset }
    }
}

/// A partially received database.
pub(super) struct Partial {
    message: Message,
    transfer: Option<Transfer>,
    file: Box<dyn Incomplete>,
    len: u64,
    /// The first [`DATABASE_HEAD`] bytes.
    head: Vec<u8>,
    begun: Instant,
}

/// The chunks of a body, and `None` after the last. If the channel closes before that, the
/// connection broke.
type Parts = mpsc::Receiver<Option<Bytes>>;

/// Saves `part` and the rest of the body; returns the size of the database.
pub(super) async fn save(
    shared: &Arc<Shared>,
    announced: Announced,
    mut part: Bytes,
    body: &mut InBody<'_>,
) -> Result<u64, SaveError> {
    let (parts, received) = mpsc::channel(CHUNKS_MAX);
    let for_writer = Arc::clone(shared);
    // The writer also finishes cleanly if this future is dropped with its connection.
    let writer = shared.snapshots.spawn_blocking(move || write(&for_writer, announced, received));
    let read = loop {
        // Sending fails if the disk has failed; the writer has the error.
        if !part.is_empty() && parts.send(Some(part)).await.is_err() {
            break Ok(());
        }
        match body.next().await {
            Ok(Some(next)) => part = next,
            Ok(None) => {
                let _ = parts.send(None).await;
                break Ok(());
            }
            Err(err) => break Err(SaveError::Connection(err)),
        }
    };
    drop(parts);
    read.and(writer.await.unwrap_or(Err(SaveError::Stopped)))
}

/// Writes the chunks of one request. Afterwards the file is complete, parked or removed.
fn write(shared: &Arc<Shared>, announced: Announced, parts: Parts) -> Result<u64, SaveError> {
    let mut partial = Partial::open(shared, announced)?;
    match partial.append(parts).and_then(|()| partial.check()) {
        Ok(()) => {
            shared.latest_transfer.end(partial.transfer);
            partial.finish(&shared.metrics)
        }
        Err(SaveError::Stopped) => {
            partial.park(shared);
            Err(SaveError::Stopped)
        }
        Err(err) => {
            partial.discard(shared);
            Err(err)
        }
    }
}

impl Partial {
    pub(super) const fn len(&self) -> u64 {
        self.len
    }

    /// Creates the file, or reuses the one that the request resumes.
    fn open(shared: &Shared, announced: Announced) -> Result<Self, SaveError> {
        let Announced { message, transfer, offset } = announced;
        let latest = &shared.latest_transfer;
        if let Some(offset) = offset {
            let wanted = (transfer, offset, &message);
            let parked = latest.take_if(|it, _| (it.transfer, it.len, &it.message) == wanted);
            return parked.ok_or(SaveError::NotResumable);
        }
        if let Some(previous) = latest.begin(transfer) {
            previous.file.abort();
        }
        let size = transfer.map_or(0, |transfer| transfer.size);
        let file =
            shared.store.create(index_of(&message), size).inspect_err(|_| latest.end(transfer))?;
        Ok(Self { message, transfer, file, len: 0, head: Vec::new(), begun: Instant::now() })
    }

    fn append(&mut self, mut parts: Parts) -> Result<(), SaveError> {
        let size = self.transfer.map(|transfer| transfer.size);
        let mut progress = Progress::new("receiving", self.message.from, size, self.len);
        while let Some(part) = parts.blocking_recv().ok_or(SaveError::Stopped)? {
            self.len += part.len() as u64;
            if size.is_some_and(|size| self.len > size) {
                return Err(SaveError::WrongSize);
            }
            self.head.extend(part.iter().take(DATABASE_HEAD - self.head.len()));
            self.file.write(&part)?;
            progress.update(self.len);
        }
        Ok(())
    }

    /// Checks that the file is whole, and begins with the meta page of a database. DIFF(etcd): etcd
    /// accepts any file, and stops when it can't open it.
    fn check(&self) -> Result<(), SaveError> {
        if self.head.get(DATABASE_HEAD - DATABASE_MAGIC.len()..) != Some(&DATABASE_MAGIC) {
            return Err(SaveError::Invalid);
        }
        if self.transfer.is_some_and(|transfer| transfer.size != self.len) {
            return Err(SaveError::WrongSize);
        }
        Ok(())
    }

    fn finish(self, metrics: &Metrics) -> Result<u64, SaveError> {
        let complete = Instant::now();
        let bytes = self.file.finish()?;
        metrics.snap_db_fsync_duration_seconds.observe(complete.elapsed().as_secs_f64());
        metrics.snap_db_save_total_duration_seconds.observe(self.begun.elapsed().as_secs_f64());
        Ok(bytes)
    }

    /// Keeps the file for [`KEEP_TIME`] if its transfer can be resumed, and removes it otherwise.
    fn park(self, shared: &Arc<Shared>) {
        if let Some(refused) = shared.latest_transfer.park(self.transfer, self) {
            return refused.discard(shared);
        }
        shared.snapshots.spawn(expire(Arc::clone(shared)));
    }

    fn discard(self, shared: &Shared) {
        shared.latest_transfer.end(self.transfer);
        self.file.abort();
    }
}

/// Removes the file that was just parked, unless its sender comes back in time.
async fn expire(shared: Arc<Shared>) {
    tokio::time::sleep(KEEP_TIME).await;
    if let Some(partial) = shared.latest_transfer.take_if(|_, waited| waited >= KEEP_TIME) {
        tokio::task::spawn_blocking(move || partial.discard(&shared));
    }
}

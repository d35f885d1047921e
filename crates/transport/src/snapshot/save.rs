//! Writes the database of a snapshot to the disk while it arrives.

use std::io;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use http::HeaderMap;
use raft::Message;
use tokio::sync::mpsc;

use super::progress::Progress;
use super::resume::{self, PARTIAL_RETENTION, Transfer};
use super::{CHUNKS_MAX, PartialFile, index_of};
use crate::incoming::InBody;
use crate::metrics::Metrics;
use crate::shared::Shared;

/// bbolt's magic number in a meta page, after the page's header.
const DATABASE_MAGIC: [u8; 4] = 0xED0C_DAED_u32.to_le_bytes();
const DATABASE_HEAD_BYTES: usize = 20;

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
pub(super) struct TransferHeader {
    message: Message,
    transfer: Option<Transfer>,
    /// Where in the database the bytes begin, if the request resumes a transfer.
    offset: Option<u64>,
}

impl TransferHeader {
    pub(super) fn new(message: &Message, headers: &HeaderMap) -> Self {
        let offset = resume::parse_u64_header(headers, &resume::OFFSET);
        Self { message: message.clone(), transfer: Transfer::from_headers(headers), offset }
    }
}

/// A partially received database.
pub(super) struct PartialSnapshot {
    message: Message,
    transfer: Option<Transfer>,
    file: Box<dyn PartialFile>,
    len: u64,
    /// The first [`DATABASE_HEAD_BYTES`] bytes.
    head: Vec<u8>,
    started_at: Instant,
}

/// The chunks of a body, and `None` after the last. If the channel closes before that, the
/// connection broke.
type Chunks = mpsc::Receiver<Option<Bytes>>;

/// Saves `chunk` and the rest of the body; returns the size of the database.
pub(super) async fn save(
    shared: &Arc<Shared>,
    header: TransferHeader,
    mut chunk: Bytes,
    body: &mut InBody<'_>,
) -> Result<u64, SaveError> {
    let (chunks, chunk_receiver) = mpsc::channel(CHUNKS_MAX);
    let writer_shared = Arc::clone(shared);
    // The writer also finishes cleanly if this future is dropped with its connection.
    let writer = shared
        .snapshot_runtime
        .spawn_blocking(move || write(&writer_shared, header, chunk_receiver));
    let read_result = loop {
        // Sending fails if the disk has failed; the writer has the error.
        if !chunk.is_empty() && chunks.send(Some(chunk)).await.is_err() {
            break Ok(());
        }
        match body.next().await {
            Ok(Some(next)) => chunk = next,
            Ok(None) => {
                let _ = chunks.send(None).await;
                break Ok(());
            }
            Err(err) => break Err(SaveError::Connection(err)),
        }
    };
    drop(chunks);
    read_result.and(writer.await.unwrap_or(Err(SaveError::Stopped)))
}

/// Writes the chunks of one request. Afterwards the file is complete, suspended or removed.
fn write(shared: &Arc<Shared>, header: TransferHeader, chunks: Chunks) -> Result<u64, SaveError> {
    let mut partial = PartialSnapshot::open(shared, header)?;
    match partial.append(chunks).and_then(|()| partial.check()) {
        Ok(()) => {
            shared.latest_transfer.finish(partial.transfer);
            partial.finish(&shared.metrics)
        }
        Err(SaveError::Stopped) => {
            partial.suspend(shared);
            Err(SaveError::Stopped)
        }
        Err(err) => {
            partial.discard(shared);
            Err(err)
        }
    }
}

impl PartialSnapshot {
    pub(super) const fn len(&self) -> u64 {
        self.len
    }

    /// Creates the file, or reuses the one that the request resumes.
    fn open(shared: &Shared, header: TransferHeader) -> Result<Self, SaveError> {
        let TransferHeader { message, transfer, offset } = header;
        let latest = &shared.latest_transfer;
        if let Some(offset) = offset {
            let expected = (transfer, offset, &message);
            let suspended = latest.take_if(|partial, _| {
                (partial.transfer, partial.len, &partial.message) == expected
            });
            return suspended.ok_or(SaveError::NotResumable);
        }
        if let Some(previous) = latest.start(transfer) {
            previous.file.abort();
        }
        let size = transfer.map_or(0, |transfer| transfer.size);
        let file = shared
            .snapshot_store
            .create(index_of(&message), size)
            .inspect_err(|_| latest.finish(transfer))?;
        Ok(Self { message, transfer, file, len: 0, head: Vec::new(), started_at: Instant::now() })
    }

    fn append(&mut self, mut chunks: Chunks) -> Result<(), SaveError> {
        let size = self.transfer.map(|transfer| transfer.size);
        let mut progress = Progress::new("receiving", self.message.from, size, self.len);
        while let Some(chunk) = chunks.blocking_recv().ok_or(SaveError::Stopped)? {
            self.len += chunk.len() as u64;
            if size.is_some_and(|size| self.len > size) {
                return Err(SaveError::WrongSize);
            }
            self.head.extend(chunk.iter().take(DATABASE_HEAD_BYTES - self.head.len()));
            self.file.write(&chunk)?;
            progress.update(self.len);
        }
        Ok(())
    }

    /// Checks that the file is complete, and begins with the meta page of a database. DIFF(etcd):
    /// etcd accepts any file, and stops when it can't open it.
    fn check(&self) -> Result<(), SaveError> {
        if self.head.get(DATABASE_HEAD_BYTES - DATABASE_MAGIC.len()..) != Some(&DATABASE_MAGIC) {
            return Err(SaveError::Invalid);
        }
        if self.transfer.is_some_and(|transfer| transfer.size != self.len) {
            return Err(SaveError::WrongSize);
        }
        Ok(())
    }

    fn finish(self, metrics: &Metrics) -> Result<u64, SaveError> {
        let sync_started_at = Instant::now();
        let bytes = self.file.finish()?;
        metrics.snap_db_fsync_duration_seconds.observe(sync_started_at.elapsed().as_secs_f64());
        metrics
            .snap_db_save_total_duration_seconds
            .observe(self.started_at.elapsed().as_secs_f64());
        Ok(bytes)
    }

    /// Keeps the file for [`PARTIAL_RETENTION`] if its transfer can be resumed, and removes it
    /// otherwise.
    fn suspend(self, shared: &Arc<Shared>) {
        if let Some(unresumable) = shared.latest_transfer.suspend(self.transfer, self) {
            return unresumable.discard(shared);
        }
        shared.snapshot_runtime.spawn(expire(Arc::clone(shared)));
    }

    fn discard(self, shared: &Shared) {
        shared.latest_transfer.finish(self.transfer);
        self.file.abort();
    }
}

/// Removes the file that was just suspended, unless its sender resumes the transfer in time.
async fn expire(shared: Arc<Shared>) {
    tokio::time::sleep(PARTIAL_RETENTION).await;
    if let Some(partial) = shared.latest_transfer.take_if(|_, waited| waited >= PARTIAL_RETENTION) {
        tokio::task::spawn_blocking(move || partial.discard(&shared));
    }
}

//! Writes the database of a snapshot to the disk while it arrives.

use std::io;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use http::HeaderMap;
use raft::Message;
use tokio::sync::mpsc;

use super::blocks::Blocks;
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
    #[error(
        "{0}. Nothing of the snapshot is kept, and this member's data is unchanged. The leader tries again; if this \
         repeats, move the leadership to another member, and check the sender's data"
    )]
    Unusable(Box<dyn std::error::Error + Send + Sync>),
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
    handshake_metadata: Vec<u8>,
}

/// A snapshot whose database is saved.
pub(super) struct Saved {
    /// The message for Raft.
    pub(super) message: Message,
    /// The size of the database.
    pub(super) bytes: u64,
}

impl TransferHeader {
    pub(super) fn new(message: Message, headers: &HeaderMap, handshake_metadata: Vec<u8>) -> Self {
        let offset = resume::parse_u64_header(headers, &resume::OFFSET);
        Self { message, transfer: Transfer::from_headers(headers), offset, handshake_metadata }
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

/// The writer's ends of the channels for the blocks of one body.
struct BlockQueue {
    /// The blocks, and `None` after the last. If the channel closes before that, the connection
    /// broke.
    received: mpsc::Receiver<Option<Vec<u8>>>,
    written: std::sync::mpsc::Sender<Vec<u8>>,
}

/// Saves `chunk` and the rest of the body.
pub(super) async fn save(
    shared: &Arc<Shared>,
    header: TransferHeader,
    mut chunk: Bytes,
    body: &mut InBody<'_>,
) -> Result<Saved, SaveError> {
    let (mut blocks, written) = Blocks::new(header.offset.unwrap_or(0));
    let (sender, received) = mpsc::channel(CHUNKS_MAX);
    let queue = BlockQueue { received, written };
    let writer_shared = Arc::clone(shared);
    // The writer also finishes cleanly if this future is dropped with its connection.
    let writer =
        shared.snapshot_runtime.spawn_blocking(move || write(&writer_shared, header, queue));
    let read_result = loop {
        blocks.push(&chunk);
        // hyper reuses its buffer only if the chunk is gone before this task waits.
        drop(chunk);
        while let Some(block) = blocks.pop() {
            let _ = sender.send(Some(block)).await;
        }
        // The channel is closed if the disk has failed; the writer has the error.
        if sender.is_closed() {
            break Ok(());
        }
        match body.next().await {
            Ok(Some(next)) => chunk = next,
            Ok(None) => break Ok(()),
            Err(err) => break Err(SaveError::Connection(err)),
        }
    };
    // A transfer that resumes need not repeat these bytes.
    let _ = sender.send(Some(blocks.into_rest())).await;
    if read_result.is_ok() {
        let _ = sender.send(None).await;
    }
    drop(sender);
    read_result.and(writer.await.unwrap_or(Err(SaveError::Stopped)))
}

/// Writes the blocks of one request. Afterwards the file is complete, suspended or removed.
fn write(
    shared: &Arc<Shared>,
    mut header: TransferHeader,
    queue: BlockQueue,
) -> Result<Saved, SaveError> {
    let handshake_metadata = std::mem::take(&mut header.handshake_metadata);
    let mut partial = PartialSnapshot::open(shared, header)?;
    match partial.append(queue).and_then(|()| partial.check(shared, &handshake_metadata)) {
        Ok(message) => {
            shared.latest_transfer.finish(partial.transfer);
            partial.finish(message, &shared.metrics)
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
        let TransferHeader { message, transfer, offset, .. } = header;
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

    fn append(&mut self, mut queue: BlockQueue) -> Result<(), SaveError> {
        let size = self.transfer.map(|transfer| transfer.size);
        let mut progress = Progress::new("receiving", self.message.from, size, self.len);
        while let Some(block) = queue.received.blocking_recv().ok_or(SaveError::Stopped)? {
            self.len += block.len() as u64;
            if size.is_some_and(|size| self.len > size) {
                return Err(SaveError::WrongSize);
            }
            self.head.extend(block.iter().take(DATABASE_HEAD_BYTES - self.head.len()));
            self.file.write(&block)?;
            let _ = queue.written.send(block);
            progress.update(self.len);
        }
        Ok(())
    }

    /// Checks that the file is a complete database that the owner can use, and returns the message
    /// for Raft. DIFF(etcd): etcd accepts any file, and stops when it can't open it.
    fn check(&self, shared: &Shared, handshake_metadata: &[u8]) -> Result<Message, SaveError> {
        if self.head.get(DATABASE_HEAD_BYTES - DATABASE_MAGIC.len()..) != Some(&DATABASE_MAGIC) {
            return Err(SaveError::Invalid);
        }
        if self.transfer.is_some_and(|transfer| transfer.size != self.len) {
            return Err(SaveError::WrongSize);
        }
        shared
            .owner
            .check_snapshot(self.message.clone(), self.file.path(), handshake_metadata)
            .map_err(SaveError::Unusable)
    }

    fn finish(self, message: Message, metrics: &Metrics) -> Result<Saved, SaveError> {
        let sync_started_at = Instant::now();
        let bytes = self.file.finish(index_of(&message))?;
        metrics.snap_db_fsync_duration_seconds.observe(sync_started_at.elapsed().as_secs_f64());
        metrics
            .snap_db_save_total_duration_seconds
            .observe(self.started_at.elapsed().as_secs_f64());
        Ok(Saved { message, bytes })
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

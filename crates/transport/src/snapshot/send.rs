//! Sends a snapshot, and the database that belongs to it.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use raft::{Message, SnapshotStatus};
use tokio::sync::mpsc;
use tracing::{info, warn};

use super::progress::Progress;
use super::resume::{self, Transfer};
use super::{CHUNKS_MAX, InFlight, PATH, index_of};
use crate::body::OutBody;
use crate::client::ClientConnection;
use crate::codec::MessageEncoder;
use crate::event::Event;
use crate::headers::RejectedByPeer;
use crate::hex;
use crate::incoming::read_response;
use crate::peer::Peer;
use crate::pipeline::{PostError, check_response, post_request};
use crate::status::Failure;
use crate::url::PeerUrl;

/// How long the receiver may read nothing before the transfer is aborted. etcd waits forever.
const WRITE_TIMEOUT: Duration = Duration::from_secs(30);

/// The database of a snapshot. It can be read from any position, so that a transfer can be resumed.
pub trait SnapshotDb: Send + 'static {
    /// The size in bytes.
    fn size(&self) -> u64;

    /// Reads at `offset`, on a thread that may block; returns how many bytes, 0 only at the end.
    /// All calls must read the same state of the database.
    ///
    /// # Errors
    /// If the disk fails; the snapshot is then aborted.
    fn read_at(&mut self, buf: &mut [u8], offset: u64) -> io::Result<usize>;
}

/// A snapshot that is being sent.
pub(crate) struct OutgoingSnapshot {
    pub(crate) message: Message,
    db: Box<dyn SnapshotDb>,
    transfer: Transfer,
}

impl OutgoingSnapshot {
    pub(crate) fn new(message: Message, db: Box<dyn SnapshotDb>) -> Self {
        Self { message, transfer: Transfer::new(db.size()), db }
    }

    /// Passes on the message and then the database from `offset` on, until its end or until the
    /// channel is closed. Returns the snapshot for another attempt, unless it can't be read.
    fn read_chunks(
        mut self,
        mut offset: u64,
        chunks: &mpsc::Sender<io::Result<Bytes>>,
    ) -> Option<Self> {
        let mut progress =
            Progress::new("sending", self.message.to, Some(self.transfer.size), offset);
        let mut message = Vec::new();
        MessageEncoder::encode(&self.message, &mut message);
        let mut chunk = Bytes::from(message);
        // A buffer is used again once the connection has written it, so it need not be zeroed.
        let mut sent = VecDeque::new();
        while !chunk.is_empty() && chunks.blocking_send(Ok(chunk.clone())).is_ok() {
            progress.update(offset);
            sent.push_back(chunk);
            let buffer = sent.pop_front_if(|oldest| oldest.is_unique()).unwrap_or_default();
            let read = self.read_chunk(offset, buffer.into());
            chunk = read.map_err(|err| chunks.blocking_send(Err(err))).ok()?;
            offset += chunk.len() as u64;
        }
        Some(self)
    }

    fn read_chunk(&mut self, offset: u64, mut chunk: BytesMut) -> io::Result<Bytes> {
        chunk.resize(knobs::SNAPSHOT_CHUNK_BYTES.get(), 0);
        loop {
            let read = self.db.read_at(&mut chunk, offset);
            if !read.as_ref().is_err_and(|err| err.kind() == io::ErrorKind::Interrupted) {
                chunk.truncate(read?);
                return Ok(chunk.freeze());
            }
        }
    }
}

/// Sends a snapshot, and returns whether the receiver has it.
pub(crate) async fn send(peer: Arc<Peer>, snapshot: OutgoingSnapshot) -> SnapshotStatus {
    let started_at = Instant::now();
    let index = index_of(&snapshot.message);
    let to = hex(peer.id);
    let bytes = snapshot.transfer.size + snapshot.message.encoded_len() as u64;
    let size = gotext::size(bytes);
    info!(
        "snapshot-index" = index,
        "remote-peer-id" = to,
        bytes,
        size,
        "sending database snapshot"
    );
    let metrics = peer.metrics().clone();
    let in_flight = InFlight::new(metrics.snapshot_send_inflights_total.with_label_values(&[&to]));
    let result = post_and_resume(&peer, snapshot).await;
    drop(in_flight);
    match &result {
        Ok(()) => {
            peer.status.activate();
            info!(
                "snapshot-index" = index,
                "remote-peer-id" = to,
                bytes,
                size,
                "sent database snapshot"
            );
            metrics.peer_sent_bytes_total.with_label_values(&[&to]).inc_by(bytes);
            metrics.snapshot_send_success.with_label_values(&[&to]).inc();
            metrics
                .snapshot_send_total_duration_seconds
                .with_label_values(&[&to])
                .observe(started_at.elapsed().as_secs_f64());
            SnapshotStatus::Finish
        }
        Err(err) => {
            warn!(
                "snapshot-index" = index,
                "remote-peer-id" = to,
                bytes,
                size,
                error = %err,
                "failed to send database snapshot"
            );
            if matches!(err, PostError::Rejected(RejectedByPeer::Removed)) {
                peer.shared().report(Event::Removed);
            }
            peer.deactivate(Failure { source: "sendMsgSnap", action: "post" }, err);
            peer.shared().report(Event::Unreachable(peer.id));
            metrics.peer_sent_failures_total.with_label_values(&[&to]).inc();
            metrics.snapshot_send_failures.with_label_values(&[&to]).inc();
            SnapshotStatus::Failure
        }
    }
}

/// Posts the snapshot, and after each broken connection the rest of it, for as long as that makes
/// progress.
async fn post_and_resume(peer: &Peer, mut snapshot: OutgoingSnapshot) -> Result<(), PostError> {
    let transfer = snapshot.transfer;
    let mut offset = None;
    let mut stalled_since = None;
    loop {
        let (sender, chunks) = mpsc::channel(CHUNKS_MAX);
        let read_task =
            tokio::task::spawn_blocking(move || snapshot.read_chunks(offset.unwrap_or(0), &sender));
        let url = peer.url_picker.pick();
        let Err(err) = post(peer, &url, transfer, offset, OutBody::Chunks(chunks)).await else {
            return Ok(());
        };
        peer.url_picker.unreachable(&url);
        let may_be_resumable = match err {
            PostError::Rejected(_) => false,
            PostError::Unsent(_) => offset.is_some(),
            // A proxy reports a broken connection with a status, and so does a receiver that has
            // waited too long.
            PostError::Io(_) | PostError::Status { .. } => true,
        };
        if !may_be_resumable {
            return Err(err);
        }
        let Ok(Some(returned_snapshot)) = read_task.await else { return Err(err) };
        let since = *stalled_since.get_or_insert_with(Instant::now);
        let Some(resume_offset) = resume::find_offset(peer, transfer, since).await else {
            return Err(err);
        };
        if Some(resume_offset) > offset {
            stalled_since = None;
        }
        snapshot = returned_snapshot;
        offset = Some(resume_offset);
        info!(
            "snapshot-index" = index_of(&snapshot.message),
            "remote-peer-id" = hex(peer.id),
            offset = resume_offset,
            error = %err,
            "resuming database snapshot"
        );
    }
}

/// Makes one request. `offset` is set if it resumes the transfer.
async fn post(
    peer: &Peer,
    url: &PeerUrl,
    transfer: Transfer,
    offset: Option<u64>,
    body: OutBody,
) -> Result<(), PostError> {
    let config = peer.config();
    let path = if offset.is_some() { resume::PATH } else { PATH };
    let mut request = post_request(peer.shared(), path, "application/octet-stream", body)?;
    request.headers_mut().extend(transfer.headers());
    request.headers_mut().extend(offset.map(|offset| (resume::OFFSET, offset.into())));
    let opening =
        ClientConnection::open(url, config.tls.as_ref(), config.dial_timeout, WRITE_TIMEOUT);
    let mut connection = opening.await.map_err(PostError::Unsent)?;
    let (head, mut body) = connection.send(request).await?.into_parts();
    let text = read_response(&mut body, config).await?;
    check_response(peer.shared(), peer.id, url, path, head.status, &head.headers, &text)
}

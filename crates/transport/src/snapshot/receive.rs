//! Receives a snapshot: saves the database, and then passes the message to Raft.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use http::{HeaderMap, StatusCode};
use hyper::body::Incoming;
use raft::{Message, MessageType};
use tracing::{info, warn};

use super::save::{SaveError, Saved, TransferHeader, save};
use super::{InFlight, index_of};
use crate::codec::{CodecError, MessageDecoder};
use crate::hex;
use crate::incoming::InBody;
use crate::shared::{MessageOutcome, Rejected, Shared};

/// How long the response is delayed if the disk is full, because the leader sends the next snapshot
/// at once.
const DISK_FULL_DELAY: Duration = Duration::from_secs(1);

/// Why a received snapshot is rejected, with etcd's error message.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ReceiveError {
    #[error("failed to decode raft message ({0})")]
    Decode(#[from] DecodeError),
    #[error("wrong raft message type")]
    WrongType,
    #[error("failed to save KV snapshot ({0})")]
    Save(Box<SaveError>),
    #[error("failed to process raft message ({0})")]
    Rejected(Rejected),
    #[error("failed to process raft message (receiving buffer is full)")]
    Full,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum DecodeError {
    #[error(transparent)]
    Codec(#[from] CodecError),
    #[error("{0}")]
    Io(#[from] io::Error),
    #[error("EOF")]
    Eof,
    #[error("unexpected EOF")]
    UnexpectedEof,
    #[error("no snapshot in it")]
    NoSnapshot,
}

impl ReceiveError {
    pub(crate) const fn status(&self) -> StatusCode {
        match self {
            Self::Decode(_) | Self::WrongType => StatusCode::BAD_REQUEST,
            Self::Save(_) | Self::Rejected(_) | Self::Full => StatusCode::INTERNAL_SERVER_ERROR,
        }
    }
}

/// Receives a snapshot: saves the database, and then passes the message to Raft.
pub(crate) async fn receive(
    shared: &Arc<Shared>,
    headers: &HeaderMap,
    handshake_metadata: Vec<u8>,
    mut body: Incoming,
) -> Result<(), ReceiveError> {
    let started_at = Instant::now();
    let metrics = &shared.metrics;
    let mut body = InBody::new(&mut body, shared.config.read_timeouts());
    let (message, first_chunk) =
        read_message(&mut body).await.inspect_err(|err| report_undecodable(shared, err))?;
    let from = shared.label(message.from);
    let count_failure = || metrics.snapshot_receive_failures.with_label_values(&[&from]).inc();
    let message_bytes = message.encoded_len() as u64;
    let received_bytes_counter = metrics.peer_received_bytes_total.with_label_values(&[&from]);
    received_bytes_counter.inc_by(message_bytes);
    let index = check_message(shared, &message).inspect_err(|_| count_failure())?;
    let sender = hex(message.from);
    info!(
        "local-member-id" = hex(shared.config.id),
        "remote-snapshot-sender-id" = sender,
        "incoming-snapshot-index" = index,
        "incoming-snapshot-message-size-bytes" = message_bytes,
        "incoming-snapshot-message-size" = gotext::size(message_bytes),
        "receiving database snapshot"
    );
    let in_flight =
        InFlight::new(metrics.snapshot_receive_inflights_total.with_label_values(&[&from]));
    let header = TransferHeader::new(message, headers, handshake_metadata);
    let saved = save(shared, header, first_chunk, &mut body).await;
    drop(in_flight);
    let Saved { message, bytes } = match saved {
        Ok(saved) => saved,
        Err(err) => {
            warn!(
                "local-member-id" = hex(shared.config.id),
                "remote-snapshot-sender-id" = sender,
                "incoming-snapshot-index" = index,
                error = %err,
                "failed to save incoming database snapshot"
            );
            count_failure();
            if matches!(err, SaveError::DiskFull(_)) {
                shared.owner.snapshot_found_no_room();
                tokio::time::sleep(DISK_FULL_DELAY).await;
            }
            return Err(ReceiveError::Save(Box::new(err)));
        }
    };
    received_bytes_counter.inc_by(bytes);
    info!(
        "local-member-id" = hex(shared.config.id),
        "remote-snapshot-sender-id" = sender,
        "incoming-snapshot-index" = index,
        "incoming-snapshot-size-bytes" = bytes,
        "incoming-snapshot-size" = gotext::size(bytes),
        "download-took" = ?started_at.elapsed(),
        "received and saved database snapshot"
    );
    deliver(shared, message, &from, started_at)
}

fn report_undecodable(shared: &Shared, err: &DecodeError) {
    warn!(
        "local-member-id" = hex(shared.config.id),
        error = %err,
        "failed to decode Raft message"
    );
    shared.metrics.peer_received_failures_total.with_label_values(&["unknown"]).inc();
    shared.metrics.snapshot_receive_failures.with_label_values(&["unknown"]).inc();
}

/// Checks that the message has a snapshot, and returns its index.
fn check_message(shared: &Shared, message: &Message) -> Result<u64, ReceiveError> {
    if message.msg_type != MessageType::Snap {
        warn!(
            "local-member-id" = hex(shared.config.id),
            "remote-snapshot-sender-id" = hex(message.from),
            "message-type" = message.msg_type.name(),
            "unexpected Raft message type"
        );
        return Err(ReceiveError::WrongType);
    }
    match index_of(message) {
        0 => Err(DecodeError::NoSnapshot.into()),
        index => Ok(index),
    }
}

/// Passes the message to Raft, and counts the outcome under the sender's label `from`.
fn deliver(
    shared: &Arc<Shared>,
    message: Message,
    from: &str,
    started_at: Instant,
) -> Result<(), ReceiveError> {
    let metrics = &shared.metrics;
    match shared.deliver_any(message) {
        MessageOutcome::Delivered => {
            metrics.snapshot_receive_success.with_label_values(&[from]).inc();
            metrics
                .snapshot_receive_total_duration_seconds
                .with_label_values(&[from])
                .observe(started_at.elapsed().as_secs_f64());
            Ok(())
        }
        MessageOutcome::Rejected(reason) => Err(ReceiveError::Rejected(reason)),
        MessageOutcome::Full => {
            metrics.snapshot_receive_failures.with_label_values(&[from]).inc();
            Err(ReceiveError::Full)
        }
    }
}

/// Reads the message before the database. Also returns the chunk of the database that came with it.
async fn read_message(body: &mut InBody<'_>) -> Result<(Message, Bytes), DecodeError> {
    let mut decoder = MessageDecoder::snapshot();
    loop {
        if let Some(message) = decoder.next_message()? {
            return Ok((message, decoder.into_rest()));
        }
        let Some(chunk) = body.next().await? else {
            let is_between = decoder.is_between();
            return Err(if is_between { DecodeError::Eof } else { DecodeError::UnexpectedEof });
        };
        decoder.push(&chunk);
    }
}

//! The receiving side of a stream: requests it from the peer, and reads messages until it breaks.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use http::{Request, StatusCode};
use hyper::body::Incoming;
use raft::Message;
use tokio::time::{Instant, sleep_until};
use tracing::{debug, info, warn};

use crate::body::OutBody;
use crate::client::{ClientConnection, within};
use crate::codec::{AppendDecoder, CodecError, MessageDecoder, is_link_heartbeat};
use crate::event::Event;
use crate::headers::{self, RefusedByPeer};
use crate::hex;
use crate::incoming::{next_part, read_answer};
use crate::mismatch::{self, Mismatch};
use crate::peer::Peer;
use crate::shared::MessageOutcome;
use crate::status::Failure;
use crate::stream_writer::StreamType;
use crate::url::PeerUrl;

/// The least time between the beginnings of two attempts.
const DIAL_INTERVAL: Duration = Duration::from_millis(100);

/// Why a stream can't be opened.
#[derive(Debug, thiserror::Error)]
enum DialError {
    #[error("unsupported stream type")]
    UnsupportedStreamType,
    #[error("peer {peer} failed to find local node {local}")]
    NotFound { peer: String, local: String },
    #[error(transparent)]
    Refused(#[from] RefusedByPeer),
    #[error("unhandled http status {0}")]
    Status(u16),
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// Why a stream ended.
#[derive(Debug, thiserror::Error)]
enum ReadError {
    #[error(transparent)]
    Codec(#[from] CodecError),
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl ReadError {
    /// Whether the peer has ended the stream in an orderly way, which does not mean that the peer is unhealthy.
    fn is_end(&self) -> bool {
        matches!(self, Self::Io(err) if err.kind() == io::ErrorKind::UnexpectedEof)
    }
}

#[derive(Debug)]
enum Decoder {
    Append(AppendDecoder),
    Message(MessageDecoder),
}

impl Decoder {
    fn push(&mut self, part: &[u8]) {
        match self {
            Self::Append(decoder) => decoder.push(part),
            Self::Message(decoder) => decoder.push(part),
        }
    }

    fn next_message(&mut self) -> Result<Option<Message>, CodecError> {
        match self {
            Self::Append(decoder) => decoder.next_message(),
            Self::Message(decoder) => decoder.next_message(),
        }
    }
}

/// Keeps a stream from a peer open, and delivers its messages.
#[derive(Debug)]
pub(crate) struct Reader {
    peer: Arc<Peer>,
    stream: StreamType,
}

impl Reader {
    pub(crate) fn new(peer: Arc<Peer>, stream: StreamType) -> Self {
        Self { peer, stream }
    }

    /// Requests the stream and reads it, again and again. Never returns; the peer aborts the task.
    pub(crate) async fn run(self) {
        info!(
            "stream-reader-type" = self.stream.name(),
            "local-member-id" = hex(self.peer.local_id()),
            "remote-peer-id" = hex(self.peer.id),
            "started stream reader with remote peer"
        );
        loop {
            let begun = Instant::now();
            match self.dial().await {
                Ok((connection, body)) => self.read_all(connection, body).await,
                Err(DialError::UnsupportedStreamType) => {}
                Err(err) => {
                    let failure = Failure { source: self.stream.name(), action: "dial" };
                    self.peer.deactivate(failure, &err);
                    if let DialError::Io(err) = err {
                        self.peer.on_dial_failed(&err);
                    }
                }
            }
            sleep_until(begun + DIAL_INTERVAL).await;
        }
    }

    async fn dial(&self) -> Result<(ClientConnection, Incoming), DialError> {
        let url = self.peer.picker.pick();
        let result = self.request(&url).await;
        if result.is_err() {
            self.peer.picker.unreachable(&url);
        }
        result
    }

    async fn request(&self, url: &PeerUrl) -> Result<(ClientConnection, Incoming), DialError> {
        let config = self.peer.config();
        let path = format!("{}/{}", self.stream.path(), hex(config.id));
        debug!(
            from = hex(config.id),
            to = hex(self.peer.id),
            address = format!("{url}{path}"),
            "dial stream reader"
        );
        let mut connection = ClientConnection::open_for_raft(url, config).await?;
        let mut request = Request::new(OutBody::empty());
        *request.uri_mut() = path.parse().map_err(io::Error::other)?;
        headers::identify(config, request.headers_mut());
        let to = hex(self.peer.id).parse().map_err(io::Error::other)?;
        request.headers_mut().insert(headers::RAFT_TO, to);
        let answer = within(config.read_timeout, connection.send(request)).await?;
        let (head, mut body) = answer.into_parts();
        if !headers::has_streams(&head.headers) {
            return Err(DialError::UnsupportedStreamType);
        }
        match head.status {
            StatusCode::OK => Ok((connection, body)),
            StatusCode::GONE => {
                self.peer.shared().report(Event::Removed);
                Err(RefusedByPeer::Removed.into())
            }
            StatusCode::NOT_FOUND => {
                let (peer, local) = (hex(self.peer.id), hex(config.id));
                Err(DialError::NotFound { peer, local })
            }
            StatusCode::PRECONDITION_FAILED => {
                let text = read_answer(&mut body, config).await?;
                let refused = RefusedByPeer::from_precondition(&text);
                let their_cluster = headers::text(&head.headers, &headers::CLUSTER_ID);
                self.log_refused(&refused, url, their_cluster).await;
                Err(refused.into())
            }
            other => Err(DialError::Status(other.as_u16())),
        }
    }

    async fn log_refused(&self, refused: &RefusedByPeer, url: &PeerUrl, their_cluster: &str) {
        let config = self.peer.config();
        let mismatches = &self.peer.shared().mismatches;
        let mismatch = Mismatch::Stream { cluster: headers::parse_id(their_cluster) };
        match refused {
            RefusedByPeer::IncompatibleVersion => warn!(
                "local-member-id" = hex(config.id),
                "remote-peer-id" = hex(self.peer.id),
                error = refused.to_string(),
                "request sent was ignored by remote peer due to server version incompatibility"
            ),
            RefusedByPeer::ClusterIdMismatch
                if mismatches.take_turn(mismatch, Instant::now().into_std()) =>
            {
                let advice = mismatch::advice(config, url).await;
                warn!(
                    "remote-peer-id" = hex(self.peer.id),
                    "remote-peer-cluster-id" = their_cluster,
                    "local-member-id" = hex(config.id),
                    "local-member-cluster-id" = hex(config.cluster_id),
                    error = refused.to_string(),
                    "remote-peer-url" = %url,
                    advice,
                    "request sent was ignored by remote peer due to cluster ID mismatch"
                );
            }
            _ => {}
        }
    }

    async fn read_all(&self, connection: ClientConnection, mut body: Incoming) {
        self.peer.status.activate();
        self.peer.on_stream_opened();
        info!(
            "stream-reader-type" = self.stream.name(),
            "local-member-id" = hex(self.peer.local_id()),
            "remote-peer-id" = hex(self.peer.id),
            "established TCP streaming connection with remote peer"
        );
        let Err(err) = self.read(&mut body).await;
        drop(connection);
        warn!(
            "stream-reader-type" = self.stream.name(),
            "local-member-id" = hex(self.peer.local_id()),
            "remote-peer-id" = hex(self.peer.id),
            error = %err,
            "lost TCP streaming connection with remote peer"
        );
        if !err.is_end() {
            let failure = Failure { source: self.stream.name(), action: "read" };
            self.peer.deactivate(failure, &err);
        }
    }

    async fn read(&self, body: &mut Incoming) -> Result<std::convert::Infallible, ReadError> {
        let mut decoder = match self.stream {
            StreamType::Append => {
                Decoder::Append(AppendDecoder::new(self.peer.local_id(), self.peer.id))
            }
            StreamType::Message => Decoder::Message(MessageDecoder::stream()),
        };
        let timeout = self.peer.config().read_timeout;
        let from = hex(self.peer.id);
        let received = self.peer.metrics().peer_received_bytes_total.with_label_values(&[&from]);
        let mut introduction = Vec::new();
        loop {
            let Some(part) = within(timeout, next_part(body)).await? else {
                return Err(io::Error::new(io::ErrorKind::UnexpectedEof, "EOF").into());
            };
            received.inc_by(part.len() as u64);
            decoder.push(&part);
            while let Some(message) = decoder.next_message()? {
                if !is_link_heartbeat(&message) {
                    if self.peer.shared().admits(self.peer.id, &introduction) {
                        self.deliver(message);
                    }
                } else if !message.context.is_empty() {
                    introduction = message.context.to_vec();
                }
            }
        }
    }

    fn deliver(&self, message: Message) {
        let (msg_type, from, to) = (message.msg_type, message.from, message.to);
        match self.peer.shared().deliver(message) {
            MessageOutcome::Delivered => {}
            MessageOutcome::Full => {
                let is_active = self.peer.status.is_active();
                warn!(
                    "message-type" = msg_type.name(),
                    "local-member-id" = hex(self.peer.local_id()),
                    from = hex(from),
                    "remote-peer-id" = hex(to),
                    "remote-peer-active" = is_active,
                    "dropped internal Raft message since receiving buffer is full (overloaded network)"
                );
                let from = hex(self.peer.id);
                self.peer.metrics().peer_received_failures_total.with_label_values(&[&from]).inc();
            }
            MessageOutcome::Refused(why) => warn!(error = %why, "failed to process Raft message"),
        }
    }
}

//! The receiving side of a stream: requests it from the peer, and reads messages until it breaks.

mod framing;
pub(crate) mod pause;
mod response;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use http::header::{HOST, USER_AGENT};
use http::{HeaderMap, StatusCode};
use raft::{Message, MessageType};
use tokio::time::{Instant, sleep, sleep_until};
use tracing::{debug, info, warn};

use self::pause::Resume;
use self::response::Response;
use crate::client::{GO_USER_AGENT, host};
use crate::codec::{AppendDecoder, CodecError, MessageDecoder, is_link_heartbeat};
use crate::connect::{Dialed, connect};
use crate::event::Event;
use crate::headers::{self, RejectedByPeer};
use crate::hex;
use crate::mismatch::{self, Mismatch};
use crate::peer::Peer;
use crate::shared::MessageOutcome;
use crate::status::Failure;
use crate::stream_writer::StreamType;
use crate::url::PeerUrl;

/// The minimum interval between dial attempts.
const DIAL_INTERVAL: Duration = Duration::from_millis(100);

/// Why a stream can't be opened.
#[derive(Debug, thiserror::Error)]
enum DialError {
    #[error("unsupported stream type")]
    UnsupportedStreamType,
    #[error("peer {peer} failed to find local node {local}")]
    NotFound { peer: String, local: String },
    #[error(transparent)]
    Rejected(#[from] RejectedByPeer),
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
    Redial(#[from] DialError),
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl ReadError {
    /// Whether the peer has closed the stream gracefully, which does not mean that the peer is
    /// unhealthy.
    fn is_eof(&self) -> bool {
        matches!(self, Self::Io(err) if err.kind() == io::ErrorKind::UnexpectedEof)
    }
}

#[derive(Debug)]
enum Decoder {
    Append(AppendDecoder),
    Message(MessageDecoder),
}

impl Decoder {
    fn push(&mut self, chunk: &[u8]) {
        match self {
            Self::Append(decoder) => decoder.push(chunk),
            Self::Message(decoder) => decoder.push(chunk),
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
            let started_at = Instant::now();
            match self.dial().await {
                Ok(response) => self.read_all(response).await,
                Err(DialError::UnsupportedStreamType) => {}
                Err(err) => {
                    let failure = Failure { source: self.stream.name(), action: "dial" };
                    self.peer.deactivate(failure, &err);
                    if let DialError::Io(err) = err {
                        self.peer.on_dial_failed(&err);
                    }
                }
            }
            sleep_until(started_at + DIAL_INTERVAL).await;
        }
    }

    async fn dial(&self) -> Result<Response, DialError> {
        let url = self.peer.url_picker.pick();
        let result = self.request(&url).await;
        if result.is_err() {
            self.peer.url_picker.unreachable(&url);
        }
        result
    }

    async fn request(&self, url: &PeerUrl) -> Result<Response, DialError> {
        let config = self.peer.config();
        let path = format!("{}/{}", self.stream.path(), hex(config.id));
        debug!(
            from = hex(config.id),
            to = hex(self.peer.id),
            address = format!("{url}{path}"),
            "dial stream reader"
        );
        let Dialed { connection, forward } =
            connect(url, config.tls.as_ref(), config.dial_timeout).await?;
        let mut request_headers = HeaderMap::new();
        headers::identify(config, &mut request_headers);
        request_headers
            .insert(headers::RAFT_TO, hex(self.peer.id).parse().map_err(io::Error::other)?);
        request_headers.insert(HOST, host(url)?);
        request_headers.insert(USER_AGENT, GO_USER_AGENT);
        let target = match forward {
            Some(forward) => forward.prepare(&path, &mut request_headers),
            None => path,
        };
        let request = headers::head(&format!("GET {target} HTTP/1.1"), &request_headers);
        let check_schedule = self.peer.shared().heartbeat_schedule;
        let mut response =
            Response::request(connection, &request, config.read_timeout, check_schedule).await?;
        if !headers::has_streams(&response.headers) {
            return Err(DialError::UnsupportedStreamType);
        }
        match response.status {
            StatusCode::OK => Ok(response),
            StatusCode::GONE => {
                self.peer.shared().report(Event::Removed);
                Err(RejectedByPeer::Removed.into())
            }
            StatusCode::NOT_FOUND => {
                let peer = hex(self.peer.id);
                let local = hex(config.id);
                Err(DialError::NotFound { peer, local })
            }
            StatusCode::PRECONDITION_FAILED => {
                let text = response.text(config.pace).await.map_err(io::Error::other)?;
                let rejection = RejectedByPeer::from_precondition(&text);
                let remote_cluster_id = headers::text(&response.headers, &headers::CLUSTER_ID);
                self.log_rejection(&rejection, url, remote_cluster_id).await;
                Err(rejection.into())
            }
            other => Err(DialError::Status(other.as_u16())),
        }
    }

    async fn log_rejection(
        &self,
        rejection: &RejectedByPeer,
        url: &PeerUrl,
        remote_cluster_id: &str,
    ) {
        let config = self.peer.config();
        let mismatch_log_limiter = &self.peer.shared().mismatch_log_limiter;
        let cluster = headers::parse_id(remote_cluster_id);
        let mismatch = Mismatch::Stream { cluster };
        match rejection {
            RejectedByPeer::IncompatibleVersion
                if mismatch_log_limiter.try_acquire(mismatch, Instant::now().into_std()) =>
            {
                warn!(
                    "local-member-id" = hex(config.id),
                    "remote-peer-id" = hex(self.peer.id),
                    error = rejection.to_string(),
                    "request sent was ignored by remote peer due to server version incompatibility"
                );
            }
            RejectedByPeer::ClusterIdMismatch
                if mismatch_log_limiter.try_acquire(mismatch, Instant::now().into_std()) =>
            {
                let advice = mismatch::advice(self.peer.shared(), self.peer.id, url, cluster).await;
                warn!(
                    "remote-peer-id" = hex(self.peer.id),
                    "remote-peer-cluster-id" = remote_cluster_id,
                    "local-member-id" = hex(config.id),
                    "local-member-cluster-id" = hex(config.cluster_id),
                    error = rejection.to_string(),
                    "remote-peer-url" = %url,
                    advice,
                    "request sent was ignored by remote peer due to cluster ID mismatch"
                );
            }
            _ => {}
        }
    }

    async fn read_all(&self, response: Response) {
        self.peer.status.activate();
        self.peer.on_stream_opened();
        info!(
            "stream-reader-type" = self.stream.name(),
            "local-member-id" = hex(self.peer.local_id()),
            "remote-peer-id" = hex(self.peer.id),
            "established TCP streaming connection with remote peer"
        );
        let Err(err) = self.read(response).await;
        warn!(
            "stream-reader-type" = self.stream.name(),
            "local-member-id" = hex(self.peer.local_id()),
            "remote-peer-id" = hex(self.peer.id),
            error = %err,
            "lost TCP streaming connection with remote peer"
        );
        if !err.is_eof() {
            let failure = Failure { source: self.stream.name(), action: "read" };
            self.peer.deactivate(failure, &err);
        }
    }

    async fn read(&self, mut response: Response) -> Result<std::convert::Infallible, ReadError> {
        loop {
            self.read_until_obsolete(&mut response).await?;
            // The old stream is closed last, because a peer without one sends its appends on the
            // message stream, which cannot be paused.
            response = self.dial().await?;
        }
    }

    /// Delivers messages until the stream must be replaced by a new one.
    async fn read_until_obsolete(&self, response: &mut Response) -> Result<(), ReadError> {
        let mut decoder = match self.stream {
            StreamType::Append => {
                Decoder::Append(AppendDecoder::new(self.peer.local_id(), self.peer.id))
            }
            StreamType::Message => Decoder::Message(MessageDecoder::stream()),
        };
        let from = hex(self.peer.id);
        let received_bytes_counter =
            self.peer.metrics().peer_received_bytes_total.with_label_values(&[&from]);
        let mut handshake_metadata = Vec::new();
        let mut bytes_since_pause = 0_usize;
        loop {
            let Some(chunk) = response.next_chunk().await? else {
                return Err(io::Error::new(io::ErrorKind::UnexpectedEof, "EOF").into());
            };
            received_bytes_counter.inc_by(chunk.len() as u64);
            bytes_since_pause = bytes_since_pause.saturating_add(chunk.len());
            decoder.push(chunk);
            while let Some(message) = decoder.next_message()? {
                if is_link_heartbeat(&message) {
                    if !message.context.is_empty() {
                        handshake_metadata = message.context.to_vec();
                    }
                    continue;
                }
                let is_append = message.msg_type == MessageType::App;
                if self.peer.shared().admits(self.peer.id, &handshake_metadata) {
                    self.deliver(message);
                }
                match self.stream {
                    StreamType::Append
                        if bytes_since_pause >= knobs::PEER_READ_AHEAD_BYTES.get() =>
                    {
                        bytes_since_pause = 0;
                        if self.pause(response).await? == Resume::NewStream {
                            return Ok(());
                        }
                    }
                    StreamType::Message if is_append => {
                        self.peer.append_pause.abandoned.notify_waiters();
                    }
                    _ => {}
                }
            }
        }
    }

    /// Reads nothing until the owner wants more appends.
    ///
    /// The peer gives up a stream that is not read for its write timeout. It would then send its
    /// appends ahead of its heartbeats on the message stream. So the stream is replaced before
    /// that, assuming that the peer has the same timeout. The peer fills a replacement with
    /// repeated probes, which are not worth reading.
    async fn pause(&self, response: &mut Response) -> Result<Resume, DialError> {
        let pause = &self.peer.append_pause;
        let mut resumed = pause.begin();
        if !self.peer.shared().owner.pauses_appends(self.peer.id) {
            return Ok(Resume::SameStream);
        }
        let mut is_replaced = false;
        loop {
            tokio::select! {
                biased;
                resume = &mut resumed => {
                    return Ok(resume.ok().filter(|_| !is_replaced).unwrap_or(Resume::NewStream));
                }
                () = pause.abandoned.notified(), if !is_replaced => {}
                () = sleep(self.peer.config().write_timeout / 5 * 3) => {}
            }
            *response = self.dial().await?;
            is_replaced = true;
        }
    }

    fn deliver(&self, message: Message) {
        let msg_type = message.msg_type;
        let from = message.from;
        let to = message.to;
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
            MessageOutcome::Rejected(reason) => {
                warn!(error = %reason, "failed to process Raft message")
            }
        }
    }
}

//! Sends each message as a request of its own: when there is no stream, and to members that are not
//! peers yet.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use data_encoding::BASE64;
use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderValue, Method, Request, StatusCode};
use raft::{Message, MessageType, SnapshotStatus};
use tokio::sync::{Mutex, mpsc};
use tracing::{error, info};

use crate::body::OutBody;
use crate::client::{ClientConnection, SendError};
use crate::event::Event;
use crate::headers::{self, RejectedByPeer};
use crate::hex;
use crate::incoming::read_response;
use crate::io::with_timeout;
use crate::mismatch::Mismatch;
use crate::shared::Shared;
use crate::status::{Failure, Status};
use crate::url::{PeerUrl, UrlPicker};

/// How many requests to one peer can be in flight at a time.
const CONNECTIONS: usize = 4;
/// The maximum number of messages that wait for a pipeline.
pub const PIPELINE_MESSAGES_MAX: usize = 64;
/// The timeout from sending a message to the beginning of the response. DIFF(etcd): etcd waits
/// forever; here the message then counts as lost.
const POST_TIMEOUT: Duration = Duration::from_secs(30);

/// Why a message could not be posted.
#[derive(Debug, thiserror::Error)]
pub(crate) enum PostError {
    #[error(transparent)]
    Rejected(#[from] RejectedByPeer),
    #[error("unexpected http status {status} while posting to {url:?}")]
    Status { status: String, url: String },
    /// Nothing of the request was sent.
    #[error("{0}")]
    Unsent(io::Error),
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl From<SendError> for PostError {
    fn from(err: SendError) -> Self {
        match err {
            SendError::Unsent(err) => Self::Unsent(err),
            SendError::Lost(err) => Self::Io(err),
        }
    }
}

/// What the workers of one pipeline share.
#[derive(Debug)]
pub(crate) struct Pipeline {
    pub(crate) shared: Arc<Shared>,
    pub(crate) to: u64,
    pub(crate) url_picker: Arc<UrlPicker>,
    pub(crate) status: Arc<Status>,
}

impl Pipeline {
    /// Starts the workers; they end when the sender is dropped.
    pub(crate) fn start(self) -> mpsc::Sender<Message> {
        let (sender, messages) = mpsc::channel(PIPELINE_MESSAGES_MAX);
        let messages = Arc::new(Mutex::new(messages));
        let pipeline = Arc::new(self);
        for _ in 0..CONNECTIONS {
            let worker = Arc::clone(&pipeline).run_worker(Arc::clone(&messages));
            pipeline.shared.handle.spawn(worker);
        }
        info!(
            "local-member-id" = hex(pipeline.shared.config.id),
            "remote-peer-id" = hex(pipeline.to),
            "started HTTP pipelining with remote peer"
        );
        sender
    }

    async fn run_worker(self: Arc<Self>, messages: Arc<Mutex<mpsc::Receiver<Message>>>) {
        let mut connection = None;
        loop {
            let Some(message) = messages.lock().await.recv().await else { return };
            let is_snapshot = message.msg_type == MessageType::Snap;
            let body = Bytes::from(message.encode_to_vec());
            let len = body.len() as u64;
            let result = self.post(&mut connection, body).await;
            let to = hex(self.to);
            if let Err(err) = &result {
                connection = None;
                self.status.deactivate(Failure { source: "pipeline", action: "write" }, err);
                self.shared.report(Event::Unreachable(self.to));
                self.shared.metrics.peer_sent_failures_total.with_label_values(&[&to]).inc();
            } else {
                self.status.activate();
                self.shared.metrics.peer_sent_bytes_total.with_label_values(&[&to]).inc_by(len);
            }
            if is_snapshot {
                let status = match result {
                    Ok(()) => SnapshotStatus::Finish,
                    Err(_) => SnapshotStatus::Failure,
                };
                self.shared.report(Event::Snapshot { to: self.to, status });
            }
        }
    }

    async fn post(
        &self,
        connection: &mut Option<ClientConnection>,
        body: Bytes,
    ) -> Result<(), PostError> {
        let url = self.url_picker.pick();
        let mut result = self.try_post(connection, &url, body.clone()).await;
        if matches!(result, Err(PostError::Unsent(_))) {
            // The peer closes idle connections, and may have done so just now. Only a request that
            // was never sent is retried, because a proposal that arrives twice is applied twice.
            *connection = None;
            result = self.try_post(connection, &url, body).await;
        }
        if let Err(err) = &result {
            self.url_picker.unreachable(&url);
            if matches!(err, PostError::Rejected(RejectedByPeer::Removed)) {
                self.shared.report(Event::Removed);
            }
        }
        result
    }

    async fn try_post(
        &self,
        connection: &mut Option<ClientConnection>,
        url: &PeerUrl,
        body: Bytes,
    ) -> Result<(), PostError> {
        let config = &self.shared.config;
        let request =
            post_request(&self.shared, "/raft", "application/protobuf", OutBody::full(body))?;
        let opened = match connection.take().filter(ClientConnection::is_usable) {
            Some(open_connection) => open_connection,
            None => ClientConnection::open_for_raft(url, config).await?,
        };
        let open_connection = connection.insert(opened);
        let response =
            with_timeout(POST_TIMEOUT, async { Ok(open_connection.try_send(request).await) })
                .await??;
        let (head, mut body) = response.into_parts();
        let response_body = read_response(&mut body, config).await?;
        check_response(
            &self.shared,
            self.to,
            url,
            "/raft",
            head.status,
            &head.headers,
            &response_body,
        )
    }
}

/// Builds a request that carries a message or a snapshot.
pub(crate) fn post_request(
    shared: &Shared,
    path: &'static str,
    content_type: &'static str,
    body: OutBody,
) -> io::Result<Request<OutBody>> {
    let mut request = Request::new(body);
    *request.method_mut() = Method::POST;
    *request.uri_mut() = path.parse().map_err(io::Error::other)?;
    request.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    headers::identify(&shared.config, request.headers_mut());
    let handshake_metadata = shared.owner.introduction();
    if !handshake_metadata.is_empty() {
        let text =
            HeaderValue::try_from(BASE64.encode(&handshake_metadata)).map_err(io::Error::other)?;
        request.headers_mut().insert(headers::HANDSHAKE_METADATA, text);
    }
    Ok(request)
}

/// Checks the response to a [`post_request`].
pub(crate) fn check_response(
    shared: &Shared,
    to: u64,
    url: &PeerUrl,
    path: &str,
    status: StatusCode,
    response_headers: &HeaderMap,
    response_body: &[u8],
) -> Result<(), PostError> {
    match status {
        StatusCode::NO_CONTENT => Ok(()),
        // DIFF(etcd): etcd takes any 403 as a sign that it was removed, even one from a wrong
        // address.
        StatusCode::FORBIDDEN if contains(response_body, b"removed member") => {
            Err(RejectedByPeer::Removed.into())
        }
        StatusCode::PRECONDITION_FAILED => {
            let rejection = RejectedByPeer::from_precondition(response_body);
            let cluster = headers::text(response_headers, &headers::CLUSTER_ID);
            let mismatch = Mismatch::Post { cluster: headers::parse_id(cluster) };
            match rejection {
                RejectedByPeer::IncompatibleVersion
                    if shared.mismatch_log_limiter.try_acquire(mismatch, Instant::now()) =>
                {
                    error!("remote-peer-id" = hex(to), "request sent was ignored by peer");
                }
                RejectedByPeer::ClusterIdMismatch
                    if shared.mismatch_log_limiter.try_acquire(mismatch, Instant::now()) =>
                {
                    error!(
                        "remote-peer-id" = hex(to),
                        "remote-peer-cluster-id" = cluster,
                        "local-member-cluster-id" = hex(shared.config.cluster_id),
                        "request sent was ignored due to cluster ID mismatch"
                    );
                }
                _ => {}
            }
            Err(rejection.into())
        }
        other => Err(PostError::Status {
            status: other.canonical_reason().unwrap_or_default().to_owned(),
            url: format!("{url}{path}"),
        }),
    }
}

fn contains(text: &[u8], needle: &[u8]) -> bool {
    text.windows(needle.len()).any(|window| window == needle)
}

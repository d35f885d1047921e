//! The peer endpoints from which a corrupted member fetches key-value pairs or a whole database,
//! and their client side.
//!
//! DIFF(etcd): etcd has no such endpoints.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use api::http::PeerEndpoint;
use bytes::Bytes;
use http::request::Parts;
use http::{HeaderName, HeaderValue, Method, Response, StatusCode};
use hyper::body::Incoming;
use tokio::sync::mpsc;
use tokio::task::spawn_blocking;

use crate::body::OutBody;
use crate::client::ClientConnection;
use crate::codec::MESSAGE_BYTES_MAX;
use crate::event::Caller;
use crate::headers::{self, CLUSTER_ID, CLUSTER_ID_MISMATCH};
use crate::incoming::{InBody, ReadTimeouts, read_body};
use crate::io::with_timeout;
use crate::response::{ErrorResponse, HttpResult, boxed_error, check_method, content, not_found};
use crate::snapshot::CHUNKS_MAX;
use crate::{Call, DEFAULT_IO_TIMEOUT, MinThroughput, PeerUrl, SnapshotDb, hex};

const OCTET_STREAM: &str = "application/octet-stream";
const REVISION_HEADER: HeaderName = HeaderName::from_static("x-quorate-revision");
const SIZE_HEADER: HeaderName = HeaderName::from_static("x-quorate-bytes");
const NEEDS_CERTIFICATE: &str =
    "while authentication is on, repairs need a peer certificate; set --peer-client-cert-auth";
/// A request contains two database keys.
const REQUEST_BYTES_MAX: usize = 128 << 10;
/// How long a database download may stall. The sender verifies the database pages as it sends them.
const DOWNLOAD_IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// A repair source: the data that a member serves to repair corrupted members. The methods are
/// called on a thread that may block.
pub trait Donor: Send + Sync + 'static {
    /// The ID of its cluster.
    fn cluster_id(&self) -> u64;

    /// Whether authentication is on, so that only callers with a verified certificate get the data.
    fn has_authentication(&self) -> bool;

    /// Serves a [`Call::records`] request.
    fn records(&self, request: &[u8]) -> Bytes;

    /// Its database, and the revision at which other members can verify it. `None` if it offers no
    /// database.
    fn database(&self) -> Option<(Box<dyn SnapshotDb>, i64)> {
        None
    }
}

impl Call {
    /// A request for the key-value pairs of a corrupted database page.
    #[must_use]
    pub fn records(url: PeerUrl, cluster_id: u64, request: Bytes, timeout: Duration) -> Self {
        Self {
            content: Some((OCTET_STREAM, request)),
            answer_bytes_max: MESSAGE_BYTES_MAX as usize,
            ..Self::to_repair_source(url, PeerEndpoint::Records, cluster_id, timeout)
        }
    }

    fn to_repair_source(
        url: PeerUrl,
        endpoint: PeerEndpoint,
        cluster_id: u64,
        timeout: Duration,
    ) -> Self {
        let id = HeaderValue::try_from(hex(cluster_id)).expect("an id is ASCII");
        let headers = vec![(CLUSTER_ID, id)];
        Self { method: Method::POST, headers, ..Self::get(url, endpoint.path(), timeout) }
    }
}

/// A streaming download of another member's database.
#[derive(Debug)]
#[non_exhaustive]
pub struct Download {
    /// See [`Donor::database`].
    pub revision: i64,
    /// The size of the database.
    pub bytes: u64,
    body: Incoming,
    _connection: ClientConnection,
}

impl Download {
    /// Requests a member's database.
    ///
    /// # Errors
    /// If the member does not offer a database within `timeout`. The kind is
    /// [`io::ErrorKind::PermissionDenied`] if it wants a certificate.
    pub async fn begin(
        url: PeerUrl,
        tls: Option<&crate::Tls>,
        cluster_id: u64,
        timeout: Duration,
    ) -> io::Result<Self> {
        let mut connection = ClientConnection::open(&url, tls, timeout, timeout).await?;
        let request =
            Call::to_repair_source(url, PeerEndpoint::Database, cluster_id, timeout).request()?;
        let (head, body) = with_timeout(timeout, connection.send(request)).await?.into_parts();
        if head.status == StatusCode::FORBIDDEN {
            return Err(io::Error::new(io::ErrorKind::PermissionDenied, NEEDS_CERTIFICATE));
        }
        let revision = headers::text(&head.headers, &REVISION_HEADER).parse().ok();
        let bytes = headers::text(&head.headers, &SIZE_HEADER).parse().ok();
        match (revision, bytes) {
            (Some(revision), Some(bytes)) => {
                Ok(Self { revision, bytes, body, _connection: connection })
            }
            _ => Err(io::Error::other(format!("status {}", head.status))),
        }
    }

    /// Passes each chunk to `write`, with its offset.
    ///
    /// # Errors
    /// If `write` or the connection fails, or the database does not have the announced size.
    pub async fn finish(
        mut self,
        mut write: impl FnMut(&[u8], u64) -> io::Result<()>,
    ) -> io::Result<()> {
        let mut body = InBody::new(&mut self.body, timeouts(DOWNLOAD_IDLE_TIMEOUT));
        let mut offset = 0;
        while let Some(chunk) = body.next().await?
            && chunk.len() as u64 <= self.bytes - offset
        {
            write(&chunk, offset)?;
            offset += chunk.len() as u64;
        }
        match offset == self.bytes {
            true => Ok(()),
            false => Err(io::Error::other("the database has not the announced size")),
        }
    }
}

fn timeouts(idle: Duration) -> ReadTimeouts {
    ReadTimeouts { idle_timeout: idle, min_throughput: MinThroughput::default() }
}

/// Handles a request for [`PeerEndpoint::Records`] or [`PeerEndpoint::Database`].
pub(crate) async fn serve(
    source: Option<Arc<dyn Donor>>,
    endpoint: PeerEndpoint,
    head: &Parts,
    caller: &Caller,
    body: &mut Incoming,
) -> HttpResult {
    let source = source.ok_or_else(not_found)?;
    check_method(&head.method, "POST")?;
    if headers::text(&head.headers, &CLUSTER_ID) != hex(source.cluster_id()) {
        return Err(boxed_error(StatusCode::PRECONDITION_FAILED, CLUSTER_ID_MISMATCH));
    }
    if caller.common_name.is_none() {
        let source = Arc::clone(&source);
        if spawn_blocking(move || source.has_authentication()).await.unwrap_or(true) {
            return Err(boxed_error(StatusCode::FORBIDDEN, NEEDS_CERTIFICATE));
        }
    }
    match endpoint {
        PeerEndpoint::Records => serve_key_values(source, body).await,
        _ => serve_database(source).await,
    }
}

fn unavailable() -> ErrorResponse {
    boxed_error(StatusCode::SERVICE_UNAVAILABLE, "this member has no sound data to give")
}

async fn serve_key_values(source: Arc<dyn Donor>, body: &mut Incoming) -> HttpResult {
    let request = read_body(body, REQUEST_BYTES_MAX, timeouts(DEFAULT_IO_TIMEOUT)).await;
    let request =
        request.map_err(|_| boxed_error(StatusCode::BAD_REQUEST, "error reading body"))?;
    let key_values =
        spawn_blocking(move || source.records(&request)).await.map_err(|_| unavailable())?;
    Ok(content(HeaderValue::from_static(OCTET_STREAM), key_values))
}

async fn serve_database(source: Arc<dyn Donor>) -> HttpResult {
    let offered = spawn_blocking(move || source.database()).await.ok().flatten();
    let (mut database, revision) = offered.ok_or_else(unavailable)?;
    let (sender, chunks) = mpsc::channel(CHUNKS_MAX);
    let mut response = Response::new(OutBody::Chunks(chunks));
    response
        .headers_mut()
        .extend([(REVISION_HEADER, revision.into()), (SIZE_HEADER, database.size().into())]);
    spawn_blocking(move || {
        let mut offset = 0;
        loop {
            let mut chunk = vec![0; knobs::SNAPSHOT_CHUNK_BYTES.get()];
            let read = database.read_at(&mut chunk, offset);
            let len = *read.as_ref().unwrap_or(&0);
            chunk.truncate(len);
            offset += len as u64;
            if sender.blocking_send(read.map(|_| chunk.into())).is_err() || len == 0 {
                return;
            }
        }
    });
    Ok(response)
}

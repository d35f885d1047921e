//! Serves the HTTP endpoints and the gateway over HTTP/2, with one task per stream.
//!
//! The task receives the body in chunks, and the client gets flow-control window back as the task
//! takes them. The task sends the response to the reactor in chunks. It produces the next chunk
//! when the client has read enough of the earlier ones.
//!
//! What a task holds of a request or a response counts in the reactor's load (`reservation`).

use std::sync::Arc;

use bytes::Bytes;
use http::header::{
    CONNECTION, CONTENT_LENGTH, DATE, HOST, HeaderName, HeaderValue, TRANSFER_ENCODING,
};
use http::{HeaderMap, Method, Request, Response, Uri, Version, response};
use http_body_util::BodyExt as _;
use http2::{ErrorCode, Field, HeaderList, Name, Server, StreamId};
use hyper::body::Body as _;
use jiff::Timestamp;
use rustc_hash::FxHashMap;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};

use crate::Port;
use crate::call::ConnectionKey;
use crate::http::endpoints::{BodyChunks, HttpEndpoints, RequestBody, ResponseBody};
use crate::http::gateway::{AbortOnDrop, Body, Permits};
use crate::task::TaskMessage;
use crate::task::reservation::{Purpose, TaskReservation};
use crate::task::response_part::{HttpResponsePart, PartContent, PartSender};
use crate::transport::Remote;

/// The backpressure threshold: a task pauses while its response has more unsent bytes than this.
const UNSENT_BYTES_MAX: usize = 64 << 10;
/// The maximum number of response chunks in flight to the reactor.
const CHUNKS_IN_FLIGHT_MAX: usize = 2;
/// The part of the headers that does not count as an incomplete request. The limit on calls bounds
/// it.
const UNCOUNTED_HEADER_BYTES: usize = 4 << 10;
/// The memory of a header field besides its name and value.
const FIELD_OVERHEAD_BYTES: usize = 128;

/// The requests of a connection that are not gRPC calls.
#[derive(Debug)]
pub(crate) struct HttpStreams {
    endpoints: HttpEndpoints,
    port: Port,
    key: ConnectionKey,
    remote: Remote,
    open: FxHashMap<StreamId, HttpStream>,
    permits: Permits,
    /// The sum of `buffered_bytes` of the open streams.
    buffered_bytes: usize,
    /// The permits of requests that have completed. They are returned when there is capacity for
    /// more responses.
    used_permits: Vec<OwnedSemaphorePermit>,
}

#[derive(Debug)]
struct HttpStream {
    /// Passes the request's body to the task; `None` once the body is complete.
    body: Option<mpsc::UnboundedSender<Bytes>>,
    /// Counts the request's body.
    reservation: TaskReservation,
    /// The request's share of the connection's [`Permits`].
    permit: Option<OwnedSemaphorePermit>,
    /// The size of the response, if its permit was returned before its end.
    buffered_bytes: usize,
    /// The task needs one permit for each chunk of the response's body.
    chunk_permits: Arc<Semaphore>,
    /// Permits that the task gets back when there is capacity for more output.
    withheld_permits: usize,
    #[expect(dead_code, reason = "dropping it cancels the task")]
    task: AbortOnDrop,
}

impl HttpStreams {
    pub(crate) fn new(
        endpoints: HttpEndpoints,
        port: Port,
        key: ConnectionKey,
        remote: Remote,
    ) -> Self {
        let open = FxHashMap::default();
        let permits = Permits::default();
        Self {
            endpoints,
            port,
            key,
            remote,
            open,
            permits,
            buffered_bytes: 0,
            used_permits: Vec::new(),
        }
    }

    /// Whether a request is for an endpoint or the gateway. etcd decides it in the same way.
    pub(crate) fn accepts(&self, head: &HeaderList) -> bool {
        const GRPC: &[u8] = b"application/grpc";
        let content_type = head.get(Name::ContentType).unwrap_or_default();
        !self.port.has_grpc() || !content_type.windows(GRPC.len()).any(|part| part == GRPC)
    }

    pub(crate) fn contains(&self, stream: StreamId) -> bool {
        self.open.contains_key(&stream)
    }

    /// Starts a task that handles a request. Returns `false` if the headers do not make a valid
    /// HTTP request.
    pub(crate) fn open(
        &mut self,
        http2: &mut Server,
        stream: StreamId,
        head: &HeaderList,
        to_reactor: &mpsc::UnboundedSender<TaskMessage>,
    ) -> bool {
        let Some(mut request) = request(head) else { return false };
        request.extensions_mut().insert(self.remote.clone());
        let sender = PartSender { to_reactor: to_reactor.clone(), key: self.key, stream };
        let (body, chunks) = mpsc::unbounded_channel();
        let chunks = BodyChunks { chunks, sender: sender.clone(), permits: self.permits.clone() };
        let reservation = TaskReservation::new(Purpose::Request, 0, to_reactor);
        reservation.add(head_bytes(head).saturating_sub(UNCOUNTED_HEADER_BYTES));
        let request = request.map(|()| RequestBody::http2(chunks, reservation.clone()));
        let chunk_permits = Arc::new(Semaphore::new(CHUNKS_IN_FLIGHT_MAX));
        let endpoints = self.endpoints.clone();
        let port = self.port;
        let task_permits = Arc::clone(&chunk_permits);
        let task = AbortOnDrop(tokio::spawn(async move {
            let is_head = request.method() == Method::HEAD;
            let response = endpoints.handle_request(request, port).await;
            let reservation =
                TaskReservation::new(Purpose::Response, UNSENT_BYTES_MAX, &sender.to_reactor);
            let responding = respond(response, is_head, &sender, &task_permits, &reservation);
            if reservation.unless_revoked(responding).await.is_none() {
                sender.send(PartContent::Reset);
            }
        }));
        http2.hold_window(stream);
        let state = HttpStream {
            body: Some(body),
            reservation,
            permit: None,
            buffered_bytes: 0,
            chunk_permits,
            withheld_permits: 0,
            task,
        };
        self.open.insert(stream, state);
        true
    }

    /// Passes a chunk of a request's body to its task; with `end`, the last one.
    pub(crate) fn data(&mut self, stream: StreamId, data: &[u8], end: bool) {
        let Some(state) = self.open.get_mut(&stream) else { return };
        if let Some(body) = &state.body
            && !data.is_empty()
            // This fails if the task has responded without reading the whole body.
            && body.send(Bytes::copy_from_slice(data)).is_ok()
        {
            state.reservation.add(data.len());
        }
        if end {
            state.body = None;
        }
    }

    /// Sends what a task has produced. Returns whether its stream has ended.
    ///
    /// A response returns its permit with its headers if the connection's unread responses stay
    /// within `unread_bytes_max`, because a client may wait for all headers before it reads a body.
    /// Otherwise it keeps the permit until its end.
    pub(crate) fn on_part(
        &mut self,
        http2: &mut Server,
        part: HttpResponsePart,
        unread_bytes_max: usize,
    ) -> bool {
        let HttpResponsePart { stream, content } = part;
        let Some(state) = self.open.get_mut(&stream) else { return false };
        let is_finished = match content {
            PartContent::Consumed(bytes) => {
                http2.release(stream, bytes);
                false
            }
            PartContent::Permit(permit) => {
                state.permit = Some(permit);
                false
            }
            PartContent::Reset => {
                http2.reset(stream, ErrorCode::ENHANCE_YOUR_CALM);
                true
            }
            PartContent::Head { head, end, buffered_bytes } => {
                let has_capacity =
                    http2.unsent_total() + self.buffered_bytes + buffered_bytes <= unread_bytes_max;
                if has_capacity && state.permit.take().is_some() {
                    state.buffered_bytes = buffered_bytes;
                    self.buffered_bytes += buffered_bytes;
                }
                send_head(http2, stream, &head, end);
                end
            }
            PartContent::Data(data) => {
                http2.send_data(stream, &data, false);
                state.withheld_permits += 1;
                false
            }
            PartContent::End => {
                http2.send_data(stream, &[], true);
                true
            }
        };
        if is_finished {
            self.used_permits.extend(state.permit.take());
            self.remove_stream(stream);
        } else {
            self.on_writable(http2, stream);
        }
        is_finished
    }

    /// Lets the task continue its response if there is capacity for more output.
    pub(crate) fn on_writable(&mut self, http2: &Server, stream: StreamId) {
        if let Some(state) = self.open.get_mut(&stream)
            && http2.unsent(stream) <= UNSENT_BYTES_MAX
        {
            state.chunk_permits.add_permits(std::mem::take(&mut state.withheld_permits));
        }
    }

    pub(crate) fn has_used_permits(&self) -> bool {
        !self.used_permits.is_empty()
    }

    /// Gives the permits of completed requests to those that wait.
    pub(crate) fn return_permits(&mut self) {
        self.used_permits.clear();
    }

    /// Drops a request that has ended, or that the client has cancelled. Returns whether there was
    /// one.
    pub(crate) fn remove_stream(&mut self, stream: StreamId) -> bool {
        let Some(state) = self.open.remove(&stream) else { return false };
        self.buffered_bytes -= state.buffered_bytes;
        true
    }

    /// Drops all requests, because the connection is gone. Returns how many there were.
    pub(crate) fn abandon(&mut self) -> usize {
        self.buffered_bytes = 0;
        self.open.drain().count()
    }
}

/// The memory used by a request's headers.
fn head_bytes(head: &HeaderList) -> usize {
    let fields =
        head.fields().map(|(_, name, value)| name.len() + value.len() + FIELD_OVERHEAD_BYTES);
    head.path().len() + head.authority().len() + fields.sum::<usize>()
}

/// Converts the headers of a request into what hyper would return for it.
fn request(head: &HeaderList) -> Option<Request<()>> {
    let mut request = Request::new(());
    *request.method_mut() = Method::from_bytes(head.method()).ok()?;
    *request.version_mut() = Version::HTTP_2;
    let path = if request.method() == Method::CONNECT { head.authority() } else { head.path() };
    *request.uri_mut() = Uri::try_from(path).ok()?;
    let headers = request.headers_mut();
    for (_, name, value) in head.fields() {
        let name = HeaderName::from_bytes(name.as_bytes()).ok()?;
        headers.append(name, HeaderValue::from_bytes(value).ok()?);
    }
    if head.has_authority() {
        headers.insert(HOST, HeaderValue::from_bytes(head.authority()).ok()?);
    }
    Some(request)
}

async fn respond(
    response: Response<Body>,
    is_head: bool,
    sender: &PartSender,
    permits: &Semaphore,
    reservation: &TaskReservation,
) {
    let unconverted_bytes = response.body().unconverted_bytes();
    let response = response
        .map(|body| ResponseBody::in_chunks(body, knobs::HTTP_CHUNK_BYTES_MAX.get(), reservation));
    let (mut head, mut body) = response.into_parts();
    let len = body.size_hint().exact();
    if let Some(len) = len {
        head.headers.insert(CONTENT_LENGTH, len.into());
    }
    let date = Timestamp::now().strftime("%a, %d %b %Y %H:%M:%S GMT").to_string();
    if let Ok(date) = HeaderValue::from_str(&date) {
        head.headers.insert(DATE, date);
    }
    let is_complete = is_head || len == Some(0);
    let buffered_bytes = len.and_then(|len| len.try_into().ok()).unwrap_or(unconverted_bytes);
    sender.send(PartContent::Head { head: Box::new(head), end: is_complete, buffered_bytes });
    if is_complete {
        return;
    }
    while let Some(Ok(frame)) = body.frame().await {
        let Ok(data) = frame.into_data() else { continue };
        // This cannot fail, because the semaphore is never closed.
        if let Ok(permit) = permits.acquire().await {
            permit.forget();
        }
        // From here on the connection counts these bytes.
        reservation.release(data.len());
        sender.send(PartContent::Data(data));
    }
    sender.send(PartContent::End);
}

fn send_head(http2: &mut Server, stream: StreamId, head: &response::Parts, end: bool) {
    let is_hop_by_hop = |name: &HeaderName| *name == CONNECTION || *name == TRANSFER_ENCODING;
    let headers: &HeaderMap = &head.headers;
    let fields: Vec<Field<'_>> = headers
        .iter()
        .filter(|(name, _)| !is_hop_by_hop(name))
        .map(|(name, value)| Field::literal(name.as_str(), value.as_bytes()))
        .collect();
    http2.send_headers(stream, head.status.as_u16(), &fields, end);
}

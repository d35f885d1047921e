//! The task of a client's HTTP/2 connection. It owns the socket and starts a task for each request.
//! What these tasks queue in one pass of the scheduler is coalesced into one write.

use std::cell::RefCell;
use std::io::{self, IoSlice};
use std::mem::MaybeUninit;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::task::{Context, Poll, ready};

use api::service::{Rpc, lookup};
use bytes::Buf as _;
use grpc::server::{Keepalive, KeepaliveAction, accept, is_grpc};
use http2::{ErrorCode, Event, HeaderList, Name, StreamId};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::task::{AbortHandle, spawn_local};
use tokio::time::{Instant, Interval};

use super::call::Call;
use super::connection_state::{AbortMode, ConnectionState, StreamHandle};
use super::keepalive;
use super::members::Caller;
use super::{Proxy, http_handlers, service};

const READ_BYTES: usize = 32 << 10;
const WRITE_SLICES: usize = 32;

/// Serves a connection until it ends. `initial_bytes` is what was read from it already.
pub(super) async fn serve(
    proxy: &Rc<Proxy>,
    serves_grpc: bool,
    socket: impl AsyncRead + AsyncWrite + Unpin,
    remote: SocketAddr,
    initial_bytes: &[u8],
) -> io::Result<()> {
    let connection_state =
        Rc::new(RefCell::new(ConnectionState::new(proxy.streams_max, &proxy.memory)));
    let key = proxy.memory.register(&connection_state);
    let opened_at = Instant::now();
    let keepalive = Keepalive::new(opened_at);
    let timer = keepalive::timer(&proxy.ping_policy);
    let mut connection = Connection {
        proxy,
        serves_grpc,
        socket,
        remote,
        connection_state,
        opened_at,
        keepalive,
        timer,
    };
    connection.receive(initial_bytes);
    let result = std::future::poll_fn(|context| connection.poll(context)).await;
    connection.connection_state.borrow_mut().cancel_all();
    proxy.memory.unregister(key);
    result
}

struct Connection<'a, S> {
    proxy: &'a Rc<Proxy>,
    serves_grpc: bool,
    socket: S,
    remote: SocketAddr,
    connection_state: Rc<RefCell<ConnectionState>>,
    opened_at: Instant,
    keepalive: Keepalive<Instant>,
    timer: Interval,
}

impl<S: AsyncRead + AsyncWrite + Unpin> Connection<'_, S> {
    fn poll(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let has_ended = self.read(context)?.is_ready();
        while self.timer.poll_tick(context).is_ready() {
            match self.keepalive.next_action(Instant::now(), &self.proxy.ping_policy) {
                KeepaliveAction::None => {}
                KeepaliveAction::Ping => self.connection_state.borrow_mut().http2.ping([0; 8]),
                KeepaliveAction::Close => return Poll::Ready(Err(io::ErrorKind::TimedOut.into())),
            }
        }
        // If the socket is full, it wakes this task later.
        let _ = self.write(context)?;
        let mut connection_state = self.connection_state.borrow_mut();
        if has_ended || connection_state.http2.wants_close() {
            return Poll::Ready(Ok(()));
        }
        connection_state.after_write(context.waker());
        Poll::Pending
    }

    /// Reads once, so that the tasks of calls run between two reads. Ready at the end of the input.
    fn read(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut memory = [MaybeUninit::uninit(); READ_BYTES];
        let mut buffer = ReadBuf::uninit(&mut memory);
        ready!(Pin::new(&mut self.socket).poll_read(context, &mut buffer))?;
        if buffer.filled().is_empty() {
            return Poll::Ready(Ok(()));
        }
        self.receive(buffer.filled());
        context.waker().wake_by_ref();
        Poll::Pending
    }

    fn write(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut connection_state = self.connection_state.borrow_mut();
        let mut iteration_bytes = 0;
        while iteration_bytes < knobs::PROXY_ITERATION_BYTES_MAX.get() {
            let output = connection_state.http2.output();
            let socket = Pin::new(&mut self.socket);
            if !output.has_remaining() {
                return socket.poll_flush(context);
            }
            let mut slices = [IoSlice::new(&[]); WRITE_SLICES];
            let count = output.chunks_vectored(&mut slices);
            match ready!(socket.poll_write_vectored(context, &slices[..count]))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written => {
                    output.advance(written);
                    iteration_bytes += written;
                }
            }
        }
        // Unlike a plain wake-up, this comes after the runtime has polled the sockets.
        pin!(tokio::task::yield_now()).poll(context).map(Ok)
    }

    /// Handles bytes of the client. After a protocol error, `http2` has queued GOAWAY and wants to
    /// close.
    fn receive(&mut self, mut input: &[u8]) {
        let now = Instant::now();
        self.keepalive.on_read(now);
        let now_ms = u64::try_from((now - self.opened_at).as_millis()).unwrap_or(u64::MAX);
        let mut connection_state = self.connection_state.borrow_mut();
        while let Ok(Some(event)) = connection_state.http2.receive(now_ms, &mut input) {
            match event {
                Event::Headers { stream, head, end } => {
                    let is_call = self.serves_grpc && !is_plain_http(head);
                    let task = self.spawn(stream, head, is_call);
                    let abort_mode = if is_call { AbortMode::Head } else { AbortMode::Reset };
                    connection_state.open(stream, task, abort_mode, end);
                }
                Event::Data { stream, data, end } => connection_state.on_data(stream, data, end),
                Event::Trailers { stream, .. } => connection_state.on_data(stream, &[], true),
                Event::Reset { stream, .. } => connection_state.cancel(stream),
                Event::Ping { .. } => {
                    if connection_state.take_has_responded() {
                        self.keepalive.on_send();
                    }
                    let has_calls = connection_state.http2.open_streams() > 0;
                    if self.keepalive.on_ping(now, has_calls, &self.proxy.ping_policy) {
                        connection_state
                            .http2
                            .go_away(ErrorCode::ENHANCE_YOUR_CALM, b"too_many_pings");
                    }
                }
                _ => {}
            }
        }
        drop(connection_state);
        self.proxy.memory.enforce();
    }

    /// Starts the task that handles a request.
    fn spawn(&self, stream: StreamId, headers: &HeaderList, is_call: bool) -> AbortHandle {
        let proxy = Rc::clone(self.proxy);
        let stream_handle = StreamHandle::new(&self.connection_state, stream);
        if !is_call {
            let method = http::Method::from_bytes(headers.method()).unwrap_or(http::Method::POST);
            let uri = http::Uri::try_from(headers.path()).unwrap_or_default();
            let task = spawn_local(async move {
                stream_handle.writable().await;
                let response = http_handlers::get(&proxy, &method, uri.path()).await;
                stream_handle.send_http_response(response, method == http::Method::HEAD);
            });
            return task.abort_handle();
        }
        let task = match accept(headers, is_served) {
            Ok(head) => {
                let token = headers.get(Name::Token).or_else(|| headers.get(Name::Authorization));
                let caller = Caller {
                    token: token.map(|token| String::from_utf8_lossy(token).into()),
                    requires_leader: head.requires_leader,
                };
                let logged_peer = if proxy.logs_payloads { Some(self.remote) } else { None };
                let call = Call::new(stream_handle, head, caller, &proxy.metrics, logged_peer);
                spawn_local(service::serve(proxy, call))
            }
            Err(rejection) => spawn_local(async move {
                stream_handle.writable().await;
                stream_handle.send_rejection(&rejection);
            }),
        };
        task.abort_handle()
    }
}

/// Whether a request is plain HTTP. A request for a gRPC method's path is not, so that a wrong
/// content type is reported.
fn is_plain_http(headers: &HeaderList) -> bool {
    !is_grpc(headers) && lookup(headers.path()).is_err()
}

/// As in etcd, the proxy has neither health checks nor reflection.
fn is_served(rpc: Rpc) -> bool {
    !rpc.method().service.starts_with("grpc.")
}

//! A connection to an endpoint. No other module knows how gRPC works.
//!
//! A connection has a single socket and never reconnects: once it is broken, it stays broken. A
//! failed RPC reports whether its request may have reached the server. What to do next is up to the
//! balancer, which keeps the connections, and to the caller.
//!
//! RPCs queue their messages in the state that they share with the connection's task (`driver`),
//! which owns the socket. The task reads all available data, wakes the affected RPCs, and then
//! writes everything that was queued meanwhile in one batch.

mod driver;
mod fields;
mod socket;

use std::future::poll_fn;
use std::marker::PhantomData;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use api::error::transport::streaming_message_larger_than_max;
use api::{Code, Status};
use bytes::Bytes;
use dial::proxy::{Protocol, Proxies};
use grpc::{CallId, Connection, End, Kind, Next, Unopened};
use prost::Message;
use rustc_hash::FxHashMap;
use tokio::sync::{Notify, mpsc, watch};
use tokio::task::AbortHandle;

use crate::config::KeepAlive;
use crate::connect_error::{ConnectError, ConnectErrorKind, ConnectFailure};
use crate::endpoint::Target;
use crate::error::Error;
use crate::message::{RequestMessage, ResponseMessage};
use crate::security::Connector;
use fields::Fields;

pub(crate) use fields::{Metadata, USER_AGENT};
pub(crate) use socket::Socket;

/// The settings of a connection.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ConnectionOptions {
    /// How long it may take to connect, until the server's HTTP/2 SETTINGS have arrived.
    pub(crate) connect_timeout: Duration,
    pub(crate) keep_alive: Option<KeepAlive>,
    pub(crate) keep_alive_while_idle: bool,
    pub(crate) send_bytes_max: usize,
    pub(crate) receive_bytes_max: usize,
    pub(crate) paces_responses: bool,
    pub(crate) accepts_outdated: bool,
}

/// How an RPC failed.
#[derive(Debug)]
pub(crate) struct Failure {
    pub(crate) status: Status,
    /// Whether it is certain that the server has not begun to process the request.
    pub(crate) is_unsent: bool,
}

impl From<End> for Failure {
    fn from(end: End) -> Self {
        Self { status: end.status, is_unsent: end.is_unsent }
    }
}

impl From<Failure> for Error {
    fn from(Failure { status, is_unsent }: Failure) -> Self {
        match Self::from(status) {
            Self::Status(status) if is_unsent => Self::NotSent(status),
            error => error,
        }
    }
}

/// A connection. It is closed when its last clone is dropped and all RPCs have completed.
#[derive(Clone, Debug)]
pub(crate) struct Channel {
    handle: Arc<Handle>,
    options: ConnectionOptions,
}

/// Keeps the connection open, until the last reference to it is dropped.
#[derive(Debug)]
struct Handle(Arc<Shared>);

/// The state that RPCs share with the connection's task. Behind a lock, since both run on any
/// thread. The lock is never held while the socket is read or written.
#[derive(Debug)]
struct Shared {
    state: Mutex<State>,
    closed: watch::Sender<bool>,
    /// Wakes new RPCs that are blocked by the server's limit on concurrent streams. A cancelled
    /// waiter leaves no state behind.
    capacity_freed: Notify,
}

#[derive(Debug)]
struct State {
    connection: Connection,
    /// The wakers of RPCs that wait for a response.
    call_wakers: FxHashMap<CallId, Waker>,
    /// Whether an RPC may be waiting for [`Shared::capacity_freed`].
    is_capacity_awaited: bool,
    /// The waker of the connection's task; `None` if the task is already awake.
    task_waker: Option<Waker>,
    /// Why the connection has ended; `None` if it is open.
    end_reason: Option<String>,
    /// All handles are gone, so the connection can be closed.
    is_abandoned: bool,
}

impl Shared {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    /// Wakes the connection's task, which then writes the queued output.
    fn wake_task(&mut self) {
        if let Some(waker) = self.task_waker.take() {
            waker.wake();
        }
    }

    /// Registers the waker of an RPC that waits for a response.
    fn register_waker(&mut self, call: CallId, context: &Context<'_>) {
        match self.call_wakers.get_mut(&call) {
            Some(waker) => waker.clone_from(context.waker()),
            None => {
                self.call_wakers.insert(call, context.waker().clone());
            }
        }
    }

    /// Wakes an RPC, so that it polls its state again.
    fn wake_call(&mut self, call: CallId) {
        if let Some(waker) = self.call_wakers.remove(&call) {
            waker.wake();
        }
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        let mut state = self.0.state();
        state.is_abandoned = true;
        state.wake_task();
    }
}

impl Channel {
    /// Connects, with TLS if there is a connector. Waits until the server has shown that it uses
    /// HTTP/2.
    ///
    /// # Errors
    /// The reason why there is no connection.
    pub(crate) async fn connect(
        target: &Target,
        tls: Option<&Connector>,
        options: ConnectionOptions,
    ) -> Result<Self, ConnectError> {
        if let Target::Invalid(_, reason) = target {
            return Err(
                ConnectFailure::temporary(ConnectErrorKind::InvalidAddress, reason).at(target)
            );
        }
        dial::timeout_awake(options.connect_timeout, Box::pin(driver::open(target, tls, options)))
            .await
            .unwrap_or_else(|_| Err(ConnectFailure::timed_out()))
            .map_err(|failure| {
                let error = failure.at(target);
                if let Target::Tcp(address) = target {
                    Proxies::system().warn_of_failure(Protocol::Grpc, address, &error.to_string());
                }
                error
            })
    }

    /// Whether both are handles of one connection.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.handle, &other.handle)
    }

    /// Whether the connection accepts no new RPCs.
    pub(crate) fn is_closed(&self) -> bool {
        *self.handle.0.closed.borrow()
    }

    /// Waits until the connection accepts no new RPCs.
    pub(crate) async fn wait_closed(&self) {
        let mut closed = self.handle.0.closed.subscribe();
        // This can't fail: the sender is in `self`.
        let _ = closed.wait_for(|is_closed| *is_closed).await;
    }

    /// Marks the connection as closed, so that it accepts no new RPCs.
    pub(crate) fn close(&self) {
        self.handle.0.closed.send_replace(true);
    }

    /// Makes a unary RPC.
    pub(crate) async fn unary<Q: RequestMessage, A: ResponseMessage>(
        &self,
        path: &'static str,
        metadata: &Metadata,
        message: Q,
    ) -> Result<A, Failure> {
        let length = message.encoded_len();
        let max = self.options.send_bytes_max;
        if length > max {
            let status = streaming_message_larger_than_max(length as u64, max as u64);
            return Err(Failure { status, is_unsent: false });
        }
        let mut call = self
            .start(path, metadata, Kind::Unary, |connection, call| {
                connection.send(call, &message, true);
            })
            .await?;
        let Some(response) = poll_fn(|context| call.poll_next(context)).await? else {
            let status = Status::fixed(Code::Internal, "an answer without a message");
            return Err(Failure { status, is_unsent: false });
        };
        decode(response).map_err(|status| Failure { status, is_unsent: false })
    }

    /// Opens a bidirectional streaming RPC. Returns when the server has begun to respond, which may
    /// be only with its first message.
    pub(crate) async fn streaming<Q: RequestMessage, A: ResponseMessage>(
        &self,
        path: &'static str,
        metadata: &Metadata,
        messages: mpsc::UnboundedReceiver<Q>,
    ) -> Result<ResponseStream<A>, Failure> {
        let mut call = self.start(path, metadata, Kind::Streaming, |_, _| {}).await?;
        let send_task =
            tokio::spawn(forward_requests(Arc::clone(&self.handle.0), call.id, messages));
        call.send_task = Some(send_task.abort_handle());
        call.wait_for_headers().await?;
        Ok(ResponseStream { call, types: PhantomData })
    }

    /// Starts an RPC, and sends what `queue_initial` queues. Waits while the server's limit on
    /// concurrent streams is reached.
    async fn start(
        &self,
        path: &'static str,
        metadata: &Metadata,
        kind: Kind,
        queue_initial: impl Fn(&mut Connection, CallId),
    ) -> Result<Call, Failure> {
        let fields = Fields::new(metadata, self.options.accepts_outdated)?;
        let length_max =
            self.options.receive_bytes_max.min(metadata.receive_bytes_max.unwrap_or(usize::MAX));
        let id = loop {
            let capacity_freed = {
                let mut state = self.handle.0.state();
                match state.connection.start(path, fields.list(), kind, length_max) {
                    Ok(id) => {
                        queue_initial(&mut state.connection, id);
                        state.wake_task();
                        break id;
                    }
                    Err(Unopened::Full) => {
                        state.is_capacity_awaited = true;
                        self.handle.0.capacity_freed.notified()
                    }
                    Err(Unopened::Ending) => {
                        let reason = state.end_reason.clone();
                        let reason =
                            reason.unwrap_or_else(|| "the server is going away".to_owned());
                        let status = Status::new(Code::Unavailable, reason);
                        return Err(Failure { status, is_unsent: true });
                    }
                }
            };
            capacity_freed.await;
        };
        Ok(Call { id, handle: Arc::clone(&self.handle), send_task: None, has_ended: false })
    }
}

/// Sends the messages of a stream as they arrive.
async fn forward_requests<Q: Message>(
    shared: Arc<Shared>,
    call: CallId,
    mut messages: mpsc::UnboundedReceiver<Q>,
) {
    while let Some(message) = messages.recv().await {
        let mut state = shared.state();
        state.connection.send(call, &message, false);
        // If the message was too large, the RPC has failed and must be woken.
        state.wake_call(call);
        state.wake_task();
    }
    let mut state = shared.state();
    state.connection.half_close(call);
    state.wake_task();
}

/// An RPC in progress. It is cancelled if it is dropped before its end.
#[derive(Debug)]
struct Call {
    id: CallId,
    handle: Arc<Handle>,
    /// The task that sends the messages of a stream.
    send_task: Option<AbortHandle>,
    has_ended: bool,
}

impl Call {
    /// Waits until the server has begun to respond.
    ///
    /// # Errors
    /// If the response is only a status that is not OK.
    async fn wait_for_headers(&mut self) -> Result<(), Failure> {
        poll_fn(|context| {
            let mut state = self.handle.0.state();
            if state.connection.has_begun(self.id) {
                return Poll::Ready(());
            }
            state.register_waker(self.id, context);
            Poll::Pending
        })
        .await;
        let failure = self.handle.0.state().connection.take_failure(self.id);
        match failure {
            Some(end) => {
                self.has_ended = true;
                Err(end.into())
            }
            None => Ok(()),
        }
    }

    /// Polls for the next message. `None` follows the last if the status is OK.
    fn poll_next(&mut self, context: &Context<'_>) -> Poll<Result<Option<Bytes>, Failure>> {
        if self.has_ended {
            return Poll::Ready(Ok(None));
        }
        let mut state = self.handle.0.state();
        match state.connection.next(self.id) {
            Next::Message(message) => {
                // Taking the message may have queued a window update for the server.
                if state.connection.has_output() {
                    state.wake_task();
                }
                Poll::Ready(Ok(Some(message)))
            }
            Next::End(end) => {
                drop(state);
                self.has_ended = true;
                self.stop_send_task();
                Poll::Ready(if end.status.code == Code::Ok { Ok(None) } else { Err(end.into()) })
            }
            Next::Pending => {
                state.register_waker(self.id, context);
                Poll::Pending
            }
        }
    }

    fn stop_send_task(&mut self) {
        if let Some(send_task) = self.send_task.take() {
            send_task.abort();
        }
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        self.stop_send_task();
        let mut state = self.handle.0.state();
        state.connection.cancel(self.id);
        state.call_wakers.remove(&self.id);
        if std::mem::take(&mut state.is_capacity_awaited) {
            self.handle.0.capacity_freed.notify_waiters();
        }
        if !self.has_ended {
            state.wake_task();
        }
    }
}

/// The response messages of a stream.
#[derive(Debug)]
pub(crate) struct ResponseStream<A> {
    call: Call,
    types: PhantomData<fn() -> A>,
}

impl<A: ResponseMessage> ResponseStream<A> {
    /// Returns the next message, or `None` after the last if the status is OK. If the future is
    /// dropped, no message is lost.
    pub(crate) async fn next(&mut self) -> Result<Option<A>, Status> {
        poll_fn(|context| self.poll_next(context)).await.transpose()
    }

    /// Polls for the next message, in the form of a `Stream`.
    pub(crate) fn poll_next(&mut self, context: &Context<'_>) -> Poll<Option<Result<A, Status>>> {
        self.call.poll_next(context).map(|next| match next {
            Ok(message) => message.map(decode),
            Err(failure) => Some(Err(failure.status)),
        })
    }

    /// As [`ResponseStream::next`], for a stream that is still being opened: never returns while it
    /// is `None`.
    pub(crate) async fn next_when_open(stream: &mut Option<Self>) -> Result<Option<A>, Status> {
        match stream {
            Some(stream) => stream.next().await,
            None => std::future::pending().await,
        }
    }
}

fn decode<A: Message + Default>(message: Bytes) -> Result<A, Status> {
    A::decode(message).map_err(|error| {
        let message = format!("grpc: failed to unmarshal the received message: {error}");
        Status::new(Code::Internal, message)
    })
}

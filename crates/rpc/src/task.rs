//! Work that runs outside a reactor's event loop, on tasks and worker threads, and the messages
//! that report its results.

pub(crate) mod internal_client;
mod job;
pub(crate) mod password;
pub(crate) mod reservation;
pub(crate) mod response_part;
pub(crate) mod snapshot;

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use api::{Code, Error, Status};
use bytes::Bytes;
use tokio::sync::{Notify, mpsc, oneshot};

use crate::Port;
use crate::call::{CallInfo, CallKey, ConnectionKey};
use crate::message::Frame;
use crate::transport::Transport;
use internal_client::{InternalCallCommand, InternalClient};
pub(crate) use job::{Job, ResponseBudget};
use password::PasswordResult;
use reservation::ReservationUpdate;
use response_part::HttpResponsePart;
use snapshot::SnapshotCursor;

/// How the tasks and worker threads of a reactor reach it.
#[derive(Debug)]
pub(crate) struct Tasks {
    pub(crate) to_reactor: mpsc::UnboundedSender<TaskMessage>,
    pub(crate) client: InternalClient,
}

impl Tasks {
    /// Also returns the reactor's end of the queue.
    pub(crate) fn new() -> (Self, mpsc::UnboundedReceiver<TaskMessage>) {
        let (to_reactor, messages) = mpsc::unbounded_channel();
        let client = InternalClient::new(to_reactor.clone());
        (Self { to_reactor, client }, messages)
    }
}

/// What tasks and worker threads of this reactor's runtime send to it.
#[derive(Debug)]
pub(crate) enum TaskMessage {
    /// An HTTP request needs a linearizable read.
    HttpRead(oneshot::Sender<Result<(), Error>>),
    /// Another thread has computed the response of a unary call.
    WorkerResult(WorkerResult),
    /// A response has turned out too large for its [speculative read](Job::start_speculative), or
    /// for the free memory. It has at least `bytes`.
    LargeResponse { call: CallInfo, request: Bytes, bytes: usize },
    /// Another thread has read the long ranges of an applied transaction.
    Finished(Box<apply::Reply>),
    /// Another thread has hashed or compared a password.
    Password(Box<PasswordResult>),
    /// Another thread has read more of a snapshot.
    Snapshot(CallKey, Result<Box<SnapshotCursor>, Status>),
    /// A task has finished a unary call. The frame holds the response.
    TaskResult(CallKey, Result<Frame, Status>),
    /// A task has responses for a stream.
    StreamReady(CallKey),
    /// A task makes an internal call, or continues one.
    InternalCall(InternalCallCommand),
    /// A client has completed the TLS handshake.
    HandshakeDone(Transport, Port),
    /// A task that serves an HTTP request over HTTP/2 has made progress.
    HttpResponsePart(ConnectionKey, HttpResponsePart),
    /// A task's memory reservation for an HTTP client has changed size.
    TaskReservation(ReservationUpdate),
}

/// The result of an RPC that another thread has worked on.
#[derive(Debug)]
pub(crate) struct WorkerResult {
    pub(crate) call: CallInfo,
    /// The request if it is a Range, a DeleteRange or a Txn; empty for other calls.
    pub(crate) request: Bytes,
    pub(crate) store_time: Duration,
    /// The frame holds the response.
    pub(crate) result: Result<Frame, Status>,
}

/// Cancels a task when its RPC ends: the RPC owns this, and the task gets [`Cancelled`].
#[derive(Debug)]
pub(crate) struct CancelOnDrop(#[expect(dead_code, reason = "held only for its `Drop`")] Sender);

type Sender = oneshot::Sender<Infallible>;

impl CancelOnDrop {
    /// Creates the guard and what it signals.
    pub(crate) fn new() -> (Self, Cancelled) {
        let (sender, receiver) = oneshot::channel();
        (Self(sender), Cancelled(receiver))
    }
}

/// Notifies a task that the owner of the [`CancelOnDrop`] has dropped it.
#[derive(Debug)]
pub(crate) struct Cancelled(oneshot::Receiver<Infallible>);

impl Cancelled {
    /// Waits until the RPC has ended.
    pub(crate) async fn wait(&mut self) {
        let _ = (&mut self.0).await;
    }
}

/// Cancels work on another thread when its call ends: dropping this sets a flag that the work
/// checks.
#[derive(Debug, Default)]
pub(crate) struct CancelFlag(Arc<Cancellation>);

impl CancelFlag {
    /// Creates the guard and the flag that it sets.
    pub(crate) fn new() -> (Self, Arc<Cancellation>) {
        let flag = Self::default();
        let cancellation = Arc::clone(&flag.0);
        (flag, cancellation)
    }
}

impl Drop for CancelFlag {
    fn drop(&mut self) {
        self.0.is_set.store(true, Ordering::Relaxed);
        self.0.notify.notify_one();
    }
}

/// Notifies work that the owner of the [`CancelFlag`] has dropped it.
#[derive(Debug, Default)]
pub(crate) struct Cancellation {
    is_set: AtomicBool,
    notify: Notify,
}

impl Cancellation {
    pub(crate) fn is_set(&self) -> bool {
        self.is_set.load(Ordering::Relaxed)
    }

    /// Waits until the RPC has ended. Only one task may do so.
    async fn wait(&self) {
        self.notify.notified().await;
    }
}

/// The status with which work ends early because its call has ended. No client sees it.
pub(crate) fn cancelled() -> Status {
    Status::fixed(Code::Canceled, "context canceled")
}

//! The client with which tasks of a reactor make internal calls.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};

use api::service::Rpc;
use api::{Error, Status};
use bytes::Bytes;
use grpc::server::Head;
use http2::StreamId;
use tokio::sync::{mpsc, oneshot};

use crate::call::users::Credentials;
use crate::call::{CallKey, ConnectionKey};
use crate::observe::trace;
use crate::task::TaskMessage;
use crate::transport::Remote;

/// The connection indexes of the gateway's calls and of the server's own. No connection has them.
const GATEWAY_INDEX: u32 = u32::MAX - 1;
const STEP_INDEX: u32 = u32::MAX;

/// Whether an RPC is an internal one.
pub(crate) fn is_internal(call: CallKey) -> bool {
    call.connection.index >= GATEWAY_INDEX
}

/// Whether an RPC has the origin [`Origin::Internal`].
pub(crate) fn is_step(call: CallKey) -> bool {
    call.connection.index == STEP_INDEX
}

/// The key of the internal call with this ID. The ID's high half becomes the generation, and its
/// low half the stream ID.
fn key_of(index: u32, id: u64) -> CallKey {
    let generation = u32::try_from(id >> u32::BITS).unwrap_or(u32::MAX);
    let stream = StreamId(u32::try_from(id & u64::from(u32::MAX)).unwrap_or(u32::MAX));
    CallKey { connection: ConnectionKey { index, generation }, stream }
}

/// On whose behalf an RPC is made.
#[derive(Clone, Debug)]
pub(crate) enum Origin {
    /// A client's call that came through the gateway. It is checked and counted like any other.
    Client {
        head: Head,
        /// The API version that the client has named.
        api_version: Option<Vec<u8>>,
        remote: Remote,
        /// The client's span.
        trace_parent: Option<trace::Context>,
        /// The client's token. As in etcd, the certificate of the connection does not identify the
        /// user here.
        credentials: Option<Arc<Credentials>>,
    },
    /// A call of the server's own, as a step of a client's call that was admitted already.
    Internal(Rpc),
}

/// A command from a task to its reactor.
#[derive(Debug)]
pub(crate) enum InternalCallCommand {
    Open {
        call: CallKey,
        origin: Box<Origin>,
        /// The credentials with which the RPC is made.
        credentials: Option<Arc<Credentials>>,
        /// The client's call of which this one is a step.
        step_of: Option<CallKey>,
        /// The request, if the method has only one.
        request: Option<Bytes>,
        responses: mpsc::UnboundedSender<Result<Bytes, Status>>,
    },
    /// Send the request of an RPC that reports each [`Pause`]. A speculative read has capacity only
    /// for a small response.
    Start {
        call: CallKey,
        request: Bytes,
        is_speculative: bool,
        pauses: mpsc::UnboundedSender<Pause>,
    },
    /// Send the request of a write. `listener` gets its outcome if that comes after the RPC's end.
    Write { call: CallKey, request: Bytes, listener: oneshot::Sender<apply::Outcome> },
    /// There is capacity for the response of an RPC that has paused.
    Resume { call: CallKey, is_speculative: bool },
    /// Send another request. `ready_for_more` is signalled when the next may follow.
    Request { call: CallKey, request: Bytes, ready_for_more: oneshot::Sender<()> },
    /// There will be no more requests.
    HalfClose { call: CallKey },
    /// End the RPC with this error, because a request cannot be received.
    Fail { call: CallKey, status: Status },
    /// The task has taken a response of this many bytes.
    Consumed { call: CallKey, bytes: usize },
    /// The task waits for no more responses.
    Close { call: CallKey },
}

/// Why a [`PausingCall`] needs no capacity for its response for now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Pause {
    /// It waits for consensus. A change completes without a further pause.
    Consensus,
    /// It has its read index, and waits to be resumed.
    ReadReady,
    /// The speculative read exceeded its size limit. The call waits to be resumed, and is then read
    /// again.
    Large,
}

/// Makes internal calls. Every task has its own clone.
#[derive(Clone, Debug)]
pub(crate) struct InternalClient {
    to_reactor: mpsc::UnboundedSender<TaskMessage>,
    next_id: Arc<AtomicU64>,
    /// The credentials with which the server's own calls are made.
    credentials: Option<Arc<Credentials>>,
    /// The client's call of which they are steps.
    step_of: Option<CallKey>,
}

impl InternalClient {
    pub(crate) fn new(to_reactor: mpsc::UnboundedSender<TaskMessage>) -> Self {
        Self { to_reactor, next_id: Arc::default(), credentials: None, step_of: None }
    }

    /// Returns a client whose own calls are steps of `call`, and are made with these credentials.
    pub(crate) fn for_call(&self, call: CallKey, credentials: Option<Arc<Credentials>>) -> Self {
        let credentials = credentials.map(Credentials::delegated);
        Self { credentials, step_of: Some(call), ..self.clone() }
    }

    /// Returns a client for steps that only undo what earlier ones of this client have written.
    /// They run as root, like the expiry of a lease, because the user may have lost the permission.
    pub(crate) fn for_rollback(&self) -> Self {
        let root = Credentials::CommonName(auth::ROOT.into());
        Self { credentials: Some(Arc::new(root)), ..self.clone() }
    }

    /// Makes an RPC with one request and one response, both without gRPC framing.
    pub(crate) async fn unary(&self, origin: Origin, request: Bytes) -> Result<Bytes, Status> {
        let mut responses = self.open(origin, Some(request));
        responses.next().await.unwrap_or(Err(Error::Stopped.into()))
    }

    /// Like [`InternalClient::unary`], for a write. If the RPC times out and the write is applied
    /// nevertheless, `listener` gets the outcome. It is dropped once that is ruled out.
    pub(crate) async fn write(
        &self,
        rpc: Rpc,
        request: Bytes,
        listener: oneshot::Sender<apply::Outcome>,
    ) -> Result<Bytes, Status> {
        let mut responses = self.open(Origin::Internal(rpc), None);
        self.send(InternalCallCommand::Write { call: responses.call, request, listener });
        responses.next().await.unwrap_or(Err(Error::Stopped.into()))
    }

    /// Makes a client's `Range`. Its response comes in chunks, because joining them would double
    /// the memory of a long list. A transaction would gain nothing from chunks: its lists are
    /// nested in one field, which is converted as a whole.
    pub(crate) async fn range(
        &self,
        origin: Origin,
        request: Bytes,
    ) -> Result<VecDeque<Bytes>, Status> {
        self.open(origin, Some(request)).chunks().await
    }

    /// Makes a unary call that reads the store only while the task has capacity for the response.
    /// The task must have that capacity when it calls this.
    pub(crate) fn pausing(
        &self,
        origin: Origin,
        request: Bytes,
        is_speculative: bool,
    ) -> PausingCall {
        let responses = self.open(origin, None);
        let (pauses, reported) = mpsc::unbounded_channel();
        self.send(InternalCallCommand::Start {
            call: responses.call,
            request,
            is_speculative,
            pauses,
        });
        PausingCall { responses, pauses: reported }
    }

    /// Makes a server-streaming RPC.
    pub(crate) fn server_stream(&self, origin: Origin, request: Bytes) -> Responses {
        self.open(origin, Some(request))
    }

    /// Makes a bidirectional streaming RPC.
    pub(crate) fn bidi(&self, origin: Origin) -> (Requests, Responses) {
        let responses = self.open(origin, None);
        (Requests { call: responses.call, client: self.clone() }, responses)
    }

    fn open(&self, origin: Origin, request: Option<Bytes>) -> Responses {
        let (responses, messages) = mpsc::unbounded_channel();
        let (index, credentials) = match &origin {
            Origin::Client { credentials, .. } => (GATEWAY_INDEX, credentials.clone()),
            Origin::Internal(_) => (STEP_INDEX, self.credentials.clone()),
        };
        let call = key_of(index, self.next_id.fetch_add(1, Ordering::Relaxed));
        self.send(InternalCallCommand::Open {
            call,
            origin: Box::new(origin),
            step_of: self.step_of,
            credentials,
            request,
            responses,
        });
        Responses { call, client: self.clone(), messages }
    }

    /// Sends a command to the reactor. An error needs no handling: if the reactor is gone, the
    /// channel on which the task waits is closed.
    fn send(&self, command: InternalCallCommand) {
        let _ = self.to_reactor.send(TaskMessage::InternalCall(command));
    }
}

/// A call of [`InternalClient::pausing`]. Dropping this cancels it.
#[derive(Debug)]
pub(crate) struct PausingCall {
    responses: Responses,
    pauses: mpsc::UnboundedReceiver<Pause>,
}

impl PausingCall {
    /// Waits until the RPC pauses; `None` when it has ended.
    pub(crate) async fn next_pause(&mut self) -> Option<Pause> {
        self.pauses.recv().await
    }

    /// Lets the RPC read the store.
    pub(crate) fn resume(&self, is_speculative: bool) {
        let Responses { call, client, .. } = &self.responses;
        client.send(InternalCallCommand::Resume { call: *call, is_speculative });
    }

    /// The response, in chunks as for [`InternalClient::range`].
    pub(crate) async fn chunks(self) -> Result<VecDeque<Bytes>, Status> {
        self.responses.chunks().await
    }
}

/// The sending side of an RPC with many requests.
#[derive(Debug)]
pub(crate) struct Requests {
    call: CallKey,
    client: InternalClient,
}

impl Requests {
    /// Sends a request, and waits until there is capacity for another.
    pub(crate) async fn send(&self, request: Bytes) {
        let (ready_for_more, is_ready) = oneshot::channel();
        self.client.send(InternalCallCommand::Request { call: self.call, request, ready_for_more });
        // An error means that the RPC is over, which its responses report.
        let _ = is_ready.await;
    }

    /// Ends the RPC with an error, which is its last response.
    pub(crate) fn fail(&self, status: Status) {
        self.client.send(InternalCallCommand::Fail { call: self.call, status });
    }
}

impl Drop for Requests {
    fn drop(&mut self) {
        self.client.send(InternalCallCommand::HalfClose { call: self.call });
    }
}

/// The responses of an RPC. Dropping this cancels the RPC.
#[derive(Debug)]
pub(crate) struct Responses {
    call: CallKey,
    client: InternalClient,
    messages: mpsc::UnboundedReceiver<Result<Bytes, Status>>,
}

impl Responses {
    /// The next response. An error is the last one; `None` means that the RPC has succeeded.
    pub(crate) async fn next(&mut self) -> Option<Result<Bytes, Status>> {
        std::future::poll_fn(|cx| self.poll_next(cx)).await
    }

    /// All chunks of the response to a unary call. Only a client's `Range` has several.
    async fn chunks(mut self) -> Result<VecDeque<Bytes>, Status> {
        let mut chunks = VecDeque::new();
        while let Some(chunk) = self.next().await {
            chunks.push_back(chunk?);
        }
        if chunks.is_empty() { Err(Error::Stopped.into()) } else { Ok(chunks) }
    }

    /// As [`Responses::next`], for callers that poll.
    pub(crate) fn poll_next(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Bytes, Status>>> {
        let message = std::task::ready!(self.messages.poll_recv(cx));
        if let Some(Ok(message)) = &message {
            self.client
                .send(InternalCallCommand::Consumed { call: self.call, bytes: message.len() });
        }
        Poll::Ready(message)
    }
}

impl Drop for Responses {
    fn drop(&mut self) {
        self.client.send(InternalCallCommand::Close { call: self.call });
    }
}

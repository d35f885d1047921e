//! Forwards RPCs on behalf of other clients, for proxies.
//!
//! A [`Relay`] uses the connections of a [`Client`] and its retry policy, but sends the token of
//! the downstream client. It passes messages on as bytes, without decoding them.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use api::Status;
use api::service::Rpc;
use bytes::{Buf, BufMut, Bytes};
use prost::encoding::{DecodeContext, WireType, skip_field};
use prost::{DecodeError, Message};
use tokio::sync::mpsc;

use crate::call::{CallOptions, Method, Progress};
use crate::channel::ResponseStream;
pub use crate::error::status;
use crate::{Client, Kv, Op, OpResponse};

/// The retry policy of a relayed RPC.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Retry {
    /// Whenever a member is unavailable. For idempotent RPCs.
    IfUnavailable,
    /// Only if it is certain that no member has begun to process it.
    IfUnsent,
}

/// Forwards the RPCs of one downstream client. Errors are the statuses to pass back to it.
#[derive(Clone, Debug)]
pub struct Relay(Client);

impl Relay {
    /// Makes a relay for the owner of `token`. `client` should have no credentials, since calls
    /// without a token would use them.
    #[must_use]
    pub fn new(client: &Client, token: Option<Arc<str>>, require_leader: bool) -> Self {
        let token = token.map(Into::into);
        Self(client.with_options(CallOptions { require_leader, token, ..CallOptions::default() }))
    }

    /// Makes a unary RPC. The client's namespace and ordering do not apply.
    pub async fn unary(&self, rpc: Rpc, retry: Retry, request: Bytes) -> Result<Bytes, Status> {
        let method = match retry {
            Retry::IfUnavailable => Method::idempotent(rpc.method().path),
            Retry::IfUnsent => Method::once(rpc.method().path),
        };
        let response = self.0.caller().relay_unary(self.0.options(), method, Encoded(request));
        response.await.map(|Encoded(bytes)| bytes)
    }

    /// Executes an operation, with the client's namespace and ordering.
    pub async fn execute(&self, op: Op) -> Result<OpResponse, Status> {
        self.0.execute(op).await.map_err(status)
    }

    /// Opens a stream, sends `initial_requests` on it, and returns when the member has begun to
    /// respond. It is not retried.
    ///
    /// Responses that are not read use up the flow-control window, which all calls to that member
    /// share.
    pub async fn stream(
        &self,
        rpc: Rpc,
        initial_requests: impl IntoIterator<Item = Bytes>,
    ) -> Result<Stream, Status> {
        let (sender, requests) = mpsc::unbounded_channel();
        for request in initial_requests {
            // This can't fail: the receiver still exists.
            let _ = sender.send(Encoded(request));
        }
        let sender = if rpc.method().kind == api::service::Kind::Bidi {
            Some(sender)
        } else {
            drop(sender);
            None
        };
        let opening = self.0.caller().streaming(self.0.options(), rpc.method().path, requests);
        Ok(Stream { sender, responses: opening.await.map_err(status)? })
    }

    /// Makes a server-streaming RPC on a connection of its own, so that it blocks no other RPCs if
    /// it is read slowly. It is retried until a member begins to respond.
    pub async fn download(&self, rpc: Rpc, request: Bytes) -> Result<Stream, Status> {
        let caller = self.0.caller().with_own_connections().map_err(status)?;
        let progress = Progress::default();
        let method = Method::read(rpc.method().path);
        let opening =
            caller.server_streaming(self.0.options(), &progress, method, Encoded(request));
        Ok(Stream { sender: None, responses: opening.await.map_err(status)? })
    }
}

/// An open stream to a member. It is cancelled when it is dropped.
#[derive(Debug)]
pub struct Stream {
    /// `None` if the method has only one request.
    sender: Option<mpsc::UnboundedSender<Encoded>>,
    responses: ResponseStream<Encoded>,
}

impl Stream {
    /// Queues a request. The queue has no limit.
    pub fn send(&self, request: Bytes) {
        if let Some(sender) = &self.sender {
            // If the call has ended, `next` reports why.
            let _ = sender.send(Encoded(request));
        }
    }

    /// Returns the next response, or `None` after the last. If the future is dropped, no response
    /// is lost.
    pub async fn next(&mut self) -> Result<Option<Bytes>, Status> {
        Ok(self.responses.next().await?.map(|Encoded(bytes)| bytes))
    }
}

impl futures_core::Stream for Stream {
    type Item = Result<Bytes, Status>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.responses.poll_next(context).map_ok(|Encoded(bytes)| bytes)
    }
}

/// Why the client is connected to none of its endpoints; `None` if it is connected.
#[must_use]
pub fn connection_error(client: &Client) -> Option<String> {
    client.caller().balancer.connection_failure().map(|reason| reason.to_string())
}

/// Any message, in its encoded form.
#[derive(Clone, Debug, Default)]
struct Encoded(Bytes);

impl Message for Encoded {
    fn encode_raw(&self, out: &mut impl BufMut) {
        out.put_slice(&self.0);
    }

    fn merge(&mut self, mut bytes: impl Buf) -> Result<(), DecodeError> {
        self.0 = bytes.copy_to_bytes(bytes.remaining());
        Ok(())
    }

    /// Only called for a message that is a field of another, which this never is.
    fn merge_field(
        &mut self,
        tag: u32,
        wire_type: WireType,
        bytes: &mut impl Buf,
        context: DecodeContext,
    ) -> Result<(), DecodeError> {
        skip_field(wire_type, tag, bytes, context)
    }

    fn encoded_len(&self) -> usize {
        self.0.len()
    }

    fn clear(&mut self) {
        self.0.clear();
    }
}

//! A client's gRPC call: receives and sends its messages, and counts and logs them.

use std::cell::Cell;
use std::future::poll_fn;
use std::net::SocketAddr;
use std::rc::Rc;
use std::task::{Poll, Waker, ready};

use api::error::transport;
use api::frame::{self, PREFIX_BYTES, TooLarge};
use api::service::Rpc;
use api::wire::Encode;
use api::{Code, Status};
use bytes::Bytes;
use grpc::server::{Head, compress, missing_request};
use http2::Account;
use tokio::sync::OwnedSemaphorePermit;

use super::connection_state::{MemoryReservation, StreamHandle};
use super::members::Caller;
use super::metrics::{CallCounters, Metrics};
use super::payload_log;

/// The status of a call whose responses the proxy can't hold any longer.
pub(super) const NOT_READING: Status =
    Status::fixed(Code::Unavailable, "grpc-proxy: the client does not read its responses");

/// The largest response that is compressed for a client that uses gzip. Compression blocks all
/// other clients.
// DIFF(etcd): etcd's proxy compresses responses of any size.
const COMPRESSED_BYTES_MAX: usize = 1 << 20;

pub(super) struct Call {
    pub(super) head: Head,
    pub(super) caller: Caller,
    stream_handle: StreamHandle,
    metrics: Rc<Metrics>,
    /// The client's address, if messages are logged.
    logged_peer: Option<SocketAddr>,
    /// How the call is counted when it is dropped.
    code: Code,
    /// Whether the last batch of requests reached the maximum size.
    was_batch_full: Cell<bool>,
}

impl Call {
    pub(super) fn new(
        stream_handle: StreamHandle,
        head: Head,
        caller: Caller,
        metrics: &Rc<Metrics>,
        logged_peer: Option<SocketAddr>,
    ) -> Self {
        metrics.of(head.rpc).started.inc();
        Self {
            head,
            caller,
            stream_handle,
            metrics: Rc::clone(metrics),
            logged_peer,
            code: Code::Canceled,
            was_batch_full: Cell::new(false),
        }
    }

    /// Waits until the connection can take the call's response, unless that is large.
    pub(super) async fn admit(&self) {
        if self.head.rpc == Rpc::Watch {
            self.stream_handle.set_account(Account::Events);
        }
        self.writable().await;
    }

    /// See [`StreamHandle::read`].
    pub(super) async fn read(
        &self,
        send_request: impl AsyncFn() -> Result<Bytes, Status>,
    ) -> Result<Bytes, Status> {
        self.stream_handle.read(send_request).await
    }

    /// See [`StreamHandle::reserve_memory`].
    pub(super) fn reserve_memory(&self, bytes: usize) -> Result<MemoryReservation<'_>, Status> {
        self.stream_handle.reserve_memory(bytes)
    }

    /// See [`StreamHandle::copy_permits`].
    pub(super) async fn copy_permits(&self, bytes: usize) -> Option<[OwnedSemaphorePermit; 2]> {
        self.stream_handle.copy_permits(bytes).await
    }

    /// Waits for the request of a method that has only one.
    pub(super) async fn request(&self) -> Result<Bytes, Status> {
        let request = poll_fn(|context| self.poll_request(context.waker())).await?;
        request.ok_or_else(|| missing_request(self.head.rpc.method().kind))
    }

    /// Waits for requests of a stream, and takes those that have arrived. Returns none after the
    /// last. If the future is dropped, no request is lost.
    pub(super) async fn requests(&self) -> Result<Vec<Bytes>, Status> {
        // A few compressed bytes can take a lot of CPU time, so yield to other RPCs between
        // batches.
        if self.was_batch_full.take() {
            tokio::task::yield_now().await;
        }
        poll_fn(|context| {
            let mut batch = Vec::new();
            let mut bytes = 0;
            while bytes < knobs::PROXY_REQUEST_BATCH_BYTES.get() {
                match self.poll_request(context.waker())? {
                    Poll::Ready(Some(request)) => {
                        bytes += PREFIX_BYTES + request.len();
                        batch.push(request);
                    }
                    Poll::Pending if batch.is_empty() => return Poll::Pending,
                    Poll::Pending | Poll::Ready(None) => break,
                }
            }
            self.was_batch_full.set(bytes >= knobs::PROXY_REQUEST_BATCH_BYTES.get());
            Poll::Ready(Ok(batch))
        })
        .await
    }

    fn poll_request(&self, waker: &Waker) -> Poll<Result<Option<Bytes>, Status>> {
        let request = ready!(self.stream_handle.poll_message(&self.head, waker))?;
        if let Some(request) = &request {
            self.counters().received.inc();
            if let Some(peer) = self.logged_peer {
                payload_log::request(self.head.rpc, peer, request);
            }
        }
        Poll::Ready(Ok(request))
    }

    /// Waits until the client has read enough for more to be sent.
    pub(super) async fn writable(&self) {
        self.stream_handle.writable().await;
    }

    /// Sends a response that is encoded already.
    pub(super) fn send(&self, response: &Bytes) -> Result<(), Status> {
        if self.stream_handle.is_send_buffer_full() {
            return Err(NOT_READING);
        }
        let is_compressed = self.head.allows_gzip && response.len() <= COMPRESSED_BYTES_MAX;
        if response.len() > knobs::PROXY_COPIED_BYTES_MAX.get() && !is_compressed {
            let prefix = frame::prefix(response.len()).map_err(too_large)?;
            self.on_response(response);
            self.stream_handle.send_message(&self.head, prefix, response.clone());
            return Ok(());
        }
        let mut frames = Vec::new();
        frame::encode_bytes(&mut frames, response).map_err(too_large)?;
        self.on_response(response);
        self.send_frames(frames);
        Ok(())
    }

    /// Appends a response to `frames`, so that many can be sent together.
    pub(super) fn append(
        &self,
        frames: &mut Vec<u8>,
        response: &impl Encode,
    ) -> Result<(), Status> {
        let length = frame::encode(frames, response).map_err(too_large)?;
        self.on_response(&frames[frames.len() - length..]);
        Ok(())
    }

    pub(super) fn send_frames(&self, frames: Vec<u8>) {
        if frames.is_empty() {
            return;
        }
        let frames = if self.head.allows_gzip { compress_each(&frames) } else { frames };
        self.stream_handle.send_frames(&self.head, frames);
    }

    pub(super) fn finish(mut self, status: &Status) {
        self.code = status.code;
        self.stream_handle.send_status(&self.head, status);
        if let Some(peer) = self.logged_peer
            && status.code != Code::Ok
        {
            payload_log::failure(self.head.rpc, peer, status);
        }
    }

    fn on_response(&self, response: &[u8]) {
        self.counters().sent.inc();
        if let Some(peer) = self.logged_peer {
            payload_log::response(self.head.rpc, peer, response);
        }
    }

    fn counters(&self) -> &CallCounters {
        self.metrics.of(self.head.rpc)
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        self.metrics.handled(self.head.rpc, self.code).inc();
    }
}

/// Decodes a message of a client or of a member.
pub(super) fn decode<M: prost::Message + Default>(message: Bytes) -> Result<M, Status> {
    M::decode(message).map_err(|_| transport::error_unmarshalling_request())
}

pub(super) fn encode(message: &impl prost::Message) -> Bytes {
    message.encode_to_vec().into()
}

fn too_large(TooLarge { len }: TooLarge) -> Status {
    transport::sending_message_larger_than_max(len as u64, frame::MESSAGE_BYTES_MAX as u64)
}

/// Compresses each message in these frames, which the proxy has encoded itself.
fn compress_each(frames: &[u8]) -> Vec<u8> {
    let mut compressed = Vec::new();
    let mut rest = frames;
    while !rest.is_empty() {
        let (frame, after) = rest.split_at(frame::first_len(rest));
        let message = &frame[PREFIX_BYTES..];
        let packed = if message.len() <= COMPRESSED_BYTES_MAX { compress([message]) } else { None };
        compressed.extend_from_slice(packed.as_deref().unwrap_or(frame));
        rest = after;
    }
    compressed
}

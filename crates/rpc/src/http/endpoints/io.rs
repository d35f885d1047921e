//! Adapts a client's socket to hyper, and counts what hyper and the WebSocket library keep in their
//! buffers.

use std::io::IoSlice;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use hyper::rt::ReadBufCursor;
use tokio::sync::mpsc;

use crate::task::TaskMessage;
use crate::task::reservation::{Purpose, TaskReservation};
use crate::transport::Transport;

/// The most bytes that are read at once.
const READ_BYTES: usize = 8 << 10;
/// Buffers up to this size are part of what every connection costs, and do not count in the
/// reactor's load.
const UNCOUNTED_BYTES: usize = 32 << 10;

/// The memory in the buffers of an HTTP/1 connection or a WebSocket.
#[derive(Clone, Debug)]
pub(super) struct Buffers {
    /// The bytes read of incomplete headers or an incomplete message.
    input: TaskReservation,
    /// The size of the largest header block or message so far. The libraries never shrink their
    /// buffers.
    retained: TaskReservation,
    /// The response bytes that are not yet written to the socket.
    pub(super) output: TaskReservation,
    to_reactor: mpsc::UnboundedSender<TaskMessage>,
}

impl Buffers {
    pub(super) fn new(to_reactor: &mpsc::UnboundedSender<TaskMessage>) -> Self {
        Self {
            input: TaskReservation::new(Purpose::Request, UNCOUNTED_BYTES, to_reactor),
            retained: TaskReservation::new(Purpose::Buffer, UNCOUNTED_BYTES, to_reactor),
            output: TaskReservation::new(Purpose::Response, UNCOUNTED_BYTES, to_reactor),
            to_reactor: to_reactor.clone(),
        }
    }

    /// Creates the memory reservation for a request body.
    pub(super) fn body_reservation(&self) -> TaskReservation {
        TaskReservation::new(Purpose::Request, UNCOUNTED_BYTES, &self.to_reactor)
    }

    /// Records that the library has passed on what was read. `copies` is the number of buffers that
    /// may hold as much.
    pub(super) fn on_consumed(&self, copies: usize) {
        let mut consumed = 0;
        self.input.update(|bytes| {
            consumed = bytes;
            0
        });
        self.retained.update(|retained| retained.max(consumed.saturating_mul(copies)));
    }

    /// Records that the library has dropped bytes that were not part of a message.
    pub(super) fn on_dropped(&self, bytes: usize) {
        self.input.release(bytes);
    }

    /// Waits until the connection must be closed because incomplete requests hold too much memory.
    pub(super) async fn input_revoked(&self) {
        self.retained.unless_revoked(self.input.revoked()).await;
    }

    /// Runs `serving` until it ends, or until the reactor ends the connection because memory is
    /// short.
    pub(super) async fn unless_revoked<T>(&self, serving: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            result = serving => Some(result),
            () = self.input_revoked() => None,
            () = self.output.revoked() => None,
        }
    }
}

/// A socket whose first bytes were read already.
#[derive(Debug)]
pub(super) struct Stream {
    transport: Transport,
    prefix: Vec<u8>,
    buffers: Buffers,
}

impl Stream {
    pub(super) fn new(transport: Transport, prefix: Vec<u8>, buffers: &Buffers) -> Self {
        Self { transport, prefix, buffers: buffers.clone() }
    }
}

impl hyper::rt::Read for Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        mut buffer: ReadBufCursor<'_>,
    ) -> Poll<std::io::Result<()>> {
        let capacity = READ_BYTES.min(buffer.remaining());
        let read = if self.prefix.is_empty() {
            let mut chunk = [0; READ_BYTES];
            let read = ready!(self.transport.poll_read(cx, &mut chunk[..capacity]))?;
            buffer.put_slice(&chunk[..read]);
            read
        } else {
            let read = self.prefix.len().min(capacity);
            buffer.put_slice(&self.prefix[..read]);
            self.prefix = self.prefix.split_off(read);
            read
        };
        self.buffers.input.add(read);
        Poll::Ready(Ok(()))
    }
}

impl hyper::rt::Write for Stream {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<std::io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<std::io::Result<usize>> {
        let written = ready!(self.transport.poll_write(cx, slices))?;
        self.buffers.output.release(written);
        Poll::Ready(Ok(written))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<std::io::Result<()>> {
        self.transport.poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<std::io::Result<()>> {
        self.transport.poll_shutdown(cx)
    }
}

//! The bodies of a request and of its response, over HTTP/1 or HTTP/2. Both count in the reactor's
//! load.

use std::convert::Infallible;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http_body_util::BodyExt as _;
use hyper::body::{Body as HttpBody, Frame, Incoming, SizeHint};
use tokio::sync::{OwnedSemaphorePermit, mpsc};

use super::io::Buffers;
use crate::http::gateway::{Body, Permits, Source};
use crate::task::reservation::TaskReservation;
use crate::task::response_part::{PartContent, PartSender};

/// What a client sends after the headers. It counts as an incomplete request until it is released
/// or this is dropped.
#[derive(Debug)]
pub(crate) struct RequestBody {
    input: Input,
    reservation: TaskReservation,
}

#[derive(Debug)]
enum Input {
    Http1(Incoming, Buffers),
    Http2(BodyChunks),
}

/// The body of a request, as it arrives.
#[derive(Debug)]
pub(crate) struct BodyChunks {
    pub(crate) chunks: mpsc::UnboundedReceiver<Bytes>,
    pub(crate) sender: PartSender,
    pub(crate) permits: Permits,
}

impl BodyChunks {
    /// The next chunk; `None` at the end.
    pub(crate) async fn next(&mut self) -> Option<Bytes> {
        let chunk = self.chunks.recv().await?;
        self.sender.send(PartContent::Consumed(chunk.len()));
        Some(chunk)
    }

    /// Leaves a permit with the connection, which returns it when it has capacity for the response.
    pub(crate) fn hold_permit(&self, permit: OwnedSemaphorePermit) {
        self.sender.send(PartContent::Permit(permit));
    }
}

impl RequestBody {
    /// The body of a request whose headers hyper has just read.
    pub(super) fn http1(body: Incoming, buffers: &Buffers) -> Self {
        buffers.on_consumed(1);
        Self { reservation: buffers.body_reservation(), input: Input::Http1(body, buffers.clone()) }
    }

    /// The connection adds each chunk to `reservation` when it arrives.
    pub(crate) fn http2(chunks: BodyChunks, reservation: TaskReservation) -> Self {
        Self { input: Input::Http2(chunks), reservation }
    }

    /// The buffers of the connection, if it is one of HTTP/1.
    pub(super) fn buffers(&self) -> Option<&Buffers> {
        match &self.input {
            Input::Http1(_, buffers) => Some(buffers),
            Input::Http2(_) => None,
        }
    }
}

impl Source for RequestBody {
    async fn next(&mut self) -> Option<Bytes> {
        match &mut self.input {
            Input::Http1(body, buffers) => loop {
                // A body that breaks off is treated as if it were complete.
                let frame = self.reservation.unless_revoked(body.frame()).await??.ok()?;
                buffers.on_consumed(1);
                if let Ok(chunk) = frame.into_data() {
                    self.reservation.add(chunk.len());
                    return Some(chunk);
                }
            },
            Input::Http2(chunks) => self.reservation.unless_revoked(chunks.next()).await?,
        }
    }

    fn reservation(&self) -> &TaskReservation {
        &self.reservation
    }

    fn permits(&self) -> Option<&Permits> {
        match &self.input {
            Input::Http1(..) => None,
            Input::Http2(chunks) => Some(&chunks.permits),
        }
    }

    fn hold_permit(&self, permit: OwnedSemaphorePermit) {
        if let Input::Http2(chunks) = &self.input {
            chunks.hold_permit(permit);
        }
    }
}

impl Drop for RequestBody {
    fn drop(&mut self) {
        self.reservation.update(|_| 0);
    }
}

/// The body of a response. It adds what it produces to a memory reservation, which the connection
/// releases as the client reads.
#[derive(Debug)]
pub(crate) struct ResponseBody {
    body: Body,
    /// What `body` has produced, and was not passed on yet.
    pending_output: Bytes,
    /// The largest chunk that is passed on at once.
    chunk_bytes_max: usize,
    /// The memory that `body` holds for what it will produce.
    unconverted_bytes: usize,
    reservation: TaskReservation,
}

impl ResponseBody {
    /// A body that is passed on as it is produced. Over HTTP/1.1, each message of a stream is then
    /// one chunk, which clients of etcd rely on.
    pub(super) fn unchunked(body: Body, reservation: &TaskReservation) -> Self {
        Self::in_chunks(body, usize::MAX, reservation)
    }

    pub(crate) fn in_chunks(
        body: Body,
        chunk_bytes_max: usize,
        reservation: &TaskReservation,
    ) -> Self {
        let unconverted_bytes = body.unconverted_bytes();
        reservation.add(unconverted_bytes);
        Self {
            body,
            pending_output: Bytes::new(),
            chunk_bytes_max,
            unconverted_bytes,
            reservation: reservation.clone(),
        }
    }
}

impl HttpBody for ResponseBody {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        if self.pending_output.is_empty() {
            let Some(Ok(frame)) = ready!(Pin::new(&mut self.body).poll_frame(cx)) else {
                return Poll::Ready(None);
            };
            self.pending_output = frame.into_data().unwrap_or_default();
            self.reservation.add(self.pending_output.len());
        }
        let len = self.pending_output.len().min(self.chunk_bytes_max);
        Poll::Ready(Some(Ok(Frame::data(self.pending_output.split_to(len)))))
    }

    fn is_end_stream(&self) -> bool {
        self.pending_output.is_empty() && self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        match self.body.size_hint().exact() {
            Some(len) => SizeHint::with_exact(len + self.pending_output.len() as u64),
            None => SizeHint::default(),
        }
    }
}

impl Drop for ResponseBody {
    fn drop(&mut self) {
        self.reservation.release(self.unconverted_bytes + self.pending_output.len());
    }
}

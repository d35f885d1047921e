//! The bodies of a request and of its response, over HTTP/1 or HTTP/2. Both count in the reactor's
//! load.

use std::convert::Infallible;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http_body_util::BodyExt as _;
use hyper::body::{Body as HttpBody, Frame, Incoming, SizeHint};
use tokio::sync::OwnedSemaphorePermit;

use super::io::Buffers;
use crate::http::gateway::{Body, Permits, Source};
use crate::http::page_streams::BodyChunks;
use crate::task::claim::Claim;

/// What a client sends after the headers. It counts as an incomplete request until it is released
/// or this is dropped.
#[derive(Debug)]
pub(crate) struct RequestBody {
    input: Input,
    claim: Claim,
}

#[derive(Debug)]
enum Input {
    Http1(Incoming, Buffers),
    Http2(BodyChunks),
}

impl RequestBody {
    /// The body of a request whose headers hyper has just read.
    pub(super) fn http1(body: Incoming, buffers: &Buffers) -> Self {
        buffers.on_taken(1);
        Self { claim: buffers.body_claim(), input: Input::Http1(body, buffers.clone()) }
    }

    /// The connection adds each chunk to `claim` when it arrives.
    pub(crate) fn http2(pieces: BodyChunks, claim: Claim) -> Self {
        Self { input: Input::Http2(pieces), claim }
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
                let frame = self.claim.unless_ended(body.frame()).await??.ok()?;
                buffers.on_taken(1);
                if let Ok(piece) = frame.into_data() {
                    self.claim.add(piece.len());
                    return Some(piece);
                }
            },
            Input::Http2(pieces) => self.claim.unless_ended(pieces.next()).await?,
        }
    }

    fn claim(&self) -> &Claim {
        &self.claim
    }

    fn permits(&self) -> Option<&Permits> {
        match &self.input {
            Input::Http1(..) => None,
            Input::Http2(pieces) => Some(&pieces.permits),
        }
    }

    fn hold_permit(&self, permit: OwnedSemaphorePermit) {
        if let Input::Http2(pieces) = &self.input {
            pieces.hold_permit(permit);
        }
    }
}

impl Drop for RequestBody {
    fn drop(&mut self) {
        self.claim.update(|_| 0);
    }
}

/// The body of a response. It adds what it produces to a memory reservation, which the connection
/// releases as the client reads.
#[derive(Debug)]
pub(crate) struct ResponseBody {
    body: Body,
    /// What `body` has produced, and was not passed on yet.
    rest: Bytes,
    /// The largest chunk that is passed on at once.
    chunk_bytes_max: usize,
    /// The memory that `body` holds for what it will produce.
    held_bytes: usize,
    claim: Claim,
}

impl ResponseBody {
    /// A body that is passed on as it is produced. Over HTTP/1.1, each message of a stream is then
    /// one chunk, which clients of etcd rely on.
    pub(super) fn whole(body: Body, claim: &Claim) -> Self {
        Self::in_chunks(body, usize::MAX, claim)
    }

    pub(crate) fn in_chunks(body: Body, chunk_bytes_max: usize, claim: &Claim) -> Self {
        let held_bytes = body.unconverted_bytes();
        claim.add(held_bytes);
        Self { body, rest: Bytes::new(), chunk_bytes_max, held_bytes, claim: claim.clone() }
    }
}

impl HttpBody for ResponseBody {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        if self.rest.is_empty() {
            let Some(Ok(frame)) = ready!(Pin::new(&mut self.body).poll_frame(cx)) else {
                return Poll::Ready(None);
            };
            self.rest = frame.into_data().unwrap_or_default();
            self.claim.add(self.rest.len());
        }
        let len = self.rest.len().min(self.chunk_bytes_max);
        Poll::Ready(Some(Ok(Frame::data(self.rest.split_to(len)))))
    }

    fn is_end_stream(&self) -> bool {
        self.rest.is_empty() && self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        let exact = self.body.size_hint().exact();
        exact.map_or_else(SizeHint::default, |len| {
            SizeHint::with_exact(len + self.rest.len() as u64)
        })
    }
}

impl Drop for ResponseBody {
    fn drop(&mut self) {
        self.claim.release(self.held_bytes + self.rest.len());
    }
}

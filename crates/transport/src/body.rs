//! Outgoing HTTP request and response bodies.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use hyper::body::{Body, Frame, SizeHint};
use tokio::sync::mpsc;

use crate::keep_alive_batch::KeepAliveBody;

/// A body that is sent.
#[derive(Debug)]
pub(crate) enum OutBody {
    /// A body that is fully in memory, sent with a `Content-Length`.
    Full(Option<Bytes>),
    /// A body that is streamed in chunks. An error aborts the connection.
    Chunks(mpsc::Receiver<io::Result<Bytes>>),
    /// The first keep-alive results, and those that are still pending.
    KeepAlives(Option<Bytes>, KeepAliveBody),
}

impl OutBody {
    pub(crate) const fn empty() -> Self {
        Self::Full(None)
    }

    pub(crate) fn full(bytes: Bytes) -> Self {
        Self::Full(if bytes.is_empty() { None } else { Some(bytes) })
    }
}

impl Body for OutBody {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        match self.get_mut() {
            Self::Full(bytes) => Poll::Ready(bytes.take().map(|bytes| Ok(Frame::data(bytes)))),
            Self::Chunks(chunks) => {
                chunks.poll_recv(cx).map(|chunk| chunk.map(|chunk| chunk.map(Frame::data)))
            }
            Self::KeepAlives(first, rest) => {
                let chunk =
                    if first.is_some() { Poll::Ready(first.take()) } else { rest.poll_chunk(cx) };
                chunk.map(|chunk| chunk.map(|chunk| Ok(Frame::data(chunk))))
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        matches!(self, Self::Full(None))
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Full(bytes) => {
                SizeHint::with_exact(bytes.as_ref().map_or(0, |bytes| bytes.len() as u64))
            }
            Self::Chunks(_) | Self::KeepAlives(..) => SizeHint::default(),
        }
    }
}

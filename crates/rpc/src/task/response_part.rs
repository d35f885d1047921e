//! The progress of a task that serves an HTTP request over HTTP/2.

use bytes::Bytes;
use http::response;
use http2::StreamId;
use tokio::sync::{OwnedSemaphorePermit, mpsc};

use super::TaskMessage;
use crate::call::ConnectionKey;

/// A message from a task to the connection.
#[derive(Debug)]
pub(crate) struct HttpResponsePart {
    pub(crate) stream: StreamId,
    pub(crate) content: PartContent,
}

#[derive(Debug)]
pub(crate) enum PartContent {
    /// The task has taken this many bytes of the request's body.
    Consumed(usize),
    /// The task has got one of the connection's permits.
    Permit(OwnedSemaphorePermit),
    /// The response headers, whether they end the response, and the bytes that the task holds for
    /// the body.
    Head {
        head: Box<response::Parts>,
        end: bool,
        buffered_bytes: usize,
    },
    Data(Bytes),
    End,
    /// The task has given up the response, because the client does not read it and memory is short.
    Reset,
}

#[derive(Clone, Debug)]
pub(crate) struct PartSender {
    pub(crate) to_reactor: mpsc::UnboundedSender<TaskMessage>,
    pub(crate) key: ConnectionKey,
    pub(crate) stream: StreamId,
}

impl PartSender {
    pub(crate) fn send(&self, content: PartContent) {
        // If the reactor is gone, so is the connection.
        let _ = self.to_reactor.send(TaskMessage::HttpResponsePart(
            self.key,
            HttpResponsePart { stream: self.stream, content },
        ));
    }
}

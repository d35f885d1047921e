//! The receive state of one RPC.

use std::collections::VecDeque;

use api::{Code, Status};
use bytes::Bytes;
use http2::HeaderList;

use crate::assembly::{self, Assembly};
use crate::status;

/// The kind of response that a call gets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// One message, or a status that is not OK.
    Unary,
    /// Any number of messages.
    Streaming,
}

/// How a call ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct End {
    /// The server's status, or the client's own if the server has sent no status.
    pub status: Status,
    /// Whether it is certain that the server has not begun to process the request.
    pub is_unsent: bool,
    /// Details that the server has attached to an error, such as how long to wait before a retry.
    /// This is the undecoded value of the trailer `grpc-status-details-bin` (a `google.rpc.Status`
    /// in base64), or empty without that trailer.
    pub details: Box<[u8]>,
}

impl End {
    /// An end without details.
    #[must_use]
    pub fn new(status: Status, is_unsent: bool) -> Self {
        Self { status, is_unsent, details: Box::default() }
    }
}

/// The next item of a call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Next {
    /// Nothing yet.
    Pending,
    /// A message.
    Message(Bytes),
    /// The end of the call, after which its state is dropped.
    End(End),
}

#[derive(Debug)]
pub(crate) struct Call {
    kind: Kind,
    length_max: usize,
    assembly: Assembly,
    /// Complete messages that the caller has not consumed yet.
    messages: VecDeque<Bytes>,
    /// Invariant: the memory that `messages` take, including that of empty ones.
    untaken: usize,
    /// Flow-control credit, in bytes, that is withheld until the caller consumes more messages.
    pub(crate) held: usize,
    /// The bytes of the response body that have arrived.
    pub(crate) received: u64,
    /// The response headers have arrived, or the call has ended.
    pub(crate) has_begun: bool,
    pub(crate) end: Option<End>,
}

impl Call {
    pub(crate) fn new(kind: Kind, length_max: usize) -> Self {
        Self {
            kind,
            length_max,
            assembly: Assembly::default(),
            messages: VecDeque::new(),
            untaken: 0,
            held: 0,
            received: 0,
            has_begun: false,
            end: None,
        }
    }

    /// Adds a chunk of the response body.
    ///
    /// # Errors
    /// The status with which the call must end, because its messages can't be read.
    pub(crate) fn take_data(&mut self, mut data: &[u8]) -> Result<(), Status> {
        self.received += data.len() as u64;
        while let Some(message) = self.assembly.take(&mut data, self.length_max)? {
            if self.kind == Kind::Unary && !self.messages.is_empty() {
                return Err(Status::fixed(
                    Code::Internal,
                    "cardinality violation: expected <EOF> for non server-streaming RPCs, but received another message",
                ));
            }
            self.untaken += memory(&message);
            self.messages.push_back(message);
        }
        Ok(())
    }

    /// Ends the call with the server's status, or with an error if that is OK but the response is
    /// incomplete.
    pub(crate) fn take_status(&mut self, status: Status) {
        let status = match (status.code, self.kind) {
            (Code::Ok, _) if !self.assembly.is_between_messages() => assembly::cut_short(),
            (Code::Ok, Kind::Unary) if self.messages.is_empty() => Status::fixed(
                Code::Internal,
                "cardinality violation: received no response message from non-server-streaming RPC",
            ),
            _ => status,
        };
        self.finish(End::new(status, false));
    }

    /// Ends the call with the status in the server's trailers, and keeps the details of an error.
    pub(crate) fn take_trailers(&mut self, trailers: &HeaderList) {
        let status = status::of_trailers(trailers);
        if status.code == Code::Ok {
            return self.take_status(status);
        }
        let details = trailers.find("grpc-status-details-bin").unwrap_or_default().into();
        self.finish(End { status, is_unsent: false, details });
    }

    pub(crate) fn finish(&mut self, end: End) {
        self.has_begun = true;
        self.end.get_or_insert(end);
    }

    pub(crate) fn untaken(&self) -> usize {
        self.untaken
    }

    /// The length of a unary call's response while it is arriving.
    pub(crate) fn arriving_length(&self) -> Option<usize> {
        if self.kind == Kind::Unary { self.assembly.length() } else { None }
    }

    pub(crate) fn is_streaming(&self) -> bool {
        self.kind == Kind::Streaming
    }

    /// Takes the next message. The message of a unary call is available only once the call has
    /// ended with OK.
    pub(crate) fn pop(&mut self) -> Option<Bytes> {
        let is_ok = self.end.as_ref().is_some_and(|end| end.status.code == Code::Ok);
        if self.kind == Kind::Unary && !is_ok {
            return None;
        }
        let message = self.messages.pop_front()?;
        self.untaken -= memory(&message);
        Some(message)
    }
}

fn memory(message: &Bytes) -> usize {
    size_of::<Bytes>() + message.len()
}

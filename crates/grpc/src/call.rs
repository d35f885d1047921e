//! The receive state of one RPC.

use std::collections::VecDeque;

use api::{Code, Status};
use bytes::Bytes;
use http2::HeaderList;

use crate::reassembler::{self, Reassembler};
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
    /// Whether it is certain that the server has not started to process the request.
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
    reassembler: Reassembler,
    /// Complete messages that the caller has not consumed yet.
    messages: VecDeque<Bytes>,
    /// Invariant: the memory that `messages` take, including that of empty ones.
    buffered_bytes: usize,
    /// Flow-control credit, in bytes, that is withheld until the caller consumes more messages.
    pub(crate) withheld_credit: usize,
    /// The bytes of the response body that have arrived.
    pub(crate) received_bytes: u64,
    /// The response headers have arrived, or the call has ended.
    pub(crate) response_started: bool,
    pub(crate) end: Option<End>,
}

impl Call {
    pub(crate) fn new(kind: Kind, length_max: usize) -> Self {
        Self {
            kind,
            length_max,
            reassembler: Reassembler::default(),
            messages: VecDeque::new(),
            buffered_bytes: 0,
            withheld_credit: 0,
            received_bytes: 0,
            response_started: false,
            end: None,
        }
    }

    /// Adds a chunk of the response body.
    ///
    /// # Errors
    /// The status with which the call must end, because its messages can't be read.
    pub(crate) fn on_data(&mut self, mut data: &[u8]) -> Result<(), Status> {
        self.received_bytes += data.len() as u64;
        while let Some(message) = self.reassembler.read_message(&mut data, self.length_max)? {
            if self.kind == Kind::Unary && !self.messages.is_empty() {
                return Err(Status::fixed(
                    Code::Internal,
                    "cardinality violation: expected <EOF> for non server-streaming RPCs, but received another message",
                ));
            }
            self.buffered_bytes += memory_size(&message);
            self.messages.push_back(message);
        }
        Ok(())
    }

    /// Ends the call with the server's status, or with an error if that is OK but the response is
    /// incomplete.
    pub(crate) fn on_status(&mut self, status: Status) {
        let status = match (status.code, self.kind) {
            (Code::Ok, _) if !self.reassembler.is_between_messages() => {
                reassembler::unexpected_eof()
            }
            (Code::Ok, Kind::Unary) if self.messages.is_empty() => Status::fixed(
                Code::Internal,
                "cardinality violation: received no response message from non-server-streaming RPC",
            ),
            _ => status,
        };
        self.finish(End::new(status, false));
    }

    /// Ends the call with the status in the server's trailers, and keeps the details of an error.
    pub(crate) fn on_trailers(&mut self, trailers: &HeaderList) {
        let status = status::from_trailers(trailers);
        if status.code == Code::Ok {
            return self.on_status(status);
        }
        let details = trailers.find("grpc-status-details-bin").unwrap_or_default().into();
        self.finish(End { status, is_unsent: false, details });
    }

    pub(crate) fn finish(&mut self, end: End) {
        self.response_started = true;
        self.end.get_or_insert(end);
    }

    pub(crate) fn buffered_bytes(&self) -> usize {
        self.buffered_bytes
    }

    /// The length of a unary call's response while it is arriving.
    pub(crate) fn in_flight_length(&self) -> Option<usize> {
        if self.kind == Kind::Unary { self.reassembler.length() } else { None }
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
        self.buffered_bytes -= memory_size(&message);
        Some(message)
    }
}

fn memory_size(message: &Bytes) -> usize {
    size_of::<Bytes>() + message.len()
}

//! One call on one stream of an HTTP/2 connection.

use grpc::server::{Head, MessageReader};

use crate::call::CallInfo;
use crate::observe::Retained;
use crate::reactor::response_writer::ResponseWriter;
use crate::reactor_state::{PendingRead, ReactorState};
use crate::service::CallState;
use crate::task::Job;

/// A call from its headers to its status.
#[derive(Debug)]
pub(super) struct Call {
    pub(super) info: CallInfo,
    pub(super) input: MessageReader,
    pub(super) state: CallState,
    /// What is recorded when the call ends; `None` until the one request has arrived.
    pub(super) retained: Option<Retained>,
    pub(super) response: ResponseWriter,
    /// Whether the response headers were sent.
    pub(super) headers_sent: bool,
    /// Bytes of flow-control window that the client does not get back until the requests in them
    /// are handled.
    pub(super) unreleased_window_bytes: usize,
    /// The request, while it waits until the client has read earlier responses.
    pub(super) queued_request: Option<QueuedRequest>,
    /// Bytes of an incomplete or queued request, as the connection has counted them.
    pub(super) incomplete_bytes: usize,
}

/// A request that waits until the client has read earlier responses, with its bytes.
#[derive(Debug)]
pub(super) enum QueuedRequest {
    /// It was not handled yet.
    Request(Vec<u8>),
    /// A linearizable read that may be served.
    Read(PendingRead, Vec<u8>),
    /// A job, which may wait for the end of other jobs, too.
    Job(Job),
    /// A `RangeStream` that turned out to be large, with the number of request bytes that the
    /// call's state holds.
    Stream(usize),
}

impl QueuedRequest {
    pub(super) fn len(&self) -> usize {
        match self {
            Self::Request(request) | Self::Read(_, request) => request.len(),
            Self::Job(job) => job.request_bytes,
            Self::Stream(bytes) => *bytes,
        }
    }
}

impl Call {
    pub(super) fn new(info: CallInfo, head: &Head, state: CallState) -> Self {
        Self {
            info,
            input: MessageReader::new(head.allows_gzip),
            state,
            retained: None,
            response: ResponseWriter::new(head),
            headers_sent: false,
            unreleased_window_bytes: 0,
            queued_request: None,
            incomplete_bytes: 0,
        }
    }

    /// Removes an incomplete or queued request from the reactor's load, and returns how many bytes
    /// were counted for it.
    pub(super) fn release_incomplete(&mut self, reactor: &mut ReactorState) -> usize {
        let bytes = std::mem::take(&mut self.incomplete_bytes);
        reactor.load.count_incomplete(self.info.key, bytes, 0);
        bytes
    }
}

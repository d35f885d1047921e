//! How the response of a call is written: its headers, its messages, and its trailers if the call
//! succeeds.

use grpc::server::{Head, TRAILERS_OK};
use http2::{Field, Server, StreamId};

use crate::message::Frame;
#[cfg(feature = "interop")]
use crate::service::interop::Echo;

/// Writes an RPC's response in the encoding that its request headers specify.
#[derive(Clone, Debug)]
pub(crate) struct ResponseWriter {
    proto_subtype: bool,
    /// Whether messages are compressed.
    compresses: bool,
    #[cfg(feature = "interop")]
    pub(crate) echo: Echo,
}

impl ResponseWriter {
    pub(crate) fn new(head: &Head) -> Self {
        Self {
            proto_subtype: head.proto_subtype,
            compresses: head.allows_gzip,
            #[cfg(feature = "interop")]
            echo: Echo::default(),
        }
    }

    pub(crate) fn content_type(&self) -> Field<'static> {
        grpc::server::content_type(self.proto_subtype)
    }

    /// Whether messages are compressed, each by itself.
    pub(crate) fn compresses(&self) -> bool {
        self.compresses
    }

    /// Sends the headers of a response that has messages.
    pub(crate) fn send_head(&self, engine: &mut Server, stream: StreamId) {
        let fields = grpc::server::head_fields(self.proto_subtype, self.compresses);
        #[cfg(feature = "interop")]
        let fields = &self.echo.head(fields);
        engine.send_headers(stream, 200, fields, false);
    }

    /// Sends the single message in the frame.
    pub(crate) fn send_message(&self, engine: &mut Server, stream: StreamId, frame: &mut Frame) {
        if self.compresses {
            frame.compress();
        }
        match frame.small() {
            Some(frame) => engine.send_data(stream, frame, false),
            None => engine.send_bytes(stream, frame.take(), false),
        }
    }

    /// Sends the trailers of a successful call whose headers were sent.
    pub(crate) fn send_end(&self, engine: &mut Server, stream: StreamId) {
        let fields = TRAILERS_OK.as_slice();
        #[cfg(feature = "interop")]
        let fields = &self.echo.trailers(fields);
        engine.send_trailers(stream, fields);
    }
}

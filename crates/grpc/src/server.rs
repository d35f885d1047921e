//! The server's half of gRPC: the rules of grpc-go, for a caller that owns an [`http2::Server`]. A member and the proxy
//! use it, so that both answer alike.
//!
//! [`accept`] turns the head of a request into a [`Head`] or a [`Refusal`]. A [`MessageReader`] cuts the body into
//! messages as it arrives, and [`ReceivedFrame`] takes them from a buffer. A response begins with [`head_fields`] and ends
//! with [`StatusFields`]. [`Keepalive`] decides about the PINGs of a connection.
//!
//! The caller keeps the state of its calls, because it decides how much memory they may take and which is served next.

mod gzip;
mod head;
mod keepalive;
mod metadata;
mod reader;
mod response;
mod retries;

pub use gzip::compress;
pub use head::{Head, Refusal, accept, is_grpc};
pub use keepalive::{Keepalive, KeepaliveAction, KeepalivePolicy};
pub use reader::{MessageReader, ReceivedFrame, check_end, missing_request};
pub use response::{StatusFields, TRAILERS_OK, content_type, head_fields};
pub use retries::{deadline_error, deadline_grace, is_context_error, may_write};

//! Server-side gRPC with grpc-go's behaviour, for a caller that owns an [`http2::Server`]. The
//! server and the proxy share it, so that they respond identically.
//!
//! [`accept`] parses request headers into a [`Head`] or a [`HeadRejection`]. A [`MessageReader`]
//! splits the body into messages as it arrives, and [`ReceivedFrame`] takes them from a buffer. A
//! response begins with [`head_fields`] and ends with [`StatusFields`]. [`Keepalive`] enforces the
//! PING policy.
//!
//! The caller keeps the state of its calls, because it decides how much memory they may take and
//! which is served next.

mod gzip;
mod head;
mod keepalive;
mod metadata;
mod reader;
mod response;
mod retries;

pub use gzip::compress;
pub use head::{Head, HeadRejection, accept, is_grpc};
pub use keepalive::{Keepalive, KeepaliveAction, KeepalivePolicy};
pub use reader::{MessageReader, ReceivedFrame, check_end, missing_request};
pub use response::{StatusFields, TRAILERS_OK, content_type, head_fields};
pub use retries::{deadline_error, deadline_grace, is_context_error, may_write};

//! The server's half of gRPC: the rules of grpc-go, for a caller that owns an [`http2::Server`]. A member and the proxy
//! use it, so that both answer alike.
//!
//! [`accept`] turns the head of a request into a [`Head`] or a [`Refusal`]. A [`MessageReader`] cuts the body into
//! messages, and [`StatusFields`] end the response. [`Keepalive`] decides about the PINGs of a connection.
//!
//! The caller keeps the state of its calls, because it decides how much memory they may take and whose turn it is.

mod head;
mod keepalive;
mod metadata;
mod reader;

pub use head::{
    GZIP, Head, PLAIN_TEXT, Refusal, StatusFields, TRAILERS_OK, accept, content_type,
    decode_timeout,
};
pub use keepalive::{Keepalive, KeepaliveAction, KeepalivePolicy};
pub use reader::MessageReader;

//! Sans-I/O gRPC on top of [`http2`]: no sockets, clocks, tasks or locks. The [`server`] module is
//! the server side; the rest is the client.
//!
//! The client is a state machine that takes calls and returns messages and statuses. A
//! [`Connection`] is plain data and belongs to the task that owns the socket. Its calls have
//! [`CallId`]s; [`Next`] is the next item of a call, and [`End`] tells how the call ended. It does
//! not retry calls or interpret messages.
//!
//! ```text
//!   start, send, half_close --> frames --output()--> socket bytes
//!   socket bytes --receive()--> updated CallId --next()--> Message, Message, ..., End
//! ```
//!
//! Statuses have the codes and messages of grpc-go. That includes those that the client makes
//! itself, for example when a stream was reset or a response is not gRPC. An [`End`] tells whether
//! it is certain that the server has not started to process the request; if so, any request can be
//! retried.
//!
//! The memory that a server can make the client use is bounded. Each message is limited by the
//! length given when the call was started, and messages that were not taken yet by [`UNTAKEN_MAX`]
//! plus one flow-control window. A unary call accepts only one message.
//!
//! The client supports neither compression (it does not offer it, so no server uses it) nor
//! deadlines in requests (a caller cancels the call instead).

mod call;
mod connection;
mod pacer;
mod reassembler;
pub mod server;
mod status;

pub use call::{End, Kind, Next};
pub use connection::{CallId, Connection, REQUIRED_FIELDS, UNTAKEN_MAX};
pub use http2::{Field, Output, Unopened};

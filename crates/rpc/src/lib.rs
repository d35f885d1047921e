//! The front door of a member: gRPC on our own HTTP/2 engine, the JSON gateway, and the pages over HTTP/1.1.
//!
//! Each [`Core`] has a thread, and takes what other threads send it from its [`Inbox`]. A [`Link`] connects it with
//! them. All cores share the [`State`], the [`Limits`] and the [`Metrics`]. The front door changes no state and takes
//! no part in raft: it asks consensus, apply and the watch hub. Its tests replace these by threads that answer the
//! queues.
//!
//! ```text
//!            +------------------------- Core: one thread, one current-thread runtime -----------------------+
//!  socket -> | connection      -> http2::Server -> call -> handler -+-> answer at once                     |
//!            |                                                      +-> proposals of the turn -+           |
//!            |                                                      +-> reads of the turn -----+-> turn end --> consensus
//!            |                                                      +-> command, watch request --------------> apply, hub
//!            | Inbox (replies, reads, answers, watch responses) -> the call that waits -> http2::Server    |
//!  socket <- | turn end: every connection with output is written once                                      |
//!            +---------------------------------------------------------------------------------------------+
//! ```
//!
//! A core is one thread of the front door. It works in turns: it takes answers and requests, handles them, and writes
//! the responses. All requests of a turn that need consensus go there as one batch of proposals and one read index, and
//! all responses of a turn leave each connection in one write. What the calls of a core share is in `CoreState`.
//!
//! # Three paths
//!
//! All begin and end in the turn of a core, `EventLoop::poll` in `core.rs`.
//!
//! - **A put:** `read_connections` reads the socket. `connection/http2/events.rs` makes events of the bytes, and
//!   `requests.rs` beside it passes the request to `service::dispatch`, which calls `service::kv::put`. This adds a log
//!   entry to the turn's batch (`core_state/proposals.rs`), which `CoreState::hand_over` sends to consensus at the end of
//!   the turn. The reply arrives at `on_replies` in `core/messages.rs`; `service/outcome.rs` writes the response, and
//!   `connection/http2/responses.rs` sends it.
//! - **A range** takes the same way to `service::kv::range`. If it is linearizable, it waits for the turn's read index
//!   (`core_state/reads.rs`), and continues at `on_read_index` in `core/messages.rs`. `service::kv::serve` reads the rows
//!   and writes the response.
//! - **A watch event:** `service::watch::request` has passed the client's request to the hub (`core_state/watch_requests.rs`).
//!   The hub's responses arrive at `on_message` in `core/messages.rs`, and `connection/http2/watch_streams.rs` sends them
//!   as fast as the client reads.
//!
//! # HTTP/1.1 and internal calls
//!
//! hyper serves HTTP/1.1, on a task for each connection. Requests of the gateway, and the steps of locks and elections,
//! are internal calls that tasks make (`internal_calls`). The core takes them in its turns, and they go to the same
//! handlers.

mod activity;
mod call;
mod call_owner;
mod connection;
mod core;
mod core_state;
mod debug_pages;
mod gateway;
mod grpc;
mod id;
mod inbox;
mod internal_calls;
mod keepalive;
mod ledger;
mod limits;
mod link;
mod login;
mod message;
mod metadata;
mod metrics;
mod pages;
mod pool;
mod port;
mod response_writer;
mod service;
mod settings;
mod state;
mod task;
mod trace;
mod transport;

pub use activity::{AccessLog, Activity, Lines, Requester};
pub use connection::FIELDS_TARGET;
pub use core::Core;
pub use debug_pages::DebugPages;
pub use grpc::decode_timeout;
pub use id::{PEER_CORE, RequestIds, SERVER_CORE, Token, core_of};
pub use inbox::{ConnectionPermit, CoreMessage, Handshake, Inbox, Socket};
pub use keepalive::{Keepalive, KeepaliveAction};
pub use limits::Limits;
pub use link::{AskLeader, LeaderAnswer, LeaderRequest, Link, WatchInput};
pub use login::{Login, LoginError, LoginOptions};
pub use metrics::process::Collector as ProcessCollector;
pub use metrics::{ExpiryCollector, Metrics};
pub use port::Port;
pub use service::cluster::may_promote;
pub use settings::{
    SettingChange, SettingValue, SettingsAction, SettingsAnswer, SettingsCall, SettingsRefusal,
    SettingsReply, SettingsRequest, SettingsRights,
};
pub use state::State;
pub use trace::Tracer;

//! The peer transport, compatible with etcd's rafthttp: streams, pipeline, snapshots, probing and
//! the peer HTTP server.
//!
//! A [`Transport`] is made from a [`Config`] and runs on the thread `peers`. [`Transport::send`]
//! writes to the streams on the calling thread, and never blocks. An [`Owner`] receives each
//! [`Event`] and [`Request`] that arrives. The transport routes messages without interpreting them,
//! and its memory use is bounded whatever peers send. `cargo xtask peers` runs it against etcd.
//!
//! ```text
//! consensus --send--> Peer -+- msgapp stream (the peer has asked for it) --> MsgApp
//!                           +- message stream (likewise) -----------------> all others
//!                           +- pipeline, POST /raft ----------------------> while there is no stream
//!           --send_snapshot--- POST /raft/snapshot ----------------------> MsgSnap and the database
//!
//! the peer's streams --Reader--> Owner::event    the peer port --handler--> Owner::event, Owner::request
//! ```
//!
//! The *receiving* member opens a stream: it sends a `GET` whose response never ends. So there are
//! four streams between two members. A member that accepts no connections can still receive on the
//! streams that it opens, and send through the pipeline.
//!
//! Other requests to members are [`Call`]s. [`Connections`] pools connections for them, and batches
//! lease requests.
//!
//! Snapshots travel on a second thread, `snapshots`. [`codec`] does no I/O.

mod accept;
mod body;
mod client;
pub mod codec;
mod config;
mod connect;
mod connections;
mod endpoints;
mod event;
mod forward;
mod handler;
mod headers;
mod incoming;
mod io;
mod keep_alive_batch;
mod link;
mod metrics;
mod mismatch;
mod mtu_probe;
mod non_member;
mod peer;
mod pipeline;
mod probe;
mod raft_endpoints;
mod repair_source;
mod response;
mod restoring;
mod schedule;
mod secure;
mod shared;
mod snapshot;
mod status;
mod stream_reader;
mod stream_writer;
mod times_to_live;
mod transport;
mod url;

use cluster::hex;

pub use accept::Socket;
pub use client::{Answer, Call};
pub use config::{Config, DEFAULT_IO_TIMEOUT};
pub use connections::Connections;
pub use event::{
    AWAITS_REDUNDANCY_HEADER, Caller, DATA_HEADER, Event, HashKv, LOST_DATA_HEADER, LeaseRefusal,
    LeaseTtl, MAX_LEARNERS_HEADER, Owner, Refusal, Request, STANDBY_HEADER, SUCCESSOR_HEADER,
    Versions,
};
pub use incoming::MinThroughput;
pub use io::Connection;
pub use keep_alive_batch::{KEEP_ALIVES_PER_REQUEST_MAX, LeasesPerRequest, Renewed};
pub use link::Link;
pub use metrics::{Collectors, Metrics};
pub use non_member::{Declined, STARTING_HEADER, decline_or_donate};
pub use pipeline::PIPELINE_MESSAGES_MAX;
pub use repair_source::{Donor, Download};
pub use restoring::{RestoreCall, decline_while_restoring};
pub use secure::Tls;
pub use snapshot::SnapshotDb;
pub use stream_writer::STREAM_MESSAGES_MAX;
pub use transport::Transport;
pub use url::PeerUrl;

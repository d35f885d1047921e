//! etcd's protocol buffers, faster codecs for the most frequent messages, and the tables of
//! services and errors.
//!
//! Everything here is plain data and pure functions. The crate opens no sockets, does not depend on
//! HTTP/2, and treats the bytes that it decodes as untrusted. Start with [`etcdserverpb`] and the
//! other packages, [`service::lookup`], [`Error`] and [`wire::Encode`].
//! `PROPTEST_CASES=20000 cargo test -p api` is a long run of its tests.
//!
//! The `.proto` files under `proto/` are written for this project, with etcd's packages, names and
//! numbers. `build.rs` generates the messages and the table of services from them. There is one
//! module for each package.
//!
//! A put or a range does not pass through the generated messages. Its bytes are read in place
//! ([`request`], [`txn`]), spliced into the Raft log entry ([`internal`]) if they are
//! [`canonical`], and what the backend stored ([`key_value`]) is spliced into the response
//! ([`response`], [`frame`]):
//!
//! ```text
//! PutRequest bytes -> PutRequestRef (checks) -> InternalRequestRef { op: Put(bytes) } -> entry
//! entry -> InternalRequestRef -> PutRequestRef -> KeyValueRef -> stored bytes
//! stored bytes -> RangeResponseRef / EventRef -> frame
//! ```
//!
//! Requests that are not hot use prost. The exception is `TxnRequest`, also inside an entry, which
//! must be read by [`txn`]: prost rejects nesting that etcd accepts.

pub mod canonical;
pub mod error;
pub mod frame;
pub mod http;
pub mod internal;
pub mod json;
pub mod key_value;
pub mod loggable;
pub mod otlp;
pub mod path;
pub mod range;
pub mod reflection;
pub mod removal;
pub mod request;
pub mod response;
pub mod schema;
pub mod service;
pub mod splice;
pub mod txn;
pub mod unknown_fields;
pub mod wire;

pub use error::{Code, Error, Status};
pub use wire::DecodeError;

mod accessors;
mod secret;
#[cfg(test)]
mod strategies;

/// The release of etcd whose API this is. The server and the tools report it as their version.
pub const ETCD_VERSION: &str = "3.7.5";
/// [`ETCD_VERSION`] without its patch.
pub const API_VERSION: &str = "3.7";

/// Declares a module with the code that `build.rs` generates for a package.
macro_rules! generated {
    ($(#[$attribute:meta])* $name:ident, $package:literal) => {
        $(#[$attribute])*
        pub mod $name {
            #![allow(
                clippy::all,
                clippy::use_self,
                missing_docs,
                unused_qualifications,
                reason = "generated"
            )]
            include!(concat!(env!("OUT_DIR"), "/", $package, ".rs"));
        }
    };
}

generated! {
    /// The client API and the requests that travel through Raft.
    etcdserverpb, "etcdserverpb"
}

generated! {
    /// Stored keys and events.
    mvccpb, "mvccpb"
}

generated! {
    /// Users, roles and permissions as stored.
    authpb, "authpb"
}

generated! {
    /// Members and the cluster version, as stored and as proposed.
    membershippb, "membershippb"
}

generated! {
    /// Leases as stored, and the request for a lease between peers.
    leasepb, "leasepb"
}

generated! {
    /// Raft messages, entries and states.
    raftpb, "raftpb"
}

generated! {
    /// Records of the write-ahead log.
    walpb, "walpb"
}

generated! {
    /// The envelope of a snapshot file.
    snappb, "snappb"
}

generated! {
    /// The lock service.
    v3lockpb, "v3lockpb"
}

generated! {
    /// The election service.
    v3electionpb, "v3electionpb"
}

generated! {
    /// The service with which a server describes its services, package `grpc.reflection.v1`.
    reflectionpb, "grpc.reflection.v1"
}

generated! {
    /// The health service, package `grpc.health.v1`.
    health, "grpc.health.v1"
}

generated! {
    /// The service for interoperability tests of gRPC implementations, only in builds for tests.
    #[cfg(feature = "interop")]
    grpc_testing, "grpc.testing"
}

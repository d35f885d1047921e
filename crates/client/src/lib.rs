//! An async Rust client for the etcd v3 API, the counterpart of Go's clientv3. It works with both
//! etcd and quorate.
//!
//! # Getting started
//!
//! A [`Client`] is created from a [`Config`], which has at least the addresses of some members.
//! Clones of a client are cheap, share their connections, and can be used from any task of a tokio
//! runtime.
//!
//! This example lets several machines share the configuration of a service. Each of them stores its
//! own address, which disappears when the process exits, and watches what the others store:
//!
//! ```no_run
//! use std::time::Duration;
//!
//! use client::{Client, Compare, Comparison, Config, EventType, Put};
//!
//! #[tokio::main]
//! async fn main() -> client::Result<()> {
//!     let config = Config::new(["http://10.0.0.1:2379", "http://10.0.0.2:2379"]);
//!     let client = Client::connect(config.first_connection_timeout(Duration::from_secs(3))).await?;
//!
//!     // Write a key, and read all keys that begin with `search/`.
//!     client.put("search/timeout", "5s").await?;
//!     for kv in client.get("search/").prefix().await?.kvs {
//!         println!("{} = {}", kv.key_lossy(), kv.value_lossy());
//!     }
//!
//!     // Write a key only if it does not exist yet.
//!     let is_new = Compare::create_revision("search/shards", Comparison::Equal, 0);
//!     let response = client.txn().when(is_new).then(Put::new("search/shards", "12")).await?;
//!     println!("{}", if response.succeeded { "written" } else { "it was there already" });
//!
//!     // This key exists as long as the session, which renews its lease in the background.
//!     let session = client.session().ttl(10).await?;
//!     client.put("search/servers/7", "10.0.0.7:80").lease(session.lease()).await?;
//!
//!     // Follow the changes of the other servers.
//!     let mut watcher = client.watch("search/servers/").prefix().await?;
//!     while let Some(response) = watcher.next().await {
//!         for event in response?.events {
//!             let key = event.kv().key_lossy();
//!             match event.r#type() {
//!                 EventType::Put => println!("{key} is there"),
//!                 EventType::Delete => println!("{key} is gone"),
//!             }
//!         }
//!     }
//!     session.close().await
//! }
//! ```
//!
//! Requests are builders: their methods set options, and `.await` sends them. Builders made with
//! `new`, such as [`Put::new`], are not sent but added to a transaction. Responses are the protobuf
//! messages of etcd's API. Their keys and values are [`Bytes`], which [`KeyValue::key_str`] and
//! [`KeyValue::value_str`] return as text. Accessors such as [`GetResponse::header()`] and
//! [`Event::kv()`] return the fields that a server always fills, without their `Option`.
//!
//! # What is where
//!
//! | To | use |
//! |---|---|
//! | read, write and delete keys | [`Client::get`], [`Client::put`], [`Client::delete`], [`Client::txn`] |
//! | follow changes | [`Client::watch`] |
//! | let keys expire | [`Client::lease_grant`], or a [`Session`](concurrency::Session), which renews its lease by itself |
//! | coordinate processes | [`concurrency`]: locks, elections, barriers, queues, transactions that are functions |
//! | find the servers of a service | [`naming`] |
//! | read the same keys very often | [`leasing`], a cache that is never out of date |
//! | copy keys to another place | [`mirror`] |
//! | manage users, members and databases | [`auth`], [`cluster`], [`maintenance`], [`Client::snapshot_save`] |
//! | read a member's HTTP endpoints, such as `/metrics` | [`Client::http`] |
//! | encrypt connections, and authenticate | [`Tls`], [`Config::user`] |
//!
//! # Failures
//!
//! Every failure is an [`Error`]. Requests are balanced round-robin across the connected endpoints.
//! The client reconnects to the others in the background. While no endpoint is connected, requests
//! wait, for at most [`Config::timeout`]. After a failure:
//!
//! - A read is retried while the cluster is unavailable.
//! - A write is retried only if it is certain that no server has begun to process it, or if it is
//!   idempotent, like revoking a lease. So it never takes effect twice.
//! - [Watches](Client::watch) resume after the last revision that was delivered. No event is lost
//!   or duplicated.
//! - [Leases](Client::lease_keep_alive) are renewed over the next connection.
//! - A client with a [user name and password](Config::user) re-authenticates when its token is no
//!   longer valid, even while calls, watches and lease keep-alives are in progress.
//!
//! If a request fails because no endpoint is connected, [`Client::last_connect_error`] has the
//! cause as a value.
//!
//! # Streams
//!
//! Each type with a method `next`, such as [`Watcher`], [`LeaseKeepAlive`] and
//! [`Observer`](concurrency::Observer), is also a [`Stream`](futures_core::Stream) of the same
//! items, each in a `Result`. So the combinators of `futures` and `tokio-stream` work with it.
//!
//! # Features
//!
//! Both features are on by default.
//!
//! | Feature | Without it |
//! |---|---|
//! | `tls` | [`Tls`] has no settings, and an endpoint that needs TLS is an [`Error::Tls`] at once. |
//! | `resolver` | The system looks up host names, instead of a resolver that follows Go's rules. |
//!
//! # Dropped futures
//!
//! Any future of this crate can be dropped before it is ready, for example by a `select!` or a
//! timeout. The documentation of each call says what that means for it. In short: a dropped read,
//! or a dropped `next` of a stream, loses nothing. A dropped write may or may not take effect, as
//! after an error for which [`Error::may_have_taken_effect`] is true. The futures of
//! [`concurrency`] clean up after themselves.

pub mod auth;
mod balancer;
mod call;
mod channel;
mod client;
pub mod cluster;
pub mod concurrency;
mod config;
mod connect_error;
mod endpoint;
mod error;
mod hedge;
mod http;
mod identity;
mod jitter;
mod kv;
pub mod lease;
pub mod leasing;
pub mod maintenance;
mod message;
pub mod mirror;
mod namespace;
pub mod naming;
mod on_demand_task;
mod op;
mod pending_changes;
pub mod relay;
mod secret;
mod security;
mod sha256;
mod snapshot;
mod step;
mod watch;

pub use api::Code;
pub use api::Error as EtcdError;
pub use api::Status;
pub use api::etcdserverpb::ResponseHeader;
pub use api::etcdserverpb::range_request::{SortOrder, SortTarget};
pub use bytes::Bytes;

/// The responses that a [`ResponseOp`] can contain. A `ResponseOp` also converts into an
/// [`OpResponse`].
pub use api::etcdserverpb::response_op;

pub use client::Client;
pub use config::{Config, RECEIVE_BYTES_MAX, SEND_BYTES_MAX};
pub use connect_error::{ConnectError, ConnectErrorKind};
pub use error::{Error, Result};
pub use http::{HttpResponse, http_get};
pub use kv::RangeStream;
pub use lease::{LeaseGrant, LeaseKeepAlive};
pub use op::{
    Compare, Comparison, Delete, DeleteResponse, Get, GetResponse, Kv, Op, OpFuture, OpResponse,
    Put, PutResponse, ResponseOp, Txn, TxnResponse, prefix_end,
};
pub use security::Tls;
pub use snapshot::{DownloadedSnapshot, SavedSnapshot, Snapshot, SnapshotProgress};
#[cfg(feature = "tls")]
pub use tls::Failure as TlsFailure;
pub use watch::{Event, EventType, KeyValue, Watch, WatchResponse, Watcher};

/// The version of etcd's API that the client reports to servers with each request.
pub const API_VERSION: &str = "3.7";

/// Compiles the examples in the manual.
#[cfg(doctest)]
#[doc = include_str!("../../../docs/reference/rust-client.md")]
struct Manual;

//! Test utilities shared by several crates. It is a dev-dependency everywhere except in `harness`,
//! and is never published.
//!
//! A [`Cluster`] gives its members addresses and directories, and starts and stops them. The type
//! of its [`Member`] says how they run; the module `etcd` has one for our server's processes. Tests
//! without a cluster take a [`Host`] or a [`Port`] that no other test can get, and a [`Scratch`]
//! directory. [`eventually`] waits for a condition.
//!
//! `harness` builds on the same cluster and ports, on [`Wait`], and on the modules [`process`],
//! [`injection`], `authority` and `grpc`. They return errors, because the programs that use
//! `harness` report a failed case and go on. A test turns such an error into its failure with
//! [`must`].

mod address;
mod allocator;
#[cfg(feature = "auditor")]
pub mod auditor;
#[cfg(feature = "certificates")]
pub mod authority;
mod cluster;
#[cfg(feature = "data-dir")]
pub mod data_dir;
#[cfg(feature = "etcd")]
pub mod etcd;
mod files;
pub mod fuzz;
#[cfg(feature = "grpc")]
pub mod grpc;
pub mod injection;
#[cfg(feature = "kv")]
pub mod kv;
mod listener;
#[cfg(feature = "disk")]
pub mod power_failures;
pub mod process;
mod program;
mod request;
#[cfg(feature = "scripts")]
pub mod script;
mod skip;
pub mod txn;
mod wait;

pub use address::{Host, Port};
pub use allocator::{Allocated, CountingAllocator};
pub use cluster::{Cluster, Member, Node, Peer, Place, Site, initial_cluster};
pub use files::{Scratch, copy_dir};
pub use listener::listen;
pub use process::{End, KillOnDrop, Process};
pub use program::program;
pub use request::{exchange, http, http_with};
pub use skip::skip;
pub use wait::{Attempt, PATIENCE, Wait, eventually, eventually_within, wait_for};
#[cfg(feature = "tokio")]
pub use wait::{eventually_async, in_time};

/// Fails the test with the text of an error. Unlike `expect`, this keeps the lines of a log in the
/// error apart.
#[track_caller]
pub fn must<T>(result: Result<T, String>) -> T {
    match result {
        Ok(value) => value,
        Err(reason) => panic!("{reason}"),
    }
}

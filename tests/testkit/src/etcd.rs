//! Members of this project's server, as processes or embedded, and clients that share no code with
//! them.

mod calls;
mod client;
pub mod embedded;
mod process;
mod secure;

pub use client::{Client, Stream, revision};
pub use process::{Launch, Outcome, Server, THREADS_VARIABLE, refused};
pub use secure::{Authority, TlsClient, with};

pub use crate::grpc::Failure;
use crate::initial_cluster;

/// A cluster of processes. Its settings are flags.
pub type Cluster = crate::Cluster<Server>;

//! Members of this project's server, as processes or embedded, and clients that share no code with
//! them.

mod calls;
mod client;
pub mod embedded;
mod process;
mod secure;

pub use calls::Serves;
pub use client::{Client, Stream, revision};
pub use process::{Launch, Outcome, Server, THREADS_VARIABLE, refused};
pub use secure::{Authority, TlsClient, with};

use crate::Place;
pub use crate::grpc::Failure;

/// A cluster of processes. Its settings are flags.
pub type Cluster = crate::Cluster<Server>;

/// The value of `--initial-cluster`.
fn initial_cluster(places: &[Place]) -> String {
    let entry = |place: &Place| format!("{}={}", place.name(), place.peer_url());
    places.iter().map(entry).collect::<Vec<_>>().join(",")
}

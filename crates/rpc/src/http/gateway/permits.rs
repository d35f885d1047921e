//! Limits the ranges and transactions of an HTTP/2 connection, so that a client that does not read
//! cannot exhaust memory.
//!
//! Each of them holds a *permit* while it reads the store, and then until the connection has
//! capacity for its response. It holds none while it waits for consensus. Large ranges have permits
//! of their own, and so hold up nothing else. A range that finds none of those free is read
//! speculatively, up to a size limit, on an ordinary permit, like the ranges of gRPC.

use std::sync::Arc;

use api::service::Rpc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The permits of each kind.
const PERMITS_MAX: usize = 32;

/// The result of [`Permits::take`].
pub(super) struct Admission {
    pub(super) permit: OwnedSemaphorePermit,
    /// Whether the range must stop and wait for another permit if its response turns out large.
    pub(super) is_speculative: bool,
}

/// The permits of one connection.
#[derive(Clone, Debug)]
pub(crate) struct Permits {
    large_ranges: Arc<Semaphore>,
    ordinary: Arc<Semaphore>,
}

impl Default for Permits {
    fn default() -> Self {
        let [large, ordinary] = [PERMITS_MAX; 2].map(Semaphore::new).map(Arc::new);
        Self { large_ranges: large, ordinary }
    }
}

impl Permits {
    /// Waits for a permit to read the store.
    pub(super) async fn take(&self, rpc: Rpc, is_known_large: bool) -> Admission {
        let is_range = rpc == Rpc::KvRange;
        if is_range && let Ok(permit) = Arc::clone(&self.large_ranges).try_acquire_owned() {
            return Admission { permit, is_speculative: false };
        }
        let semaphore = if is_known_large { &self.large_ranges } else { &self.ordinary };
        let permit = Arc::clone(semaphore).acquire_owned().await.expect("it is never closed");
        Admission { permit, is_speculative: is_range && !is_known_large }
    }

    /// A permit for a response that has come back from consensus. If none is free, new requests are
    /// already throttled.
    pub(super) fn try_acquire_ordinary(&self) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.ordinary).try_acquire_owned().ok()
    }
}

//! Limits the ranges and transactions of an HTTP/2 connection, so that a client that does not read cannot exhaust memory.
//!
//! Each of them holds a *permit* until the connection has room for its response. Large ranges have permits of their own, and so
//! hold up nothing else. A range that finds none of those free gets a trial on an ordinary permit, like the ranges of gRPC.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The permits of each kind.
const PERMITS_MAX: usize = 32;

/// The permits of one connection.
#[derive(Clone, Debug, Default)]
pub(crate) struct Permits {
    /// Serializable reads have their own, because the other requests may all be waiting for a quorum.
    serializable: Lanes,
    other: Lanes,
}

/// The permits for large ranges, and the ordinary ones.
#[derive(Clone, Debug)]
pub(super) struct Lanes {
    large: Arc<Semaphore>,
    ordinary: Arc<Semaphore>,
}

impl Permits {
    pub(super) fn lanes(&self, is_serializable: bool) -> &Lanes {
        if is_serializable { &self.serializable } else { &self.other }
    }
}

impl Default for Lanes {
    fn default() -> Self {
        let [large, ordinary] = [PERMITS_MAX; 2].map(Semaphore::new).map(Arc::new);
        Self { large, ordinary }
    }
}

impl Lanes {
    pub(super) fn try_large(&self) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.large).try_acquire_owned().ok()
    }

    pub(super) async fn large(&self) -> OwnedSemaphorePermit {
        Arc::clone(&self.large).acquire_owned().await.expect("it is never closed")
    }

    pub(super) async fn ordinary(&self) -> OwnedSemaphorePermit {
        Arc::clone(&self.ordinary).acquire_owned().await.expect("it is never closed")
    }
}

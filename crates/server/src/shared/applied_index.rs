//! Passes the applied index from apply to consensus, and wakes consensus only if it is waiting for
//! the index.
//!
//! [`replica::lazy`] says when. Each side writes its own variable and then reads the other's, so at
//! least one of them sees the other.

use std::sync::atomic::Ordering;

use super::sync::{AtomicBool, AtomicU64};

/// The applied index, shared by apply and consensus.
#[derive(Debug, Default)]
pub(crate) struct AppliedIndex {
    index: AtomicU64,
    is_awaited: AtomicBool,
}

impl AppliedIndex {
    /// Publishes an index. Membership changes up to it must already be in the consensus queue.
    /// Returns whether consensus must also be woken with an event.
    pub(crate) fn publish(&self, index: u64) -> bool {
        self.index.store(index, Ordering::SeqCst);
        self.is_awaited.load(Ordering::SeqCst)
    }

    /// The last published index.
    pub(crate) fn get(&self) -> u64 {
        self.index.load(Ordering::SeqCst)
    }

    /// Sets whether an index beyond `last_seen` must wake consensus. Returns whether consensus has
    /// already missed such an index.
    pub(crate) fn set_awaited(&self, is_awaited: bool, last_seen: u64) -> bool {
        self.is_awaited.store(is_awaited, Ordering::SeqCst);
        is_awaited && self.get() > last_seen
    }
}

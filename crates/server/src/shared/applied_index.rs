//! Passes the applied index from apply to consensus without waking consensus, unless that waits for
//! it.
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
    /// Publishes an index. Changes of the members up to it must be in the queue of consensus
    /// already. Returns whether consensus must also be woken with an event.
    pub(crate) fn publish(&self, index: u64) -> bool {
        self.index.store(index, Ordering::SeqCst);
        self.is_awaited.load(Ordering::SeqCst)
    }

    /// The last published index.
    pub(crate) fn get(&self) -> u64 {
        self.index.load(Ordering::SeqCst)
    }

    /// Says whether consensus, which knows the index `known`, must be woken by the next one.
    /// Returns whether it has missed such an index already.
    pub(crate) fn set_awaited(&self, is_awaited: bool, known: u64) -> bool {
        self.is_awaited.store(is_awaited, Ordering::SeqCst);
        is_awaited && self.get() > known
    }
}

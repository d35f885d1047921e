//! Keys that are still being changed for a call that was dropped, and how later calls wait for
//! them.
//!
//! A future of [`concurrency`](crate::concurrency) can be dropped while the cluster changes a key
//! for it. A task then completes the change, and undoes it if it is no longer needed. Until that is
//! done, the key is marked as pending: operations of the same client that concern it wait. So they
//! see the same state as if the call had not been dropped.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;
use tokio::sync::{oneshot, watch};

use crate::error::{Error, Result};

/// The pending keys of a client, including the prefix of their namespace.
#[derive(Clone, Debug)]
pub(crate) struct PendingChanges(Arc<watch::Sender<BTreeMap<u64, Bytes>>>);

impl Default for PendingChanges {
    fn default() -> Self {
        Self(Arc::new(watch::Sender::new(BTreeMap::new())))
    }
}

/// Keeps a key marked as pending until it is dropped.
#[derive(Debug)]
pub(crate) struct PendingKeyGuard {
    pending_changes: PendingChanges,
    guard_id: u64,
}

impl Drop for PendingKeyGuard {
    fn drop(&mut self) {
        self.pending_changes.0.send_modify(|keys| {
            keys.remove(&self.guard_id);
        });
    }
}

impl PendingChanges {
    pub(crate) fn mark(&self, key: Bytes) -> PendingKeyGuard {
        let mut guard_id = 0;
        self.0.send_modify(|keys| {
            guard_id = keys.last_key_value().map_or(0, |(last, _)| last + 1);
            keys.insert(guard_id, key);
        });
        PendingKeyGuard { pending_changes: self.clone(), guard_id }
    }

    /// Whether any key that `matches` selects is pending.
    pub(crate) fn any(&self, matches: impl Fn(&Bytes) -> bool) -> bool {
        self.0.borrow().values().any(matches)
    }

    /// Waits until no key that `matches` selects is pending.
    pub(crate) async fn wait(&self, matches: impl Fn(&Bytes) -> bool) {
        let mut keys = self.0.subscribe();
        // This can't fail: the sender is in `self`.
        let _ = keys.wait_for(|keys| !keys.values().any(&matches)).await;
    }

    /// Starts a change of this key in a task, which completes it even if the returned future is
    /// dropped. The result of the change is then dropped before the key is settled.
    ///
    /// # Errors
    /// If the runtime shuts down.
    pub(crate) fn run_to_completion<'a, T: Send + 'static>(
        &'a self,
        key: &'a Bytes,
        change: impl Future<Output = T> + Send + 'static,
    ) -> impl Future<Output = Result<T>> + Send + 'a {
        let guard_slot = Arc::default();
        let (sender, receiver) = oneshot::channel();
        let task_guard_slot = Arc::clone(&guard_slot);
        tokio::spawn(async move {
            let result = change.await;
            drop(sender.send(result));
            drop(task_guard_slot);
        });
        let waiter = Waiter { pending_changes: self, key, guard_slot: Some(guard_slot) };
        async move {
            let result = receiver.await;
            waiter.disarm();
            result.map_err(|_| Error::Unexpected("the runtime is shutting down"))
        }
    }
}

/// Waits for a change. If this is dropped before the change has ended, the key is marked as
/// pending.
struct Waiter<'a> {
    pending_changes: &'a PendingChanges,
    key: &'a Bytes,
    /// Shared with the task that makes the change, which drops its reference at the end.
    guard_slot: Option<Arc<Mutex<Option<PendingKeyGuard>>>>,
}

impl Waiter<'_> {
    fn disarm(mut self) {
        self.guard_slot = None;
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        if let Some(guard_slot) = self.guard_slot.take() {
            let key = self.pending_changes.mark(self.key.clone());
            *guard_slot.lock().unwrap_or_else(PoisonError::into_inner) = Some(key);
        }
    }
}

#[cfg(test)]
mod tests;

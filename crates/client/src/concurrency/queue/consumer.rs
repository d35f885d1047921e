//! Dequeues items, and takes care of those that were taken for a call that is then dropped.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use tokio::runtime::Handle;
use tracing::warn;

use super::transfer::Transfers;
use crate::SortTarget;
use crate::call::Progress;
use crate::client::Client;
use crate::concurrency::key::full_key;
use crate::concurrency::key_set::KeySet;
use crate::error::Result;
use crate::op::Put;
use crate::watch::KeyValue;

/// How long an item that the cluster cannot store waits for a call, before the next attempt.
const PUT_BACK_INTERVAL: Duration = Duration::from_secs(1);

/// The keys of a queue, and their order.
#[derive(Debug)]
pub(super) struct Layout {
    pub(super) items: KeySet,
    pub(super) order: SortTarget,
    /// Returns the key with which an item goes back. No other item may ever get that key.
    pub(super) returned_key: fn(&KeyValue) -> Bytes,
}

/// The consuming end of a queue.
#[derive(Debug)]
pub(super) struct Consumer {
    client: Client,
    layout: Layout,
    transfers: Transfers,
    /// Any task may dequeue, so this is behind a lock, which is held only briefly.
    returned: Mutex<Returned>,
}

/// Items that dropped calls have taken, and that the next calls take over.
#[derive(Debug, Default)]
struct Returned {
    waiting_calls: usize,
    items: VecDeque<KeyValue>,
}

impl Consumer {
    pub(super) fn new(client: &Client, name: &str, layout: Layout) -> Arc<Self> {
        let transfers = Transfers::new(client, name);
        Arc::new(Self { client: client.clone(), layout, transfers, returned: Mutex::default() })
    }

    fn returned(&self) -> MutexGuard<'_, Returned> {
        self.returned.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes the first item. If the queue is empty, waits for the next.
    pub(super) async fn dequeue(self: &Arc<Self>) -> Result<Bytes> {
        let client = &self.client;
        loop {
            if let Some(kv) = self.take_over().await? {
                return Ok(kv.value);
            }
            let (kv, _) = self.layout.items.wait_first_by(client, self.layout.order).await?;
            let full_key = full_key(client, &kv.key);
            let consumer = Arc::clone(self);
            let taking = client.pending_changes().run_to_completion(&full_key, async move {
                let is_taken = consumer.transfers.take(&kv).await?;
                let runtime = Handle::current();
                Ok(is_taken.then(|| TakenItem { consumer, kv: Some(kv), runtime }))
            });
            let progress = Progress::for_background_task();
            let taking = async { taking.await? };
            let item =
                client.caller().run_with_timeout(client.options(), &progress, taking).await?;
            // There is no item if another consumer was faster.
            if let Some(kv) = item.and_then(|mut item| item.kv.take()) {
                return Ok(kv.value);
            }
        }
    }

    /// Waits until the dropped calls have ended, and returns an item that one of them has taken.
    async fn take_over(self: &Arc<Self>) -> Result<Option<KeyValue>> {
        self.returned().waiting_calls += 1;
        let _waiting = WaitingCall { consumer: self, runtime: Handle::current() };
        let namespace = self.client.prefix();
        let is_item = |key: &Bytes| {
            key.strip_prefix(&namespace[..]).is_some_and(|key| self.layout.items.contains(key))
        };
        if self.client.pending_changes().any(is_item) {
            self.client.wait_for_pending_changes(is_item).await?;
        }
        Ok(self.returned().items.pop_front())
    }

    /// Puts the returned items back into the queue, unless a call waits for them.
    fn put_back_unwanted(self: &Arc<Self>, runtime: &Handle) {
        let mut returned = self.returned();
        if returned.waiting_calls > 0 {
            return;
        }
        for kv in returned.items.drain(..) {
            let key = (self.layout.returned_key)(&kv);
            let pending_guard = self.client.pending_changes().mark(full_key(&self.client, &key));
            let consumer = Arc::clone(self);
            runtime.spawn(async move {
                let item = Put::new(key, kv.value.clone()).lease(kv.lease);
                let Err(error) = consumer.transfers.put_back(item).await else { return };
                if error.is(api::Error::LeaseNotFound) {
                    // The item has expired.
                    return;
                }
                warn!(key = ?kv.key, %error, "failed to put an item back into its queue");
                consumer.returned().items.push_back(kv);
                drop(pending_guard);
                tokio::time::sleep(PUT_BACK_INTERVAL).await;
                consumer.put_back_unwanted(&Handle::current());
            });
        }
    }
}

/// An item that was taken out of the queue. If it is dropped before it is delivered, it goes to
/// another call or back into the queue.
struct TakenItem {
    consumer: Arc<Consumer>,
    kv: Option<KeyValue>,
    runtime: Handle,
}

impl Drop for TakenItem {
    fn drop(&mut self) {
        let Some(kv) = self.kv.take() else { return };
        self.consumer.returned().items.push_back(kv);
        self.consumer.put_back_unwanted(&self.runtime);
    }
}

/// A call that can take over a returned item.
struct WaitingCall<'a> {
    consumer: &'a Arc<Consumer>,
    runtime: Handle,
}

impl Drop for WaitingCall<'_> {
    fn drop(&mut self) {
        self.consumer.returned().waiting_calls -= 1;
        self.consumer.put_back_unwanted(&self.runtime);
    }
}

//! Queues for any number of producers and consumers. Each item is taken only once.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use api::mvccpb::event::EventType;
use bytes::Bytes;
use tokio::runtime::Handle;
use tracing::warn;

use super::key::{retry_transient, unique_key, wait_event};
use crate::call::Progress;
use crate::client::Client;
use crate::error::{Error, Result};
use crate::op::{Compare, Comparison, Delete, Get, Put, Txn};
use crate::watch::KeyValue;
use crate::{GetResponse, SortTarget};

/// A distributed FIFO queue.
#[derive(Clone, Debug)]
pub struct Queue {
    client: Client,
    prefix: String,
    returned_items: Arc<ReturnedItems>,
}

impl Queue {
    /// The queue of this name.
    #[must_use]
    pub fn new(client: &Client, prefix: &str) -> Self {
        Self { client: client.clone(), prefix: prefix.to_owned(), returned_items: Arc::default() }
    }

    /// Adds an item.
    ///
    /// If the future is dropped, the item may or may not be in the queue.
    ///
    /// # Errors
    /// If the request fails. [`Error::may_have_taken_effect`] indicates whether the item may be in
    /// the queue nevertheless.
    pub async fn enqueue(&self, value: impl Into<Vec<u8>>) -> Result<()> {
        let value = value.into();
        loop {
            let key = unique_key(&self.prefix);
            let is_new = Compare::version(key.clone(), Comparison::Equal, 0);
            let put = Put::new(key, value.clone());
            if self.client.txn().when(is_new).then(put).await?.succeeded {
                return Ok(());
            }
        }
    }

    /// Takes the oldest item out of the queue. Waits if the queue is empty.
    ///
    /// The future can be dropped without loss, for example by a `select!`. An item that it had
    /// already taken goes to the next call, or back to the end of the queue.
    ///
    /// # Errors
    /// If a request fails. [`Error::may_have_taken_effect`] indicates whether an item may have been
    /// taken out nevertheless.
    pub async fn dequeue(&self) -> Result<Bytes> {
        let get_first_item = || self.client.get(self.prefix.as_str()).first_by(SortTarget::Mod);
        dequeue(&self.client, &self.prefix, &self.returned_items, get_first_item).await
    }
}

/// A distributed priority queue. The lowest number comes first, and equal priorities are in FIFO
/// order.
#[derive(Clone, Debug)]
pub struct PriorityQueue {
    client: Client,
    prefix: String,
    returned_items: Arc<ReturnedItems>,
}

impl PriorityQueue {
    /// The queue of this name.
    #[must_use]
    pub fn new(client: &Client, prefix: &str) -> Self {
        let prefix = format!("{prefix}/");
        Self { client: client.clone(), prefix, returned_items: Arc::default() }
    }

    /// Adds an item.
    ///
    /// If the future is dropped, the item may or may not be in the queue.
    ///
    /// # Errors
    /// If the request fails. [`Error::may_have_taken_effect`] indicates whether the item may be in
    /// the queue nevertheless.
    pub async fn enqueue(&self, value: impl Into<Vec<u8>>, priority: u16) -> Result<()> {
        let prefix = format!("{}{priority:05}", self.prefix);
        put_in_sequence(&self.client, &prefix, value.into()).await
    }

    /// Takes the first item out of the queue. Waits if the queue is empty.
    ///
    /// The future can be dropped without loss, for example by a `select!`. An item that it had
    /// already taken goes to the next call, or back to its place in the queue.
    ///
    /// # Errors
    /// If a request fails. [`Error::may_have_taken_effect`] indicates whether an item may have been
    /// taken out nevertheless.
    pub async fn dequeue(&self) -> Result<Bytes> {
        let get_first_item = || self.client.get(self.prefix.as_str()).first_by(SortTarget::Key);
        dequeue(&self.client, &self.prefix, &self.returned_items, get_first_item).await
    }
}

/// Takes the item that `get_first_item` finds. If the queue is empty, waits for the next item.
async fn dequeue(
    client: &Client,
    prefix: &str,
    returned_items: &Arc<ReturnedItems>,
    get_first_item: impl Fn() -> Get<Client>,
) -> Result<Bytes> {
    let full_prefix = Bytes::from([&client.prefix(), prefix.as_bytes()].concat());
    loop {
        if client.pending_changes().any(|key| key.starts_with(&full_prefix)) {
            let waiting = WaitingCall::new(returned_items);
            client.wait_for_pending_changes(|key| key.starts_with(&full_prefix)).await?;
            if let Some(item) = waiting.take() {
                return Ok(item.deliver());
            }
        }
        let response: GetResponse = get_first_item().await?;
        let kv = match response.kvs.first() {
            Some(kv) => kv.clone(),
            None => {
                let since = response.header().revision.saturating_add(1);
                let watch = client.watch(prefix).prefix().start_revision(since);
                let Some(event) = wait_event(watch, EventType::Put).await? else { continue };
                event.kv.ok_or(Error::Unexpected("an event without a key"))?
            }
        };
        let full_key = Bytes::from([&client.prefix(), &kv.key[..]].concat());
        let claiming = take(client.without_timeout(), kv, Arc::clone(returned_items));
        let claiming = client.pending_changes().run_to_completion(&full_key, claiming);
        let claiming = async { claiming.await? };
        // This returns `None` if another consumer was faster.
        let item = client
            .caller()
            .run_with_timeout(client.options(), &Progress::for_background_task(), claiming)
            .await?;
        if let Some(item) = item {
            return Ok(item.deliver());
        }
    }
}

/// Takes an item out of the queue. Returns `None` if it was changed or taken since it was read.
async fn take(
    client: Client,
    kv: KeyValue,
    returned_items: Arc<ReturnedItems>,
) -> Result<Option<ClaimedItem>> {
    let unchanged = Compare::mod_revision(kv.key.clone(), Comparison::Equal, kv.mod_revision);
    let delete = Txn::new().when(unchanged).then(Delete::new(kv.key.clone()));
    let is_claimed = client.txn_once(delete).await?.succeeded;
    if !is_claimed {
        return Ok(None);
    }
    Ok(Some(ClaimedItem { client, kv: Some(kv), returned_items, runtime: Handle::current() }))
}

/// An item that was taken out of the queue. If it is dropped before it is delivered, it goes to
/// another call or back into the queue.
#[derive(Debug)]
struct ClaimedItem {
    client: Client,
    kv: Option<KeyValue>,
    returned_items: Arc<ReturnedItems>,
    runtime: Handle,
}

impl ClaimedItem {
    fn deliver(mut self) -> Bytes {
        self.kv.take().unwrap_or_default().value
    }
}

impl Drop for ClaimedItem {
    fn drop(&mut self) {
        let Some(kv) = self.kv.take() else { return };
        let mut state = self.returned_items.state();
        if state.waiting_calls > 0 {
            let client = self.client.clone();
            let returned_items = Arc::clone(&self.returned_items);
            let runtime = self.runtime.clone();
            state.items.push_back(Self { client, kv: Some(kv), returned_items, runtime });
            return;
        }
        drop(state);
        let client = self.client.clone();
        let name = Bytes::from([&client.prefix(), &kv.key[..]].concat());
        let pending_guard = client.pending_changes().mark(name);
        self.runtime.spawn(async move {
            let is_new = Compare::version(kv.key.clone(), Comparison::Equal, 0);
            let put = Put::new(kv.key.clone(), kv.value).lease(kv.lease);
            let put = Txn::new().when(is_new).then(put);
            if let Err(error) =
                retry_transient(&client, || client.txn_idempotent(put.clone())).await
            {
                warn!(key = ?kv.key, %error, "failed to put an item back into its queue");
            }
            drop(pending_guard);
        });
    }
}

/// Items that cancelled calls have dequeued, kept for the calls that wait behind them. Any task may
/// dequeue, so they are behind a lock, which is held only briefly.
#[derive(Debug, Default)]
struct ReturnedItems(Mutex<ReturnedState>);

#[derive(Debug, Default)]
struct ReturnedState {
    waiting_calls: usize,
    items: VecDeque<ClaimedItem>,
}

impl ReturnedItems {
    fn state(&self) -> MutexGuard<'_, ReturnedState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A call that waits until dropped calls have ended, and can take over their items.
struct WaitingCall<'a>(&'a ReturnedItems);

impl<'a> WaitingCall<'a> {
    fn new(returned_items: &'a ReturnedItems) -> Self {
        returned_items.state().waiting_calls += 1;
        Self(returned_items)
    }

    fn take(&self) -> Option<ClaimedItem> {
        self.0.state().items.pop_front()
    }
}

impl Drop for WaitingCall<'_> {
    fn drop(&mut self) {
        let mut state = self.0.state();
        state.waiting_calls -= 1;
        // When no call waits any more, the remaining items go back into the queue.
        let remaining = if state.waiting_calls == 0 {
            std::mem::take(&mut state.items)
        } else {
            VecDeque::new()
        };
        drop(state);
        drop(remaining);
    }
}

/// Creates a key below the prefix. Its number is the highest existing one plus one.
async fn put_in_sequence(client: &Client, prefix: &str, value: Vec<u8>) -> Result<()> {
    // This key changes with each new number. So a client that has read the queue earlier can't use
    // a number again that was used and deleted since.
    let sequence_guard_key = format!("__{prefix}");
    loop {
        let response = client.get(prefix).last_by(SortTarget::Key).await?;
        let number = match response.kvs.first() {
            None => 0,
            Some(kv) => {
                let name = kv.key.rsplit(|&byte| byte == b'/').next().unwrap_or_default();
                let number =
                    std::str::from_utf8(name).ok().and_then(|name| name.parse::<u64>().ok());
                let number = number.and_then(|number| number.checked_add(1));
                number.ok_or(Error::Unexpected("a queue key without a sequence number"))?
            }
        };
        let since = response.header().revision.saturating_add(1);
        let response = client
            .txn()
            .when(Compare::mod_revision(sequence_guard_key.as_str(), Comparison::Less, since))
            .then(Put::new(sequence_guard_key.as_str(), ""))
            .then(Put::new(format!("{prefix}/{number:016}"), value.clone()))
            .await?;
        if response.succeeded {
            return Ok(());
        }
    }
}

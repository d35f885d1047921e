//! Queues for any number of producers and consumers. Each item is taken only once.

mod consumer;
mod transfer;

use std::sync::Arc;

use bytes::Bytes;

use super::key::unique_key;
use super::key_set::{KeySet, is_number};
use crate::SortTarget;
use crate::client::Client;
use crate::error::{Error, Result};
use crate::op::{Compare, Comparison, Put};
use crate::watch::KeyValue;
use consumer::{Consumer, Layout};

/// The number of digits of a priority, at least.
const PRIORITY_DIGITS: usize = 5;

/// The number of digits of an item's number within its priority.
const SEQUENCE_DIGITS: usize = 16;

/// A distributed FIFO queue. Its items have the keys `<name>/<time in nanoseconds>`.
#[derive(Clone, Debug)]
pub struct Queue {
    client: Client,
    name: String,
    consumer: Arc<Consumer>,
}

impl Queue {
    /// The queue of this name.
    #[must_use]
    pub fn new(client: &Client, name: &str) -> Self {
        // The items of the priority queue `m` are below names such as `m/00001`.
        let items = match name.rsplit_once('/') {
            Some((_, last)) if is_priority(last.as_bytes()) => KeySet::new(name, is_time),
            _ => KeySet::numbered(name),
        };
        let layout = Layout { items, order: SortTarget::Mod, returned_key: |kv| kv.key.clone() };
        let consumer = Consumer::new(client, name, layout);
        Self { client: client.clone(), name: name.to_owned(), consumer }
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
            let key = unique_key(&self.name);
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
    /// If a request fails. No item is lost then, unless the user may not write below
    /// `__<name>/receipts/` or the cluster is out of space; [`Error::may_have_taken_effect`] is
    /// true in that case.
    pub async fn dequeue(&self) -> Result<Bytes> {
        self.consumer.dequeue().await
    }
}

/// A distributed priority queue. The lowest number comes first, and equal priorities are in FIFO
/// order. Its items have the keys `<name>/<priority>/<sequence number>`.
#[derive(Clone, Debug)]
pub struct PriorityQueue {
    client: Client,
    name: String,
    consumer: Arc<Consumer>,
}

impl PriorityQueue {
    /// The queue of this name.
    #[must_use]
    pub fn new(client: &Client, name: &str) -> Self {
        let items = KeySet::new(name, is_priority_and_place);
        let layout = Layout { items, order: SortTarget::Key, returned_key: key_at_front };
        let consumer = Consumer::new(client, name, layout);
        Self { client: client.clone(), name: name.to_owned(), consumer }
    }

    /// Adds an item.
    ///
    /// If the future is dropped, the item may or may not be in the queue.
    ///
    /// # Errors
    /// If the request fails. [`Error::may_have_taken_effect`] indicates whether the item may be in
    /// the queue nevertheless.
    pub async fn enqueue(&self, value: impl Into<Vec<u8>>, priority: u16) -> Result<()> {
        let name = format!("{}/{priority:0PRIORITY_DIGITS$}", self.name);
        put_in_sequence(&self.client, &name, value.into()).await
    }

    /// Takes the first item out of the queue. Waits if the queue is empty.
    ///
    /// The future can be dropped without loss, for example by a `select!`. An item that it had
    /// already taken goes to the next call, or back to its place in the queue.
    ///
    /// # Errors
    /// As [`Queue::dequeue`].
    pub async fn dequeue(&self) -> Result<Bytes> {
        self.consumer.dequeue().await
    }
}

/// Whether this is what follows the name of a priority queue in the key of an item.
fn is_priority_and_place(suffix: &[u8]) -> bool {
    let mut parts = suffix.splitn(2, |&byte| byte == b'/');
    parts.next().is_some_and(is_priority) && parts.next().is_some_and(is_place)
}

fn is_priority(part: &[u8]) -> bool {
    part.len() >= PRIORITY_DIGITS && is_number(part)
}

/// Whether this is a time in nanoseconds, which has 19 digits, and not a sequence number.
fn is_time(part: &[u8]) -> bool {
    is_number(part) && !is_place(part)
}

/// Whether this is what follows the priority: a sequence number, or the form of [`key_at_front`].
fn is_place(place: &[u8]) -> bool {
    let is_sequence_number = |part: &[u8]| part.len() == SEQUENCE_DIGITS && is_number(part);
    match place.split(|&byte| byte == b'/').collect::<Vec<_>>()[..] {
        [number] => is_sequence_number(number),
        [[b'-', revision @ ..], number] => is_number(revision) && is_sequence_number(number),
        _ => false,
    }
}

/// Returns `<name>/<priority>/-<revision of the item's creation>/<sequence number>`.
///
/// The numbers start again when a priority has no items, so a producer may be about to use the
/// item's old key. This one sorts before all numbers, and still ends with a number, which clientv3
/// expects of the last key.
fn key_at_front(kv: &KeyValue) -> Bytes {
    let (directory, number) = kv.key.split_at(kv.key.len() - SEQUENCE_DIGITS);
    let parent = directory.rsplit(|&byte| byte == b'/').nth(1);
    if parent.is_some_and(|parent| parent.starts_with(b"-")) {
        return kv.key.clone();
    }
    [directory, format!("-{:019}/", kv.create_revision).as_bytes(), number].concat().into()
}

/// Creates a key below the name. Its number is that of the last key plus one.
async fn put_in_sequence(client: &Client, name: &str, value: Vec<u8>) -> Result<()> {
    // This key changes with each new number. So a client that has read the queue earlier can't use
    // a number again that was used and deleted since.
    let sequence_guard_key = format!("__{name}");
    let items = KeySet::new(name, is_place);
    loop {
        let last = items.find(client, |get| get.last_by(SortTarget::Key)).await?;
        let number = match last.kv {
            None => 0,
            Some(kv) => {
                let digits = String::from_utf8_lossy(&kv.key[kv.key.len() - SEQUENCE_DIGITS..]);
                let number = digits.parse::<u64>();
                number.map_err(|_| Error::Unexpected("a queue key without a sequence number"))? + 1
            }
        };
        let since = last.revision.saturating_add(1);
        let response = client
            .txn()
            .when(Compare::mod_revision(sequence_guard_key.as_str(), Comparison::Less, since))
            .then(Put::new(sequence_guard_key.as_str(), ""))
            .then(Put::new(format!("{name}/{number:0SEQUENCE_DIGITS$}"), value.clone()))
            .await?;
        if response.succeeded {
            return Ok(());
        }
    }
}

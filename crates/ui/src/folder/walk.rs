//! Goes through the keys of a plan in batches that fit into a transaction, and finds the action for
//! each.

use std::collections::VecDeque;

use bytes::Bytes;
use client::{EtcdError, Get, GetResponse, KeyValue, OpResponse, ResponseOp};

use super::plan::{Action, Operation, Plan};
use crate::error::Result;
use crate::store::{Fields, KeySpan, Scan, Store};

/// By default, a transaction may have 128 comparisons and 128 operations. A renamed key takes two
/// of each, and the span one more.
const BATCH_KEYS: usize = 63;
/// A deletion takes one comparison and one operation, but the member reads each value for the
/// comparison.
const DELETE_BATCH_KEYS: usize = 256;
/// Below the 1.5 MiB that a member accepts by default.
const BATCH_BYTES: usize = 1 << 20;
/// After the first batch, the source is read ahead up to this many keys or bytes, since each read
/// opens a stream.
const READ_AHEAD_KEYS: usize = 4096;
const READ_AHEAD_BYTES: usize = 4 << 20;

/// A key of the source, and what happens to it.
#[derive(Debug)]
pub(super) struct Item {
    /// For an import, the lease is that of the target key.
    pub(super) source: KeyValue,
    pub(super) target: Option<Bytes>,
    /// The last revision that wrote the target key; 0 if it does not exist.
    pub(super) target_revision: i64,
    pub(super) action: Action,
}

#[derive(Debug)]
pub(super) struct Batch {
    pub(super) items: Vec<Item>,
    /// The part of the source folder that has exactly these keys; `None` for an import.
    pub(super) span: Option<KeySpan>,
}

impl Batch {
    /// The keys of the cluster that were written after `revision`.
    pub(super) fn changed_after(&self, revision: i64) -> impl Iterator<Item = Bytes> {
        self.items.iter().flat_map(move |item| {
            let is_source_changed = self.span.is_some() && item.source.mod_revision > revision;
            let source = if is_source_changed { Some(item.source.key.clone()) } else { None };
            let target = if item.target_revision > revision { item.target.clone() } else { None };
            source.into_iter().chain(target)
        })
    }
}

pub(super) struct BatchIterator<'a> {
    store: &'a Store,
    plan: &'a Plan,
    /// 0 reads the newest revision, so that a compaction does not end a long operation.
    revision: i64,
    scan: Scan<'a>,
    /// The keys that were read from the source and are in no batch yet.
    buffer: VecDeque<KeyValue>,
    /// The part of the source folder that is in no batch yet.
    remaining: KeySpan,
    /// The number of keys that were read from the source.
    keys_read: usize,
    /// The most keys in a batch.
    keys_max: usize,
}

impl<'a> BatchIterator<'a> {
    pub(super) fn new(store: &'a Store, plan: &'a Plan, revision: i64) -> Self {
        let remaining = KeySpan::of_prefix(&plan.source);
        let fields = if plan.target.is_some() { Fields::All } else { Fields::KeysOnly };
        let scan = Scan::new(store, vec![remaining.clone()], fields, revision);
        let keys_max = if plan.target.is_some() { BATCH_KEYS } else { DELETE_BATCH_KEYS };
        let buffer = VecDeque::new();
        Self { store, plan, revision, scan, buffer, remaining, keys_read: 0, keys_max }
    }

    /// Takes back the last batch, which exceeds a member's limits, and halves all further ones.
    pub(super) fn shrink(&mut self, batch: Batch) {
        self.keys_max = batch.items.len().div_ceil(2);
        if let Some(span) = batch.span {
            self.remaining.start = span.start;
        }
        for item in batch.items.into_iter().rev() {
            self.buffer.push_front(item.source);
        }
    }

    pub(super) async fn next(&mut self) -> Result<Option<Batch>> {
        let keys_max = self.keys_max;
        if self.buffer.is_empty() {
            self.read_ahead(if self.keys_read == 0 { keys_max } else { READ_AHEAD_KEYS }).await?;
        }
        let action =
            if self.plan.operation == Operation::Export { Action::Export } else { Action::Delete };
        let mut items = Vec::new();
        let mut bytes = 0;
        while let Some(source) = self.buffer.pop_front() {
            let target = self.plan.target_of(&source.key);
            // A key appears in a comparison, in an operation, and in the read after a failed
            // comparison.
            bytes +=
                source.value.len() + 3 * (source.key.len() + target.as_ref().map_or(0, Bytes::len));
            if items.len() == keys_max || (bytes > BATCH_BYTES && !items.is_empty()) {
                self.buffer.push_front(source);
                break;
            }
            items.push(Item { source, target, target_revision: 0, action });
        }
        if items.is_empty() {
            return Ok(None);
        }
        if self.plan.target.is_some() {
            self.compare_with_targets(&mut items).await?;
        }
        let span = if self.plan.file.is_none() { Some(self.take_span()) } else { None };
        Ok(Some(Batch { items, span }))
    }

    async fn read_ahead(&mut self, keys: usize) -> Result<()> {
        if let Some(file) = &self.plan.file {
            self.buffer.extend(file.entries.iter().skip(self.keys_read).take(keys).map(|entry| {
                KeyValue {
                    key: entry.key.clone(),
                    value: entry.value.clone(),
                    ..KeyValue::default()
                }
            }));
        } else {
            let mut bytes = 0;
            while self.buffer.len() <= keys && bytes < READ_AHEAD_BYTES {
                let Some(chunk) = self.scan.next().await? else { break };
                bytes += chunk.iter().map(|kv| kv.key.len() + kv.value.len()).sum::<usize>();
                self.buffer.extend(chunk);
            }
            self.scan.cancel_stream();
        }
        self.keys_read += self.buffer.len();
        Ok(())
    }

    /// The span from the end of the last batch to the next key. The spans leave no gap in which a
    /// new key could hide.
    fn take_span(&mut self) -> KeySpan {
        let mut span = self.remaining.clone();
        if let Some(next) = self.buffer.front().map(|kv| &kv.key).or(self.scan.position()) {
            span.end = Some(next.clone());
            self.remaining.start = next.clone();
        }
        span
    }

    /// The targets may be far larger than their sources, so they are read in smaller transactions
    /// if one turns out too large.
    async fn compare_with_targets(&self, mut items: &mut [Item]) -> Result<()> {
        let mut keys_max = items.len();
        while !items.is_empty() {
            let count = keys_max.min(items.len());
            match self.compare_at_once(&mut items[..count]).await {
                Ok(()) => items = &mut items[count..],
                Err(error) if exceeds_limit(&error) && count > 1 => keys_max = count.div_ceil(8),
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }

    async fn compare_at_once(&self, items: &mut [Item]) -> client::Result<()> {
        let bytes_max = if items.len() > 1 { READ_AHEAD_BYTES } else { usize::MAX };
        let mut txn = self.store.client.with_receive_bytes_max(bytes_max).txn();
        for target in items.iter().filter_map(|item| item.target.clone()) {
            txn = txn.then(Get::new(target).revision(self.revision));
        }
        let responses = txn.await?.responses;
        if responses.len() != items.len() {
            return Err(client::Error::Unexpected("too few results of a transaction"));
        }
        for (item, response) in items.iter_mut().zip(responses) {
            let current = range_response(response)?.kvs.pop();
            let source = &mut item.source;
            let file = self.plan.file.as_ref();
            if file.is_some() {
                source.lease = current.as_ref().map_or(0, |current| current.lease);
            }
            let Some(current) = current else {
                item.action = Action::Create;
                continue;
            };
            item.target_revision = current.mod_revision;
            item.action = if current.value == source.value && current.lease == source.lease {
                Action::Same
            } else if file.is_some_and(|file| file.was_exported_with(&source.key, &current.value)) {
                Action::Update
            } else {
                Action::Conflict
            };
        }
        Ok(())
    }
}

/// Whether a transaction has failed only because of its size, or that of its response.
pub(super) fn exceeds_limit(error: &client::Error) -> bool {
    error.is_too_large() || error.is(EtcdError::TooManyOps)
}

/// The result of a read in a transaction.
pub(super) fn range_response(response: ResponseOp) -> client::Result<GetResponse> {
    OpResponse::try_from(response)?.try_into()
}

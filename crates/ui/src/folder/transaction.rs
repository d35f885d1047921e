//! The transaction that writes a batch if none of its keys has changed since it was read.

use bytes::Bytes;
use client::{Client, Compare, Comparison, Delete, Get, Put, ResponseOp};

use super::LISTED_KEYS_MAX;
use super::plan::{Action, OnConflict, Operation, Plan};
use super::walk::{Batch, range_response};

/// How a transaction ended.
#[derive(Debug)]
pub(super) enum Commit {
    /// The batch is done, at this revision if there was anything to write.
    Done(Option<i64>),
    /// Nothing was written, because these keys have changed.
    Changed(Vec<Bytes>),
}

pub(super) async fn commit(
    client: &Client,
    plan: &Plan,
    batch: &Batch,
    on_conflict: OnConflict,
) -> client::Result<Commit> {
    let mut txn = client.txn();
    let mut has_writes = false;
    if let Some(span) = &batch.span {
        // This fails for a key that was changed or created after the preview, but not for a deleted
        // one.
        let is_unchanged =
            Compare::mod_revision(span.start.clone(), Comparison::Less, plan.revision + 1);
        let keys = Get::new(span.start.clone()).range(span.range_end()).keys_only();
        let limit = i64::try_from(batch.items.len() + LISTED_KEYS_MAX).unwrap_or(i64::MAX);
        txn = txn.when(is_unchanged.range(span.range_end())).otherwise(keys.limit(limit));
        if plan.operation == Operation::Delete {
            txn = txn.then(Delete::new(span.start.clone()).range(span.range_end()));
            has_writes = true;
        }
    }
    for item in batch.items.iter().filter(|item| !on_conflict.skips(item.action)) {
        let (source, Some(target)) = (&item.source, &item.target) else { continue };
        let has_revision =
            |key: &Bytes, revision| Compare::mod_revision(key.clone(), Comparison::Equal, revision);
        txn = txn.when(has_revision(target, item.target_revision));
        txn = txn.otherwise(Get::new(target.clone()).keys_only());
        if batch.span.is_some() {
            txn = txn.when(has_revision(&source.key, source.mod_revision));
        }
        if item.action != Action::Same {
            txn = txn.then(Put::new(target.clone(), source.value.clone()).lease(source.lease));
            has_writes = true;
        }
        if plan.operation == Operation::Rename {
            txn = txn.then(Delete::new(source.key.clone()));
            has_writes = true;
        }
    }
    if !has_writes {
        return Ok(Commit::Done(None));
    }
    let response = txn.await?;
    if response.succeeded {
        return Ok(Commit::Done(Some(response.header.unwrap_or_default().revision)));
    }
    Ok(Commit::Changed(changed_keys(plan, batch, on_conflict, response.responses)))
}

/// The keys that made a transaction fail, from the reads of its failure branch.
fn changed_keys(
    plan: &Plan,
    batch: &Batch,
    on_conflict: OnConflict,
    reads: Vec<ResponseOp>,
) -> Vec<Bytes> {
    let mut reads = reads.into_iter().map(|read| range_response(read).unwrap_or_default());
    let mut changed_keys = Vec::new();
    if batch.span.is_some()
        && let Some(source_range) = reads.next()
    {
        let modified = source_range.kvs.iter().filter(|kv| kv.mod_revision > plan.revision);
        changed_keys.extend(modified.map(|kv| kv.key.clone()));
        let is_deleted =
            |key: &Bytes| !source_range.more && source_range.kvs.iter().all(|kv| kv.key != key);
        changed_keys
            .extend(batch.items.iter().map(|item| item.source.key.clone()).filter(is_deleted));
    }
    for (item, read) in batch.items.iter().filter(|item| !on_conflict.skips(item.action)).zip(reads)
    {
        if read.kvs.first().map_or(0, |kv| kv.mod_revision) != item.target_revision {
            changed_keys.extend(item.target.clone());
        }
    }
    changed_keys
}

//! The writer's side of the protocol.

use std::collections::BTreeSet;

use api::etcdserverpb::TxnRequest;
use api::etcdserverpb::request_op::Request;
use api::mvccpb::KeyValue;
use bytes::Bytes;
use tokio::task::JoinSet;

use super::cache::Cache;
use super::holder::{RETRY_BACKOFF, may_resume, watch_leases};
use super::protocol::{self, KeySpan, LeaseKeys};
use crate::client::Client;
use crate::error::{Error, Result};
use crate::op::{Get, GetResponse, OpResponse, Txn, TxnResponse};

/// How many lease keys are marked at the same time.
const MARKS_IN_FLIGHT_MAX: usize = 128;

/// Sends a transaction on the condition that no client serves any key that it may write. While one
/// does, asks it to release its lease, and tries again.
///
/// DIFF(etcd): a write is sent once, even for a key without a lease, and is not retried after a
/// failure.
pub(super) async fn send(
    client: &Client,
    lease_keys: &LeaseKeys,
    mut cache: Option<&Cache>,
    request: TxnRequest,
) -> Result<TxnResponse> {
    let mut guarded = BTreeSet::new();
    collect_guarded(lease_keys, &request, &mut guarded);
    loop {
        let mut txn = client.txn().then(Txn { request: request.clone(), client: () });
        // Only the first attempt keeps the client's own leases. After a conflict, it gives them up
        // like any holder, or else its own reads could starve the write.
        let cache = cache.take();
        let mut kept = Vec::new();
        for span in &guarded {
            let key = lease_keys.leased_key(&span.start).filter(|_| span.end.is_empty());
            let lease_revision = cache.zip(key).map_or(0, |(cache, key)| cache.begin_write(key));
            txn = if lease_revision == 0 {
                txn.when(protocol::are_free(span))
            } else {
                kept.extend(cache.zip(key));
                txn.when(protocol::is_unchanged(span.start.clone(), lease_revision))
            };
            txn = txn.otherwise(Get::new(span.start.clone()).range(span.end.clone()));
        }
        let TxnResponse { header, succeeded, responses } = txn.await?;
        if succeeded {
            kept.into_iter().for_each(|(cache, key)| cache.end_write(key));
            let response = OpResponse::try_from(responses.into_iter().next().unwrap_or_default())?;
            return Ok(TxnResponse { header, ..response.try_into()? });
        }
        let mut leases = Vec::new();
        for response in responses {
            let found = GetResponse::try_from(OpResponse::try_from(response)?)?;
            leases.extend(found.kvs.into_iter().filter(|lease| lease.lease != 0));
        }
        let revision = header.unwrap_or_default().revision;
        revoke(client, &leases, revision).await.map_err(Error::into_not_sent)?;
    }
}

/// Collects the lease keys that must be free for a transaction: those of the keys that it may
/// write, and those that it may delete, which would end a lease without its holder's consent.
fn collect_guarded(lease_keys: &LeaseKeys, txn: &TxnRequest, guarded: &mut BTreeSet<KeySpan>) {
    for op in txn.success.iter().chain(&txn.failure) {
        match &op.request {
            Some(Request::RequestPut(put)) => {
                let span = KeySpan { start: put.key.clone(), end: Bytes::new() };
                guarded.insert(lease_keys.of_span(&span));
            }
            Some(Request::RequestDeleteRange(delete)) => {
                let span = KeySpan { start: delete.key.clone(), end: delete.range_end.clone() };
                guarded.insert(lease_keys.of_span(&span));
                guarded.extend(lease_keys.within(&span));
            }
            Some(Request::RequestTxn(txn)) => collect_guarded(lease_keys, txn, guarded),
            Some(Request::RequestRange(_)) | None => {}
        }
    }
}

/// Asks for the leases that existed at `revision`, and waits until the write is worth another
/// attempt. Its conditions then show which leases remain.
async fn revoke(client: &Client, leases: &[KeyValue], revision: i64) -> Result<()> {
    let Some(last) = leases.last() else { return Ok(()) };
    for leases in leases.chunks(MARKS_IN_FLIGHT_MAX) {
        let mut marks = JoinSet::new();
        for lease in leases {
            let client = client.clone();
            let mark = protocol::mark(lease);
            marks.spawn(async move { client.txn_idempotent(mark).await });
        }
        while let Some(marked) = marks.join_next().await {
            marked.map_err(|_| Error::stopped())??;
        }
    }
    let watch = watch_leases(client, last.key.clone()).start_revision(revision.saturating_add(1));
    let released = async {
        let mut watcher = watch.await?;
        while let Some(response) = watcher.next().await {
            // The event of a deletion has no lease.
            if response?.events.iter().any(|event| event.kv().lease != last.lease) {
                break;
            }
        }
        Ok(())
    };
    match released.await {
        Err(Error::Compacted { .. }) => Ok(()),
        Err(error) if may_resume(&error) => {
            tokio::time::sleep(RETRY_BACKOFF).await;
            Ok(())
        }
        result => result,
    }
}

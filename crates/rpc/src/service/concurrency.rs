//! What locks and elections have in common, like etcd's package `concurrency`: a client that makes
//! internal calls, and the requests for them.

mod contender;

use api::etcdserverpb as pb;
use api::mvccpb::KeyValue;
use api::mvccpb::event::EventType;
use api::range::prefix_end;
use api::service::Rpc;
use api::{Code, Error, Status};
use apply::Outcome;
use bytes::Bytes;
use pb::compare::{CompareResult, CompareTarget, TargetUnion};
use pb::range_request::{SortOrder, SortTarget};
use pb::request_op::Request;
use pb::response_op::Response;
use pb::watch_request::RequestUnion;
use prost::Message;
use tokio::sync::oneshot;

pub(super) use self::contender::{Win, contend};
use super::Result;
use crate::task::Cancelled;
use crate::task::internal_client::{InternalClient, Origin, Responses};

/// TTL in seconds of the session lease that is created if a request for a lock or an election names
/// none.
const SESSION_TTL: i64 = 60;

/// A revision that no key has. A key that does not exist has 0.
pub(super) const NO_REVISION: i64 = -1;

/// The factor by which a search for a contender reads more keys when it has found only those of
/// other names.
const SEARCH_GROWTH: i64 = 16;

/// Makes the internal RPCs that implement a lock or an election. If one fails, the client gets the
/// code `Unknown`, as in etcd, where the error of the inner client is no longer a gRPC status.
#[derive(Clone, Debug)]
pub(super) struct Client {
    internal_client: InternalClient,
}

/// The first key-value pair of a range, and the header of the response.
#[derive(Debug)]
pub(super) struct FirstKeyValue {
    pub(super) header: pb::ResponseHeader,
    pub(super) kv: Option<KeyValue>,
}

impl Client {
    pub(super) fn new(internal_client: InternalClient) -> Self {
        Self { internal_client }
    }

    /// The client with which a contender that has failed or given up leaves the wait queue.
    fn for_cleanup(&self) -> Self {
        Self::new(self.internal_client.for_rollback())
    }

    async fn call<M: Message + Default>(&self, rpc: Rpc, request: &impl Message) -> Result<M> {
        let request = Bytes::from(request.encode_to_vec());
        let response = self
            .internal_client
            .unary(Origin::Internal(rpc), request)
            .await
            .map_err(as_unknown_status)?;
        decode(&response)
    }

    /// The lease of a session: the one that the client has named, or a new one.
    async fn session(&self, lease: i64) -> Result<i64> {
        if lease != 0 {
            return Ok(lease);
        }
        let request = pb::LeaseGrantRequest { ttl: SESSION_TTL, id: 0 };
        let granted: pb::LeaseGrantResponse = self.call(Rpc::LeaseGrant, &request).await?;
        Ok(granted.id)
    }

    pub(super) async fn txn(&self, request: &pb::TxnRequest) -> Result<pb::TxnResponse> {
        self.call(Rpc::KvTxn, request).await
    }

    /// See [`InternalClient::write`].
    async fn txn_with_listener(
        &self,
        request: &pb::TxnRequest,
        listener: oneshot::Sender<Outcome>,
    ) -> Result<pb::TxnResponse> {
        let write =
            self.internal_client.write(Rpc::KvTxn, request.encode_to_vec().into(), listener);
        decode(&write.await.map_err(as_unknown_status)?)
    }

    async fn range(&self, request: &pb::RangeRequest) -> Result<FirstKeyValue> {
        let response: pb::RangeResponse = self.call(Rpc::KvRange, request).await?;
        let header = response.header.unwrap_or_default();
        Ok(FirstKeyValue { header, kv: response.kvs.into_iter().next() })
    }

    pub(super) async fn delete(&self, key: &Bytes) -> Result<pb::ResponseHeader> {
        let request = pb::DeleteRangeRequest { key: key.clone(), ..Default::default() };
        let deleted: pb::DeleteRangeResponse = self.call(Rpc::KvDeleteRange, &request).await?;
        Ok(deleted.header.unwrap_or_default())
    }

    /// Deletes a key if its last change has this revision.
    async fn delete_unchanged(&self, key: &Bytes, revision: i64) -> Result<pb::TxnResponse> {
        let is_unchanged = pb::Compare {
            target: CompareTarget::Mod.into(),
            target_union: Some(TargetUnion::ModRevision(revision)),
            ..created_at(key, 0)
        };
        let delete = pb::DeleteRangeRequest { key: key.clone(), ..Default::default() };
        let delete = pb::RequestOp { request: Some(Request::RequestDeleteRange(delete)) };
        let compare = vec![is_unchanged];
        self.txn(&pb::TxnRequest { compare, success: vec![delete], failure: Vec::new() }).await
    }

    /// Deletes a winner's key, unless it was not created at `create_revision`. Without that, it is
    /// the key that exists now.
    ///
    /// The key is read first, and the deletion compares what was read while the client still
    /// waited. So a call that is delayed cannot release what its client has won since giving up.
    /// The first read is serializable, since the deletion fails if it was stale.
    // DIFF(etcd): etcd's deletion takes effect however late it comes.
    pub(super) async fn release(
        &self,
        mut cancelled: Cancelled,
        key: &Bytes,
        mut create_revision: Option<i64>,
    ) -> Result<pb::ResponseHeader> {
        let request = get(key);
        let local = serializable(&request);
        if let Ok(FirstKeyValue { kv: Some(kv), .. }) =
            until_cancelled(&mut cancelled, self.range(&local)).await
            && create_revision.is_none_or(|revision| revision == kv.create_revision)
        {
            let response = self.delete_unchanged(key, kv.mod_revision).await?;
            if response.succeeded {
                return Ok(response.header.unwrap_or_default());
            }
        }
        loop {
            let FirstKeyValue { header, kv } =
                until_cancelled(&mut cancelled, self.range(&request)).await?;
            let Some(kv) = kv else { return Ok(header) };
            if *create_revision.get_or_insert(kv.create_revision) != kv.create_revision {
                return Ok(header);
            }
            let response = self.delete_unchanged(key, kv.mod_revision).await?;
            if response.succeeded {
                return Ok(response.header.unwrap_or_default());
            }
        }
    }

    /// Watches the keys from `key` to `range_end`, or `key` alone if that is empty.
    pub(super) async fn watch(&self, key: Bytes, range_end: Bytes, start_revision: i64) -> Watch {
        let (requests, responses) = self.internal_client.bidi(Origin::Internal(Rpc::Watch));
        let create =
            pb::WatchCreateRequest { key, range_end, start_revision, ..Default::default() };
        let request = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
        requests.send(request.encode_to_vec().into()).await;
        Watch { responses }
    }

    /// The oldest contender with this prefix, with its value.
    pub(super) async fn winner(&self, prefix: &Bytes) -> Result<FirstKeyValue> {
        self.find_contender(pb::RangeRequest { keys_only: false, ..first_created(prefix) }).await
    }

    /// The newest contender with this prefix that was created before this revision.
    pub(super) async fn predecessor(&self, prefix: &Bytes, revision: i64) -> Result<FirstKeyValue> {
        self.find_contender(created_before(prefix, revision)).await
    }

    /// Whether a contender with this prefix, created before `revision`, still exists. Later keys
    /// have higher revisions, so a member that has applied `revision` and finds no such contender
    /// need not ask a quorum.
    pub(super) async fn has_predecessor(&self, prefix: &Bytes, revision: i64) -> Result<bool> {
        let local = self.find_contender(serializable(&created_before(prefix, revision))).await;
        if local.is_ok_and(|found| found.kv.is_none() && found.header.revision >= revision) {
            return Ok(false);
        }
        Ok(self.predecessor(prefix, revision).await?.kv.is_some())
    }

    /// The first [contender](is_contender) in a sorted range of a prefix.
    async fn find_contender(&self, mut request: pb::RangeRequest) -> Result<FirstKeyValue> {
        loop {
            let response: pb::RangeResponse = self.call(Rpc::KvRange, &request).await?;
            let kv = response.kvs.into_iter().find(|kv| is_contender(&request.key, &kv.key));
            if kv.is_some() || !response.more {
                return Ok(FirstKeyValue { header: response.header.unwrap_or_default(), kv });
            }
            request.limit = request.limit.saturating_mul(SEARCH_GROWTH);
        }
    }

    /// Waits until a key that exists at this revision may have been deleted.
    async fn wait_delete(&self, key: Bytes, revision: i64) -> Result<()> {
        let mut watch = self.watch(key, Bytes::new(), revision).await;
        loop {
            let response = match watch.next().await {
                Err(status) if status == Error::Compacted.inner_status() => return Ok(()),
                response => response?,
            };
            if response.events.iter().any(|event| event.r#type() == EventType::Delete) {
                return Ok(());
            }
        }
    }
}

/// Runs a step that changes nothing, unless the client's call has ended or ends first.
async fn until_cancelled<T>(
    cancelled: &mut Cancelled,
    step: impl Future<Output = Result<T>>,
) -> Result<T> {
    tokio::select! {
        biased;
        () = cancelled.wait() => Err(Error::ContextCanceled.into()),
        result = step => result,
    }
}

/// A watch of one range. Dropping it cancels the watch.
#[derive(Debug)]
pub(super) struct Watch {
    responses: Responses,
}

impl Watch {
    /// The next response with events.
    ///
    /// # Errors
    /// The reason why the watch has ended.
    pub(super) async fn next(&mut self) -> Result<pb::WatchResponse> {
        loop {
            let response = match self.responses.next().await {
                Some(response) => response.map_err(as_unknown_status)?,
                None => return Err(Error::Stopped.inner_status()),
            };
            let response: pb::WatchResponse = decode(&response)?;
            if response.compact_revision != 0 {
                return Err(Error::Compacted.inner_status());
            }
            if response.canceled {
                return Err(Status::new(Code::Unknown, response.cancel_reason));
            }
            if !response.events.is_empty() {
                return Ok(response);
            }
        }
    }
}

/// The key that a lease has among the contenders with this prefix.
fn key_of(prefix: &Bytes, lease: i64) -> Bytes {
    let sign = if lease < 0 { "-" } else { "" };
    [prefix, format!("{sign}{:x}", lease.unsigned_abs()).as_bytes()].concat().into()
}

/// The prefix shared by the keys of all contenders for the lock or election `name`.
pub(super) fn prefix_of(name: &[u8]) -> Bytes {
    [name, b"/"].concat().into()
}

/// Whether a key with this prefix contends for the prefix's name, and not for a longer one.
// DIFF(etcd): in etcd, the contenders for `a/b` also block `a`, and are reported as its leaders.
pub(super) fn is_contender(prefix: &[u8], key: &[u8]) -> bool {
    key.strip_prefix(prefix).is_some_and(|lease| !lease.contains(&b'/'))
}

/// A request for the oldest key with this prefix, without its value.
fn first_created(prefix: &Bytes) -> pb::RangeRequest {
    pb::RangeRequest {
        key: prefix.clone(),
        range_end: prefix_end(prefix),
        limit: 1,
        sort_order: SortOrder::Ascend.into(),
        sort_target: SortTarget::Create.into(),
        keys_only: true,
        ..Default::default()
    }
}

/// A request for the newest key with this prefix that was created before this revision.
fn created_before(prefix: &Bytes, revision: i64) -> pb::RangeRequest {
    pb::RangeRequest {
        sort_order: SortOrder::Descend.into(),
        max_create_revision: revision.saturating_sub(1),
        ..first_created(prefix)
    }
}

/// The same request, for this member's own data.
fn serializable(request: &pb::RangeRequest) -> pb::RangeRequest {
    pb::RangeRequest { serializable: true, ..request.clone() }
}

/// A request for this key alone, without its value.
fn get(key: &Bytes) -> pb::RangeRequest {
    pb::RangeRequest { key: key.clone(), keys_only: true, ..Default::default() }
}

/// The condition that the key was created at this revision, or with 0 that it does not exist.
pub(super) fn created_at(key: &Bytes, revision: i64) -> pb::Compare {
    pb::Compare {
        result: CompareResult::Equal.into(),
        target: CompareTarget::Create.into(),
        key: key.clone(),
        range_end: Bytes::new(),
        target_union: Some(TargetUnion::CreateRevision(revision)),
    }
}

/// A transaction that makes a put if all conditions hold.
pub(super) fn put_if(compare: Vec<pb::Compare>, put: pb::PutRequest) -> pb::TxnRequest {
    pb::TxnRequest { compare, success: vec![put_op(put)], failure: Vec::new() }
}

fn put_op(put: pb::PutRequest) -> pb::RequestOp {
    pb::RequestOp { request: Some(Request::RequestPut(put)) }
}

fn range_op(range: pb::RangeRequest) -> pb::RequestOp {
    pb::RequestOp { request: Some(Request::RequestRange(range)) }
}

/// The first key-value pair that one operation of a transaction has read.
fn first_key_value(response: &pb::TxnResponse, op: usize) -> Option<&KeyValue> {
    match &response.responses.get(op)?.response {
        Some(Response::ResponseRange(range)) => range.kvs.first(),
        _ => None,
    }
}

fn as_unknown_status(status: Status) -> Status {
    Status { code: Code::Unknown, ..status }
}

fn decode<M: Message + Default>(response: &Bytes) -> Result<M> {
    M::decode(response.clone()).map_err(|error| Status::new(Code::Unknown, error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_named_after_leases() {
        let prefix = prefix_of(b"name");
        assert_eq!(key_of(&prefix, 0x1234_abcd), "name/1234abcd");
        assert_eq!(key_of(&prefix, -1), "name/-1");
        assert_eq!(key_of(&prefix, i64::MIN), "name/-8000000000000000");
    }
}

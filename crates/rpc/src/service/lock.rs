//! `v3lockpb.Lock`: the client that has created the oldest key under a name holds the lock.

use api::etcdserverpb as pb;
use api::v3lockpb::{LockRequest, LockResponse, UnlockRequest, UnlockResponse};
use api::{Code, Status};
use bytes::Bytes;

use super::concurrency::{self, Client};
use super::{Next, Result, decode_for_voter, spawn};
use crate::call::CallInfo;
use crate::reactor_state::ReactorState;
use crate::task::Cancelled;

/// `Lock`: returns when the client holds the lock.
pub(crate) fn lock(reactor: &mut ReactorState, call: &CallInfo, request: &[u8]) -> Result<Next> {
    let request: LockRequest = decode_for_voter(reactor, request)?;
    Ok(spawn::unary(reactor, call, |internal_client, cancelled| {
        acquire(Client::new(internal_client), cancelled, request)
    }))
}

/// `Unlock`: deletes the key, without checking that it is a lock key.
pub(crate) fn unlock(reactor: &mut ReactorState, call: &CallInfo, request: &[u8]) -> Result<Next> {
    let request: UnlockRequest = decode_for_voter(reactor, request)?;
    Ok(spawn::unary(reactor, call, |internal_client, _| async move {
        let header = Client::new(internal_client).delete(&request.key).await?;
        Ok(UnlockResponse { header: Some(header) })
    }))
}

async fn acquire(
    client: Client,
    mut cancelled: Cancelled,
    request: LockRequest,
) -> Result<LockResponse> {
    let lease = client.session(request.lease).await?;
    let prefix = concurrency::prefix_of(&request.name);
    let key = concurrency::key_of(&prefix, lease);
    let owner = concurrency::range_op(concurrency::first_created(&prefix));
    let response = client
        .txn(&pb::TxnRequest {
            compare: vec![concurrency::created_at(&key, 0)],
            success: vec![concurrency::put_op(&key, Bytes::new(), lease), owner.clone()],
            failure: vec![concurrency::range_op(concurrency::get(&key)), owner],
        })
        .await?;
    let header = response.header.unwrap_or_default();
    let revision = if response.succeeded {
        header.revision
    } else {
        // This lease has requested the lock before, and may already hold it.
        concurrency::first_key_value(&response, 0).map_or(0, |kv| kv.create_revision)
    };
    let owner = concurrency::first_key_value(&response, 1);
    if owner.is_none_or(|owner| owner.create_revision == revision) {
        return Ok(LockResponse { header: Some(header), key });
    }
    let header = tokio::select! {
        result = client.wait_for_predecessors(&prefix, &key, revision) => result,
        () = cancelled.wait() => Err(api::Error::ContextCanceled.into()),
    };
    match header {
        Ok(Some(header)) => Ok(LockResponse { header: Some(header), key }),
        Ok(None) => Err(Status::fixed(Code::Unknown, "mutex: session is expired")),
        Err(status) => {
            // The key of a client that no longer waits must not block those that wait after it.
            let _ = client.for_cleanup().delete(&key).await;
            Err(status)
        }
    }
}

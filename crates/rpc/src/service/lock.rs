//! `v3lockpb.Lock`: the client that has created the oldest key under a name holds the lock.

use api::v3lockpb::{LockRequest, LockResponse, UnlockRequest, UnlockResponse};
use api::{Code, Error, Status};
use bytes::Bytes;

use super::concurrency::{self, Client, Win};
use super::{Next, Result, decode_for_voter, spawn};
use crate::call::CallInfo;
use crate::reactor_state::ReactorState;

/// `Lock`: returns when the client holds the lock.
pub(crate) fn lock(reactor: &mut ReactorState, call: &CallInfo, request: &[u8]) -> Result<Next> {
    let request: LockRequest = decode_for_voter(reactor, request)?;
    Ok(spawn::unary(reactor, call, |internal_client, cancelled| async move {
        let client = Client::new(internal_client);
        let won =
            concurrency::contend(client, cancelled, &request.name, request.lease, Bytes::new());
        let Win { key, last_header, .. } =
            won.await?.ok_or(Status::fixed(Code::Unknown, "mutex: session is expired"))?;
        Ok(LockResponse { header: Some(last_header), key })
    }))
}

/// `Unlock`: deletes the key, without checking that it is a lock key.
pub(crate) fn unlock(reactor: &mut ReactorState, call: &CallInfo, request: &[u8]) -> Result<Next> {
    let request: UnlockRequest = decode_for_voter(reactor, request)?;
    Ok(spawn::unary(reactor, call, |internal_client, cancelled| async move {
        let client = Client::new(internal_client);
        let header = match client.release(cancelled, &request.key, None).await {
            // The user may still have the permission to write.
            Err(status) if status == Error::PermissionDenied.inner_status() => {
                client.delete(&request.key).await?
            }
            result => result?,
        };
        Ok(UnlockResponse { header: Some(header) })
    }))
}

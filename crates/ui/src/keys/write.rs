//! Writes one key, if it is still the version that the user saw.

use bytes::Bytes;
use client::{Compare, Comparison, Delete, Op, Put};
use serde::Deserialize;
use serde_json::{Value, json};

use super::value::{ValueRequest, read};
use crate::error::{Code, Error, Result};
use crate::readable::View;
use crate::store::Store;
use crate::wire::{Base64, LeaseId};

#[derive(Debug, Deserialize)]
pub(crate) struct PutRequest {
    key: Base64,
    value: Base64,
    mod_revision: i64,
    /// The TTL, in seconds, of a new lease for the key.
    ttl: Option<i64>,
    /// An existing lease for the key.
    lease: Option<LeaseId>,
}

#[derive(Debug, Deserialize)]
pub(crate) struct DeleteRequest {
    key: Base64,
    mod_revision: i64,
}

#[derive(Debug, Deserialize)]
pub(crate) struct RestoreRequest {
    key: Base64,
    revision: i64,
    mod_revision: i64,
    lease: Option<LeaseId>,
}

pub(crate) async fn put(store: &Store, request: PutRequest) -> Result<Value> {
    let PutRequest { key: Base64(key), value: Base64(value), mod_revision, ttl, lease } = request;
    let put = Put::new(key.clone(), value);
    let Some(ttl) = ttl else {
        let put = match lease {
            Some(LeaseId(lease)) => put.lease(lease),
            None if mod_revision == 0 => put,
            None => put.ignore_lease(),
        };
        return commit(store, key, mod_revision, put.into()).await;
    };
    if ttl < 1 {
        return Err(Code::Invalid.with_message("The time to live must be at least one second."));
    }
    let lease = match store.client.lease_grant(ttl).await {
        Ok(lease) => lease.id,
        Err(error) if error.is(client::EtcdError::NoSpace) => {
            return Err(Error::from_put_error(&store.client, error).await);
        }
        Err(error) => return Err(error.into()),
    };
    let result = commit(store, key, mod_revision, put.lease(lease).into()).await;
    // A write that got no response may have attached the key. Its lease stays, and expires by
    // itself.
    if result.as_ref().is_err_and(|error| error.code != Code::Unavailable) {
        let _ = store.client.lease_revoke(lease).await;
    }
    result
}

pub(crate) async fn delete(store: &Store, request: DeleteRequest) -> Result<Value> {
    let delete = Delete::new(request.key.0.clone());
    commit(store, request.key.0, request.mod_revision, delete.into()).await
}

pub(crate) async fn restore(store: &Store, request: RestoreRequest) -> Result<Value> {
    let RestoreRequest { key, revision, mod_revision, lease } = request;
    let old = ValueRequest { key: key.clone(), revision: Some(revision), view: View::default() };
    let old = read(store, old).await?;
    put(store, PutRequest { key, value: Base64(old.value), mod_revision, ttl: None, lease }).await
}

async fn commit(store: &Store, key: Bytes, mod_revision: i64, op: Op) -> Result<Value> {
    let is_unchanged = Compare::mod_revision(key, Comparison::Equal, mod_revision);
    let response = match store.client.txn().when(is_unchanged).then(op).await {
        Ok(response) => response,
        Err(error) => return Err(Error::from_put_error(&store.client, error).await),
    };
    if response.succeeded {
        return Ok(json!({ "revision": response.header.unwrap_or_default().revision }));
    }
    Err(Code::Conflict.with_message(match mod_revision {
        0 => "The key exists already. Nothing was written.",
        _ => "The key has been changed or deleted since it was read. Nothing was written; reload it first.",
    }))
}

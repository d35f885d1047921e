//! Lists the leases with their remaining TTL, and revokes one.

use client::EtcdError;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use serde::Deserialize;
use serde_json::{Value, json};

use super::CONCURRENT_RPCS_MAX;
use crate::error::{Code, Error, Result};
use crate::store::Store;
use crate::wire::{Id, Key};

const DEFAULT_LIMIT: usize = 50;
const LIMIT_MAX: usize = 500;
const KEYS_MAX: usize = 100;

#[derive(Debug, Deserialize)]
pub(crate) struct LeasesRequest {
    cursor: Option<Id>,
    limit: Option<usize>,
}

#[derive(Debug, Deserialize)]
pub(crate) struct LeaseRequest {
    id: Id,
}

pub(crate) async fn leases(store: &Store, request: LeasesRequest) -> Result<Value> {
    let limit = request.limit.unwrap_or(DEFAULT_LIMIT).clamp(1, LIMIT_MAX);
    let all_leases = store.client.leases().await?.leases;
    let mut ids: Vec<Id> = all_leases.iter().map(|lease| Id(lease.id.cast_unsigned())).collect();
    ids.retain(|id| Some(*id) >= request.cursor);
    ids.sort_unstable();
    let cursor = ids.get(limit).copied();
    ids.truncate(limit);
    let calls =
        stream::iter(ids).map(|id| store.client.lease_time_to_live(id.0.cast_signed(), false));
    let leases: Vec<_> = calls.buffered(CONCURRENT_RPCS_MAX).try_collect().await?;
    // A lease that has expired meanwhile has the TTL -1.
    let leases = leases.iter().filter(|lease| lease.ttl >= 0).map(|lease| {
        json!({ "id": Id(lease.id.cast_unsigned()), "ttl": lease.ttl, "granted_ttl": lease.granted_ttl })
    });
    Ok(json!({ "total": all_leases.len(), "leases": leases.collect::<Vec<_>>(), "cursor": cursor }))
}

pub(crate) async fn lease(store: &Store, request: LeaseRequest) -> Result<Value> {
    let mut lease = store.client.lease_time_to_live(request.id.0.cast_signed(), true).await?;
    if lease.ttl < 0 {
        return Err(lease_not_found());
    }
    lease.keys.sort_unstable();
    let keys: Vec<Key> = lease.keys.iter().take(KEYS_MAX).cloned().map(Key).collect();
    Ok(json!({
        "id": request.id,
        "ttl": lease.ttl,
        "granted_ttl": lease.granted_ttl,
        "total": lease.keys.len(),
        "keys": keys,
    }))
}

pub(crate) async fn revoke(store: &Store, request: LeaseRequest) -> Result<Value> {
    match store.client.lease_revoke(request.id.0.cast_signed()).await {
        Ok(_) => Ok(json!({})),
        Err(error) if error.is(EtcdError::LeaseNotFound) => Err(lease_not_found()),
        Err(error) => Err(Error::from_write_error(error)),
    }
}

fn lease_not_found() -> Error {
    Code::NotFound.with_message("The lease has expired or was revoked.")
}

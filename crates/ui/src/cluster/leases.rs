//! Lists the leases with their remaining TTL, and revokes one.

use client::lease::LeaseTimeToLiveResponse;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use serde::Deserialize;
use serde_json::{Value, json};

use super::CONCURRENT_RPCS_MAX;
use crate::error::{Code, Error, Result};
use crate::store::Store;
use crate::wire::{Base64, Key, LeaseId, digest};

const DEFAULT_LIMIT: usize = 50;
const LIMIT_MAX: usize = 500;
const KEYS_MAX: usize = 100;

#[derive(Debug, Deserialize)]
pub(crate) struct LeasesRequest {
    /// A part of a lease's ID, or the name of one of its keys.
    #[serde(default)]
    search: Base64,
    cursor: Option<LeaseId>,
    limit: Option<usize>,
}

#[derive(Debug, Deserialize)]
pub(crate) struct LeaseRequest {
    id: LeaseId,
}

#[derive(Debug, Deserialize)]
pub(crate) struct RevokeRequest {
    id: LeaseId,
    /// Identifies the keys that the user has agreed to delete.
    keys_digest: String,
}

pub(crate) async fn leases(store: &Store, request: LeasesRequest) -> Result<Value> {
    let limit = request.limit.unwrap_or(DEFAULT_LIMIT).clamp(1, LIMIT_MAX);
    let all_leases = store.client.leases().await?.leases;
    let mut ids: Vec<LeaseId> = all_leases.iter().map(|lease| LeaseId(lease.id)).collect();
    let search = request.search.0;
    if !search.is_empty() {
        let part = String::from_utf8_lossy(&search).trim().to_ascii_lowercase();
        let lease_of_key = match store.client.get(search).await.map_err(Error::from) {
            Err(error) if error.code == Code::Denied => None,
            response => response?.kvs.first().map(|kv| LeaseId(kv.lease)),
        };
        ids.retain(|id| Some(*id) == lease_of_key || id.to_string().contains(&part));
    }
    let total = ids.len();
    ids.retain(|id| Some(*id) >= request.cursor);
    ids.sort_unstable();
    let cursor = ids.get(limit).copied();
    ids.truncate(limit);
    let calls = stream::iter(ids).map(|id| store.client.lease_time_to_live(id.0, false));
    let leases: Vec<_> = calls.buffered(CONCURRENT_RPCS_MAX).try_collect().await?;
    // A lease that has expired meanwhile has the TTL -1.
    let leases = leases.iter().filter(|lease| lease.ttl >= 0).map(
        |lease| json!({ "id": LeaseId(lease.id), "ttl": lease.ttl, "granted_ttl": lease.granted_ttl }),
    );
    Ok(json!({ "total": total, "leases": leases.collect::<Vec<_>>(), "cursor": cursor }))
}

pub(crate) async fn lease(store: &Store, request: LeaseRequest) -> Result<Value> {
    let lease = read_with_keys(store, request.id).await?;
    let keys: Vec<Key> = lease.keys.iter().take(KEYS_MAX).cloned().map(Key).collect();
    Ok(json!({
        "id": request.id,
        "ttl": lease.ttl,
        "granted_ttl": lease.granted_ttl,
        "total": lease.keys.len(),
        "keys": keys,
        "keys_digest": digest(&lease.keys),
    }))
}

/// etcd's API has no conditional revocation, so the keys are compared directly before it.
pub(crate) async fn revoke(store: &Store, request: RevokeRequest) -> Result<Value> {
    if digest(&read_with_keys(store, request.id).await?.keys) != request.keys_digest {
        return Err(Code::Conflict.with_message("The keys of the lease have changed."));
    }
    store.client.lease_revoke(request.id.0).await.map_err(Error::from_write_error)?;
    Ok(json!({}))
}

/// Reads a lease with its keys, which are sorted.
async fn read_with_keys(store: &Store, id: LeaseId) -> Result<LeaseTimeToLiveResponse> {
    let mut lease = store.client.lease_time_to_live(id.0, true).await?;
    if lease.ttl < 0 {
        return Err(Error::lease_not_found());
    }
    lease.keys.sort_unstable();
    Ok(lease)
}

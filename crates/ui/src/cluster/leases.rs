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
const DEFAULT_KEYS: usize = 100;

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
    /// How many keys to list. With 0 they are not read, so the user needs no access to them.
    limit: Option<usize>,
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
        // The JSON API shows IDs in decimal.
        let named = [lease_of_key, part.parse().ok().map(LeaseId)];
        ids.retain(|id| named.contains(&Some(*id)) || id.to_string().contains(&part));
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
    let limit = request.limit.unwrap_or(DEFAULT_KEYS);
    let lease = read(store, request.id, limit > 0).await?;
    let keys: Vec<Key> = lease.keys.iter().take(limit).cloned().map(Key).collect();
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
    if digest(&read(store, request.id, true).await?.keys) != request.keys_digest {
        return Err(Code::Conflict.with_message("The keys of the lease have changed."));
    }
    store.client.lease_revoke(request.id.0).await.map_err(Error::from_write_error)?;
    Ok(json!({}))
}

/// Reads a lease, and sorts its keys.
async fn read(store: &Store, id: LeaseId, with_keys: bool) -> Result<LeaseTimeToLiveResponse> {
    let mut lease = store.client.lease_time_to_live(id.0, with_keys).await?;
    if lease.ttl < 0 {
        return Err(Error::lease_not_found());
    }
    lease.keys.sort_unstable();
    Ok(lease)
}

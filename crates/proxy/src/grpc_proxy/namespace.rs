//! Applies `--namespace` to the methods that `kv` and `watch` do not serve.
//!
//! DIFF(etcd): etcd's proxy forwards snapshots, locks, elections and revocations unchanged, through
//! which a client can read, write and delete any key.

use api::etcdserverpb::{LeaseRevokeRequest, LeaseTimeToLiveRequest, LeaseTimeToLiveResponse};
use api::service::Rpc;
use api::v3electionpb::{
    CampaignRequest, CampaignResponse, LeaderKey, LeaderRequest, LeaderResponse, ProclaimRequest,
    ResignRequest,
};
use api::v3lockpb::{LockRequest, LockResponse, UnlockRequest};
use api::{Code, Error, Status};
use bytes::Bytes;
use client::relay::{Relay, Retry};

use super::call::{decode, encode};

pub(super) const NO_SNAPSHOTS: Status = Status::fixed(
    Code::PermissionDenied,
    "grpc-proxy: a snapshot has keys outside of --namespace; take it from a member",
);
const FOREIGN_LEASE: Status = Status::fixed(
    Code::PermissionDenied,
    "grpc-proxy: the lease has keys outside of --namespace; revoke it at a member, or let it expire",
);

/// Adds the namespace to the names and keys in a request.
pub(super) fn add(namespace: &[u8], rpc: Rpc, request: Bytes) -> Result<Bytes, Status> {
    if namespace.is_empty() {
        return Ok(request);
    }
    let add_to_name = |name: &mut Bytes| *name = [namespace, name].concat().into();
    // An empty key stays empty, so that the member rejects it.
    let add_to_key = |key: &mut Bytes| {
        if !key.is_empty() {
            add_to_name(key);
        }
    };
    let add_to_leader = |leader: &mut Option<LeaderKey>| {
        if let Some(leader) = leader {
            add_to_name(&mut leader.name);
            add_to_key(&mut leader.key);
        }
    };
    match rpc {
        Rpc::Lock => edit(request, |lock: &mut LockRequest| add_to_name(&mut lock.name)),
        Rpc::LockUnlock => edit(request, |unlock: &mut UnlockRequest| add_to_key(&mut unlock.key)),
        Rpc::ElectionCampaign => {
            edit(request, |campaign: &mut CampaignRequest| add_to_name(&mut campaign.name))
        }
        Rpc::ElectionLeader | Rpc::ElectionObserve => {
            edit(request, |query: &mut LeaderRequest| add_to_name(&mut query.name))
        }
        Rpc::ElectionProclaim => {
            edit(request, |proclaim: &mut ProclaimRequest| add_to_leader(&mut proclaim.leader))
        }
        Rpc::ElectionResign => {
            edit(request, |resign: &mut ResignRequest| add_to_leader(&mut resign.leader))
        }
        _ => Ok(request),
    }
}

/// Removes the namespace from the names and keys in a response, and leaves out other keys.
pub(super) fn strip(namespace: &[u8], rpc: Rpc, response: Bytes) -> Result<Bytes, Status> {
    if namespace.is_empty() {
        return Ok(response);
    }
    let strip_key = |key: &mut Bytes| {
        if key.starts_with(namespace) {
            *key = key.slice(namespace.len()..);
        }
    };
    match rpc {
        Rpc::Lock => edit(response, |lock: &mut LockResponse| strip_key(&mut lock.key)),
        Rpc::ElectionCampaign => edit(response, |campaign: &mut CampaignResponse| {
            if let Some(leader) = &mut campaign.leader {
                strip_key(&mut leader.name);
                strip_key(&mut leader.key);
            }
        }),
        Rpc::ElectionLeader | Rpc::ElectionObserve => {
            edit(response, |leader: &mut LeaderResponse| {
                if let Some(kv) = &mut leader.kv {
                    strip_key(&mut kv.key);
                }
            })
        }
        Rpc::LeaseTimeToLive => edit(response, |lease: &mut LeaseTimeToLiveResponse| {
            lease.keys.retain(|key| key.starts_with(namespace));
            lease.keys.iter_mut().for_each(strip_key);
        }),
        _ => Ok(response),
    }
}

/// Rejects a `LeaseRevoke` request that would delete keys outside of the namespace.
pub(super) async fn check_revocation(
    namespace: &[u8],
    relay: &Relay,
    request: Bytes,
) -> Result<(), Status> {
    let LeaseRevokeRequest { id } = decode(request)?;
    let query = encode(&LeaseTimeToLiveRequest { id, keys: true });
    let lease: LeaseTimeToLiveResponse =
        match relay.unary(Rpc::LeaseTimeToLive, Retry::IfUnavailable, query).await {
            // The member then requires the permission to write all keys of the lease.
            Err(status) if status == Error::PermissionDenied.into() => return Ok(()),
            response => decode(response?)?,
        };
    if lease.keys.iter().all(|key| key.starts_with(namespace)) {
        Ok(())
    } else {
        Err(FOREIGN_LEASE)
    }
}

fn edit<M: prost::Message + Default>(
    message: Bytes,
    change: impl FnOnce(&mut M),
) -> Result<Bytes, Status> {
    let mut message = decode(message)?;
    change(&mut message);
    Ok(encode(&message))
}

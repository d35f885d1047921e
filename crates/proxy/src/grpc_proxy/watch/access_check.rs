//! Queries members for a client's permission to watch a range, and for the revision after which a
//! new watcher starts.
//!
//! The reads are serializable: clientv3 creates watchers sequentially, so read index latency would
//! accumulate regardless of batching. However, a lagging member would make a watcher start too
//! early, and a partitioned member does not notice the partition for an election timeout. So the
//! proxy queries all endpoints, and uses the highest revision of the first majority to respond. If
//! that is below a revision that the proxy has already seen, it waits for the remaining endpoints,
//! because a watcher must not receive changes that its client had already observed.

use std::collections::{HashMap, HashSet};
use std::rc::Rc;
use std::time::Duration;

use api::etcdserverpb::{RangeRequest, RangeResponse, ResponseHeader};
use api::service::Rpc;
use api::{Error, Status};
use client::relay::{Relay, Retry};
use tokio::task::{JoinSet, spawn_local};
use tokio::time::timeout;

use super::KEY_COPIES;
use crate::grpc_proxy::call::{Call, decode, encode};
use crate::grpc_proxy::key_range::KeyRange;
use crate::grpc_proxy::members::{Caller, MemberClients, is_transient};

/// The memory of a read in flight, besides its keys.
const CHECK_BYTES: usize = 4 << 10;
/// How long the proxy waits for an unresponsive member, which may be hung or on a high-latency
/// link.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// The results of checks. They serve all requests that had arrived before the first of them began.
pub(super) type AccessChecks = HashMap<KeyRange, Result<ResponseHeader, Status>>;

/// Counts the keys with the client's token. That checks its permission, and gives the current
/// revision.
pub(super) async fn check_access(
    members: &MemberClients,
    caller: &Caller,
    range: &KeyRange,
) -> Result<ResponseHeader, Status> {
    let min_revision = members.revision.get();
    let mut newest = ResponseHeader::default();
    for _ in 0..members.failover_attempts_max().div_ceil(endpoints(members)).max(1) {
        let header = query_all(members, caller, range, min_revision).await?;
        if header.revision >= min_revision {
            members.on_header(&header);
            return Ok(header);
        }
        newest = newer(newest, header);
    }
    // The members that have the revision are unreachable, or the cluster was restored. Only a
    // revision from a response is safe to start from.
    members.revision.set(newest.revision);
    Ok(newest)
}

/// Returns the newest header once a majority of the endpoints has responded, and one of them has
/// at least `min_revision`. So a hung member delays no watcher.
async fn query_all(
    members: &MemberClients,
    caller: &Caller,
    range: &KeyRange,
    min_revision: i64,
) -> Result<ResponseHeader, Status> {
    // Connections are chosen round-robin, so reads that begin together go to different members.
    let mut reads = JoinSet::new();
    for _ in 0..endpoints(members) {
        reads.spawn_local(count_keys(
            members.for_calls(caller),
            Retry::IfUnavailable,
            range.clone(),
        ));
    }
    let mut responses = Vec::from_iter(reads.join_next().await.and_then(Result::ok));
    loop {
        let headers = || responses.iter().flatten();
        let is_majority = headers().count() > endpoints(members) / 2;
        if is_majority && headers().any(|header| header.revision >= min_revision) {
            // Cancelling the other reads at once would look like a rapid reset attack to their
            // members.
            let drain = async move { while reads.join_next().await.is_some() {} };
            spawn_local(timeout(RESPONSE_TIMEOUT, drain));
            break;
        }
        match dial::timeout_awake(RESPONSE_TIMEOUT, reads.join_next()).await {
            Ok(Some(Ok(response))) => responses.push(response),
            _ => break,
        }
    }
    let newest = responses.iter().flatten().copied().reduce(newer);
    // A rejection is more informative than a transient failure.
    let failure = responses.into_iter().filter_map(Result::err).min_by_key(is_transient);
    match (newest, failure) {
        (Some(newest), Some(rejection)) if !is_transient(&rejection) => {
            // The members disagree about the permission, so one that has a leader decides.
            let read =
                count_keys(with_leader(members, caller), Retry::IfUnavailable, range.clone());
            Box::pin(read).await.map(|header| newer(newest, header)).map_err(|_| rejection)
        }
        (Some(newest), _) => Ok(newest),
        (None, failure) => Err(failure.unwrap_or_else(|| Error::Stopped.into())),
    }
}

/// Whether the next member has a leader. A member checks that first, so a rejection of the token
/// means that it has one.
pub(super) async fn has_leader(members: &MemberClients, caller: &Caller, key: &[u8]) -> bool {
    let read = count_keys(with_leader(members, caller), Retry::IfUnsent, KeyRange::new(key, &[]));
    match dial::timeout_awake(RESPONSE_TIMEOUT, Box::pin(read)).await {
        Ok(Ok(_)) => true,
        Ok(Err(status)) => !is_transient(&status),
        Err(_) => false,
    }
}

async fn count_keys(relay: Relay, retry: Retry, range: KeyRange) -> Result<ResponseHeader, Status> {
    let KeyRange { key, end: range_end } = range;
    let request =
        RangeRequest { key, range_end, serializable: true, count_only: true, ..Default::default() };
    let response = relay.unary(Rpc::KvRange, retry, encode(&request)).await?;
    Ok(decode::<RangeResponse>(response)?.header.unwrap_or_default())
}

fn with_leader(members: &MemberClients, caller: &Caller) -> Relay {
    members.for_calls(&Caller { requires_leader: true, ..caller.clone() })
}

fn endpoints(members: &MemberClients) -> usize {
    members.client().endpoints().len().max(1)
}

fn newer(left: ResponseHeader, right: ResponseHeader) -> ResponseHeader {
    std::cmp::max_by_key(left, right, |header| header.revision)
}

/// Checks these ranges in one round trip. Checks none if the connection has no memory for that.
pub(super) async fn check_batch(
    members: &Rc<MemberClients>,
    call: &Call,
    ranges: HashSet<KeyRange>,
) -> AccessChecks {
    let bytes = |range: &KeyRange| CHECK_BYTES + KEY_COPIES * (range.key.len() + range.end.len());
    let bytes = endpoints(members) * ranges.iter().map(bytes).sum::<usize>();
    let Ok(_reservation) = call.reserve_memory(bytes) else { return AccessChecks::new() };
    let mut tasks = JoinSet::new();
    for range in ranges {
        let members = Rc::clone(members);
        let caller = call.caller.clone();
        tasks.spawn_local(async move {
            let result = check_access(&members, &caller, &range).await;
            (range, result)
        });
    }
    tasks.join_all().await.into_iter().collect()
}

//! Asks a member whether a client may watch a range, and for the revision after which a new watcher starts.
//!
//! The read is serializable. Go's client creates its watchers one after the other, so a wait for a quorum would add up however
//! many could share it. A member that lags behind makes a watcher start early, but never late. Still, a watcher must not get
//! changes that its client knew of before. So the next member is asked if one is behind a revision that has passed this proxy.

use std::collections::{HashMap, HashSet};
use std::rc::Rc;
use std::time::Duration;

use api::Status;
use api::etcdserverpb::{RangeRequest, RangeResponse, ResponseHeader};
use api::service::Rpc;
use client::relay::Retry;
use tokio::task::JoinSet;

use super::KEY_COPIES;
use crate::grpc_proxy::call::{Call, decode, encode};
use crate::grpc_proxy::key_range::KeyRange;
use crate::grpc_proxy::members::{Caller, Members};

/// The memory of a check under way, besides its keys.
const CHECK_BYTES: usize = 4 << 10;
/// How long a member may be silent before the next one is asked, too. It may be frozen, or only far away.
const HEAD_START: Duration = Duration::from_secs(2);

/// The results of checks. They serve all requests that had arrived before the first of them began.
pub(super) type Checks = HashMap<KeyRange, Result<ResponseHeader, Status>>;

/// Counts the keys with the client's token. That checks its permission, and gives the current revision.
pub(super) async fn check(
    members: &Members,
    caller: &Caller,
    range: &KeyRange,
) -> Result<ResponseHeader, Status> {
    let KeyRange { key, end: range_end } = range.clone();
    let count =
        RangeRequest { key, range_end, serializable: true, count_only: true, ..Default::default() };
    let count = encode(&count);
    let relay = members.for_calls(caller);
    let known = members.revision.get();
    let mut newest = ResponseHeader::default();
    for _ in 0..members.attempts_for_all().max(1) {
        let mut first = Box::pin(relay.unary(Rpc::KvRange, Retry::IfUnavailable, count.clone()));
        let answer = dial::timeout_awake(HEAD_START, &mut first).await;
        let response = match answer {
            Ok(result) => result?,
            Err(_) if members.client().endpoints().len() < 2 => first.await?,
            Err(_) => {
                let next = Box::pin(relay.unary(Rpc::KvRange, Retry::IfUnavailable, count.clone()));
                tokio::select! {
                    result = first => result?,
                    result = next => result?,
                }
            }
        };
        let header = decode::<RangeResponse>(response)?.header.unwrap_or_default();
        if header.revision >= known {
            return Ok(header);
        }
        newest = std::cmp::max_by_key(newest, header, |it| it.revision);
    }
    // The members that have the revision are away, or the cluster was restored. Only an answer is safe to start from.
    members.revision.set(newest.revision);
    Ok(newest)
}

/// Checks these ranges in one round trip. Checks none if the connection has no memory for that.
pub(super) async fn check_together(
    members: &Rc<Members>,
    call: &Call,
    ranges: HashSet<KeyRange>,
) -> Checks {
    let bytes = |range: &KeyRange| CHECK_BYTES + KEY_COPIES * (range.key.len() + range.end.len());
    let Ok(_charge) = call.charge(ranges.iter().map(bytes).sum()) else { return Checks::new() };
    let mut tasks = JoinSet::new();
    for range in ranges {
        let members = Rc::clone(members);
        let caller = call.caller.clone();
        tasks.spawn_local(async move {
            let result = check(&members, &caller, &range).await;
            (range, result)
        });
    }
    tasks.join_all().await.into_iter().collect()
}

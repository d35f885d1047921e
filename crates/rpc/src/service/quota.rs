//! Rejects writes that would exceed the backend quota or a prefix quota.

use std::sync::atomic::Ordering;

use api::Error;
use api::etcdserverpb as pb;
use api::internal::OpRef;
use api::request::PutRequestRef;
use mvcc::quota::{Place, Sharing, Verdict};
use prost::Message as _;

use super::{Next, Result};
use crate::call::CallInfo;
use crate::reactor_state::{NoSpace, ReactorState};

/// Whether this many more bytes fit the backend quota. A learner forwards writes, and leaves the
/// check to the voters.
#[inline]
pub(super) fn has_space(reactor: &ReactorState, cost: u64) -> bool {
    let quota_bytes = reactor.link.limits.quota_bytes;
    let quota = if quota_bytes > 0 { Some(quota_bytes.cast_unsigned()) } else { None };
    let size = reactor.link.state.db_size.load(Ordering::Relaxed);
    apply::quota::has_room(quota, u64::try_from(size).unwrap_or(0), cost)
        || reactor.link.state.is_learner.load(Ordering::Relaxed)
}

/// Raises NOSPACE for this member, unless it is already raised, and then fails the RPC.
#[cold]
pub(super) fn reject_no_space(reactor: &mut ReactorState, call: &CallInfo) -> Result<Next> {
    if !NoSpace::is_alarm_due(&reactor.link.state) {
        return Err(Error::NoSpace.into());
    }
    let request = pb::AlarmRequest {
        action: pb::alarm_request::AlarmAction::Activate.into(),
        member_id: reactor.link.state.member_id,
        alarm: pb::AlarmType::Nospace.into(),
    };
    reactor.pending.proposals.add_unawaited(OpRef::Alarm(&request.encode_to_vec()));
    reactor.pending.no_space.add(call, None, &reactor.link, reactor.now);
    Ok(Next::Wait)
}

/// Checks these puts against their prefix quotas. A rejection raises no alarm.
#[inline]
pub(super) fn check_puts(
    reactor: &mut ReactorState,
    call: &CallInfo,
    puts: &[PutRequestRef<'_>],
) -> Result<Verdict> {
    let ReactorState { link, pending, users, .. } = reactor;
    let member_count = link.state.cluster.read().members().len().max(1) as u64;
    let sharing =
        Sharing { members: member_count, request_bytes_max: link.limits.max_request_bytes as u64 };
    let check_write = |key: &[u8]| users.check_write(call.credentials, key);
    Ok(link.reader.admit(
        puts,
        pending.quota_queue.resumed_position.take(),
        sharing,
        check_write,
    )?)
}

/// Queues a request at its position in the prefix's queue, from which its handler retries it.
#[cold]
pub(super) fn enqueue(
    reactor: &mut ReactorState,
    call: &CallInfo,
    request: &[u8],
    position: Place,
) -> Result<Next> {
    let queued =
        reactor.pending.quota_queue.add(call, request, position, &reactor.link, reactor.now);
    let cause =
        "the writes that wait near the quota of a prefix have reached their limit of memory";
    queued.map_err(|error| reactor.observer.log_overload(error, cause))?;
    Ok(Next::Wait)
}

/// Rejects a new lease to a user who may write only to full prefixes. No alarm is raised.
pub(super) fn check_lease(reactor: &mut ReactorState, call: &CallInfo) -> Result<()> {
    if !reactor.link.reader.has_full_prefix() {
        return Ok(());
    }
    let user = reactor.users.proposer(call.credentials)?;
    let users = reactor.link.state.auth.read().clone();
    Ok(reactor.link.reader.admit_lease(&users, &user)?)
}

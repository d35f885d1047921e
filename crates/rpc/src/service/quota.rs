//! Rejects writes that would exceed the backend quota or a prefix quota.

pub(crate) mod pinned;

use std::ops::ControlFlow::{self, Break, Continue};
use std::sync::atomic::Ordering;

use api::Error;
use api::etcdserverpb as pb;
use api::internal::OpRef;
use api::request::PutRequestRef;
use mvcc::quota::{QueuePosition, QuotaDecision, QuotaReservation, Sharing};
use prost::Message as _;
use replica::admission::KeyScope;

use super::{Next, Result, kv};
use crate::call::CallInfo;
use crate::reactor_state::{Attachment, NoSpace, QuotaHold, ReactorState};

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
    reactor.pending.no_space.add(call, &reactor.link, reactor.now);
    Ok(Next::Wait)
}

/// Checks a put against its prefix quota. `Break` means that the request is queued behind earlier
/// writes, and its handler will run again.
#[inline]
pub(super) fn admit_put(
    reactor: &mut ReactorState,
    call: &CallInfo,
    request: &[u8],
    put: &PutRequestRef<'_>,
) -> Result<ControlFlow<(), Attachment>> {
    if !reactor.link.reader.has_quotas() {
        return Ok(Continue(Attachment::None));
    }
    kv::check_put(put)?;
    if put.ignore_value
        && let Some((value, wrapping_txn)) = pinned::pin(reactor, call, request, put)
    {
        let admitted = admit(reactor, call, request, &[value.resolve(*put)])?;
        let hold = |reservation| Attachment::Quota(QuotaHold::pinned(wrapping_txn, reservation));
        return Ok(admitted.map_continue(hold));
    }
    let admitted = admit(reactor, call, request, std::slice::from_ref(put))?;
    Ok(admitted.map_continue(|reservation| Attachment::of_write(KeyScope::Keys, reservation)))
}

/// The same for the puts of a transaction. An invalid one reserves nothing, and fails at once.
#[inline]
pub(super) fn admit_txn(
    reactor: &mut ReactorState,
    call: &CallInfo,
    request: &[u8],
    txn: &pb::TxnRequest,
    validation: &Result<()>,
) -> Result<ControlFlow<(), Option<QuotaReservation>>> {
    if !reactor.link.reader.has_quotas() || apply::is_read_only(txn) {
        return Ok(Continue(None));
    }
    validation.clone()?;
    admit(reactor, call, request, &mvcc::quota::puts(txn))
}

/// Reserves quota for these puts, or queues their request. A rejection raises no alarm.
#[inline]
fn admit(
    reactor: &mut ReactorState,
    call: &CallInfo,
    request: &[u8],
    puts: &[PutRequestRef<'_>],
) -> Result<ControlFlow<(), Option<QuotaReservation>>> {
    let ReactorState { link, pending, users, .. } = reactor;
    let member_count = link.state.cluster.read().members().len().max(1) as u64;
    let sharing =
        Sharing { members: member_count, request_bytes_max: link.limits.max_request_bytes as u64 };
    let check_write = |key: &[u8]| users.check_write(call.credentials, key);
    let position = pending.quota_queue.resumed_position.take();
    match link.reader.admit(puts, position, sharing, check_write)? {
        QuotaDecision::Go(reservation) => Ok(Continue(reservation)),
        QuotaDecision::Wait(position) => enqueue(reactor, call, request, position).map(Break),
    }
}

/// Queues a request at its position in the prefix's queue, from which its handler retries it.
#[cold]
fn enqueue(
    reactor: &mut ReactorState,
    call: &CallInfo,
    request: &[u8],
    position: QueuePosition,
) -> Result<()> {
    let queued =
        reactor.pending.quota_queue.add(call, request, position, &reactor.link, reactor.now);
    let cause =
        "the writes that wait near the quota of a prefix have reached their limit of memory";
    Ok(queued.map_err(|error| reactor.observer.log_overload(error, cause))?)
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

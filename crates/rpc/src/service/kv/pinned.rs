//! Proposes a put with `ignore_value` inside the transaction of its [`PinnedValue`]. Clients and
//! logs see only the put itself.

use api::etcdserverpb as pb;
use api::internal::{InternalRequestRef, OpRef};
use api::request::PutRequestRef;
use apply::{OpOutcome, Outcome, SideEffect};
use mvcc::quota::{PinnedValue, Verdict};
use prost::Message as _;

use crate::call::CallInfo;
use crate::reactor_state::{PendingProposal, ReactorState};
use crate::service::{self, Next, Result, quota, txn};

/// The result of the prefix quota check for a request that is not rejected.
pub(super) struct QuotaCheck {
    pub(super) decision: Verdict,
    /// The encoded transaction around the put, if it is pinned.
    pub(super) wrapping_txn: Option<Vec<u8>>,
}

/// Like [`quota::check_puts`], but pins a put with `ignore_value` if that is useful and possible.
#[cold]
pub(super) fn check_puts(
    reactor: &mut ReactorState,
    call: &CallInfo,
    request: &[u8],
    put: PutRequestRef<'_>,
) -> Result<QuotaCheck> {
    if call.allow_pinning
        && let Some(value) = reactor.link.reader.pin_value(put.key)
        && let Some(wrapping_txn) = wrap(reactor, call, request, &value)
    {
        let decision = quota::check_puts(reactor, call, &[value.resolve(put)])?;
        return Ok(QuotaCheck { decision, wrapping_txn: Some(wrapping_txn) });
    }
    Ok(QuotaCheck { decision: quota::check_puts(reactor, call, &[put])?, wrapping_txn: None })
}

/// The encoded transaction around a put; `None` if any member might treat it differently from the
/// put itself.
#[cold]
fn wrap(
    reactor: &mut ReactorState,
    call: &CallInfo,
    request: &[u8],
    value: &PinnedValue,
) -> Option<Vec<u8>> {
    let wrapping_txn = value.wrap(pb::PutRequest::decode(request).ok()?);
    let is_equivalent = !reactor.has_alarm
        && wrapping_txn.encoded_len() <= reactor.link.limits.max_request_bytes
        && !txn::needs_compatibility_checks(reactor, call, &wrapping_txn)
        && reactor.users.check_txn(call.credentials, &wrapping_txn).is_ok();
    if is_equivalent { Some(wrapping_txn.encode_to_vec()) } else { None }
}

/// Converts the reply to the wrapper transaction into the reply to the wrapped request. Returns
/// false if that request was not executed.
#[cold]
pub(crate) fn unwrap_reply(reply: &mut apply::Reply) -> bool {
    let outcome = match (&mut reply.result, reply.side_effect.as_deref_mut()) {
        (Ok(outcome), _) | (Err(_), Some(SideEffect::OverQuota(outcome))) => outcome,
        // Only the wrapper needs the permission to read.
        (Err(error), _) => return *error != api::Error::PermissionDenied,
    };
    let Outcome::Txn(wrapping_txn) = outcome else { unreachable!("the wrapper is a transaction") };
    let Some(OpOutcome::Put(put)) = wrapping_txn.responses.pop() else { return false };
    *outcome = Outcome::Put(put);
    true
}

/// Retries a request that was not executed. It is not pinned this time, so a value that keeps
/// changing cannot starve it.
pub(crate) fn retry(reactor: &mut ReactorState, proposal: PendingProposal) -> Result<Next> {
    let PendingProposal { call, data, attachment } = proposal;
    // The request must not wait for its own quota reservation.
    drop(attachment);
    let entry = InternalRequestRef::decode(&data).expect("this reactor has encoded it");
    let Some(OpRef::Put(request)) = entry.op else { unreachable!("only puts are pinned") };
    service::handle(reactor, &CallInfo { allow_pinning: false, ..call }, request)
}

//! Proposes a put with `ignore_value` inside the transaction of its [`PinnedValue`]. Clients and
//! logs see only the put itself.

use api::etcdserverpb as pb;
use api::internal::{InternalRequestRef, OpRef};
use api::request::PutRequestRef;
use apply::{OpOutcome, Outcome};
use mvcc::quota::PinnedValue;
use prost::Message as _;

use crate::call::CallInfo;
use crate::reactor_state::{PendingProposal, ReactorState};
use crate::service::{self, Next, Result, txn};

/// The key's current value, and the encoded transaction around the put; `None` if pinning is of no
/// use, or if any member might treat the transaction differently from the put itself.
#[cold]
pub(super) fn pin(
    reactor: &mut ReactorState,
    call: &CallInfo,
    request: &[u8],
    put: &PutRequestRef<'_>,
) -> Option<(PinnedValue, Vec<u8>)> {
    if !call.allow_pinning {
        return None;
    }
    let value = reactor.link.reader.pin_value(put.key)?;
    let wrapping_txn = value.wrap(pb::PutRequest::decode(request).ok()?);
    let is_equivalent = !reactor.has_alarm
        && wrapping_txn.encoded_len() <= reactor.link.limits.max_request_bytes
        && !txn::needs_compatibility_checks(reactor, call, &wrapping_txn)
        && reactor.users.check_txn(call.credentials, &wrapping_txn).is_ok();
    is_equivalent.then(|| (value, wrapping_txn.encode_to_vec()))
}

/// Converts the reply to the wrapper transaction into the reply to the wrapped request. Returns
/// false if that request was not executed.
#[cold]
pub(crate) fn unwrap_reply(reply: &mut apply::Reply) -> bool {
    let outcome = match &mut reply.result {
        Ok(outcome) => outcome,
        // Only the wrapper needs the permission to read.
        Err(error) => return *error != api::Error::PermissionDenied,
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

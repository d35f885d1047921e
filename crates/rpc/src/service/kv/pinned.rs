//! Proposes requests with `ignore_value` inside the transaction of their [`Pins`]. Clients and logs see only the request itself.

use api::etcdserverpb as pb;
use api::internal::{InternalRequestRef, OpRef};
use api::request::PutRequestRef;
use apply::{OpOutcome, Outcome, SideEffect, TxnOutcome};
use mvcc::quota::{Pins, Verdict};
use pb::request_op::Request;
use prost::Message as _;

use crate::call::CallInfo;
use crate::reactor_state::{Attachment, PendingProposal, ReactorState};
use crate::service::{self, Next, Result, quota, txn};

/// What the quotas by prefix make of a request that they do not refuse.
pub(in crate::service) struct Judged {
    pub(in crate::service) verdict: Verdict,
    /// What the proposal needs besides its claim.
    pub(in crate::service) attachment: Attachment,
}

/// Like [`quota::judge`], but pins the request if that is useful and possible.
#[inline]
pub(in crate::service) fn judge(
    reactor: &mut ReactorState,
    call: &CallInfo,
    op: OpRef<'_>,
    puts: &[PutRequestRef<'_>],
) -> Result<Judged> {
    if call.may_be_pinned
        && puts.iter().any(|put| put.ignore_value)
        && let Some(pins) = reactor.link.reader.pin_values(puts)
        && let Some(wrapper) = wrap(reactor, call, op, &pins)
    {
        let puts: Vec<_> = puts.iter().map(|put| pins.resolve(*put)).collect();
        let verdict = quota::judge(reactor, call, &puts)?;
        return Ok(Judged { verdict, attachment: Attachment::pinned(wrapper) });
    }
    Ok(Judged { verdict: quota::judge(reactor, call, puts)?, attachment: Attachment::None })
}

/// The encoded transaction around a request; `None` if any member might treat it differently from the request itself.
#[cold]
fn wrap(
    reactor: &mut ReactorState,
    call: &CallInfo,
    op: OpRef<'_>,
    pins: &Pins,
) -> Option<Vec<u8>> {
    let request = match op {
        OpRef::Put(put) => Request::RequestPut(pb::PutRequest::decode(put).ok()?),
        OpRef::Txn(txn) => Request::RequestTxn(pb::TxnRequest::decode(txn).ok().filter(is_simple)?),
        _ => return None,
    };
    let wrapper = pins.wrap(request);
    let is_equivalent = !reactor.has_alarm
        && wrapper.encoded_len() <= reactor.link.limits.max_request_bytes
        && !txn::needs_precautions(reactor, call, &wrapper)
        && reactor.users.check_txn(call.credentials, &wrapper).is_ok();
    is_equivalent.then(|| wrapper.encode_to_vec())
}

/// Whether a transaction names only single keys, and has no nested one.
fn is_simple(request: &pb::TxnRequest) -> bool {
    let mut ops = request.success.iter().chain(&request.failure);
    !txn::has_range(request) && !ops.any(|op| matches!(op.request, Some(Request::RequestTxn(_))))
}

/// Turns the reply to a wrapper into that to the request in it. Returns false if the request has not run.
#[cold]
pub(crate) fn unwrap_reply(reply: &mut apply::Reply) -> bool {
    let outcome = match (&mut reply.result, reply.side_effect.as_deref_mut()) {
        (Ok(outcome), _) | (Err(_), Some(SideEffect::OverQuota(outcome))) => outcome,
        // Only the wrapper needs the permission to read.
        (Err(error), _) => return *error != api::Error::PermissionDenied,
    };
    let Outcome::Txn(wrapper) = outcome else { unreachable!("the wrapper is a transaction") };
    *outcome = match wrapper.responses.pop() {
        Some(OpOutcome::Put(put)) => Outcome::Put(put),
        Some(OpOutcome::Txn { succeeded, responses }) => {
            Outcome::Txn(TxnOutcome { revision: wrapper.revision, succeeded, responses })
        }
        _ => return false,
    };
    true
}

/// Handles a request again that has not run. It is not pinned this time, so a value that keeps changing cannot starve it.
pub(crate) fn retry(reactor: &mut ReactorState, proposal: PendingProposal) -> Result<Next> {
    let PendingProposal { call, data, attachment } = proposal;
    // The request must not wait for its own claim.
    drop(attachment);
    let entry = InternalRequestRef::decode(&data).expect("this reactor has encoded it");
    let Some(OpRef::Put(request) | OpRef::Txn(request)) = entry.op else {
        unreachable!("only puts and transactions are pinned")
    };
    service::handle(reactor, &CallInfo { may_be_pinned: false, ..call }, request)
}

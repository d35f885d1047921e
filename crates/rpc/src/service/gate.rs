//! Asks the [gate](gate::Gate) whether the member serves a call.

use api::request::RangeRequestRef;
use api::service::Rpc;
use api::txn::decode_txn_request;
use bytes::Bytes;
use gate::Decision;

use super::Result;
use crate::call::CallInfo;
use crate::reactor_state::{ReactorState, denied, need_of};

/// Whether a request must wait for a linearizable read before anything else is done with it.
///
/// # Errors
/// If the member does not serve it.
#[inline]
pub(super) fn must_catch_up(
    reactor: &ReactorState,
    call: &CallInfo,
    request: &[u8],
) -> Result<bool> {
    if reactor.has_gate() { check_gate(reactor, call, request) } else { Ok(false) }
}

fn check_gate(reactor: &ReactorState, call: &CallInfo, request: &[u8]) -> Result<bool> {
    let gate = reactor.link.state.gate();
    let evaluate = |is_serializable| gate.decide(need_of(call, is_serializable));
    // The result rarely depends on whether the request is serializable, so it usually need not be
    // decoded twice.
    let decision = match evaluate(false) {
        decision if decision == evaluate(true) => decision,
        _ => evaluate(is_serializable(reactor, call.rpc, request)),
    };
    match decision {
        Decision::Serve => Ok(false),
        Decision::AfterRead => Ok(true),
        Decision::Deny(denial) => Err(denied(denial)),
    }
}

/// Whether the handler of a range or a transaction would respond without a quorum.
fn is_serializable(reactor: &ReactorState, rpc: Rpc, request: &[u8]) -> bool {
    if rpc != Rpc::KvTxn {
        return RangeRequestRef::decode(request).is_ok_and(|range| range.serializable);
    }
    let txn = decode_txn_request(&Bytes::copy_from_slice(request), reactor.link.limits.max_txn_ops);
    txn.is_ok_and(|txn| apply::is_serializable(&txn))
}

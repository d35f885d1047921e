//! Rejects a transaction or a deletion that would read too much, and reserves the memory for its
//! response. For a write, both happen before it is proposed.

use std::sync::atomic::Ordering;

use api::etcdserverpb as pb;
use api::frame::MESSAGE_BYTES_MAX;
use api::service::Rpc;
use api::txn::{decode_committed, decode_txn_request};
use api::{Code, Error, Status};
use apply::{MeasureError, ReadLimits};
use bytes::Bytes;
use mvcc::Reader;
use platform::Yielder;
use prost::Message as _;

use super::kv::unmarshal_error;
use super::{Next, Result, spawn, submit};
use crate::RangeMemory;
use crate::call::{CallInfo, Measurement};
use crate::message::Frame;
use crate::reactor_state::{ReactorState, ReadOp};
use crate::task::{ResponseBudget, WorkerResult, cancelled};

/// Whether a transaction reads so little that it needs neither a worker thread nor a reservation.
/// Finding that out takes no longer than a short range.
#[inline]
pub(super) fn is_small(reactor: &ReactorState, txn: &pb::TxnRequest) -> bool {
    let reader = &reactor.link.reader;
    apply::is_short(reader, txn)
        && (apply::is_always_within_limits(txn)
            || apply::measure(reader, txn, ReadLimits::short(), &|| false).is_ok())
}

/// Measures a write that reads what `txn` reads, unless it is small. Returns `None` if it may be
/// proposed. Otherwise its handler runs again after the measurement.
#[inline]
pub(super) fn admit(
    reactor: &mut ReactorState,
    call: &CallInfo,
    request: &[u8],
    txn: &pb::TxnRequest,
) -> Result<Option<Next>> {
    let measurement = match call.measurement {
        Measurement::Done => return Ok(None),
        Measurement::NotBegun if apply::is_always_within_limits(txn) || is_small(reactor, txn) => {
            return Ok(None);
        }
        Measurement::NotBegun => Measurement::Tentative,
        begun => begun,
    };
    begin(reactor, &CallInfo { measurement, ..*call }, request, txn).map(Some)
}

/// Starts the measurement, if the user may make the write. Its result would otherwise tell the size
/// of forbidden keys.
#[cold]
fn begin(
    reactor: &mut ReactorState,
    call: &CallInfo,
    request: &[u8],
    txn: &pb::TxnRequest,
) -> Result<Next> {
    if let Err(error) = check_permissions(reactor, call, txn) {
        return reject(reactor, call, request, error.into());
    }
    let request = Bytes::copy_from_slice(request);
    Ok(on_worker(reactor, call, request, txn.clone(), |_, _, _, _| Ok(())))
}

/// Makes the checks that apply would make, so that a large write is permitted like a small one.
fn check_permissions(
    reactor: &mut ReactorState,
    call: &CallInfo,
    txn: &pb::TxnRequest,
) -> std::result::Result<(), Error> {
    if !reactor.users.is_enabled() {
        return Ok(());
    }
    let encoded = Bytes::from(txn.encode_to_vec());
    let txns = decode_committed(&encoded, &encoded).expect("this reactor has encoded it");
    let version = reactor.link.state.cluster().version();
    let leases = &reactor.link.leases;
    reactor.users.check_with(call.credentials, |users, user| {
        apply::check_write_txn(users, user, &leases.table(), version, &txns)
    })
}

/// Continues a write that a worker thread has measured. Its call must be open.
pub(crate) fn on_measured(reactor: &mut ReactorState, measured: WorkerResult) -> Result<Next> {
    let WorkerResult { call, request, result, .. } = measured;
    match result {
        Ok(Frame { reservation, .. }) => {
            if let Some(reservation) = reservation {
                reactor.pending.proposals.hold_memory(call.key, reservation);
            }
            super::handle(reactor, &CallInfo { measurement: Measurement::Done, ..call }, &request)
        }
        Err(status) => {
            // The store may have keys from after a revocation, which the status must not reveal.
            let txn = match call.rpc {
                Rpc::KvTxn => decode_txn_request(&request, usize::MAX).map_err(unmarshal_error)?,
                _ => txn_of_deletion(super::decode(&request)?),
            };
            let denial = check_permissions(reactor, &call, &txn)
                .and_then(|()| reactor.users.check_unchanged(call.credentials));
            reject(reactor, &call, &request, denial.map_or_else(Status::from, |()| status))
        }
    }
}

/// Rejects a write, or first repeats the checks after a read index. A member that lags has another
/// store and other permissions, and must not reject what the cluster would accept.
fn reject(
    reactor: &mut ReactorState,
    call: &CallInfo,
    request: &[u8],
    status: Status,
) -> Result<Next> {
    if call.measurement == Measurement::Final {
        return Err(status);
    }
    let call = CallInfo { measurement: Measurement::Final, ..*call };
    submit::read_request(reactor, &call, request, ReadOp::Retry)
}

/// The transaction that reads and needs the same as a deletion.
pub(super) fn txn_of_deletion(deletion: pb::DeleteRangeRequest) -> pb::TxnRequest {
    let op = pb::RequestOp { request: Some(pb::request_op::Request::RequestDeleteRange(deletion)) };
    pb::TxnRequest { success: vec![op], ..pb::TxnRequest::default() }
}

/// Measures a transaction on a worker thread, reserves its memory, and then calls `respond` there.
/// That gets a function that tells whether the call has ended.
#[cold]
pub(super) fn on_worker(
    reactor: &ReactorState,
    call: &CallInfo,
    request: Bytes,
    txn: pb::TxnRequest,
    respond: impl FnOnce(&Reader, &pb::TxnRequest, &dyn Fn() -> bool, &mut Frame) -> Result<()>
    + Send
    + 'static,
) -> Next {
    let reader = reactor.link.reader.clone();
    let state = &reactor.link.state;
    let database_bytes = usize::try_from(state.db_size.load(Ordering::Relaxed)).unwrap_or(0);
    let response_bytes = state.range_memory.as_ref().map_or(usize::MAX, RangeMemory::bytes);
    let response_bytes = response_bytes.min(MESSAGE_BYTES_MAX);
    let limits = ReadLimits::new(reader.index_capacity(), database_bytes, response_bytes);
    spawn::blocking(reactor, call, request, move |frame, budget: &ResponseBudget| {
        let yielder = Yielder::default();
        let is_cancelled = || {
            yielder.yield_if_due();
            budget.is_exhausted()
        };
        let bytes = apply::measure(&reader, &txn, limits, &is_cancelled).map_err(status)?;
        if !budget.try_reserve(bytes) {
            return Err(cancelled());
        }
        respond(&reader, &txn, &is_cancelled, frame)
    })
}

fn status(error: MeasureError) -> Status {
    match error {
        MeasureError::Read(error) => read_status(error),
        excess => Status::new(Code::ResourceExhausted, excess.to_string()),
    }
}

/// The status for a failed read of a transaction.
pub(super) fn read_status(error: Error) -> Status {
    if error == Error::Corrupt { super::corruption_status() } else { error.into() }
}

//! Rejects a transaction or a deletion that would read too much, and reserves the memory for its
//! response. For a write, both happen before it is proposed.

use std::sync::atomic::Ordering;

use api::etcdserverpb as pb;
use api::frame::MESSAGE_BYTES_MAX;
use api::{Code, Error, Status};
use apply::{MeasureError, ReadLimits};
use bytes::Bytes;
use mvcc::Reader;
use platform::Yielder;

use super::{Next, Result, spawn, submit};
use crate::RangeMemory;
use crate::call::{CallInfo, Measurement};
use crate::message::Frame;
use crate::reactor_state::{ReactorState, ReadOp};
use crate::task::{ResponseBudget, WorkerResult, cancelled};

/// Whether a transaction reads so little that it needs neither a worker thread nor a reservation.
#[inline]
pub(super) fn is_small(reactor: &ReactorState, txn: &pb::TxnRequest) -> bool {
    apply::is_always_within_limits(txn)
        || apply::measure(&reactor.link.reader, txn, ReadLimits::SHORT, &|| false).is_ok()
}

/// Measures a write that reads what `txn` reads, unless it is small. Returns `None` if it may be
/// proposed. Otherwise its handler runs again: after a read index, since a member that lags would
/// measure another store and other permissions, and then after the measurement.
#[inline]
pub(super) fn admit(
    reactor: &mut ReactorState,
    call: &CallInfo,
    request: &[u8],
    txn: &pb::TxnRequest,
) -> Result<Option<Next>> {
    match call.measurement {
        Measurement::NotBegun if !is_small(reactor, txn) => {
            let call = CallInfo { measurement: Measurement::Due, ..*call };
            submit::read_request(reactor, &call, request, ReadOp::Retry).map(Some)
        }
        Measurement::Due => {
            reactor.users.check_txn(call.credentials, txn)?;
            let request = Bytes::copy_from_slice(request);
            Ok(Some(on_worker(reactor, call, request, txn.clone(), |_, _, _, _| Ok(()))))
        }
        Measurement::NotBegun | Measurement::Done => Ok(None),
    }
}

/// Continues a write that a worker thread has measured. Its call must be open.
pub(crate) fn on_measured(reactor: &mut ReactorState, measured: WorkerResult) -> Result<Next> {
    let WorkerResult { call, request, result, .. } = measured;
    if let Some(reservation) = result?.reservation {
        reactor.pending.proposals.hold_memory(call.key, reservation);
    }
    super::handle(reactor, &CallInfo { measurement: Measurement::Done, ..call }, &request)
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
    let limits =
        ReadLimits::new(reader.keys(), database_bytes, response_bytes.min(MESSAGE_BYTES_MAX));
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

//! `etcdserverpb.KV`, except for `Txn` and `RangeStream`.

use std::ops::ControlFlow::Continue;

use api::error::transport;
use api::etcdserverpb as pb;
use api::internal::OpRef;
use api::request::{DeleteRangeRequestRef, PutRequestRef, RangeRequestRef};
use api::wire::DecodeError;
use api::{Error, Status};
use bytes::Bytes;
use http2::Account;
use mvcc::{RangeArgs, Record, SortOrder, SortTarget};
use platform::Yielder;
use tokio::time::Instant;

use super::{
    Next, Result, decode_for_voter, defer_large_response, quota, read_limits, reject_learner,
    spawn, store_error, submit, unary_too_large,
};
use crate::call::CallInfo;
use crate::message::{Frame, RangeCounts};
use crate::observe::{ReadOutcome, operation};
use crate::reactor_state::{Attachment, ReactorState, ReadOp};
use crate::task::{ResponseBudget, WorkerResult, cancelled};

// The protobuf field numbers of `RangeResponse`.
pub(super) const KVS_FIELD: u8 = 2;
pub(super) const MORE_FIELD: u8 = 3;
pub(super) const COUNT_FIELD: u8 = 4;

/// `Range`: served at once if it is serializable, which means that this member's own state is good
/// enough.
pub(crate) fn range(reactor: &mut ReactorState, call: &CallInfo, request: &[u8]) -> Result<Next> {
    let range = RangeRequestRef::decode(request).map_err(unmarshal_error)?;
    if !range.serializable {
        reject_learner(reactor)?;
    }
    check_range(&range)?;
    reactor.observer.start_request(call, || operation::range(&range));
    if range.serializable {
        return serve(reactor, call, request, &range);
    }
    submit::read_request(reactor, call, request, ReadOp::Range)
}

/// Serves a `Range`, once the state is fresh enough. The request was checked when it came.
pub(crate) fn serve_range(
    reactor: &mut ReactorState,
    call: &CallInfo,
    request: &[u8],
) -> Result<Next> {
    let range = RangeRequestRef::decode(request).map_err(unmarshal_error)?;
    serve(reactor, call, request, &range)
}

fn serve(
    reactor: &mut ReactorState,
    call: &CallInfo,
    request: &[u8],
    range: &RangeRequestRef<'_>,
) -> Result<Next> {
    reactor.users.check_range(call.credentials, range.key, range.range_end)?;
    let args = range_args(range)?;
    reactor.link.metrics.mvcc_range_total.inc();
    if reactor.is_inline || !reactor.link.reader.is_short(&args) {
        return Ok(serve_on_worker(reactor, call, Bytes::copy_from_slice(request)));
    }
    let started_at = Instant::now();
    let header = reactor.header(0);
    let result = read(&reactor.link.reader, &mut reactor.frame, &args, header, None);
    let bytes = reactor.frame.message_len();
    if bytes > Account::SMALL_BYTES_MAX
        && (call.is_congested || reactor.link.state.range_memory.is_some())
    {
        // The frame may refer to database pages.
        reactor.frame.clear();
        return defer_large_response(reactor, call, Bytes::copy_from_slice(request), bytes);
    }
    let result = result.and_then(|()| Ok(reactor.users.check_unchanged(call.credentials)?));
    let store_time = started_at.elapsed();
    reactor.frame.store_time = store_time;
    let response = result.as_ref().map(|()| &reactor.frame);
    reactor.observer.end_range(call, request, ReadOutcome::Inline(store_time), response);
    result.map(|_| Next::Respond)
}

/// Reads the whole of a long range on another thread. This stops if the RPC ends.
pub(super) fn serve_on_worker(reactor: &ReactorState, call: &CallInfo, request: Bytes) -> Next {
    let reader = reactor.link.reader.clone();
    let header = reactor.header(0);
    spawn::blocking(reactor, call, request.clone(), move |frame, budget| {
        let range = RangeRequestRef::decode(&request).map_err(unmarshal_error)?;
        read(&reader, frame, &range_args(&range)?, header, Some((budget, &Yielder::default())))
    })
}

/// Responds to a range that another thread has read.
pub(crate) fn on_worker_result(
    reactor: &mut ReactorState,
    worker_result: WorkerResult,
) -> Result<Next> {
    let WorkerResult { call, request, store_time, result } = worker_result;
    let read_outcome = ReadOutcome::OnWorker { store_time, is_success: result.is_ok() };
    let result = result.and_then(|frame| {
        reactor.frame = frame;
        check_permission_again(reactor, &call, &request)
    });
    let response = result.as_ref().map(|()| &reactor.frame);
    reactor.observer.end_range(&call, &request, read_outcome, response);
    result.map(|()| Next::Respond)
}

/// Checks that the user may still read a range that another thread has read.
fn check_permission_again(
    reactor: &mut ReactorState,
    call: &CallInfo,
    request: &[u8],
) -> Result<()> {
    let range = RangeRequestRef::decode(request).map_err(unmarshal_error)?;
    reactor.users.check_unchanged(call.credentials)?;
    Ok(reactor.users.check_range(call.credentials, range.key, range.range_end)?)
}

/// Reads a range and writes the response in its frame. A worker thread copies the key-value pairs
/// out of the database file, because the reactor would otherwise have to copy all those that the
/// socket does not take at once.
fn read(
    reader: &mvcc::Reader,
    frame: &mut Frame,
    args: &RangeArgs<'_>,
    header: pb::ResponseHeader,
    worker: Option<(&ResponseBudget, &Yielder)>,
) -> Result<()> {
    frame.start_message();
    let mut kv_count = 0;
    let should_stop = |(budget, yielder): (&ResponseBudget, &Yielder)| {
        yielder.yield_if_due();
        budget.is_exhausted()
    };
    let result = reader
        .range_until(
            args,
            || worker.is_some_and(should_stop),
            |kv| {
                kv_count += 1;
                match worker {
                    Some((budget, _)) if !budget.try_reserve(kv.len()) => frame.start_message(),
                    Some(_) if kv.is_in_file() => frame.record(KVS_FIELD, &Record::Made(&kv)),
                    _ => frame.record(KVS_FIELD, &kv),
                }
            },
        )
        .map_err(|error| store_error(&error))?
        .ok_or_else(cancelled)?;
    frame.range_counts = RangeCounts { kv_count, count: result.count };
    frame.number(MORE_FIELD, u64::from(result.more));
    frame.number(COUNT_FIELD, result.count.cast_unsigned());
    let header = pb::ResponseHeader { revision: result.revision, ..header };
    frame.finish(&header).map_err(unary_too_large)?;
    Ok(())
}

pub(crate) fn put(reactor: &mut ReactorState, call: &CallInfo, request: &[u8]) -> Result<Next> {
    let put = PutRequestRef::decode(request).map_err(unmarshal_error)?;
    reject_learner(reactor)?;
    let Continue(attachment) = quota::admit_put(reactor, call, request, &put)? else {
        return Ok(Next::Wait);
    };
    if !quota::has_space(reactor, apply::quota::put_cost(put.key, put.value)) {
        return quota::reject_no_space(reactor, call);
    }
    check_put(&put)?;
    reactor.observer.start_request(call, || operation::put(put.key));
    submit::propose_with(reactor, call, OpRef::Put(request), attachment)
}

pub(crate) fn delete_range(
    reactor: &mut ReactorState,
    call: &CallInfo,
    request: &[u8],
) -> Result<Next> {
    let delete = DeleteRangeRequestRef::decode(request).map_err(unmarshal_error)?;
    reject_learner(reactor)?;
    if delete.key.is_empty() {
        return Err(Error::EmptyKey.into());
    }
    if delete.prev_kv && !delete.range_end.is_empty() {
        let txn = read_limits::txn_of_deletion(super::decode(request)?);
        if let Some(next) = read_limits::admit(reactor, call, request, &txn)? {
            return Ok(next);
        }
    }
    reactor.observer.start_request(call, || operation::delete_range(delete.key, delete.range_end));
    let attachment = if delete.range_end.is_empty() {
        Attachment::None
    } else {
        let keys = RangeArgs { key: delete.key, range_end: delete.range_end, ..Default::default() };
        let is_short = || reactor.link.reader.is_short(&keys);
        Attachment::Scan(reactor.pending.proposals.range_scope(call, is_short))
    };
    submit::propose_with(reactor, call, OpRef::DeleteRange(request), attachment)
}

/// `Compact`: a physical compaction returns when it is finished, any other one when it has started.
pub(crate) fn compact(reactor: &mut ReactorState, call: &CallInfo, request: &[u8]) -> Result<Next> {
    let compaction: pb::CompactionRequest = decode_for_voter(reactor, request)?;
    let attachment = if compaction.physical {
        Attachment::PhysicalCompaction(compaction.revision)
    } else {
        Attachment::None
    };
    reactor.observer.start_request(call, || operation::compact(&compaction));
    submit::propose_with(reactor, call, OpRef::Compaction(request), attachment)
}

/// Checks a range for errors that do not depend on the state.
pub(crate) fn check_range(range: &RangeRequestRef<'_>) -> Result<()> {
    if range.key.is_empty() {
        return Err(Error::EmptyKey.into());
    }
    range_args(range).map(|_| ())
}

/// Checks a put for errors that do not depend on the state.
#[inline]
pub(crate) fn check_put(put: &PutRequestRef<'_>) -> Result<()> {
    if put.key.is_empty() {
        return Err(Error::EmptyKey.into());
    }
    if put.ignore_value && !put.value.is_empty() {
        return Err(Error::ValueProvided.into());
    }
    if put.ignore_lease && put.lease != 0 {
        return Err(Error::LeaseProvided.into());
    }
    Ok(())
}

fn range_args<'a>(range: &RangeRequestRef<'a>) -> Result<RangeArgs<'a>> {
    let invalid = |_| Status::from(Error::InvalidSortOption);
    Ok(RangeArgs {
        key: range.key,
        range_end: range.range_end,
        limit: range.limit,
        revision: range.revision,
        sort_order: SortOrder::try_from(range.sort_order).map_err(invalid)?,
        sort_target: SortTarget::try_from(range.sort_target).map_err(invalid)?,
        keys_only: range.keys_only,
        count_only: range.count_only,
        min_mod_revision: range.min_mod_revision,
        max_mod_revision: range.max_mod_revision,
        min_create_revision: range.min_create_revision,
        max_create_revision: range.max_create_revision,
    })
}

pub(crate) fn unmarshal_error(_: DecodeError) -> Status {
    transport::error_unmarshalling_request()
}

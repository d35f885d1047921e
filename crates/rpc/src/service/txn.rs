//! `etcdserverpb.KV/Txn`: transaction validation, and read-only transactions.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::ops::ControlFlow::Continue;

use api::etcdserverpb as pb;
use api::internal::OpRef;
use api::request::{PutRequestRef, RangeRequestRef};
use api::txn::decode_txn_request;
use api::wire::DecodeError;
use api::{Error, error::transport};
use apply::{OpOutcome, TxnOutcome, compatibility, txn_response};
use bytes::Bytes;
use cluster::releases::Condition;
use pb::request_op::Request;
use prost::Message as _;
use replica::admission::KeyScope;
use tokio::time::Instant;

use super::read_limits::{self, read_status};
use super::{Next, Result, kv, quota, reject_learner, submit, unary_too_large};
use crate::call::{CallInfo, Measurement};
use crate::message::Frame;
use crate::observe::{ReadOutcome, operation};
use crate::reactor_state::{Attachment, ReactorState, ReadOp};
use crate::task::WorkerResult;

/// A tree may have the square of `--max-txn-ops` operations, and at least that of its default.
const TREE_WIDTH_MIN: usize = 128;

/// `Txn`: a read-only transaction is not proposed to consensus.
pub(crate) fn txn(reactor: &mut ReactorState, call: &CallInfo, request: &[u8]) -> Result<Next> {
    let max_ops = reactor.link.limits.max_txn_ops;
    let source = Bytes::copy_from_slice(request);
    let txn = decode_txn_request(&source, max_ops).map_err(|error| match error {
        DecodeError::TooDeep | DecodeError::TooManyOps => Error::TooManyOps.into(),
        _ => transport::error_unmarshalling_request(),
    })?;
    reject_learner(reactor)?;
    let validation = check(&txn, max_ops);
    let is_read_only = apply::is_read_only(&txn);
    if validation.is_ok()
        && !is_read_only
        && let Some(next) = read_limits::admit(reactor, call, request, &txn)?
    {
        return Ok(next);
    }
    let Continue(reservation) = quota::admit_txn(reactor, call, request, &txn, &validation)? else {
        return Ok(Next::Wait);
    };
    if !quota::has_space(reactor, apply::quota::txn_cost(&txn)) {
        return quota::reject_no_space(reactor, call);
    }
    validation?;
    reactor.observer.start_request(call, || operation::txn(&txn));
    if !is_read_only {
        let key_scope = if has_range(&txn) {
            let is_short = || {
                call.measurement == Measurement::NotBegun
                    && apply::is_short(&reactor.link.reader, &txn)
            };
            reactor.pending.proposals.range_scope(call, is_short)
        } else {
            KeyScope::Keys
        };
        let attachment = Attachment::of_write(key_scope, reservation);
        if needs_compatibility_checks(reactor, call, &txn) {
            return submit::prepare(reactor, call, OpRef::Txn(request), attachment);
        }
        return submit::propose_with(reactor, call, OpRef::Txn(request), attachment);
    }
    if apply::is_serializable(&txn) {
        return serve_read_only(reactor, call, &txn);
    }
    let decoded_bytes =
        size_of_val(&*txn.compare) + size_of_val(&*txn.success) + size_of_val(&*txn.failure);
    submit::read_with_reservation(
        reactor,
        call,
        request.len() + decoded_bytes,
        ReadOp::Txn(Box::new(txn)),
    )
}

#[inline]
pub(super) fn needs_compatibility_checks(
    reactor: &mut ReactorState,
    call: &CallInfo,
    txn: &pb::TxnRequest,
) -> bool {
    let is_restricted = reactor.users.is_restricted(call.credentials);
    let version = || reactor.link.state.cluster().version();
    compatibility::is_due_for_txn(txn, is_restricted, version, || {
        may_have_etcd_3_7_0_member(reactor)
    })
}

/// Whether a member of a cluster at version 3.7 may run etcd 3.7.0. An offline member may rejoin
/// with that release. It counts only under an alarm, so that other clusters pay nothing.
fn may_have_etcd_3_7_0_member(reactor: &ReactorState) -> bool {
    let state = &reactor.link.state;
    let cluster = state.cluster();
    let releases = state.peer_releases();
    let is_release_unknown = |id: u64| {
        let is_connected = state.active_since.read().contains_key(&id);
        id != state.member_id && !(is_connected && releases.known().contains_key(&id))
    };
    releases.first_peer_affected_by(Condition::NestedTransactions).is_some()
        || (reactor.has_alarm && cluster.members().any(|member| is_release_unknown(member.id)))
}

/// Serves a read-only transaction, once the state is fresh enough.
pub(crate) fn serve_read_only(
    reactor: &mut ReactorState,
    call: &CallInfo,
    request: &pb::TxnRequest,
) -> Result<Next> {
    reactor.users.check_txn(call.credentials, request)?;
    if reactor.is_inline || !read_limits::is_small(reactor, request) {
        return Ok(serve_on_worker(reactor, call, request.clone()));
    }
    let started_at = Instant::now();
    let header = reactor.header(0);
    let result = evaluate(&reactor.link.reader, request, &|| false, header, &mut reactor.frame)
        .and_then(|outcome| confirm(reactor, call, request, outcome));
    let store_time = started_at.elapsed();
    reactor.frame.store_time = store_time;
    finish_read_only(reactor, call, request, ReadOutcome::Inline(store_time), result)
}

/// Runs a read-only transaction, and writes its response into `frame`.
fn evaluate(
    reader: &mvcc::Reader,
    request: &pb::TxnRequest,
    is_cancelled: &dyn Fn() -> bool,
    header: pb::ResponseHeader,
    frame: &mut Frame,
) -> Result<TxnOutcome> {
    let outcome = apply::evaluate_read_only(reader, request, is_cancelled).map_err(read_status)?;
    let header = pb::ResponseHeader { revision: outcome.revision, ..header };
    frame.set(&txn_response(&outcome, header)).map_err(unary_too_large)?;
    Ok(outcome)
}

/// Runs a large read-only transaction on a worker thread. This stops if the RPC ends.
#[cold]
pub(super) fn serve_on_worker(
    reactor: &ReactorState,
    call: &CallInfo,
    txn: pb::TxnRequest,
) -> Next {
    let header = reactor.header(0);
    let request = txn.encode_to_vec().into();
    read_limits::on_worker(reactor, call, request, txn, move |reader, txn, is_cancelled, frame| {
        frame.txn = Some(Box::new(evaluate(reader, txn, is_cancelled, header, frame)?));
        Ok(())
    })
}

/// Responds to a transaction that another thread has run.
pub(crate) fn on_worker_result(
    reactor: &mut ReactorState,
    worker_result: WorkerResult,
) -> Result<Next> {
    let WorkerResult { call, request, store_time, result } = worker_result;
    let request = pb::TxnRequest::decode(request).expect("this reactor has encoded it");
    let read_outcome = ReadOutcome::OnWorker { store_time, is_success: result.is_ok() };
    let result = result.and_then(|mut frame| {
        // The user's permissions may have changed in the meantime.
        reactor.users.check_txn(call.credentials, &request)?;
        let outcome = frame.txn.take().expect("the job has set it");
        reactor.frame = frame;
        confirm(reactor, &call, &request, *outcome)
    });
    finish_read_only(reactor, &call, &request, read_outcome, result)
}

/// Reports the end of a read-only transaction.
fn finish_read_only(
    reactor: &mut ReactorState,
    call: &CallInfo,
    request: &pb::TxnRequest,
    read_outcome: ReadOutcome,
    result: Result<TxnOutcome>,
) -> Result<Next> {
    match result {
        Ok(outcome) => {
            reactor.observer.end_read_only_txn(
                call,
                request,
                read_outcome,
                Ok((&reactor.frame, outcome)),
            );
            Ok(Next::Respond)
        }
        Err(status) => {
            reactor.observer.end_read_only_txn(call, request, read_outcome, Err(&status));
            Err(status)
        }
    }
}

/// Checks that the response in the reactor's frame may be sent, and counts its reads.
fn confirm(
    reactor: &mut ReactorState,
    call: &CallInfo,
    request: &pb::TxnRequest,
    outcome: TxnOutcome,
) -> Result<TxnOutcome> {
    reactor.users.check_unchanged(call.credentials)?;
    let reads = store_reads(request, outcome.succeeded, &outcome.responses);
    reactor.link.metrics.mvcc_range_total.inc_by(reads);
    reactor.link.metrics.mvcc_txn_total.inc_by(u64::from(reads > 1));
    Ok(outcome)
}

/// Whether a condition or an operation is about a range of keys, at any depth.
fn has_range(txn: &pb::TxnRequest) -> bool {
    txn.compare.iter().any(|compare| !compare.range_end.is_empty())
        || txn.success.iter().chain(&txn.failure).any(|op| match &op.request {
            Some(Request::RequestRange(range)) => !range.range_end.is_empty(),
            Some(Request::RequestDeleteRange(delete)) => !delete.range_end.is_empty(),
            Some(Request::RequestTxn(inner)) => has_range(inner),
            Some(Request::RequestPut(_)) | None => false,
        })
}

/// How many reads of the store a read-only transaction has needed: one for each condition and each
/// range.
fn store_reads(request: &pb::TxnRequest, succeeded: bool, responses: &[OpOutcome]) -> u64 {
    let branch = if succeeded { &request.success } else { &request.failure };
    let ops = branch.iter().zip(responses);
    let inner = ops.map(|(op, response)| match (&op.request, response) {
        (Some(Request::RequestTxn(inner)), OpOutcome::Txn { succeeded, responses }) => {
            store_reads(inner, *succeeded, responses)
        }
        _ => 1,
    });
    request.compare.len() as u64 + inner.sum::<u64>()
}

/// Checks a transaction for errors that do not depend on the state, in etcd's order: the number of
/// operations, each compare, each operation by itself, and then keys that are put twice.
fn check(txn: &pb::TxnRequest, max_ops: usize) -> Result<()> {
    check_ops(txn, max_ops)?;
    // DIFF(etcd): etcd limits each path through the tree, which leaves its size almost unlimited.
    if count_ops(txn) > max_ops.max(TREE_WIDTH_MIN).saturating_pow(2) {
        return Err(Error::TooManyOps.into());
    }
    for branch in [&txn.success, &txn.failure] {
        Intervals::of(branch)?;
    }
    Ok(())
}

/// The compares and operations of all branches, at any depth.
fn count_ops(txn: &pb::TxnRequest) -> usize {
    let ops = txn.success.iter().chain(&txn.failure).map(|op| match &op.request {
        Some(Request::RequestTxn(inner)) => 1 + count_ops(inner),
        _ => 1,
    });
    txn.compare.len() + ops.sum::<usize>()
}

fn check_ops(txn: &pb::TxnRequest, max_ops: usize) -> Result<()> {
    let ops = txn.compare.len().max(txn.success.len()).max(txn.failure.len());
    if ops > max_ops {
        return Err(Error::TooManyOps.into());
    }
    if txn.compare.iter().any(|compare| compare.key.is_empty()) {
        return Err(Error::EmptyKey.into());
    }
    // A nested transaction may have as many operations as the outer one has left.
    let remaining_ops = max_ops - ops;
    txn.success.iter().chain(&txn.failure).try_for_each(|op| check_op(op, remaining_ops))
}

fn check_op(op: &pb::RequestOp, remaining_ops: usize) -> Result<()> {
    match &op.request {
        Some(Request::RequestRange(range)) => kv::check_range(&RangeRequestRef::from(range)),
        Some(Request::RequestPut(put)) => kv::check_put(&PutRequestRef::from(put)),
        Some(Request::RequestDeleteRange(delete)) if delete.key.is_empty() => {
            Err(Error::EmptyKey.into())
        }
        Some(Request::RequestDeleteRange(_)) => Ok(()),
        Some(Request::RequestTxn(txn)) => check_ops(txn, remaining_ops),
        None => Err(Error::KeyNotFound.into()),
    }
}

/// The keys that a branch puts and the ranges that it deletes, with those of nested transactions.
#[derive(Debug, Default)]
struct Intervals<'a> {
    puts: BTreeSet<&'a [u8]>,
    deletes: DeletedRanges<'a>,
}

impl<'a> Intervals<'a> {
    /// Collects the keys and ranges of a branch. It is an error if a key is put twice, or put and
    /// deleted.
    fn of(branch: &'a [pb::RequestOp]) -> Result<Self> {
        let mut intervals = Self::default();
        for op in branch {
            if let Some(Request::RequestDeleteRange(delete)) = &op.request {
                intervals.deletes.insert(&delete.key, &delete.range_end);
            }
        }
        for op in branch {
            let Some(Request::RequestTxn(txn)) = &op.request else { continue };
            // Only one of the two branches runs. Both may put the same key, but not a key that
            // other operations put.
            let success = Self::of(&txn.success)?;
            let failure = Self::of(&txn.failure)?;
            intervals.check_disjoint(&success)?;
            intervals.check_disjoint(&failure)?;
            intervals.puts.extend(success.puts);
            intervals.puts.extend(failure.puts);
            intervals.deletes.extend(success.deletes);
            intervals.deletes.extend(failure.deletes);
        }
        for op in branch {
            let Some(Request::RequestPut(put)) = &op.request else { continue };
            if !intervals.puts.insert(&put.key) || intervals.deletes.contains(&put.key) {
                return Err(Error::DuplicateKey.into());
            }
        }
        Ok(intervals)
    }

    fn check_disjoint(&self, nested: &Self) -> Result<()> {
        let is_taken = |key: &&[u8]| self.puts.contains(key) || self.deletes.contains(key);
        // DIFF(etcd): etcd lets a nested transaction delete a key that an earlier one puts. A
        // compaction at that revision then removes the put, which a watcher from there needs.
        let overlaps = nested.puts.iter().any(is_taken) || nested.deletes.contains_any(&self.puts);
        if overlaps { Err(Error::DuplicateKey.into()) } else { Ok(()) }
    }
}

/// Disjoint ranges of deleted keys: the first key of each, and its end. `None` is the end of the
/// key space.
#[derive(Debug, Default)]
struct DeletedRanges<'a> {
    ranges: BTreeMap<&'a [u8], Option<Cow<'a, [u8]>>>,
}

/// One of the [`DeletedRanges`].
struct DeletedRange<'start, 'end> {
    start: &'start [u8],
    /// Exclusive; `None` if the range has no end.
    end: Option<&'end [u8]>,
}

impl<'a> DeletedRanges<'a> {
    /// Adds a range in the form in which etcd's requests have it.
    fn insert(&mut self, key: &'a [u8], range_end: &'a [u8]) {
        let end = match range_end {
            b"" => Some([key, b"\0"].concat().into()),
            b"\0" => None,
            end => Some(end.into()),
        };
        self.add(key, end);
    }

    fn extend(&mut self, other: Self) {
        other.ranges.into_iter().for_each(|(start, end)| self.add(start, end));
    }

    fn add(&mut self, mut start: &'a [u8], mut end: Option<Cow<'a, [u8]>>) {
        if end.as_deref().is_some_and(|end| end <= start) {
            return;
        }
        while let Some(other_start) = self.find_mergeable(start, end.as_deref()) {
            let other_end = self.ranges.remove(other_start).unwrap_or_default();
            start = start.min(other_start);
            end = match (end, other_end) {
                (Some(end), Some(other_end)) => Some(end.max(other_end)),
                _ => None,
            };
        }
        self.ranges.insert(start, end);
    }

    /// The first key of a range that overlaps the one from `start` to `end`, or borders on it.
    fn find_mergeable(&self, start: &[u8], end: Option<&[u8]>) -> Option<&'a [u8]> {
        if let Some(previous) = self.at_or_before(start)
            && previous.end.is_none_or(|previous_end| previous_end >= start)
        {
            return Some(previous.start);
        }
        let mut later = self.ranges.range::<[u8], _>((Bound::Included(start), Bound::Unbounded));
        let (&next_start, _) = later.next()?;
        match end {
            Some(end) if end < next_start => None,
            _ => Some(next_start),
        }
    }

    fn at_or_before(&self, key: &[u8]) -> Option<DeletedRange<'a, '_>> {
        let mut ranges = self.ranges.range::<[u8], _>((Bound::Unbounded, Bound::Included(key)));
        ranges.next_back().map(|(&start, end)| DeletedRange { start, end: end.as_deref() })
    }

    fn contains(&self, key: &[u8]) -> bool {
        self.at_or_before(key).is_some_and(|range| range.end.is_none_or(|end| key < end))
    }

    fn contains_any(&self, keys: &BTreeSet<&'a [u8]>) -> bool {
        self.ranges.iter().any(|(&start, end)| {
            let first = keys.range(start..).next();
            first.is_some_and(|&key| end.as_deref().is_none_or(|end| key < end))
        })
    }
}

#[cfg(test)]
mod tests;

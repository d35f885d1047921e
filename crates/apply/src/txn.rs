//! Transactions: all compares are evaluated on the state before any change, then one branch runs at
//! a single revision.

use std::cmp::Ordering;

use api::etcdserverpb as pb;
use api::key_value::KeyValueRef;
use api::request::{PutRequestRef, RangeRequestRef};
use api::txn::{CommittedOp, CommittedTxn, TXN_DEPTH_MAX};
use api::wire::Encode as _;
use lease::Lessor;
use mvcc::{KeyMeta, Pinned, RangeArgs, RangeResult, Reader, Record, WriteTxn};
use pb::compare::{CompareResult, CompareTarget, TargetUnion};
use pb::request_op::Request;

use crate::stats::{Operations, needs_prev};
use crate::{OpOutcome, PutOutcome, RangeOutcome, TxnOutcome, compatibility, kv};

/// The state that compares and ranges read: an unfinished transaction, or the store at one
/// revision.
pub(crate) trait View {
    /// The revision for the header of an operation.
    fn revision(&self) -> i64;
    /// The lowest revision that can be read; -1 if the store was never compacted.
    fn compact_revision(&self) -> i64;
    fn range(
        &self,
        args: &RangeArgs<'_>,
        sink: &mut dyn FnMut(Record<'_>),
    ) -> Result<RangeResult, api::Error>;
    /// The metadata of a key, without its record.
    fn meta(&self, key: &[u8]) -> Result<Option<KeyMeta>, api::Error>;
}

/// A write transaction, with the compact revision at its start.
pub(crate) struct WriteView<'a, 's> {
    pub(crate) txn: &'a WriteTxn<'s>,
    pub(crate) compact_revision: i64,
}

impl View for WriteView<'_, '_> {
    fn revision(&self) -> i64 {
        self.txn.revision()
    }

    fn compact_revision(&self) -> i64 {
        self.compact_revision
    }

    fn range(
        &self,
        args: &RangeArgs<'_>,
        sink: &mut dyn FnMut(Record<'_>),
    ) -> Result<RangeResult, api::Error> {
        self.txn.range(args, sink).map_err(kv::read_error)
    }

    fn meta(&self, key: &[u8]) -> Result<Option<KeyMeta>, api::Error> {
        Ok(self.txn.meta(key))
    }
}

/// The store at one revision.
pub(crate) struct PinnedView<'a> {
    pub(crate) store: &'a Pinned,
    /// Called after every few keys. A read that it stops fails with [`api::Error::Canceled`].
    pub(crate) is_cancelled: &'a dyn Fn() -> bool,
}

impl View for PinnedView<'_> {
    fn revision(&self) -> i64 {
        self.store.revision()
    }

    fn compact_revision(&self) -> i64 {
        self.store.compact_revision()
    }

    fn range(
        &self,
        args: &RangeArgs<'_>,
        sink: &mut dyn FnMut(Record<'_>),
    ) -> Result<RangeResult, api::Error> {
        // No state depends on this read, so corruption is not fatal here.
        let to_api_error = |err: mvcc::Error| match err.is_corruption() {
            true => api::Error::Corrupt,
            false => kv::read_error(err),
        };
        let result = self.store.range_until(args, self.is_cancelled, sink).map_err(to_api_error)?;
        result.ok_or(api::Error::Canceled)
    }

    fn meta(&self, key: &[u8]) -> Result<Option<KeyMeta>, api::Error> {
        let mut meta = None;
        let args = RangeArgs { key, keys_only: true, ..Default::default() };
        self.range(&args, &mut |raw| {
            let record = KeyValueRef::decode(&raw).expect("the store returns validly encoded rows");
            meta = Some(KeyMeta {
                create_revision: record.create_revision,
                mod_revision: record.mod_revision,
                version: record.version,
            });
        })?;
        Ok(meta)
    }
}

/// Runs a read-only transaction at one revision, concurrently with writes. Calls `is_cancelled`
/// after every few keys.
///
/// # Errors
/// If one of its ranges is rejected; [`api::Error::Corrupt`] if a compare or a range hits
/// corruption.
pub fn evaluate_read_only(
    reader: &Reader,
    request: &pb::TxnRequest,
    is_cancelled: &dyn Fn() -> bool,
) -> Result<TxnOutcome, api::Error> {
    let view = PinnedView { store: &reader.pin(), is_cancelled };
    let succeeded = first_failed_compare(&view, &request.compare)?.is_none();
    let ops = if succeeded { &request.success } else { &request.failure };
    let ranges = || {
        ops.iter().map(|op| match &op.request {
            Some(Request::RequestRange(range)) => RangeRequestRef::from(range),
            _ => unreachable!("a read-only transaction holds nothing but ranges"),
        })
    };
    ranges().try_for_each(|range| check_range(&view, &range))?;
    let mut size = ResponseSize::new(api::frame::MESSAGE_BYTES_MAX);
    let responses =
        ranges().map(|range| range_outcome(&view, &range, &mut size).map(OpOutcome::Range));
    let responses = responses.collect::<Result<_, _>>()?;
    Ok(TxnOutcome { revision: view.revision(), succeeded, responses })
}

/// Whether the ranges that a transaction compares, reads or deletes are together as cheap as one
/// [short range](Reader::is_short), so that other requests may wait for it.
#[must_use]
pub fn is_short(reader: &Reader, request: &pb::TxnRequest) -> bool {
    let mut keys_left = knobs::SHORT_RANGE_KEYS_MAX.get();
    all_ranges(request, &mut |args| reader.is_short_within(args, &mut keys_left))
}

/// Whether `holds` is true for each range that a transaction compares, reads or deletes.
fn all_ranges(request: &pb::TxnRequest, holds: &mut impl FnMut(&RangeArgs<'_>) -> bool) -> bool {
    request.compare.iter().all(|compare| holds(&compare_args(compare)))
        && request.success.iter().chain(&request.failure).all(|op| match &op.request {
            Some(Request::RequestRange(range)) => {
                holds(&kv::range_args(&RangeRequestRef::from(range)))
            }
            Some(Request::RequestDeleteRange(pb::DeleteRangeRequest {
                key, range_end, ..
            })) => holds(&RangeArgs { key, range_end, ..Default::default() }),
            Some(Request::RequestTxn(inner)) => all_ranges(inner, holds),
            Some(Request::RequestPut(_)) | None => true,
        })
}

/// The bytes of the key-value pairs that the ranges of a transaction have returned.
///
/// The proposer has [measured](crate::measure) the transaction, but the store may have grown since.
#[derive(Debug)]
pub(crate) struct ResponseSize {
    bytes: usize,
    bytes_max: usize,
}

impl ResponseSize {
    pub(crate) fn new(bytes_max: usize) -> Self {
        Self { bytes: 0, bytes_max }
    }

    fn is_exceeded(&self) -> bool {
        self.bytes > self.bytes_max
    }
}

/// Runs a range operation and collects its records. If they exceed `size`, the error is one that
/// leaves open whether the transaction took effect.
pub(crate) fn range_outcome<V: View>(
    view: &V,
    request: &RangeRequestRef<'_>,
    size: &mut ResponseSize,
) -> Result<RangeOutcome, api::Error> {
    let revision = view.revision();
    let mut kvs = Vec::new();
    let result = view.range(&kv::range_args(request), &mut |raw| {
        size.bytes += raw.len();
        if !size.is_exceeded() {
            kvs.push(raw.to_owned());
        }
    })?;
    if size.is_exceeded() {
        return Err(api::Error::Timeout);
    }
    Ok(RangeOutcome { revision, kvs, more: result.more, count: result.count })
}

/// A step of a transaction.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Step<'a> {
    /// A transaction begins, the outermost first. The flag says whether its compares hold.
    Begin(bool),
    /// An operation that is not a transaction.
    Op(&'a CommittedOp<'a>),
    /// The innermost open transaction ends.
    End,
}

/// The steps of a transaction, determined before its first change.
#[derive(Debug, Default)]
pub(crate) struct Plan<'a> {
    /// The steps, in order.
    pub(crate) steps: Vec<Step<'a>>,
    /// The number of compares that were evaluated.
    evaluated_compares: u64,
}

impl Plan<'_> {
    /// The reads that etcd makes before the first change: compares, and the keys of puts that need
    /// the previous key-value pair.
    pub(crate) fn reads(&self) -> Operations {
        let needs_prev =
            |step: &&Step<'_>| matches!(step, Step::Op(CommittedOp::Put(put)) if needs_prev(put));
        let prev = self.steps.iter().filter(needs_prev).count() as u64;
        Operations { ranges: self.evaluated_compares + prev, ..Operations::default() }
    }

    /// The operations of the steps. Only the member that responds to the client runs the ranges.
    pub(crate) fn operations(&self, is_awaited: bool) -> Operations {
        self.steps.iter().fold(Operations::default(), |mut counts, step| match step {
            Step::Op(CommittedOp::Put(put)) => counts.put(put),
            Step::Op(CommittedOp::DeleteRange(delete)) => counts.delete(delete),
            Step::Op(CommittedOp::Range(_)) => {
                counts.ranges += u64::from(is_awaited);
                counts
            }
            _ => counts,
        })
    }
}

/// Determines the steps of a transaction. All compares, including those of nested transactions, are
/// evaluated on the state before any change. This is a loop and not a recursion, because
/// transactions in the Raft log may be nested as deeply as any member allows.
pub(crate) fn plan<'a, V: View>(
    view: &V,
    txns: &'a [CommittedTxn<'a>],
) -> Result<Plan<'a>, api::Error> {
    let mut plan = Plan::default();
    let mut branch_stack = Vec::new();
    let mut next_txn = txns.get(compatibility::client_txn_index(txns));
    loop {
        if let Some(txn) = next_txn.take() {
            let failed = first_failed_compare(view, &txn.compare)?;
            plan.evaluated_compares +=
                failed.map_or(txn.compare.len(), |position| position + 1) as u64;
            plan.steps.push(Step::Begin(failed.is_none()));
            branch_stack.push(txn.branch(failed.is_none()).iter());
        }
        let Some(ops) = branch_stack.last_mut() else { return Ok(plan) };
        match ops.next() {
            Some(CommittedOp::Txn(inner)) => next_txn = txns.get(*inner),
            Some(op) => plan.steps.push(Step::Op(op)),
            None => {
                branch_stack.pop();
                plan.steps.push(Step::End);
            }
        }
    }
}

/// The position of the first compare that does not hold.
fn first_failed_compare<V: View>(
    view: &V,
    compares: &[pb::Compare],
) -> Result<Option<usize>, api::Error> {
    for (position, compare) in compares.iter().enumerate() {
        if !evaluate_compare(view, compare)? {
            return Ok(Some(position));
        }
    }
    Ok(None)
}

/// Whether a compare holds for every key of its range or, if the range has no keys, for a key that
/// was never written.
fn evaluate_compare<V: View>(view: &V, compare: &pb::Compare) -> Result<bool, api::Error> {
    let target = CompareTarget::try_from(compare.target);
    let args = compare_args(compare);
    if args.range_end.is_empty() && args.keys_only {
        let meta = view.meta(&compare.key)?;
        return Ok(compare_matches(
            compare,
            &meta.map_or_else(KeyValueRef::default, key_value_from_meta),
        ));
    }
    let mut all_match = true;
    let mut has_keys = false;
    view.range(&args, &mut |raw| {
        has_keys = true;
        let record = KeyValueRef::decode(&raw).expect("the store returns validly encoded rows");
        all_match = all_match && compare_matches(compare, &record);
    })?;
    // A compare of values never holds for a missing key, not even with the empty value.
    let matches_missing_key =
        || target != Ok(CompareTarget::Value) && compare_matches(compare, &KeyValueRef::default());
    Ok(if has_keys { all_match } else { matches_missing_key() })
}

/// What a compare reads. It needs no record, unless it is about values or leases.
pub(crate) fn compare_args(compare: &pb::Compare) -> RangeArgs<'_> {
    let target = CompareTarget::try_from(compare.target);
    let keys_only = !matches!(target, Ok(CompareTarget::Value | CompareTarget::Lease));
    RangeArgs {
        key: &compare.key,
        range_end: &compare.range_end,
        keys_only,
        ..RangeArgs::default()
    }
}

fn key_value_from_meta(meta: KeyMeta) -> KeyValueRef<'static> {
    KeyValueRef {
        create_revision: meta.create_revision,
        mod_revision: meta.mod_revision,
        version: meta.version,
        ..KeyValueRef::default()
    }
}

/// Whether a compare holds for one record. As in etcd, an operand of the wrong kind counts as zero,
/// an unknown target counts as equal, and a compare with an unknown result holds.
fn compare_matches(compare: &pb::Compare, record: &KeyValueRef<'_>) -> bool {
    let operand = compare.target_union.as_ref();
    let ordering = match CompareTarget::try_from(compare.target) {
        Ok(CompareTarget::Version) => record.version.cmp(&match operand {
            Some(TargetUnion::Version(version)) => *version,
            _ => 0,
        }),
        Ok(CompareTarget::Create) => record.create_revision.cmp(&match operand {
            Some(TargetUnion::CreateRevision(revision)) => *revision,
            _ => 0,
        }),
        Ok(CompareTarget::Mod) => record.mod_revision.cmp(&match operand {
            Some(TargetUnion::ModRevision(revision)) => *revision,
            _ => 0,
        }),
        Ok(CompareTarget::Value) => record.value.cmp(match operand {
            Some(TargetUnion::Value(value)) => value,
            _ => &[],
        }),
        Ok(CompareTarget::Lease) => record.lease.cmp(&match operand {
            Some(TargetUnion::Lease(lease)) => *lease,
            _ => 0,
        }),
        Err(_) => Ordering::Equal,
    };
    match CompareResult::try_from(compare.result) {
        Ok(CompareResult::Equal) => ordering.is_eq(),
        Ok(CompareResult::NotEqual) => ordering.is_ne(),
        Ok(CompareResult::Greater) => ordering.is_gt(),
        Ok(CompareResult::Less) => ordering.is_lt(),
        Err(_) => true,
    }
}

/// Rejects a transaction before its first change, so that it is never applied in part. As in etcd,
/// the operations are checked in order, and the first one that fails determines the error.
pub(crate) fn check<V: View>(
    view: &V,
    lessor: &Lessor,
    steps: &[Step<'_>],
) -> Result<(), api::Error> {
    steps.iter().try_for_each(|step| match step {
        Step::Op(CommittedOp::Range(range)) => check_range(view, range),
        Step::Op(CommittedOp::Put(put)) => check_put(view, lessor, put),
        _ => Ok(()),
    })
}

fn check_range<V: View>(view: &V, range: &RangeRequestRef<'_>) -> Result<(), api::Error> {
    if range.revision == 0 {
        Ok(())
    } else if range.revision > view.revision() {
        Err(api::Error::FutureRev)
    } else if range.revision < view.compact_revision() {
        Err(api::Error::Compacted)
    } else {
        Ok(())
    }
}

fn check_put<V: View>(
    view: &V,
    lessor: &Lessor,
    put: &PutRequestRef<'_>,
) -> Result<(), api::Error> {
    if put.lease != 0 && !lessor.contains(put.lease) {
        return Err(api::Error::LeaseNotFound);
    }
    let needs_existing_key = put.ignore_value || put.ignore_lease;
    if needs_existing_key && view.meta(put.key)?.is_none() {
        return Err(api::Error::KeyNotFound);
    }
    Ok(())
}

/// A range that is read after its transaction, so that it does not block apply.
#[derive(Debug)]
pub(crate) struct DeferredRange {
    /// The position of its response, in the outermost transaction and then in each nested one.
    pub(crate) path: Vec<usize>,
    /// The encoded `RangeRequest`, which names the revision to read at.
    pub(crate) request: Vec<u8>,
}

impl DeferredRange {
    /// Defers the range that comes between the steps `earlier` and `later`. `start_revision` is the
    /// one before the transaction, and `current_revision` the one after the earlier steps. Returns
    /// `None` if both earlier and later steps may change keys of the range: no revision has them as
    /// the range must see them.
    fn new(
        range: &RangeRequestRef<'_>,
        (earlier, later): (&[Step<'_>], &[Step<'_>]),
        start_revision: i64,
        current_revision: i64,
        path: Vec<usize>,
    ) -> Option<Self> {
        let may_change_range =
            |steps: &[Step<'_>]| steps.iter().any(|step| may_change(step, range));
        let revision = if range.revision > 0 {
            range.revision
        } else if !may_change_range(earlier) {
            start_revision
        } else if !may_change_range(later) {
            current_revision
        } else {
            return None;
        };
        Some(Self { path, request: RangeRequestRef { revision, ..*range }.encode_to_vec() })
    }
}

fn may_change(step: &Step<'_>, range: &RangeRequestRef<'_>) -> bool {
    let (key, range_end) = match step {
        Step::Op(CommittedOp::Put(put)) => (put.key, &[][..]),
        Step::Op(CommittedOp::DeleteRange(delete)) => (delete.key, delete.range_end),
        _ => return false,
    };
    !ends_before(key, range_end, range.key) && !ends_before(range.key, range.range_end, key)
}

/// Whether all keys of a range, in the form of etcd's requests, are less than `other`.
pub(crate) fn ends_before(key: &[u8], range_end: &[u8], other: &[u8]) -> bool {
    match range_end {
        b"" => key < other,
        b"\0" => false,
        end => end <= other,
    }
}

/// Reads the ranges of a transaction whose client may wait for them.
#[derive(Debug)]
pub(crate) struct Ranges {
    pub(crate) size: ResponseSize,
    /// The expensive ranges, which get empty responses; `None` if all are read at once.
    pub(crate) deferred: Option<Vec<DeferredRange>>,
    /// Why the response is incomplete.
    pub(crate) error: Option<api::Error>,
}

impl Ranges {
    /// Reads or defers the range that comes between these steps.
    fn respond(
        &mut self,
        view: &WriteView<'_, '_>,
        range: &RangeRequestRef<'_>,
        steps: (&[Step<'_>], &[Step<'_>]),
        start_revision: i64,
        open_branches: &[ExecutedBranch],
    ) -> Option<RangeOutcome> {
        if self.error.is_some() {
            return None;
        }
        if let Some(deferred) = &mut self.deferred
            && open_branches.len() < TXN_DEPTH_MAX
            && (self.size.bytes > knobs::SHORT_TXN_BYTES_MAX.get()
                || !view.txn.is_short(&kv::range_args(range)))
        {
            let path = open_branches.iter().map(|branch| branch.responses.len()).collect();
            if let Some(range) =
                DeferredRange::new(range, steps, start_revision, view.revision(), path)
            {
                deferred.push(range);
                return None;
            }
        }
        range_outcome(view, range, &mut self.size).map_err(|error| self.error = Some(error)).ok()
    }
}

/// The branch that a transaction took, with the responses of its operations.
pub(crate) struct ExecutedBranch {
    /// Whether the compares held.
    pub(crate) succeeded: bool,
    pub(crate) responses: Vec<OpOutcome>,
}

/// Runs the steps of a transaction that has passed [`check`].
///
/// Responses that are nested deeper than [`TXN_DEPTH_MAX`] are left out, so that the result can be
/// processed recursively. No client misses them: this member rejects deeper transactions from its
/// own clients, and other members respond to theirs.
///
/// Without `ranges`, no client waits, and the responses have no key-value pairs.
pub(crate) fn execute(
    txn: &mut WriteTxn<'_>,
    lessor: &mut Lessor,
    steps: &[Step<'_>],
    compact_revision: i64,
    mut ranges: Option<&mut Ranges>,
) -> ExecutedBranch {
    let start_revision = txn.revision();
    let mut txn_stack: Vec<ExecutedBranch> = Vec::new();
    let mut outermost = ExecutedBranch { succeeded: true, responses: Vec::new() };
    for (position, step) in steps.iter().enumerate() {
        let outcome = match step {
            Step::Begin(succeeded) => {
                txn_stack.push(ExecutedBranch { succeeded: *succeeded, responses: Vec::new() });
                continue;
            }
            Step::End => {
                let branch = txn_stack.pop().expect("every end has a matching begin");
                if txn_stack.is_empty() {
                    outermost = branch;
                    continue;
                }
                if txn_stack.len() >= TXN_DEPTH_MAX {
                    continue;
                }
                OpOutcome::Txn { succeeded: branch.succeeded, responses: branch.responses }
            }
            Step::Op(CommittedOp::Range(range)) => {
                let view = WriteView { txn, compact_revision };
                let outcome = ranges.as_mut().and_then(|ranges| {
                    let steps = steps.split_at(position);
                    ranges.respond(&view, range, steps, start_revision, &txn_stack)
                });
                let empty = || RangeOutcome { revision: txn.revision(), ..RangeOutcome::default() };
                OpOutcome::Range(outcome.unwrap_or_else(empty))
            }
            // A put fails if it should keep the value or lease of a key that this transaction has
            // deleted. Members reject such a transaction before proposing it; if the Raft log
            // contains one, the put does nothing.
            Step::Op(CommittedOp::Put(put)) => OpOutcome::Put(
                kv::put(txn, lessor, put, ranges.is_some())
                    .unwrap_or_else(|_| PutOutcome { revision: txn.revision(), prev_kv: None }),
            ),
            Step::Op(CommittedOp::DeleteRange(delete)) => {
                OpOutcome::DeleteRange(kv::delete_range(txn, lessor, delete, ranges.is_some()))
            }
            // etcd ignores an operation without a request.
            Step::Op(CommittedOp::Empty | CommittedOp::Txn(_)) => {
                OpOutcome::Range(RangeOutcome::default())
            }
        };
        if let Some(branch) = txn_stack.last_mut() {
            branch.responses.push(outcome);
        }
    }
    outermost
}

/// Reproduces etcd's bug 18799: the changes before the operation that fails are kept.
pub(crate) fn execute_first(txn: &mut WriteTxn<'_>, lessor: &mut Lessor, steps: &[Step<'_>]) {
    if let Some(Step::Op(CommittedOp::Put(put))) = steps.get(1) {
        // The error is ignored: if the put itself is the operation that fails, nothing is kept.
        let _ = kv::put(txn, lessor, put, false);
    }
}

/// Whether a transaction contains only ranges, in both branches. A nested transaction counts as a
/// change, as in etcd.
#[must_use]
pub fn is_read_only(request: &pb::TxnRequest) -> bool {
    request
        .success
        .iter()
        .chain(&request.failure)
        .all(|op| matches!(op.request, Some(Request::RequestRange(_))))
}

/// Whether a transaction has ranges and all are serializable, so that this member may serve it from
/// its own state.
// DIFF(etcd): etcd serves a transaction without operations from its own state, so its compares can
// see stale keys although the client has not asked for that.
#[must_use]
pub fn is_serializable(request: &pb::TxnRequest) -> bool {
    let mut ops = request.success.iter().chain(&request.failure).peekable();
    ops.peek().is_some()
        && ops.all(
            |op| matches!(&op.request, Some(Request::RequestRange(range)) if range.serializable),
        )
}

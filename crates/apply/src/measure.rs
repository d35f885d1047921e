//! Measures what a transaction would read, so that a member can reject it before it is proposed.
//!
//! `--max-txn-ops` and `--max-request-bytes` limit only the request. A request of a few kilobytes
//! can read one large value or range thousands of times, and every member must apply it once it is
//! committed.
// DIFF(etcd): etcd runs a transaction whatever it reads.

use std::cell::Cell;

use api::etcdserverpb as pb;
use api::request::RangeRequestRef;
use mvcc::{RangeArgs, Reader, Record, SortTarget};
use pb::request_op::Request;

use crate::kv;
use crate::txn::{PinnedView, View as _, compare_args, ends_before};

/// A transaction may read the whole store this many times, such as to compare, list and delete it.
const PASSES_MAX: usize = 4;
/// The keys that a transaction may visit in addition.
const EXTRA_KEYS: usize = 1_000_000;
/// The bytes that it may read in addition: 128 values of the largest default size.
const EXTRA_BYTES: usize = 192 << 20;
/// The most that a stored key-value pair has besides its key and value: six tags and varints.
const RECORD_OVERHEAD_BYTES: usize = 6 * 11;

/// Limits for the whole tree of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadLimits {
    /// The keys that the compares and operations of all branches visit.
    pub keys: usize,
    /// The bytes of the key-value pairs that they read.
    pub read_bytes: usize,
    /// The bytes of the key-value pairs that stay in memory until the response is sent.
    pub response_bytes: usize,
}

impl ReadLimits {
    /// The limits within which a transaction is so cheap that other requests may wait for it.
    #[must_use]
    pub fn short() -> Self {
        let bytes = knobs::SHORT_TXN_BYTES_MAX.get();
        Self { keys: knobs::SHORT_TXN_KEYS_MAX.get(), read_bytes: bytes, response_bytes: bytes }
    }

    /// The limits in a store of this size. `keys` includes the deleted ones that are not compacted.
    #[must_use]
    pub fn new(keys: usize, database_bytes: usize, response_bytes: usize) -> Self {
        Self {
            keys: keys * PASSES_MAX + EXTRA_KEYS,
            read_bytes: database_bytes * PASSES_MAX + EXTRA_BYTES,
            response_bytes,
        }
    }
}

/// Why [`measure`] has no result.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MeasureError {
    /// See [`ReadLimits::keys`].
    #[error(
        "the transaction would visit more than {0} keys; split it, or compare and read smaller ranges"
    )]
    Keys(usize),
    /// See [`ReadLimits::read_bytes`].
    #[error("the transaction would read more than {0} bytes; split it, or read each key only once")]
    ReadBytes(usize),
    /// See [`ReadLimits::response_bytes`].
    #[error(
        "the request would return or copy more than {0} bytes, which is the most that this member \
         holds for it; split the request, or read the keys in pages or as a stream"
    )]
    ResponseBytes(usize),
    /// A read has failed or was cancelled.
    #[error("{}", .0.message())]
    Read(api::Error),
}

/// Whether a transaction is within the limits of any store, since it has only a few ranges and
/// returns only a few key-value pairs. This reads nothing, and holds for all that Kubernetes sends.
#[must_use]
pub fn is_always_within_limits(txn: &pb::TxnRequest) -> bool {
    const { assert!(knobs::UNMEASURED_TXN_WEIGHT_MAX.production() <= PASSES_MAX) };
    weight(txn) <= knobs::UNMEASURED_TXN_WEIGHT_MAX.get()
}

/// Counts each key-value pair that may be returned, and each other read of a value or a range.
fn weight(txn: &pb::TxnRequest) -> usize {
    let compares = txn.compare.iter().filter(|compare| !is_index_lookup(&compare_args(compare)));
    let ops = txn.success.iter().chain(&txn.failure).map(|op| match &op.request {
        Some(Request::RequestRange(range)) if range.range_end.is_empty() || range.count_only => 1,
        Some(Request::RequestRange(range)) => kv::range_args(&RangeRequestRef::from(range)).limit(),
        Some(Request::RequestPut(put)) => usize::from(put.prev_kv || put.ignore_value),
        Some(Request::RequestDeleteRange(delete)) => {
            match (delete.range_end.is_empty(), delete.prev_kv) {
                (true, false) => 0,
                (false, true) => usize::MAX,
                _ => 1,
            }
        }
        Some(Request::RequestTxn(inner)) => weight(inner),
        None => 0,
    });
    ops.fold(compares.count(), usize::saturating_add)
}

fn is_index_lookup(args: &RangeArgs<'_>) -> bool {
    args.range_end.is_empty() && args.keys_only
}

/// The most bytes of key-value pairs that a transaction holds in memory, whichever branches it
/// takes. This stops at the limits, so it never reads more than they allow. It calls `is_cancelled`
/// after every few keys.
///
/// # Errors
/// If the transaction exceeds a limit in the current store.
pub fn measure(
    reader: &Reader,
    txn: &pb::TxnRequest,
    limits: ReadLimits,
    is_cancelled: &dyn Fn() -> bool,
) -> Result<usize, MeasureError> {
    let read_bytes = Cell::new(0);
    let should_stop = || read_bytes.get() > limits.read_bytes || is_cancelled();
    let view = PinnedView { store: &reader.pin(), is_cancelled: &should_stop };
    let mut meter = Meter { view, limits, puts: Puts::of(txn), keys: 0, read_bytes: &read_bytes };
    match meter.txn(txn)? {
        _ if is_cancelled() => Err(MeasureError::Read(api::Error::Canceled)),
        bytes if bytes > limits.response_bytes => {
            Err(MeasureError::ResponseBytes(limits.response_bytes))
        }
        bytes => Ok(bytes),
    }
}

/// Adds up the reads of a transaction. The methods return the bytes that stay in memory.
struct Meter<'a> {
    view: PinnedView<'a>,
    limits: ReadLimits,
    puts: Puts<'a>,
    keys: usize,
    read_bytes: &'a Cell<usize>,
}

impl Meter<'_> {
    fn txn(&mut self, txn: &pb::TxnRequest) -> Result<usize, MeasureError> {
        for args in txn.compare.iter().map(compare_args).filter(|args| !is_index_lookup(args)) {
            self.visit(&args)?;
            if !args.keys_only {
                self.read(&args)?;
            }
        }
        let [success, failure] = [&txn.success, &txn.failure]
            .map(|branch| branch.iter().map(|op| self.op(op)).sum::<Result<usize, _>>());
        Ok(success?.max(failure?))
    }

    fn op(&mut self, op: &pb::RequestOp) -> Result<usize, MeasureError> {
        match &op.request {
            Some(Request::RequestRange(range)) => {
                self.range(&kv::range_args(&RangeRequestRef::from(range)))
            }
            // A value that is kept is written again, so it needs memory like one that is returned.
            Some(Request::RequestPut(put)) if put.prev_kv || put.ignore_value => {
                self.read(&RangeArgs { key: &put.key, ..RangeArgs::default() })
            }
            Some(Request::RequestDeleteRange(delete)) => {
                let pb::DeleteRangeRequest { key, range_end, .. } = delete;
                let args = RangeArgs { key, range_end, ..RangeArgs::default() };
                if delete.prev_kv { self.range(&args) } else { self.visit(&args).map(|()| 0) }
            }
            Some(Request::RequestTxn(inner)) => self.txn(inner),
            Some(Request::RequestPut(_)) | None => Ok(0),
        }
    }

    /// A range also sees the puts of its transaction, which are not in the store yet.
    fn range(&mut self, args: &RangeArgs<'_>) -> Result<usize, MeasureError> {
        let (put_keys, put_bytes) = self.puts.within(args);
        self.keys += put_keys;
        self.visit(args)?;
        if args.count_only {
            return Ok(0);
        }
        if args.sort_target == SortTarget::Value {
            self.read(&whole(args))?;
        }
        self.read_bytes.update(|bytes| bytes + put_bytes);
        Ok(self.read(args)? + put_bytes)
    }

    /// Counts the keys that a range visits, whether or not they exist at its revision.
    fn visit(&mut self, args: &RangeArgs<'_>) -> Result<(), MeasureError> {
        let PinnedView { store, is_cancelled } = self.view;
        let keys_left = self.limits.keys.saturating_sub(self.keys);
        let count = |args: &RangeArgs<'_>| {
            store.visited_keys(args, keys_left, is_cancelled).map_err(kv::read_error)
        };
        self.keys += at_apply(args, count).map_err(MeasureError::Read)?;
        if self.keys > self.limits.keys {
            Err(MeasureError::Keys(self.limits.keys))
        } else {
            Ok(())
        }
    }

    /// Reads a range, and returns the bytes of its key-value pairs.
    fn read(&mut self, args: &RangeArgs<'_>) -> Result<usize, MeasureError> {
        let before = self.read_bytes.get();
        let mut add = |record: Record<'_>| self.read_bytes.update(|bytes| bytes + record.len());
        let result = at_apply(args, |args| self.view.range(args, &mut add).map(drop));
        if self.read_bytes.get() > self.limits.read_bytes {
            return Err(MeasureError::ReadBytes(self.limits.read_bytes));
        }
        result.map(|()| self.read_bytes.get() - before).map_err(MeasureError::Read)
    }
}

/// Runs `read` for a range at the revision that it would read if the transaction were applied.
fn at_apply<T: Default>(
    args: &RangeArgs<'_>,
    mut read: impl FnMut(&RangeArgs<'_>) -> Result<T, api::Error>,
) -> Result<T, api::Error> {
    match read(args) {
        // If the transaction takes this branch, it fails before it reads anything.
        Err(api::Error::Compacted) => Ok(T::default()),
        // The revision may exist by the time that the transaction is applied.
        Err(api::Error::FutureRev) => read(&RangeArgs { revision: 0, ..*args }),
        result => result,
    }
}

/// The range without its limit, filters and order.
fn whole<'a>(args: &RangeArgs<'a>) -> RangeArgs<'a> {
    let RangeArgs { key, range_end, revision, .. } = *args;
    RangeArgs { key, range_end, revision, ..RangeArgs::default() }
}

/// The puts of all branches in key order: each key, and the bytes of the puts up to it.
struct Puts<'a>(Vec<(&'a [u8], usize)>);

impl<'a> Puts<'a> {
    fn of(txn: &'a pb::TxnRequest) -> Self {
        let mut puts = Vec::from_iter(
            mvcc::quota::puts(txn)
                .iter()
                .map(|put| (put.key, put.key.len() + put.value.len() + RECORD_OVERHEAD_BYTES)),
        );
        puts.sort_unstable();
        let mut total = 0;
        for (_, bytes) in &mut puts {
            total += *bytes;
            *bytes = total;
        }
        Self(puts)
    }

    /// The number and the bytes of the puts within a range.
    fn within(&self, args: &RangeArgs<'_>) -> (usize, usize) {
        let start = self.0.partition_point(|(key, _)| *key < args.key);
        let is_within = |(key, _): &(&[u8], _)| !ends_before(args.key, args.range_end, key);
        let count = self.0[start..].partition_point(is_within);
        let bytes_before = |end: usize| self.0[..end].last().map_or(0, |(_, total)| *total);
        (count, bytes_before(start + count) - bytes_before(start))
    }
}

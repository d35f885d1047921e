//! Decodes `TxnRequest`s of any depth that etcd would run.
//!
//! Transactions nest, so a small request can be very deep. Go's decoder stops at 10,000 nested
//! messages, and etcd then rejects a transaction whose nesting costs more than `--max-txn-ops` (128
//! by default; every level costs at least one), while prost stops at 100 messages, which is less
//! than etcd runs.
//!
//! - [`decode_txn_request`] reads a client's request. It stops at [`TXN_DEPTH_MAX`] transactions,
//!   twice etcd's default, and so bounds the stack of every walk over the result.
//! - [`decode_committed`] reads a transaction of a Raft log entry. Another member has accepted it,
//!   so there is no limit; the result is a list, and no walk over it recurses.

use crate::etcdserverpb::{Compare, RequestOp, TxnRequest, compare, request_op};
use crate::request::{DeleteRangeRequestRef, PutRequestRef, RangeRequestRef};
use crate::wire::{Decode as _, DecodeError, Field, Reader, Value};
use bytes::Bytes;
use std::collections::VecDeque;

/// How deep transactions may be nested, including the outermost one.
///
/// A deeper one is rejected as having too many operations, which it has unless `--max-txn-ops` was
/// raised beyond this number.
// DIFF(etcd): with --max-txn-ops above this number, etcd runs deeper transactions.
pub const TXN_DEPTH_MAX: usize = 256;

/// Reads a transaction; keys and values share the memory of `source`.
///
/// No list of compares, success or failure operations may be longer than `ops_max`: the RPC layer
/// passes `--max-txn-ops`, so that a hostile request is not decoded completely.
///
/// # Errors
///
/// [`DecodeError`] when the bytes are not a valid message, nest too deep or have too many
/// operations. The result may still contain operations without a request, which etcd rejects later.
pub fn decode_txn_request(source: &Bytes, ops_max: usize) -> Result<TxnRequest, DecodeError> {
    decode_to_depth(source, ops_max, TXN_DEPTH_MAX)
}

/// As [`decode_txn_request`], with another limit for the depth.
pub(crate) fn decode_to_depth(
    source: &Bytes,
    ops_max: usize,
    depth_max: usize,
) -> Result<TxnRequest, DecodeError> {
    let mut txn = TxnRequest::default();
    Decoder { source, ops_max }.txn(&mut txn, source, depth_max)?;
    Ok(txn)
}

/// One of the transactions that [`decode_committed`] reads.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct CommittedTxn<'a> {
    /// The conditions.
    pub compare: Vec<Compare>,
    /// What runs if all of them hold.
    pub success: Vec<CommittedOp<'a>>,
    /// What runs otherwise.
    pub failure: Vec<CommittedOp<'a>>,
}

impl<'a> CommittedTxn<'a> {
    /// The operations that run if the conditions hold, or if they do not.
    #[must_use]
    pub fn branch(&self, succeeded: bool) -> &[CommittedOp<'a>] {
        if succeeded { &self.success } else { &self.failure }
    }
}

/// An operation of a [`CommittedTxn`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CommittedOp<'a> {
    /// An operation without a request, which does nothing.
    Empty,
    /// Reads keys.
    Range(RangeRequestRef<'a>),
    /// Sets a key.
    Put(PutRequestRef<'a>),
    /// Deletes keys.
    DeleteRange(DeleteRangeRequestRef<'a>),
    /// A nested transaction, by its position in the list, which is after that of the transaction
    /// around it.
    Txn(usize),
}

/// Reads a transaction of any depth and length from `encoded` of `source`. The first in the list is
/// the outermost.
///
/// # Errors
///
/// [`DecodeError`] when the bytes are not a valid message.
///
/// # Panics
///
/// When `encoded` does not lie within `source`.
pub fn decode_committed<'a>(
    source: &Bytes,
    encoded: &'a [u8],
) -> Result<Vec<CommittedTxn<'a>>, DecodeError> {
    let decoder = Decoder { source, ops_max: usize::MAX };
    let mut txns = vec![CommittedTxn::default()];
    // Parts of the same transaction are read in the order in which they were found, since they
    // merge.
    let mut pending_txns = VecDeque::from([PendingTxn { txn_index: 0, encoded }]);
    while let Some(PendingTxn { txn_index, encoded }) = pending_txns.pop_front() {
        let mut reader = Reader::new(encoded);
        while let Some(Field { number, value }) = reader.next_field()? {
            let Value::Bytes(encoded) = value else { continue };
            match number {
                1 => {
                    let compare = decoder.compare(encoded)?;
                    txns[txn_index].compare.push(compare);
                }
                2 | 3 => {
                    let op = committed_op(encoded, &mut txns, &mut pending_txns)?;
                    let txn = &mut txns[txn_index];
                    if number == 2 { &mut txn.success } else { &mut txn.failure }.push(op);
                }
                _ => {}
            }
        }
    }
    Ok(txns)
}

/// An encoded transaction, or a part of one, that is still to be read.
struct PendingTxn<'a> {
    txn_index: usize,
    encoded: &'a [u8],
}

/// Reads an operation. A nested transaction gets its index in `txns`, and is read later. As in
/// every `oneof`, a request of the same kind is merged with the one before, any other replaces it.
fn committed_op<'a>(
    encoded: &'a [u8],
    txns: &mut Vec<CommittedTxn<'a>>,
    pending_txns: &mut VecDeque<PendingTxn<'a>>,
) -> Result<CommittedOp<'a>, DecodeError> {
    let mut op = CommittedOp::Empty;
    let mut reader = Reader::new(encoded);
    while let Some(Field { number, value }) = reader.next_field()? {
        let Value::Bytes(encoded) = value else { continue };
        op = match (number, op) {
            (1, op) => {
                let mut range = if let CommittedOp::Range(range) = op { range } else { default() };
                range.merge(encoded)?;
                CommittedOp::Range(range)
            }
            (2, op) => {
                let mut put = if let CommittedOp::Put(put) = op { put } else { default() };
                put.merge(encoded)?;
                CommittedOp::Put(put)
            }
            (3, op) => {
                let mut delete =
                    if let CommittedOp::DeleteRange(delete) = op { delete } else { default() };
                delete.merge(encoded)?;
                CommittedOp::DeleteRange(delete)
            }
            (4, op) => {
                let txn_index =
                    if let CommittedOp::Txn(txn_index) = op { txn_index } else { txns.len() };
                if txn_index == txns.len() {
                    txns.push(CommittedTxn::default());
                }
                pending_txns.push_back(PendingTxn { txn_index, encoded });
                CommittedOp::Txn(txn_index)
            }
            (_, op) => op,
        };
    }
    Ok(op)
}

fn default<T: Default>() -> T {
    T::default()
}

struct Decoder<'a> {
    source: &'a Bytes,
    ops_max: usize,
}

impl Decoder<'_> {
    fn txn(&self, txn: &mut TxnRequest, encoded: &[u8], depth: usize) -> Result<(), DecodeError> {
        let depth = depth.checked_sub(1).ok_or(DecodeError::TooDeep)?;
        let mut reader = Reader::new(encoded);
        while let Some(Field { number, value }) = reader.next_field()? {
            match (number, value) {
                (1, Value::Bytes(encoded)) => {
                    self.check_op_count(txn.compare.len())?;
                    txn.compare.push(self.compare(encoded)?);
                }
                (2, Value::Bytes(encoded)) => {
                    self.check_op_count(txn.success.len())?;
                    txn.success.push(self.request_op(encoded, depth)?);
                }
                (3, Value::Bytes(encoded)) => {
                    self.check_op_count(txn.failure.len())?;
                    txn.failure.push(self.request_op(encoded, depth)?);
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn check_op_count(&self, len: usize) -> Result<(), DecodeError> {
        if len < self.ops_max { Ok(()) } else { Err(DecodeError::TooManyOps) }
    }

    fn compare(&self, encoded: &[u8]) -> Result<Compare, DecodeError> {
        use compare::TargetUnion;
        let mut compare = Compare::default();
        let mut reader = Reader::new(encoded);
        while let Some(Field { number, value }) = reader.next_field()? {
            let union = match (number, value) {
                (4, Value::Varint(number)) => TargetUnion::Version(number.cast_signed()),
                (5, Value::Varint(number)) => TargetUnion::CreateRevision(number.cast_signed()),
                (6, Value::Varint(number)) => TargetUnion::ModRevision(number.cast_signed()),
                (7, Value::Bytes(bytes)) => TargetUnion::Value(self.source.slice_ref(bytes)),
                (8, Value::Varint(number)) => TargetUnion::Lease(number.cast_signed()),
                (1, Value::Varint(number)) => {
                    compare.result = number as i32;
                    continue;
                }
                (2, Value::Varint(number)) => {
                    compare.target = number as i32;
                    continue;
                }
                (3, Value::Bytes(bytes)) => {
                    compare.key = self.source.slice_ref(bytes);
                    continue;
                }
                (64, Value::Bytes(bytes)) => {
                    compare.range_end = self.source.slice_ref(bytes);
                    continue;
                }
                _ => continue,
            };
            compare.target_union = Some(union);
        }
        Ok(compare)
    }

    fn request_op(&self, encoded: &[u8], depth: usize) -> Result<RequestOp, DecodeError> {
        let mut request = None;
        let mut reader = Reader::new(encoded);
        while let Some(Field { number, value }) = reader.next_field()? {
            if let (1..=4, Value::Bytes(encoded)) = (number, value) {
                request = Some(self.request(request.take(), number, encoded, depth)?);
            }
        }
        Ok(RequestOp { request: request.map(|request| request.into_message(self.source)) })
    }

    /// Decodes a request of an operation, which may already have one: a request of the same kind is
    /// merged, any other is replaced.
    fn request<'a>(
        &self,
        previous: Option<PartialRequest<'a>>,
        number: u32,
        encoded: &'a [u8],
        depth: usize,
    ) -> Result<PartialRequest<'a>, DecodeError> {
        let mut request = match (number, previous) {
            (1, Some(previous @ PartialRequest::Range(_)))
            | (2, Some(previous @ PartialRequest::Put(_)))
            | (3, Some(previous @ PartialRequest::DeleteRange(_)))
            | (4, Some(previous @ PartialRequest::Txn(_))) => previous,
            (1, _) => PartialRequest::Range(RangeRequestRef::default()),
            (2, _) => PartialRequest::Put(PutRequestRef::default()),
            (3, _) => PartialRequest::DeleteRange(DeleteRangeRequestRef::default()),
            _ => PartialRequest::Txn(TxnRequest::default()),
        };
        match &mut request {
            PartialRequest::Range(range) => range.merge(encoded)?,
            PartialRequest::Put(put) => put.merge(encoded)?,
            PartialRequest::DeleteRange(delete) => delete.merge(encoded)?,
            PartialRequest::Txn(txn) => self.txn(txn, encoded, depth)?,
        }
        Ok(request)
    }
}

/// An operation's request while it is read.
enum PartialRequest<'a> {
    Range(RangeRequestRef<'a>),
    Put(PutRequestRef<'a>),
    DeleteRange(DeleteRangeRequestRef<'a>),
    Txn(TxnRequest),
}

impl PartialRequest<'_> {
    fn into_message(self, source: &Bytes) -> request_op::Request {
        match self {
            Self::Range(range) => request_op::Request::RequestRange(range.to_message(source)),
            Self::Put(put) => request_op::Request::RequestPut(put.to_message(source)),
            Self::DeleteRange(delete) => {
                request_op::Request::RequestDeleteRange(delete.to_message(source))
            }
            Self::Txn(txn) => request_op::Request::RequestTxn(txn),
        }
    }
}

#[cfg(test)]
mod tests;

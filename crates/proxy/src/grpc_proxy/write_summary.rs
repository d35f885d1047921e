//! What the proxy must know about a write or a transaction. It is read without decoding the
//! request, because a decoded transaction can take a hundred times the memory of its bytes.

use api::request::{DeleteRangeRequestRef, PutRequestRef, RangeRequestRef};
use api::service::Rpc;
use api::txn::TXN_DEPTH_MAX;
use api::wire::{DecodeError, Field, Reader, Value};
use bytes::Bytes;

use super::key_range::KeyRange;

// The field numbers of `TxnRequest`, `Compare` and `RequestOp`.
const TXN_COMPARE: u32 = 1;
const TXN_SUCCESS: u32 = 2;
const TXN_FAILURE: u32 = 3;
const COMPARE_KEY: u32 = 3;
const COMPARE_RANGE_END: u32 = 64;
const OP_RANGE: u32 = 1;
const OP_PUT: u32 = 2;
const OP_DELETE: u32 = 3;
const OP_TXN: u32 = 4;

pub(super) struct WriteSummary<'a> {
    request: &'a Bytes,
    /// The keys that the request writes or compares; `None` stands for all keys. A comparison that
    /// fails shows that the client has read an old value, so its next read must not come from the
    /// cache.
    pub(super) ranges: Option<Vec<KeyRange>>,
    pub(super) has_writes: bool,
    /// The comparisons and operations, with those of nested transactions.
    pub(super) ops: usize,
    /// The sum of their depths. The time to encode a transaction grows with it.
    pub(super) depth_sum: usize,
}

impl<'a> WriteSummary<'a> {
    /// Reads a put, a deletion or a transaction.
    pub(super) fn read(rpc: Rpc, request: &'a Bytes) -> Result<Self, DecodeError> {
        let mut summary =
            Self { request, ranges: Some(Vec::new()), has_writes: false, ops: 0, depth_sum: 0 };
        match rpc {
            Rpc::KvPut => summary.add_request(OP_PUT, request, 0)?,
            Rpc::KvDeleteRange => summary.add_request(OP_DELETE, request, 0)?,
            _ => summary.add_request(OP_TXN, request, 0)?,
        }
        Ok(summary)
    }

    fn add_range(&mut self, key: &[u8], end: &[u8]) {
        if self
            .ranges
            .as_ref()
            .is_some_and(|ranges| ranges.len() >= knobs::PROXY_INVALIDATED_RANGES_MAX.get())
        {
            self.ranges = None;
        }
        if let Some(ranges) = &mut self.ranges {
            let key = self.request.slice_ref(key);
            let end = self.request.slice_ref(end);
            ranges.push(KeyRange { key, end });
        }
    }

    /// `kind` is the request's field in an operation, and `depth` the number of transactions around
    /// it.
    fn add_request(&mut self, kind: u32, request: &[u8], depth: usize) -> Result<(), DecodeError> {
        self.has_writes |= matches!(kind, OP_PUT | OP_DELETE);
        match kind {
            OP_RANGE => RangeRequestRef::decode(request).map(drop),
            OP_PUT => PutRequestRef::decode(request).map(|put| self.add_range(put.key, &[])),
            OP_DELETE => DeleteRangeRequestRef::decode(request)
                .map(|delete| self.add_range(delete.key, delete.range_end)),
            _ if depth >= TXN_DEPTH_MAX => Err(DecodeError::TooDeep),
            _ => self.add_txn(request, depth + 1),
        }
    }

    fn add_txn(&mut self, txn: &[u8], depth: usize) -> Result<(), DecodeError> {
        let mut reader = Reader::new(txn);
        while let Some(Field { number, value }) = reader.next_field()? {
            match (number, value) {
                (TXN_COMPARE, Value::Bytes(compare)) => self.add_compare(compare)?,
                (TXN_SUCCESS | TXN_FAILURE, Value::Bytes(op)) => self.add_op(op, depth)?,
                _ => continue,
            }
            self.ops += 1;
            self.depth_sum += depth;
        }
        Ok(())
    }

    fn add_compare(&mut self, compare: &[u8]) -> Result<(), DecodeError> {
        let mut reader = Reader::new(compare);
        let mut key = &[][..];
        let mut end = &[][..];
        while let Some(Field { number, value }) = reader.next_field()? {
            match (number, value) {
                (COMPARE_KEY, Value::Bytes(bytes)) => key = bytes,
                (COMPARE_RANGE_END, Value::Bytes(bytes)) => end = bytes,
                _ => {}
            }
        }
        self.add_range(key, end);
        Ok(())
    }

    fn add_op(&mut self, op: &[u8], depth: usize) -> Result<(), DecodeError> {
        let mut reader = Reader::new(op);
        let mut has_request = false;
        while let Some(Field { number, value }) = reader.next_field()? {
            if let (OP_RANGE..=OP_TXN, Value::Bytes(request)) = (number, value) {
                // A member merges repeated requests within one operation, so the effective range
                // may differ from both.
                if std::mem::replace(&mut has_request, true) {
                    self.ranges = None;
                }
                self.add_request(number, request, depth)?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use api::etcdserverpb::request_op::Request;
    use api::etcdserverpb::{Compare, DeleteRangeRequest, RequestOp, TxnRequest};

    use super::*;
    use crate::grpc_proxy::call::encode;

    fn txn_of(request: Request) -> TxnRequest {
        TxnRequest { failure: vec![RequestOp { request: Some(request) }], ..TxnRequest::default() }
    }

    #[test]
    fn nested_writes_and_comparisons_are_found() {
        let delete = DeleteRangeRequest { key: "c".into(), range_end: "d".into(), prev_kv: false };
        let mut txn = txn_of(Request::RequestTxn(txn_of(Request::RequestDeleteRange(delete))));
        txn.compare.push(Compare { key: "a".into(), range_end: "b".into(), ..Compare::default() });
        let request = encode(&txn);
        let summary = WriteSummary::read(Rpc::KvTxn, &request).expect("valid");
        assert!(summary.ranges == Some(vec![KeyRange::new(b"a", b"b"), KeyRange::new(b"c", b"d")]));
        assert_eq!((summary.has_writes, summary.ops, summary.depth_sum), (true, 3, 4));
    }

    #[test]
    fn a_deletion_in_two_parts_may_touch_any_key() {
        let request = Bytes::from_static(b"\x12\x0a\x1a\x03\x0a\x01a\x1a\x03\x12\x01z");
        assert!(WriteSummary::read(Rpc::KvTxn, &request).expect("valid").ranges.is_none());
    }
}

//! Compares the decoding of transactions with prost, and tests how deep and wide they may be.

use super::{CommittedOp, CommittedTxn, TXN_DEPTH_MAX, decode_committed, decode_txn_request};
use crate::error::{Error, Status};
use crate::etcdserverpb::request_op::Request;
use crate::etcdserverpb::{PutRequest, RequestOp, TxnRequest};
use crate::strategies;
use crate::wire::DecodeError;
use bytes::Bytes;
use proptest::prelude::{prop_assert_eq, proptest};
use prost::Message;

fn decode(bytes: &[u8]) -> Result<TxnRequest, DecodeError> {
    decode_txn_request(&Bytes::copy_from_slice(bytes), usize::MAX)
}

/// Converts a list of transactions to a request. It is recursive, so it is not for deep ones.
fn to_message(txns: &[CommittedTxn<'_>], at: usize, source: &Bytes) -> TxnRequest {
    let ops = |ops: &[CommittedOp<'_>]| {
        ops.iter()
            .map(|op| RequestOp {
                request: match op {
                    CommittedOp::Empty => None,
                    CommittedOp::Range(range) => {
                        Some(Request::RequestRange(range.to_message(source)))
                    }
                    CommittedOp::Put(put) => Some(Request::RequestPut(put.to_message(source))),
                    CommittedOp::DeleteRange(delete) => {
                        Some(Request::RequestDeleteRange(delete.to_message(source)))
                    }
                    CommittedOp::Txn(inner) => {
                        assert!(*inner > at, "an inner transaction comes after the outer one");
                        Some(Request::RequestTxn(to_message(txns, *inner, source)))
                    }
                },
            })
            .collect()
    };
    let txn = &txns[at];
    TxnRequest {
        compare: txn.compare.clone(),
        success: ops(&txn.success),
        failure: ops(&txn.failure),
    }
}

/// How deep transactions are nested, along the first operations.
fn depth(txn: &TxnRequest) -> usize {
    let mut depth = 1;
    let mut txn = txn;
    while let Some(RequestOp { request: Some(Request::RequestTxn(inner)) }) = txn.success.first() {
        depth += 1;
        txn = inner;
    }
    depth
}

proptest! {
    #[test]
    fn same_as_prost(txn in strategies::txn_request()) {
        prop_assert_eq!(decode(&txn.encode_to_vec()), Ok(txn));
    }

    #[test]
    fn malformed_bytes_decode_as_in_prost(bytes in strategies::malformed(strategies::txn_request())) {
        let actual = decode(&bytes);
        let source = Bytes::from(bytes);
        let committed = decode_committed(&source, &source);
        if let Ok(txn) = TxnRequest::decode(&*source) {
            prop_assert_eq!(actual, Ok(txn.clone()));
            let committed = committed.expect("prost reads it");
            prop_assert_eq!(to_message(&committed, 0, &source), txn);
        }
    }

    #[test]
    fn a_committed_transaction_is_the_same_as_a_list(txn in strategies::txn_request()) {
        let source = Bytes::from(txn.encode_to_vec());
        let committed = decode_committed(&source, &source).expect("well-formed");
        prop_assert_eq!(to_message(&committed, 0, &source), txn);
    }
}

/// Go reads 10,000 nested messages, which are 5,000 transactions.
#[test]
fn a_committed_transaction_may_have_any_depth() {
    for count in [1, 2, TXN_DEPTH_MAX + 1, 5_000, 20_000] {
        let source = strategies::nested_txns(count);
        let txns = decode_committed(&source, &source).expect("well-formed");
        assert_eq!(txns.len(), count);
    }
    let merged = Bytes::from_static(b"\x12\x0c\x22\x04\x12\x02\x0a\x00\x22\x04\x12\x02\x12\x00");
    let txns = decode_committed(&merged, &merged).expect("well-formed");
    assert_eq!(txns[0].success, [CommittedOp::Txn(1)]);
    assert_eq!(txns[1].success.len(), 2, "{txns:?}");
}

#[test]
fn nesting_has_a_limit_that_fits_the_stack() {
    for count in [1, 2, 129, TXN_DEPTH_MAX] {
        let txn = decode(&strategies::nested_txns(count)).expect("within the limit");
        assert_eq!(depth(&txn), count);
    }
    for count in [TXN_DEPTH_MAX + 1, 1_000, 20_000] {
        let error = decode(&strategies::nested_txns(count)).expect_err("beyond the limit");
        assert_eq!(error, DecodeError::TooDeep);
        assert_eq!(Status::from(error), Error::TooManyOps.into());
    }
}

#[test]
fn width_has_the_callers_limit() {
    let op = RequestOp { request: Some(Request::RequestPut(PutRequest::default())) };
    let wide = TxnRequest { success: vec![op; 3], ..TxnRequest::default() };
    let bytes = Bytes::from(wide.encode_to_vec());
    assert_eq!(decode_txn_request(&bytes, 3), Ok(wide));
    assert_eq!(decode_txn_request(&bytes, 2), Err(DecodeError::TooManyOps));
}

#[test]
fn a_request_that_appears_twice_in_one_operation_merges() {
    let put = |key: &'static [u8], value: &'static [u8]| PutRequest {
        key: Bytes::from_static(key),
        value: Bytes::from_static(value),
        ..PutRequest::default()
    };
    let bytes = b"\x12\x0a\x12\x03\x0a\x01k\x12\x03\x12\x01v";
    let op = RequestOp { request: Some(Request::RequestPut(put(b"k", b"v"))) };
    assert_eq!(decode(bytes), Ok(TxnRequest { success: vec![op], ..TxnRequest::default() }));
    let replaced = b"\x12\x0a\x1a\x03\x0a\x01k\x12\x03\x12\x01v";
    let op = RequestOp { request: Some(Request::RequestPut(put(b"", b"v"))) };
    assert_eq!(decode(replaced), Ok(TxnRequest { success: vec![op], ..TxnRequest::default() }));
}

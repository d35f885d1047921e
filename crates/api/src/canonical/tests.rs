use proptest::prelude::{prop_assert, prop_assert_eq, proptest};
use prost::Message as _;

use super::{entry, is_canonical};
use crate::etcdserverpb::PutRequest;
use crate::internal::{InternalRequestRef, OpRef};
use crate::request::PutRequestRef;
use crate::txn::{TXN_DEPTH_MAX, decode_txn_request};
use crate::{DecodeError, strategies, wire};

/// The operation's bytes in the entry.
fn proposed(op: OpRef<'_>) -> Result<Vec<u8>, DecodeError> {
    let request = InternalRequestRef { id: 7, username: b"ann", auth_revision: 3, op: Some(op) };
    let data = entry(&request)?;
    let read = InternalRequestRef::decode(&data)?;
    let message = read.op.map(OpRef::message).unwrap_or_default();
    assert_eq!(read, InternalRequestRef { op: OpRef::new(op.number(), message), ..request });
    Ok(message.to_vec())
}

#[test]
fn non_canonical_encodings_do_not_reach_the_raft_log() {
    let cases: [(&str, OpRef<'_>, &[u8]); 10] = [
        ("an empty range_end", OpRef::DeleteRange(b"\x0a\x01a\x12\x00"), b"\x0a\x01a"),
        ("another wire type", OpRef::DeleteRange(b"\x0a\x01a\x1a\x00"), b"\x0a\x01a"),
        (
            "an empty range_end in a transaction",
            OpRef::Txn(b"\x12\x07\x1a\x05\x0a\x01a\x12\x00"),
            b"\x12\x05\x1a\x03\x0a\x01a",
        ),
        (
            "a put in two parts, of which 3.5 reads only the second",
            OpRef::Txn(b"\x12\x0a\x12\x03\x0a\x01a\x12\x03\x12\x01b"),
            b"\x12\x08\x12\x06\x0a\x01a\x12\x01b",
        ),
        ("an unknown field", OpRef::Put(b"\x0a\x01a\x78\x01"), b"\x0a\x01a"),
        ("a repeated field", OpRef::Put(b"\x0a\x01a\x0a\x01b"), b"\x0a\x01b"),
        ("a padded length", OpRef::Put(b"\x0a\x81\x00a"), b"\x0a\x01a"),
        ("true as 2", OpRef::Compaction(b"\x10\x02\x08\x05"), b"\x08\x05\x10\x01"),
        ("an unknown group", OpRef::AuthEnable(b"\x0b\x0c"), b""),
        (
            "an empty range_end in a permission",
            OpRef::AuthRoleGrantPermission(b"\x0a\x01r\x12\x05\x12\x01a\x1a\x00"),
            b"\x0a\x01r\x12\x03\x12\x01a",
        ),
    ];
    for (description, op, expected) in cases {
        assert_eq!(proposed(op).as_deref(), Ok(expected), "{description}");
    }
    assert_eq!(proposed(OpRef::AuthRoleAdd(b"\x0a\x01\xff")), Err(DecodeError::Invalid));
}

#[test]
fn the_deepest_transaction_is_copied_or_rewritten_also_inside_another() {
    let deepest = strategies::nested_txns(TXN_DEPTH_MAX + 1);
    assert!(is_canonical(OpRef::Txn(&deepest)));
    let padded = [&deepest[..], b"\x78\x01"].concat();
    assert_eq!(proposed(OpRef::Txn(&padded)), Ok(deepest.to_vec()));
    assert_eq!(proposed(OpRef::Txn(&strategies::nested_txns(100_000))), Err(DecodeError::TooDeep));
}

proptest! {
    #[test]
    fn encoder_output_is_canonical(txn in strategies::txn_request(), put in strategies::put_request()) {
        prop_assert!(is_canonical(OpRef::Txn(&txn.encode_to_vec())));
        prop_assert!(is_canonical(OpRef::Put(&put.encode_to_vec())));
    }

    #[test]
    fn any_put_becomes_the_encoding_of_what_was_read(key in strategies::bytes(), value in strategies::bytes(), at in 0..300_usize, byte: u8) {
        let canonical = PutRequest { key, value, ..PutRequest::default() }.encode_to_vec();
        let mut altered = canonical.clone();
        altered.insert(at % (canonical.len() + 1), byte);
        for bytes in [canonical, altered] {
            let read = PutRequestRef::decode(&bytes).map(|put| wire::Encode::encode_to_vec(&put));
            prop_assert_eq!(proposed(OpRef::Put(&bytes)), read);
        }
    }

    #[test]
    fn any_bytes_become_the_encoding_of_what_was_read(bytes in strategies::malformed(strategies::txn_request())) {
        let read = decode_txn_request(&bytes.clone().into(), usize::MAX);
        prop_assert_eq!(proposed(OpRef::Txn(&bytes)), read.map(|txn| txn.encode_to_vec()));
    }
}

//! Compares the codec of log entries with prost, for every operation and in both directions.

use super::{InternalRequestRef, OpRef};
use crate::etcdserverpb::{InternalRaftRequest, PutRequest, RequestHeader};
use crate::membershippb::ClusterVersionSetRequest;
use crate::strategies;
use crate::wire::{DecodeError, Encode};
use proptest::prelude::{Strategy, any, prop_assert_eq, prop_oneof, proptest};
use prost::Message;

/// The field numbers of all operations.
fn numbers() -> impl Iterator<Item = u32> {
    (0..10_000).filter(|number| OpRef::new(*number, b"").is_some())
}

fn header() -> impl Strategy<Value = RequestHeader> {
    (strategies::uint64(), any::<String>(), strategies::uint64())
        .prop_map(|(id, username, auth_revision)| RequestHeader { id, username, auth_revision })
}

fn to_ref<'a>(header: &'a RequestHeader, op: Option<OpRef<'a>>) -> InternalRequestRef<'a> {
    let RequestHeader { id, username, auth_revision } = header;
    InternalRequestRef { id: *id, username: username.as_bytes(), auth_revision: *auth_revision, op }
}

proptest! {
    #[test]
    fn same_bytes_as_prost(header in header(), put in strategies::put_request(), ver in any::<String>()) {
        let message = put.encode_to_vec();
        let actual = to_ref(&header, Some(OpRef::Put(&message)));
        let prost_result = InternalRaftRequest {
            header: Some(header.clone()),
            put: Some(put),
            ..InternalRaftRequest::default()
        };
        let bytes = actual.encode_to_vec();
        prop_assert_eq!(&bytes, &prost_result.encode_to_vec());
        prop_assert_eq!(actual.encoded_len(), bytes.len());
        prop_assert_eq!(InternalRequestRef::decode(&bytes), Ok(actual));

        let version = ClusterVersionSetRequest { ver };
        let message = version.encode_to_vec();
        let actual = to_ref(&header, Some(OpRef::ClusterVersionSet(&message)));
        let prost_result = InternalRaftRequest {
            header: Some(header.clone()),
            cluster_version_set: Some(version),
            ..InternalRaftRequest::default()
        };
        prop_assert_eq!(actual.encode_to_vec(), prost_result.encode_to_vec());
    }

    #[test]
    fn malformed_bytes_decode_as_in_prost(
        bytes in prop_oneof![
            strategies::malformed_bytes(),
            strategies::corrupted((header(), strategies::put_request()).prop_map(|(header, put)| {
                let message = put.encode_to_vec();
                to_ref(&header, Some(OpRef::Put(&message))).encode_to_vec()
            })),
        ]
    ) {
        let actual = InternalRequestRef::decode(&bytes);
        let prost_result = InternalRaftRequest::decode(bytes.as_slice());
        if let Ok(prost_result) = prost_result && actual != Err(DecodeError::Ambiguous) {
            let actual = actual.expect("prost reads it");
            let header = prost_result.header.clone().unwrap_or_default();
            let id = if prost_result.id == 0 { header.id } else { prost_result.id };
            let header = RequestHeader { id, ..header };
            prop_assert_eq!(actual, to_ref(&header, actual.op));
            let header = Some(header);
            let normalised = InternalRaftRequest { id: 0, header, ..prost_result };
            prop_assert_eq!(InternalRaftRequest::decode(actual.encode_to_vec().as_slice()), Ok(normalised));
        }
    }
}

#[test]
fn entry_encoding_matches_go() {
    let put = PutRequest { key: "foo".into(), value: "bar".into(), ..PutRequest::default() };
    let message = put.encode_to_vec();
    let entry = InternalRequestRef {
        id: 0x81,
        username: b"root",
        auth_revision: 3,
        op: Some(OpRef::Put(&message)),
    };
    let expected = b"\x22\x0a\x0a\x03foo\x12\x03bar\xa2\x06\x0b\x08\x81\x01\x12\x04root\x18\x03";
    assert_eq!(entry.encode_to_vec(), expected);
    let enable =
        InternalRequestRef { id: 5, op: Some(OpRef::AuthEnable(b"")), ..Default::default() };
    assert_eq!(enable.encode_to_vec(), b"\xa2\x06\x02\x08\x05\xc2\x3e\x00");
    assert_eq!(InternalRequestRef::decode(b"\xa2\x06\x02\x08\x05\xc2\x3e\x00"), Ok(enable));
}

#[test]
fn every_operation_round_trips_with_its_field_number() {
    assert_eq!(numbers().count(), 30);
    for number in numbers() {
        let op = OpRef::new(number, b"").expect("filtered");
        assert_eq!((op.number(), op.message()), (number, &b""[..]));
        let entry = InternalRequestRef { id: 1, op: Some(op), ..Default::default() };
        let bytes = entry.encode_to_vec();
        assert_eq!(InternalRequestRef::decode(&bytes), Ok(entry));
        // prost knows the field too, or it would drop it here.
        let prost_result = InternalRaftRequest::decode(bytes.as_slice()).expect("well-formed");
        assert_eq!(prost_result.encode_to_vec(), bytes, "field {number}");
    }
}

#[test]
fn malformed_internal_requests_are_rejected() {
    let check = |bytes: &[u8], error| assert_eq!(InternalRequestRef::decode(bytes), Err(error));
    check(b"\x22\x00\x22\x00", DecodeError::Ambiguous);
    check(b"\x1a\x00\x22\x00", DecodeError::Ambiguous);
    check(b"\xa2\x06\x00\xa2\x06\x00", DecodeError::Ambiguous);
    check(b"\x22\x05", DecodeError::Truncated);
}

#[test]
fn the_name_in_a_header_may_be_any_bytes() {
    let decoded = InternalRequestRef::decode(b"\xa2\x06\x03\x12\x01\xff");
    assert_eq!(decoded, Ok(InternalRequestRef { username: b"\xff", ..Default::default() }));
}

#[test]
fn unknown_operations_are_left_to_the_caller() {
    let decoded = InternalRequestRef::decode(b"\xa2\x06\x02\x08\x05\x8a\x7d\x02hi");
    assert_eq!(decoded, Ok(InternalRequestRef { id: 5, ..Default::default() }));
    let legacy = InternalRequestRef::decode(b"\x08\x09\xa2\x06\x02\x08\x05\x22\x00");
    let op = Some(OpRef::Put(b""));
    assert_eq!(legacy, Ok(InternalRequestRef { id: 9, op, ..Default::default() }));
}

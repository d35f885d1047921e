//! Compares the stored form with the bytes that Go and prost write.

use super::KeyValueRef;
use crate::mvccpb::KeyValue;
use crate::strategies;
use crate::wire::{DecodeError, Encode};
use proptest::prelude::{prop_assert_eq, proptest};
use prost::Message;

fn to_ref(kv: &KeyValue) -> KeyValueRef<'_> {
    KeyValueRef {
        key: &kv.key,
        create_revision: kv.create_revision,
        mod_revision: kv.mod_revision,
        version: kv.version,
        value: &kv.value,
        lease: kv.lease,
    }
}

proptest! {
    #[test]
    fn same_bytes_as_prost(kv in strategies::key_value()) {
        let bytes = to_ref(&kv).encode_to_vec();
        prop_assert_eq!(&bytes, &kv.encode_to_vec());
        prop_assert_eq!(to_ref(&kv).encoded_len(), bytes.len());
        prop_assert_eq!(KeyValueRef::decode(&bytes), Ok(to_ref(&kv)));
    }

    #[test]
    fn malformed_bytes_decode_as_in_prost(bytes in strategies::malformed(strategies::key_value())) {
        let actual = KeyValueRef::decode(&bytes);
        if let Ok(kv) = KeyValue::decode(bytes.as_slice()) {
            prop_assert_eq!(actual, Ok(to_ref(&kv)));
        }
    }
}

#[test]
fn key_value_encoding_matches_go() {
    let kv = KeyValueRef {
        key: b"foo",
        create_revision: 2,
        mod_revision: 300,
        version: 1,
        value: b"bar",
        lease: -1,
    };
    let mut expected = b"\x0a\x03foo\x10\x02\x18\xac\x02\x20\x01\x2a\x03bar\x30".to_vec();
    expected.extend([0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x01]);
    assert_eq!(kv.encode_to_vec(), expected);
    assert_eq!(KeyValueRef::default().encode_to_vec(), b"");
    assert_eq!(KeyValueRef::tombstone(b"foo").encode_to_vec(), b"\x0a\x03foo");
    assert_eq!(KeyValueRef::deleted(b"foo", 7).encode_to_vec(), b"\x0a\x03foo\x18\x07");
}

#[test]
fn a_field_of_another_type_is_unknown_as_in_go() {
    let kv = KeyValueRef::decode(b"\x08\x01\x12\x03abc\x2a\x01v").expect("well-formed");
    assert_eq!(kv, KeyValueRef { value: b"v", ..KeyValueRef::default() });
    assert_eq!(KeyValueRef::decode(b"\x0a\x05abc"), Err(DecodeError::Truncated));
}

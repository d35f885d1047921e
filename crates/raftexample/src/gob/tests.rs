use proptest::prelude::*;

use super::*;

fn pair(key: &str, value: &str) -> KeyValue {
    KeyValue { key: key.into(), value: value.into() }
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// The expected bytes are those that Go 1.26 writes.
#[test]
fn as_go_writes_it() {
    let head = "1f7f030101026b7601ff8000010201034b6579010c00010356616c010c000000";
    for (pair, expected) in [
        (pair("/k", "v"), "0aff8001022f6b01017600".to_owned()),
        (pair("", ""), "03ff8000".to_owned()),
        (pair("/k", ""), "07ff8001022f6b00".to_owned()),
        (pair("", "v"), "06ff8002017600".to_owned()),
        (
            pair("/é", &"x".repeat(300)),
            format!("fe0138ff8001032fc3a901fe012c{}00", "78".repeat(300)),
        ),
    ] {
        let encoded = pair.encode();
        assert_eq!(hex(&encoded), format!("{head}{expected}"));
        assert_eq!(KeyValue::decode(&encoded), Ok(pair));
    }
}

/// Older versions of Go number types from 65 on, and another program may have the fields in another
/// order.
#[test]
fn other_descriptions_of_the_type() {
    let older = b"\x1f\xff\x81\x03\x01\x01\x02kv\x01\xff\x82\x00\x01\x02\x01\x03Key\x01\x0c\x00\x01\x03Val\x01\x0c\x00\x00\x00";
    let mut bytes = older.to_vec();
    bytes[0] = (older.len() - 1) as u8;
    bytes.extend_from_slice(b"\x0a\xff\x82\x01\x02/k\x01\x01v\x00");
    assert_eq!(KeyValue::decode(&bytes), Ok(pair("/k", "v")));

    let reordered = b"\x28\x7f\x03\x01\x01\x02kv\x01\xff\x80\x00\x01\x03\x01\x03Val\x01\x0c\x00\x01\x03Key\x01\x0c\x00\x01\x04More\x01\x0c\x00\x00\x00";
    let mut bytes = reordered.to_vec();
    bytes[0] = (reordered.len() - 1) as u8;
    bytes.extend_from_slice(b"\x0d\xff\x80\x01\x01v\x01\x02/k\x01\x01m\x00");
    assert_eq!(KeyValue::decode(&bytes), Ok(pair("/k", "v")));
}

#[test]
fn malformed_pairs_are_rejected() {
    for (bytes, reason) in [
        (&b""[..], "no value"),
        (TYPE, "no value"),
        (b"\x03\xff\x80\x00", "a value of an unknown type"),
        (b"\x05\x7f\x01", "too short"),
        (b"\x80", "a number of more than eight bytes"),
        (b"\xf8\xff\xff\xff\xff\xff\xff\xff\xff", "too short"),
        (b"\x04\x7f\x01\x01\x00", "a type that is not a struct"),
    ] {
        assert_eq!(KeyValue::decode(bytes), Err(DecodeError(reason)), "{bytes:?}");
    }
}

proptest! {
    #[test]
    fn gob_encoding_round_trips(key in ".{0,40}", value in prop::collection::vec(any::<u8>(), 0..400)) {
        let pair = KeyValue { key: key.into_bytes(), value };
        prop_assert_eq!(KeyValue::decode(&pair.encode()), Ok(pair));
    }

    #[test]
    fn hostile_bytes_are_rejected_or_read(
        mut bytes in prop::collection::vec(any::<u8>(), 0..80),
        at in 0_usize..80,
        mutates_valid_pair in any::<bool>(),
    ) {
        if mutates_valid_pair {
            let good = pair("/key", "value").encode();
            let byte = bytes.first().copied().unwrap_or(0xff);
            bytes = good;
            let at = at % bytes.len();
            bytes[at] = byte;
        }
        let _ = KeyValue::decode(&bytes);
    }
}

//! Tests the reader with valid and invalid bytes.

use super::*;

#[test]
fn fields_of_malformed_bytes() {
    type Case<'a> = (&'a [u8], Result<Option<(u64, Value<'a>)>, Malformed>);
    let cases: &[Case<'_>] = &[
        (&[], Ok(None)),
        (&[0x08, 0x04], Ok(Some((1, Value::Varint(4))))),
        (&[0x1a, 0x01, 0xff], Ok(Some((3, Value::Bytes(&[0xff]))))),
        (&[0x1a, 0x02, 0xff], Err(Malformed)),
        (&[0x1a, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x01], Err(Malformed)),
        (&[0x08, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x02], Err(Malformed)),
        (&[0x00, 0x00], Err(Malformed)),
        (&[0x0b, 0x0c], Err(Malformed)),
        (&[0x09, 0, 0, 0, 0, 0, 0, 0], Err(Malformed)),
        (&[0x0d, 0, 0, 0, 0], Ok(Some((1, Value::Other)))),
    ];
    for (bytes, expected) in cases {
        assert_eq!(&Fields::new(bytes).next(), expected, "{bytes:x?}");
    }
}

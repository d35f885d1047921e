//! Makes a Raft log entry decodable if it has unknown fields that an etcd member copied from a
//! client's request.
//!
//! etcd's members skip such fields, and apply the rest. Our decoders reject some: 3.7 takes a known
//! field with another wire type for an unknown one, and 3.5 and 3.6 check neither the size of
//! numbers in an unknown field nor that its groups match.

use std::ops::Range;

use crate::schema::{INTERNAL_RAFT_REQUEST, Kind};

const VARINT: u64 = 0;
const BYTES: u64 = 2;
/// The tag of a varint in field 15, which no message of an entry uses.
const FILLER_TAG: u8 = 15 << 3;

/// Returns the entry with filler fields in place of its unknown fields. The fillers have the same
/// length, so the enclosing messages need no change. `None` if etcd cannot skip the fields either,
/// or if there are none.
#[must_use]
pub fn blank(entry: &[u8]) -> Option<Vec<u8>> {
    let mut blanked = entry.to_vec();
    let mut messages = vec![(INTERNAL_RAFT_REQUEST, 0..entry.len())];
    while let Some((message, Range { start, end })) = messages.pop() {
        let mut rest = &entry[start..end];
        while !rest.is_empty() {
            let field_start = end - rest.len();
            let SkippedField { tag, content_len } = skip_field(&mut rest)?;
            let field_end = end - rest.len();
            let field = message.fields.iter().find(|field| u64::from(field.number) == tag >> 3);
            match (field.map(|field| field.kind), tag & 7) {
                (Some(Kind::Message(inner)), BYTES) => {
                    messages.push((inner, field_end - content_len..field_end))
                }
                (Some(kind), actual) if actual == wire_type(kind) => {}
                _ => overwrite_with_filler(&mut blanked[field_start..field_end]),
            }
        }
    }
    if blanked == entry { None } else { Some(blanked) }
}

const fn wire_type(kind: Kind) -> u64 {
    match kind {
        Kind::Bytes | Kind::String | Kind::Message(_) => BYTES,
        _ => VARINT,
    }
}

/// Writes zeros in the field [`FILLER_TAG`] over a field, which has at least two bytes. If a byte
/// is left over, the last zero is padded.
fn overwrite_with_filler(field: &mut [u8]) {
    field.as_chunks_mut().0.fill([FILLER_TAG, 0]);
    let len = field.len();
    if len % 2 == 1 {
        field[len - 2..].copy_from_slice(&[0x80, 0]);
    }
}

/// A field that [`skip_field`] has passed.
struct SkippedField {
    tag: u64,
    /// The length of its content, if it has bytes.
    content_len: usize,
}

/// Skips a field as 3.5 does, which accepts all that 3.7 does.
fn skip_field(rest: &mut &[u8]) -> Option<SkippedField> {
    let first = varint(rest)?;
    let mut tag = first;
    let mut open_groups = 0_usize;
    loop {
        let mut len = 0;
        match tag & 7 {
            VARINT => _ = varint(rest)?,
            1 => len = 8,
            BYTES => len = usize::try_from(varint(rest)?).ok()?,
            3 => open_groups += 1,
            4 => open_groups = open_groups.checked_sub(1)?,
            5 => len = 4,
            _ => return None,
        }
        *rest = rest.get(len..)?;
        if open_groups == 0 {
            return Some(SkippedField { tag: first, content_len: len });
        }
        tag = varint(rest)?;
    }
}

/// Reads up to ten bytes, and drops the bits beyond 64.
fn varint(rest: &mut &[u8]) -> Option<u64> {
    let len = rest.iter().take(10).position(|byte| *byte < 0x80)? + 1;
    let bytes = rest.split_off(..len)?;
    Some(bytes.iter().rev().fold(0, |value, byte| value << 7 | u64::from(byte & 0x7f)))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{prop_assert_eq, proptest};
    use prost::Message as _;

    use super::*;
    use crate::etcdserverpb::InternalRaftRequest;
    use crate::strategies;

    /// A field with these bytes in the first of these fields, in the second, and so on.
    fn nest(numbers: &[u32], bytes: &[u8]) -> Vec<u8> {
        numbers.iter().fold(bytes.to_vec(), |inner, number| {
            let mut outer = Vec::new();
            prost::encoding::bytes::encode(*number, &inner, &mut outer);
            outer
        })
    }

    #[test]
    fn what_etcd_skips_has_no_effect_at_any_depth() {
        let deep_groups = [[0x7b; 200], [0x7c; 200]].concat();
        let unknown: [&[u8]; 7] = [
            b"\x0d\x01\x00\x00\x00",
            b"\x09\x01\x00\x00\x00\x00\x00\x00\x00",
            b"\x0b\x0c",
            b"\x98\x06\xff\xff\xff\xff\xff\xff\xff\xff\xff\x7f",
            b"\x80\x80\x80\x80\x10\x01",
            b"\x9b\x06\xa4\x06",
            &deep_groups,
        ];
        let locations: [(&[u32], &[u8]); 5] = [
            (&[8], b"\x08\x05"),
            (&[1200], b"\x0a\x01r"),
            (&[2, 1203], b"\x12\x01k"),
            (&[6], b"\x12\x00"),
            (&[2, 2, 4, 3, 6], b"\x0a\x01k"),
        ];
        for (field, (field_path, known_field)) in
            unknown.iter().flat_map(|fields| locations.map(|at| (fields, at)))
        {
            let entry = nest(field_path, &[field, known_field, field].concat());
            assert!(InternalRaftRequest::decode(&entry[..]).is_err(), "{entry:x?}");
            let read = InternalRaftRequest::decode(&blank(&entry).expect("readable")[..]);
            assert_eq!(
                read.map(|request| request.encode_to_vec()),
                Ok(nest(field_path, known_field)),
                "{entry:x?}"
            );
        }
    }

    #[test]
    fn what_etcd_cannot_skip_stays_unreadable() {
        for field in [&b"\x78"[..], b"\x7a\x05a", b"\x7b", b"\x7c", b"\x7e\x00", &[0xff; 11]] {
            assert_eq!(blank(&nest(&[8], field)), None, "{field:x?}");
        }
    }

    proptest! {
        #[test]
        fn a_readable_entry_keeps_its_meaning(txn in strategies::malformed(strategies::txn_request())) {
            let entry = nest(&[6], &txn);
            let blanked = blank(&entry).unwrap_or_else(|| entry.clone());
            if let Ok(read) = InternalRaftRequest::decode(&entry[..]) {
                prop_assert_eq!(InternalRaftRequest::decode(&blanked[..]), Ok(read));
            }
        }
    }
}

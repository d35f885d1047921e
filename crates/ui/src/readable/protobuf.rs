//! Splits a protobuf message into its fields, without a schema.

use std::collections::BTreeMap;

use prost::encoding::{WireType, decode_key, decode_varint};

/// Input with more fields than this is not treated as a message, which bounds memory use.
const FIELDS_MAX: usize = 100_000;

#[derive(Clone, Copy, Debug)]
pub(super) enum Field<'a> {
    Number(u64),
    Bytes(&'a [u8]),
}

/// The fields of a message by their numbers.
#[derive(Debug)]
pub(super) struct Message<'a>(pub(super) BTreeMap<u32, Vec<Field<'a>>>);

impl<'a> Message<'a> {
    /// Returns `None` if the bytes are not a well-formed message.
    pub(super) fn parse(mut bytes: &'a [u8]) -> Option<Self> {
        let mut fields = BTreeMap::<_, Vec<_>>::new();
        for _ in 0..FIELDS_MAX {
            if bytes.is_empty() {
                return Some(Self(fields));
            }
            let (number, wire_type) = decode_key(&mut bytes).ok()?;
            let field = match wire_type {
                WireType::Varint => Field::Number(decode_varint(&mut bytes).ok()?),
                WireType::SixtyFourBit => {
                    Field::Number(u64::from_le_bytes(bytes.split_off(..8)?.try_into().ok()?))
                }
                WireType::ThirtyTwoBit => {
                    Field::Number(u32::from_le_bytes(bytes.split_off(..4)?.try_into().ok()?).into())
                }
                WireType::LengthDelimited => {
                    let length = usize::try_from(decode_varint(&mut bytes).ok()?).ok()?;
                    Field::Bytes(bytes.split_off(..length)?)
                }
                WireType::StartGroup | WireType::EndGroup => return None,
            };
            fields.entry(number).or_default().push(field);
        }
        None
    }

    pub(super) fn bytes(&self, number: u32) -> Option<&'a [u8]> {
        match self.0.get(&number)?.last()? {
            Field::Bytes(bytes) => Some(bytes),
            Field::Number(_) => None,
        }
    }

    pub(super) fn number(&self, number: u32) -> Option<u64> {
        match self.0.get(&number)?.last()? {
            Field::Number(value) => Some(*value),
            Field::Bytes(_) => None,
        }
    }
}

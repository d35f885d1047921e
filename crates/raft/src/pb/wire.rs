//! The wire format of protobuf: varints, fields and nesting. [`codec`](super::codec) says which
//! fields each message has.

use bytes::Bytes;

/// Maximum depth of nested messages. The library's own messages have at most four levels below
/// them: a response, its snapshot, the snapshot's metadata, and the configuration in it.
const DEPTH_MAX: u32 = 32;
/// Largest field number of protobuf.
const FIELD_NUMBER_MAX: u64 = (1 << 29) - 1;

/// Why bytes cannot be decoded as a message of `raftpb`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The bytes end within a field.
    #[error("unexpected EOF")]
    UnexpectedEof,
    /// A varint is longer than 64 bits.
    #[error("variable length integer overflow")]
    VarintOverflow,
    /// A field number is 0 or out of range.
    #[error("invalid field number")]
    InvalidFieldNumber,
    /// A field has the undefined wire type 6 or 7, or a group ends that has not begun.
    #[error("cannot parse reserved wire type")]
    InvalidWireType,
    /// Messages or groups are nested too deeply.
    #[error("exceeded maximum recursion depth")]
    TooDeep,
    /// An enum field has an unknown value.
    #[error("unknown value {value} of {name}")]
    UnknownEnumValue {
        /// The enum's name.
        name: &'static str,
        /// The unknown value.
        value: u64,
    },
}

const VARINT: u32 = 0;
const LEN: u32 = 2;

/// The key of a field, which precedes its value.
struct FieldKey {
    number: u64,
    wire_type: u64,
}

#[inline]
const fn varint_len(value: u64) -> usize {
    ((value | 1).ilog2() as usize * 9 + 73) / 64
}

fn put_varint(buf: &mut Vec<u8>, mut value: u64) {
    if value >> 56 != 0 {
        // Nearly all member IDs are this long.
        let head: [u8; 8] = std::array::from_fn(|index| (value >> (7 * index)) as u8 | 0x80);
        buf.extend_from_slice(&head);
        value >>= 56;
    }
    while value >= 0x80 {
        buf.push(value as u8 | 0x80);
        value >>= 7;
    }
    buf.push(value as u8);
}

/// Writes a varint field. All field numbers here are below 16, so a field's key is one byte.
#[inline]
pub(super) fn put_uint(buf: &mut Vec<u8>, number: u32, value: u64) {
    buf.push((number << 3 | VARINT) as u8);
    put_varint(buf, value);
}

#[inline]
pub(super) fn put_nonzero(buf: &mut Vec<u8>, number: u32, value: u64) {
    if value != 0 {
        put_uint(buf, number, value);
    }
}

/// Begins a field of `len` bytes.
pub(super) fn put_len(buf: &mut Vec<u8>, number: u32, len: usize) {
    buf.push((number << 3 | LEN) as u8);
    put_varint(buf, len as u64);
}

pub(super) fn put_bytes(buf: &mut Vec<u8>, number: u32, value: &[u8]) {
    if !value.is_empty() {
        put_len(buf, number, value.len());
        buf.extend_from_slice(value);
    }
}

#[inline]
pub(super) const fn uint_len(value: u64) -> usize {
    1 + varint_len(value)
}

#[inline]
pub(super) const fn nonzero_len(value: u64) -> usize {
    if value == 0 { 0 } else { uint_len(value) }
}

#[inline]
pub(super) const fn nested_len(len: usize) -> usize {
    1 + varint_len(len as u64) + len
}

#[inline]
pub(super) const fn bytes_len(value: &Bytes) -> usize {
    if value.is_empty() { 0 } else { nested_len(value.len()) }
}

pub(super) fn uints_len(values: &[u64]) -> usize {
    values.iter().map(|&value| uint_len(value)).sum()
}

/// The number of a field, and its value.
pub(super) type Field<'a> = (u64, Value<'a>);

pub(super) enum Value<'a> {
    Varint(u64),
    Len(&'a [u8]),
    /// Fixed-width numbers and groups, which raftpb does not use.
    Skipped,
}

struct Reader<'a> {
    rest: &'a [u8],
}

impl<'a> Reader<'a> {
    fn varint(&mut self) -> Result<u64, DecodeError> {
        let mut value = 0;
        for (i, &byte) in self.rest.iter().take(10).enumerate() {
            if i == 9 && byte > 1 {
                return Err(DecodeError::VarintOverflow);
            }
            value |= u64::from(byte & 0x7f) << (7 * i);
            if byte < 0x80 {
                self.take(i + 1)?;
                return Ok(value);
            }
        }
        Err(DecodeError::UnexpectedEof)
    }

    fn take(&mut self, len: usize) -> Result<&'a [u8], DecodeError> {
        let (head, rest) = self.rest.split_at_checked(len).ok_or(DecodeError::UnexpectedEof)?;
        self.rest = rest;
        Ok(head)
    }

    fn key(&mut self) -> Result<FieldKey, DecodeError> {
        let key = self.varint()?;
        let number = key >> 3;
        if number == 0 || number > FIELD_NUMBER_MAX {
            return Err(DecodeError::InvalidFieldNumber);
        }
        Ok(FieldKey { number, wire_type: key & 7 })
    }

    fn value(&mut self, number: u64, wire_type: u64, depth: u32) -> Result<Value<'a>, DecodeError> {
        Ok(match wire_type {
            0 => Value::Varint(self.varint()?),
            1 => {
                self.take(8)?;
                Value::Skipped
            }
            2 => {
                let len = self.varint()?;
                let len = usize::try_from(len).map_err(|_| DecodeError::UnexpectedEof)?;
                Value::Len(self.take(len)?)
            }
            3 => {
                self.skip_group(number, depth)?;
                Value::Skipped
            }
            5 => {
                self.take(4)?;
                Value::Skipped
            }
            _ => return Err(DecodeError::InvalidWireType),
        })
    }

    fn skip_group(&mut self, group: u64, depth: u32) -> Result<(), DecodeError> {
        let depth = enter_nested(depth)?;
        loop {
            let FieldKey { number, wire_type } = self.key()?;
            if wire_type == 4 {
                return if number == group { Ok(()) } else { Err(DecodeError::InvalidWireType) };
            }
            self.value(number, wire_type, depth)?;
        }
    }
}

fn enter_nested(depth: u32) -> Result<u32, DecodeError> {
    depth.checked_sub(1).ok_or(DecodeError::TooDeep)
}

/// The buffer that is being decoded, so that payloads can share it, and how many more levels of
/// nesting are allowed.
#[derive(Clone, Copy)]
pub(super) struct DecodeContext<'a> {
    buffer: &'a Bytes,
    depth: u32,
}

impl DecodeContext<'_> {
    pub(super) fn share(self, bytes: &[u8]) -> Bytes {
        if bytes.is_empty() { Bytes::new() } else { self.buffer.slice_ref(bytes) }
    }

    /// Decodes a nested message.
    pub(super) fn merge<T: Codec>(self, into: &mut T, bytes: &[u8]) -> Result<(), DecodeError> {
        let source = Self { depth: enter_nested(self.depth)?, ..self };
        let mut reader = Reader { rest: bytes };
        while !reader.rest.is_empty() {
            let FieldKey { number, wire_type } = reader.key()?;
            let value = reader.value(number, wire_type, source.depth)?;
            into.merge_field((number, value), source)?;
        }
        Ok(())
    }
}

/// Decodes a message that fills `buf`.
pub(super) fn decode<T: Codec>(buf: &Bytes) -> Result<T, DecodeError> {
    let mut message = T::default();
    DecodeContext { buffer: buf, depth: DEPTH_MAX }.merge(&mut message, buf)?;
    Ok(message)
}

/// Decodes a message field by field. A field with an unexpected wire type counts as unknown, and
/// unknown fields are skipped.
pub(super) trait Codec: Default {
    fn merge_field(
        &mut self,
        field: Field<'_>,
        source: DecodeContext<'_>,
    ) -> Result<(), DecodeError>;
}

/// Adds the numbers of a repeated field, which may be packed into one value.
pub(super) fn merge_uints(into: &mut Vec<u64>, value: Value<'_>) -> Result<(), DecodeError> {
    match value {
        Value::Varint(value) => into.push(value),
        Value::Len(bytes) => {
            let mut reader = Reader { rest: bytes };
            while !reader.rest.is_empty() {
                into.push(reader.varint()?);
            }
        }
        Value::Skipped => {}
    }
    Ok(())
}

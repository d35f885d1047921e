//! `mvccpb.KeyValue` as it is stored and sent.
//!
//! The backend stores exactly these bytes, a range or a watch splices them into its response, and
//! HashKV hashes them; so they must equal what Go writes.

use crate::wire::{self, Decode, DecodeError, Encode, Field, Sink, Value};

/// A [`crate::mvccpb::KeyValue`] that borrows its key and value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct KeyValueRef<'a> {
    /// The key.
    pub key: &'a [u8],
    /// The revision that created the key.
    pub create_revision: i64,
    /// The revision of this value.
    pub mod_revision: i64,
    /// How often the key was put since it was created; 0 in a tombstone.
    pub version: i64,
    /// The value.
    pub value: &'a [u8],
    /// The attached lease, 0 for none.
    pub lease: i64,
}

impl<'a> KeyValueRef<'a> {
    /// The form in which the backend stores a deletion: only the key.
    #[must_use]
    pub const fn tombstone(key: &'a [u8]) -> Self {
        Self { key, create_revision: 0, mod_revision: 0, version: 0, value: b"", lease: 0 }
    }

    /// The form that a delete event has: the key and the revision that deleted it.
    #[must_use]
    pub const fn deleted(key: &'a [u8], mod_revision: i64) -> Self {
        Self { key, create_revision: 0, mod_revision, version: 0, value: b"", lease: 0 }
    }

    /// Reads a stored value.
    ///
    /// # Errors
    ///
    /// [`DecodeError`] when the bytes are not a valid message.
    pub fn decode(bytes: &'a [u8]) -> Result<Self, DecodeError> {
        wire::decode(bytes)
    }
}

impl<'a> Decode<'a> for KeyValueRef<'a> {
    #[inline]
    fn set_field(&mut self, Field { number, value }: Field<'a>) {
        match (number, value) {
            (1, Value::Bytes(bytes)) => self.key = bytes,
            (2, Value::Varint(number)) => self.create_revision = number.cast_signed(),
            (3, Value::Varint(number)) => self.mod_revision = number.cast_signed(),
            (4, Value::Varint(number)) => self.version = number.cast_signed(),
            (5, Value::Bytes(bytes)) => self.value = bytes,
            (6, Value::Varint(number)) => self.lease = number.cast_signed(),
            _ => {}
        }
    }
}

impl Encode for KeyValueRef<'_> {
    #[inline]
    fn write(&self, sink: &mut impl Sink) {
        sink.bytes(1, self.key);
        sink.int64(2, self.create_revision);
        sink.int64(3, self.mod_revision);
        sink.int64(4, self.version);
        sink.bytes(5, self.value);
        sink.int64(6, self.lease);
    }
}

#[cfg(test)]
mod tests;

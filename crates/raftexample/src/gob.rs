//! Go's gob encoding of the type `struct { Key, Val string }`, which etcd's raftexample proposes.
//!
//! Each proposal is a complete stream: one message that describes the type, and one with the value.
//! A number below 128 is one byte; a larger one is the negated count of the bytes that follow, and
//! then these bytes, big-endian. Signed numbers have the sign in the lowest bit. A struct is a list
//! of fields that ends with a zero. Each field has the difference between its number and the
//! previous field's, and its value; empty fields are omitted.

/// The description of the type as Go 1.26 sends it: its name `kv`, its number 64, and two fields of
/// type string.
const TYPE: &[u8] = b"\x1f\x7f\x03\x01\x01\x02kv\x01\xff\x80\x00\x01\x02\x01\x03Key\x01\x0c\x00\x01\x03Val\x01\x0c\x00\x00\x00";
/// The number that [`TYPE`] gives to the type.
const TYPE_ID: i64 = 64;
/// Go's number for the type `string`.
const STRING: i64 = 6;
/// Number of the field `StructT` in a type description.
const STRUCT_FIELD: u64 = 3;
/// Maximum number of fields in a described struct, which is more than any real one has.
const FIELDS_MAX: u64 = 64;

/// A key and its value, which may contain any bytes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct KeyValue {
    pub(crate) key: Vec<u8>,
    pub(crate) value: Vec<u8>,
}

/// The error for bytes that cannot be decoded as a pair.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("gob: {0}")]
pub(crate) struct DecodeError(&'static str);

impl KeyValue {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut message = Vec::with_capacity(self.key.len() + self.value.len() + 16);
        put_int(&mut message, TYPE_ID);
        let mut previous_number = 0;
        for (number, field) in [(1, &self.key), (2, &self.value)] {
            if !field.is_empty() {
                put_uint(&mut message, number - previous_number);
                put_uint(&mut message, field.len() as u64);
                message.extend_from_slice(field);
                previous_number = number;
            }
        }
        message.push(0);
        let mut encoded = Vec::with_capacity(TYPE.len() + message.len() + 9);
        encoded.extend_from_slice(TYPE);
        put_uint(&mut encoded, message.len() as u64);
        encoded.extend_from_slice(&message);
        encoded
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let mut stream = Reader(bytes);
        let mut types: Vec<(i64, Vec<Field>)> = Vec::new();
        while !stream.0.is_empty() {
            let mut message = Reader(stream.bytes()?);
            let id = message.int()?;
            if let Some(defined) = id.checked_neg().filter(|defined| *defined > 0) {
                types.push((defined, message.description()?));
                continue;
            }
            let fields = types.iter().find(|(defined, _)| *defined == id);
            let (_, fields) = fields.ok_or(DecodeError("a value of an unknown type"))?;
            return message.pair(fields);
        }
        Err(DecodeError("no value"))
    }
}

/// The meaning of a field in the described struct.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Field {
    Key,
    Value,
    /// Another string, which is ignored.
    Other,
}

struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    fn take(&mut self, count: usize) -> Result<&'a [u8], DecodeError> {
        let (head, rest) = self.0.split_at_checked(count).ok_or(DecodeError("too short"))?;
        self.0 = rest;
        Ok(head)
    }

    fn uint(&mut self) -> Result<u64, DecodeError> {
        let first = self.take(1)?[0];
        if first < 0x80 {
            return Ok(u64::from(first));
        }
        let count = usize::from(first.wrapping_neg());
        if count > 8 {
            return Err(DecodeError("a number of more than eight bytes"));
        }
        Ok(self.take(count)?.iter().fold(0, |number, byte| number << 8 | u64::from(*byte)))
    }

    fn int(&mut self) -> Result<i64, DecodeError> {
        let number = self.uint()?;
        let magnitude = (number >> 1) as i64;
        Ok(if number & 1 == 1 { !magnitude } else { magnitude })
    }

    /// Reads a length and then this many bytes.
    fn bytes(&mut self) -> Result<&'a [u8], DecodeError> {
        let count = usize::try_from(self.uint()?).map_err(|_| DecodeError("too short"))?;
        self.take(count)
    }

    /// Reads a struct: calls `read` with the number of each field to read its value.
    fn fields(
        &mut self,
        mut read: impl FnMut(&mut Self, u64) -> Result<(), DecodeError>,
    ) -> Result<(), DecodeError> {
        let mut number: u64 = 0;
        loop {
            let delta = self.uint()?;
            if delta == 0 {
                return Ok(());
            }
            number = number.checked_add(delta).ok_or(DecodeError("no such field"))?;
            read(self, number)?;
        }
    }

    /// Reads the description of a struct whose fields are all strings.
    fn description(&mut self) -> Result<Vec<Field>, DecodeError> {
        let mut fields = Vec::new();
        self.fields(|reader, number| {
            if number != STRUCT_FIELD {
                return Err(DecodeError("a type that is not a struct"));
            }
            reader.fields(|reader, number| match number {
                1 => reader.common(),
                2 => reader.described_fields(&mut fields),
                _ => Err(DecodeError("no such field")),
            })
        })?;
        Ok(fields)
    }

    /// Skips the type's name and number; the message began with the number already.
    fn common(&mut self) -> Result<(), DecodeError> {
        self.fields(|reader, number| match number {
            1 => reader.bytes().map(drop),
            2 => reader.int().map(drop),
            _ => Err(DecodeError("no such field")),
        })
    }

    fn described_fields(&mut self, fields: &mut Vec<Field>) -> Result<(), DecodeError> {
        let count = self.uint()?;
        if count > FIELDS_MAX {
            return Err(DecodeError("too many fields"));
        }
        for _ in 0..count {
            let mut field = Field::Other;
            let mut kind = 0;
            self.fields(|reader, number| {
                match number {
                    1 => {
                        field = match reader.bytes()? {
                            b"Key" => Field::Key,
                            b"Val" => Field::Value,
                            _ => Field::Other,
                        }
                    }
                    2 => kind = reader.int()?,
                    _ => return Err(DecodeError("no such field")),
                }
                Ok(())
            })?;
            if kind != STRING {
                return Err(DecodeError("a field that is not a string"));
            }
            fields.push(field);
        }
        Ok(())
    }

    fn pair(&mut self, fields: &[Field]) -> Result<KeyValue, DecodeError> {
        let mut pair = KeyValue::default();
        self.fields(|reader, number| {
            let field = usize::try_from(number - 1).ok().and_then(|index| fields.get(index));
            let value = reader.bytes()?.to_vec();
            match field.ok_or(DecodeError("no such field"))? {
                Field::Key => pair.key = value,
                Field::Value => pair.value = value,
                Field::Other => {}
            }
            Ok(())
        })?;
        Ok(pair)
    }
}

fn put_uint(buf: &mut Vec<u8>, number: u64) {
    if number < 0x80 {
        buf.push(number as u8);
        return;
    }
    let bytes = number.to_be_bytes();
    let used = &bytes[number.leading_zeros() as usize / 8..];
    buf.push((used.len() as u8).wrapping_neg());
    buf.extend_from_slice(used);
}

fn put_int(buf: &mut Vec<u8>, number: i64) {
    let shifted = (number as u64) << 1;
    put_uint(buf, if number < 0 { !shifted } else { shifted });
}

#[cfg(test)]
mod tests;

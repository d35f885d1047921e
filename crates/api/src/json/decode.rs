//! Converts a JSON value to an encoded message.

use super::string::{self, StringError};
use super::{Error, MESSAGE_DEPTH_MAX, VALUE_DEPTH_MAX, base64, conditions, number};
use crate::schema::{Field, Kind, Message};
use crate::wire::append_varint;

/// Converts `text`, which is one complete JSON value, to an encoded message.
///
/// # Errors
/// The errors of Go's `protojson`, [`Error::TooDeep`] at a depth that Go would still accept, and
/// [`Error::Invalid`] for a misspelt condition.
pub fn decode(message: &Message, text: &[u8]) -> Result<Vec<u8>, Error> {
    let mut decoder =
        Decoder { text, offset: 0, out: Vec::new(), prefixes: Vec::new(), prefix_bytes: 0 };
    decoder.message(message, MESSAGE_DEPTH_MAX)?;
    if decoder.peek().is_some() {
        return Err(decoder.unexpected_token_error());
    }
    Ok(decoder.assemble())
}

/// A position in the text. Lines and columns count from 1.
struct Position {
    line: usize,
    column: usize,
}

/// The name of an object member.
struct MemberName {
    /// The offset of its opening quote in the text.
    start: usize,
    name: String,
}

/// A length, and the position in the message at which it belongs.
struct LengthPrefix {
    offset: usize,
    len: usize,
}

struct Decoder<'a> {
    text: &'a [u8],
    offset: usize,
    /// The message without lengths: a length comes before the part that it belongs to, but is only
    /// known at the end of that part.
    out: Vec<u8>,
    /// The lengths, in the order of their positions.
    prefixes: Vec<LengthPrefix>,
    /// The number of bytes that the known lengths take.
    prefix_bytes: usize,
}

impl Decoder<'_> {
    fn message(&mut self, message: &Message, depth: usize) -> Result<(), Error> {
        let depth = depth.checked_sub(1).ok_or(Error::TooDeep)?;
        if self.peek() != Some(b'{') {
            return Err(self.unexpected_token_error());
        }
        self.offset += 1;
        let mut seen_fields: u64 = 0;
        let mut set_oneofs: Vec<&str> = Vec::new();
        let mut unknown_fields = Vec::new();
        let mut is_first = true;
        while self.has_next(b'}', &mut is_first)? {
            let MemberName { start, name } = self.name()?;
            let find = |name_of: fn(&Field) -> &str| {
                message.fields.iter().position(|field| name_of(field) == name)
            };
            let index = find(|field| field.json_name).or_else(|| find(|field| field.name));
            let Some((index, field)) =
                index.and_then(|offset| Some((offset, message.fields.get(offset)?)))
            else {
                self.peek();
                let value_start = self.offset;
                self.skip_value()?;
                if conditions::has_conditions(message) {
                    unknown_fields.push((start, name, &self.text[value_start..self.offset]));
                }
                continue;
            };
            let bit = 1_u64.checked_shl(u32::try_from(index).unwrap_or(u32::MAX)).unwrap_or(0);
            if seen_fields & bit != 0 {
                return Err(
                    self.value_error(start, &format!("duplicate field {}", self.token_at(start)))
                );
            }
            seen_fields |= bit;
            if self.peek() == Some(b'n') {
                self.skip_value()?;
                continue;
            }
            if let Some(oneof) = field.oneof {
                if set_oneofs.contains(&oneof) {
                    let raw = self.token_at(start);
                    let detail = format!("error parsing {raw}, oneof {oneof} is already set");
                    return Err(self.value_error(start, &detail));
                }
                set_oneofs.push(oneof);
            }
            self.check_enum(message, field)?;
            if field.is_list { self.list(field, depth)? } else { self.value(field, depth)? }
        }
        let lacks = |field: &Field| match field.oneof {
            Some(oneof) => !set_oneofs.contains(&oneof),
            None => {
                let index = message.fields.iter().position(|other| other.number == field.number);
                index.is_some_and(|index| seen_fields & (1 << index) == 0)
            }
        };
        for (start, name, value) in unknown_fields {
            if conditions::replaces_field(message, &name, value, lacks) {
                let detail = format!("unknown field {} in a condition", self.token_at(start));
                return Err(self.value_error(start, &detail));
            }
        }
        Ok(())
    }

    /// Rejects an unknown name for the value of an enum if that would change a condition.
    fn check_enum(&self, message: &Message, field: &Field) -> Result<(), Error> {
        let Kind::Enum(values) = field.kind else { return Ok(()) };
        let rest = self.text.get(self.offset..).filter(|rest| rest.starts_with(b"\""));
        let Some(Ok(string::Decoded { string: name, .. })) = rest.map(string::read) else {
            return Ok(());
        };
        let names = Vec::from_iter(values.values.iter().map(|(name, _)| *name));
        if names.contains(&name.as_str()) || !conditions::changes_enum(message, &name, names[0]) {
            return Ok(());
        }
        let raw = self.token_at(self.offset);
        let detail = format!(
            "invalid value for enum field {}: {raw}; use {}",
            field.json_name,
            names.join(", ")
        );
        Err(self.value_error(self.offset, &detail))
    }

    fn list(&mut self, field: &Field, depth: usize) -> Result<(), Error> {
        if self.peek() != Some(b'[') {
            return Err(self.unexpected_token_error());
        }
        self.offset += 1;
        let mut is_first = true;
        while self.has_next(b']', &mut is_first)? {
            self.value(field, depth)?;
        }
        Ok(())
    }

    fn value(&mut self, field: &Field, depth: usize) -> Result<(), Error> {
        if let Kind::Message(message) = field.kind {
            self.write_tag(field.number, WIRE_LEN);
            let prefix = self.begin_length_prefix();
            self.message(message, depth)?;
            self.end_length_prefix(prefix);
            return Ok(());
        }
        self.peek();
        let start = self.offset;
        // Zero is the default, so it is only written in a list or a oneof.
        let is_explicit = field.is_list || field.oneof.is_some();
        if self.scalar(field, is_explicit)?.is_none() {
            self.offset = start;
            let kind = field.kind.name();
            let name = field.json_name;
            let raw = self.token_at(start);
            let detail = format!("invalid value for {kind} field {name}: {raw}");
            return Err(self.value_error(start, &detail));
        }
        Ok(())
    }

    /// Reads a value that is not a message; `None` if it does not fit the field.
    fn scalar(&mut self, field: &Field, is_explicit: bool) -> Result<Option<()>, Error> {
        let int = |value: i128| -> Option<u64> {
            Some(match field.kind {
                Kind::Int32 => i64::from(i32::try_from(value).ok()?).cast_unsigned(),
                Kind::Int64 => i64::try_from(value).ok()?.cast_unsigned(),
                Kind::Uint32 => u64::from(u32::try_from(value).ok()?),
                _ => u64::try_from(value).ok()?,
            })
        };
        let varint = match (field.kind, self.peek()) {
            (Kind::Bool, Some(b't')) => Some(1),
            (Kind::Bool, Some(b'f')) => Some(0),
            (Kind::Bytes, Some(b'"')) => {
                let text = self.string()?;
                if text.is_empty() && !is_explicit {
                    return Ok(Some(()));
                }
                self.write_tag(field.number, WIRE_LEN);
                let prefix = self.begin_length_prefix();
                let decoded = base64::decode(&text, &mut self.out);
                self.end_length_prefix(prefix);
                return Ok(decoded);
            }
            (Kind::String, Some(b'"')) => {
                let text = self.string()?;
                if !text.is_empty() || is_explicit {
                    self.write_tag(field.number, WIRE_LEN);
                    let prefix = self.begin_length_prefix();
                    self.out.extend_from_slice(text.as_bytes());
                    self.end_length_prefix(prefix);
                }
                return Ok(Some(()));
            }
            (Kind::Enum(values), Some(b'"')) => {
                let name = self.string()?;
                match values.values.iter().find(|(candidate, _)| *candidate == name) {
                    Some((_, number)) => Some(i64::from(*number).cast_unsigned()),
                    // An unknown name is ignored, like an unknown field.
                    None => return Ok(Some(())),
                }
            }
            (Kind::Enum(_), Some(b'-' | b'0'..=b'9')) => self
                .number()
                .and_then(|value| i32::try_from(value).ok())
                .map(|value| i64::from(value).cast_unsigned()),
            (Kind::Int32 | Kind::Int64 | Kind::Uint32 | Kind::Uint64, Some(b'"')) => {
                let text = self.string()?;
                let is_trimmed = text.trim().len() == text.len();
                let text = text.as_bytes();
                let number = number::len(text).and_then(|len| text.get(..len));
                if is_trimmed { number.and_then(number::integer).and_then(int) } else { None }
            }
            (Kind::Int32 | Kind::Int64 | Kind::Uint32 | Kind::Uint64, Some(b'-' | b'0'..=b'9')) => {
                self.number().and_then(int)
            }
            _ => None,
        };
        let Some(varint) = varint else { return Ok(None) };
        if matches!(field.kind, Kind::Bool) {
            self.skip_value()?;
        }
        if varint != 0 || is_explicit {
            self.write_tag(field.number, WIRE_VARINT);
            self.write_varint(varint);
        }
        Ok(Some(()))
    }

    fn number(&mut self) -> Option<i128> {
        let rest = self.text.get(self.offset..)?;
        let len = number::len(rest)?;
        self.offset += len;
        number::integer(rest.get(..len)?)
    }

    /// Skips a value of any kind, without recursion.
    fn skip_value(&mut self) -> Result<(), Error> {
        let mut nesting_depth = 0_usize;
        loop {
            match self.peek() {
                None => return Err(Error::UnexpectedEnd),
                Some(b'{' | b'[') => {
                    nesting_depth += 1;
                    self.offset += 1;
                    if nesting_depth > VALUE_DEPTH_MAX {
                        return Err(Error::TooDeep);
                    }
                }
                Some(b'}' | b']') => {
                    nesting_depth = nesting_depth
                        .checked_sub(1)
                        .ok_or_else(|| self.unexpected_token_error())?;
                    self.offset += 1;
                }
                Some(b'"') => {
                    self.string()?;
                }
                Some(b',' | b':') if nesting_depth > 0 => {
                    self.offset += 1;
                    continue;
                }
                Some(_) => self.offset += self.token_len(),
            }
            if nesting_depth == 0 {
                return Ok(());
            }
        }
    }

    /// The length of the word or number at the current position, at least 1.
    fn token_len(&self) -> usize {
        let rest = self.text.get(self.offset..).unwrap_or_default();
        rest.iter().take_while(|byte| number::is_token_byte(**byte)).count().max(1)
    }

    /// Whether there is another member or element; consumes the comma before it, or the
    /// closing bracket.
    fn has_next(&mut self, close: u8, is_first: &mut bool) -> Result<bool, Error> {
        let is_first = std::mem::take(is_first);
        match self.peek() {
            Some(byte) if byte == close => {
                self.offset += 1;
                Ok(false)
            }
            Some(b',') if !is_first => {
                self.offset += 1;
                Ok(true)
            }
            Some(_) if is_first => Ok(true),
            None => Err(Error::Invalid(UNEXPECTED_END.to_owned())),
            Some(_) => Err(self.unexpected_token_error()),
        }
    }

    /// Reads the name of a member and the colon after it; returns the name with its position.
    fn name(&mut self) -> Result<MemberName, Error> {
        if self.peek() != Some(b'"') {
            return Err(self.unexpected_token_error());
        }
        let start = self.offset;
        let name = self.string()?;
        if self.peek() != Some(b':') {
            return Err(self.unexpected_token_error());
        }
        self.offset += 1;
        Ok(MemberName { start, name })
    }

    fn string(&mut self) -> Result<String, Error> {
        match string::read(self.text.get(self.offset..).unwrap_or_default()) {
            Ok(string::Decoded { string, token_len }) => {
                self.offset += token_len;
                Ok(string)
            }
            Err(StringError::UnexpectedEnd) => Err(Error::Invalid(UNEXPECTED_END.to_owned())),
            Err(StringError::Syntax(detail)) => Err(self.syntax_error(self.offset, &detail)),
        }
    }

    /// Skips spaces, and returns the next byte without consuming it.
    fn peek(&mut self) -> Option<u8> {
        while let Some(byte) = self.text.get(self.offset) {
            if !matches!(byte, b' ' | b'\n' | b'\r' | b'\t') {
                return Some(*byte);
            }
            self.offset += 1;
        }
        None
    }

    /// The token at a position, as it is written in the text.
    fn token_at(&self, offset: usize) -> String {
        let rest = self.text.get(offset..).unwrap_or_default();
        let len = match rest.first() {
            Some(b'"') => string::read(rest).map_or(1, |decoded| decoded.token_len),
            Some(byte) if number::is_token_byte(*byte) => {
                rest.iter().take_while(|byte| number::is_token_byte(**byte)).count()
            }
            _ => 1,
        };
        String::from_utf8_lossy(rest.get(..len).unwrap_or_default()).into_owned()
    }

    fn unexpected_token_error(&mut self) -> Error {
        match self.peek() {
            None => Error::Invalid(UNEXPECTED_END.to_owned()),
            Some(_) => self.syntax_error(
                self.offset,
                &format!("unexpected token {}", self.token_at(self.offset)),
            ),
        }
    }

    fn syntax_error(&self, offset: usize, detail: &str) -> Error {
        let Position { line, column } = self.position(offset);
        Error::Invalid(format!("proto: syntax error (line {line}:{column}): {detail}"))
    }

    fn value_error(&self, offset: usize, detail: &str) -> Error {
        let Position { line, column } = self.position(offset);
        Error::Invalid(format!("proto: (line {line}:{column}): {detail}"))
    }

    fn position(&self, offset: usize) -> Position {
        let before = self.text.get(..offset).unwrap_or_default();
        let line = before.iter().filter(|byte| **byte == b'\n').count() + 1;
        let start = before.iter().rposition(|byte| *byte == b'\n').map_or(0, |newline| newline + 1);
        let column = String::from_utf8_lossy(before.get(start..).unwrap_or_default());
        Position { line, column: column.chars().count() + 1 }
    }

    fn write_tag(&mut self, number: u32, wire_type: u64) {
        self.write_varint(u64::from(number) << 3 | wire_type);
    }

    fn write_varint(&mut self, value: u64) {
        append_varint(&mut self.out, value);
    }

    /// Reserves a length prefix.
    fn begin_length_prefix(&mut self) -> OpenLength {
        self.prefixes.push(LengthPrefix { offset: self.out.len(), len: 0 });
        OpenLength { prefix: self.prefixes.len() - 1, prefix_bytes: self.prefix_bytes }
    }

    /// Sets a reserved length to the size of everything that was written since then.
    fn end_length_prefix(&mut self, OpenLength { prefix, prefix_bytes }: OpenLength) {
        let Some(prefix) = self.prefixes.get_mut(prefix) else { return };
        prefix.len = self.out.len() - prefix.offset + (self.prefix_bytes - prefix_bytes);
        self.prefix_bytes += prost::length_delimiter_len(prefix.len);
    }

    fn assemble(self) -> Vec<u8> {
        let mut message = Vec::with_capacity(self.out.len() + self.prefix_bytes);
        let mut from = 0;
        for LengthPrefix { offset, len } in self.prefixes {
            message.extend_from_slice(self.out.get(from..offset).unwrap_or_default());
            append_varint(&mut message, len as u64);
            from = offset;
        }
        message.extend_from_slice(self.out.get(from..).unwrap_or_default());
        message
    }
}

/// A length prefix that is reserved, and whose value is not known yet.
#[derive(Clone, Copy)]
struct OpenLength {
    /// Its index in `prefixes`.
    prefix: usize,
    /// The total size of the finished length prefixes when it was reserved.
    prefix_bytes: usize,
}

// Protobuf wire types.
const WIRE_VARINT: u64 = 0;
const WIRE_LEN: u64 = 2;

const UNEXPECTED_END: &str = "proto: unexpected EOF";

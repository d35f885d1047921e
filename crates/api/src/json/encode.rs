//! Converts an encoded message to JSON.

use std::fmt::Write as _;

use gotext::json::{self, Style};

use super::base64;
use crate::error::Status;
use crate::schema::{Field, Kind, Message};
use crate::wire::{DecodeError, Reader, Value};

/// Appends a message as a JSON object, with its fields in the order of their declaration and
/// without those that have default values. With `for_html`, as in streams, its strings are safe
/// inside HTML.
///
/// # Errors
/// If the bytes are not a valid message.
pub fn encode(
    message: &Message,
    bytes: &[u8],
    for_html: bool,
    out: &mut String,
) -> Result<(), DecodeError> {
    out.push('{');
    let mut is_first = true;
    for field in message.fields {
        write_field(field, bytes, for_html, &mut is_first, out)?;
    }
    out.push('}');
    Ok(())
}

/// Appends a status that is not OK, as an object.
pub fn encode_status(status: &Status, for_html: bool, out: &mut String) {
    let _ = write!(out, "{{\"code\":{},\"message\":", status.code as u32);
    write_string(&status.message, for_html, out);
    out.push('}');
}

fn write_string(text: &str, for_html: bool, out: &mut String) {
    json::write(out, text, if for_html { Style::Html } else { Style::Plain });
}

fn write_field(
    field: &Field,
    bytes: &[u8],
    for_html: bool,
    is_first: &mut bool,
    out: &mut String,
) -> Result<(), DecodeError> {
    let mut reader = Reader::new(bytes);
    let mut last = None;
    let mut count = 0_usize;
    while let Some(wire_field) = reader.next_field()? {
        if wire_field.number != field.number {
            continue;
        }
        if !field.is_list {
            last = Some(wire_field.value);
            continue;
        }
        if count == 0 {
            write_name(field, is_first, out);
        }
        out.push(if count == 0 { '[' } else { ',' });
        write_value(field, wire_field.value, for_html, out)?;
        count += 1;
    }
    if count > 0 {
        out.push(']');
    }
    let Some(value) = last else { return Ok(()) };
    if is_emitted(field, value) {
        write_name(field, is_first, out);
        write_value(field, value, for_html, out)?;
    }
    Ok(())
}

/// Whether a field that is not a list is written. A default value is omitted, unless its presence
/// says something.
pub(super) fn is_emitted(field: &Field, value: Value<'_>) -> bool {
    let has_presence = field.oneof.is_some() || matches!(field.kind, Kind::Message(_));
    has_presence || !matches!(value, Value::Varint(0) | Value::Bytes([]))
}

pub(super) fn write_name(field: &Field, is_first: &mut bool, out: &mut String) {
    if !std::mem::take(is_first) {
        out.push(',');
    }
    out.push('"');
    out.push_str(field.name);
    out.push_str("\":");
}

#[expect(clippy::cast_possible_truncation, reason = "the wire has 64 bits for each integer")]
pub(super) fn write_value(
    field: &Field,
    value: Value<'_>,
    for_html: bool,
    out: &mut String,
) -> Result<(), DecodeError> {
    let _ = match (field.kind, value) {
        (Kind::Bool, Value::Varint(value)) => write!(out, "{}", value != 0),
        (Kind::Int32, Value::Varint(value)) => write!(out, "{}", value as i32),
        (Kind::Uint32, Value::Varint(value)) => write!(out, "{}", value as u32),
        (Kind::Int64, Value::Varint(value)) => {
            out.push('"');
            out.push_str(itoa::Buffer::new().format(value.cast_signed()));
            out.write_char('"')
        }
        (Kind::Uint64, Value::Varint(value)) => write!(out, "\"{value}\""),
        (Kind::Enum(values), Value::Varint(value)) => {
            let value = value as i32;
            match values.values.iter().find(|(_, number)| *number == value) {
                Some((name, _)) => write!(out, "\"{name}\""),
                None => write!(out, "{value}"),
            }
        }
        (Kind::Bytes, Value::Bytes(bytes)) => {
            out.reserve(bytes.len() / 3 * 4 + 6);
            out.push('"');
            base64::encode(bytes, out);
            out.push('"');
            Ok(())
        }
        (Kind::String, Value::Bytes(bytes)) => {
            write_string(&String::from_utf8_lossy(bytes), for_html, out);
            Ok(())
        }
        (Kind::Message(message), Value::Bytes(bytes)) => {
            return encode(message, bytes, for_html, out);
        }
        _ => {
            out.push_str("null");
            Ok(())
        }
    };
    Ok(())
}

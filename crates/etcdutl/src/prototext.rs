//! Formats a stored message in protobuf's text format, as `String()` does in Go.
//!
//! Unlike `api::loggable`, this shows values and unknown fields, and rejects bytes that are not
//! such a message.

use api::schema::{Field, Kind, Message};
use api::wire::{self, Reader, Value};

/// How deep messages may be nested. Each transaction takes two levels. Deeper messages are written
/// as `...`.
const DEPTH_MAX: usize = 2 * api::txn::TXN_DEPTH_MAX + 2;

/// Formats a message on one line; `None` if it is malformed.
pub(crate) fn format(message: &Message, bytes: &[u8]) -> Option<String> {
    format_nested(message, bytes, DEPTH_MAX)
}

/// The fields of a message in the order of its bytes; `None` if it is malformed.
pub(crate) fn fields(bytes: &[u8]) -> Option<Vec<wire::Field<'_>>> {
    let mut reader = Reader::new(bytes);
    std::iter::from_fn(|| reader.next_field().transpose()).map(Result::ok).collect()
}

fn format_nested(message: &Message, bytes: &[u8], depth: usize) -> Option<String> {
    let Some(depth) = depth.checked_sub(1) else { return Some("...".to_owned()) };
    let declared = |number| message.fields.iter().position(|field| field.number == number);
    let mut wire_fields = fields(bytes)?;
    let after_declared_fields = message.fields.len();
    wire_fields.sort_by_key(|field| declared(field.number).unwrap_or(after_declared_fields));
    let mut parts = Vec::new();
    for wire::Field { number, value } in wire_fields {
        match declared(number).map(|index| &message.fields[index]) {
            Some(field) if is_unset(field, value) => {}
            Some(field) => parts.push(format!("{}:{}", field.name, typed(field, value, depth)?)),
            None => parts.push(format!("{number}:{}", untyped(value))),
        }
    }
    Some(parts.join(" "))
}

fn is_unset(field: &Field, value: Value<'_>) -> bool {
    let has_presence =
        field.is_list || field.oneof.is_some() || matches!(field.kind, Kind::Message(_));
    !has_presence && matches!(value, Value::Varint(0) | Value::Bytes([]))
}

fn typed(field: &Field, value: Value<'_>, depth: usize) -> Option<String> {
    Some(match (field.kind, value) {
        // DIFF(etcd): the upstream tool removes only the password of a request that changes one.
        _ if field.name == "password" => quote(b"<value removed>"),
        (Kind::Message(inner), Value::Bytes(bytes)) => {
            format!("{{{}}}", format_nested(inner, bytes, depth)?)
        }
        (Kind::Bool, Value::Varint(number)) => (number != 0).to_string(),
        (Kind::Int32 | Kind::Int64, Value::Varint(number)) => number.cast_signed().to_string(),
        (Kind::Enum(names), Value::Varint(number)) => {
            let number = number as i32;
            let named = names.values.iter().find(|(_, declared)| *declared == number);
            named.map_or_else(|| number.to_string(), |(name, _)| (*name).to_owned())
        }
        _ => untyped(value),
    })
}

fn untyped(value: Value<'_>) -> String {
    match value {
        Value::Varint(number) => number.to_string(),
        Value::Bytes(bytes) => quote(bytes),
        Value::Other => "?".to_owned(),
    }
}

/// Quotes bytes. Control characters, and bytes that are not UTF-8, are escaped in hexadecimal.
pub(crate) fn quote(bytes: &[u8]) -> String {
    let mut out = String::from('"');
    for chunk in bytes.utf8_chunks() {
        for character in chunk.valid().chars() {
            match character {
                '\0'..' ' | '"' | '\\' | '\x7f' => {
                    out.extend((character as u8).escape_ascii().map(char::from))
                }
                '\u{80}'..='\u{9f}' => out += &format!("\\u{:04x}", u32::from(character)),
                _ => out.push(character),
            }
        }
        out.extend(chunk.invalid().escape_ascii().map(char::from));
    }
    out + "\""
}

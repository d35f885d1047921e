//! Formats requests as etcd logs them: in the protobuf text format, with the sizes of values in
//! place of the values, and without passwords.
//!
//! etcd mixes two formatters, and so does this module. `<...>` is around messages that etcd formats
//! itself: each of their fields ends with a space, and bytes that are not ASCII are octal. `{...}`
//! is around all others.

use std::fmt::Write as _;

use crate::request::PutRequestRef;
use crate::schema::{self, Field, Kind, Message};
use crate::wire::{self, Value};

/// How many levels of nested transactions are written. Deeper ones are written as `...`.
const DEPTH_MAX: usize = 100;

// Field numbers of `InternalRaftRequest`.
const PUT: u32 = 4;
const TXN: u32 = 6;
const LEASE_GRANT: u32 = 8;
const LEASE_REVOKE: u32 = 9;
const AUTHENTICATE: u32 = 1012;
const AUTH_USER_ADD: u32 = 1100;
const AUTH_USER_CHANGE_PASSWORD: u32 = 1103;

// Field numbers of `Compare`.
const COMPARE_VALUE: u32 = 7;
const COMPARE_RANGE_END: u32 = 64;

/// Formats the request of a Raft log entry.
#[must_use]
pub fn entry(data: &[u8]) -> String {
    let field = |number| last_field(data, number);
    let number = |message, number| match last_field(message, number) {
        Some(Value::Varint(value)) => value.cast_signed(),
        _ => 0,
    };
    let name = |message| match last_field(message, 1) {
        Some(Value::Bytes(name)) => String::from_utf8_lossy(name).into_owned(),
        _ => String::new(),
    };
    let request = if let Some(Value::Bytes(message)) = field(PUT) {
        format!("put:<{}>", put(message))
    } else if let Some(Value::Bytes(message)) = field(TXN) {
        format!("txn:<{}>", txn(message))
    } else if let Some(Value::Bytes(grant)) = field(LEASE_GRANT) {
        format!("lease_grant:<ttl:{}-second id:{:016x}>", number(grant, 1), number(grant, 2))
    } else if let Some(Value::Bytes(revoke)) = field(LEASE_REVOKE) {
        format!("lease_revoke:<id:{:016x}>", number(revoke, 1))
    } else if let Some(Value::Bytes(auth)) = field(AUTHENTICATE) {
        format!("authenticate:<name:{}>", name(auth))
    } else if let Some(Value::Bytes(user)) = field(AUTH_USER_ADD) {
        format!("auth_user_add:<name:{}>", name(user))
    } else if let Some(Value::Bytes(user)) = field(AUTH_USER_CHANGE_PASSWORD) {
        format!("auth_user_change_password:<name:{}>", name(user))
    } else {
        return text(schema::INTERNAL_RAFT_REQUEST, data);
    };
    let header = schema::INTERNAL_RAFT_REQUEST.fields.iter().find(|field| field.name == "header");
    let header = match (header.map(|field| field.kind), field(crate::internal::HEADER)) {
        (Some(Kind::Message(message)), Some(Value::Bytes(header))) => text(message, header),
        _ => String::new(),
    };
    format!("header:<{header}> {request}")
}

/// Formats a `RangeRequest`.
#[must_use]
pub fn range(message: &[u8]) -> String {
    text(schema::RANGE_REQUEST, message)
}

/// Formats a `PutRequest`.
#[must_use]
pub fn put(message: &[u8]) -> String {
    let put = PutRequestRef::decode(message).unwrap_or_default();
    let mut out = String::new();
    if !put.key.is_empty() {
        out.push_str("key:");
        quote(put.key, true, &mut out);
        out.push(' ');
    }
    write_nonzero(&mut out, "value_size", put.value.len() as i64);
    write_nonzero(&mut out, "lease", put.lease);
    let flags = [
        ("prev_kv", put.prev_kv),
        ("ignore_value", put.ignore_value),
        ("ignore_lease", put.ignore_lease),
    ];
    for (name, _) in flags.into_iter().filter(|(_, is_set)| *is_set) {
        let _ = write!(out, "{name}:true ");
    }
    out
}

/// Formats a `DeleteRangeRequest`.
#[must_use]
pub fn delete_range(message: &[u8]) -> String {
    text(schema::DELETE_RANGE_REQUEST, message)
}

/// Formats a `TxnRequest`.
#[must_use]
pub fn txn(message: &[u8]) -> String {
    nested_txn(message, DEPTH_MAX)
}

fn nested_txn(message: &[u8], depth: usize) -> String {
    let Some(depth) = depth.checked_sub(1) else { return "...".to_owned() };
    let mut lists = [const { Vec::new() }; 3];
    for (number, part) in message_fields(message) {
        match number {
            1 => lists[0].push(compare(part)),
            2 => lists[1].push(op(part, depth)),
            3 => lists[2].push(op(part, depth)),
            _ => {}
        }
    }
    let [compare, success, failure] = lists.map(|list| list.join(" "));
    format!("compare:<{compare}> success:<{success}> failure:<{failure}>")
}

fn op(message: &[u8], depth: usize) -> String {
    match message_fields(message).last() {
        Some((2, inner)) => format!("request_put:<{}>", put(inner)),
        Some((4, inner)) => format!("request_txn:<{}>", nested_txn(inner, depth)),
        _ => text(schema::REQUEST_OP, message),
    }
}

/// Formats a condition. If it compares with a value, only the size of the value is written.
fn compare(message: &[u8]) -> String {
    let Some(Value::Bytes(value)) = last_field(message, COMPARE_VALUE) else {
        return text(schema::COMPARE, message);
    };
    let mut out = String::new();
    let other_fields = schema::COMPARE.fields.iter().filter(|field| field.number != COMPARE_VALUE);
    for field in other_fields {
        if field.number == COMPARE_RANGE_END {
            write_nonzero(&mut out, "value_size", value.len() as i64);
        }
        if let Some(value) = last_field(message, field.number)
            && !matches!(value, Value::Varint(0) | Value::Bytes([]))
        {
            let _ = write!(out, "{}:", field.name);
            write_value(field, value, true, &mut out);
            out.push(' ');
        }
    }
    out
}

fn write_nonzero(out: &mut String, name: &str, value: i64) {
    if value != 0 {
        let _ = write!(out, "{name}:{value} ");
    }
}

/// Formats the fields of a message that are set, in the order of their declaration.
fn text(message: &Message, bytes: &[u8]) -> String {
    let mut out = String::new();
    for field in message.fields {
        let mut values = Vec::new();
        for wire::Field { number, value } in wire::fields(bytes) {
            if number == field.number {
                if !field.is_list {
                    values.clear();
                }
                values.push(value);
            }
        }
        for value in values {
            let is_default = matches!(value, Value::Varint(0) | Value::Bytes([]));
            let is_message = matches!(field.kind, Kind::Message(_));
            if is_default && !is_message && !field.is_list && field.oneof.is_none() {
                continue;
            }
            if !out.is_empty() {
                out.push(' ');
            }
            let _ = write!(out, "{}:", field.name);
            write_value(field, value, false, &mut out);
        }
    }
    out
}

fn write_value(field: &Field, value: Value<'_>, is_octal: bool, out: &mut String) {
    let _ = match (field.kind, value) {
        (Kind::Bool, Value::Varint(value)) => write!(out, "{}", value != 0),
        (Kind::Int32 | Kind::Int64, Value::Varint(value)) => {
            write!(out, "{}", value.cast_signed())
        }
        (Kind::Enum(values), Value::Varint(value)) => {
            let found = values.values.iter().find(|(_, number)| *number == value as i32);
            match found {
                Some((name, _)) => write!(out, "{name}"),
                None => write!(out, "{}", value as i32),
            }
        }
        (Kind::Message(message), Value::Bytes(bytes)) => {
            write!(out, "{{{}}}", text(message, bytes))
        }
        (_, Value::Varint(value)) => write!(out, "{value}"),
        (_, Value::Bytes(bytes)) => {
            quote(bytes, is_octal, out);
            Ok(())
        }
        (_, Value::Other) => Ok(()),
    };
}

/// Writes bytes in quotes. Bytes that are not text are escaped in hexadecimal; with `is_octal`,
/// they and all characters that are not ASCII are escaped in octal.
fn quote(bytes: &[u8], is_octal: bool, out: &mut String) {
    out.push('"');
    for chunk in bytes.utf8_chunks() {
        for character in chunk.valid().chars() {
            match character {
                '\n' => out.push_str("\\n"),
                '\r' => out.push_str("\\r"),
                '\t' => out.push_str("\\t"),
                '"' | '\\' => out.extend(['\\', character]),
                ' '..='~' => out.push(character),
                _ if !is_octal && !character.is_control() => out.push(character),
                _ => escape(character.encode_utf8(&mut [0; 4]).as_bytes(), is_octal, out),
            }
        }
        escape(chunk.invalid(), is_octal, out);
    }
    out.push('"');
}

fn escape(bytes: &[u8], is_octal: bool, out: &mut String) {
    for byte in bytes {
        let _ = if is_octal { write!(out, "\\{byte:03o}") } else { write!(out, "\\x{byte:02x}") };
    }
}

/// The last field with this number.
fn last_field(message: &[u8], number: u32) -> Option<Value<'_>> {
    wire::fields(message).filter(|field| field.number == number).last().map(|field| field.value)
}

/// The fields that hold messages, in order, up to the first that can't be read.
fn message_fields(message: &[u8]) -> impl Iterator<Item = (u32, &[u8])> {
    wire::fields(message).filter_map(|field| match field.value {
        Value::Bytes(part) => Some((field.number, part)),
        _ => None,
    })
}

#[cfg(test)]
mod tests;

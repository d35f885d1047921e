//! Encodes a client's request for the log, in the one form that every release of etcd reads alike.
//!
//! Protobuf has many spellings for one message, and etcd's decoders disagree on some. Those of 3.5 and 3.6 take an empty
//! `range_end` that is present for "all keys from here on", and stop the member at a known field with another wire type. So
//! an entry has the *canonical* form, which Go's encoders write: only known fields, in ascending order, each once unless it
//! is a list, without zero values outside a `oneof`, and with the shortest varints. Nearly all clients send that form, and
//! then their bytes are copied.
// DIFF(etcd): etcd copies unknown fields into the log, where they can stop members of an older release.

use bytes::Bytes;
use known_bugs::known_bug;
use prost::Message as _;
use prost::encoding::encoded_len_varint;

use crate::etcdserverpb::InternalRaftRequest;
use crate::internal::{InternalRequestRef, OpRef};
use crate::request::{DeleteRangeRequestRef, PutRequestRef, RangeRequestRef};
use crate::schema::{Field, INTERNAL_RAFT_REQUEST, Kind, Message};
use crate::txn::{TXN_DEPTH_MAX, decode_to_depth};
use crate::wire::{DecodeError, Encode as _, Reader, Value};

/// How deep transactions nest in an entry. A member may put a client's transaction inside another one.
const TXNS_MAX: usize = TXN_DEPTH_MAX + 1;
/// How deep the messages of a request nest: each transaction has its operations, and the last of these has a request.
const DEPTH_MAX: usize = 2 * TXNS_MAX + 1;

/// The data of the log entry for a request, with the operation in the canonical form.
///
/// # Errors
///
/// [`DecodeError`] when the operation is not a valid message of its type.
#[inline]
pub fn entry(request: &InternalRequestRef<'_>) -> Result<Vec<u8>, DecodeError> {
    match request.op {
        Some(op) if !is_canonical(op) && !known_bug!("client-bytes") => rewrite(request, op),
        _ => Ok(request.encode_to_vec()),
    }
}

/// Decodes the operation as its handler does, and encodes it anew.
#[cold]
fn rewrite(request: &InternalRequestRef<'_>, op: OpRef<'_>) -> Result<Vec<u8>, DecodeError> {
    let message = match op {
        OpRef::Range(message) => RangeRequestRef::decode(message)?.encode_to_vec(),
        OpRef::Put(message) => PutRequestRef::decode(message)?.encode_to_vec(),
        OpRef::DeleteRange(message) => DeleteRangeRequestRef::decode(message)?.encode_to_vec(),
        OpRef::Txn(message) => {
            decode_to_depth(&Bytes::copy_from_slice(message), usize::MAX, TXNS_MAX)?.encode_to_vec()
        }
        _ => {
            let entry = InternalRaftRequest::decode(request.encode_to_vec().as_slice());
            return entry.map(|entry| entry.encode_to_vec()).map_err(|_| DecodeError::Invalid);
        }
    };
    Ok(InternalRequestRef { op: OpRef::new(op.number(), &message), ..*request }.encode_to_vec())
}

#[inline]
fn is_canonical(op: OpRef<'_>) -> bool {
    let number = op.number();
    let field = INTERNAL_RAFT_REQUEST.fields.iter().find(|field| field.number == number);
    field.is_some_and(|field| is_canonical_value(field, Value::Bytes(op.message()), DEPTH_MAX))
}

/// The fields of a request are declared in ascending order, so one pass over both finds each. If they were not, the request
/// would only be rewritten without need.
fn is_canonical_message(message: &Message, bytes: &[u8], depth: usize) -> bool {
    let mut reader = Reader::new(bytes);
    let mut declared = message.fields;
    let mut has_oneof = false;
    let mut shortest = 0;
    loop {
        let found = match reader.next_field() {
            Ok(Some(found)) => found,
            Ok(None) => return shortest == bytes.len(),
            Err(_) => return false,
        };
        let Some(at) = declared.iter().position(|field| field.number == found.number) else {
            return false;
        };
        let field = &declared[at];
        declared = &declared[at + usize::from(!field.is_list)..];
        let is_second_of_oneof = field.oneof.is_some() && std::mem::replace(&mut has_oneof, true);
        if is_second_of_oneof || !is_canonical_value(field, found.value, depth) {
            return false;
        }
        shortest += encoded_len_varint(u64::from(found.number) << 3);
        shortest += match found.value {
            Value::Varint(number) => encoded_len_varint(number),
            Value::Bytes(bytes) => encoded_len_varint(bytes.len() as u64) + bytes.len(),
            Value::Other => 0,
        };
    }
}

#[inline]
fn is_canonical_value(field: &Field, value: Value<'_>, depth: usize) -> bool {
    match (field.kind, value) {
        (Kind::Message(inner), Value::Bytes(bytes)) => {
            depth > 0 && is_canonical_message(inner, bytes, depth - 1)
        }
        (_, Value::Bytes([]) | Value::Varint(0)) if field.oneof.is_none() => false,
        (Kind::Bytes, Value::Bytes(_)) | (Kind::Int64 | Kind::Uint64, Value::Varint(_)) => true,
        (Kind::String, Value::Bytes(bytes)) => std::str::from_utf8(bytes).is_ok(),
        (Kind::Bool, Value::Varint(number)) => number <= 1,
        (Kind::Int32 | Kind::Enum(_), Value::Varint(number)) => {
            i32::try_from(number.cast_signed()).is_ok()
        }
        (Kind::Uint32, Value::Varint(number)) => u32::try_from(number).is_ok(),
        _ => false,
    }
}

#[cfg(test)]
mod tests;

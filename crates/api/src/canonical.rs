//! Encodes a client's request for the Raft log, in the one form that every etcd release decodes
//! identically.
//!
//! Protobuf has many encodings of one message, and etcd's decoders disagree on some. Those of 3.5
//! and 3.6 take an empty `range_end` that is present for "all keys from here on", and crash the
//! member on a known field with another wire type. So an entry has the *canonical* form, which Go's
//! encoders write: only known fields, in ascending order, each once unless it is repeated, without
//! zero values outside a `oneof`, and with the shortest varints. Nearly all clients send that form,
//! and then their bytes are copied.
// DIFF(etcd): etcd copies unknown fields into the Raft log, where they can crash members of an
// older etcd.

use bytes::Bytes;
use known_bugs::known_bug;
use prost::Message as _;

use crate::etcdserverpb::InternalRaftRequest;
use crate::internal::{InternalRequestRef, OpRef};
use crate::request::{DeleteRangeRequestRef, PutRequestRef, RangeRequestRef};
use crate::schema::{Field, INTERNAL_RAFT_REQUEST, Kind, Message};
use crate::txn::{TXN_DEPTH_MAX, decode_to_depth};
use crate::wire::{DecodeError, Encode as _};

/// How deep transactions nest in an entry. A member may put a client's transaction inside another
/// one.
const ENTRY_TXN_DEPTH_MAX: usize = TXN_DEPTH_MAX + 1;
/// How deep the messages of a request nest: each transaction has its operations, and the last of
/// these has a request.
const MESSAGE_DEPTH_MAX: usize = 2 * ENTRY_TXN_DEPTH_MAX + 1;

/// The data of the Raft log entry for a request, with the operation in the canonical form.
///
/// # Errors
///
/// [`DecodeError`] when the operation is not a valid message of its type.
#[inline]
pub fn entry(request: &InternalRequestRef<'_>) -> Result<Vec<u8>, DecodeError> {
    if known_bug!("request-not-canonicalised") {
        return Ok(request.encode_to_vec());
    }
    match request.op {
        Some(op) if !is_canonical(op) => rewrite(request, op),
        _ => Ok(request.encode_to_vec()),
    }
}

/// Decodes the operation as its handler does, and re-encodes it.
#[cold]
fn rewrite(request: &InternalRequestRef<'_>, op: OpRef<'_>) -> Result<Vec<u8>, DecodeError> {
    let message = match op {
        OpRef::Range(message) => RangeRequestRef::decode(message)?.encode_to_vec(),
        OpRef::Put(message) => PutRequestRef::decode(message)?.encode_to_vec(),
        OpRef::DeleteRange(message) => DeleteRangeRequestRef::decode(message)?.encode_to_vec(),
        OpRef::Txn(message) => {
            decode_to_depth(&Bytes::copy_from_slice(message), usize::MAX, ENTRY_TXN_DEPTH_MAX)?
                .encode_to_vec()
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
    if let OpRef::Put(message) = op
        && is_key_and_value(message)
    {
        return true;
    }
    let number = op.number();
    let field = INTERNAL_RAFT_REQUEST.fields.iter().find(|field| field.number == number);
    let Some(Field { kind: Kind::Message(message), .. }) = field else { return false };
    check_message(message, op.message(), MESSAGE_DEPTH_MAX).is_some()
}

/// Whether a put has the most common shape: a short key and a value, both in canonical form.
#[inline]
fn is_key_and_value(put: &[u8]) -> bool {
    let [0x0a, len @ 1..0x80, rest @ ..] = put else { return false };
    match rest.get(usize::from(*len)..) {
        Some([0x12, len @ 1..0x80, value @ ..]) => value.len() == usize::from(*len),
        Some([0x12, low @ 0x80..=0xff, high @ 1..0x80, value @ ..]) => {
            value.len() == usize::from(low & 0x7f) | usize::from(*high) << 7
        }
        _ => false,
    }
}

/// `None` unless the message is canonical. The fields of a request are declared in ascending order,
/// so one pass over both finds each. If they were not, the request would only be rewritten without
/// need.
fn check_message(message: &Message, mut rest: &[u8], depth: usize) -> Option<()> {
    let mut remaining_fields = message.fields;
    let mut has_oneof = false;
    while !rest.is_empty() {
        let tag = shortest_varint(&mut rest)?;
        // An integer, or the length of a length-delimited field.
        let value = shortest_varint(&mut rest)?;
        let field = loop {
            let (field, following_fields) = remaining_fields.split_first()?;
            let is_found = u64::from(field.number) == tag >> 3;
            if !(is_found && field.is_list) {
                remaining_fields = following_fields;
            }
            if is_found {
                break field;
            }
        };
        if field.oneof.is_some() && std::mem::replace(&mut has_oneof, true) {
            return None;
        }
        let mut bytes = || rest.split_off(..usize::try_from(value).ok()?);
        let is_valid = match (field.kind, tag & 7) {
            (Kind::Message(inner), 2) => {
                check_message(inner, bytes()?, depth.checked_sub(1)?).is_some()
            }
            _ if value == 0 && field.oneof.is_none() => false,
            (Kind::Bytes, 2) => bytes().is_some(),
            (Kind::String, 2) => std::str::from_utf8(bytes()?).is_ok(),
            (Kind::Int64 | Kind::Uint64, 0) => true,
            (Kind::Bool, 0) => value <= 1,
            (Kind::Int32 | Kind::Enum(_), 0) => i32::try_from(value.cast_signed()).is_ok(),
            (Kind::Uint32, 0) => u32::try_from(value).is_ok(),
            _ => false,
        };
        if !is_valid {
            return None;
        }
    }
    Some(())
}

/// Reads a varint, unless it is padded or invalid. This is faster than [`crate::wire::Reader`], and
/// every put pays for it.
#[inline]
fn shortest_varint(rest: &mut &[u8]) -> Option<u64> {
    let mut byte = *rest.split_off_first()?;
    let mut value = u64::from(byte & 0x7f);
    let mut shift = 0;
    while byte >= 0x80 {
        byte = *rest.split_off_first()?;
        shift += 7;
        if byte == 0 || (shift == 63 && byte > 1) {
            return None;
        }
        value |= u64::from(byte & 0x7f) << shift;
    }
    Some(value)
}

#[cfg(test)]
mod tests;

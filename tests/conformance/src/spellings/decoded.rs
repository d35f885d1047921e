//! What etcd's decoders and ours read from bytes, in the JSON form that
//! `conformance/releases/decoder` describes.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use api::etcdserverpb::request_op::Request;
use api::etcdserverpb::{InternalRaftRequest, RequestOp, TxnRequest};
use api::internal::{InternalRequestRef, OpRef};
use api::request::{DeleteRangeRequestRef, PutRequestRef};
use api::schema::{INTERNAL_RAFT_REQUEST, Kind, Message};
use api::txn::{CommittedOp, CommittedTxn, decode_committed};
use api::wire::{self, DecodeError, Encode as _, Reader};
use bytes::Bytes;
use data_encoding::HEXLOWER;
use harness::process;
use prost::Message as _;
use serde_json::{Value, json};

/// Runs the decoder of a release on messages of the named types. A result that is a string is the
/// decoder's error.
pub(super) fn by_etcd(decoder: &Path, messages: &[(&str, &[u8])]) -> Result<Vec<Value>, String> {
    let line = |(name, bytes): &(&str, &[u8])| format!("{name} {}\n", HEXLOWER.encode(bytes));
    let input: String = messages.iter().map(line).collect();
    let limit = Duration::from_secs(120);
    let output = process::run(&mut Command::new(decoder), input.as_bytes(), limit)?;
    let decoded: Result<Vec<Value>, _> =
        output.success("decoder")?.lines().map(serde_json::from_str).collect();
    match decoded {
        Ok(decoded) if decoded.len() == messages.len() => Ok(decoded),
        Ok(decoded) => Err(format!("{} readings of {} messages", decoded.len(), messages.len())),
        Err(error) => Err(format!("the decoder's output: {error}")),
    }
}

/// Reads an entry with the decoders that our apply uses.
pub(super) fn by_quorate(entry: &Bytes) -> Result<Value, DecodeError> {
    let request = InternalRequestRef::decode(entry)?;
    let op = request.op.ok_or(DecodeError::Invalid)?;
    let message = match op {
        OpRef::Put(put) => PutRequestRef::decode(put)?.encode_to_vec(),
        OpRef::DeleteRange(delete) => DeleteRangeRequestRef::decode(delete)?.encode_to_vec(),
        OpRef::Txn(txn) => nest(entry, &decode_committed(entry, txn)?, 0).encode_to_vec(),
        _ => {
            let other = InternalRaftRequest::decode(request.encode_to_vec().as_slice());
            let other = other.map_err(|_| DecodeError::Invalid)?;
            return describe(INTERNAL_RAFT_REQUEST, &other.encode_to_vec());
        }
    };
    let request = InternalRequestRef { op: OpRef::new(op.number(), &message), ..request };
    describe(INTERNAL_RAFT_REQUEST, &request.encode_to_vec())
}

/// The transaction at a position of the list, with those inside it.
fn nest(source: &Bytes, txns: &[CommittedTxn<'_>], at: usize) -> TxnRequest {
    let op = |op: &CommittedOp<'_>| RequestOp {
        request: match *op {
            CommittedOp::Empty => None,
            CommittedOp::Range(range) => Some(Request::RequestRange(range.to_message(source))),
            CommittedOp::Put(put) => Some(Request::RequestPut(put.to_message(source))),
            CommittedOp::DeleteRange(delete) => {
                Some(Request::RequestDeleteRange(delete.to_message(source)))
            }
            CommittedOp::Txn(inner) => Some(Request::RequestTxn(nest(source, txns, inner))),
        },
    };
    let CommittedTxn { compare, success, failure } = &txns[at];
    TxnRequest {
        compare: compare.clone(),
        success: success.iter().map(op).collect(),
        failure: failure.iter().map(op).collect(),
    }
}

/// Describes a message that we have encoded from its decoded values.
fn describe(message: &Message, bytes: &[u8]) -> Result<Value, DecodeError> {
    let mut fields = json!({});
    let mut reader = Reader::new(bytes);
    while let Some(wire_field) = reader.next_field()? {
        let field = message.fields.iter().find(|field| field.number == wire_field.number);
        let field = field.ok_or(DecodeError::Invalid)?;
        let value = match (field.kind, wire_field.value) {
            (Kind::Message(inner), wire::Value::Bytes(bytes)) => describe(inner, bytes)?,
            (_, wire::Value::Bytes(bytes)) => HEXLOWER.encode(bytes).into(),
            (_, wire::Value::Varint(number)) => number.into(),
            (_, wire::Value::Other) => return Err(DecodeError::Invalid),
        };
        match &mut fields[wire_field.number.to_string()] {
            Value::Array(list) => list.push(value),
            slot if field.is_list => *slot = json!([value]),
            slot => *slot = value,
        }
    }
    Ok(fields)
}

/// Removes the unknown fields at every depth.
pub(super) fn drop_unknown(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            fields.remove("unknown");
            fields.values_mut().for_each(drop_unknown);
        }
        Value::Array(list) => list.iter_mut().for_each(drop_unknown),
        _ => {}
    }
}

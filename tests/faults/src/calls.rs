//! Turns operations into requests of etcd's API, and reads the responses strictly: whatever is not
//! as it must be is an error.

use api::etcdserverpb as pb;
use api::mvccpb;
use api::range::prefix_end;
use bytes::Bytes;
use harness::grpc::{Channel, Failure};
use pb::request_op::Request;
use pb::response_op::Response;
use prost::Message;

use super::history::leases::OTHER_KEYS;
use super::history::{Change, Keys, Operation, Reply};

/// How a call ended.
pub(super) enum Outcome {
    /// It was answered. The number is the revision in the response's header.
    Replied(i64, Reply),
    /// It is not known whether the call took effect.
    Unknown(String),
    /// The response is one that no server may give.
    Invalid(String),
}

/// The text of a value: its number, and `padding` further bytes.
pub(super) fn text(value: u64, padding: usize) -> Bytes {
    format!("{value}:{padding}:{}", "x".repeat(padding)).into()
}

fn decode_value(bytes: &[u8]) -> Result<u64, String> {
    let read = || {
        let text = std::str::from_utf8(bytes).ok()?;
        let (number, rest) = text.split_once(':')?;
        let (length, padding) = rest.split_once(':')?;
        let is_intact = length.parse() == Ok(padding.len()) && padding.bytes().all(|b| b == b'x');
        if is_intact { number.parse().ok() } else { None }
    };
    read().ok_or_else(|| format!("a value that nobody wrote: {}", bytes.escape_ascii()))
}

/// Reads a row or a deletion that the store has returned.
pub(super) fn row(kv: &mvccpb::KeyValue, is_deletion: bool) -> Result<Change, String> {
    let key = String::from_utf8_lossy(&kv.key).into_owned();
    let value = if is_deletion {
        None
    } else if key.starts_with(OTHER_KEYS) {
        Some(kv.lease.unsigned_abs())
    } else {
        Some(decode_value(&kv.value)?)
    };
    Ok(Change {
        revision: kv.mod_revision,
        key,
        value,
        created: kv.create_revision,
        version: kv.version,
    })
}

/// Makes a call, and waits until it ends.
pub(super) async fn call(channel: &Channel, operation: &Operation, padding: usize) -> Outcome {
    let result = match operation {
        Operation::Put { key, value } => {
            unary(channel, "Put", &put(key, *value, padding), |response: pb::PutResponse| {
                Ok((response.header, Reply::Written))
            })
            .await
        }
        Operation::Delete { key } => {
            unary(channel, "DeleteRange", &delete(key), |response: pb::DeleteRangeResponse| {
                Ok((response.header, deleted(&response)?))
            })
            .await
        }
        Operation::Read { keys, at, is_linearizable } => {
            let request = range(keys, *at, *is_linearizable);
            unary(channel, "Range", &request, |response: pb::RangeResponse| {
                Ok((response.header, parse_range(&response)?))
            })
            .await
        }
        Operation::Pair { keys, value } => {
            let puts = keys.iter().map(|key| Request::RequestPut(put(key, *value, padding)));
            txn(channel, None, puts.collect(), Vec::new()).await
        }
        Operation::Swap { key, expected, value } => {
            let on_success = Request::RequestPut(put(key, *value, padding));
            let compare = compare(key, *expected, padding);
            txn(channel, Some(compare), vec![on_success], vec![get_op(key)]).await
        }
        Operation::Drop { key, expected } => {
            let on_success = Request::RequestDeleteRange(delete(key));
            let compare = compare(key, Some(*expected), padding);
            txn(channel, Some(compare), vec![on_success], vec![get_op(key)]).await
        }
    };
    match result {
        Ok(Ok((Some(header), response))) => Outcome::Replied(header.revision, response),
        Ok(Ok((None, _))) => Outcome::Invalid("an answer without a header".to_owned()),
        Ok(Err(violation)) => Outcome::Invalid(violation),
        Err(failure) => Outcome::Unknown(failure.to_string()),
    }
}

type Parsed = Result<(Option<pb::ResponseHeader>, Reply), String>;

async fn unary<Q: Message, A: Message + Default>(
    channel: &Channel,
    method: &str,
    request: &Q,
    read: impl FnOnce(A) -> Parsed,
) -> Result<Parsed, Failure> {
    let response = channel.unary(&format!("/etcdserverpb.KV/{method}"), request).await?;
    Ok(read(response))
}

async fn txn(
    channel: &Channel,
    compare: Option<pb::Compare>,
    success: Vec<Request>,
    failure: Vec<Request>,
) -> Result<Parsed, Failure> {
    let counts = [success.len(), failure.len()];
    let operations = |requests: Vec<Request>| {
        requests.into_iter().map(|request| pb::RequestOp { request: Some(request) }).collect()
    };
    let request = pb::TxnRequest {
        compare: compare.into_iter().collect(),
        success: operations(success),
        failure: operations(failure),
    };
    unary(channel, "Txn", &request, |txn_response: pb::TxnResponse| {
        let responses: Vec<&Response> = txn_response
            .responses
            .iter()
            .filter_map(|response| response.response.as_ref())
            .collect();
        let expected_count = if txn_response.succeeded { counts[0] } else { counts[1] };
        if responses.len() != expected_count {
            return Err(format!("{} answers to {expected_count} operations", responses.len()));
        }
        let read = match responses.first() {
            Some(Response::ResponsePut(_)) if txn_response.succeeded => Reply::Written,
            Some(Response::ResponseDeleteRange(inner)) if txn_response.succeeded => deleted(inner)?,
            Some(Response::ResponseRange(inner)) if !txn_response.succeeded => parse_range(inner)?,
            other => return Err(format!("another branch than it says: {other:?}")),
        };
        Ok((txn_response.header, read))
    })
    .await
}

fn put(key: &str, value: u64, padding: usize) -> pb::PutRequest {
    pb::PutRequest {
        key: key.to_owned().into(),
        value: text(value, padding),
        ..pb::PutRequest::default()
    }
}

fn delete(key: &str) -> pb::DeleteRangeRequest {
    pb::DeleteRangeRequest {
        key: key.to_owned().into(),
        prev_kv: true,
        ..pb::DeleteRangeRequest::default()
    }
}

fn get_op(key: &str) -> Request {
    Request::RequestRange(range(&Keys::One(key.to_owned()), None, true))
}

fn range(keys: &Keys, at: Option<i64>, is_linearizable: bool) -> pb::RangeRequest {
    let (key, range_end) = match keys {
        Keys::One(key) => (key.as_str(), Bytes::new()),
        Keys::Prefix(prefix) if prefix.is_empty() => ("\0", "\0".into()),
        Keys::Prefix(prefix) => (prefix.as_str(), prefix_end(prefix.as_bytes())),
    };
    pb::RangeRequest {
        key: key.to_owned().into(),
        range_end,
        revision: at.unwrap_or_default(),
        serializable: !is_linearizable,
        ..pb::RangeRequest::default()
    }
}

/// The condition that the key holds `expected`, or does not exist.
fn compare(key: &str, expected: Option<u64>, padding: usize) -> pb::Compare {
    use pb::compare::{CompareResult, CompareTarget, TargetUnion};
    let (target, union) = match expected {
        Some(value) => (CompareTarget::Value, TargetUnion::Value(text(value, padding))),
        None => (CompareTarget::Version, TargetUnion::Version(0)),
    };
    pb::Compare {
        result: CompareResult::Equal.into(),
        target: target.into(),
        key: key.to_owned().into(),
        target_union: Some(union),
        ..pb::Compare::default()
    }
}

fn parse_range(response: &pb::RangeResponse) -> Result<Reply, String> {
    if response.more || response.count != response.kvs.len() as i64 {
        return Err(format!("{} rows of {}", response.kvs.len(), response.count));
    }
    let rows = response.kvs.iter().map(|kv| row(kv, false));
    Ok(Reply::Found(rows.collect::<Result<_, _>>()?))
}

fn deleted(response: &pb::DeleteRangeResponse) -> Result<Reply, String> {
    match (response.deleted, response.prev_kvs.as_slice()) {
        (0, []) => Ok(Reply::Deleted(None)),
        (1, [before]) => Ok(Reply::Deleted(Some(decode_value(&before.value)?))),
        (count, rows) => Err(format!("{count} deleted, with {} rows", rows.len())),
    }
}

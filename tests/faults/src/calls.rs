//! Turns operations into requests of etcd's API, and reads the responses strictly: whatever is not
//! as it must be is an error.

use api::etcdserverpb as pb;
use api::range::prefix_end;
use api::{Code, Error, mvccpb};
use bytes::Bytes;
use harness::grpc::{Channel, Failure};
use pb::request_op::Request;
use pb::response_op::Response;

use super::history::leases::OTHER_KEYS;
use super::history::lists::List;
use super::history::{Change, Keys, Operation, Reply};

/// A key that is never written, and a lease that is never granted.
const MISSING_KEY: &str = "x/missing";
const MISSING_LEASE: i64 = i64::MAX;

/// How a call ended.
pub(super) enum Outcome {
    /// It was answered. The number is the revision in the response's header.
    Replied(i64, Reply),
    /// It has failed, and the error says that it had no effect.
    Rejected(Error),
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

/// Reads a row or a deletion that the store has returned. In a list of only keys, a row has no
/// value.
pub(super) fn row(kv: &mvccpb::KeyValue, is_deletion: bool) -> Result<Change, String> {
    let key = String::from_utf8_lossy(&kv.key).into_owned();
    let value = if is_deletion {
        None
    } else if key.starts_with(OTHER_KEYS) {
        Some(kv.lease.unsigned_abs())
    } else if kv.value.is_empty() {
        None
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

/// The error of the API with which a call has failed, if it is one.
pub(super) fn known_error(failure: &Failure) -> Option<Error> {
    match failure {
        Failure::Status(_, message) => Error::from_message(message),
        Failure::Broken(_) | Failure::Invalid(_) => None,
    }
}

/// Whether a write that fails with this error has had no effect.
fn is_rejection(error: Error) -> bool {
    matches!(
        error.declared_code(),
        Code::InvalidArgument
            | Code::NotFound
            | Code::PermissionDenied
            | Code::ResourceExhausted
            | Code::FailedPrecondition
            | Code::OutOfRange
            | Code::Unauthenticated
    )
}

/// Whether an error finds fault with a request that has none. The clients may use all keys, so only
/// the state of a member or of their token is a reason to reject their valid requests.
fn is_unfounded(error: Error, operation: &Operation) -> bool {
    let is_invalid = matches!(operation, Operation::Invalid { .. });
    let has_revision = matches!(
        operation,
        Operation::Read { at: Some(_), .. } | Operation::List(List { at: 1.., .. })
    );
    match error.declared_code() {
        Code::PermissionDenied => true,
        Code::InvalidArgument => error != Error::AuthOldRevision,
        Code::NotFound => !is_invalid,
        Code::OutOfRange => !is_invalid && !has_revision,
        _ => false,
    }
}

/// Makes a call within `depth` transactions, and waits until it ends.
pub(super) async fn call(
    channel: &Channel,
    operation: &Operation,
    depth: usize,
    padding: usize,
) -> Outcome {
    let request = (0..depth).fold(request(operation, padding), nest);
    match send(channel, request).await {
        Ok((Some(header), response)) => {
            let response = (0..depth).rev().try_fold(response, unnest);
            match response.and_then(|response| parse(operation, &response)) {
                Ok(reply) => Outcome::Replied(header.revision, reply),
                Err(violation) => Outcome::Invalid(violation),
            }
        }
        Ok((None, _)) => Outcome::Invalid("an answer without a header".to_owned()),
        Err(failure) => match known_error(&failure) {
            Some(error) if is_unfounded(error, operation) => {
                Outcome::Invalid(format!("an error without a cause: {failure}"))
            }
            Some(error) if is_rejection(error) => Outcome::Rejected(error),
            _ => Outcome::Unknown(failure.to_string()),
        },
    }
}

fn request(operation: &Operation, padding: usize) -> Request {
    let put_op = |key: &str, value: &u64| Request::RequestPut(put(key, *value, padding));
    let holds = |key: &str, expected| Some(compare(key, expected, padding));
    match operation {
        Operation::Put { key, value } => put_op(key, value),
        Operation::Delete { key } => Request::RequestDeleteRange(delete(key)),
        Operation::Read { keys, at, is_linearizable } => {
            Request::RequestRange(range(keys, *at, *is_linearizable))
        }
        Operation::List(list) => Request::RequestRange(list_request(list)),
        Operation::Pair { keys, value } => {
            txn(None, keys.iter().map(|key| put_op(key, value)).collect(), Vec::new())
        }
        Operation::Swap { key, expected, value } => {
            txn(holds(key, *expected), vec![put_op(key, value)], vec![get_op(key)])
        }
        Operation::Drop { key, expected } => {
            let on_success = Request::RequestDeleteRange(delete(key));
            txn(holds(key, Some(*expected)), vec![on_success], vec![get_op(key)])
        }
        Operation::Compare { key, expected } => txn(holds(key, *expected), Vec::new(), Vec::new()),
        Operation::Invalid { key, value } => {
            let invalid = if value % 2 == 0 {
                Request::RequestPut(pb::PutRequest {
                    lease: MISSING_LEASE,
                    ..put(MISSING_KEY, 0, 0)
                })
            } else {
                Request::RequestRange(range(&Keys::One(key.clone()), Some(i64::MAX), true))
            };
            txn(None, vec![put_op(key, value), invalid], Vec::new())
        }
    }
}

/// Wraps a request in a transaction: in its first branch at an even level, otherwise in its second.
fn nest(request: Request, level: usize) -> Request {
    if level.is_multiple_of(2) {
        txn(Some(compare(MISSING_KEY, None, 0)), vec![request], Vec::new())
    } else {
        txn(Some(compare(MISSING_KEY, Some(0), 0)), Vec::new(), vec![request])
    }
}

fn unnest(response: Response, level: usize) -> Result<Response, String> {
    if let Response::ResponseTxn(txn) = &response
        && txn.succeeded == level.is_multiple_of(2)
        && let [pb::ResponseOp { response: Some(inner) }] = txn.responses.as_slice()
    {
        return Ok(inner.clone());
    }
    Err(format!("the wrong branch of an outer transaction: {response:?}"))
}

async fn send(
    channel: &Channel,
    request: Request,
) -> Result<(Option<pb::ResponseHeader>, Response), Failure> {
    Ok(match request {
        Request::RequestPut(put) => {
            let response: pb::PutResponse = channel.unary("/etcdserverpb.KV/Put", &put).await?;
            (response.header, Response::ResponsePut(response))
        }
        Request::RequestDeleteRange(delete) => {
            let response: pb::DeleteRangeResponse =
                channel.unary("/etcdserverpb.KV/DeleteRange", &delete).await?;
            (response.header, Response::ResponseDeleteRange(response))
        }
        Request::RequestRange(range) => {
            let response: pb::RangeResponse =
                channel.unary("/etcdserverpb.KV/Range", &range).await?;
            (response.header, Response::ResponseRange(response))
        }
        Request::RequestTxn(txn) => {
            let response: pb::TxnResponse = channel.unary("/etcdserverpb.KV/Txn", &txn).await?;
            (response.header, Response::ResponseTxn(response))
        }
    })
}

fn parse(operation: &Operation, response: &Response) -> Result<Reply, String> {
    match (operation, response) {
        (Operation::List(_), Response::ResponseRange(range)) => Ok(Reply::Listed {
            rows: parse_rows(range)?,
            count: usize::try_from(range.count).map_err(|_| "a negative count")?,
            has_more: range.more,
        }),
        (_, Response::ResponseRange(range)) => parse_range(range),
        (_, Response::ResponsePut(_)) => Ok(Reply::Written),
        (_, Response::ResponseDeleteRange(delete)) => deleted(delete),
        (_, Response::ResponseTxn(txn)) => parse_txn(operation, txn),
    }
}

/// The result that a transaction reports must be that of the branch whose responses it has.
fn parse_txn(operation: &Operation, txn: &pb::TxnResponse) -> Result<Reply, String> {
    use Response::{ResponseDeleteRange, ResponsePut, ResponseRange};
    let responses: Vec<&Response> =
        txn.responses.iter().filter_map(|op| op.response.as_ref()).collect();
    match (operation, txn.succeeded, responses.as_slice()) {
        (Operation::Compare { .. }, holds, []) => Ok(Reply::Compared(holds)),
        (Operation::Pair { .. }, true, [ResponsePut(_), ResponsePut(_)])
        | (Operation::Swap { .. }, true, [ResponsePut(_)]) => Ok(Reply::Written),
        (Operation::Drop { .. }, true, [ResponseDeleteRange(delete)]) => deleted(delete),
        (Operation::Swap { .. } | Operation::Drop { .. }, false, [ResponseRange(range)]) => {
            parse_range(range)
        }
        _ => Err(format!("a response that does not fit its transaction: {txn:?}")),
    }
}

fn txn(compare: Option<pb::Compare>, success: Vec<Request>, failure: Vec<Request>) -> Request {
    let operations = |requests: Vec<Request>| {
        requests.into_iter().map(|request| pb::RequestOp { request: Some(request) }).collect()
    };
    Request::RequestTxn(pb::TxnRequest {
        compare: compare.into_iter().collect(),
        success: operations(success),
        failure: operations(failure),
    })
}

fn list_request(list: &List) -> pb::RangeRequest {
    pb::RangeRequest {
        sort_target: list.target.into(),
        sort_order: list.order.into(),
        limit: list.limit as i64,
        keys_only: list.is_keys_only,
        ..range(&Keys::Prefix(list.prefix.clone()), Some(list.at), true)
    }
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
pub(super) fn compare(key: &str, expected: Option<u64>, padding: usize) -> pb::Compare {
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
    parse_rows(response).map(Reply::Found)
}

fn parse_rows(response: &pb::RangeResponse) -> Result<Vec<Change>, String> {
    response.kvs.iter().map(|kv| row(kv, false)).collect()
}

fn deleted(response: &pb::DeleteRangeResponse) -> Result<Reply, String> {
    match (response.deleted, response.prev_kvs.as_slice()) {
        (0, []) => Ok(Reply::Deleted(None)),
        (1, [before]) => Ok(Reply::Deleted(Some(decode_value(&before.value)?))),
        (count, rows) => Err(format!("{count} deleted, with {} rows", rows.len())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_needs_a_cause_in_the_request_or_in_the_state_of_the_member() {
        let key = || "k".to_owned();
        let put = Operation::Put { key: key(), value: 1 };
        let invalid = Operation::Invalid { key: key(), value: 1 };
        let read = |at| Operation::Read { keys: Keys::One(key()), at, is_linearizable: true };
        for (error, operation, expected) in [
            (Error::PermissionDenied, &put, true),
            (Error::PermissionDenied, &invalid, true),
            (Error::RequestTooLarge, &put, true),
            (Error::LeaseNotFound, &put, true),
            (Error::Compacted, &read(None), true),
            (Error::Compacted, &read(Some(2)), false),
            (Error::LeaseNotFound, &invalid, false),
            (Error::FutureRev, &invalid, false),
            (Error::NoSpace, &put, false),
            (Error::InvalidAuthToken, &put, false),
            (Error::AuthOldRevision, &put, false),
        ] {
            assert_eq!(is_unfounded(error, operation), expected, "{error:?} for {operation:?}");
        }
    }
}

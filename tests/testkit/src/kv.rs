//! Requests about keys. A test sets their other fields with the struct update syntax.

use api::etcdserverpb as pb;
use pb::request_op::Request;
use pb::watch_request::RequestUnion;

pub fn put(key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> pb::PutRequest {
    let key = key.as_ref().to_vec().into();
    pb::PutRequest { key, value: value.as_ref().to_vec().into(), ..Default::default() }
}

/// With an empty `end`, the range is the key alone.
pub fn range(key: impl AsRef<[u8]>, end: impl AsRef<[u8]>) -> pb::RangeRequest {
    let key = key.as_ref().to_vec().into();
    pb::RangeRequest { key, range_end: end.as_ref().to_vec().into(), ..Default::default() }
}

pub fn delete(key: impl AsRef<[u8]>, end: impl AsRef<[u8]>) -> pb::DeleteRangeRequest {
    let pb::RangeRequest { key, range_end, .. } = range(key, end);
    pb::DeleteRangeRequest { key, range_end, prev_kv: false }
}

/// A transaction without conditions.
pub fn txn(requests: impl IntoIterator<Item = Request>) -> pb::TxnRequest {
    let success = requests.into_iter().map(|request| pb::RequestOp { request: Some(request) });
    pb::TxnRequest { success: success.collect(), ..Default::default() }
}

pub fn watch(
    key: impl AsRef<[u8]>,
    end: impl AsRef<[u8]>,
    start_revision: i64,
) -> pb::WatchRequest {
    let pb::RangeRequest { key, range_end, .. } = range(key, end);
    let create = pb::WatchCreateRequest { key, range_end, start_revision, ..Default::default() };
    pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) }
}

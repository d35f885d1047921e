//! The names and attributes of etcd's spans. They show keys, but never values.

use std::net::SocketAddr;

use api::etcdserverpb as pb;
use api::otlp::Attribute;
use api::otlp::Value::{self, Bool, Int, Text};
use api::request::RangeRequestRef;
use api::service::Rpc;
use pb::request_op::Request;

/// The maximum length of a key or an error in a span, in bytes.
///
/// DIFF(etcd): etcd shows whole keys.
const TEXT_BYTES_MAX: usize = 1024;

/// What a span is about.
#[derive(Debug)]
pub(crate) struct Operation {
    pub(super) name: &'static str,
    pub(super) attributes: Vec<Attribute>,
}

impl Operation {
    fn new(name: &'static str) -> Self {
        Self { name, attributes: Vec::new() }
    }

    fn with(mut self, key: &str, value: Value) -> Self {
        self.attributes.push(Attribute::new(key, value));
        self
    }
}

/// Truncates the bytes and converts them to valid UTF-8, because a collector would otherwise reject
/// the whole batch.
pub(crate) fn truncate_lossy(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes.get(..TEXT_BYTES_MAX).unwrap_or(bytes)).into_owned()
}

fn text(bytes: impl AsRef<[u8]>) -> Value {
    Text(truncate_lossy(bytes.as_ref()))
}

pub(super) fn call(rpc: Rpc, local_address: Option<SocketAddr>) -> Operation {
    let name = rpc.method().path.trim_start_matches('/');
    let call =
        Operation::new(name).with("rpc.method", text(name)).with("rpc.system.name", text("grpc"));
    let Some(local_address) = local_address else { return call };
    call.with("server.address", Text(local_address.ip().to_canonical().to_string()))
        .with("server.port", Int(local_address.port().into()))
}

pub(crate) fn range(range: &RangeRequestRef<'_>) -> Operation {
    Operation { name: "range", ..range_stream(range) }.with("keys_only", Bool(range.keys_only))
}

pub(crate) fn range_stream(range: &RangeRequestRef<'_>) -> Operation {
    Operation::new("range_streaming")
        .with("range_begin", text(range.key))
        .with("range_end", text(range.range_end))
        .with("rev", Int(range.revision))
        .with("limit", Int(range.limit))
        .with("count_only", Bool(range.count_only))
}

pub(crate) fn put(key: &[u8]) -> Operation {
    Operation::new("put").with("key", text(key))
}

pub(crate) fn delete_range(key: &[u8], end: &[u8]) -> Operation {
    Operation::new("delete_range").with("range_begin", text(key)).with("range_end", text(end))
}

/// The value of `success_first_lease` if no operation has a lease field.
const NO_LEASE: i64 = -1;

pub(crate) fn txn(txn: &pb::TxnRequest) -> Operation {
    let ops = || txn.success.iter().filter_map(|op| op.request.as_ref()).map(summarize_op);
    let compare_key = txn.compare.first().map(|compare| &compare.key[..]);
    Operation::new("txn")
        .with("compare_first_key", text(compare_key.unwrap_or_default()))
        .with("success_first_key", text(ops().find_map(|op| op.key).unwrap_or_default()))
        .with("success_first_type", text(ops().next().map_or("", |op| op.kind)))
        .with("success_first_lease", Int(ops().find_map(|op| op.lease).unwrap_or(NO_LEASE)))
        .with("compare_len", Int(txn.compare.len() as i64))
        .with("success_len", Int(txn.success.len() as i64))
        .with("failure_len", Int(txn.failure.len() as i64))
        .with("read_only", Bool(apply::is_read_only(txn)))
}

/// What a span shows of an operation within a transaction.
struct OpSummary<'a> {
    kind: &'static str,
    key: Option<&'a [u8]>,
    lease: Option<i64>,
}

fn summarize_op(request: &Request) -> OpSummary<'_> {
    let (kind, key, lease) = match request {
        Request::RequestRange(range) => ("range", Some(&range.key[..]), None),
        Request::RequestPut(put) => ("put", Some(&put.key[..]), Some(put.lease)),
        Request::RequestDeleteRange(delete) => ("delete_range", Some(&delete.key[..]), None),
        Request::RequestTxn(_) => ("txn", None, None),
    };
    OpSummary { kind, key, lease }
}

pub(crate) fn compact(request: &pb::CompactionRequest) -> Operation {
    Operation::new("compact")
        .with("is_physical", Bool(request.physical))
        .with("rev", Int(request.revision))
}

pub(crate) fn lease_grant(request: &pb::LeaseGrantRequest) -> Operation {
    Operation::new("lease_grant").with("id", Int(request.id)).with("ttl", Int(request.ttl))
}

pub(crate) fn lease_revoke(id: i64) -> Operation {
    Operation::new("lease_revoke").with("id", Int(id))
}

pub(crate) fn lease_renew(id: i64) -> Operation {
    Operation::new("lease_renew").with("id", Int(id))
}

pub(crate) fn watch(create: &pb::WatchCreateRequest) -> Operation {
    Operation::new("watch")
        .with("key", text(&create.key))
        .with("range_end", text(&create.range_end))
        .with("start_rev", Int(create.start_revision))
        .with("progress_notify", Bool(create.progress_notify))
        .with("prev_kv", Bool(create.prev_kv))
        .with("fragment", Bool(create.fragment))
}

//! Which fields of requests and responses are recorded. Only the fields that are named here are
//! ever written, so neither values nor passwords can reach a log.

use api::service::Rpc;
use api::wire::{Reader, Value, append_varint, fields};

/// A field of a message that is written to the log.
#[derive(Clone, Copy, Debug)]
pub(super) struct FieldSpec {
    /// Its name in the log.
    pub(super) name: &'static str,
    /// The protobuf field numbers that lead to it.
    pub(super) path: &'static [u32],
    pub(super) format: Format,
}

/// Makes a [`FieldSpec`]. Unlike a function call, a struct literal can be borrowed for `'static`.
macro_rules! field {
    ($name:literal, $path:expr, $format:expr) => {
        FieldSpec { name: $name, path: $path, format: $format }
    };
}

/// How the value of a field is written.
#[derive(Clone, Copy, Debug)]
pub(super) enum Format {
    /// Bytes, as escaped text.
    Text,
    /// Repeated strings.
    Texts,
    Number,
    /// A number in hexadecimal, as etcdctl shows members and leases.
    Id,
    /// An enum with these names. A missing field has the first.
    Enum(&'static [&'static str]),
}

use Format::{Enum, Id, Number, Text, Texts};

const KEY: FieldSpec = field!("key", &[1], Text);
const RANGE_END: FieldSpec = field!("range_end", &[2], Text);
const LEASE: FieldSpec = field!("lease", &[1], Id);
const MEMBER: FieldSpec = field!("member", &[1], Id);
const TARGET_USER: FieldSpec = field!("target_user", &[1], Text);
const ROLE: FieldSpec = field!("role", &[1], Text);

/// The numbers of fields in a `TxnRequest`.
const COMPARE: u32 = 1;
const SUCCESS: u32 = 2;
const FAILURE: u32 = 3;
/// The numbers of fields in a `Compare`.
const COMPARE_KEY: u32 = 3;
const COMPARE_RANGE_END: u32 = 64;
/// The numbers of the fields in a `RequestOp`.
const OP_RANGE: u32 = 1;
const OP_PUT: u32 = 2;
const OP_DELETE_RANGE: u32 = 3;
const OP_TXN: u32 = 4;

/// The recorded fields of a request. A transaction has none.
pub(super) const fn request_fields(rpc: Rpc) -> &'static [FieldSpec] {
    match rpc {
        Rpc::KvRange | Rpc::KvRangeStream => &[KEY, RANGE_END, field!("at_revision", &[4], Number)],
        Rpc::KvDeleteRange => &[KEY, RANGE_END],
        Rpc::KvPut => &[KEY, field!("lease", &[3], Id)],
        Rpc::KvCompact => &[field!("compact_revision", &[1], Number)],
        Rpc::Watch => &[field!("key", &[1, 1], Text), field!("range_end", &[1, 2], Text)],
        Rpc::LeaseGrant => &[field!("ttl", &[1], Number)],
        Rpc::LeaseRevoke | Rpc::LeaseKeepAlive | Rpc::LeaseTimeToLive => &[LEASE],
        Rpc::ClusterMemberAdd => &[field!("peer_urls", &[1], Texts)],
        Rpc::ClusterMemberUpdate => &[MEMBER, field!("peer_urls", &[2], Texts)],
        Rpc::ClusterMemberRemove | Rpc::ClusterMemberPromote | Rpc::MaintenanceMoveLeader => {
            &[MEMBER]
        }
        Rpc::MaintenanceAlarm => &[
            field!("action", &[1], Enum(&["GET", "ACTIVATE", "DEACTIVATE"])),
            field!("member", &[2], Id),
            field!("alarm", &[3], Enum(&["NONE", "NOSPACE", "CORRUPT"])),
        ],
        Rpc::MaintenanceDowngrade => &[
            field!("action", &[1], Enum(&["VALIDATE", "ENABLE", "CANCEL"])),
            field!("version", &[2], Text),
        ],
        Rpc::Authenticate
        | Rpc::AuthUserAdd
        | Rpc::AuthUserGet
        | Rpc::AuthUserDelete
        | Rpc::AuthUserChangePassword => &[TARGET_USER],
        Rpc::AuthUserGrantRole | Rpc::AuthUserRevokeRole => {
            &[TARGET_USER, field!("role", &[2], Text)]
        }
        Rpc::AuthRoleAdd | Rpc::AuthRoleGet | Rpc::AuthRoleDelete => &[ROLE],
        Rpc::AuthRoleGrantPermission => &[
            ROLE,
            field!("permission", &[2, 1], Enum(&["READ", "WRITE", "READWRITE"])),
            field!("key", &[2, 2], Text),
            field!("range_end", &[2, 3], Text),
        ],
        Rpc::AuthRoleRevokePermission => {
            &[ROLE, field!("key", &[2], Text), field!("range_end", &[3], Text)]
        }
        Rpc::Lock | Rpc::ElectionCampaign => &[KEY, field!("lease", &[2], Id)],
        Rpc::LockUnlock | Rpc::ElectionLeader | Rpc::ElectionObserve => &[KEY],
        Rpc::ElectionProclaim | Rpc::ElectionResign => &[field!("key", &[1, 2], Text)],
        _ => &[],
    }
}

/// The recorded fields of a response, besides its [`revision`].
pub(super) const fn response_fields(rpc: Rpc) -> &'static [FieldSpec] {
    match rpc {
        Rpc::KvDeleteRange => &[field!("deleted", &[2], Number)],
        Rpc::LeaseGrant => &[field!("lease", &[2], Id)],
        Rpc::ClusterMemberAdd => &[field!("member", &[2, 1], Id)],
        _ => &[],
    }
}

/// The revision in the header of a response, which the server has written once.
#[inline]
pub(crate) fn revision(response: &[u8]) -> u64 {
    messages(response, 1).next().map_or(0, |header| number(header, &[3]))
}

/// The request in a log entry that this member has encoded: the one field besides the header.
#[inline]
pub(super) fn operation_of_entry(entry: &[u8]) -> &[u8] {
    let operation = fields(entry).find_map(|field| match field.value {
        Value::Bytes(request) if field.number != api::internal::HEADER => Some(request),
        _ => None,
    });
    operation.unwrap_or_default()
}

/// Whether a request mutates state. Unlisted methods count as writes, so that new ones are logged
/// by default.
pub(super) fn is_write(rpc: Rpc, request: &[u8]) -> bool {
    match rpc {
        Rpc::KvTxn => operations(request).any(|operation| operation.rpc != Rpc::KvRange),
        Rpc::MaintenanceAlarm | Rpc::MaintenanceDowngrade => enum_value(request, &[1]) != 0,
        Rpc::KvRange
        | Rpc::KvRangeStream
        | Rpc::Watch
        | Rpc::LeaseKeepAlive
        | Rpc::LeaseTimeToLive
        | Rpc::LeaseLeases
        | Rpc::ClusterMemberList
        | Rpc::MaintenanceStatus
        | Rpc::MaintenanceHash
        | Rpc::MaintenanceHashKv
        | Rpc::MaintenanceSnapshot
        | Rpc::Authenticate
        | Rpc::AuthStatus
        | Rpc::AuthUserGet
        | Rpc::AuthUserList
        | Rpc::AuthRoleGet
        | Rpc::AuthRoleList
        | Rpc::ElectionLeader
        | Rpc::ElectionObserve
        | Rpc::HealthCheck
        | Rpc::HealthList
        | Rpc::HealthWatch
        | Rpc::ServerReflectionInfo => false,
        _ => true,
    }
}

/// Whether a request on a bidirectional stream is recorded: a lease keep-alive, or the creation of
/// a watcher.
pub(crate) fn is_recorded_on_stream(rpc: Rpc, request: &[u8]) -> bool {
    const CREATE_REQUEST: u32 = 1;
    match rpc {
        Rpc::LeaseKeepAlive => true,
        Rpc::Watch => messages(request, CREATE_REQUEST).next().is_some(),
        _ => false,
    }
}

/// The fields `key` and `range_end` of a request.
pub(super) struct KeyRange<'a> {
    pub(super) key: &'a [u8],
    pub(super) range_end: &'a [u8],
}

/// The key and the end of the range that a request is about; empty if it has none. For a
/// transaction, these are of its first comparison, or else of its first operation.
pub(super) fn range(rpc: Rpc, request: &[u8]) -> KeyRange<'_> {
    if rpc == Rpc::KvTxn {
        return match messages(request, COMPARE).next() {
            Some(compare) => KeyRange {
                key: bytes(compare, &[COMPARE_KEY]),
                range_end: bytes(compare, &[COMPARE_RANGE_END]),
            },
            None => match operations(request).next() {
                Some(first) => range(first.rpc, first.request),
                None => KeyRange { key: b"", range_end: b"" },
            },
        };
    }
    let field = |field_name| request_fields(rpc).iter().find(|field| field.name == field_name);
    let [key, range_end] = ["key", "range_end"]
        .map(|name| field(name).map_or(&[][..], |field| bytes(request, field.path)));
    KeyRange { key, range_end }
}

/// The key of [`range`], with less work for the most frequent requests.
#[inline]
pub(super) fn key(rpc: Rpc, request: &[u8]) -> &[u8] {
    match rpc {
        Rpc::KvRange | Rpc::KvPut => bytes(request, KEY.path),
        _ => range(rpc, request).key,
    }
}

/// Appends to `out` a request with the same recorded fields, and without most others. `is_logged`
/// says whether all operations of a transaction are needed.
pub(super) fn retain(rpc: Rpc, request: &[u8], is_logged: bool, out: &mut Vec<u8>) {
    match rpc {
        // A range has little more than its keys, and a copy is quicker than a selection.
        Rpc::KvRange => out.extend_from_slice(request),
        Rpc::KvTxn if is_logged => out.extend_from_slice(request),
        Rpc::KvTxn => {
            let KeyRange { key, range_end } = range(rpc, request);
            let mut compare = Vec::new();
            append(&mut compare, COMPARE_KEY, key);
            append(&mut compare, COMPARE_RANGE_END, range_end);
            append(out, COMPARE, &compare);
        }
        _ => copy_fields(request_fields(rpc), request, out),
    }
}

fn copy_fields(specs: &[FieldSpec], request: &[u8], out: &mut Vec<u8>) {
    let mut reader = Reader::new(request);
    let mut start = 0;
    while let Ok(Some(field)) = reader.next_field() {
        let end = request.len() - reader.remaining();
        if specs.iter().any(|spec| spec.path[0] == field.number) {
            out.extend_from_slice(&request[start..end]);
        }
        start = end;
    }
}

fn append(out: &mut Vec<u8>, number: u32, bytes: &[u8]) {
    const LENGTH_DELIMITED: u64 = 2;
    append_varint(out, u64::from(number) << 3 | LENGTH_DELIMITED);
    append_varint(out, bytes.len() as u64);
    out.extend_from_slice(bytes);
}

/// A range, a put or a deletion in a transaction.
struct Operation<'a> {
    rpc: Rpc,
    request: &'a [u8],
}

/// The operations of all branches, found without decoding the transaction. One that was sent in
/// parts comes once for each.
fn operations(txn: &[u8]) -> impl Iterator<Item = Operation<'_>> {
    /// Deeper than any transaction that a member accepts by default.
    const DEPTH_MAX: usize = 1024;
    // Transactions and their `RequestOp`s alternate on the stack.
    let mut stack = vec![Reader::new(txn)];
    std::iter::from_fn(move || {
        loop {
            let depth = stack.len();
            let Ok(Some(field)) = stack.last_mut()?.next_field() else {
                stack.pop();
                continue;
            };
            let Value::Bytes(request) = field.value else { continue };
            let is_in_txn = depth % 2 == 1;
            let rpc = match (is_in_txn, field.number) {
                (true, SUCCESS | FAILURE) => {
                    stack.push(Reader::new(last_request(request)));
                    continue;
                }
                (false, OP_TXN) if depth < 2 * DEPTH_MAX => {
                    stack.push(Reader::new(request));
                    continue;
                }
                (false, OP_RANGE) => Rpc::KvRange,
                (false, OP_PUT) => Rpc::KvPut,
                (false, OP_DELETE_RANGE) => Rpc::KvDeleteRange,
                _ => continue,
            };
            return Some(Operation { rpc, request });
        }
    })
}

/// The part of a `RequestOp` that a decoder uses. In a `oneof`, a field of another kind replaces
/// all before it.
fn last_request(op: &[u8]) -> &[u8] {
    let mut reader = Reader::new(op);
    let mut rest = op;
    let mut kind = 0;
    let mut last_value = op;
    while let Ok(Some(field)) = reader.next_field() {
        let is_request =
            matches!((field.number, field.value), (OP_RANGE..=OP_TXN, Value::Bytes(_)));
        if is_request && field.number != kind {
            kind = field.number;
            last_value = rest;
        }
        rest = &op[op.len() - reader.remaining()..];
    }
    last_value
}

/// The contents of all fields with this number.
pub(super) fn messages(message: &[u8], number: u32) -> impl Iterator<Item = &[u8]> {
    fields(message).filter_map(move |field| match field.value {
        Value::Bytes(bytes) if field.number == number => Some(bytes),
        _ => None,
    })
}

/// The value that the server reads for a field: the last one that `extract` accepts. So a client
/// cannot mislead the log by sending a field twice.
#[inline]
fn last_value<'a, T>(
    message: &'a [u8],
    path: &[u32],
    extract: fn(Value<'a>) -> Option<T>,
) -> Option<T> {
    let [number] = *path else { return last_nested_value(message, path, extract) };
    let mut reader = Reader::new(message);
    let mut last_value = None;
    while let Ok(Some(field)) = reader.next_field() {
        if field.number == number {
            last_value = extract(field.value).or(last_value);
        }
    }
    last_value
}

/// The recursive part of [`last_value`], which is separate so that the common case can be inlined.
fn last_nested_value<'a, T>(
    message: &'a [u8],
    path: &[u32],
    extract: fn(Value<'a>) -> Option<T>,
) -> Option<T> {
    let (number, rest) = path.split_first()?;
    messages(message, *number).filter_map(|inner| last_value(inner, rest, extract)).last()
}

#[inline]
pub(super) fn bytes<'a>(message: &'a [u8], path: &[u32]) -> &'a [u8] {
    let extract = |value| if let Value::Bytes(bytes) = value { Some(bytes) } else { None };
    last_value(message, path, extract).unwrap_or_default()
}

#[inline]
pub(super) fn number(message: &[u8], path: &[u32]) -> u64 {
    let extract = |value| if let Value::Varint(number) = value { Some(number) } else { None };
    last_value(message, path, extract).unwrap_or_default()
}

/// The value of an enum. Decoders ignore all but the low 32 bits of its number.
pub(super) fn enum_value(message: &[u8], path: &[u32]) -> u32 {
    number(message, path) as u32
}

/// The beginning of a response: its header and the field 2, unless that has key-value pairs. The
/// bytes of long key-value pairs are missing in a frame, so nothing after them can be read.
#[inline]
pub(super) fn response_head(rpc: Rpc, response: &[u8]) -> &[u8] {
    let last_number = if response_fields(rpc).is_empty() { 1 } else { 2 };
    let mut reader = Reader::new(response);
    let mut end = 0;
    while let Ok(Some(field)) = reader.next_field()
        && field.number <= last_number
    {
        end = response.len() - reader.remaining();
    }
    &response[..end]
}

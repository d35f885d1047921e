use api::etcdserverpb as pb;
use api::service::METHODS;
use apply::{OpOutcome, Outcome, TxnOutcome};
use pb::request_op::Request;
use proptest::prelude::*;
use prost::Message as _;
use serde_json::Value;

use super::*;

/// The line of a call, made from the kept request as the recorder does it.
fn line(rpc: Rpc, request: &[u8], response: Option<&[u8]>) -> String {
    let mut retained = Vec::new();
    let mut out = String::new();
    fields::retain(rpc, request, true, &mut retained);
    let mut line = Line::start(&mut out, "", text::method(rpc));
    line.call(rpc, &retained, response);
    line.end();
    out
}

fn parsed(rpc: Rpc, request: &[u8], response: Option<&[u8]>) -> Value {
    serde_json::from_str(&line(rpc, request, response)).expect("JSON")
}

fn put(key: &'static [u8]) -> pb::PutRequest {
    pb::PutRequest { key: key.into(), value: "secret".into(), ..Default::default() }
}

fn op(request: Request) -> pb::RequestOp {
    pb::RequestOp { request: Some(request) }
}

#[test]
fn of_a_key_that_is_sent_twice_the_one_that_is_written_is_logged() {
    let request = [put(b"decoy").encode_to_vec(), put(b"real\n\xff").encode_to_vec()].concat();
    assert_eq!(parsed(Rpc::KvPut, &request, None)["key"], r"real\n\xff");
}

#[test]
fn an_enum_is_read_as_the_server_reads_it() {
    let mut request = vec![1 << 3];
    api::wire::append_varint(&mut request, 1 << 32 | 2);
    let action = pb::AlarmRequest::decode(&request[..]).expect("valid").action();
    assert_eq!(parsed(Rpc::MaintenanceAlarm, &request, None)["action"], action.as_str_name());
}

/// The line of a transaction that has run.
fn applied(txn: &pb::TxnRequest, succeeded: bool, responses: Vec<OpOutcome>) -> Value {
    let outcome = Outcome::Txn(TxnOutcome { revision: 2, succeeded, responses });
    let applied = Applied::new(Some(outcome), None).expect("it has run");
    serde_json::from_str(&written(|line| line.applied(Rpc::KvTxn, &txn.encode_to_vec(), &applied)))
        .expect("JSON")
}

fn written(write: impl FnOnce(&mut Line<'_>)) -> String {
    let mut out = String::new();
    let mut line = Line::start(&mut out, "", "");
    write(&mut line);
    line.end();
    out
}

fn put_done() -> OpOutcome {
    OpOutcome::Put(apply::PutOutcome { revision: 2, prev_kv: None })
}

fn keys(operations: &Value) -> Vec<&str> {
    operations.as_array().expect("a list").iter().filter_map(|op| op["key"].as_str()).collect()
}

#[test]
fn a_transaction_shows_the_branches_that_have_run() {
    let branches = |success: &'static [u8], failure: &'static [u8]| pb::TxnRequest {
        compare: Vec::new(),
        success: vec![op(Request::RequestPut(put(success)))],
        failure: vec![op(Request::RequestPut(put(failure)))],
    };
    let mut txn = branches(b"a", b"b");
    txn.failure.push(op(Request::RequestTxn(branches(b"c", b"d"))));
    assert_eq!(keys(&applied(&txn, true, vec![put_done()])["operations"]), ["a"]);
    for (succeeded, key) in [(true, "c"), (false, "d")] {
        let nested = OpOutcome::Txn { succeeded, responses: vec![put_done()] };
        assert_eq!(keys(&applied(&txn, false, vec![put_done(), nested])["operations"]), ["b", key]);
    }
    let failed = written(|line| line.requested(&txn.encode_to_vec()));
    let failed: Value = serde_json::from_str(&failed).expect("JSON");
    assert_eq!(
        (keys(&failed["requested"]), failed.get("operations")),
        (vec!["a", "b", "c", "d"], None)
    );
}

#[test]
fn operations_that_change_nothing_never_displace_those_that_do() {
    let key = bytes::Bytes::from_static(&[0; 2000]);
    let range = pb::RangeRequest { key: key.clone(), ..Default::default() };
    let delete = Request::RequestDeleteRange(pb::DeleteRangeRequest { key, ..Default::default() });
    let deleted = |deleted| {
        OpOutcome::DeleteRange(apply::DeleteOutcome { revision: 2, deleted, prev_kvs: Vec::new() })
    };
    let kinds = [
        (op(Request::RequestRange(range)), OpOutcome::Range(apply::RangeOutcome::default())),
        (op(delete.clone()), deleted(0)),
        (op(Request::RequestPut(put(b"k"))), put_done()),
    ];
    let all = kinds.into_iter().flat_map(|kind| vec![kind; 1500]).chain([(op(delete), deleted(1))]);
    let (success, responses) = all.unzip();
    let line = applied(&pb::TxnRequest { success, ..Default::default() }, true, responses);
    let operations = line["operations"].as_array().expect("a list");
    assert_eq!(operations.iter().filter(|op| op["method"] == "KV/Put").count(), 1500);
    assert_eq!(operations[operations.len() - 1]["deleted"], 1);
    assert_eq!(line["more_operations"], 4501 - operations.len());
    assert!(line.to_string().len() < 160 << 10);
}

#[test]
fn a_key_that_is_cut_is_identified_by_its_hash() {
    let line = parsed(Rpc::KvPut, &put(&[b'a'; 1_000_000]).encode_to_vec(), None);
    assert_eq!(line["key"], "a".repeat(TEXT_BYTES_MAX) + "…");
    assert_eq!(line["key_bytes"], 1_000_000);
    assert_eq!(
        line["key_sha256"],
        "cdc76e5c9914fb9281a1c7e284d73e67f1809a48a497200e046d39ccc7112cd0"
    );
}

/// The bytes of a transaction whose operations have any number of requests, of any kinds.
fn any_raw_txn() -> impl Strategy<Value = Vec<u8>> {
    fn message(fields: Vec<(u8, Vec<u8>)>) -> Vec<u8> {
        let mut out = Vec::new();
        for (number, bytes) in fields {
            out.push(number << 3 | 2);
            api::wire::append_varint(&mut out, bytes.len() as u64);
            out.extend(bytes);
        }
        out
    }
    Just(Vec::new()).prop_recursive(3, 32, 3, |nested| {
        let key = "[a-c]".prop_map(|key| message(vec![(1, key.into_bytes())]));
        let request = prop_oneof![(prop_oneof![1_u8..4, Just(9)], key), (Just(4), nested)];
        let op = proptest::collection::vec(request, 0..4).prop_map(message);
        proptest::collection::vec((2_u8..4, op), 0..3).prop_map(message)
    })
}

fn count_writes(txn: &pb::TxnRequest) -> usize {
    let writes = |op: &pb::RequestOp| match &op.request {
        Some(Request::RequestTxn(nested)) => count_writes(nested),
        Some(Request::RequestRange(_)) | None => 0,
        Some(_) => 1,
    };
    txn.success.iter().chain(&txn.failure).map(writes).sum()
}

#[test]
fn no_recorded_field_is_a_value_or_a_password() {
    for route in api::schema::ROUTES.iter() {
        for FieldSpec { path, .. } in fields::request_fields(route.rpc) {
            path.iter().fold(route.input, |message, number| {
                let field = message.fields.iter().find(|field| field.number == *number);
                let field = field.expect("a field of the request");
                let name = field.name.to_lowercase();
                assert!(!name.contains("value") && !name.contains("password"), "{}", route.path);
                if let api::schema::Kind::Message(inner) = field.kind { inner } else { message }
            });
        }
    }
}

proptest! {
    #[test]
    fn the_writes_of_a_transaction_are_those_that_protobuf_keeps(txn in any_raw_txn()) {
        let writes = count_writes(&pb::TxnRequest::decode(&txn[..]).expect("valid"));
        prop_assert_eq!(fields::is_write(Rpc::KvTxn, &txn), writes > 0);
        prop_assert_eq!(written(|line| line.requested(&txn)).matches("KV/").count(), writes);
    }

    #[test]
    fn a_time_that_is_updated_equals_one_that_is_written_anew(steps: [u16; 8]) {
        let mut text = LogTime::default();
        let mut time = Timestamp::constant(1_800_000_000, 0);
        for step in steps {
            time += jiff::SignedDuration::from_nanos(i64::from(step).pow(2) / 4);
            text.set(time);
            prop_assert_eq!(text.as_str(), gotext::log_time(time, &TimeZone::UTC));
        }
    }

    #[test]
    fn the_fast_path_line_of_a_put_equals_the_general_one(key: Vec<u8>, lease: i64, revision: i64) {
        let request = pb::PutRequest { key: key.into(), lease, ..put(b"") }.encode_to_vec();
        let header = Some(pb::ResponseHeader { revision, ..Default::default() });
        let response = pb::PutResponse { header, ..Default::default() }.encode_to_vec();
        let op = Some(api::internal::OpRef::Put(&request));
        let entry = api::internal::InternalRequestRef { id: 7, username: b"ann", auth_revision: 1, op };
        let mut out = String::new();
        let mut fast_line = Line::start(&mut out, "", "KV/Put");
        fast_line.put(fields::operation_of_entry(&api::wire::Encode::encode_to_vec(&entry)), revision);
        fast_line.end();
        prop_assert_eq!(out, line(Rpc::KvPut, &request, Some(&response)));
    }

    #[test]
    fn texts_are_escaped_as_in_the_hot_spots(
        text in "(?s).{0,8}",
        bytes in any::<Vec<u8>>(),
        zeros in prop_oneof![0_usize..3, 1000_usize..1030],
    ) {
        let key = [text.as_bytes(), &bytes, &vec![0; zeros]].concat();
        let mut out = String::new();
        let mut line = Line::start(&mut out, "", "");
        line.out.clear();
        line.quoted(&key);
        prop_assert_eq!(serde_json::from_str(&out).ok(), Some(text::escape(&key, TEXT_BYTES_MAX)));
    }

    #[test]
    fn any_request_makes_one_line_of_json_without_control_characters(
        method in 0..METHODS.len(),
        fields in proptest::collection::vec((1_u8..5, any::<Vec<u8>>()), 0..4),
        rest in any::<Vec<u8>>(),
    ) {
        let mut request = Vec::new();
        for (number, bytes) in fields {
            request.extend([number << 3 | 2, bytes.len() as u8]);
            request.extend(bytes);
        }
        request.extend(&rest);
        let truncated = written(|line| {
            line.enable_truncation();
            line.request(METHODS[method].rpc, &request);
            line.requested(&request);
        });
        prop_assert!(serde_json::from_str::<Value>(&truncated).is_ok(), "{truncated}");
        let line = line(METHODS[method].rpc, &request, Some(&request));
        prop_assert!(serde_json::from_str::<Value>(&line).is_ok(), "{line}");
        prop_assert!(line.strip_suffix('\n').is_some_and(|line| line.chars().all(gotext::is_print)));
    }
}

use api::etcdserverpb as pb;
use api::service::METHODS;
use pb::request_op::Request;
use proptest::prelude::*;
use prost::Message as _;
use serde_json::{Value, json};

use super::*;

/// The line of a call, made from the kept request as the recorder does it.
fn line(rpc: Rpc, request: &[u8], response: Option<&[u8]>) -> String {
    let (mut kept, mut out) = (Vec::new(), String::new());
    fields::keep(rpc, request, true, &mut kept);
    let mut line = Line::begin(&mut out, "", text::method(rpc));
    line.call(rpc, &kept, response);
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
fn a_transaction_shows_the_branch_that_has_run() {
    let nested =
        pb::TxnRequest { failure: vec![op(Request::RequestPut(put(b"c")))], ..Default::default() };
    let txn = pb::TxnRequest {
        compare: Vec::new(),
        success: vec![op(Request::RequestPut(put(b"a")))],
        failure: vec![op(Request::RequestPut(put(b"b"))), op(Request::RequestTxn(nested))],
    };
    let keys = |succeeded: Option<bool>| {
        let response = succeeded
            .map(|succeeded| pb::TxnResponse { succeeded, ..Default::default() }.encode_to_vec());
        let line = parsed(Rpc::KvTxn, &txn.encode_to_vec(), response.as_deref());
        line["operations"].as_array().expect("a list").iter().map(|op| op["key"].clone()).collect()
    };
    let expected = [json!(["a"]), json!(["b", "c"]), json!(["a", "b", "c"])];
    assert_eq!([Some(true), Some(false), None].map::<_, Value>(keys), expected);
}

#[test]
fn long_keys_and_long_transactions_are_cut() {
    let txn = pb::TxnRequest {
        success: vec![op(Request::RequestPut(put(&[b'k'; 2000]))); ITEMS_MAX + 5],
        ..Default::default()
    };
    let line = parsed(Rpc::KvTxn, &txn.encode_to_vec(), None);
    assert_eq!(line["more_operations"], 5);
    assert_eq!(line["operations"][0]["key"], "k".repeat(TEXT_BYTES_MAX) + "…");
}

#[test]
fn no_recorded_field_is_a_value_or_a_password() {
    for route in api::schema::ROUTES.iter() {
        for (_, path, _) in fields::of_request(route.rpc) {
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
    fn a_time_that_is_updated_equals_one_that_is_written_anew(steps: [u16; 8]) {
        let (mut text, mut time) = (LogTime::default(), Timestamp::constant(1_800_000_000, 0));
        for step in steps {
            time += jiff::SignedDuration::from_nanos(i64::from(step).pow(2) / 4);
            text.set(time);
            prop_assert_eq!(text.as_str(), gotext::log_time(time, &TimeZone::UTC));
        }
    }

    #[test]
    fn the_quick_line_of_a_put_equals_the_general_one(key: Vec<u8>, lease: i64, revision: i64) {
        let request = pb::PutRequest { key: key.into(), lease, ..put(b"") }.encode_to_vec();
        let header = Some(pb::ResponseHeader { revision, ..Default::default() });
        let response = pb::PutResponse { header, ..Default::default() }.encode_to_vec();
        let op = Some(api::internal::OpRef::Put(&request));
        let entry = api::internal::InternalRequestRef { id: 7, username: "ann", auth_revision: 1, op };
        let mut out = String::new();
        let mut quick = Line::begin(&mut out, "", "KV/Put");
        quick.put(fields::operation_of_entry(&api::wire::Encode::encode_to_vec(&entry)), revision);
        quick.end();
        prop_assert_eq!(out, line(Rpc::KvPut, &request, Some(&response)));
    }

    #[test]
    fn texts_are_escaped_as_in_the_hot_spots(
        text in "(?s).{0,8}",
        bytes in any::<Vec<u8>>(),
        zeros in prop_oneof![0_usize..3, 1000_usize..1030],
    ) {
        let (key, mut out) = ([text.as_bytes(), &bytes, &vec![0; zeros]].concat(), String::new());
        Line { out: &mut out }.quoted(&key);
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
        let line = line(METHODS[method].rpc, &request, Some(&request));
        prop_assert!(serde_json::from_str::<Value>(&line).is_ok(), "{line}");
        prop_assert!(line.strip_suffix('\n').is_some_and(|line| line.chars().all(gotext::is_print)));
    }
}

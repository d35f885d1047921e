//! Compares the output with lines that etcd logs.

use prost::Message as _;

use super::{delete_range, entry, put, range, txn};
use crate::etcdserverpb::compare::{CompareTarget, TargetUnion};
use crate::etcdserverpb::request_op::Request;
use crate::etcdserverpb::{
    AuthUserAddRequest, CompactionRequest, Compare, DeleteRangeRequest, InternalRaftRequest,
    LeaseGrantRequest, PutRequest, RangeRequest, RequestHeader, RequestOp, TxnRequest,
};
use crate::strategies;

fn read(key: &'static str, range_end: &'static str) -> RangeRequest {
    RangeRequest { key: key.into(), range_end: range_end.into(), ..Default::default() }
}

fn write(key: &'static str) -> PutRequest {
    PutRequest { key: key.into(), value: "v".into(), ..Default::default() }
}

fn a_txn() -> TxnRequest {
    let op = |request| RequestOp { request: Some(request) };
    let compare = Compare {
        target: CompareTarget::Value as i32,
        key: "a".into(),
        target_union: Some(TargetUnion::Value("b".into())),
        ..Default::default()
    };
    let delete = DeleteRangeRequest { key: "c".into(), ..Default::default() };
    TxnRequest {
        compare: vec![compare],
        success: vec![
            op(Request::RequestPut(write("d"))),
            op(Request::RequestRange(read("a", "b"))),
            op(Request::RequestDeleteRange(delete)),
        ],
        failure: vec![op(Request::RequestPut(write("f")))],
    }
}

#[test]
fn entries_are_written_as_in_etcd() {
    let header = Some(RequestHeader { id: 7, ..Default::default() });
    let base = InternalRaftRequest { header, ..Default::default() };
    let check = |request: InternalRaftRequest, expected: &str| {
        assert_eq!(entry(&request.encode_to_vec()), expected);
    };
    check(
        InternalRaftRequest { put: Some(write("a")), ..base.clone() },
        r#"header:<ID:7> put:<key:"a" value_size:1 >"#,
    );
    check(
        InternalRaftRequest { txn: Some(a_txn()), ..base.clone() },
        r#"header:<ID:7> txn:<compare:<target:VALUE key:"a" value_size:1 > success:<request_put:<key:"d" value_size:1 > request_range:{key:"a" range_end:"b"} request_delete_range:{key:"c"}> failure:<request_put:<key:"f" value_size:1 >>>"#,
    );
    let delete = DeleteRangeRequest { key: "a".into(), ..Default::default() };
    check(
        InternalRaftRequest { delete_range: Some(delete), ..base.clone() },
        r#"header:{ID:7} delete_range:{key:"a"}"#,
    );
    let compaction = Some(CompactionRequest { revision: 3, physical: false });
    check(
        InternalRaftRequest { compaction, ..base.clone() },
        "header:{ID:7} compaction:{revision:3}",
    );
    check(
        InternalRaftRequest {
            lease_grant: Some(LeaseGrantRequest { ttl: 10, id: 0x694d_a287_84ff_420a }),
            ..base.clone()
        },
        "header:<ID:7> lease_grant:<ttl:10-second id:694da28784ff420a>",
    );
    let user = AuthUserAddRequest {
        name: "x".to_owned(),
        password: "secret".to_owned(),
        ..Default::default()
    };
    check(
        InternalRaftRequest { auth_user_add: Some(user), ..base },
        "header:<ID:7> auth_user_add:<name:x>",
    );
}

#[test]
fn reads_are_written_as_in_etcd() {
    let all = RangeRequest { keys_only: true, ..read("\0", "\0") };
    let text = range(&all.encode_to_vec());
    assert_eq!(text, r#"key:"\x00" range_end:"\x00" keys_only:true"#);
    let limited = RangeRequest { limit: 3, revision: 9, ..read("é\"", "") };
    assert_eq!(range(&limited.encode_to_vec()), r#"key:"é\"" limit:3 revision:9"#);
    let put = PutRequest { key: "é\n\0".into(), ..Default::default() };
    let put = RequestOp { request: Some(Request::RequestPut(put)) };
    let writes = TxnRequest { success: vec![put], ..Default::default() };
    let expected = r#"compare:<> success:<request_put:<key:"\303\251\n\000" >> failure:<>"#;
    assert_eq!(txn(&writes.encode_to_vec()), expected);
}

#[test]
fn single_writes_are_written_as_in_etcd() {
    let put_text = put(&write("a").encode_to_vec());
    assert_eq!(put_text, r#"key:"a" value_size:1 "#);
    let delete = DeleteRangeRequest { key: "a".into(), prev_kv: true, ..Default::default() };
    assert_eq!(delete_range(&delete.encode_to_vec()), r#"key:"a" prev_kv:true"#);
}

#[test]
fn deep_and_malformed_requests_can_be_formatted() {
    assert!(txn(&strategies::nested_txns(20_000)).contains("..."));
    for bytes in [&b"\x22\x05"[..], b"\x08", &[0xff; 20]] {
        let _ = (entry(bytes), range(bytes), txn(bytes));
    }
}

//! Tests that a write which must be measured is permitted and denied like a small one.

use api::etcdserverpb as pb;
use api::etcdserverpb::request_op::Request::{
    self, RequestDeleteRange, RequestPut, RequestRange, RequestTxn,
};
use api::internal::{InternalRequestRef, OpRef};
use api::membershippb::ClusterVersionSetRequest;
use api::wire::Encode as _;
use bytes::Bytes;
use prost::Message as _;
use testkit::kv;

use crate::auth::Users;
use crate::client::{DELETE, RANGE, TXN, frame};
use crate::member::Member;

const DENIED: &str = "7 etcdserver: permission denied";
/// The ends of a range from `k/` with one key, and of one with all keys.
const SMALL: &str = "k/00/001";
const LARGE: &str = "k0";

/// A member with users at cluster version 3.7, below which the writes of a limited user catch up in
/// any case.
async fn current_member() -> (Member, Users) {
    let member = Member::start();
    let version = ClusterVersionSetRequest { ver: "3.7.0".to_owned() }.encode_to_vec();
    let op = Some(OpRef::ClusterVersionSet(&version));
    let data = InternalRequestRef { id: 1, op, ..Default::default() }.encode_to_vec().into();
    member.commit(replica::Proposal::new(1, data));
    let users = Users::enabled(&member).await;
    (member, users)
}

/// Writes more keys than a small transaction may visit.
async fn fill(users: &Users) {
    for page in 0..=knobs::SHORT_TXN_KEYS_MAX.production() / 100 {
        let puts = (0..100).map(|key| RequestPut(kv::put(format!("k/{page:02}/{key:03}"), "v")));
        users.root(TXN, &kv::txn(puts)).await;
    }
}

async fn revision(users: &Users) -> i64 {
    let response = users.client.call_as(&users.root, RANGE, &kv::range("k", "")).await;
    response.ok::<pb::RangeResponse>().header.expect("a header").revision
}

fn deletion(key: &str, end: &str) -> pb::DeleteRangeRequest {
    pb::DeleteRangeRequest { prev_kv: true, ..kv::delete(key, end) }
}

/// Writes that read the keys from `k/` to `end`.
fn writes(end: &str) -> [(&'static str, Bytes); 4] {
    let list = [RequestPut(kv::put("k", "v")), RequestRange(kv::range("k/", end))];
    let deletions = vec![RequestDeleteRange(kv::delete("k/", end)); 5];
    [
        (TXN, frame(&kv::txn(list.clone()))),
        (TXN, frame(&kv::txn([RequestTxn(kv::txn(list))]))),
        (TXN, frame(&kv::txn(deletions))),
        (DELETE, frame(&deletion("k/", end))),
    ]
}

/// Large transactions that use `key` once, in each way, in either branch, nested or not.
fn touching(key: &str) -> Vec<pb::TxnRequest> {
    let compare = pb::Compare { key: key.to_owned().into(), ..Default::default() };
    let uses = [
        RequestRange(kv::range(key, "")),
        RequestPut(kv::put(key, "v")),
        RequestDeleteRange(deletion(key, "")),
        RequestTxn(pb::TxnRequest { compare: vec![compare], ..Default::default() }),
    ];
    let nested = uses.clone().map(|request| RequestTxn(kv::txn([request])));
    let large = [RequestPut(kv::put("k", "v")), RequestRange(kv::range("k/", LARGE))];
    let in_either_branch = |request: Request| {
        let failure = kv::txn([request.clone()]).success;
        let in_success = kv::txn(large.iter().cloned().chain([request]));
        [in_success, pb::TxnRequest { failure, ..kv::txn(large.clone()) }]
    };
    uses.into_iter().chain(nested).flat_map(in_either_branch).collect()
}

#[tokio::test]
async fn the_size_of_a_write_does_not_change_whether_it_is_permitted() {
    let (member, users) = current_member().await;
    for (token, expected) in [
        (None, "3 etcdserver: user name is empty"),
        (Some(&users.alice), DENIED),
        (Some(&users.bob), "0 "),
        (Some(&users.root), "0 "),
    ] {
        let headers = Vec::from_iter(token.map(|token| ("token", token.as_str())));
        for (number, (path, body)) in [SMALL, LARGE].into_iter().flat_map(writes).enumerate() {
            fill(&users).await;
            let reads = member.mock.request_counts().1;
            let response = users.client.call_with(path, &headers, body).await;
            assert_eq!(response.error(), expected, "write {number} by {token:?}");
            if response.code == 0 {
                assert_eq!(member.mock.request_counts().1, reads, "it waits for no read index");
            }
        }
    }
}

#[tokio::test]
async fn one_forbidden_key_denies_a_large_write() {
    let (_member, users) = current_member().await;
    fill(&users).await;
    for (key, expected) in [("kk", "0 "), ("z", DENIED)] {
        for txn in touching(key) {
            let before = revision(&users).await;
            let response = users.client.call_as(&users.bob, TXN, &txn).await;
            assert_eq!(response.error(), expected, "{txn:?}");
            assert_eq!(revision(&users).await > before, response.code == 0);
        }
    }
}

#[tokio::test]
async fn a_lagging_member_decides_a_large_write_by_the_current_permissions() {
    let (member, users) = current_member().await;
    fill(&users).await;
    let perm = api::authpb::Permission { perm_type: 2, key: "z".into(), range_end: Bytes::new() };
    let role = "other".to_owned();
    users.root("/etcdserverpb.Auth/RoleAdd", &pb::AuthRoleAddRequest { name: role.clone() }).await;
    let grant = pb::AuthRoleGrantPermissionRequest { name: role.clone(), perm: Some(perm) };
    users.root("/etcdserverpb.Auth/RoleGrantPermission", &grant).await;
    // The requests to grant and to revoke a role have the same fields.
    let membership = pb::AuthUserGrantRoleRequest { user: "bob".to_owned(), role };
    for txn in touching("z") {
        let write = async || users.client.call_as(&users.bob, TXN, &txn).await;
        member.mock.lag();
        users.root("/etcdserverpb.Auth/UserGrantRole", &membership).await;
        assert_eq!(write().await.error(), "0 ", "{txn:?}");

        let before = revision(&users).await;
        member.mock.lag();
        users.root("/etcdserverpb.Auth/UserRevokeRole", &membership).await;
        // Clients repeat a request after this error.
        assert_eq!(write().await.error(), "3 etcdserver: revision of auth store is old");
        assert_eq!(revision(&users).await, before);
        assert_eq!(write().await.error(), DENIED, "{txn:?}");
    }
}

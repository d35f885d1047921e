//! Tests of unusual requests that etcd answers with a false success, or with the wrong error.

use api::authpb::Permission;
use api::etcdserverpb as pb;
use api::v3electionpb::{LeaderKey, LeaderRequest, ProclaimRequest};
use testkit::kv;

use crate::auth::{Users, authenticate, member_with_signed_tokens};
use crate::client::RANGE;
use crate::member::{Member, limits};

#[tokio::test]
async fn a_proclamation_makes_nobody_a_leader() {
    let (_member, client) = Member::start_with_client().await;
    client.grant(1, 600).await;
    for rev in [-1, 0, 1, 2] {
        let leader = Some(LeaderKey { name: "e".into(), key: "e/1".into(), rev, lease: 1 });
        let request = ProclaimRequest { leader, value: "v".into() };
        let response = client.call("/v3electionpb.Election/Proclaim", &request).await;
        assert_eq!(response.error(), "2 election: not leader", "{rev}");
    }
    let request = LeaderRequest { name: "e".into() };
    let response = client.call("/v3electionpb.Election/Leader", &request).await;
    assert_eq!(response.error(), "2 election: no leader");
}

#[tokio::test]
async fn a_permission_of_an_unknown_type_replaces_no_other() {
    let (_member, Users { client, root, bob, .. }) = Users::start().await;
    for perm_type in [-1, 3] {
        let perm = Some(Permission { perm_type, key: "k".into(), range_end: "l".into() });
        let grant = pb::AuthRoleGrantPermissionRequest { name: "keys".to_owned(), perm };
        let path = "/etcdserverpb.Auth/RoleGrantPermission";
        let error = client.call_as(&root, path, &grant).await.error();
        assert!(error.starts_with("3 etcdserver: unknown permission type"), "{error}");
    }
    assert_eq!(client.call_as(&bob, RANGE, &kv::range("k", "")).await.error(), "0 ");
}

#[tokio::test]
async fn a_read_that_fails_by_itself_does_not_ask_for_a_new_token() {
    let member = member_with_signed_tokens("failed-read");
    let users = Users::enabled(&member).await;
    // A token with a later auth revision passes the check before the read, but not the one after.
    let ahead = member_with_signed_tokens("failed-read-ahead");
    let issuer = Users::enabled(&ahead).await;
    let add = pb::AuthRoleAddRequest { name: "later".to_owned() };
    issuer.root("/etcdserverpb.Auth/RoleAdd", &add).await;
    let token = authenticate(&issuer.client, "bob").await;
    let get = async |revision| {
        let request = pb::RangeRequest { revision, ..kv::range("k", "") };
        users.client.call_as(&token, RANGE, &request).await.error()
    };
    assert_eq!(get(0).await, "3 etcdserver: revision of auth store is old");
    assert_eq!(get(99).await, "11 etcdserver: mvcc: required revision is a future revision");
}

#[tokio::test]
async fn a_short_ttl_is_raised_in_the_entry_and_so_for_all_members() {
    // Apply keeps its own lower minimum, like a member with a shorter election timeout.
    let (_member, client) =
        Member::with_client(rpc::Limits { lease_ttl_min: 30, ..limits() }).await;
    for (ttl, expected) in [(-1, 30), (5, 30), (31, 31)] {
        assert_eq!(client.grant(0, ttl).await.ttl, expected, "{ttl}");
    }
}

//! Tests which users may call which methods while authentication is on.

use std::sync::atomic::Ordering;

use api::etcdserverpb as pb;
use api::etcdserverpb::request_op::Request::RequestRange;
use api::service::{Kind, Method, SERVICES};
use api::{v3electionpb, v3lockpb};
use prost::Message;
use testkit::{eventually_async, kv};

use crate::auth::{Users, authenticate, member_with_signed_tokens, password_change};
use crate::client::{Client, GRANT, PUT, RANGE, TXN, WATCH, frame};
use crate::member::{Member, limits};

/// The responses of each method to four callers: one without a token, alice without a role, bob who
/// may read and write all keys from `k` to `l`, and root. `.` means that the call is permitted, `E`
/// "user name is empty", `D` "permission denied".
const EXPECTED: &[(&str, &str)] = &[
    ("etcdserverpb.KV/Range", "ED.."),
    ("etcdserverpb.KV/RangeStream", "ED.."),
    ("etcdserverpb.KV/Put", "ED.."),
    ("etcdserverpb.KV/DeleteRange", "ED.."),
    ("etcdserverpb.KV/Txn", "ED.."),
    ("etcdserverpb.KV/Compact", "EDD."),
    ("etcdserverpb.Watch/Watch", "ED.."),
    ("etcdserverpb.Lease/LeaseGrant", "E..."),
    ("etcdserverpb.Lease/LeaseRevoke", "ED.."),
    ("etcdserverpb.Lease/LeaseKeepAlive", "ED.."),
    ("etcdserverpb.Lease/LeaseTimeToLive", "ED.."),
    ("etcdserverpb.Lease/LeaseLeases", "ED.."),
    ("etcdserverpb.Cluster/MemberAdd", "EDD."),
    ("etcdserverpb.Cluster/MemberRemove", "EDD."),
    ("etcdserverpb.Cluster/MemberUpdate", "EDD."),
    ("etcdserverpb.Cluster/MemberList", "E..."),
    ("etcdserverpb.Cluster/MemberPromote", "EDD."),
    ("etcdserverpb.Maintenance/Alarm", "EDD."),
    ("etcdserverpb.Maintenance/Status", "E..."),
    ("etcdserverpb.Maintenance/Defragment", "EDD."),
    ("etcdserverpb.Maintenance/Hash", "EDD."),
    ("etcdserverpb.Maintenance/HashKV", "EDD."),
    ("etcdserverpb.Maintenance/Snapshot", "EDD."),
    ("etcdserverpb.Maintenance/MoveLeader", "EDD."),
    ("etcdserverpb.Maintenance/Downgrade", "EDD."),
    ("etcdserverpb.Auth/AuthEnable", "EDD."),
    ("etcdserverpb.Auth/AuthDisable", "EDD."),
    ("etcdserverpb.Auth/AuthStatus", "...."),
    ("etcdserverpb.Auth/Authenticate", "...."),
    ("etcdserverpb.Auth/UserAdd", "EDD."),
    // Users may read their own entry. The request here is for bob's.
    ("etcdserverpb.Auth/UserGet", "ED.."),
    ("etcdserverpb.Auth/UserList", "EDD."),
    ("etcdserverpb.Auth/UserDelete", "EDD."),
    ("etcdserverpb.Auth/UserChangePassword", "EDD."),
    ("etcdserverpb.Auth/UserGrantRole", "EDD."),
    ("etcdserverpb.Auth/UserRevokeRole", "EDD."),
    ("etcdserverpb.Auth/RoleAdd", "EDD."),
    ("etcdserverpb.Auth/RoleGet", "ED.."),
    ("etcdserverpb.Auth/RoleList", "EDD."),
    ("etcdserverpb.Auth/RoleDelete", "EDD."),
    ("etcdserverpb.Auth/RoleGrantPermission", "EDD."),
    ("etcdserverpb.Auth/RoleRevokePermission", "EDD."),
    ("v3lockpb.Lock/Lock", "ED.."),
    ("v3lockpb.Lock/Unlock", "ED.."),
    ("v3electionpb.Election/Campaign", "ED.."),
    ("v3electionpb.Election/Proclaim", "ED.."),
    ("v3electionpb.Election/Leader", "ED.."),
    // This method ends without an error, whatever is wrong.
    ("v3electionpb.Election/Observe", "...."),
    ("v3electionpb.Election/Resign", "ED.."),
    ("grpc.health.v1.Health/Check", "...."),
    ("grpc.health.v1.Health/List", "...."),
    ("grpc.health.v1.Health/Watch", "...."),
    ("grpc.reflection.v1.ServerReflection/ServerReflectionInfo", "...."),
];

/// The lease to which `key` is attached.
const LEASE: i64 = 5;

/// A request for something that bob may do, if the method has such a request.
fn request(path: &str) -> Vec<u8> {
    let key = bytes::Bytes::from("key");
    let end = bytes::Bytes::from("key0");
    let name = "bob".to_owned();
    let leader = Some(v3electionpb::LeaderKey {
        name: "key".into(),
        key: "key/7".into(),
        rev: 1,
        lease: LEASE,
    });
    match path.rsplit('/').next().expect("a name") {
        "Range" | "RangeStream" => {
            pb::RangeRequest { key, range_end: end, ..Default::default() }.encode_to_vec()
        }
        "Put" => pb::PutRequest { key, lease: LEASE, prev_kv: true, ..Default::default() }
            .encode_to_vec(),
        "DeleteRange" => {
            pb::DeleteRangeRequest { key, range_end: end, prev_kv: true }.encode_to_vec()
        }
        "Txn" => {
            let compare = pb::Compare { key, range_end: end, ..Default::default() };
            pb::TxnRequest { compare: vec![compare], ..Default::default() }.encode_to_vec()
        }
        "Watch" if path.contains("Health") => Vec::new(),
        "Watch" => kv::watch(key, end, 0).encode_to_vec(),
        "LeaseGrant" => pb::LeaseGrantRequest { ttl: 60, id: 0 }.encode_to_vec(),
        "LeaseRevoke" => pb::LeaseRevokeRequest { id: LEASE }.encode_to_vec(),
        "LeaseKeepAlive" => pb::LeaseKeepAliveRequest { id: LEASE }.encode_to_vec(),
        "LeaseTimeToLive" => pb::LeaseTimeToLiveRequest { id: LEASE, keys: true }.encode_to_vec(),
        "MemberAdd" => {
            let peer_urls = vec!["http://127.0.0.1:1".to_owned()];
            pb::MemberAddRequest { peer_urls, is_learner: false }.encode_to_vec()
        }
        "Alarm" => pb::AlarmRequest { action: 2, member_id: 1, alarm: 1 }.encode_to_vec(),
        "UserGet" => pb::AuthUserGetRequest { name }.encode_to_vec(),
        "RoleGet" => pb::AuthRoleGetRequest { role: "keys".to_owned() }.encode_to_vec(),
        "UserAdd" => {
            pb::AuthUserAddRequest { name: "new".to_owned(), ..Default::default() }.encode_to_vec()
        }
        "Lock" => v3lockpb::LockRequest { name: "key".into(), lease: LEASE }.encode_to_vec(),
        "Unlock" => v3lockpb::UnlockRequest { key }.encode_to_vec(),
        "Campaign" => {
            v3electionpb::CampaignRequest { name: "key".into(), lease: LEASE, value: key }
                .encode_to_vec()
        }
        "Proclaim" => v3electionpb::ProclaimRequest { leader, value: key }.encode_to_vec(),
        "Resign" => v3electionpb::ResignRequest { leader }.encode_to_vec(),
        "Leader" | "Observe" => v3electionpb::LeaderRequest { name: "key".into() }.encode_to_vec(),
        _ => Vec::new(),
    }
}

/// Makes a call and returns `.`, `E` or `D`, or the message of another error about tokens.
async fn send_request(client: &Client, method: &Method, token: Option<&str>) -> String {
    // Only its deadline ends the observation of an election without a leader.
    let mut headers = Vec::from_iter((method.name == "Observe").then_some(("grpc-timeout", "10m")));
    headers.extend(token.map(|token| ("token", token)));
    let mut call = client.open(method.path, &headers).await;
    call.send_bytes(frame_of(&request(method.path)), method.kind == Kind::Unary);
    let error_text = match call.next_bytes().await {
        Ok(message) if method.path == WATCH => {
            pb::WatchResponse::decode(message).expect("a response").cancel_reason
        }
        Ok(_) => String::new(),
        Err(end) => end.message,
    };
    let known =
        [("user name is empty", "E"), ("permission denied", "D"), ("auth token", &error_text)];
    known
        .iter()
        .find(|(text, _)| error_text.contains(text))
        .map_or(".", |(_, sign)| sign)
        .to_owned()
}

/// A message as a gRPC frame.
pub(crate) fn frame_of(message: &[u8]) -> bytes::Bytes {
    let prefix = [&[0][..], &(message.len() as u32).to_be_bytes()].concat();
    [&prefix, message].concat().into()
}

#[tokio::test]
async fn each_method_authorizes_each_user_as_etcd_does() {
    let known = |method: &&Method| !method.service.starts_with("grpc.testing");
    for method in SERVICES.iter().flat_map(|service| service.methods).filter(known) {
        let path = method.path.trim_start_matches('/');
        let (_, expected) = EXPECTED
            .iter()
            .find(|(name, _)| *name == path)
            .unwrap_or_else(|| panic!("{path}: say in this table whom it is for, as etcd says"));
        let member = Member::with_limits(rpc::Limits { enable_reflection: true, ..limits() });
        let users = Users::enabled(&member).await;
        let lease = pb::LeaseGrantRequest { ttl: 600, id: LEASE };
        users.root(GRANT, &lease).await;
        let key = pb::PutRequest { key: "key".into(), lease: LEASE, ..Default::default() };
        users.root(PUT, &key).await;
        let tokens = [None, Some(&users.alice), Some(&users.bob), Some(&users.root)]
            .map(|token| token.map(String::as_str));
        let mut responses = String::new();
        for token in tokens {
            responses += &send_request(&users.client, method, token).await;
        }
        assert_eq!(responses, *expected, "{path} to nobody, alice, bob and root");
    }
}

/// The methods that a lagging member may serve by its own users and roles, because it responds with
/// data that is as old, or because they need no user.
const SERVED_WHILE_LAGGING: &[&str] =
    &["Watch", "LeaseLeases", "MemberList", "Status", "AuthStatus"];

fn methods_with_users() -> impl Iterator<Item = &'static Method> {
    let methods = SERVICES.iter().flat_map(|service| service.methods);
    methods.filter(|method| {
        method.service.starts_with("etcdserverpb") && method.name != "Authenticate"
    })
}

/// Makes a call, and returns its error, or `None` if it has a response.
async fn error_of(client: &Client, method: &Method, token: Option<&str>) -> Option<String> {
    let headers = Vec::from_iter(token.map(|token| ("token", token)));
    let mut call = client.open(method.path, &headers).await;
    call.send_bytes(frame_of(&request(method.path)), method.kind == Kind::Unary);
    call.next_bytes().await.err().map(|end| end.message)
}

#[tokio::test]
async fn an_old_password_achieves_nothing_at_a_lagging_member() {
    let members = [Member::start(), Member::start(), member_with_signed_tokens("lagging")];
    members[1].mock.set_led_by_etcd(true);
    for member in members {
        let users = Users::enabled(&member).await;
        let change = password_change("root", "root");
        for method in methods_with_users().filter(|it| !SERVED_WHILE_LAGGING.contains(&it.name)) {
            let token = authenticate(&users.client, "root").await;
            member.mock.lag();
            let path = "/etcdserverpb.Auth/UserChangePassword";
            let changed = users.client.call_as(&token, path, &change).await;
            assert_eq!(changed.error(), "0 ");
            let error = error_of(&users.client, method, Some(&token)).await.unwrap_or_default();
            let is_rejected = error.ends_with("auth token") || error.ends_with("store is old");
            assert!(is_rejected, "{}: {error}", method.path);
        }
    }
}

#[tokio::test]
async fn an_old_password_watches_nothing_newer_at_a_lagging_member() {
    for member in [Member::start(), member_with_signed_tokens("lagging-watch")] {
        let users = Users::enabled(&member).await;
        let change = password_change("bob", "new");
        member.mock.lag();
        users.root("/etcdserverpb.Auth/UserChangePassword", &change).await;
        let mut stream = users.client.open(WATCH, &[("token", &users.bob)]).await;
        stream.send_bytes(frame_of(&request(WATCH)), false);
        let created: pb::WatchResponse = stream.next().await.expect("a response");
        assert!(!created.canceled, "{created:?}");

        let root = authenticate(&users.client, "root").await;
        let put = users.client.call_as(&root, PUT, &kv::put("key", "v")).await;
        assert_eq!(put.error(), "0 ");
        let response: pb::WatchResponse = stream.next().await.expect("a response");
        assert!(response.canceled && response.events.is_empty(), "{response:?}");
    }
}

#[tokio::test]
async fn a_member_with_current_users_waits_for_no_read_index_that_etcd_would_not() {
    const WITH_READ_INDEX: &[&str] = &[
        // These are linearizable reads in etcd, too.
        "Range",
        "RangeStream",
        "Txn",
        // These must see the current members, or the current permissions of a role.
        "MemberAdd",
        "MemberRemove",
        "MemberUpdate",
        "MemberPromote",
        "Downgrade",
        "RoleGrantPermission",
        // A password is hashed only for a caller who is known to be root.
        "UserAdd",
        "UserChangePassword",
        // These send the leader nothing else.
        "Defragment",
        "Hash",
        "HashKV",
        "Snapshot",
        "MoveLeader",
    ];
    for method in methods_with_users() {
        let (member, users) = Users::start().await;
        let reads = member.mock.request_counts().1;
        error_of(&users.client, method, Some(&users.root)).await;
        let has_read = member.mock.request_counts().1 > reads;
        assert_eq!(has_read, WITH_READ_INDEX.contains(&method.name), "{}", method.path);
    }
}

#[tokio::test]
async fn a_lagging_member_serves_a_caller_whom_it_would_deny() {
    for is_led_by_etcd in [false, true] {
        let (member, users) = Users::start().await;
        member.mock.set_led_by_etcd(is_led_by_etcd);
        for id in [0, LEASE] {
            let grant = pb::LeaseGrantRequest { ttl: 60, id };
            member.mock.lag();
            let role = pb::AuthRoleAddRequest { name: format!("role{id}") };
            users.root("/etcdserverpb.Auth/RoleAdd", &role).await;
            let granted: pb::LeaseGrantResponse =
                users.client.call_as(&users.bob, GRANT, &grant).await.ok();
            assert!(granted.id != 0 && (id == 0 || granted.id == id), "{granted:?}");
        }
        let root = pb::AuthUserGrantRoleRequest { user: "bob".to_owned(), role: "root".to_owned() };
        member.mock.set_led_by_etcd(false);
        member.mock.lag();
        users.root("/etcdserverpb.Auth/UserGrantRole", &root).await;
        let alarm = methods_with_users().find(|method| method.name == "Alarm").expect("a method");
        assert_eq!(error_of(&users.client, alarm, Some(&users.bob)).await, None);
    }
}

#[tokio::test]
async fn an_anonymous_call_achieves_nothing_at_a_member_that_lacks_auth_enable() {
    let (member, users) = Users::start().await;
    for method in methods_with_users().filter(|it| !SERVED_WHILE_LAGGING.contains(&it.name)) {
        let token = authenticate(&users.client, "root").await;
        let path = "/etcdserverpb.Auth/AuthDisable";
        assert_eq!(users.client.call_as(&token, path, &()).await.code, 0);
        member.mock.lag();
        assert_eq!(users.client.call("/etcdserverpb.Auth/AuthEnable", &()).await.code, 0);
        let error = error_of(&users.client, method, None).await.unwrap_or_default();
        let is_rejected = error.ends_with("user name is empty") || error.ends_with("store is old");
        assert!(is_rejected, "{}: {error}", method.path);
    }
}

#[tokio::test]
async fn a_member_that_lacks_only_the_login_accepts_its_token() {
    let (member, users) = Users::start().await;
    member.mock.lag();
    let token = authenticate(&users.client, "bob").await;
    let put = users.client.call_as(&token, PUT, &kv::put("k", "v")).await;
    assert_eq!(put.error(), "0 ");
}

#[tokio::test]
async fn a_member_that_lacks_a_change_of_users_accepts_a_token_from_after_it() {
    let member = member_with_signed_tokens("fresh");
    let users = Users::enabled(&member).await;
    // Another member with the same key and the same history issues the token.
    let issuer = member_with_signed_tokens("fresh-issuer");
    let issuer_users = Users::enabled(&issuer).await;
    let grant = pb::AuthUserGrantRoleRequest { user: "alice".to_owned(), role: "keys".to_owned() };
    member.mock.lag();
    for users in [&users, &issuer_users] {
        users.root("/etcdserverpb.Auth/UserGrantRole", &grant).await;
    }
    let token = authenticate(&issuer_users.client, "alice").await;
    let range = pb::RangeRequest { serializable: true, ..kv::range("k", "") };
    let response = users.client.call_as(&token, RANGE, &range).await;
    assert_eq!(response.error(), "0 ");
}

#[tokio::test]
async fn a_member_without_users_does_not_catch_up() {
    let (member, client) = Member::start_with_client().await;
    for method in methods_with_users().filter(|method| {
        ["Put", "Compact", "LeaseGrant", "LeaseKeepAlive", "LeaseTimeToLive", "Snapshot"]
            .contains(&method.name)
    }) {
        error_of(&client, method, None).await;
    }
    assert_eq!(member.mock.request_counts().1, 0);
}

#[tokio::test]
async fn root_can_rescue_a_member_that_loses_its_leader_or_stalls() {
    for stalls in [false, true] {
        let (member, users) = Users::start().await;
        let method = |name| methods_with_users().find(|it| it.name == name).expect("a method");
        let as_root = |name| error_of(&users.client, method(name), Some(&users.root));
        member.mock.pause();
        let fail = async {
            eventually_async("a read to wait", async || member.mock.has_paused_event()).await;
            if stalls {
                member.state.set_stalling(true);
            } else {
                member.state.leader.store(0, Ordering::Relaxed);
            }
        };
        assert_eq!(tokio::join!(as_root("Snapshot"), fail).0, None);
        for name in ["Status", "MemberList", "Snapshot", "Defragment", "HashKV"] {
            assert_eq!(as_root(name).await, None, "{name}");
        }
        // The request names no member, which only its handler notices.
        let expected = if stalls { "bad leader transferee" } else { "not leader" };
        assert_eq!(as_root("MoveLeader").await, Some(format!("etcdserver: {expected}")));
        let error = error_of(&users.client, method("Snapshot"), Some(&users.bob)).await;
        assert_eq!(error.as_deref(), Some("etcdserver: permission denied"));
    }
}

#[tokio::test]
async fn the_keys_of_a_lease_are_checked_as_the_leader_reports_them() {
    let (member, users) = Users::start().await;
    member.state.leader.store(2, Ordering::Relaxed);
    for (key, expected) in [("k2", "0 "), ("z", "7 etcdserver: permission denied")] {
        let lease = apply::LeaseTtl { ttl: 1, granted_ttl: 2, keys: vec!["k".into(), key.into()] };
        member.mock.set_leader_response(Ok(rpc::LeaderAnswer::LeaseTtl {
            lease: Some(lease),
            users_changed_at: None,
        }));
        let path = "/etcdserverpb.Lease/LeaseTimeToLive";
        let body = frame_of(&request(path));
        let response = users.client.call_with(path, &[("token", &users.bob)], body).await;
        assert_eq!(response.error(), expected);
    }
}

#[tokio::test]
async fn a_wrong_token_is_rejected_by_all_that_look_at_it() {
    let (_member, users) = Users::start().await;
    for (path, expected) in [
        (RANGE, "16 etcdserver: invalid auth token"),
        ("/etcdserverpb.Maintenance/Status", "16 etcdserver: invalid auth token"),
        ("/etcdserverpb.Auth/AuthStatus", "16 etcdserver: invalid auth token"),
        ("/grpc.health.v1.Health/Check", "0 "),
    ] {
        // The last of these tokens names an entry that does not exist. It waits for a read index,
        // not for the entry.
        for token in ["", "x", "abcdefghijklmnop.1", "abcdefghijklmnop.99999999999", "a.b.c"] {
            let body = frame_of(&request(path));
            let response = users.client.call_with(path, &[("token", token)], body).await;
            assert_eq!(response.error(), expected, "{path} with {token:?}");
        }
    }
}

#[tokio::test]
async fn a_range_that_begins_at_a_permitted_key_shows_no_other() {
    let (_member, users) = Users::start().await;
    for key in ["a", "k", "z"] {
        users.root(PUT, &kv::put(key, "v")).await;
    }
    let headers = [("authorization", users.bob.as_str())];
    for (key, end, expected) in [
        ("k", "", "1"),
        ("k", "l", "1"),
        ("k", "\0", "permission denied"),
        ("k", "m", "permission denied"),
        ("\0", "\0", "permission denied"),
        ("a", "l", "permission denied"),
    ] {
        let range = kv::range(key, end);
        let txn = kv::txn([RequestRange(range.clone())]);
        let watch = kv::watch(key, end, 0);
        let check = |what: &str, count: Option<usize>, error: &str| {
            let text = count.map_or_else(|| error.to_owned(), |count| count.to_string());
            assert!(text.ends_with(expected), "{what} {key:?} {end:?}: {text}");
        };
        for serializable in [false, true] {
            let range = pb::RangeRequest { serializable, ..range.clone() };
            for path in [RANGE, "/etcdserverpb.KV/RangeStream"] {
                let response = users.client.call_with(path, &headers, frame(&range)).await;
                let count = (response.code == 0).then_some(response.messages.len());
                check(path, count, &response.message);
            }
        }
        let response = users.client.call_with(TXN, &headers, frame(&txn)).await;
        check("txn", (response.code == 0).then_some(response.messages.len()), &response.message);
        let mut stream = users.client.open(WATCH, &headers).await;
        stream.send(&watch);
        let created: pb::WatchResponse = stream.next().await.expect("the stream stays open");
        let is_created = !created.canceled;
        check("watch", is_created.then_some(1), &created.cancel_reason);
        if !is_created {
            let reason = "rpc error: code = PermissionDenied desc = etcdserver: permission denied";
            assert_eq!((created.created, created.watch_id), (true, -1));
            assert_eq!(created.cancel_reason, reason);
        }
    }
}

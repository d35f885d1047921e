//! Tests authentication, and the revocation of permissions.

use std::process::Command;
use std::sync::atomic::Ordering;

use api::authpb::permission::Type;
use api::authpb::{Permission, UserAddOptions};
use api::etcdserverpb as pb;
use prost::Message;
use rpc::LoginOptions;
use testkit::{PATIENCE, Scratch, in_time, kv, must, process};
use tokio::task::JoinSet;

use crate::client::{CallResult, Client, PUT, RANGE, frame};
use crate::endpoints::response_to;
use crate::member::{Member, limits};

/// Tokens of three users: root, alice who has no role, and bob who may read and write all keys from
/// `k` to `l`. Their passwords are their names.
pub(crate) struct Users {
    pub(crate) client: Client,
    pub(crate) root: String,
    pub(crate) alice: String,
    pub(crate) bob: String,
}

async fn create_users(client: &Client) {
    let call = async |path: &str, body| {
        let path = format!("/etcdserverpb.Auth/{path}");
        let response = client.call_with(&path, &[], body).await;
        assert_eq!(response.error(), "0 ", "{path}");
    };
    for name in ["root", "alice", "bob"].map(str::to_owned) {
        let password = name.clone();
        call("UserAdd", frame(&pb::AuthUserAddRequest { name, password, ..Default::default() }))
            .await;
    }
    call("RoleAdd", frame(&pb::AuthRoleAddRequest { name: "keys".to_owned() })).await;
    let perm = Some(Permission { perm_type: 2, key: "k".into(), range_end: "l".into() });
    let grant = pb::AuthRoleGrantPermissionRequest { name: "keys".to_owned(), perm };
    call("RoleGrantPermission", frame(&grant)).await;
    for (user, role) in [("root", "root"), ("bob", "keys")] {
        let grant = pb::AuthUserGrantRoleRequest { user: user.to_owned(), role: role.to_owned() };
        call("UserGrantRole", frame(&grant)).await;
    }
    call("AuthEnable", frame(&pb::AuthEnableRequest {})).await;
}

async fn try_authenticate(client: &Client, name: &str, password: &str) -> CallResult {
    let request = pb::AuthenticateRequest { name: name.to_owned(), password: password.to_owned() };
    client.call("/etcdserverpb.Auth/Authenticate", &request).await
}

pub(crate) async fn authenticate(client: &Client, name: &str) -> String {
    try_authenticate(client, name, name).await.ok::<pb::AuthenticateResponse>().token
}

async fn get(client: &Client, token: &str, key: &str) -> String {
    client.call_as(token, RANGE, &kv::range(key, "")).await.error()
}

pub(crate) fn password_change(name: &str, password: &str) -> pb::AuthUserChangePasswordRequest {
    pb::AuthUserChangePasswordRequest {
        name: name.to_owned(),
        password: password.to_owned(),
        ..Default::default()
    }
}

impl Users {
    /// Starts a member that has these users.
    pub(crate) async fn start() -> (Member, Self) {
        let member = Member::start();
        let users = Self::enabled(&member).await;
        (member, users)
    }

    /// Adds the users, enables authentication, and logs them in.
    pub(crate) async fn enabled(member: &Member) -> Self {
        let client = Client::connect(member.address).await;
        create_users(&client).await;
        let [root, alice, bob] = [
            authenticate(&client, "root").await,
            authenticate(&client, "alice").await,
            authenticate(&client, "bob").await,
        ];
        Self { client, root, alice, bob }
    }

    /// Makes a call as root, which must succeed.
    pub(crate) async fn root(&self, path: &str, message: &impl Message) {
        assert_eq!(self.client.call_as(&self.root, path, message).await.error(), "0 ", "{path}");
    }
}

#[tokio::test]
async fn a_password_grants_access_and_changing_it_revokes_access() {
    let (_member, users) = Users::start().await;
    let client = &users.client;
    let failed = "3 etcdserver: authentication failed, invalid user ID or password";
    for (name, password) in [("bob", "alice"), ("bob", ""), ("nobody", "nobody"), ("", "")] {
        assert_eq!(try_authenticate(client, name, password).await.error(), failed, "{name}");
    }
    assert_eq!(get(client, &users.bob, "k").await, "0 ");
    assert_eq!(get(client, &format!("Bearer {}", users.bob), "k").await, "0 ");
    assert_eq!(get(client, &users.bob, "a").await, "7 etcdserver: permission denied");

    let longest = "é".repeat(36);
    let change = |password: &str| password_change("bob", password);
    users.root("/etcdserverpb.Auth/UserChangePassword", &change(&longest)).await;
    assert_eq!(get(client, &users.bob, "k").await, "16 etcdserver: invalid auth token");
    assert_eq!(try_authenticate(client, "bob", "bob").await.error(), failed);
    assert_eq!(try_authenticate(client, "bob", &longest).await.error(), "0 ");
    assert_eq!(try_authenticate(client, "bob", &format!("{longest}x")).await.error(), failed);
    let path = "/etcdserverpb.Auth/UserChangePassword";
    let response = client.call_as(&users.root, path, &change(&format!("{longest}x"))).await;
    assert_eq!(response.error(), "2 bcrypt: password length exceeds 72 bytes");
    let response = client.call_as(&users.root, path, &change("a\0a")).await;
    assert!(response.error().starts_with("3 etcdserver: the password repeats itself"));

    // A user without a password can't log in with any.
    let options = Some(UserAddOptions { no_password: true });
    let name = "cert".to_owned();
    let add =
        pb::AuthUserAddRequest { name, options, password: "p".to_owned(), ..Default::default() };
    users.root("/etcdserverpb.Auth/UserAdd", &add).await;
    let text = "2 auth: authentication failed, password was given for no password user";
    assert_eq!(try_authenticate(client, "cert", "p").await.error(), text);
    let delete = pb::AuthUserDeleteRequest { name: "alice".to_owned() };
    users.root("/etcdserverpb.Auth/UserDelete", &delete).await;
    assert_eq!(get(client, &users.alice, "k").await, "16 etcdserver: invalid auth token");

    users.root("/etcdserverpb.Auth/AuthDisable", &pb::AuthDisableRequest {}).await;
    assert_eq!(get(client, "", "a").await, "0 ");
    let off = "9 etcdserver: authentication is not enabled";
    assert_eq!(try_authenticate(client, "root", "root").await.error(), off);
}

#[tokio::test]
async fn a_learner_authenticates_users_and_lets_only_root_defragment_it() {
    let (member, users) = Users::start().await;
    member.state.is_learner.store(true, Ordering::Relaxed);
    let path = "/etcdserverpb.Maintenance/Defragment";
    for (name, expected) in [("root", "0 "), ("bob", "7 etcdserver: permission denied")] {
        let token = authenticate(&users.client, name).await;
        let response = users.client.call_as(&token, path, &pb::DefragmentRequest {}).await;
        assert_eq!(response.error(), expected);
    }
    member.state.leader.store(0, Ordering::Relaxed);
    let rejected = try_authenticate(&users.client, "root", "root").await;
    assert_eq!(rejected.error(), "9 etcdserver: rpc not supported for learner");
}

#[tokio::test]
async fn a_grant_replaces_the_permission_for_its_range() {
    const GRANT: &str = "/etcdserverpb.Auth/RoleGrantPermission";
    let (member, users) = Users::start().await;
    let grant = |perm_type: Type, range_end: &'static str| {
        let perm = Permission {
            perm_type: perm_type.into(),
            key: "m".into(),
            range_end: range_end.into(),
        };
        pb::AuthRoleGrantPermissionRequest { name: "keys".to_owned(), perm: Some(perm) }
    };
    let may_read_and_write = async || {
        let written = users.client.call_as(&users.bob, PUT, &kv::put("m1", "v")).await;
        [get(&users.client, &users.bob, "m1").await == "0 ", written.code == 0]
    };
    // An entry compares the grant only with this permission, which has the same key.
    users.root(GRANT, &grant(Type::Read, "")).await;
    for (perm_type, expected) in [
        (Type::Write, [false, true]),
        (Type::Read, [true, false]),
        (Type::Readwrite, [true, true]),
        (Type::Write, [false, true]),
        (Type::Readwrite, [true, true]),
    ] {
        users.root(GRANT, &grant(perm_type, "n")).await;
        assert_eq!(may_read_and_write().await, expected, "{perm_type:?}");
    }
    let rejected = users.client.call_as(&users.bob, GRANT, &grant(Type::Read, "n")).await;
    assert_eq!(rejected.error(), "7 etcdserver: permission denied");
    assert_eq!(may_read_and_write().await, [true, true]);

    users.root(GRANT, &grant(Type::Read, "n")).await;
    assert_eq!(member.mock.batches().last(), Some(&2), "reading is not interrupted");
    assert_eq!(may_read_and_write().await, [true, false]);

    // The revocation is lost, and takes effect after the grant.
    users.root(GRANT, &grant(Type::Readwrite, "n")).await;
    member.mock.lose(1);
    users.root(GRANT, &grant(Type::Read, "n")).await;
    assert_eq!(may_read_and_write().await, [true, false]);
    assert_eq!(get(&users.client, &users.bob, "m").await, "0 ");
}

/// Starts a member that gives out signed tokens. `test` names the directory of its key.
pub(crate) fn member_with_signed_tokens(test: &str) -> Member {
    let scratch = Scratch::new(test);
    let secret = scratch.join("secret");
    std::fs::write(&secret, "a secret").expect("a file");
    let options = LoginOptions {
        auth_token: format!("jwt,sign-method=HS512,priv-key={}", secret.display()),
        bcrypt_cost: 4,
        ..LoginOptions::default()
    };
    Member::with_auth(limits(), &options)
}

#[tokio::test]
async fn signed_tokens_carry_the_auth_revision_of_their_issue() {
    let member = member_with_signed_tokens("login");
    let users = Users::enabled(&member).await;
    assert_eq!(users.bob.split('.').count(), 3);
    assert_eq!(get(&users.client, &users.bob, "k").await, "0 ");
    let role = pb::AuthRoleAddRequest { name: "new".to_owned() };
    users.root("/etcdserverpb.Auth/RoleAdd", &role).await;
    let old = "3 etcdserver: revision of auth store is old";
    assert_eq!(get(&users.client, &users.bob, "k").await, old);
    let token = authenticate(&users.client, "bob").await;
    assert_eq!(get(&users.client, &token, "k").await, "0 ");
}

#[tokio::test]
async fn concurrent_authentications_block_no_other_request() {
    // The member checks passwords on most CPUs, and enough of them would empty the queue faster
    // than one client fills it. Only the environment of the process limits their number.
    if platform::Resources::read().processors > 2 {
        let mut test = Command::new(std::env::current_exe().expect("the test binary"));
        test.args(["--exact", "auth::concurrent_authentications_block_no_other_request"]);
        let output = must(process::run(test.env("GOMAXPROCS", "2"), b"", 5 * PATIENCE));
        let report = output.text();
        assert!(report.contains("ok. 1 passed"), "exit {}: {report}", output.code);
        return;
    }
    // Checking a password takes some tenths of a second.
    let options = LoginOptions { bcrypt_cost: 12, ..LoginOptions::default() };
    let member = Member::with_auth(limits(), &options);
    let users = Users::enabled(&member).await;
    let password = "x".repeat(64 << 10);
    let request = frame(&pb::AuthenticateRequest { name: "bob".to_owned(), password });
    let rejection = "8 too many logins of this connection wait for the check of their passwords";
    let mut flood = Vec::new();
    for _ in 0..3 {
        let client = Client::connect(member.address).await;
        let mut calls = JoinSet::<String>::new();
        // The memory of the queue is bounded, so calls beyond it are answered at once.
        let fill_queue = async {
            while calls.try_join_next().is_none_or(|error| error.expect("no panic") != rejection) {
                for _ in 0..8 {
                    let call =
                        client.start("/etcdserverpb.Auth/Authenticate", &[], request.clone()).await;
                    calls.spawn(async move { call.result().await.error() });
                }
                assert_eq!(get(&client, &users.bob, "k").await, "0 ");
            }
        };
        in_time("the queue of passwords to be full", fill_queue).await;
        flood.push((client, calls));
    }
    // Clients are served round-robin, so another client is served long before the calls that wait
    // here.
    assert_eq!(get(&users.client, &users.bob, "k").await, "0 ");
    let token = authenticate(&users.client, "bob").await;
    assert_eq!(get(&users.client, &token, "k").await, "0 ");
}

#[tokio::test]
async fn a_burst_of_authentications_on_one_connection_is_served() {
    let (_member, users) = Users::start().await;
    let mut attempts = JoinSet::new();
    for _ in 0..2000 {
        let client = users.client.clone();
        attempts.spawn(async move { authenticate(&client, "bob").await });
    }
    assert!(attempts.join_all().await.iter().all(|token| !token.is_empty()));
}

#[tokio::test]
async fn the_gateway_takes_a_token_from_the_head() {
    let (member, users) = Users::start().await;
    let send_request = |fields: String| {
        let body = r#"{"key":"aw=="}"#;
        let head = "POST /v3/kv/range HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n";
        let request = format!("{head}{fields}content-length: {}\r\n\r\n{body}", body.len());
        response_to(&member, &request)
    };
    assert!(send_request(String::new()).contains("user name is empty"));
    for name in ["Authorization", "Grpc-Metadata-Token", "Grpc-Metadata-Authorization"] {
        let response = send_request(format!("{name}: {}\r\n", users.bob));
        assert!(response.starts_with("HTTP/1.1 200"), "{name}: {response}");
    }
    let response = send_request("Authorization: wrong\r\n".to_owned());
    assert!(
        response.starts_with("HTTP/1.1 401") && response.contains("invalid auth token"),
        "{response}"
    );
}

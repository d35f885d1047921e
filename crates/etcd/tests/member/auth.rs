//! Users, roles and tokens of a cluster.

use std::io::Read as _;

use api::authpb::Permission;
use api::etcdserverpb as pb;
use api::etcdserverpb::alarm_request::AlarmAction;
use testkit::etcd::{Authority, Client, Cluster, Failure, Launch, Server, with};
use testkit::{Scratch, eventually, http};

use crate::support::{
    NO_HEALTH_CHECK, add_learner, change_alarm, members, try_promote, with_one_leader,
};

pub(crate) const PASSWORD: &str = "correct-horse-battery-staple";
/// Passwords are hashed quickly, and everything that can be logged is logged.
const FLAGS: [&str; 2] = ["--bcrypt-cost=4", "--log-level=debug"];

pub(crate) fn denied() -> Failure {
    Failure::Status(7, api::Error::PermissionDenied.to_string())
}

pub(crate) fn no_user() -> Failure {
    Failure::Status(3, api::Error::UserEmpty.to_string())
}

pub(crate) fn no_token() -> Failure {
    Failure::Status(16, api::Error::InvalidAuthToken.to_string())
}

/// Adds root, and alice, who may read and write all keys from `a` to `b`. Both have the same
/// password.
pub(crate) fn add_users(client: &Client) {
    for user in ["root", "alice"].map(str::to_owned) {
        let add = pb::AuthUserAddRequest {
            name: user.clone(),
            password: PASSWORD.to_owned(),
            ..Default::default()
        };
        let _: pb::AuthUserAddResponse = client.call("Auth/UserAdd", &add).expect("added");
        let role = pb::AuthRoleAddRequest { name: user.clone() };
        let _: pb::AuthRoleAddResponse = client.call("Auth/RoleAdd", &role).expect("added");
        let grant = pb::AuthUserGrantRoleRequest { user: user.clone(), role: user };
        let _: pb::AuthUserGrantRoleResponse =
            client.call("Auth/UserGrantRole", &grant).expect("granted");
    }
    let perm = Some(Permission { perm_type: 2, key: "a".into(), range_end: "b".into() });
    let grant = pb::AuthRoleGrantPermissionRequest { name: "alice".to_owned(), perm };
    let _: pb::AuthRoleGrantPermissionResponse =
        client.call("Auth/RoleGrantPermission", &grant).expect("granted");
}

pub(crate) fn enable(client: &Client) {
    let _: pb::AuthEnableResponse =
        client.call("Auth/AuthEnable", &pb::AuthEnableRequest {}).expect("enabled");
}

pub(crate) fn enable_with_users(client: &Client) {
    add_users(client);
    enable(client);
}

fn disable(client: &Client) {
    let _: pb::AuthDisableResponse =
        client.call("Auth/AuthDisable", &pb::AuthDisableRequest {}).expect("disabled");
}

fn try_login(server: &Server, name: &str, password: &str) -> Result<String, Failure> {
    let request = pb::AuthenticateRequest { name: name.to_owned(), password: password.to_owned() };
    let response: pb::AuthenticateResponse = server.client().call("Auth/Authenticate", &request)?;
    Ok(response.token)
}

pub(crate) fn login(server: &Server, name: &str) -> String {
    try_login(server, name, PASSWORD).expect("a token")
}

#[test]
fn all_members_know_a_user_and_none_reveals_a_secret() {
    let mut cluster = Cluster::start("users", 3, &FLAGS);
    cluster.put(0, "secret");
    enable_with_users(&cluster.server(0).client());
    let mut tokens = Vec::new();
    for through in 0..3 {
        // A token is valid at once on all members, even if its entry has yet to arrive there.
        let alice = login(cluster.server(through), "alice");
        let root = login(cluster.server(through), "root");
        for number in 0..3 {
            let server = cluster.server(number);
            let client = server.client().with(&alice);
            client.put(b"a", b"v").expect("permitted");
            assert_eq!(client.get(b"secret"), Err(denied()));
            assert_eq!(server.client().get(b"a"), Err(no_user()));
            assert!(server.client().with(&root).get(b"secret").expect("root").is_some());
        }
        tokens.extend([alice, root]);
    }
    let [alice, root] = [tokens[0].clone(), tokens[1].clone()];
    let new = "another-password";
    let change = pb::AuthUserChangePasswordRequest {
        name: "alice".to_owned(),
        password: new.to_owned(),
        ..Default::default()
    };
    let client = cluster.server(1).client().with(&root);
    let _: pb::AuthUserChangePasswordResponse =
        client.call("Auth/UserChangePassword", &change).expect("changed");
    for number in 0..3 {
        let client = cluster.server(number).client().with(&alice);
        assert_eq!(eventually("end of a token", || client.get(b"a").err()), no_token());
    }
    tokens.push(try_login(cluster.server(2), "alice", new).expect("a token"));
    disable(&cluster.server(2).client().with(&root));
    // A linearizable read shows that authentication is off.
    assert_eq!(cluster.agree(), 2);
    enable(&cluster.server(0).client());
    assert_eq!(cluster.server(0).client().with(&root).get(b"a"), Err(no_token()));
    for number in 0..3 {
        let log = cluster.take(number).terminate().log();
        for secret in tokens.iter().map(String::as_str).chain([PASSWORD, new, "$2a$", "JDJh"]) {
            assert!(!log.contains(secret), "the log of member {number} has {secret}");
        }
        assert!(log.contains("authenticated a user") || number > 0, "{log}");
        // Members send each other only hashes of passwords, and store nothing else.
        let dir = cluster.data(number).join("member");
        let log = std::fs::read_dir(dir.join("wal")).expect("a log");
        let log = log.map(|file| file.expect("a file").path());
        for file in log.chain([dir.join("snap/db")]) {
            // The rest of the WAL segment is zeros.
            let mut bytes = Vec::new();
            let mut file_start = std::fs::File::open(&file).expect("a file").take(1 << 20);
            file_start.read_to_end(&mut bytes).expect("read");
            for password in [PASSWORD, new].map(str::as_bytes) {
                let is_there = bytes.windows(password.len()).any(|part| part == password);
                assert!(!is_there, "{} has a password", file.display());
            }
        }
    }
}

#[test]
fn a_member_that_caught_up_enforces_permissions() {
    let flags = ["--bcrypt-cost=4", "--snapshot-count=10", "--snapshot-catchup-entries=5"];
    let mut cluster = Cluster::start("behind-users", 3, &flags);
    let leader = cluster.leader();
    let lagging = (leader + 1) % 3;
    cluster.put(leader, "secret");
    add_users(&cluster.server(leader).client());
    drop(cluster.take(lagging).kill());
    enable(&cluster.server(leader).client());
    let root = login(cluster.server(leader), "root");
    let client = cluster.server(leader).client().with(&root);
    for number in 0..100 {
        client.put(format!("k{number}").as_bytes(), b"v").expect("root");
    }
    cluster.run(lagging, 3);
    for _ in 0..2 {
        let server = cluster.server(lagging);
        assert_eq!(server.client().get(b"secret"), Err(no_user()));
        let alice = login(server, "alice");
        assert_eq!(server.client().with(&alice).get(b"secret"), Err(denied()));
        server.client().with(&alice).put(b"a", b"v").expect("permitted");
        // State received in a snapshot survives a crash.
        drop(cluster.take(lagging).kill());
        cluster.run(lagging, 3);
    }
}

#[test]
fn promotion_requires_root_on_every_member() {
    let mut cluster = with_one_leader("promote-users", 3, &[FLAGS[0], FLAGS[1], NO_HEALTH_CHECK]);
    let leader = cluster.leader();
    let follower = cluster.follower();
    let id = add_learner(&cluster, leader, 3);
    cluster.run(3, 4);
    enable_with_users(&cluster.server(leader).client());
    let root = login(cluster.server(follower), "root");
    let alice = login(cluster.server(follower), "alice");
    let promote = |token: &str| try_promote(&cluster.server(follower).client().with(token), id);
    assert_eq!(promote(&alice), Err(denied()));
    // The leader does not trust another member in this either.
    let address = cluster.peer_url(leader).replace("http://", "");
    let (status, _) = http(&address, &format!("POST /members/promote/{id}"));
    assert_eq!(status, 500);
    let list = members(&cluster.server(follower).client().with(&root), true).expect("a list");
    assert!(list.iter().any(|member| member.is_learner));
    let promoted = eventually("a promotion", || match promote(&root) {
        Err(Failure::Status(9, text)) if text.ends_with("in sync with leader") => None,
        response => Some(response),
    });
    assert!(promoted.expect("root may").members.iter().all(|member| !member.is_learner));
}

/// Before etcd 3.6, an alarm disabled permission checks.
#[test]
fn an_alarm_does_not_bypass_permissions() {
    let scratch = Scratch::new("alarm-users");
    let server = Launch::new(&scratch.data()).flags(&FLAGS).start();
    server.client().put(b"secret", b"v").expect("put");
    enable_with_users(&server.client());
    let root = server.client().with(&login(&server, "root"));
    let alice = server.client().with(&login(&server, "alice"));

    for kind in [pb::AlarmType::Nospace, pb::AlarmType::Corrupt] {
        for action in [AlarmAction::Activate, AlarmAction::Deactivate] {
            change_alarm(&root, action, 7, kind);
            assert_eq!(alice.get(b"secret"), Err(denied()), "{kind:?} {action:?}");
            assert_eq!(server.client().get(b"a"), Err(no_user()), "{kind:?} {action:?}");
        }
        assert_eq!(alice.delete(b"secret"), Err(denied()));
        alice.put(b"a", b"v").expect("permitted");
    }
    assert!(server.page("/health").contains("true"), "a probe needs no user");
}

#[test]
fn a_signed_token_outlives_the_member() {
    let scratch = Scratch::new("signed");
    let key = scratch.join("key");
    std::fs::write(&key, "a secret of the members").expect("a file");
    let token = format!("jwt,sign-method=HS256,priv-key={}", key.display());
    let launch = Launch::new(&scratch.data()).flags(&FLAGS).flags(&["--auth-token", &token]);
    let server = launch.start();
    enable_with_users(&server.client());
    let alice = login(&server, "alice");
    server.client().with(&alice).put(b"a", b"v").expect("permitted");
    drop(server.kill());
    let server = launch.start();
    let client = server.client().with(&alice);
    assert!(client.get(b"a").expect("permitted").is_some());
    assert_eq!(client.get(b"secret"), Err(denied()));
    let log = server.terminate().log();
    assert!(!log.contains(&alice) && !log.contains("a secret of the members"), "{log}");
}

#[test]
fn a_follower_promotes_for_a_user_with_a_certificate() {
    let mut cluster =
        with_one_leader("promote-by-certificate", 3, &[FLAGS[0], FLAGS[1], NO_HEALTH_CHECK]);
    let authority = Authority::new(&cluster.scratch);
    for (serial, name) in (1..).zip(["server", "root", "alice"]) {
        authority.sign(name, serial);
    }
    // The others have a leader while this member is away, so it returns as a follower.
    cluster.stop(0);
    cluster.put(1, "k");
    let secure = cluster.host.address(4001);
    let urls = format!("--listen-client-urls={},https://{secure}", cluster.endpoint(0));
    let launch = with(cluster.launch(0, 3, "existing"), &authority.flags(""));
    cluster.insert(0, launch.flags(&[&urls]).start());
    let id = add_learner(&cluster, 1, 3);
    enable_with_users(&cluster.server(0).client());

    let promote = |user: &str, id: u64| {
        let client = authority.client(Some(user), "h2").connect(&secure).expect("served");
        try_promote(&client, id)
    };
    let rejected = |error: api::Error| Err(Failure::Status(error.code() as _, error.to_string()));
    assert_eq!(promote("root", id), rejected(api::Error::LearnerNotReady));
    cluster.run(3, 4);
    assert_eq!(promote("alice", id), Err(denied()));
    let promoted = eventually("the promotion", || {
        let result = promote("root", id);
        (result != rejected(api::Error::LearnerNotReady)).then_some(result)
    });
    assert!(promoted.expect("promoted").members.iter().all(|member| !member.is_learner));
    assert_eq!(promote("root", id), rejected(api::Error::MemberNotLearner));
    assert_eq!(promote("root", id ^ 1), rejected(api::Error::MemberNotFound));
}

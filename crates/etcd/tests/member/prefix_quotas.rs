//! Tests per-prefix quotas from the perspective of tenants and operators.

use api::etcdserverpb as pb;
use api::etcdserverpb::alarm_request::AlarmAction::Activate;
use pb::request_op::Request;
use serde_json::json;
use testkit::etcd::{Client, Launch, Server, THREADS_VARIABLE};
use testkit::{Scratch, eventually, kv};

use crate::auth::{denied, enable_with_users, login};
use crate::auto_free::no_space;
use crate::live_settings::{post, set};
use crate::support::{assert_contains, change_alarm, grant};

fn wait_for_count(server: &Server) {
    let counting = || server.metrics().get("etcd_server_prefix_quota_counting").copied();
    eventually("the count", || counting() == Some(0.0));
}

#[test]
fn a_tenant_is_rejected_without_an_alarm_also_after_a_restart() {
    let scratch = Scratch::new("prefix-quotas");
    let launch = Launch::new(&scratch.data()).flags(&["--prefix-quotas=/t/* keys=2"]);
    let mut server = launch.start();
    for key in ["/t/a/1", "/t/a/2", "/t/a/2", "/t/b/1"] {
        server.client().put(key.as_bytes(), b"v").expect("a put");
    }
    server.wait_for_text("a prefix has reached its quota");
    server.terminate();
    let mut server = launch.start();
    wait_for_count(&server);
    let client = server.client();
    assert_eq!(client.put(b"/t/a/3", b"v"), Err(no_space()));
    server.wait_for_text("database space exceeded: a prefix is at its quota");
    let only = |request| vec![pb::RequestOp { request: Some(request) }];
    let put = Request::RequestPut(kv::put("/t/a/3", ""));
    let nested = Request::RequestTxn(pb::TxnRequest { failure: only(put), ..Default::default() });
    let txn = pb::TxnRequest { success: only(nested), ..Default::default() };
    assert_eq!(client.call::<pb::TxnResponse>("KV/Txn", &txn), Err(no_space()));
    assert!(client.status().errors.is_empty());
    assert_eq!(server.metrics()[r#"etcd_server_prefix_quota_refused_total{prefix="/t/a/"}"#], 2.0);
    client.delete(b"/t/a/1").expect("a deletion");
    client.put(b"/t/a/3", b"v").expect("there is room again");
    // The warning about the transaction was deferred, and must not wait for another rejection.
    server.wait_for_text("database space exceeded: a prefix is at its quota");
}

#[test]
fn rules_change_at_run_time_unless_they_are_wrong() {
    let scratch = Scratch::new("prefix-quotas-live");
    let overlapping = "/t1 keys=1,/t10 keys=1";
    let end = Launch::new(&scratch.data()).flags(&["--prefix-quotas", overlapping]).end();
    assert!(
        end.log().contains("/t1 and /t10 overlap") && !scratch.data().exists(),
        "{}",
        end.log()
    );
    let server = Launch::new(&scratch.data()).start();
    let client = server.client();
    client.put(b"/a/1", &[0; 2000]).expect("a put");
    assert!(!server.page("/metrics").contains("prefix_quota"));
    set(&server, &json!({"prefix-quotas": "/a/ bytes=1kB"}));
    wait_for_count(&server);
    let (status, text) = post(&server, &json!({"set": {"prefix-quotas": overlapping}}));
    assert!(status == 400 && text.contains("overlap"), "{text}");
    assert_eq!(client.put(b"/a/2", b""), Err(no_space()));
    set(&server, &json!({"prefix-quotas": "/a/ bytes=1kB report-only"}));
    eventually("a put", || client.put(b"/a/2", b"").ok());
}

#[test]
fn a_rejection_shows_another_user_nothing_about_the_keys() {
    let scratch = Scratch::new("prefix-quotas-users");
    let flags = ["--prefix-quotas=/a/ keys=1", "--bcrypt-cost=4"];
    let server = Launch::new(&scratch.data()).flags(&flags).start();
    wait_for_count(&server);
    let client = server.client();
    client.put(b"/a/1", b"").expect("a put");
    enable_with_users(&client);
    let put = |user, key: &[u8]| server.client().with(&login(&server, user)).put(key, b"");
    for key in [b"/a/1", b"/a/2"] {
        assert_eq!(put("alice", key), Err(denied()));
    }
    assert_eq!(put("root", b"/a/2"), Err(no_space()));
}

/// Calls `send` on 32 connections at once.
fn on_many_connections<T: Send>(server: &Server, send: impl Fn(Client) -> T + Sync) -> Vec<T> {
    std::thread::scope(|scope| {
        let clients: Vec<_> = (0..32).map(|_| server.client()).collect();
        let calls: Vec<_> =
            clients.into_iter().map(|client| scope.spawn(|| send(client))).collect();
        calls.into_iter().map(|call| call.join().expect("no panic")).collect()
    })
}

#[test]
fn values_that_many_connections_store_again_count_also_after_a_restart() {
    let scratch = Scratch::new("prefix-quotas-written");
    let flags = ["--prefix-quotas=/t/* written=2MB/24h"];
    let launch = Launch::new(&scratch.data()).flags(&flags).env(THREADS_VARIABLE, "4");
    let server = launch.start();
    server.client().put(b"/t/a/1", &vec![0; 500_000]).expect("a put");
    let copy = pb::PutRequest { key: "/t/a/1".into(), ignore_value: true, ..Default::default() };
    let send = |client: Client| client.call::<pb::PutResponse>("KV/Put", &copy).err();
    let failures: Vec<_> = on_many_connections(&server, send).into_iter().flatten().collect();
    // The fourth takes the total from 2 MB beyond the margin.
    assert_eq!(failures.len(), 32 - 4);
    assert!(failures.iter().all(|failure| *failure == no_space()), "{failures:?}");
    server.terminate();
    let server = launch.start();
    assert_eq!(server.client().put(b"/t/a/1", b""), Err(no_space()));
    server.client().put(b"/t/b/1", b"").expect("another tenant");
    server.terminate();
    std::fs::write(scratch.data().join("member/prefix-quotas"), "damaged").expect("a file");
    let server = launch.start();
    server.client().put(b"/t/a/1", b"").expect("the count has begun anew");
    assert_contains(&server.terminate().log(), "written= begins at zero");
}

#[test]
fn a_full_tenant_gets_no_lease_until_it_has_space() {
    let scratch = Scratch::new("prefix-quotas-leases");
    let flags = ["--prefix-quotas=a keys=1", "--bcrypt-cost=4"];
    let server = Launch::new(&scratch.data()).flags(&flags).start();
    wait_for_count(&server);
    enable_with_users(&server.client());
    let [alice, root] = ["alice", "root"].map(|user| server.client().with(&login(&server, user)));
    alice.put(b"a1", b"").expect("a put");
    assert_eq!(grant(&alice, 0, 3600).err(), Some(no_space()));
    grant(&root, 0, 3600).expect("root may write elsewhere");
    alice.delete(b"a1").expect("a deletion");
    grant(&alice, 0, 3600).expect("there is room again");
}

#[test]
fn the_log_says_when_leases_fill_the_database() {
    let scratch = Scratch::new("prefix-quotas-lease-log");
    let mut server = Launch::new(&scratch.data()).flags(&["--unsafe-no-fsync"]).start();
    let client = server.client();
    for _ in 0..1000 {
        grant(&client, 0, 3600).expect("a lease");
    }
    change_alarm(&client, Activate, 1, pb::AlarmType::Nospace);
    server.wait_for_text("leases fill the database");
}

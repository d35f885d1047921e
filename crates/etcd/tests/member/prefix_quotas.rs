//! Tests quotas by prefix as tenants and operators meet them.

use api::etcdserverpb as pb;
use pb::request_op::Request;
use serde_json::json;
use testkit::etcd::{Failure, Launch, Server};
use testkit::{Scratch, eventually};

use crate::auth::{add_users, enable, login};
use crate::auto_free::no_space;
use crate::live_settings::{post, set};

fn wait_for_count(server: &Server) {
    let counting = || server.metrics().get("etcd_server_prefix_quota_counting").copied();
    eventually("the count", || (counting() == Some(0.0)).then_some(()));
}

#[test]
fn a_tenant_is_refused_without_an_alarm_also_after_a_restart() {
    let scratch = Scratch::new("prefix-quotas");
    let launch = Launch::new(&scratch.data()).flags(&["--prefix-quotas=/t/* keys=2"]);
    let mut server = launch.start();
    for key in ["/t/a/1", "/t/a/2", "/t/a/2", "/t/b/1"] {
        server.client().put(key.as_bytes(), b"v").expect("a put");
    }
    server.wait_for_text("a prefix has reached its quota");
    server.terminate();
    let server = launch.start();
    wait_for_count(&server);
    let client = server.client();
    assert_eq!(client.put(b"/t/a/3", b"v"), Err(no_space()));
    let only = |request| vec![pb::RequestOp { request: Some(request) }];
    let put = Request::RequestPut(pb::PutRequest { key: "/t/a/3".into(), ..Default::default() });
    let nested = Request::RequestTxn(pb::TxnRequest { failure: only(put), ..Default::default() });
    let txn = pb::TxnRequest { success: only(nested), ..Default::default() };
    assert_eq!(client.call::<pb::TxnResponse>("KV/Txn", &txn), Err(no_space()));
    assert!(client.status().errors.is_empty());
    assert_eq!(server.metrics()[r#"etcd_server_prefix_quota_refused_total{prefix="/t/a/"}"#], 2.0);
    client.delete(b"/t/a/1").expect("a deletion");
    client.put(b"/t/a/3", b"v").expect("there is room again");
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
fn a_refusal_tells_another_user_nothing_about_the_keys() {
    let scratch = Scratch::new("prefix-quotas-users");
    let flags = ["--prefix-quotas=/a/ keys=1", "--bcrypt-cost=4"];
    let server = Launch::new(&scratch.data()).flags(&flags).start();
    let client = server.client();
    client.put(b"/a/1", b"").expect("a put");
    add_users(&client);
    enable(&client);
    let put = |user, key: &[u8]| server.client().with(&login(&server, user)).put(key, b"");
    for key in [b"/a/1", b"/a/2"] {
        assert_eq!(
            put("alice", key),
            Err(Failure::Status(7, api::Error::PermissionDenied.to_string()))
        );
    }
    assert_eq!(put("root", b"/a/2"), Err(no_space()));
}

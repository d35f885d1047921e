//! Tests the access log and `/debug/busy`.

use std::fs;
use std::io::Write as _;
use std::net::TcpStream;

use api::etcdserverpb as pb;
use api::etcdserverpb::request_op::Request::{RequestDeleteRange, RequestPut};
use rustix::process::Signal;
use serde_json::{Value, json};
use testkit::etcd::{Authority, Cluster, Launch, Server};
use testkit::{Host, Scratch, eventually, http, http_with, kv};

use crate::auth::{PASSWORD, enable_with_users, login};
use crate::support::{add_member, freeze, grant, with_client_tls, with_one_leader};

const HOSTILE_KEY: &[u8] = b"/a/b/\n\x1b[2J\"\xff";
const HOSTILE_TEXT: &str = r#"/a/b/\n\x1b[2J\"\xff"#;

/// Sends a request such as `POST /path` with more header lines and a body. Returns the response's
/// status and body.
pub(crate) fn request(server: &Server, line: &str, headers: &str, body: &str) -> (u16, String) {
    http_with(&server.address, line, headers, body)
}

pub(crate) fn logging(launch: Launch, scratch: &Scratch) -> Launch {
    launch.flags(&[
        "--bcrypt-cost=4",
        &format!("--access-log={}", scratch.join("access.log").display()),
    ])
}

/// The lines of the access log, without the fields that differ from run to run.
pub(crate) fn access_lines(scratch: &Scratch) -> Vec<Value> {
    let text = fs::read_to_string(scratch.join("access.log")).expect("the access log");
    assert!(!text.contains("secret") && !text.contains(PASSWORD), "{text}");
    let stable = |line: &str| {
        let mut line: serde_json::Map<_, _> = serde_json::from_str(line).expect("a line of JSON");
        assert!(
            line.remove("time")
                .is_some_and(|time| time.as_str().is_some_and(|text| text.ends_with('Z')))
        );
        assert_eq!(line.remove("microseconds").is_some(), line.contains_key("result"));
        if let Some(client) = line.get_mut("client") {
            *client = client
                .as_str()
                .and_then(|address| address.rsplit_once(':'))
                .expect("a port")
                .0
                .into();
        }
        Value::Object(line)
    };
    text.lines().map(stable).collect()
}

/// A line of a client on this machine that has succeeded, unless `fields` say otherwise.
fn line(method: &str, fields: Value) -> Value {
    let mut line = json!({"method": method, "client": "127.0.0.1", "result": "OK"});
    let Value::Object(fields) = fields else { panic!("an object") };
    fields.into_iter().for_each(|(name, value)| line[name] = value);
    line
}

#[test]
fn each_write_and_each_change_has_a_line_without_values_or_passwords() {
    let scratch = Scratch::new("access-log");
    let server = logging(Launch::new(&scratch.data()), &scratch).start();
    let client = server.client();
    client.put(HOSTILE_KEY, b"secret").expect("written");
    client.get(HOSTILE_KEY).expect("read");
    client.delete(HOSTILE_KEY).expect("deleted");
    let read_only = r#"{"success":[{"request_range":{"key":"YQ=="}}]}"#;
    let put = r#"{"success":[{"request_put":{"key":"YQ==","value":"c2VjcmV0"}}]}"#;
    for (path, body) in [
        ("kv/txn", read_only),
        ("kv/txn", put),
        ("lease/grant", r#"{"TTL":60,"ID":255}"#),
        ("maintenance/alarm", "{}"),
        ("cluster/member/add", r#"{"peerURLs":["http://127.0.0.1:1"],"isLearner":true}"#),
    ] {
        assert_eq!(request(&server, &format!("POST /v3/{path}"), "", body).0, 200, "{path}");
    }
    enable_with_users(&client);
    let alice = server.client().with(&login(&server, "alice"));
    alice.put(b"a", b"secret").expect("written");
    alice.put(b"z", b"secret").expect_err("denied");
    let root = server.client().with(&login(&server, "root"));
    let _: pb::AuthDisableResponse =
        root.call("Auth/AuthDisable", &pb::AuthDisableRequest {}).expect("disabled");
    drop((client, alice, root));
    server.terminate();

    let lines = access_lines(&scratch);
    let operations = json!([{"method": "KV/Put", "key": "a"}]);
    let added = json!({"peer_urls": ["http://127.0.0.1:1"], "member": lines[4]["member"].as_str().expect("an id")});
    let denied = "etcdserver: permission denied";
    let first = [
        line("KV/Put", json!({"key": HOSTILE_TEXT, "revision": 2})),
        line("KV/DeleteRange", json!({"key": HOSTILE_TEXT, "deleted": 1, "revision": 3})),
        line("KV/Txn", json!({"succeeded": true, "operations": operations, "revision": 4})),
        line("Lease/LeaseGrant", json!({"ttl": 60, "lease": "ff", "revision": 4})),
        line("Cluster/MemberAdd", added),
        line("Auth/UserAdd", json!({"target_user": "root", "revision": 4})),
    ];
    let granted = json!({"role": "alice", "permission": "READWRITE", "key": "a", "range_end": "b", "revision": 4});
    let last = [
        line("Auth/RoleGrantPermission", granted),
        line("Auth/AuthEnable", json!({"revision": 4})),
        line("KV/Put", json!({"user": "alice", "key": "a", "revision": 5})),
        line(
            "KV/Put",
            json!({"user": "alice", "key": "z", "result": "PermissionDenied", "error": denied}),
        ),
        line("Auth/AuthDisable", json!({"user": "root", "revision": 5})),
    ];
    assert_eq!(lines[..6], first);
    assert_eq!(lines[11..], last);
}

#[test]
fn reads_are_logged_on_request_with_the_name_in_the_certificate() {
    let scratch = Scratch::new("access-log-reads");
    let authority = Authority::new(&scratch);
    authority.sign("server", 1);
    authority.sign("ann", 2);
    let launch = logging(with_client_tls(Launch::new(&scratch.data()), &authority), &scratch);
    let server = launch.flags(&["--access-log-reads"]).start();
    let client = authority.client(Some("ann"), "h2").connect(&server.address).expect("connected");
    client.get(b"k").expect("read");
    let _: pb::WatchResponse =
        client.stream("Watch/Watch", &kv::watch("w", "", 0)).next().expect("created");
    drop(client);
    server.terminate();
    let expected = [
        line("KV/Range", json!({"certificate": "ann", "key": "k", "revision": 1})),
        json!({"method": "Watch/Watch", "client": "127.0.0.1", "certificate": "ann", "key": "w"}),
    ];
    assert_eq!(access_lines(&scratch), expected);
}

#[test]
fn a_write_whose_client_has_left_or_run_out_of_time_is_logged_with_its_revision() {
    let scratch = Scratch::new("access-log-late");
    // The leader keeps its role, and so the write, while the other member is stopped.
    let mut cluster = with_one_leader("access-log-late", 2, &[]);
    cluster.stop(0);
    cluster.insert(0, logging(cluster.launch(0, 2, "existing"), &scratch).start());
    cluster.make_leader(0);
    cluster.put(0, "early");
    freeze(cluster.server(1));
    let mut stream = TcpStream::connect(&cluster.server(0).address).expect("connect");
    let body = r#"{"key":"bGF0ZQ=="}"#;
    let head = format!("POST /v3/kv/put HTTP/1.1\r\nHost: etcd\r\nContent-Length: {}", body.len());
    write!(stream, "{head}\r\n\r\n{body}").expect("send");
    let wait_for = |predicate: &dyn Fn(&str) -> bool| {
        let is_counted = |(name, value): (String, f64)| predicate(&name) && value > 0.0;
        eventually("a metric", || cluster.server(0).metrics().into_iter().any(is_counted));
    };
    wait_for(&|name| name == "etcd_server_proposals_pending");
    drop(stream);
    wait_for(&|name| name.contains(r#"grpc_code="Canceled",grpc_method="Put""#));
    let short_deadline_put = r#"{"key":"aHVycmllZA=="}"#;
    let response =
        request(cluster.server(0), "POST /v3/kv/put", "Grpc-Timeout: 200m\r\n", short_deadline_put);
    assert_eq!(response.0, 504, "{response:?}");
    cluster.server(1).send(Signal::CONT);
    cluster.put(0, "later");
    cluster.take(0).terminate();
    let expected = [("late", 3), ("hurried", 4)]
        .map(|(key, revision)| line("KV/Put", json!({"key": key, "revision": revision})));
    // The connections may be on different threads, each of which adds its own lines.
    let mut lines = access_lines(&scratch);
    lines.sort_by_key(|line| line["revision"].as_i64());
    assert_eq!(lines[1..3], expected);
}

#[test]
fn each_key_that_changes_is_logged_as_a_put_or_a_deletion_by_whatever_way() {
    let scratch = Scratch::new("access-log-ways");
    let server = logging(Launch::new(&scratch.data()), &scratch).start();
    // The keys are a, b and c.
    let reads =
        json!({"request_txn": {"failure": vec![json!({"request_range": {"key": "YQ=="}}); 100]}});
    let nested = json!({"request_txn": {
        "success": [{"request_delete_range": {"key": "YQ=="}}],
        "failure": [{"request_put": {"key": "Yg=="}}],
    }});
    for (path, body) in [
        ("lease/grant", json!({"TTL": 60, "ID": 1})),
        ("kv/put", json!({"key": "YQ=="})),
        ("kv/txn", json!({"success": ([vec![reads; 11], vec![nested]].concat())})),
        ("kv/put", json!({"key": "Yg=="})),
        ("lock/unlock", json!({"key": "Yg=="})),
        ("election/campaign", json!({"name": "Yw==", "lease": 1, "value": "c2VjcmV0"})),
        ("election/resign", json!({"leader": {"key": "Yy8x", "lease": 1, "rev": 1}})),
        ("lease/revoke", json!({"ID": 1})),
    ] {
        let response = request(&server, &format!("POST /v3/{path}"), "", &body.to_string());
        assert_eq!(response.0, 200, "{path}: {response:?}");
    }
    server.terminate();
    let mut changes = Vec::new();
    for line in access_lines(&scratch) {
        assert_eq!(line["client"], "127.0.0.1");
        for op in std::iter::once(&line).chain(line["operations"].as_array().into_iter().flatten())
        {
            if op["method"] == "KV/Put" || op["method"] == "KV/DeleteRange" {
                changes.push(json!([line["revision"], op["method"], op["key"], line["step_of"]]));
            }
        }
    }
    let expected = [
        json!([2, "KV/Put", "a", null]),
        json!([3, "KV/DeleteRange", "a", null]),
        json!([4, "KV/Put", "b", null]),
        json!([5, "KV/DeleteRange", "b", "Lock/Unlock"]),
        json!([6, "KV/Put", "c/1", "Election/Campaign"]),
        json!([7, "KV/DeleteRange", "c/1", null]),
    ];
    assert_eq!(changes, expected);
}

#[test]
fn a_promotion_on_the_peer_port_is_logged_with_its_caller() {
    let scratch = Scratch::new("access-log-peer");
    let mut cluster = Cluster::start("access-log-peer", 1, &[]);
    cluster.take(0).terminate();
    cluster.insert(0, logging(cluster.launch(0, 1, "existing"), &scratch).start());
    let added = add_member(&cluster, 0, 1, true);
    let id = added.member.expect("a member").id;
    cluster.run(1, 2);
    let url = cluster.peer_url(0);
    let promote = format!("POST /members/promote/{id}");
    let is_promoted = || http(url.trim_start_matches("http://"), &promote).0 == 200;
    eventually("a promotion", is_promoted);
    cluster.take(0).terminate();
    let expected =
        line("Cluster/MemberPromote", json!({"port": "peer", "member": format!("{id:x}")}));
    assert_eq!(access_lines(&scratch).last(), Some(&expected));
}

#[test]
fn callers_without_credentials_get_few_and_short_lines_and_are_counted() {
    let scratch = Scratch::new("access-log-flood");
    let launch = logging(Launch::new(&scratch.data()), &scratch);
    let server = launch.flags(&["--unsafe-no-fsync", "--access-log-reads"]).start();
    let anonymous = server.client();
    enable_with_users(&anonymous);
    let alice = server.client().with(&login(&server, "alice"));
    let delete = kv::delete(vec![0; 1100], "");
    let txn = kv::txn(vec![RequestDeleteRange(delete); 3]);
    for _ in 0..300 {
        anonymous.call::<pb::TxnResponse>("KV/Txn", &txn).expect_err("refused");
    }
    alice.put(b"z", b"").expect_err("denied");
    alice.put(b"a", b"").expect("written");
    drop((anonymous, alice));
    server.terminate();
    let lines = access_lines(&scratch);
    let of = |method: &'static str| lines.iter().filter(move |line| line["method"] == method);
    assert!(
        of("KV/Txn").all(|line| line.get("operations").is_none() && line.to_string().len() < 1200)
    );
    let kinds = of("AccessLog/Omitted").map(|line| &line["kinds"][0]);
    let counted = kinds.filter(|kind| kind["request"] == "KV/Txn" && kind["host"] == "127.0.0.1");
    let omitted: u64 = counted.filter_map(|kind| kind["count"].as_u64()).sum();
    assert!(omitted > 100 && omitted + of("KV/Txn").count() as u64 == 300, "{omitted}");
    let results: Vec<_> = of("KV/Put").map(|line| &line["result"]).collect();
    assert_eq!(results, ["PermissionDenied", "OK"]);
}

#[test]
fn the_access_log_rotates_between_lines_and_loses_none() {
    let scratch = Scratch::new("access-log-rotation");
    let launch = logging(Launch::new(&scratch.data()), &scratch).flags(&["--unsafe-no-fsync"]);
    let server = launch.flags(&[r#"--access-log-rotation-config-json={"maxsize": 1}"#]).start();
    let client = server.client();
    for _ in 0..1200 {
        client.put(&[b'k'; 1000], b"").expect("written");
    }
    drop(client);
    server.terminate();
    let paths =
        fs::read_dir(scratch.path()).expect("a folder").map(|entry| entry.expect("a file").path());
    let files: Vec<_> = paths.filter_map(|path| fs::read_to_string(path).ok()).collect();
    assert_eq!(files.len(), 2);
    assert!(files.iter().all(|text| text.len() <= 1 << 20 && text.ends_with("}\n")));
    assert_eq!(files.concat().lines().count(), 1200);
}

#[test]
fn a_full_disk_under_the_access_log_is_reported_and_stops_nothing() {
    let scratch = Scratch::new("access-log-full");
    std::os::unix::fs::symlink("/dev/full", scratch.join("access.log")).expect("a link");
    let mut server = logging(Launch::new(&scratch.data()), &scratch).start();
    server.client().put(b"k", b"1").expect("written");
    server.wait_for(
        "cannot write the access log; requests are served without it until its disk takes lines again",
    );
    server.client().put(b"k", b"2").expect("written");
    let dropped = || server.metrics()["etcd_server_access_log_dropped_lines_total"];
    eventually("the count of lost lines", || dropped() == 2.0);
    assert!(server.terminate().errors().iter().any(|error| error.contains("No space left")));
}

#[test]
fn an_access_log_that_cannot_be_opened_rejects_the_start() {
    let scratch = Scratch::new("access-log-folder");
    fs::create_dir(scratch.join("access.log")).expect("a folder");
    let end = logging(Launch::new(&scratch.data()), &scratch).end();
    assert!(end.errors()[0].starts_with("cannot open the access log"), "{}", end.log());
    assert!(!scratch.data().join("member/wal").exists());
}

#[test]
fn the_busy_endpoint_ranks_keys_prefixes_and_clients_and_counts_watchers_and_leases() {
    let scratch = Scratch::new("busy");
    let server = Launch::new(&scratch.data()).start();
    let client = server.client();
    for _ in 0..100 {
        client.put(HOSTILE_KEY, b"").expect("written");
    }
    client.put(b"/large/value", &[0; 500_000]).expect("written");
    for id in 1..=2 {
        grant(&client, id, 600).expect("granted");
    }
    // These are more keys than the apply thread lists in one step.
    for batch in 0..12 {
        let put = |number| {
            let key = format!("/leased/{batch}-{number}").into();
            let put = pb::PutRequest { key, lease: 1 + batch % 2, ..Default::default() };
            RequestPut(put)
        };
        let txn = kv::txn((0..100).map(put));
        let _: pb::TxnResponse = client.call("KV/Txn", &txn).expect("written");
    }
    let mut streams =
        ["/w/x/1", "/w/x/2"].map(|key| client.stream("Watch/Watch", &kv::watch(key, "", 0)));
    streams
        .iter_mut()
        .for_each(|stream| drop(stream.next::<pb::WatchResponse>().expect("created")));

    let busy: Value = serde_json::from_str(&server.page("/debug/busy")).expect("JSON");
    let first = |what: &str, by: &str| busy[what][by][0]["name"].clone();
    assert_eq!(first("keys", "by_requests"), HOSTILE_TEXT);
    assert_eq!(first("keys", "by_bytes"), "/large/value");
    assert_eq!(first("prefixes", "by_requests"), "/a/b/");
    assert_eq!(first("clients", "by_time"), "127.0.0.1");
    assert_eq!(busy["watchers"], json!([{"prefix": "/w/x/", "watchers": 2}]));
    assert_eq!(busy["leases"], json!([{"prefix": "/leased/", "leases": 2, "keys": 1200}]));
    let slowest = busy["slowest"].as_array().expect("a list");
    let seconds: Vec<f64> =
        slowest.iter().filter_map(|request| request["seconds"].as_f64()).collect();
    assert!(seconds.len() == 20 && seconds.is_sorted_by(|a, b| a >= b), "{seconds:?}");
}

#[test]
fn a_failed_login_is_not_among_the_slowest_requests() {
    let scratch = Scratch::new("busy-logins");
    let server = Launch::new(&scratch.data()).start();
    for (path, body) in [("auth/authenticate", r#"{"name":"a"}"#), ("auth/enable", "{}")] {
        assert_ne!(request(&server, &format!("POST /v3/{path}"), "", body).0, 200);
    }
    let busy = server.page("/debug/busy");
    assert!(busy.contains("AuthEnable") && !busy.contains("Authenticate"), "{busy}");
}

#[test]
fn keys_and_settings_are_shown_only_to_root_and_never_at_the_metrics_port() {
    let scratch = Scratch::new("busy-users");
    let host = Host::reserve();
    let metrics = host.address(4001);
    let flags = ["--bcrypt-cost=4", &format!("--listen-metrics-urls=http://{metrics}")];
    let server = Launch::new(&scratch.data()).flags(&flags).start();
    let paths = ["GET /debug/busy", "GET /debug/settings"];
    assert_eq!(paths.map(|path| http(&metrics, path).0), [404, 404]);
    let statuses = |headers: &str| paths.map(|path| request(&server, path, headers, "").0);
    assert_eq!(statuses(""), [200, 200]);
    assert_eq!(statuses("Origin: http://example.com\r\n"), [403, 403]);
    enable_with_users(&server.client());
    let [alice, root] = ["alice", "root"].map(|user| login(&server, user));
    server.client().with(&alice).put(b"a", b"").expect("written");
    assert_eq!(statuses(""), [401, 401]);
    for (token, status) in [("forged.1", 401), (&alice, 403), (&root, 200)] {
        assert_eq!(statuses(&format!("Authorization: {token}\r\n")), [status; 2], "{token}");
    }
}

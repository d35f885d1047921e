//! Tests settings that change while a member runs.

use std::fs;

use api::etcdserverpb as pb;
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::activity::{access_lines, logging, request};
use crate::cluster::eventually;
use crate::support::{Launch, Scratch, Server};
use crate::tls_support::{Authority, with};

fn post(server: &Server, body: &Value) -> (u16, String) {
    request(server, "POST /debug/settings", "", &body.to_string())
}

fn set(server: &Server, values: &Value) {
    let (status, answer) = post(server, &json!({"set": values}));
    assert_eq!(status, 200, "{answer}");
}

fn value(server: &Server, name: &str) -> Value {
    let list: Value = serde_json::from_str(&server.page("/debug/settings")).expect("JSON");
    let mut settings = list["settings"].as_array().expect("a list").iter();
    settings.find(|it| it["name"] == name).expect("a setting")["value"].clone()
}

#[test]
fn log_level_warnings_compaction_and_quota_change_without_a_restart() {
    let scratch = Scratch::new("live-settings");
    let mut server = logging(Launch::new(&scratch.data()), &scratch).start();
    let client = server.client();
    set(
        &server,
        &json!({"warning-apply-duration": "1ns", "warning-unary-request-duration": "1ns"}),
    );
    client.put(b"k", b"1").expect("written");
    server.wait_for("apply request took too long");
    server.wait_for("request stats");
    let quiet = json!({"warning-apply-duration": "1h", "warning-unary-request-duration": "1h"});
    set(&server, &quiet);
    set(&server, &json!({"log-level": "debug", "access-log-reads": true}));
    client.get(b"k").expect("read");
    server.wait_for("request stats");
    set(&server, &json!({"log-level": "info", "access-log-reads": false}));

    let revision = client.put(b"k", b"2").expect("written");
    set(&server, &json!({"auto-compaction-retention": "100ms"}));
    let old = pb::RangeRequest { key: "k".into(), revision: revision - 1, ..Default::default() };
    eventually("a compaction", || client.call::<pb::RangeResponse>("KV/Range", &old).err());

    set(&server, &json!({"quota-backend-bytes": 1}));
    assert_eq!(client.status().db_size_quota, 1);
    assert_eq!(server.metrics()["etcd_server_quota_backend_bytes"], 1.0);
    client.put(b"k", b"3").expect_err("no space");
    drop(client);
    assert!(
        server.terminate().log().contains(r#""name":"quota-backend-bytes","from":"0","to":"1""#)
    );
    let lines = access_lines(&scratch);
    assert_eq!(lines.iter().filter(|line| line["method"] == "KV/Range").count(), 1);
    let changed = json!({"method": "Settings/Change", "client": "127.0.0.1", "settings": ["quota-backend-bytes=1"], "result": "OK"});
    assert!(lines.contains(&changed), "{lines:?}");
}

#[test]
fn a_raised_quota_makes_room_at_once() {
    let scratch = Scratch::new("live-quota");
    let server = Launch::new(&scratch.data()).flags(&["--quota-backend-bytes=200000"]).start();
    set(&server, &json!({"quota-backend-bytes": "20000000"}));
    server.client().put(b"k", &[0; 1_000_000]).expect("written");
}

#[test]
fn a_change_with_a_mistake_changes_nothing_and_says_why() {
    let scratch = Scratch::new("live-mistakes");
    let server = Launch::new(&scratch.data()).start();
    for (name, text, expected) in [
        ("data-dir", "x", "changing data-dir needs a restart"),
        ("log-levle", "x", r#"unknown setting "log-levle""#),
        ("quota-backend-bytes", "8GB", "expected a whole number"),
        ("warning-apply-duration", "", "expected a duration"),
        ("auto-compaction-mode", "\x1b", r#"unknown auto-compaction-mode "\u{1b}""#),
        ("cert-file", "x", "adding or removing one needs a restart"),
        ("access-log-reads", "true", "started with --access-log"),
    ] {
        let (status, answer) = post(&server, &json!({"set": {"log-level": "warn", name: text}}));
        assert!(status == 400 && answer.contains(expected), "{name}: {status} {answer}");
    }
    for body in [json!({}), json!([]), json!({"set": {"log-level": null}}), json!({"reload": true})]
    {
        assert_eq!(post(&server, &body).0, 400, "{body}");
    }
    assert_eq!(value(&server, "log-level"), "info");
}

#[test]
fn sighup_reads_the_configuration_file_again_and_names_what_needs_a_restart() {
    let scratch = Scratch::new("live-file");
    let write = |more: &str| {
        let urls = "listen-client-urls: http://127.0.0.1:0\nlisten-peer-urls: http://127.0.0.1:0";
        fs::write(scratch.join("etcd.yml"), format!("{urls}\n{more}\n")).expect("a file");
    };
    write("quota-backend-bytes: 5000000");
    let mut server = Launch::bare(scratch.path()).flags(&["--config-file=etcd.yml"]).start();
    write("quota-backend-bytes: [");
    server.send(Signal::HUP);
    server.wait_for("refused to change settings; all stay as they were");
    write("quota-backend-bytes: 6000000\nmax-txn-ops: 7\nmax-wals: 5");
    server.send(Signal::HUP);
    server.wait_for("a setting in the configuration file has changed, and needs a restart");
    assert_eq!(server.client().status().db_size_quota, 6_000_000);
    write("max-txn-ops: 7");
    let answer: Value =
        serde_json::from_str(&post(&server, &json!({"reload": true})).1).expect("JSON");
    let changed = json!([{"name": "quota-backend-bytes", "from": "6000000", "to": "0"}]);
    assert_eq!(answer, json!({"changed": changed, "need_restart": ["max-txn-ops"]}));
}

#[test]
fn other_certificate_files_take_over_at_the_ports_for_clients_and_peers() {
    let scratches = ["live-tls", "live-tls-later"].map(Scratch::new);
    let [old, new] = [0, 1].map(|at| Authority::new(&scratches[at]));
    for authority in [&old, &new] {
        authority.sign("server", 1);
        authority.sign("client", 2);
    }
    let peers = format!("{}:1006", crate::ports::own_host());
    let launch =
        with(Launch::new(&scratches[0].data()), &[old.flags(""), old.flags("peer-")].concat());
    let urls = [
        "--listen-client-urls=https://127.0.0.1:0",
        &format!("--listen-peer-urls=https://{peers}"),
    ];
    let server = launch.flags(&urls).start();
    let is_served = |authority: &Authority| {
        let client = authority.client(Some("client"), "http/1.1");
        [client.is_served(&server.address, "/health"), client.is_served(&peers, "/members")]
    };
    let open = old.client(Some("client"), "h2").connect(&server.address).expect("connected");
    let change = |peer_key: &str| {
        let values = json!({
            "cert-file": new.path("server.crt"), "peer-cert-file": new.path("server.crt"),
            "key-file": new.path("server.key"), "peer-key-file": peer_key,
            "trusted-ca-file": new.path("ca.crt"), "peer-trusted-ca-file": new.path("ca.crt"),
        });
        let head = http::Request::post("https://etcd/debug/settings").body(()).expect("a request");
        open.page(head, &json!({"set": values}).to_string()).0
    };
    assert_eq!(change(&old.path("server.key")), 400);
    assert_eq!((is_served(&old), is_served(&new)), ([true; 2], [false; 2]));
    assert_eq!(change(&new.path("server.key")), 200);
    assert_eq!((is_served(&old), is_served(&new)), ([false; 2], [true; 2]));
    open.put(b"k", b"v").expect("an open connection stays");
}

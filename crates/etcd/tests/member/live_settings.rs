//! Tests settings that change while a member runs.

use std::fs;

use api::etcdserverpb as pb;
use rustix::process::Signal;
use serde_json::{Value, json};
use testkit::etcd::{Authority, Launch, Server, with};
use testkit::{Host, Scratch, eventually};

use crate::activity::{access_lines, logging, request};
use crate::support::{configure, make_pipe};

pub(crate) fn post(server: &Server, body: &Value) -> (u16, String) {
    request(server, "POST /debug/settings", "", &body.to_string())
}

pub(crate) fn set(server: &Server, values: &Value) {
    let (status, response) = post(server, &json!({"set": values}));
    assert_eq!(status, 200, "{response}");
}

fn value(server: &Server, name: &str) -> Value {
    let list: Value = serde_json::from_str(&server.page("/debug/settings")).expect("JSON");
    let mut settings = list["settings"].as_array().expect("a list").iter();
    settings.find(|setting| setting["name"] == name).expect("a setting")["value"].clone()
}

#[test]
fn a_change_may_keep_a_mistake_of_the_start_but_adds_none() {
    let scratch = Scratch::new("live-mistakes");
    let flags = ["--auto-compaction-mode=revision", "--auto-compaction-retention=5m"];
    let server = Launch::new(&scratch.data()).flags(&flags).start();
    set(&server, &json!({"log-level": "warn"}));
    for (name, value) in [("auto-compaction-retention", "1h"), ("warning-apply-duration", "-1s")] {
        let (status, reason) = post(&server, &json!({"set": {name: value}}));
        assert!(status == 400 && reason.contains(name), "{status} {reason}");
    }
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

    assert_eq!(post(&server, &json!({"set": {"quota-backend-bytes": 1}, "force": true})).0, 200);
    assert_eq!(client.status().db_size_quota, 1);
    assert_eq!(server.metrics()["etcd_server_quota_backend_bytes"], 1.0);
    client.put(b"k", b"3").expect_err("no space");
    // An unchanged quota does not need `force`.
    set(&server, &json!({"log-level": "info", "quota-backend-bytes": "1B"}));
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
fn a_raised_quota_frees_space_at_once() {
    let scratch = Scratch::new("live-quota");
    let server = Launch::new(&scratch.data()).flags(&["--quota-backend-bytes=200000"]).start();
    set(&server, &json!({"quota-backend-bytes": "20MiB"}));
    assert_eq!(value(&server, "quota-backend-bytes"), "20971520");
    server.client().put(b"k", &[0; 1_000_000]).expect("written");
}

#[test]
fn values_are_shown_as_they_take_effect() {
    let scratch = Scratch::new("live-forms");
    let flags = ["--compaction-batch-limit=0x10", "--access-log-reads=T"];
    let server = logging(Launch::new(&scratch.data()), &scratch).flags(&flags).start();
    assert_eq!(value(&server, "quota-backend-bytes"), "2147483648");
    assert_eq!(value(&server, "compaction-batch-limit"), "16");
    assert_eq!(value(&server, "access-log-reads"), "true");
    let expected = json!({"compaction-batch-limit": "010", "access-log-reads": "True", "auto-compaction-retention": "7d"});
    let response: Value =
        serde_json::from_str(&post(&server, &json!({"set": expected})).1).expect("JSON");
    let changed = json!([
        {"name": "auto-compaction-retention", "from": "0", "to": "168h"},
        {"name": "compaction-batch-limit", "from": "16", "to": "8"},
    ]);
    assert_eq!(response["changed"], changed);
}

#[test]
fn a_change_with_an_error_changes_nothing_and_says_why() {
    let scratch = Scratch::new("live-mistakes");
    let server = Launch::new(&scratch.data()).start();
    for (name, text, expected) in [
        ("data-dir", "x", "changing data-dir needs a restart"),
        ("log-levle", "x", r#"unknown setting "log-levle"; did you mean log-level?"#),
        ("quota-backend-bytes", "8 gigs", "expected a whole number"),
        ("quota-backend-bytes", "1kB", "--force"),
        ("compaction-batch-limit", "1k", "expected a whole number"),
        ("enable-debug-pages", "false", "needs a restart"),
        ("allow-tls-path-changes", "true", "needs a restart"),
        ("warning-apply-duration", "", "expected a duration"),
        ("auto-compaction-mode", "\x1b", r#"unknown auto-compaction-mode "\u{1b}""#),
        ("cert-file", "x", "adding or removing one needs a restart"),
        ("access-log-reads", "true", "started with --access-log"),
    ] {
        let (status, response) = post(&server, &json!({"set": {"log-level": "warn", name: text}}));
        assert!(status == 400 && response.contains(expected), "{name}: {status} {response}");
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
    let write = |lines: &str| configure(&scratch, lines);
    let mut server = write("quota-backend-bytes: 5000000").start();
    write("quota-backend-bytes: [");
    server.send(Signal::HUP);
    server.wait_for("refused to change settings; all stay as they were");
    write("quota-backend-bytes: 6MB\nmax-txn-ops: 7\nmax-wals: 5");
    server.send(Signal::HUP);
    server.wait_for("a setting in the configuration file has changed, and needs a restart");
    assert_eq!(server.client().status().db_size_quota, 6_000_000);
    write("max-txn-ops: 7");
    let response: Value =
        serde_json::from_str(&post(&server, &json!({"reload": true})).1).expect("JSON");
    let changed = json!([{"name": "quota-backend-bytes", "from": "6000000", "to": "0"}]);
    assert_eq!(response, json!({"changed": changed, "need_restart": ["max-txn-ops"]}));

    write("quota-backend-bytes: 1\nlog-levle: warn");
    let (status, reason) = post(&server, &json!({"reload": true}));
    assert!(
        status == 400 && reason.contains("--force") && reason.contains("log-levle"),
        "{reason}"
    );
    server.wait_for("unrecognized key in the configuration file");
    let (_, response) = post(&server, &json!({"reload": true, "force": true}));
    assert!(response.contains(r#""unknown_keys":["log-levle"]"#), "{response}");
    assert_eq!(value(&server, "quota-backend-bytes"), "1");

    fs::remove_file(scratch.join("etcd.yml")).expect("removed");
    make_pipe(&scratch.join("etcd.yml"));
    let (status, reason) = post(&server, &json!({"reload": true}));
    assert!(status == 400 && reason.contains("not a regular file"), "{reason}");
}

#[test]
fn a_reload_that_exceeds_the_budget_is_refused_and_the_member_keeps_serving() {
    let scratch = Scratch::new("live-budget");
    let write = |lines: &str| configure(&scratch, lines);
    let server = write("quota-backend-bytes: 5000000").start();
    for (template, limit) in [
        ("x: &0 []\n|x: &№ [*←]\n|", "100 levels"),
        ("x: |[{a: |", "100 levels"),
        ("a: &a …\nhost-whitelist: [|*a,|]", "4194304 bytes"),
    ] {
        write(&testkit::fuzz::configuration::expand(template, 1_000_000));
        let (status, reason) = post(&server, &json!({"reload": true}));
        assert!(status == 400 && reason.contains(limit), "{template}: {reason}");
        assert_eq!(server.client().status().db_size_quota, 5_000_000);
    }
}

#[test]
fn other_certificate_files_take_over_at_the_ports_for_clients_and_peers() {
    let scratches = ["live-tls", "live-tls-later"].map(Scratch::new);
    let [old, new] = [0, 1].map(|at| Authority::new(&scratches[at]));
    for authority in [&old, &new] {
        authority.sign("server", 1);
        authority.sign("client", 2);
    }
    let host = Host::reserve();
    let peers = host.address(4001);
    let launch =
        with(Launch::new(&scratches[0].data()), &[old.flags(""), old.flags("peer-")].concat());
    let urls = [
        "--listen-client-urls=https://127.0.0.1:0",
        &format!("--listen-peer-urls=https://{peers}"),
    ];
    let server = launch.flags(&urls).flags(&["--allow-tls-path-changes"]).start();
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

#[test]
fn without_authentication_only_a_reload_changes_the_path_of_a_tls_file() {
    let scratch = Scratch::new("live-paths");
    let authority = Authority::new(&scratch);
    authority.sign("server", 1);
    authority.revoke(&[9]);
    let write = |crl: &str| {
        let files = format!(
            "{{cert-file: server.crt, key-file: server.key, trusted-ca-file: ca.crt, crl-file: '{crl}'}}"
        );
        let text = format!(
            "client-transport-security: {files}\npeer-transport-security: {files}\n\
             listen-client-urls: http://127.0.0.1:0,https://127.0.0.1:0\n\
             listen-peer-urls: https://127.0.0.1:0"
        );
        configure(&scratch, &text)
    };
    let server = write("").start();
    let names = ["cert-file", "key-file", "client-cert-file", "client-key-file", "trusted-ca-file"];
    let names = names.iter().flat_map(|name| [(*name).to_owned(), format!("peer-{name}")]);
    for name in names.chain(["client-crl-file", "peer-crl-file"].map(String::from)) {
        let (status, reason) = post(&server, &json!({"set": {&name: "other"}, "force": true}));
        assert!(status == 403 && reason.contains("--allow-tls-path-changes"), "{name}: {reason}");
    }
    set(&server, &json!({"cert-file": "server.crt"}));
    for (crl, status) in [("missing.crl", 400), ("revoked.crl", 200)] {
        write(crl);
        assert_eq!(post(&server, &json!({"reload": true})).0, status, "{crl}");
    }
    assert_eq!(post(&server, &json!({"set": {"client-crl-file": ""}})).0, 403);
    // A mistyped key does not disable the CRL.
    let text = fs::read_to_string(scratch.join("etcd.yml")).expect("a file");
    fs::write(scratch.join("etcd.yml"), text.replace("crl-file", "crl_file")).expect("a file");
    let (status, reason) = post(&server, &json!({"reload": true}));
    assert!(status == 400 && reason.contains("crl_file"), "{reason}");
    assert_eq!(value(&server, "client-crl-file"), "revoked.crl");
    write("");
    assert_eq!(post(&server, &json!({"reload": true})).0, 200);
    assert_eq!(value(&server, "client-crl-file"), "");
}

#[test]
fn a_tls_file_that_cannot_be_used_is_rejected_at_once() {
    let scratch = Scratch::new("live-bad-files");
    let authority = Authority::new(&scratch);
    authority.sign("server", 1);
    authority.sign("client", 2);
    authority.revoke(&[9]);
    make_pipe(&scratch.join("pipe"));
    fs::write(scratch.join("garbage"), "garbage").expect("a file");
    fs::write(scratch.join("empty"), "").expect("a file");
    fs::File::create(scratch.join("huge")).and_then(|file| file.set_len(1 << 32)).expect("a file");
    let mut flags = [authority.flags(""), authority.flags("peer-")].concat();
    flags.push("--listen-client-urls=https://127.0.0.1:0".to_owned());
    flags.push("--listen-peer-urls=https://127.0.0.1:0".to_owned());
    flags.push(format!("--client-crl-file={}", authority.path("revoked.crl")));
    let launch = with(Launch::new(&scratch.data()), &flags);
    let server = launch.env("ETCD_ALLOW_TLS_PATH_CHANGES", "true").start();
    let client = authority.client(Some("client"), "h2").connect(&server.address).expect("TLS");
    let assert_rejected = |name: &str, path: &str, expected_text: &str| {
        let head = http::Request::post("https://etcd/debug/settings").body(()).expect("a request");
        let (status, reason) = client.page(head, &json!({"set": {name: path}}).to_string());
        assert!(
            status == 400 && reason.contains(expected_text),
            "{name}={path}: {status} {reason}"
        );
    };
    let paths =
        ["missing", "pipe", "garbage", "empty", "huge", "."].map(|name| authority.path(name));
    for name in
        ["cert-file", "peer-key-file", "trusted-ca-file", "client-crl-file", "peer-crl-file"]
    {
        for path in paths.iter().map(String::as_str).chain(["/dev/zero"]) {
            assert_rejected(name, path, path);
        }
    }
    authority.sign_until("old", 2001);
    for name in ["cert-file", "peer-cert-file"] {
        assert_rejected(name, &authority.path("old.crt"), "certificate has expired");
    }
    // A change reads the other files of its side again, too.
    fs::copy(scratch.join("ca.crt"), scratch.join("other.crt")).expect("a file");
    fs::remove_file(scratch.join("revoked.crl")).expect("removed");
    assert_rejected("trusted-ca-file", &authority.path("other.crt"), "revoked.crl");
    authority.revoke(&[]);
    assert!(authority.client(Some("client"), "http/1.1").is_served(&server.address, "/health"));
    fs::remove_file(scratch.join("revoked.crl")).expect("removed");
    make_pipe(&scratch.join("revoked.crl"));
    assert_rejected("trusted-ca-file", &authority.path("other.crt"), "revoked.crl");
}

#[test]
fn a_key_from_a_pipe_stays_when_another_path_changes() {
    let scratch = Scratch::new("live-pipe");
    let authority = Authority::new(&scratch);
    authority.sign("server", 1);
    authority.revoke(&[9]);
    let pipe = scratch.join("server.key");
    let key = fs::read(&pipe).expect("a key");
    fs::remove_file(&pipe).expect("removed");
    make_pipe(&pipe);
    std::thread::spawn(move || fs::write(pipe, key).expect("written"));
    let launch = with(Launch::new(&scratch.data()), &authority.flags("peer-"));
    let flags = ["--allow-tls-path-changes", "--listen-peer-urls=https://127.0.0.1:0"];
    let server = launch.flags(&flags).start();
    set(&server, &json!({"peer-crl-file": authority.path("revoked.crl")}));
}

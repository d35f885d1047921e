//! Tests what operators see of self-healing: the metrics, `/debug/self-heal`, and the errors of
//! `Status`.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use testkit::etcd::{Launch, Server};
use testkit::{Scratch, eventually, http};

use crate::corruption::alter;
use crate::healing::filled_with;

fn page(server: &Server) -> Value {
    serde_json::from_str(&server.page("/debug/self-heal")).expect("JSON")
}

/// The endpoint's response, as soon as it has such a field.
fn status_when(server: &Server, pointer: &str, predicate: impl Fn(&Value) -> bool) -> Value {
    let has_field = |page: &Value| page.pointer(pointer).is_some_and(&predicate);
    eventually(pointer, || Some(page(server)).filter(has_field))
}

fn confirmed(server: &Server) -> Value {
    status_when(server, "/last_audit/verdict", |verdict| verdict == "confirmed")
}

/// The metrics of self-healing, without their prefix.
fn metrics(server: &Server) -> BTreeMap<String, f64> {
    let short = |name: String| Some(name.strip_prefix("etcd_server_self_heal_")?.to_owned());
    server.metrics().into_iter().filter_map(|(name, value)| Some((short(name)?, value))).collect()
}

#[test]
fn a_member_without_self_healing_says_so_and_has_no_such_metrics() {
    let scratch = Scratch::new("heal-status-off");
    let server = Launch::new(&scratch.data()).start();
    let page = page(&server);
    assert_eq!([&page["mode"], &page["last_audit"]], [&json!("off"), &Value::Null]);
    assert_eq!(metrics(&server), BTreeMap::new());
    assert_eq!(http(&server.address, "POST /debug/self-heal").0, 405);
}

#[test]
fn the_endpoint_and_the_metrics_show_the_last_hash_check_and_a_replacement() {
    let mut cluster = filled_with("heal-status-replaced", 3, &["--self-heal"]);
    assert_eq!(page(cluster.server(2))["replacements"], 0);
    let old = cluster.id(2);
    cluster.take(2).terminate();
    std::fs::remove_dir_all(cluster.data(2).join("member/wal")).expect("the log");
    let checked = ["--feature-gates=InitialCorruptCheck=true"];
    let server = cluster.launch(2, 3, "existing").flags(&checked).start();
    let new = format!("{:x}", server.client().status().header.expect("a header").member_id);

    let page = confirmed(&server);
    assert_eq!([&page["member_id"], &page["mode"]], [&json!(new), &json!("on")]);
    assert_eq!([&page["alarm"], &page["replacements"]], [&Value::Null, &json!(1)]);
    let last = &page["last_replacement"];
    assert_eq!([&last["old_id"], &last["new_id"]], [&json!(format!("{old:x}")), &json!(new)]);
    assert!(last["reason"].as_str().is_some_and(|text| text.contains("the log or")), "{page}");
    assert!(last["verified_at"].as_str().is_some_and(|text| text.ends_with('Z')), "{page}");
    assert_eq!(page["last_audit"]["revision"], 11);
    assert_eq!(page["repairs"], json!({ "pages": 0, "databases": 0 }));

    let is_confirmed = r#"last_audit_verdict{verdict="confirmed"}"#;
    let metrics = eventually("the verdict", || {
        Some(metrics(&server)).filter(|values| values[is_confirmed] > 0.0)
    });
    for (name, value) in [
        ("alarm", 0.0),
        ("dry_run", 0.0),
        ("last_audit_revision", 11.0),
        (r#"last_audit_verdict{verdict="outvoted"}"#, 0.0),
        (r#"audits_total{verdict="damaged"}"#, 0.0),
        ("replacements_total", 1.0),
    ] {
        assert_eq!(metrics[name], value, "{name}");
    }
    for name in [
        r#"audits_total{verdict="confirmed"}"#,
        "last_audit_timestamp_seconds",
        "last_replacement_timestamp_seconds",
    ] {
        assert!(metrics[name] > 0.0, "{name}");
    }
    assert_eq!(server.client().status().errors, [""; 0]);
}

#[test]
fn an_alarm_shows_in_the_status_and_leaves_the_liveness_check_alone() {
    let mut cluster = filled_with("heal-status-alarm", 3, &["--self-heal-dry-run"]);
    cluster.take(2).terminate();
    alter(&cluster.data(2));
    cluster.run(2, 3);
    let server = cluster.server(2);
    assert_eq!(status_when(server, "/alarm", Value::is_string)["mode"], "dry-run");
    eventually("the alarm in the status", || {
        let alarm = format!("self-heal: {}", page(server)["alarm"].as_str()?);
        server.client().status().errors.contains(&alarm).then_some(())
    });
    let metrics = metrics(server);
    assert_eq!(
        ["alarm", "dry_run", "replacements_total"].map(|name| metrics[name]),
        [1.0, 1.0, 0.0]
    );
    assert_eq!(http(&server.address, "GET /livez").0, 200);
    assert!(page(server)["alarm"].is_string());
    assert_eq!(page(cluster.server(0))["alarm"], Value::Null);
}

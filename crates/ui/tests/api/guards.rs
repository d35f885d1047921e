//! What the server rejects: foreign requests, writes without `--write`, and requests beyond its
//! limits.

use hyper::Method;
use serde_json::json;

use crate::support::{UiServer, b64, connect, fill, options, revision, run, run_with_ui};

#[test]
fn requests_need_the_token_and_the_own_host_and_origin() {
    run_with_ui(async |ui_server, client| {
        let other = UiServer::start(&client, options()).await;
        assert_eq!(ui_server.token.len(), 32);
        for (name, value, status) in [
            ("authorization", None, 401),
            ("authorization", Some("Bearer ".to_owned()), 401),
            ("authorization", Some(format!("Bearer {}", other.token)), 401),
            ("authorization", Some(format!("Bearer {}", &ui_server.token[..31])), 401),
            ("host", None, 403),
            ("host", Some(ui_server.host.replace("127.0.0.1", "example.test")), 403),
            ("origin", Some("null".to_owned()), 403),
            ("origin", Some(format!("http://{}", other.host)), 403),
            ("origin", None, 200),
        ] {
            let mut request = ui_server.request("session", "");
            request.headers_mut().remove(name);
            if let Some(value) = &value {
                request.headers_mut().insert(name, value.parse().expect("a value"));
            }
            assert_eq!(ui_server.send(request).await.status(), status, "{name}: {value:?}");
        }
    });
}

#[test]
fn files_need_no_token_and_carry_the_policy() {
    run_with_ui(async |ui_server, _| {
        for (path, status) in [("/", 200), ("/../Cargo.toml", 404), ("/api/session", 401)] {
            let mut request = ui_server.request("", "");
            *request.method_mut() = Method::GET;
            *request.uri_mut() = path.parse().expect("a path");
            request.headers_mut().remove("authorization");
            let response = ui_server.send(request).await;
            assert_eq!(response.status(), status, "{path}");
            let policy = response.headers()["content-security-policy"].to_str().expect("text");
            assert!(policy.starts_with("default-src 'none'") && !policy.contains("unsafe"));
            assert_eq!(response.headers()["cache-control"], "no-store");
        }
    });
}

#[test]
fn nothing_is_written_without_the_write_flag() {
    run(1, async |cluster| {
        let client = connect(cluster).await;
        let ui_server = UiServer::start(&client, ui::Options { write: false, ..options() }).await;
        fill(&client, "a/", 1).await;
        let preview = ui_server.preview("delete", "a/", "").await;
        assert_eq!(preview["keys"], 1);
        let request = json!({
            "key": b64("a/00000"), "value": "", "revision": 2, "mod_revision": 2, "plan": preview["plan"],
        });
        for route in
            ["put", "delete", "restore", "apply", "revoke", "compact", "defragment", "disarm"]
        {
            assert_eq!(ui_server.error_code(route, request.clone()).await, "read_only", "{route}");
        }
        assert_eq!(revision(&client).await, 2);
    });
}

#[test]
fn bad_and_excessive_requests_are_rejected() {
    run_with_ui(async |ui_server, _| {
        for (route, body, code) in [
            ("nothing", json!({}), "not_found"),
            ("list", json!({ "prefix": "!" }), "invalid"),
            ("value", json!({ "key": "" }), "invalid"),
            ("value", json!({ "key": "YQ==", "revision": i64::MAX }), "invalid"),
            ("put", json!({ "key": "YQ==", "value": "" }), "invalid"),
            (
                "put",
                json!({ "key": "YQ==", "value": b64(vec![0; 1600 << 10]), "mod_revision": 0 }),
                "too_large",
            ),
            (
                "put",
                json!({ "key": "YQ==", "value": b64(vec![0; 3 << 20]), "mod_revision": 0 }),
                "too_large",
            ),
            ("lease", json!({ "id": "zz" }), "invalid"),
            ("apply", json!({ "plan": "1" }), "not_found"),
        ] {
            let error = &ui_server.call(route, body).await["error"];
            assert_eq!(error["code"], code, "{route}: {error}");
        }
        let mut streams = Vec::new();
        for _ in 0..32 {
            streams.push(ui_server.open("events", json!({})).await);
        }
        assert_eq!(ui_server.error_code("events", json!({})).await, "busy");
    });
}

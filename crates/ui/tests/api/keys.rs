//! Search, values, writes, history and live changes.

use serde_json::{Value, json};

use crate::support::{UiServer, b64, field_of_each, fill, run_with_ui};

#[test]
fn a_large_value_is_truncated_but_downloaded_in_full() {
    run_with_ui(async |ui_server, client| {
        let key = b"<script>\xff\n";
        let value = Vec::from_iter((0..=255).cycle().take(1 << 20));
        client.put(key, value.clone()).await.expect("a put");
        let value_response = ui_server.call("value", json!({ "key": b64(key) })).await;
        assert_eq!(
            json!([
                value_response["text"],
                value_response["kind"],
                value_response["cut"],
                value_response["size"],
                value_response["source"]
            ]),
            json!([r"<script>\xff\n", "binary", true, 1 << 20, null])
        );
        assert_eq!(ui_server.bytes("download", json!({ "key": b64(key) })).await, value);
    });
}

#[test]
fn writes_check_the_revision_and_keep_the_lease() {
    run_with_ui(async |ui_server, client| {
        let lease = client.lease_grant(600).await.expect("a lease").id;
        client.put("a", "first").lease(lease).await.expect("a put");
        let at = |expected_revision| json!({ "key": b64("a"), "value": b64("second"), "revision": 2, "mod_revision": expected_revision });
        assert_eq!(ui_server.error_code("put", at(0)).await, "conflict");
        assert_eq!(ui_server.call("put", at(2)).await["revision"], 3);
        for route in ["put", "delete", "restore"] {
            assert_eq!(ui_server.error_code(route, at(2)).await, "conflict", "{route}");
        }
        assert_eq!(ui_server.call("restore", at(3)).await["revision"], 4);
        let value_response = ui_server.call("value", json!({ "key": b64("a") })).await;
        assert_eq!(
            json!([value_response["source"], value_response["lease"]]),
            json!(["first", format!("{lease:016x}")])
        );
        assert_eq!(ui_server.call("delete", at(4)).await["revision"], 5);
        assert_eq!(ui_server.error_code("put", at(4)).await, "conflict");
        assert_eq!(ui_server.call("restore", at(0)).await["revision"], 6);
    });
}

/// Writes and deletes a key at random between other writes, and compares its history with the
/// record of that after each compaction.
#[test]
fn history_is_exact_and_each_of_its_versions_can_be_read() {
    run_with_ui(async |ui_server, client| {
        let mut random = fastrand::Rng::with_seed(7);
        // Each change with its revision; a deletion has no value.
        let mut changes: Vec<(i64, Option<String>)> = Vec::new();
        for revision in 2..=90 {
            let exists = changes.last().is_some_and(|(_, value)| value.is_some());
            match random.u8(..6) {
                0 if exists => {
                    client.delete("a").await.expect("a deletion");
                    changes.push((revision, None));
                }
                1 => {
                    client.put("a", revision.to_string()).await.expect("a put");
                    changes.push((revision, Some(revision.to_string())));
                }
                _ => drop(client.put("other", "").await.expect("a put")),
            }
        }
        for compacted in [0, 25, 50, 75, 90] {
            if compacted > 0 {
                client.compact(compacted, true).await.expect("a compaction");
            }
            let first_kept = changes.iter().rposition(|(revision, _)| *revision <= compacted);
            let kept = changes[first_kept.unwrap_or(0)..].iter();
            let kept = kept.filter(|(revision, value)| *revision > compacted || value.is_some());
            let (mut found, end) = history(&ui_server).await;
            // Whether a member still reports a deletion at the revision of the compaction varies.
            found.retain(|(revision, value)| *revision != compacted || value.is_some());
            assert_eq!(found, Vec::from_iter(kept.rev().cloned()), "compacted at {compacted}");
            assert_eq!(end, if compacted == 0 { "created" } else { "compacted" });
        }
        let old = json!({ "key": b64("a"), "revision": changes[0].0 });
        assert_eq!(ui_server.error_code("value", old).await, "compacted");
    });
}

/// All pages of the history of the key `a`, with the values, and why it ends.
async fn history(ui_server: &UiServer) -> (Vec<(i64, Option<String>)>, Value) {
    let mut request = json!({ "key": b64("a"), "limit": 4 });
    let mut changes = Vec::new();
    loop {
        let page = ui_server.call("history", request.clone()).await;
        for entry in page["entries"].as_array().expect("a list") {
            let revision = entry["mod_revision"].as_i64().expect("a revision");
            let version = json!({ "key": b64("a"), "revision": revision });
            let value = ui_server.call("value", version).await["source"].as_str().map(String::from);
            assert_eq!(value.is_none(), entry["deleted"] == true, "{entry}");
            changes.push((revision, value));
        }
        if page["next"].is_null() {
            return (changes, page["end"].clone());
        }
        request["revision"] = page["next"].clone();
    }
}

#[test]
fn events_follow_a_listing_without_a_gap() {
    run_with_ui(async |ui_server, client| {
        let listing = ui_server.call("list", json!({ "prefix": b64("a/") })).await;
        client.put("b", "").await.expect("a put");
        client.put("a/1", "").await.expect("a put");
        let request = json!({ "prefix": b64("a/"), "revision": listing["revision"] });
        let mut events = ui_server.open("events", request.clone()).await;
        assert_eq!(events.next().await.expect("a line")["type"], "status");
        let line = events.find(|line| line["type"] == "changes").await;
        assert_eq!(field_of_each(&line["changes"], "text"), json!(["a/1"]));
        client.delete("a/1").await.expect("a deletion");
        let line = events.find(|line| line["type"] == "changes").await;
        assert_eq!(
            json!([field_of_each(&line["changes"], "deleted"), line["revision"]]),
            json!([[true], 4])
        );

        client.compact(4, false).await.expect("a compaction");
        assert_eq!(ui_server.error_code("events", request).await, "compacted");
    });
}

#[test]
fn the_search_finds_parts_of_names_in_order() {
    run_with_ui(async |ui_server, client| {
        fill(&client, "/many/", 300).await;
        for key in ["/a/API.json", "/a/json.api", "/z/api.json", "api"] {
            client.put(key, "").await.expect("a put");
        }
        let find = async |prefix: &str, parts: &[&str]| {
            let parts = Vec::from_iter(parts.iter().map(b64));
            search(&ui_server, json!({ "prefix": b64(prefix), "parts": parts })).await
        };
        assert_eq!(find("", &["api", "", "json"]).await, ["/a/API.json", "/z/api.json"]);
        assert_eq!(find("/a/", &["api"]).await, ["/a/API.json", "/a/json.api"]);
        assert_eq!(find("", &["00299"]).await, ["/many/00299"]);
        assert!(find("/a/", &["/a/"]).await.is_empty());
        let long = json!({ "prefix": "", "parts": [b64([b'a'; 2000])] });
        assert_eq!(ui_server.error_code("search", long).await, "too_large");
    });
}

#[test]
fn a_secret_is_sent_only_on_request() {
    run_with_ui(async |ui_server, client| {
        client.put("config", "password=hunter2").await.expect("a put");
        client.put("config", "moved to the vault").await.expect("a put");
        let mut request = json!({ "key": b64("config"), "revision": 2 });
        let hidden = ui_server.call("value", request.clone()).await;
        assert!(hidden["hidden"] == true && !hidden.to_string().contains("hunter2"), "{hidden}");
        request["reveal"] = true.into();
        let value_response = ui_server.call("value", request).await;
        assert_eq!(
            json!([value_response["hidden"], value_response["source"]]),
            json!([false, "password=hunter2"])
        );
    });
}

#[test]
fn a_time_to_live_makes_a_lease_only_if_the_key_is_written() {
    run_with_ui(async |ui_server, client| {
        let put = |ttl| json!({ "key": b64("a"), "value": "", "mod_revision": 0, "ttl": ttl });
        assert_eq!(ui_server.error_code("put", put(0)).await, "invalid");
        assert_eq!(ui_server.call("put", put(600)).await["revision"], 2);
        assert_eq!(ui_server.error_code("put", put(900)).await, "conflict");
        let leases = ui_server.call("leases", json!({})).await;
        assert_eq!(field_of_each(&leases["leases"], "granted_ttl"), json!([600]));

        let mut lease = ui_server.call("lease", json!({ "id": leases["leases"][0]["id"] })).await;
        let unseen =
            json!({ "key": b64("b"), "value": "", "mod_revision": 0, "lease": lease["id"] });
        ui_server.call("put", unseen).await;
        assert_eq!(ui_server.error_code("revoke", lease.clone()).await, "conflict");
        lease = ui_server.call("lease", lease).await;
        assert_eq!(ui_server.call("revoke", lease.clone()).await, json!({}));
        assert!(client.get("a").await.expect("a range").kvs.is_empty());
        assert_eq!(ui_server.error_code("revoke", lease).await, "not_found");
    });
}

#[test]
fn the_search_finds_parts_of_values_and_returns_only_names() {
    run_with_ui(async |ui_server, client| {
        fill(&client, "/many/", 300).await;
        let large = [&[b'a'; 1 << 20][..], b"b"].concat();
        for (key, value) in [
            ("/a/binary", &b"k8s\0\xff\x05NGINX:1"[..]),
            ("/a/large", &large),
            ("/a/nginx", b""),
            ("/a/password", b"nginx:opensesame"),
            ("/z/text", b"1, then nginx"),
        ] {
            client.put(key, value).await.expect("a put");
        }
        let find = async |prefix: &str, name: &str, parts: &[&[u8]]| {
            let parts = Vec::from_iter(parts.iter().map(b64));
            let request =
                json!({ "prefix": b64(prefix), "parts": [b64(name)], "value_parts": parts });
            search(&ui_server, request).await
        };
        assert_eq!(find("", "", &[b"Nginx"]).await, ["/a/binary", "/a/password", "/z/text"]);
        assert_eq!(find("", "", &[b"nginx", b"1"]).await, ["/a/binary"]);
        assert_eq!(find("/a/", "word", &[b"nginx"]).await, ["/a/password"]);
        assert_eq!(find("", "", &[b"\0\xff"]).await, ["/a/binary"]);
        assert_eq!(find("", "", &[b"299"]).await, ["/many/00299"]);
        assert_eq!(find("", "", &[&large[large.len() - 1000..]]).await, ["/a/large"]);
        assert!(find("", "", &[b"nginx", b"x"]).await.is_empty());

        let secret = json!({ "prefix": b64("/a/password"), "value_parts": [b64("nginx")] });
        let response = ui_server.call("search", secret).await.to_string();
        assert!(response.contains("/a/password") && !response.contains("opensesame"), "{response}");
        let long = json!({ "prefix": "", "value_parts": [b64([b'a'; 2000])] });
        assert_eq!(ui_server.error_code("search", long).await, "too_large");
    });
}

/// The keys of all pages of a search, of one key each.
async fn search(ui_server: &UiServer, mut request: Value) -> Vec<Value> {
    request["limit"] = json!(1);
    let mut matches = Vec::new();
    loop {
        let response = ui_server.call("search", request.clone()).await;
        matches.extend(
            field_of_each(&response["entries"], "text").as_array().expect("a list").clone(),
        );
        if response["cursor"].is_null() {
            return matches;
        }
        request["cursor"] = response["cursor"].clone();
    }
}

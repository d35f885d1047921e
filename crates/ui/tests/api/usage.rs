//! What fills the database, and freeing its space.

use serde_json::json;
use testkit::{PATIENCE, eventually_async};

use crate::support::{b64, connect, field_of_each, fill, revision, run, run_with_ui};

#[test]
fn history_fills_the_file_until_it_is_compacted_and_defragmented() {
    const MIB: u64 = 1 << 20;
    run_with_ui(async |ui_server, client| {
        fill(&client, "/small/", 10).await;
        for _ in 0..24 {
            client.put("/big", vec![0; 100_000]).await.expect("a put");
        }
        let usage = ui_server.call("usage", json!({ "prefix": b64("/"), "depth": 1 })).await;
        assert_eq!(
            usage["total"],
            json!({ "keys": 11, "bytes": 100_134, "writes": 34, "written": 0 })
        );
        assert_eq!(field_of_each(&usage["by_bytes"], "bytes"), json!([100_004, 130]));
        assert_eq!(field_of_each(&usage["by_keys"], "text"), json!(["/small/", "/big"]));
        assert_eq!(field_of_each(&usage["by_writes"], "writes"), json!([24, 10]));
        assert!(usage["file"]["history_and_overhead"].is_null(), "{usage}");

        // The database file lags behind the writes.
        let file_where = async |part: &str, predicate: fn(u64) -> bool| {
            eventually_async(&format!("{part} of the database file to change"), async || {
                let usage = ui_server.call("usage", json!({ "prefix": "" })).await;
                usage["file"][part].as_u64().filter(|bytes| predicate(*bytes))
            })
            .await
        };
        file_where("history_and_overhead", |bytes| bytes > 2 * MIB).await;
        let compaction = json!({ "revision": revision(&client).await });
        assert_eq!(ui_server.call("compact", compaction.clone()).await, json!({}));
        assert_eq!(ui_server.error_code("compact", compaction).await, "compacted");
        let member =
            json!({ "member": ui_server.call("cluster", json!({})).await["members"][0]["id"] });
        assert_eq!(ui_server.call("defragment", member).await, json!({}));
        file_where("size", |bytes| bytes < MIB).await;
        let unknown = ui_server.call("defragment", json!({ "member": "1" })).await;
        assert_eq!(unknown["error"]["code"], "not_found");
    });
}

#[test]
fn the_writes_in_the_history_include_deleted_keys_and_no_compacted_ones() {
    run_with_ui(async |ui_server, client| {
        for _ in 0..30 {
            client.put("/hot", "").await.expect("a put");
        }
        let compacted = revision(&client).await;
        client.compact(compacted, true).await.expect("a compaction");
        for prefix in ["/a-queue/", "/queue/", "/kept/"] {
            fill(&client, prefix, 10).await;
        }
        for prefix in ["/a-queue/0", "/queue/00001"] {
            client.delete(prefix).prefix().await.expect("a deletion");
        }
        let request = json!({ "prefix": b64("/"), "depth": 1, "history": true });
        let usage = ui_server.call("usage", request).await;
        let by_writes = |field| field_of_each(&usage["by_writes"], field);
        assert_eq!(by_writes("text"), json!(["/a-queue/", "/queue/", "/kept/", "/hot"]));
        assert_eq!(by_writes("writes"), json!([20, 11, 10, 1]));
        assert_eq!(by_writes("keys"), json!([0, 9, 10, 1]));
        assert_eq!(usage["writes_since"], compacted);
    });
}

#[test]
fn the_history_is_ranked_by_its_bytes() {
    run_with_ui(async |ui_server, client| {
        fill(&client, "/many/", 50).await;
        client.put("/queue/a", vec![0; 100_000]).await.expect("a put");
        client.delete("/queue/a").await.expect("a deletion");
        let request = json!({ "prefix": b64("/"), "depth": 1, "limit": 1, "history": true });
        let first = &ui_server.call("usage", request).await["by_writes"][0];
        assert_eq!((&first["text"], &first["written"]), (&json!("/queue/"), &json!(100_016)));
    });
}

#[test]
fn writes_during_the_scan_do_not_count_and_a_compaction_is_explained() {
    run(1, async |cluster| {
        let client = connect(cluster).await;
        fill(&client, "a/", 500).await;
        let endpoints = cluster.endpoints();
        // The first report of progress comes after the revision is chosen, and before any key is
        // read.
        let measure = async |compacts: bool| {
            let mut reports = Vec::new();
            let progress = |done, total| {
                if done == 0 {
                    write_from_another_thread(endpoints.clone(), compacts);
                }
                reports.push((done, total));
            };
            let request =
                ui::usage::Request { prefix: "".into(), depth: 1, rows: 5, history: false };
            (ui::usage::measure(&client, PATIENCE, None, &request, progress).await, reports)
        };
        let (usage, reports) = measure(false).await;
        assert_eq!(usage.expect("a result").total.keys, 500);
        assert!(reports.len() > 2 && reports.is_sorted(), "{reports:?}");
        assert_eq!(reports.last(), Some(&(500, 500)));
        let error = measure(true).await.0.expect_err("the revision is gone");
        assert!(error.contains("compacted while its keys were read"), "{error}");
    });
}

fn write_from_another_thread(endpoints: Vec<String>, compacts: bool) {
    let write = async move {
        let client = client::Client::connect(client::Config::new(endpoints)).await;
        let client = client.expect("a client");
        client.put("a/new", "").await.expect("a put");
        if compacts {
            client.compact(revision(&client).await, true).await.expect("a compaction");
        }
    };
    std::thread::spawn(|| testkit::etcd::embedded::run(write)).join().expect("no panic");
}

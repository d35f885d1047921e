//! Copying, renaming and deleting folders.

use serde_json::json;
use testkit::etcd::embedded::{self, TestCluster};
use testkit::in_time;

use crate::gate::{Gate, TRIGGER};
use crate::support::{
    connect, contents, field_of_each, fill, revision, run, run_with_ui, start_ui,
};

#[test]
fn folders_keep_their_bytes_and_leases() {
    run_with_ui(async |ui_server, client| {
        let lease = client.lease_grant(600).await.expect("a lease").id;
        fill(&client, "a/", 300).await;
        client.put(b"a/\xff\0", b"\xfe").lease(lease).await.expect("a put");
        for number in 0..4 {
            client.put(format!("a/large/{number}"), vec![number; 900 << 10]).await.expect("a put");
        }
        client.put("a0", "beside the folder").await.expect("a put");
        let original = contents(&client, "a/").await;
        for (operation, source, target) in
            [("copy", "a/", "b/"), ("rename", "b/", "c/"), ("delete", "a/", "")]
        {
            let preview = ui_server.preview(operation, source, target).await;
            assert_eq!(
                json!([preview["keys"], preview["sample"][49]["text"]]),
                json!([305, format!("{source}00049")])
            );
            let outcome = ui_server.apply(&preview, "stop").await;
            assert_eq!(
                json!([outcome["state"], outcome["done"]]),
                json!(["done", 305]),
                "{outcome}"
            );
            assert_eq!(ui_server.apply(&preview, "stop").await["error"]["code"], "not_found");
        }
        assert!(contents(&client, "c/").await == original);
        assert_eq!(contents(&client, "").await.len(), 306);
    });
}

#[test]
fn targets_that_are_too_large_for_one_response_are_compared_in_several() {
    run_with_ui(async |ui_server, client| {
        fill(&client, "a/", 6).await;
        for number in 0..5 {
            client.put(format!("b/{number:05}"), vec![0; 1 << 20]).await.expect("a put");
        }
        let preview = ui_server.preview("copy", "a/", "b/").await;
        assert_eq!(
            field_of_each(&preview["sample"], "action"),
            json!(["conflict", "conflict", "conflict", "conflict", "conflict", "create"])
        );
    });
}

#[test]
fn transactions_shrink_to_the_limits_of_the_member() {
    let cluster = TestCluster::start_with(1, |config| {
        config.max_txn_ops = 5;
        config.max_request_bytes = 100_000;
    });
    let cluster = cluster.expect("a cluster");
    embedded::run(async {
        let (ui_server, client) = start_ui(&cluster).await;
        for number in 0..70 {
            let size = if number < 60 { 1 } else { 60_000 };
            client.put(format!("a/{number:02}"), vec![number; size]).await.expect("a put");
        }
        let original = contents(&client, "a/").await;
        let outcome = ui_server.apply(&ui_server.preview("rename", "a/", "b/").await, "stop").await;
        assert_eq!(outcome["message"], "Renamed 70 keys.");
        assert!(contents(&client, "b/").await == original);
        assert_eq!(contents(&client, "a/").await, []);
    });
}

#[test]
fn overlapping_folders_are_rejected() {
    run_with_ui(async |ui_server, _| {
        for (operation, source, target) in [
            ("copy", "a/", "a/"),
            ("rename", "a/", "a/b/"),
            ("copy", "a/b/", "a/"),
            ("copy", "a/", ""),
            ("delete", "", ""),
        ] {
            assert_eq!(
                ui_server.preview(operation, source, target).await["error"]["code"],
                "invalid"
            );
        }
    });
}

#[test]
fn a_change_after_the_preview_stops_everything() {
    run_with_ui(async |ui_server, client| {
        fill(&client, "a/", 300).await;
        for (operation, key) in [
            ("rename", "a/00299"),
            ("rename", "a/new"),
            ("rename", "b/00299"),
            ("copy", "b/00299"),
            ("delete", "a/00299"),
            ("delete", "a/newer"),
        ] {
            let preview = ui_server.preview(operation, "a/", "b/").await;
            client.put(key, "changed").await.expect("a put");
            let before = revision(&client).await;
            let outcome = ui_server.apply(&preview, "overwrite").await;
            assert_eq!(
                json!([outcome["state"], field_of_each(&outcome["changed"], "text")]),
                json!(["conflict", [key]])
            );
            assert_eq!(revision(&client).await, before);
        }
        let preview = ui_server.preview("rename", "a/", "c/").await;
        client.delete("a/00200").await.expect("a deletion");
        assert_eq!(ui_server.apply(&preview, "stop").await["state"], "conflict");
        assert_eq!(contents(&client, "c/").await, []);
    });
}

#[test]
fn existing_keys_are_overwritten_only_on_request() {
    run_with_ui(async |ui_server, client| {
        fill(&client, "a/", 3).await;
        client.put("b/00000", "0").await.expect("a put");
        client.put("b/00001", "other").await.expect("a put");
        let preview = ui_server.preview("rename", "a/", "b/").await;
        assert_eq!(
            field_of_each(&preview["sample"], "action"),
            json!(["same", "conflict", "create"])
        );
        assert_eq!(ui_server.apply(&preview, "stop").await["state"], "conflict");
        assert_eq!(contents(&client, "a/").await.len(), 3);

        let outcome = ui_server.apply(&ui_server.preview("rename", "a/", "b/").await, "skip").await;
        assert_eq!(outcome["message"], "Renamed 2 keys. Skipped 1 key with a conflict.");
        assert_eq!(contents(&client, "a/").await, [("00001".into(), "1".into(), 0)]);
        assert_eq!(contents(&client, "b/").await[1].1, "other");

        ui_server.apply(&ui_server.preview("rename", "a/", "b/").await, "overwrite").await;
        assert_eq!(contents(&client, "b/").await[1].1, "1");
    });
}

/// The write comes between the first two transactions of the rename. It is not lost, and the
/// outcome matches the keys.
#[test]
fn a_write_during_a_rename_is_never_lost() {
    run(1, async |cluster| {
        let client = connect(cluster).await;
        let keys = ["a/00499", "a/00498x", "b/00499", "a/00000", "a/00000x"];
        for (round, key) in keys.into_iter().enumerate() {
            let source = format!("{round}a/");
            let target = format!("{round}b/");
            let key = format!("{round}{key}");
            let (gate, ui_server) = Gate::with_ui(cluster).await;
            fill(&client, &source, 500).await;
            client.put(format!("{source}00000"), TRIGGER).await.expect("a put");
            let preview = ui_server.preview("rename", &source, &target).await;
            let mut watcher = client.watch(format!("{target}00000")).await.expect("a watch");
            let stream = ui_server.open("apply", json!({ "plan": preview["plan"] })).await;
            let event = in_time("the first transaction", watcher.next()).await;
            event.expect("a response").expect("an event");
            client.put(key.clone(), "mine").await.expect("a put");
            gate.open();
            let outcome = stream.last().await;
            assert_eq!(client.get(key.clone()).await.expect("a range").kvs[0].value, "mine");
            let moved =
                contents(&client, &target).await.iter().filter(|pair| pair.1 != "mine").count();
            assert!(moved > 0 && outcome["state"] != "done", "{outcome}");
            assert_eq!(field_of_each(&outcome["changed"], "text"), json!([key]));
            assert_eq!(outcome["done"], moved);
        }
    });
}

#[test]
fn a_cancelled_rename_reports_its_progress() {
    run(1, async |cluster| {
        let client = connect(cluster).await;
        let (gate, ui_server) = Gate::with_ui(cluster).await;
        fill(&client, "a/", 500).await;
        client.put("a/00000", TRIGGER).await.expect("a put");
        let plan = json!({ "plan": ui_server.preview("rename", "a/", "b/").await["plan"] });
        let mut watcher = client.watch("b/00000").await.expect("a watch");
        let stream = ui_server.open("apply", plan.clone()).await;
        let event = in_time("the first transaction", watcher.next()).await;
        event.expect("a response").expect("an event");
        ui_server.call("cancel", plan).await;
        gate.open();
        let outcome = stream.last().await;
        let moved = contents(&client, "b/").await.len();
        assert!(moved < 500, "{outcome}");
        assert_eq!(contents(&client, "a/").await.len(), 500 - moved);
        assert_eq!(
            json!([outcome["state"], outcome["done"], outcome["last_key"]["text"]]),
            json!(["cancelled", moved, format!("a/{:05}", moved - 1)])
        );
    });
}

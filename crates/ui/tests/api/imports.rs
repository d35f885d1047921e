//! Exporting folders, and importing them again.

use bytes::Bytes;
use serde_json::{Value, json};

use crate::support::{Lines, UiServer, b64, contents, field_of_each, fill, run_with_ui};

async fn preview(ui_server: &UiServer, file: impl Into<Bytes>, target: Option<&str>) -> Value {
    let mut request = ui_server.request("preview-import", file);
    if let Some(target) = target {
        request.headers_mut().insert("x-target", b64(target).parse().expect("a value"));
    }
    Lines::of(ui_server.send(request).await).last().await
}

#[test]
fn an_export_round_trips_binary_keys_and_values() {
    run_with_ui(async |ui_server, client| {
        fill(&client, "a/", 200).await;
        for (key, value) in [
            (&b"a/"[..], &b""[..]),
            (b"a/\xff\0", b"\x80\r\n"),
            (b"a/\"\n\0", "ü\u{2028}\\".as_bytes()),
        ] {
            client.put(key, value).await.expect("a put");
        }
        let original = contents(&client, "a/").await;
        let previewed_plan = ui_server.preview("export", "a/", "").await;
        client.delete("a/").prefix().await.expect("a deletion");
        let file = ui_server
            .bytes("export", json!({ "prefix": b64("a/"), "revision": previewed_plan["revision"] }))
            .await;
        let windows =
            format!("\u{feff}{}", str::from_utf8(&file).expect("UTF-8").replace('\n', "\r\n"));
        let windows: Bytes = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for (file, target) in [(file, None), (windows, Some("b/"))] {
            let outcome = ui_server.apply(&preview(&ui_server, file, target).await, "stop").await;
            assert_eq!(outcome["message"], "Imported 203 keys.");
            assert_eq!(contents(&client, target.unwrap_or("a/")).await, original);
        }
    });
}

#[test]
fn a_write_after_the_export_is_a_conflict() {
    run_with_ui(async |ui_server, client| {
        fill(&client, "a/", 4).await;
        let file = ui_server.bytes("export", json!({ "prefix": b64("a/") })).await;
        let file =
            str::from_utf8(&file).expect("UTF-8").replace(r#""value":"1""#, r#""value":"edited""#);
        client.put("a/00002", "theirs").await.expect("a put");
        client.delete("a/00003").await.expect("a deletion");
        let values =
            async || Vec::from_iter(contents(&client, "a/").await.into_iter().map(|pair| pair.1));

        let previewed_plan = preview(&ui_server, file.clone(), None).await;
        assert_eq!(
            field_of_each(&previewed_plan["sample"], "action"),
            json!(["same", "update", "conflict", "create"])
        );
        assert_eq!(field_of_each(&previewed_plan["conflicts"], "text"), json!(["a/00002"]));
        assert_eq!(
            ui_server.call("apply", json!({ "plan": previewed_plan["plan"] })).await["state"],
            "conflict"
        );
        assert_eq!(values().await, ["0", "1", "theirs"]);

        let previewed_plan = preview(&ui_server, file.clone(), None).await;
        client.put("a/00002", "theirs again").await.expect("a put");
        assert_eq!(ui_server.apply(&previewed_plan, "overwrite").await["state"], "conflict");
        assert_eq!(values().await, ["0", "1", "theirs again"]);

        assert_eq!(
            ui_server.apply(&preview(&ui_server, file, None).await, "skip").await["skipped"],
            1
        );
        assert_eq!(values().await, ["0", "edited", "theirs again", "3"]);
    });
}

#[test]
fn another_cluster_with_the_same_id_and_revisions_has_conflicts() {
    run_with_ui(async |ui_server, client| {
        client.put("a/1", "ours").await.expect("a put");
        let file = ui_server.bytes("export", json!({ "prefix": b64("a/") })).await;
        let mut file: Value = serde_json::from_slice(&file).expect("JSON");
        client.put("b/1", "theirs").await.expect("a put");
        let other = ui_server.bytes("export", json!({ "prefix": b64("b/") })).await;
        let other: Value = serde_json::from_slice(&other).expect("JSON");
        // This is what the other cluster would have exported.
        for field in ["value", "digest"] {
            file["keys"][0][field] = other["keys"][0][field].clone();
        }
        let previewed_plan = preview(&ui_server, file.to_string(), None).await;
        assert_eq!(field_of_each(&previewed_plan["sample"], "action"), json!(["conflict"]));
    });
}

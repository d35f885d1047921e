//! Members, leases, users, and what happens when members stop.

use std::time::Duration;

use client::auth::{KeyRange, PermissionType};
use client::{Client, Compare, Comparison, Config, Put};
use serde_json::{Value, json};
use testkit::eventually_async;

use crate::support::{UiServer, b64, connect, field_of_each, options, run, run_with_ui, start_ui};

/// Waits until the overview shows a leader and this many of three members. Returns the overview.
async fn wait_for_responding(ui_server: &UiServer, count: usize) -> Value {
    eventually_async(&format!("{count} members to respond"), async || {
        let overview = ui_server.call("cluster", json!({})).await;
        let members = overview["members"].as_array().expect("members");
        let up = members.iter().filter(|member| member["error"].is_null()).count();
        (members.len() == 3 && up == count && overview["error"].is_null()).then_some(overview)
    })
    .await
}

#[test]
fn the_ui_survives_a_member_failure() {
    run(3, async |cluster| {
        let (ui_server, client) = start_ui(cluster).await;
        // A change of the leader leaves the outcome of a write unknown.
        let is_new = Compare::version("a/0", Comparison::Equal, 0);
        let puts = ["a/0", "a/1", "a/2"].map(|key| Put::new(key, ""));
        let txn = puts.into_iter().fold(client.txn().when(is_new), client::Txn::then);
        eventually_async("the writes", async || txn.clone().await.is_ok()).await;
        let overview = wait_for_responding(&ui_server, 3).await;
        assert_eq!(overview["database"]["quota"], 2_u64 << 30);
        let busy = ui_server.call("busy", json!({})).await;
        assert!(busy["members"][2]["busy"]["total"].is_object(), "{busy}");

        cluster.stop(2);
        wait_for_responding(&ui_server, 2).await;
        let list = json!({ "prefix": b64("a/") });
        for _ in 0..6 {
            assert_eq!(
                field_of_each(&ui_server.call("list", list.clone()).await["entries"], "version"),
                json!([1, 1, 1])
            );
        }
    });
}

#[test]
fn the_ui_reports_quorum_loss() {
    run(3, async |cluster| {
        let (ui_server, client) = start_ui(cluster).await;
        let short_timeout =
            UiServer::start(&client, ui::Options { timeout: Duration::from_secs(1), ..options() })
                .await;
        wait_for_responding(&ui_server, 3).await;
        cluster.stop(2);
        cluster.stop(1);
        let listing = short_timeout.call("list", json!({ "prefix": b64("a/") })).await;
        assert_eq!(listing["error"]["code"], "unavailable");
        eventually_async("the doctor's verdict", async || {
            short_timeout.call("health", json!({})).await["verdict"] == "critical"
        })
        .await;
        eventually_async("the loss of the quorum", async || {
            ui_server.call("cluster", json!({})).await["error"].is_string()
        })
        .await;
    });
}

#[test]
fn leases_are_paged() {
    run_with_ui(async |ui_server, client| {
        for id in [-1, 10, 11] {
            client.lease_grant(600).id(id).await.expect("a lease");
        }
        client.put("held", "").lease(-1).await.expect("a put");
        let first = ui_server.call("leases", json!({ "limit": 2 })).await;
        assert_eq!(
            json!([first["total"], field_of_each(&first["leases"], "id")]),
            json!([3, ["-000000000000001", "000000000000000a"]])
        );
        let second = ui_server.call("leases", json!({ "cursor": first["cursor"] })).await;
        assert_eq!(
            json!([second["cursor"], field_of_each(&second["leases"], "granted_ttl")]),
            json!([null, [600]])
        );
        let lease = ui_server.call("lease", json!({ "id": first["leases"][0]["id"] })).await;
        assert_eq!(field_of_each(&lease["keys"], "text"), json!(["held"]));
        assert_eq!(ui_server.error_code("lease", json!({ "id": "c" })).await, "not_found");
    });
}

#[test]
fn a_restricted_user_sees_what_the_roles_allow() {
    const USER: &str = "<script>";
    run(1, async |cluster| {
        let client = connect(cluster).await;
        for key in ["/app/a", "/app/b/c", "/one", "/one2", "/secret/a"] {
            client.put(key, "").await.expect("a put");
        }
        for (user, role) in [("root", "root"), (USER, "reader")] {
            client.user_add(user, "password").await.expect("a user");
            client.role_add(role).await.expect("a role");
            client.user_grant_role(user, role).await.expect("granted");
        }
        for (keys, access) in [
            (KeyRange::prefix("/app/"), PermissionType::Read),
            (KeyRange::key("/one"), PermissionType::Readwrite),
            (KeyRange::prefix("/secret/"), PermissionType::Write),
        ] {
            client.role_grant_permission("reader", keys, access).await.expect("granted");
        }
        client.auth_enable().await.expect("enabled");
        let credentials = async |user: &str| {
            let config = Config::new(cluster.endpoints()).user(user, "password");
            let client = Client::connect(config).await.expect("a client");
            (
                UiServer::start(&client, ui::Options { user: Some(user.to_owned()), ..options() })
                    .await,
                client,
            )
        };
        let (ui_server, _) = credentials(USER).await;
        let (root_ui, root) = credentials("root").await;

        for (prefix, names, restricted) in [
            ("", json!(["/"]), true),
            ("/", json!(["app/", "one"]), true),
            ("/app/", json!(["a", "b/"]), false),
        ] {
            let listing = ui_server.call("list", json!({ "prefix": b64(prefix) })).await;
            assert_eq!(
                json!([field_of_each(&listing["entries"], "name"), listing["restricted"]]),
                json!([names, restricted])
            );
        }
        for key in ["/app/a", "/secret/a"] {
            root.put(key, "text").await.expect("a put");
        }
        let search_result =
            ui_server.call("search", json!({ "prefix": "", "value_parts": [b64("text")] })).await;
        assert_eq!(field_of_each(&search_result["entries"], "text"), json!(["/app/a"]));
        let usage = ui_server.call("usage", json!({ "prefix": "" })).await;
        assert_eq!(json!([usage["restricted"], usage["total"]["keys"]]), json!([true, 3]));
        assert!(usage["file"]["history_and_overhead"].is_null(), "{usage}");
        for route in ["list", "export", "count", "usage"] {
            assert_eq!(
                ui_server.error_code(route, json!({ "prefix": b64("/secret/") })).await,
                "denied"
            );
        }
        let mut events = ui_server.open("events", json!({})).await;
        assert_eq!(events.next().await.expect("a line")["type"], "status");
        root.put("/secret/b", "").await.expect("a put");
        root.put("/one", "").await.expect("a put");
        assert_eq!(
            field_of_each(&events.find(|line| line["type"] == "changes").await["changes"], "text"),
            json!(["/one"])
        );

        let outcome =
            ui_server.apply(&ui_server.preview("delete", "/app/", "").await, "stop").await;
        assert_eq!(
            json!([outcome["state"], outcome["done"], outcome["uncertain"]]),
            json!(["failed", 0, 0])
        );

        let restricted_view = ui_server.call("auth", json!({})).await;
        assert_eq!(
            json!([
                restricted_view["restricted"],
                field_of_each(&restricted_view["users"], "name")
            ]),
            json!([true, [USER]])
        );
        assert_eq!(
            field_of_each(&restricted_view["roles"][0]["permissions"], "scope"),
            json!(["prefix", "key", "prefix"])
        );
        let all = root_ui.call("auth", json!({})).await;
        assert_eq!(
            json!([all["enabled"], field_of_each(&all["users"], "name")]),
            json!([true, [USER, "root"]])
        );

        let anonymous = UiServer::start(&client, options()).await;
        assert_eq!(anonymous.error_code("list", json!({ "prefix": "" })).await, "denied");
    });
}

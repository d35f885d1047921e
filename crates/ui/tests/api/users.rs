//! RBAC changes: what they do, who may make them, and which are rejected.

use client::{Client, Config, EtcdError};
use serde_json::{Value, json};
use testkit::etcd::embedded::TestCluster;

use crate::support::{UiServer, b64, connect, field_of_each, options, run};

fn managing(user: Option<&str>) -> ui::Options {
    ui::Options { manage_users: true, user: user.map(str::to_owned), ..options() }
}

async fn authenticate(cluster: &TestCluster, user: &str, password: &str) -> client::Result<Client> {
    let client = Client::connect(Config::new(cluster.endpoints()).user(user, password)).await?;
    client.user_get(user).await?;
    Ok(client)
}

/// Enables authentication with the users root and admin, who both have the root role. Returns a web
/// UI authenticated as admin.
async fn open_as_admin(cluster: &TestCluster) -> UiServer {
    let client = connect(cluster).await;
    let ui_server = UiServer::start(&client, managing(None)).await;
    change(&ui_server, json!({ "action": "add_role", "role": "root" })).await;
    for user in ["root", "admin"] {
        change(&ui_server, json!({ "action": "add_user", "user": user, "password": "first" }))
            .await;
        change(&ui_server, json!({ "action": "grant_role", "user": user, "role": "root" })).await;
    }
    client.auth_enable().await.expect("enabled");
    let admin = authenticate(cluster, "admin", "first").await.expect("a login");
    UiServer::start(&admin, managing(Some("admin"))).await
}

async fn change(ui_server: &UiServer, request: Value) {
    assert_eq!(ui_server.call("change-auth", request.clone()).await, json!({}), "{request}");
}

fn grant(access: &str, keys: &Value) -> Value {
    json!({ "action": "grant_permission", "role": "app", "access": access, "keys": keys })
}

#[test]
fn a_user_gets_and_loses_access() {
    run(1, async |cluster| {
        let ui_server = open_as_admin(cluster).await;
        let grant_role = json!({ "action": "grant_role", "user": "ann", "role": "app" });
        for request in [
            json!({ "action": "add_user", "user": "ann", "password": "first" }),
            json!({ "action": "add_user", "user": "service" }),
            json!({ "action": "add_role", "role": "app" }),
            grant("read", &json!({ "scope": "prefix", "key": b64("/app/") })),
            grant_role.clone(),
        ] {
            change(&ui_server, request).await;
        }
        assert!(authenticate(cluster, "service", "").await.is_err());
        let ann = authenticate(cluster, "ann", "first").await.expect("a login");
        let can_read_and_write =
            async || (ann.get("/app/a").await.is_ok(), ann.put("/app/a", "").await.is_ok());
        assert_eq!(can_read_and_write().await, (true, false));
        for (request, expected) in [
            (grant("write", &json!({ "scope": "prefix", "key": b64("/app/") })), (false, true)),
            (json!({ "action": "revoke_role", "user": "ann", "role": "app" }), (false, false)),
            (grant_role, (false, true)),
            (grant("readwrite", &json!({ "scope": "all" })), (true, true)),
            (json!({ "action": "delete_role", "role": "app" }), (false, false)),
        ] {
            change(&ui_server, request.clone()).await;
            assert_eq!(can_read_and_write().await, expected, "{request}");
        }

        change(
            &ui_server,
            json!({ "action": "change_password", "user": "ann", "password": "second" }),
        )
        .await;
        let rejection = authenticate(cluster, "ann", "first").await.expect_err("the old password");
        assert!(rejection.is(EtcdError::AuthFailed), "{rejection}");
        authenticate(cluster, "ann", "second").await.expect("a login");
        change(&ui_server, json!({ "action": "delete_user", "user": "ann" })).await;
        assert!(authenticate(cluster, "ann", "second").await.is_err());
    });
}

#[test]
fn a_permission_of_each_scope_is_listed_and_revoked() {
    run(1, async |cluster| {
        let ui_server = UiServer::start(&connect(cluster).await, managing(None)).await;
        change(&ui_server, json!({ "action": "add_role", "role": "app" })).await;
        let listed =
            async || ui_server.call("auth", json!({})).await["roles"][0]["permissions"].take();
        for scope in ["key", "prefix", "range", "from", "all"] {
            let keys = json!({ "scope": scope, "key": b64(b"a\xff"), "end": b64("c") });
            change(&ui_server, grant("read", &keys)).await;
            let permissions = listed().await;
            assert_eq!(field_of_each(&permissions, "scope"), json!([scope]));
            let key = &permissions[0]["key"];
            let end = &permissions[0]["range_end"];
            let revoke = json!({ "action": "revoke_permission", "role": "app", "key": key, "range_end": end });
            change(&ui_server, revoke).await;
            assert_eq!(listed().await, json!([]));
        }
    });
}

#[test]
fn invalid_requests_and_lockouts_are_rejected_and_change_nothing() {
    run(1, async |cluster| {
        let ui_server = open_as_admin(cluster).await;
        change(&ui_server, json!({ "action": "add_user", "user": "ann", "password": "first" }))
            .await;
        change(&ui_server, json!({ "action": "add_role", "role": "app" })).await;
        let before = ui_server.call("auth", json!({})).await;
        assert_eq!(field_of_each(&before["users"], "protected"), json!([true, false, true]));
        let lockouts = ["root", "admin"].into_iter().flat_map(|user| {
            [
                json!({ "action": "change_password", "user": user, "password": "second" }),
                json!({ "action": "revoke_role", "user": user, "role": "root" }),
                json!({ "action": "delete_user", "user": user }),
            ]
        });
        let invalid_requests = [
            (json!({ "action": "delete_role", "role": "root" }), "lock you out"),
            (json!({ "action": "add_user", "user": "ann", "password": "a" }), "already exists"),
            (json!({ "action": "add_user", "user": "", "password": "a" }), "name is empty"),
            (json!({ "action": "add_user", "user": "bob", "password": "" }), "password is empty"),
            (json!({ "action": "add_user", "user": "bob", "pasword": "a" }), "unknown field"),
            (json!({ "action": "change_password", "user": "ann", "password": "" }), "is empty"),
            (json!({ "action": "grant_role", "user": "ann", "role": "none" }), "not found"),
            (json!({ "action": "disable" }), "unknown variant"),
            (grant("read", &json!({ "scope": "prefix", "key": "" })), "key is empty"),
            (grant("read", &json!({ "scope": "from", "key": "" })), "key is empty"),
            (
                grant("read", &json!({ "scope": "range", "key": "YQ==", "end": "AA==" })),
                "come after",
            ),
        ];
        for (request, reason) in
            lockouts.map(|request| (request, "lock you out")).chain(invalid_requests)
        {
            let response = ui_server.call("change-auth", request.clone()).await.to_string();
            assert!(response.contains(reason), "{request}: {response}");
        }
        assert_eq!(ui_server.call("auth", json!({})).await, before);
        for user in ["root", "admin", "ann"] {
            authenticate(cluster, user, "first").await.expect("the first password");
        }
    });
}

#[test]
fn a_change_needs_both_flags_and_the_role_root() {
    run(1, async |cluster| {
        let ui_server = open_as_admin(cluster).await;
        change(&ui_server, json!({ "action": "add_user", "user": "ann", "password": "first" }))
            .await;
        let before = ui_server.call("auth", json!({})).await;
        for (user, write, manage_users, code) in [
            ("root", true, false, "read_only"),
            ("root", false, true, "read_only"),
            ("ann", true, true, "denied"),
        ] {
            let client = authenticate(cluster, user, "first").await.expect("a login");
            let options = ui::Options { write, manage_users, ..managing(Some(user)) };
            let other = UiServer::start(&client, options).await;
            let request = json!({ "action": "grant_role", "user": "ann", "role": "root" });
            assert_eq!(other.error_code("change-auth", request).await, code);
        }
        assert_eq!(ui_server.call("auth", json!({})).await, before);
    });
}

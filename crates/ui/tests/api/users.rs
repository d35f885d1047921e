//! RBAC changes: what they do, who may make them, and which are rejected.

use client::{Client, Config, EtcdError};
use serde_json::{Value, json};
use testkit::etcd::embedded::Cluster;

use crate::support::{Page, b64, connect, each, options, run};

fn managing(user: Option<&str>) -> ui::Options {
    ui::Options { manage_users: true, user: user.map(str::to_owned), ..options() }
}

async fn log_in(cluster: &Cluster, user: &str, password: &str) -> client::Result<Client> {
    let client = Client::connect(Config::new(cluster.endpoints()).user(user, password)).await?;
    client.user_get(user).await?;
    Ok(client)
}

/// Enables authentication with the users root and admin, who both have the root role. Returns a web
/// UI authenticated as admin.
async fn open_as_admin(cluster: &Cluster) -> Page {
    let client = connect(cluster).await;
    let page = Page::start(&client, managing(None)).await;
    change(&page, json!({ "action": "add_role", "role": "root" })).await;
    for user in ["root", "admin"] {
        change(&page, json!({ "action": "add_user", "user": user, "password": "first" })).await;
        change(&page, json!({ "action": "grant_role", "user": user, "role": "root" })).await;
    }
    client.auth_enable().await.expect("enabled");
    let admin = log_in(cluster, "admin", "first").await.expect("a login");
    Page::start(&admin, managing(Some("admin"))).await
}

async fn change(page: &Page, request: Value) {
    assert_eq!(page.call("change-auth", request.clone()).await, json!({}), "{request}");
}

fn grant(access: &str, keys: &Value) -> Value {
    json!({ "action": "grant_permission", "role": "app", "access": access, "keys": keys })
}

#[test]
fn a_user_gets_and_loses_access() {
    run(1, async |cluster| {
        let page = open_as_admin(cluster).await;
        let grant_role = json!({ "action": "grant_role", "user": "ann", "role": "app" });
        for request in [
            json!({ "action": "add_user", "user": "ann", "password": "first" }),
            json!({ "action": "add_user", "user": "service" }),
            json!({ "action": "add_role", "role": "app" }),
            grant("read", &json!({ "scope": "prefix", "key": b64("/app/") })),
            grant_role.clone(),
        ] {
            change(&page, request).await;
        }
        assert!(log_in(cluster, "service", "").await.is_err());
        let ann = log_in(cluster, "ann", "first").await.expect("a login");
        let rights =
            async || (ann.get("/app/a").await.is_ok(), ann.put("/app/a", "").await.is_ok());
        assert_eq!(rights().await, (true, false));
        for (request, expected) in [
            (grant("write", &json!({ "scope": "prefix", "key": b64("/app/") })), (false, true)),
            (json!({ "action": "revoke_role", "user": "ann", "role": "app" }), (false, false)),
            (grant_role, (false, true)),
            (grant("readwrite", &json!({ "scope": "all" })), (true, true)),
            (json!({ "action": "delete_role", "role": "app" }), (false, false)),
        ] {
            change(&page, request.clone()).await;
            assert_eq!(rights().await, expected, "{request}");
        }

        change(&page, json!({ "action": "change_password", "user": "ann", "password": "second" }))
            .await;
        let rejection = log_in(cluster, "ann", "first").await.expect_err("the old password");
        assert!(rejection.is(EtcdError::AuthFailed), "{rejection}");
        log_in(cluster, "ann", "second").await.expect("a login");
        change(&page, json!({ "action": "delete_user", "user": "ann" })).await;
        assert!(log_in(cluster, "ann", "second").await.is_err());
    });
}

#[test]
fn a_permission_of_each_scope_is_listed_and_revoked() {
    run(1, async |cluster| {
        let page = Page::start(&connect(cluster).await, managing(None)).await;
        change(&page, json!({ "action": "add_role", "role": "app" })).await;
        let listed = async || page.call("auth", json!({})).await["roles"][0]["permissions"].take();
        for scope in ["key", "prefix", "range", "from", "all"] {
            let keys = json!({ "scope": scope, "key": b64(b"a\xff"), "end": b64("c") });
            change(&page, grant("read", &keys)).await;
            let permissions = listed().await;
            assert_eq!(each(&permissions, "scope"), json!([scope]));
            let key = &permissions[0]["key"];
            let end = &permissions[0]["range_end"];
            let revoke = json!({ "action": "revoke_permission", "role": "app", "key": key, "range_end": end });
            change(&page, revoke).await;
            assert_eq!(listed().await, json!([]));
        }
    });
}

#[test]
fn mistakes_and_lockouts_are_rejected_and_change_nothing() {
    run(1, async |cluster| {
        let page = open_as_admin(cluster).await;
        change(&page, json!({ "action": "add_user", "user": "ann", "password": "first" })).await;
        change(&page, json!({ "action": "add_role", "role": "app" })).await;
        let before = page.call("auth", json!({})).await;
        assert_eq!(each(&before["users"], "protected"), json!([true, false, true]));
        let lockouts = ["root", "admin"].into_iter().flat_map(|user| {
            [
                json!({ "action": "change_password", "user": user, "password": "second" }),
                json!({ "action": "revoke_role", "user": user, "role": "root" }),
                json!({ "action": "delete_user", "user": user }),
            ]
        });
        let mistakes = [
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
        for (request, reason) in lockouts.map(|request| (request, "lock you out")).chain(mistakes) {
            let response = page.call("change-auth", request.clone()).await.to_string();
            assert!(response.contains(reason), "{request}: {response}");
        }
        assert_eq!(page.call("auth", json!({})).await, before);
        for user in ["root", "admin", "ann"] {
            log_in(cluster, user, "first").await.expect("the first password");
        }
    });
}

#[test]
fn a_change_needs_both_flags_and_the_role_root() {
    run(1, async |cluster| {
        let page = open_as_admin(cluster).await;
        change(&page, json!({ "action": "add_user", "user": "ann", "password": "first" })).await;
        let before = page.call("auth", json!({})).await;
        for (user, write, manage_users, code) in [
            ("root", true, false, "read_only"),
            ("root", false, true, "read_only"),
            ("ann", true, true, "denied"),
        ] {
            let client = log_in(cluster, user, "first").await.expect("a login");
            let options = ui::Options { write, manage_users, ..managing(Some(user)) };
            let other = Page::start(&client, options).await;
            let request = json!({ "action": "grant_role", "user": "ann", "role": "root" });
            assert_eq!(other.call("change-auth", request).await["error"]["code"], code);
        }
        assert_eq!(page.call("auth", json!({})).await, before);
    });
}

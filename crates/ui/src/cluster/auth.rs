//! Lists the users and roles, or only the user's own if the cluster denies the rest.

mod change;

use client::auth::{Permission, PermissionType};
use client::{EtcdError, prefix_end};
use futures_util::future::try_join;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use serde_json::{Value, json};

use super::CONCURRENT_RPCS_MAX;
use crate::error::Result;
use crate::store::Store;
use crate::wire::{Base64, Key};
pub(crate) use change::change_auth;

/// The maximum number of users, and of roles, that are listed.
const NAMES_MAX: usize = 1000;
/// The name of the user, and of the role, that may do everything.
const ROOT: &str = "root";

pub(crate) async fn auth(store: &Store) -> Result<Value> {
    let client = &store.client;
    let lists = try_join(client.user_list(), client.role_list()).await;
    let (mut users, mut roles, restricted) = match (lists, &store.user) {
        (Ok((users, roles)), _) => (users.users, roles.roles, false),
        (Err(error), Some(user)) if error.is(EtcdError::PermissionDenied) => {
            (vec![user.clone()], client.user_get(user).await?.roles, true)
        }
        (Err(error), _) => return Err(error.into()),
    };
    let status = client.auth_status().await.ok();
    let enabled = match status {
        Some(status) => Some(status.enabled),
        None if restricted => Some(true),
        None => None,
    };
    let is_truncated = users.len().max(roles.len()) > NAMES_MAX;
    users.truncate(NAMES_MAX);
    roles.truncate(NAMES_MAX);
    let users = stream::iter(users).map(|name| user(store, name)).buffered(CONCURRENT_RPCS_MAX);
    let roles = stream::iter(roles).map(|name| role(store, name)).buffered(CONCURRENT_RPCS_MAX);
    let (users, roles): (Vec<_>, Vec<_>) =
        try_join(users.try_collect(), roles.try_collect()).await?;
    Ok(
        json!({ "enabled": enabled, "restricted": restricted, "users": users, "roles": roles, "cut": is_truncated }),
    )
}

async fn user(store: &Store, name: String) -> Result<Value> {
    let roles = store.client.user_get(&name).await?.roles;
    Ok(json!({ "name": name, "roles": roles, "protected": is_protected(store, &name) }))
}

/// Whether the operator may depend on this user to get into the cluster.
fn is_protected(store: &Store, user: &str) -> bool {
    user == ROOT || store.user.as_deref() == Some(user)
}

async fn role(store: &Store, name: String) -> Result<Value> {
    let permissions = match store.client.role_get(&name).await {
        // A user can have the role root although it was never added.
        Err(error) if error.is(EtcdError::RoleNotFound) => Vec::new(),
        response => response?.perm,
    };
    Ok(
        json!({ "name": name, "permissions": permissions.iter().map(permission).collect::<Vec<_>>() }),
    )
}

fn permission(permission: &Permission) -> Value {
    let scope = match (&permission.key[..], &permission.range_end[..]) {
        (_, []) => "key",
        ([] | [0], [0]) => "all",
        (_, [0]) => "from",
        (key, end) if prefix_end(key) == end => "prefix",
        _ => "range",
    };
    let mut value = json!(Key(permission.key.clone()));
    value["access"] = json!(match permission.perm_type() {
        PermissionType::Read => "read",
        PermissionType::Write => "write",
        PermissionType::Readwrite => "readwrite",
    });
    value["scope"] = json!(scope);
    value["range_end"] = json!(Base64(permission.range_end.clone()));
    value["end"] =
        if scope == "range" { json!(Key(permission.range_end.clone())) } else { Value::Null };
    value
}

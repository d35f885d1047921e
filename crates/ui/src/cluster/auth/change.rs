//! Changes RBAC users and roles, with one RPC per change.
//!
//! No change takes anything from root or from the web UI's own user, and none turns authentication
//! on or off. So the web UI cannot lock its operator out.

use client::EtcdError;
use client::auth::{KeyRange, PermissionType};
use serde::Deserialize;
use serde_json::{Value, json};

use super::ROOT;
use crate::error::{Code, Error, Result};
use crate::store::Store;
use crate::wire::Base64;

/// One change of a user or role. This type has no `Debug`, so that no password can reach a log.
#[derive(Deserialize)]
#[serde(tag = "action", rename_all = "snake_case", deny_unknown_fields)]
pub(crate) enum Action {
    /// Without a password, the user authenticates with a certificate.
    AddUser {
        user: String,
        password: Option<String>,
    },
    ChangePassword {
        user: String,
        password: String,
    },
    GrantRole {
        user: String,
        role: String,
    },
    RevokeRole {
        user: String,
        role: String,
    },
    DeleteUser {
        user: String,
    },
    AddRole {
        role: String,
    },
    GrantPermission {
        role: String,
        access: Access,
        keys: Keys,
    },
    /// The range is that of the listing, since the cluster compares its bytes.
    RevokePermission {
        role: String,
        key: Base64,
        range_end: Base64,
    },
    DeleteRole {
        role: String,
    },
}

#[derive(Clone, Copy, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Access {
    Read,
    Write,
    Readwrite,
}

#[derive(Deserialize)]
#[serde(tag = "scope", rename_all = "lowercase")]
pub(crate) enum Keys {
    Key { key: Base64 },
    Prefix { key: Base64 },
    Range { key: Base64, end: Base64 },
    From { key: Base64 },
    All,
}

pub(crate) async fn change_auth(store: &Store, action: Action) -> Result<Value> {
    action.check(store)?;
    let client = &store.client;
    let result = match action {
        Action::AddUser { user, password: Some(password) } => {
            client.user_add(user, password).await.map(drop)
        }
        Action::AddUser { user, password: None } => {
            client.user_add_without_password(user).await.map(drop)
        }
        Action::ChangePassword { user, password } => {
            client.user_change_password(user, password).await.map(drop)
        }
        Action::GrantRole { user, role } => client.user_grant_role(user, role).await.map(drop),
        Action::RevokeRole { user, role } => client.user_revoke_role(user, role).await.map(drop),
        Action::DeleteUser { user } => client.user_delete(user).await.map(drop),
        Action::AddRole { role } => client.role_add(role).await.map(drop),
        Action::GrantPermission { role, access, keys } => {
            client.role_grant_permission(role, keys.try_into()?, access.into()).await.map(drop)
        }
        Action::RevokePermission { role, key, range_end } => {
            client.role_revoke_permission(role, KeyRange::range(key.0, range_end.0)).await.map(drop)
        }
        Action::DeleteRole { role } => client.role_delete(role).await.map(drop),
    };
    result.map(|()| json!({})).map_err(explain)
}

impl Action {
    /// Rejects what the cluster would accept, but could lock out the operator or let anyone in.
    fn check(&self, store: &Store) -> Result<()> {
        let message = match self {
            Self::ChangePassword { user, .. }
            | Self::RevokeRole { user, .. }
            | Self::DeleteUser { user }
                if super::is_protected(store, user) =>
            {
                "The page takes nothing from root or from its own user, so that it cannot lock you out. Use etcdctl user."
            }
            // The cluster returns the same error for this as for missing credentials.
            Self::AddUser { user, .. } if user.is_empty() => "The name is empty.",
            Self::DeleteRole { role } if role == ROOT => {
                "The page does not delete the role root, so that it cannot lock you out."
            }
            Self::AddUser { password: Some(password), .. }
            | Self::ChangePassword { password, .. }
                if password.is_empty() =>
            {
                "The password is empty."
            }
            _ => return Ok(()),
        };
        Err(Code::Invalid.with_message(message))
    }
}

impl From<Access> for PermissionType {
    fn from(access: Access) -> Self {
        match access {
            Access::Read => Self::Read,
            Access::Write => Self::Write,
            Access::Readwrite => Self::Readwrite,
        }
    }
}

impl TryFrom<Keys> for KeyRange {
    type Error = Error;

    fn try_from(keys: Keys) -> Result<Self> {
        match keys {
            // An empty prefix would grant all keys.
            Keys::Key { key }
            | Keys::Prefix { key }
            | Keys::Range { key, .. }
            | Keys::From { key }
                if key.0.is_empty() =>
            {
                Err(Code::Invalid.with_message("The key is empty. Enter one, or choose all keys."))
            }
            Keys::Range { key, end } if end.0 <= key.0 => {
                Err(Code::Invalid
                    .with_message("The end of the range must come after its first key."))
            }
            Keys::Key { key } => Ok(Self::key(key.0)),
            Keys::Prefix { key } => Ok(Self::prefix(key.0)),
            Keys::Range { key, end } => Ok(Self::range(key.0, end.0)),
            Keys::From { key } => Ok(Self::from_key(key.0)),
            Keys::All => Ok(Self::prefix("")),
        }
    }
}

fn explain(error: client::Error) -> Error {
    if error.is(EtcdError::PermissionDenied) {
        return Code::Denied.with_message(
            "Only a user with the role root may change users and roles. Run etcdctl ui with such a user.",
        );
    }
    Error::from_admin_error(error)
}

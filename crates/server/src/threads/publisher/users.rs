//! Logs RBAC changes with etcd's messages.

use api::authpb::permission::Type;
use auth::{LogMessage, ROOT};
use daemon::log::List;
use tracing::{error, info, warn};

pub(super) fn log(message: LogMessage) {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    match message {
        LogMessage::Enabled => info!("enabled authentication"),
        LogMessage::AlreadyEnabled => {
            info!("authentication is already enabled; ignored auth enable request");
        }
        LogMessage::Disabled => info!("disabled authentication"),
        LogMessage::UserAdded(name) => info!("user-name" = name, "added a user"),
        LogMessage::UserDeleted(name, roles) => {
            info!("user-name" = name, "user-roles" = ?List::new(&roles), "deleted a user");
        }
        LogMessage::PasswordChanged(name, roles) => info!(
            "user-name" = name,
            "user-roles" = ?List::new(&roles),
            "changed a password of a user"
        ),
        LogMessage::RoleGranted(name, role, roles) => info!(
            "user-name" = name,
            "user-roles" = ?List::new(&roles),
            "added-role-name" = role,
            "granted a role to a user"
        ),
        LogMessage::RoleGrantIgnored(name, role, roles) => warn!(
            "user-name" = name,
            "user-roles" = ?List::new(&roles),
            "duplicate-role-name" = role,
            "ignored grant role request to a user"
        ),
        LogMessage::RoleRevoked(name, role, [old, new]) => info!(
            "user-name" = name,
            "old-user-roles" = ?List::new(&old),
            "new-user-roles" = ?List::new(&new),
            "revoked-role-name" = role,
            "revoked a role from a user"
        ),
        LogMessage::RoleAdded(role) => info!("role-name" = role, "created a role"),
        LogMessage::RoleDeleted(role) => info!("role-name" = role, "deleted a role"),
        LogMessage::PermissionGranted(role, permission) => info!(
            "user-name" = role,
            "permission-name" =
                Type::try_from(permission.perm_type).map_or("", |kind| kind.as_str_name()),
            key = text(&permission.key),
            "range-end" = text(&permission.range_end),
            "granted/updated a permission to a user"
        ),
        LogMessage::PermissionRevoked(role, key, range_end) => info!(
            "role-name" = role,
            key = text(&key),
            "range-end" = text(&range_end),
            "revoked a permission on range"
        ),
        LogMessage::RootUserKept => error!("user-name" = ROOT, "cannot delete 'root' user"),
        LogMessage::RootRoleKept => error!("role-name" = ROOT, "cannot delete 'root' role"),
        LogMessage::RootKeepsRole => {
            error!("user-name" = ROOT, "role-name" = ROOT, "'root' user cannot revoke 'root' role")
        }
    }
}

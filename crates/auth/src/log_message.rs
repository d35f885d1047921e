//! Messages that etcd logs about changes of users and roles. This crate does not log them: it
//! returns them to the caller that applies the entry.

use api::authpb::Permission;
use bytes::Bytes;

/// A log message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LogMessage {
    /// Authentication was enabled.
    Enabled,
    /// Authentication was to be enabled, but already was.
    AlreadyEnabled,
    /// Authentication was disabled.
    Disabled,
    /// A user was added.
    UserAdded(String),
    /// A user was deleted: the user's name and roles.
    UserDeleted(String, Vec<String>),
    /// A user's password was changed: the user's name and roles.
    PasswordChanged(String, Vec<String>),
    /// A role was granted to a user: the names of the user and the role, and the user's roles now.
    RoleGranted(String, String, Vec<String>),
    /// A role was to be granted to a user who already has it: the names of the user and the role,
    /// and the user's roles.
    RoleGrantIgnored(String, String, Vec<String>),
    /// A role was revoked from a user: the names of the user and the role, and the user's roles
    /// before and after.
    RoleRevoked(String, String, [Vec<String>; 2]),
    /// A role was added.
    RoleAdded(String),
    /// A role was deleted.
    RoleDeleted(String),
    /// A permission was granted to a role, or changed.
    PermissionGranted(String, Permission),
    /// A permission was revoked from a role: the role's name, and the key and range end of the
    /// permission.
    PermissionRevoked(String, Bytes, Bytes),
    /// The user root was not deleted, because authentication is enabled.
    RootUserKept,
    /// The role root was not deleted, because authentication is enabled.
    RootRoleKept,
    /// The role root was not revoked from the user root, because authentication is enabled.
    RootKeepsRole,
}

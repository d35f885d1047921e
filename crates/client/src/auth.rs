//! The Auth API: authentication, and RBAC users, roles and permissions.

use api::authpb::UserAddOptions;
use api::etcdserverpb as pb;

use crate::call::{Method, Progress};
use crate::client::Client;
use crate::error::Result;
use crate::op::{to_from_key, to_prefix};

pub use api::authpb::Permission;
pub use api::authpb::permission::Type as PermissionType;
pub use api::etcdserverpb::{
    AuthDisableResponse, AuthEnableResponse, AuthRoleAddResponse, AuthRoleDeleteResponse,
    AuthRoleGetResponse, AuthRoleGrantPermissionResponse, AuthRoleListResponse,
    AuthRoleRevokePermissionResponse, AuthStatusResponse, AuthUserAddResponse,
    AuthUserChangePasswordResponse, AuthUserDeleteResponse, AuthUserGetResponse,
    AuthUserGrantRoleResponse, AuthUserListResponse, AuthUserRevokeRoleResponse,
    AuthenticateResponse,
};

/// The keys that a permission is for: one key, or a range.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeyRange {
    key: bytes::Bytes,
    range_end: bytes::Bytes,
}

impl KeyRange {
    /// One key.
    #[must_use]
    pub fn key(key: impl Into<Vec<u8>>) -> Self {
        Self { key: key.into().into(), range_end: bytes::Bytes::new() }
    }

    /// The keys from this one up to `end` (exclusive).
    #[must_use]
    pub fn range(key: impl Into<Vec<u8>>, end: impl Into<Vec<u8>>) -> Self {
        Self { key: key.into().into(), range_end: end.into().into() }
    }

    /// All keys with this prefix.
    #[must_use]
    pub fn prefix(key: impl Into<Vec<u8>>) -> Self {
        let mut range = Self::key(key);
        to_prefix(&mut range.key, &mut range.range_end);
        range
    }

    /// This key and all that follow it.
    #[must_use]
    pub fn from_key(key: impl Into<Vec<u8>>) -> Self {
        let mut range = Self::key(key);
        to_from_key(&mut range.key, &mut range.range_end);
        range
    }
}

/// The non-idempotent RPC with this name.
macro_rules! once {
    ($name:literal) => {
        Method::once(concat!("/etcdserverpb.Auth/", $name))
    };
}

/// The read-only RPC with this name.
macro_rules! read {
    ($name:literal) => {
        Method::read(concat!("/etcdserverpb.Auth/", $name))
    };
}

/// The Auth API: authentication, and RBAC users, roles and permissions.
///
/// Each of these calls returns an error if the cluster rejects the request or the request fails. If
/// its future is dropped, the request may or may not take effect.
#[expect(clippy::missing_errors_doc, reason = "documented once on the impl block")]
impl Client {
    /// Enables authentication. This needs a user `root` with the role `root`.
    pub async fn auth_enable(&self) -> Result<AuthEnableResponse> {
        self.unary(once!("AuthEnable"), pb::AuthEnableRequest {}).await
    }

    /// Disables authentication.
    pub async fn auth_disable(&self) -> Result<AuthDisableResponse> {
        self.unary(once!("AuthDisable"), pb::AuthDisableRequest {}).await
    }

    /// Returns whether authentication is enabled, and the auth revision.
    pub async fn auth_status(&self) -> Result<AuthStatusResponse> {
        self.unary(once!("AuthStatus"), pb::AuthStatusRequest {}).await
    }

    /// Gets a token for a name and a password. With [`Config::user`](crate::Config::user) the
    /// client does this by itself.
    pub async fn authenticate(
        &self,
        name: impl Into<String>,
        password: impl Into<String>,
    ) -> Result<AuthenticateResponse> {
        let request = pb::AuthenticateRequest { name: name.into(), password: password.into() };
        self.unary(once!("Authenticate"), request).await
    }

    /// Changes the user of the client, for all clones. An application needs this to continue after
    /// its password has changed. Returns whether authentication is enabled in the cluster; if not,
    /// the client authenticates once it is. Watchers that the cluster denies to the previous user
    /// or password go on as the new one, without a gap.
    ///
    /// If authentication fails or the future is dropped, the client keeps its previous user.
    pub async fn change_user(
        &self,
        name: impl Into<String>,
        password: impl Into<String>,
    ) -> Result<bool> {
        let caller = self.caller();
        let progress = Progress::default();
        let authenticate = caller.change_user(name.into(), password.into());
        caller.run_with_timeout(self.options(), &progress, authenticate).await
    }

    /// Adds a user.
    pub async fn user_add(
        &self,
        name: impl Into<String>,
        password: impl Into<String>,
    ) -> Result<AuthUserAddResponse> {
        self.add_user(name.into(), password.into(), false).await
    }

    /// Adds a user without a password, who is identified by a certificate.
    pub async fn user_add_without_password(
        &self,
        name: impl Into<String>,
    ) -> Result<AuthUserAddResponse> {
        self.add_user(name.into(), String::new(), true).await
    }

    async fn add_user(
        &self,
        name: String,
        password: String,
        no_password: bool,
    ) -> Result<AuthUserAddResponse> {
        let options = Some(UserAddOptions { no_password });
        let request =
            pb::AuthUserAddRequest { name, password, options, ..pb::AuthUserAddRequest::default() };
        self.unary(once!("UserAdd"), request).await
    }

    /// Returns the roles of a user.
    pub async fn user_get(&self, name: impl Into<String>) -> Result<AuthUserGetResponse> {
        self.unary(read!("UserGet"), pb::AuthUserGetRequest { name: name.into() }).await
    }

    /// Lists the users.
    pub async fn user_list(&self) -> Result<AuthUserListResponse> {
        self.unary(read!("UserList"), pb::AuthUserListRequest {}).await
    }

    /// Deletes a user.
    pub async fn user_delete(&self, name: impl Into<String>) -> Result<AuthUserDeleteResponse> {
        self.unary(once!("UserDelete"), pb::AuthUserDeleteRequest { name: name.into() }).await
    }

    /// Changes the password of a user.
    pub async fn user_change_password(
        &self,
        name: impl Into<String>,
        password: impl Into<String>,
    ) -> Result<AuthUserChangePasswordResponse> {
        let request = pb::AuthUserChangePasswordRequest {
            name: name.into(),
            password: password.into(),
            ..pb::AuthUserChangePasswordRequest::default()
        };
        self.unary(once!("UserChangePassword"), request).await
    }

    /// Grants a role to a user.
    pub async fn user_grant_role(
        &self,
        user: impl Into<String>,
        role: impl Into<String>,
    ) -> Result<AuthUserGrantRoleResponse> {
        let request = pb::AuthUserGrantRoleRequest { user: user.into(), role: role.into() };
        self.unary(once!("UserGrantRole"), request).await
    }

    /// Revokes a role from a user.
    pub async fn user_revoke_role(
        &self,
        user: impl Into<String>,
        role: impl Into<String>,
    ) -> Result<AuthUserRevokeRoleResponse> {
        let request = pb::AuthUserRevokeRoleRequest { name: user.into(), role: role.into() };
        self.unary(once!("UserRevokeRole"), request).await
    }

    /// Adds a role.
    pub async fn role_add(&self, name: impl Into<String>) -> Result<AuthRoleAddResponse> {
        self.unary(once!("RoleAdd"), pb::AuthRoleAddRequest { name: name.into() }).await
    }

    /// Returns the permissions of a role.
    pub async fn role_get(&self, role: impl Into<String>) -> Result<AuthRoleGetResponse> {
        self.unary(read!("RoleGet"), pb::AuthRoleGetRequest { role: role.into() }).await
    }

    /// Lists the roles.
    pub async fn role_list(&self) -> Result<AuthRoleListResponse> {
        self.unary(read!("RoleList"), pb::AuthRoleListRequest {}).await
    }

    /// Deletes a role.
    pub async fn role_delete(&self, role: impl Into<String>) -> Result<AuthRoleDeleteResponse> {
        self.unary(once!("RoleDelete"), pb::AuthRoleDeleteRequest { role: role.into() }).await
    }

    /// Allows a role to read or write keys.
    pub async fn role_grant_permission(
        &self,
        role: impl Into<String>,
        keys: KeyRange,
        permission: PermissionType,
    ) -> Result<AuthRoleGrantPermissionResponse> {
        let KeyRange { key, range_end } = keys;
        let perm = Some(Permission { perm_type: permission.into(), key, range_end });
        let request = pb::AuthRoleGrantPermissionRequest { name: role.into(), perm };
        self.unary(once!("RoleGrantPermission"), request).await
    }

    /// Revokes the permission of a role for these keys.
    pub async fn role_revoke_permission(
        &self,
        role: impl Into<String>,
        keys: KeyRange,
    ) -> Result<AuthRoleRevokePermissionResponse> {
        let KeyRange { key, range_end } = keys;
        let request = pb::AuthRoleRevokePermissionRequest { role: role.into(), key, range_end };
        self.unary(once!("RoleRevokePermission"), request).await
    }
}

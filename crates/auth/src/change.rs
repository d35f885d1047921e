//! Applies requests to users and roles, with the same checks, errors and stored bytes as etcd's `auth.AuthStore`.

use std::sync::Arc;

use api::authpb::permission::Type;
use api::authpb::{Permission, Role, User, UserAddOptions};
use api::etcdserverpb as pb;
use api::internal::OpRef;
use backend::{Backend, Bucket};
use bytes::Bytes;
use known_bugs::known_bug;
use prost::{DecodeError, Message};

use crate::auth_state::{AuthState, ROOT};
use crate::permission_order;
use crate::store::{Answer, save_enabled, save_revision};
use crate::{LogMessage, Token, TokenChange};

/// The default of etcd's `--bcrypt-cost`.
const BCRYPT_COST: u32 = 10;

type Result<T> = std::result::Result<T, api::Error>;

/// The state needed to apply one entry.
pub(crate) struct Change<'a> {
    pub(crate) state: &'a mut Arc<AuthState>,
    pub(crate) id: u64,
    pub(crate) index: u64,
    pub(crate) backend: &'a mut Backend,
    pub(crate) tokens: &'a mut Vec<TokenChange>,
    pub(crate) notes: &'a mut Vec<LogMessage>,
}

impl Change<'_> {
    /// Applies a request about users, roles or authentication.
    ///
    /// The outer error means that the entry is damaged. The inner one is the refusal that the client gets, such as for
    /// a user that does not exist.
    pub(crate) fn apply(
        mut self,
        op: OpRef<'_>,
    ) -> std::result::Result<Result<Answer>, DecodeError> {
        let changed = match op {
            OpRef::AuthEnable(message) => {
                pb::AuthEnableRequest::decode(message)?;
                self.enable()
            }
            OpRef::AuthDisable(_) => {
                self.disable();
                Ok(())
            }
            OpRef::AuthUserAdd(message) => self.add_user(pb::AuthUserAddRequest::decode(message)?),
            OpRef::AuthUserDelete(message) => {
                self.delete_user(&pb::AuthUserDeleteRequest::decode(message)?.name)
            }
            OpRef::AuthUserChangePassword(message) => {
                self.change_password(&pb::AuthUserChangePasswordRequest::decode(message)?)
            }
            OpRef::AuthUserGrantRole(message) => {
                self.grant_role(pb::AuthUserGrantRoleRequest::decode(message)?)
            }
            OpRef::AuthUserRevokeRole(message) => {
                self.revoke_role(&pb::AuthUserRevokeRoleRequest::decode(message)?)
            }
            OpRef::AuthRoleAdd(message) => self.add_role(pb::AuthRoleAddRequest::decode(message)?),
            OpRef::AuthRoleDelete(message) => {
                self.delete_role(&pb::AuthRoleDeleteRequest::decode(message)?.role)
            }
            OpRef::AuthRoleGrantPermission(message) => {
                self.grant_permission(pb::AuthRoleGrantPermissionRequest::decode(message)?)
            }
            OpRef::AuthRoleRevokePermission(message) => {
                self.revoke_permission(&pb::AuthRoleRevokePermissionRequest::decode(message)?)
            }
            OpRef::Authenticate(message) => {
                return Ok(self.authenticate(&pb::InternalAuthenticateRequest::decode(message)?));
            }
            OpRef::AuthUserGet(message) => {
                let name = pb::AuthUserGetRequest::decode(message)?.name;
                return Ok(self.user(&name).map(|user| Answer::UserGet(user.roles)));
            }
            OpRef::AuthRoleGet(message) => {
                let name = pb::AuthRoleGetRequest::decode(message)?.role;
                return Ok(self.role(&name).map(permissions).map(Answer::RoleGet));
            }
            OpRef::AuthUserList(_) => return Ok(Ok(Answer::UserList(names(&self.state.users)))),
            OpRef::AuthRoleList(_) => return Ok(Ok(Answer::RoleList(names(&self.state.roles)))),
            OpRef::AuthStatus(_) => {
                let enabled = self.state.is_enabled;
                return Ok(Ok(Answer::Status { enabled }));
            }
            _ => panic!("request {} is not about users, roles or authentication", op.number()),
        };
        Ok(changed.map(|()| Answer::Done))
    }

    fn enable(&mut self) -> Result<()> {
        if self.state.is_enabled {
            self.notes.push(LogMessage::AlreadyEnabled);
            return Ok(());
        }
        let root = self.state.account(ROOT).ok_or(api::Error::RootUserNotExist)?;
        if !root.is_root {
            return Err(api::Error::RootRoleNotExist);
        }
        save_enabled(self.backend, true);
        Arc::make_mut(self.state).is_enabled = true;
        self.tokens.push(TokenChange::Enabled);
        self.notes.push(LogMessage::Enabled);
        Ok(())
    }

    fn disable(&mut self) {
        if !self.state.is_enabled {
            return;
        }
        save_enabled(self.backend, false);
        self.changed().is_enabled = false;
        self.tokens.push(TokenChange::AllDropped);
        self.notes.push(LogMessage::Disabled);
    }

    /// Logs a user in. The proposer has already checked the password, and the revision tells whether it may have changed
    /// since.
    fn authenticate(&mut self, request: &pb::InternalAuthenticateRequest) -> Result<Answer> {
        if !self.state.is_enabled {
            return Err(api::Error::AuthNotEnabled);
        }
        let user = &self.state.account(&request.name).ok_or(api::Error::AuthFailed)?.user;
        if has_no_password(user) {
            return Err(api::Error::AuthFailed);
        }
        let user: Arc<str> = request.name.as_str().into();
        // As in etcd, the number in the token is the index of the entry before this one. The token must be the same on all
        // members.
        let token = Token::new(format!("{}.{}", request.simple_token, self.index - 1));
        // Members that issue signed tokens do not request a simple one.
        if !request.simple_token.is_empty() {
            self.tokens
                .push(TokenChange::Assigned { token: token.clone(), user: Arc::clone(&user) });
        }
        Ok(Answer::Authenticated { user, token })
    }

    fn add_user(&mut self, request: pb::AuthUserAddRequest) -> Result<()> {
        if request.name.is_empty() {
            return Err(api::Error::UserEmpty);
        }
        if self.state.account(&request.name).is_some() {
            return Err(api::Error::UserAlreadyExist);
        }
        let options = request.options.unwrap_or_default();
        let password = if options.no_password {
            Bytes::new()
        } else {
            self.stored_password(&request.password, &request.hashed_password)?
        };
        self.notes.push(LogMessage::UserAdded(request.name.clone()));
        self.put_user(User {
            name: request.name.into(),
            password,
            roles: Vec::new(),
            options: Some(options),
        });
        Ok(())
    }

    fn delete_user(&mut self, name: &str) -> Result<()> {
        if self.state.is_enabled && name == ROOT {
            self.notes.push(LogMessage::RootUserKept);
            return Err(api::Error::InvalidAuthMgmt);
        }
        let roles = self.user(name)?.roles;
        self.backend.delete(Bucket::AuthUsers, name.as_bytes());
        self.changed().users.remove(name.as_bytes());
        self.tokens.push(TokenChange::UserDropped(name.into()));
        self.notes.push(LogMessage::UserDeleted(name.to_owned(), roles));
        Ok(())
    }

    fn change_password(&mut self, request: &pb::AuthUserChangePasswordRequest) -> Result<()> {
        let mut user = self.user(&request.name)?;
        user.password = if has_no_password(&user) {
            Bytes::new()
        } else {
            self.stored_password(&request.password, &request.hashed_password)?
        };
        self.notes.push(LogMessage::PasswordChanged(request.name.clone(), user.roles.clone()));
        self.put_user(user);
        self.tokens.push(TokenChange::UserDropped(request.name.as_str().into()));
        Ok(())
    }

    fn grant_role(&mut self, request: pb::AuthUserGrantRoleRequest) -> Result<()> {
        let mut user = self.user(&request.user)?;
        if request.role != ROOT {
            self.role(&request.role)?;
        }
        match user.roles.binary_search(&request.role) {
            Ok(_) => {
                self.notes.push(LogMessage::RoleGrantIgnored(
                    request.user,
                    request.role,
                    user.roles,
                ));
            }
            Err(place) => {
                user.roles.insert(place, request.role.clone());
                let roles = user.roles.clone();
                self.put_user(user);
                self.notes.push(LogMessage::RoleGranted(request.user, request.role, roles));
            }
        }
        Ok(())
    }

    fn revoke_role(&mut self, request: &pb::AuthUserRevokeRoleRequest) -> Result<()> {
        if self.state.is_enabled && request.name == ROOT && request.role == ROOT {
            self.notes.push(LogMessage::RootKeepsRole);
            return Err(api::Error::InvalidAuthMgmt);
        }
        let mut user = self.user(&request.name)?;
        let before = user.roles.clone();
        if !take_role(&mut user, &request.role) {
            return Err(api::Error::RoleNotGranted);
        }
        let roles = [before, user.roles.clone()];
        self.put_user(user);
        self.notes.push(LogMessage::RoleRevoked(request.name.clone(), request.role.clone(), roles));
        Ok(())
    }

    fn add_role(&mut self, request: pb::AuthRoleAddRequest) -> Result<()> {
        if request.name.is_empty() {
            return Err(api::Error::RoleEmpty);
        }
        if self.role(&request.name).is_ok() {
            return Err(api::Error::RoleAlreadyExist);
        }
        self.notes.push(LogMessage::RoleAdded(request.name.clone()));
        self.put_role(Role { name: request.name.into(), key_permission: Vec::new() });
        Ok(())
    }

    fn delete_role(&mut self, name: &str) -> Result<()> {
        if self.state.is_enabled && name == ROOT {
            self.notes.push(LogMessage::RootRoleKept);
            return Err(api::Error::InvalidAuthMgmt);
        }
        self.role(name)?;
        self.backend.delete(Bucket::AuthRoles, name.as_bytes());
        let state = self.changed();
        state.roles.remove(name.as_bytes());
        let users: Vec<User> = state.users.values().map(|account| account.user.clone()).collect();
        for mut user in users {
            if take_role(&mut user, name) {
                self.store_user(&user);
                Arc::make_mut(self.state).put_user(user);
            }
        }
        self.notes.push(LogMessage::RoleDeleted(name.to_owned()));
        Ok(())
    }

    fn grant_permission(&mut self, request: pb::AuthRoleGrantPermissionRequest) -> Result<()> {
        let Some(granted) = request.perm else { return Err(api::Error::PermissionNotGiven) };
        if !is_valid_range(&granted) {
            return Err(api::Error::InvalidAuthMgmt);
        }
        let mut role = self.role(&request.name)?;
        self.notes.push(LogMessage::PermissionGranted(request.name, granted.clone()));
        let permissions = &mut role.key_permission;
        let first = permissions.partition_point(|permission| permission.key < granted.key);
        match permissions.get_mut(first) {
            // As in etcd, only the first permission with this key is compared.
            Some(permission)
                if is_same_range(permission, &granted.key, &granted.range_end)
                    || (known_bug!("7b8af95") && permission.key == granted.key) =>
            {
                permission.perm_type = granted.perm_type;
            }
            _ => permission_order::insert(permissions, granted),
        }
        self.put_role(role);
        Ok(())
    }

    fn revoke_permission(&mut self, request: &pb::AuthRoleRevokePermissionRequest) -> Result<()> {
        let mut role = self.role(&request.role)?;
        let before = role.key_permission.len();
        role.key_permission
            .retain(|permission| !is_same_range(permission, &request.key, &request.range_end));
        if role.key_permission.len() == before {
            return Err(api::Error::PermissionNotGranted);
        }
        self.put_role(role);
        let key = request.key.clone();
        let range_end = request.range_end.clone();
        self.notes.push(LogMessage::PermissionRevoked(request.role.clone(), key, range_end));
        Ok(())
    }

    fn user(&self, name: &str) -> Result<User> {
        let account = self.state.account(name).ok_or(api::Error::UserNotFound)?;
        Ok(account.user.clone())
    }

    fn role(&self, name: &str) -> Result<Role> {
        let role = self.state.roles.get(name.as_bytes()).ok_or(api::Error::RoleNotFound)?;
        Ok(Role::clone(role))
    }

    fn put_user(&mut self, user: User) {
        self.store_user(&user);
        self.changed().put_user(user);
    }

    fn store_user(&mut self, user: &User) {
        self.backend.put(Bucket::AuthUsers, &user.name, user.encode_to_vec().into());
    }

    fn put_role(&mut self, role: Role) {
        self.backend.put(Bucket::AuthRoles, &role.name, role.encode_to_vec().into());
        let name = String::from_utf8_lossy(&role.name).into_owned();
        let state = self.changed();
        state.roles.insert(role.name.clone(), Arc::new(role));
        state.refresh(&name);
    }

    /// Counts a change. The revision tells tokens that were issued before the change from later
    /// ones.
    fn changed(&mut self) -> &mut AuthState {
        let state = Arc::make_mut(self.state);
        state.revision = state.revision.wrapping_add(1);
        save_revision(self.backend, state.revision);
        state
    }

    /// The bcrypt hash of a password. The proposer sends the hash in base64. Only members before 3.5 send the password
    /// itself, and each member then draws a salt. Here the salt is made from the request id and the index of the entry, which
    /// no other entry has.
    fn stored_password(&self, password: &str, hashed: &str) -> Result<Bytes> {
        if !password.is_empty() && hashed.is_empty() {
            let salt = u128::from(self.id) << 64 | u128::from(self.index);
            let hash = bcrypt::hash_with_salt(password, BCRYPT_COST, salt.to_be_bytes());
            let hash = hash.map_err(|_| api::Error::NoPasswordUser)?;
            return Ok(hash.format_for_version(bcrypt::Version::TwoA).into());
        }
        let mut hash = Vec::new();
        api::json::decode_base64(hashed, &mut hash).ok_or(api::Error::NoPasswordUser)?;
        Ok(hash.into())
    }
}

fn names<T>(rows: &std::collections::BTreeMap<Bytes, T>) -> Vec<String> {
    rows.keys().map(|name| String::from_utf8_lossy(name).into_owned()).collect()
}

/// The permissions of a role. The role root may do everything, whatever is stored for it.
fn permissions(role: Role) -> Vec<Permission> {
    if role.name != ROOT {
        return role.key_permission;
    }
    let perm_type = Type::Readwrite as i32;
    vec![Permission { perm_type, key: Bytes::new(), range_end: Bytes::from_static(&[0]) }]
}

fn has_no_password(user: &User) -> bool {
    matches!(user.options, Some(UserAddOptions { no_password: true }))
}

/// Removes a role from a user. Returns whether the user had it.
fn take_role(user: &mut User, name: &str) -> bool {
    let before = user.roles.len();
    user.roles.retain(|role| role != name);
    user.roles.len() < before
}

fn is_same_range(permission: &Permission, key: &[u8], range_end: &[u8]) -> bool {
    permission.key == key && permission.range_end == range_end
}

/// Whether a permission is for one key, for all keys from one on, or for a range that is not empty.
fn is_valid_range(permission: &Permission) -> bool {
    let Permission { key, range_end, .. } = permission;
    let is_open = range_end.as_ref() == [0];
    !key.is_empty() && (range_end.is_empty() || is_open || key < range_end)
}

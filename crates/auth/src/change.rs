//! Applies requests to users and roles, with the same checks, errors and stored bytes as etcd's
//! `auth.AuthStore`.

use std::sync::Arc;

use api::authpb::permission::Type;
use api::authpb::{Permission, User, UserAddOptions};
use api::etcdserverpb as pb;
use api::internal::OpRef;
use backend::{AUTH_ENABLED_KEY, AUTH_REVISION_KEY, Backend, Bucket};
use bytes::Bytes;
use known_bugs::known_bug;
use prost::{DecodeError, Message};

use crate::auth_state::{AuthState, ROOT};
use crate::permission_order;
use crate::request::{
    Authenticate, ChangePassword, GrantPermission, NAME_BYTES_MAX, NameRequest, RevokePermission,
    UserAdd, UserRole, decode_hash,
};
use crate::role::Role;
use crate::{LogMessage, Token, TokenChange};

/// The default of etcd's `--bcrypt-cost`.
const BCRYPT_COST: u32 = 10;

type Result<T> = std::result::Result<T, api::Error>;

/// The result of a request about users, roles or authentication.
#[derive(Clone, Debug, PartialEq)]
pub enum Answer {
    /// The request was applied.
    Done,
    /// A user has authenticated.
    Authenticated {
        /// The user.
        user: Arc<str>,
        /// The token that the client sends from now on.
        token: Token,
    },
    /// The status of authentication.
    Status {
        /// Whether it is on.
        enabled: bool,
    },
    /// The roles of a user.
    UserGet(Vec<String>),
    /// The names of all users.
    UserList(Vec<String>),
    /// The permissions of a role.
    RoleGet(Vec<Permission>),
    /// The names of all roles.
    RoleList(Vec<String>),
}

/// The state needed to apply one entry.
pub(crate) struct Change<'a> {
    pub(crate) state: &'a mut Arc<AuthState>,
    pub(crate) id: u64,
    pub(crate) index: u64,
    pub(crate) backend: &'a mut Backend,
    pub(crate) tokens: &'a mut Vec<TokenChange>,
    pub(crate) log_messages: &'a mut Vec<LogMessage>,
}

impl Change<'_> {
    /// Applies a request about users, roles or authentication.
    ///
    /// The outer error means that the entry is corrupted. The inner one is returned to the client,
    /// such as for a user that does not exist.
    pub(crate) fn apply(
        mut self,
        op: OpRef<'_>,
    ) -> std::result::Result<Result<Answer>, DecodeError> {
        let result = match op {
            OpRef::AuthEnable(message) => {
                pb::AuthEnableRequest::decode(message)?;
                self.enable()
            }
            OpRef::AuthDisable(_) => {
                self.disable();
                Ok(())
            }
            OpRef::AuthUserAdd(message) => self.add_user(UserAdd::decode(message)?),
            OpRef::AuthUserDelete(message) => self.delete_user(&NameRequest::decode(message)?.name),
            OpRef::AuthUserChangePassword(message) => {
                self.change_password(&ChangePassword::decode(message)?)
            }
            OpRef::AuthUserGrantRole(message) => self.grant_role(UserRole::decode(message)?),
            OpRef::AuthUserRevokeRole(message) => self.revoke_role(&UserRole::decode(message)?),
            OpRef::AuthRoleAdd(message) => self.add_role(NameRequest::decode(message)?),
            OpRef::AuthRoleDelete(message) => self.delete_role(&NameRequest::decode(message)?.name),
            OpRef::AuthRoleGrantPermission(message) => {
                self.grant_permission(GrantPermission::decode(message)?)
            }
            OpRef::AuthRoleRevokePermission(message) => {
                self.revoke_permission(&RevokePermission::decode(message)?)
            }
            OpRef::Authenticate(message) => {
                return Ok(self.authenticate(&Authenticate::decode(message)?));
            }
            OpRef::AuthUserGet(message) => {
                let name = NameRequest::decode(message)?.name;
                return Ok(self.user(&name).map(|user| Answer::UserGet(lossy_names(&user.roles))));
            }
            OpRef::AuthRoleGet(message) => {
                let name = NameRequest::decode(message)?.name;
                return Ok(self.role(&name).map(|role| permissions(&role)).map(Answer::RoleGet));
            }
            OpRef::AuthUserList(_) => {
                return Ok(Ok(Answer::UserList(lossy_names(self.state.users.keys()))));
            }
            OpRef::AuthRoleList(_) => {
                return Ok(Ok(Answer::RoleList(lossy_names(self.state.roles.keys()))));
            }
            OpRef::AuthStatus(_) => {
                let enabled = self.state.is_enabled;
                return Ok(Ok(Answer::Status { enabled }));
            }
            _ => panic!("request {} is not about users, roles or authentication", op.number()),
        };
        Ok(result.map(|()| Answer::Done))
    }

    fn enable(&mut self) -> Result<()> {
        if self.state.is_enabled {
            self.log_messages.push(LogMessage::AlreadyEnabled);
            return Ok(());
        }
        let root = self.state.account(ROOT.as_bytes()).ok_or(api::Error::RootUserNotExist)?;
        if !root.is_root {
            return Err(api::Error::RootRoleNotExist);
        }
        save_enabled(self.backend, true);
        Arc::make_mut(self.state).is_enabled = true;
        self.tokens.push(TokenChange::Enabled);
        self.log_messages.push(LogMessage::Enabled);
        Ok(())
    }

    fn disable(&mut self) {
        if !self.state.is_enabled {
            return;
        }
        save_enabled(self.backend, false);
        self.bump_revision().is_enabled = false;
        self.tokens.push(TokenChange::AllDropped);
        self.log_messages.push(LogMessage::Disabled);
    }

    /// Authenticates a user. The proposer has already checked the password, and the revision tells
    /// whether it may have changed since.
    fn authenticate(&mut self, request: &Authenticate) -> Result<Answer> {
        if !self.state.is_enabled {
            return Err(api::Error::AuthNotEnabled);
        }
        let user = &self.state.account(&request.name).ok_or(api::Error::AuthFailed)?.user;
        if has_no_password(user) {
            return Err(api::Error::AuthFailed);
        }
        // DIFF(etcd): 3.5 and 3.6 accept the token of a user whose name is not UTF-8. In a mixed
        // cluster, such a user can only use those members.
        let user: Arc<str> =
            str::from_utf8(&request.name).map_err(|_| api::Error::AuthFailed)?.into();
        // As in etcd, the number in the token is the index of the entry before this one. The token
        // must be the same on all members.
        let token = Token::new(format!("{}.{}", request.simple_token, self.index - 1));
        // Members that issue signed tokens do not request a simple one.
        if !request.simple_token.is_empty() {
            self.tokens
                .push(TokenChange::Assigned { token: token.clone(), user: Arc::clone(&user) });
        }
        Ok(Answer::Authenticated { user, token })
    }

    fn add_user(&mut self, request: UserAdd) -> Result<()> {
        if request.name.is_empty() {
            return Err(api::Error::UserEmpty);
        }
        check_length(&request.name)?;
        if self.state.account(&request.name).is_some() {
            return Err(api::Error::UserAlreadyExist);
        }
        let options = request.options.unwrap_or_default();
        let password = if options.no_password {
            Bytes::new()
        } else {
            self.password_hash(&request.password, &request.hashed_password)?
        };
        self.log_messages.push(LogMessage::UserAdded(lossy_name(&request.name)));
        self.put_user(User {
            name: request.name,
            password,
            roles: Vec::new(),
            options: Some(options),
        });
        Ok(())
    }

    fn delete_user(&mut self, name: &[u8]) -> Result<()> {
        if self.state.is_enabled && name == ROOT.as_bytes() {
            self.log_messages.push(LogMessage::RootUserKept);
            return Err(api::Error::InvalidAuthMgmt);
        }
        let user = self.user(name)?;
        self.backend.delete(Bucket::AuthUsers, name);
        self.bump_revision().users.remove(user.name);
        self.tokens.extend(TokenChange::user_dropped(name));
        self.log_messages.push(LogMessage::UserDeleted(lossy_name(name), lossy_names(&user.roles)));
        Ok(())
    }

    fn change_password(&mut self, request: &ChangePassword) -> Result<()> {
        let mut user = self.user(&request.name)?;
        user.password = if has_no_password(&user) {
            Bytes::new()
        } else {
            self.password_hash(&request.password, &request.hashed_password)?
        };
        self.log_messages
            .push(LogMessage::PasswordChanged(lossy_name(&request.name), lossy_names(&user.roles)));
        self.put_user(user);
        self.tokens.extend(TokenChange::user_dropped(&request.name));
        Ok(())
    }

    fn grant_role(&mut self, request: UserRole) -> Result<()> {
        let mut user = self.user(&request.user)?;
        if request.role != ROOT {
            self.role(&request.role)?;
        }
        let name = lossy_name(&request.user);
        let role = lossy_name(&request.role);
        match user.roles.binary_search(&request.role) {
            Ok(_) => self.log_messages.push(LogMessage::RoleGrantIgnored(
                name,
                role,
                lossy_names(&user.roles),
            )),
            Err(position) => {
                user.roles.insert(position, request.role);
                let roles = lossy_names(&user.roles);
                self.put_user(user);
                self.log_messages.push(LogMessage::RoleGranted(name, role, roles));
            }
        }
        Ok(())
    }

    fn revoke_role(&mut self, request: &UserRole) -> Result<()> {
        if self.state.is_enabled && request.user == ROOT && request.role == ROOT {
            self.log_messages.push(LogMessage::RootKeepsRole);
            return Err(api::Error::InvalidAuthMgmt);
        }
        let mut user = self.user(&request.user)?;
        let old_roles = lossy_names(&user.roles);
        if !remove_role_from(&mut user, &request.role) {
            return Err(api::Error::RoleNotGranted);
        }
        let roles = [old_roles, lossy_names(&user.roles)];
        self.put_user(user);
        self.log_messages.push(LogMessage::RoleRevoked(
            lossy_name(&request.user),
            lossy_name(&request.role),
            roles,
        ));
        Ok(())
    }

    fn add_role(&mut self, request: NameRequest) -> Result<()> {
        if request.name.is_empty() {
            return Err(api::Error::RoleEmpty);
        }
        check_length(&request.name)?;
        if self.role(&request.name).is_ok() {
            return Err(api::Error::RoleAlreadyExist);
        }
        self.log_messages.push(LogMessage::RoleAdded(lossy_name(&request.name)));
        self.put_role(Role::new(request.name), &[], &[]);
        Ok(())
    }

    fn delete_role(&mut self, name: &[u8]) -> Result<()> {
        if self.state.is_enabled && name == ROOT.as_bytes() {
            self.log_messages.push(LogMessage::RootRoleKept);
            return Err(api::Error::InvalidAuthMgmt);
        }
        let role = self.role(name)?;
        self.backend.delete(Bucket::AuthRoles, name);
        let state = self.bump_revision();
        state.remove_role(&role.name);
        let users = state.users.iter().map(|(_, account)| &account.user);
        let users: Vec<User> =
            users.filter(|user| user.roles.contains(&role.name)).cloned().collect();
        for mut user in users {
            remove_role_from(&mut user, name);
            self.store_user(&user);
            Arc::make_mut(self.state).put_user(user);
        }
        self.log_messages.push(LogMessage::RoleDeleted(lossy_name(name)));
        Ok(())
    }

    fn grant_permission(&mut self, request: GrantPermission) -> Result<()> {
        let Some(granted) = request.perm else { return Err(api::Error::PermissionNotGiven) };
        if !is_valid_range(&granted) {
            return Err(api::Error::InvalidAuthMgmt);
        }
        let role = self.role(&request.role)?;
        self.log_messages
            .push(LogMessage::PermissionGranted(lossy_name(&request.role), granted.clone()));
        let positions = role.positions_of(&granted.key);
        let position = positions.start;
        match role.permissions(positions).next().filter(|first| is_replaced_by(first, &granted)) {
            Some(old) => {
                let new = [Permission { perm_type: granted.perm_type, ..old.clone() }];
                self.put_role(role.splice(position..position + 1, &new), &[old], &new);
            }
            None => {
                self.put_role(permission_order::insert(&role, granted.clone()), &[], &[granted]);
            }
        }
        Ok(())
    }

    fn revoke_permission(&mut self, request: &RevokePermission) -> Result<()> {
        let role = self.role(&request.role)?;
        let positions = role.positions_of(&request.key);
        let (revoked, remaining): (Vec<_>, Vec<_>) = role
            .permissions(positions.clone())
            .partition(|permission| is_same_range(permission, &request.key, &request.range_end));
        if revoked.is_empty() {
            return Err(api::Error::PermissionNotGranted);
        }
        self.put_role(role.splice(positions, &remaining), &revoked, &[]);
        let key = request.key.clone();
        let range_end = request.range_end.clone();
        self.log_messages.push(LogMessage::PermissionRevoked(
            lossy_name(&request.role),
            key,
            range_end,
        ));
        Ok(())
    }

    fn user(&self, name: &[u8]) -> Result<User> {
        let account = self.state.account(name).ok_or(api::Error::UserNotFound)?;
        Ok(account.user.clone())
    }

    fn role(&self, name: &[u8]) -> Result<Arc<Role>> {
        self.state.roles.get(name).cloned().ok_or(api::Error::RoleNotFound)
    }

    fn put_user(&mut self, user: User) {
        self.store_user(&user);
        self.bump_revision().put_user(user);
    }

    fn store_user(&mut self, user: &User) {
        self.backend.put(Bucket::AuthUsers, &user.name, user.encode_to_vec().into());
    }

    fn put_role(&mut self, role: Role, revoked: &[Permission], added: &[Permission]) {
        self.backend.put(Bucket::AuthRoles, &role.name, role.record.clone());
        self.bump_revision().put_role(role, revoked, added);
    }

    /// Bumps the auth revision, which distinguishes tokens issued before the change from later
    /// ones.
    fn bump_revision(&mut self) -> &mut AuthState {
        let state = Arc::make_mut(self.state);
        state.revision = state.revision.wrapping_add(1);
        save_revision(self.backend, state.revision);
        state
    }

    /// The bcrypt hash of a password. The proposer sends the hash in base64. Only members before
    /// 3.5 send the password itself, and each member then generates its own salt. Here the salt is
    /// derived from the request ID and the index of the entry, which no other entry has.
    fn password_hash(&self, password: &[u8], hashed: &[u8]) -> Result<Bytes> {
        if !password.is_empty() && hashed.is_empty() {
            let salt = u128::from(self.id) << 64 | u128::from(self.index);
            let hash = bcrypt::hash_with_salt(password, BCRYPT_COST, salt.to_be_bytes());
            let hash = hash.map_err(|_| api::Error::NoPasswordUser)?;
            return Ok(hash.format_for_version(bcrypt::Version::TwoA).into());
        }
        decode_hash(hashed).map(Bytes::from).ok_or(api::Error::NoPasswordUser)
    }
}

/// Rejects a name that cannot be the key of a record.
///
/// DIFF(etcd): in etcd, such a name puts every member into a crash loop.
fn check_length(name: &[u8]) -> Result<()> {
    if name.len() > NAME_BYTES_MAX { Err(api::Error::InvalidAuthMgmt) } else { Ok(()) }
}

/// A name for a response or for the log, with U+FFFD in place of bytes that are not UTF-8.
///
/// DIFF(etcd): 3.5 and 3.6 respond with the bytes, which most clients cannot decode.
fn lossy_name(name: &[u8]) -> String {
    String::from_utf8_lossy(name).into_owned()
}

fn lossy_names<'a>(names: impl IntoIterator<Item = &'a Bytes>) -> Vec<String> {
    names.into_iter().map(|name| lossy_name(name)).collect()
}

/// The permissions of a role. The role root may do everything, whatever is stored for it.
fn permissions(role: &Role) -> Vec<Permission> {
    if role.name != ROOT {
        return role.all_permissions().collect();
    }
    let perm_type = Type::Readwrite as i32;
    vec![Permission { perm_type, key: Bytes::new(), range_end: Bytes::from_static(&[0]) }]
}

fn has_no_password(user: &User) -> bool {
    matches!(user.options, Some(UserAddOptions { no_password: true }))
}

/// Removes a role from a user. Returns whether the user had it.
fn remove_role_from(user: &mut User, name: &[u8]) -> bool {
    let old_len = user.roles.len();
    user.roles.retain(|role| role != name);
    user.roles.len() < old_len
}

/// Whether a grant replaces the role's first permission with the same key. As in etcd, the others
/// are not compared.
pub(crate) fn is_replaced_by(first: &Permission, granted: &Permission) -> bool {
    if known_bug!("grant-replaces-permission") {
        return true;
    }
    first.range_end == granted.range_end
}

pub(crate) fn is_same_range(permission: &Permission, key: &[u8], range_end: &[u8]) -> bool {
    permission.key == key && permission.range_end == range_end
}

/// Whether a permission is for one key, for all keys from one on, or for a range that is not empty.
pub(crate) fn is_valid_range(permission: &Permission) -> bool {
    let Permission { key, range_end, .. } = permission;
    let is_open = range_end.as_ref() == [0];
    !key.is_empty() && (range_end.is_empty() || is_open || key < range_end)
}

pub(crate) fn save_revision(backend: &mut Backend, revision: u64) {
    backend.put(Bucket::Auth, AUTH_REVISION_KEY, Bytes::copy_from_slice(&revision.to_be_bytes()));
}

fn save_enabled(backend: &mut Backend, is_enabled: bool) {
    backend.put(Bucket::Auth, AUTH_ENABLED_KEY, Bytes::copy_from_slice(&[u8::from(is_enabled)]));
}

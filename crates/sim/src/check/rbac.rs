//! A reference model of etcd's RBAC: it searches plain lists, without merging, sorting or caching.

use std::collections::BTreeMap;

use api::Error;
use api::authpb::Permission;
use api::etcdserverpb as pb;
use api::internal::OpRef;
use pb::request_op::Request;
use prost::Message;

const ROOT: &str = "root";

/// Values of `authpb.Permission.Type`.
const READ: i32 = 0;
const WRITE: i32 = 1;
const READWRITE: i32 = 2;
/// The field numbers of the auth requests in etcd's `InternalRaftRequest`.
const AUTH_FIELD_NUMBERS: std::ops::Range<u32> = 1000..1300;

/// Users and roles after some entry of the log.
#[derive(Clone, Debug, PartialEq)]
pub struct RbacModel {
    /// Whether authentication is on.
    pub is_enabled: bool,
    /// The auth revision, which counts changes.
    pub revision: u64,
    /// The roles of each user.
    pub users: BTreeMap<String, Vec<String>>,
    /// What each role permits, as it is stored.
    pub roles: BTreeMap<String, Vec<Permission>>,
}

impl Default for RbacModel {
    fn default() -> Self {
        let users = BTreeMap::new();
        let roles = BTreeMap::new();
        Self { is_enabled: false, revision: 1, users, roles }
    }
}

/// The caller of a request: a user name, and the auth revision at which the user was authenticated.
pub type Caller<'a> = (&'a str, u64);

type AuthResult = Result<(), Error>;

impl RbacModel {
    /// Checks that `caller` has the root role; anyone passes while authentication is off.
    ///
    /// # Errors
    /// The error that etcd returns.
    pub fn check_admin(&self, (name, _): Caller<'_>) -> AuthResult {
        if !self.is_enabled {
            return Ok(());
        }
        if name.is_empty() {
            return Err(Error::UserEmpty);
        }
        let roles = self.users.get(name).ok_or(Error::UserNotFound)?;
        if roles.iter().any(|role| role == ROOT) { Ok(()) } else { Err(Error::PermissionDenied) }
    }

    /// Checks that `caller` may read all keys of a range or, with `is_write`, write them. The range
    /// must not end before it starts.
    ///
    /// # Errors
    /// The error that etcd returns.
    pub fn keys(
        &self,
        caller: Caller<'_>,
        is_write: bool,
        key: &[u8],
        range_end: &[u8],
    ) -> AuthResult {
        if !self.is_enabled {
            return Ok(());
        }
        let (name, revision) = caller;
        if revision == 0 {
            return Err(Error::UserEmpty);
        }
        if revision < self.revision {
            return Err(Error::AuthOldRevision);
        }
        let required = if is_write { WRITE } else { READ };
        let roles = self.users.get(name).ok_or(Error::PermissionDenied)?;
        let permitted: Vec<&Permission> = roles
            .iter()
            .filter_map(|role| self.roles.get(role))
            .flatten()
            .filter(|permission| [required, READWRITE].contains(&permission.perm_type))
            .collect();
        // Permissions can change only at these keys, so it is enough to check each of them.
        let next_key = |key: &[u8]| [key, &[0]].concat();
        let boundaries = permitted
            .iter()
            .flat_map(|perm| [perm.key.to_vec(), next_key(&perm.key), perm.range_end.to_vec()]);
        let mut boundaries_in_range = boundaries.filter(|boundary| {
            boundary.as_slice() > key && range_contains(key, range_end, boundary)
        });
        let is_permitted = |boundaries_in_range: &[u8]| {
            permitted
                .iter()
                .any(|perm| range_contains(&perm.key, &perm.range_end, boundaries_in_range))
        };
        if roles.iter().any(|role| role == ROOT)
            || is_permitted(key) && boundaries_in_range.all(|boundary| is_permitted(&boundary))
        {
            Ok(())
        } else {
            Err(Error::PermissionDenied)
        }
    }

    /// Checks that `caller` has the permissions for a request about keys. `lease_keys` lists the
    /// keys attached to a lease.
    ///
    /// # Errors
    /// The error that etcd returns.
    pub fn request(
        &self,
        caller: Caller<'_>,
        op: OpRef<'_>,
        lease_keys: &dyn Fn(i64) -> Vec<Vec<u8>>,
    ) -> AuthResult {
        let request = match op {
            OpRef::Put(message) => pb::PutRequest::decode(message).map(Request::RequestPut),
            OpRef::DeleteRange(message) => {
                pb::DeleteRangeRequest::decode(message).map(Request::RequestDeleteRange)
            }
            OpRef::Txn(message) => pb::TxnRequest::decode(message).map(Request::RequestTxn),
            OpRef::LeaseRevoke(message) => {
                let lease = pb::LeaseRevokeRequest::decode(message).unwrap_or_default();
                return self.lease(caller, true, lease.id, lease_keys);
            }
            _ => return Ok(()),
        };
        request.map_or(Ok(()), |request| self.check_operation(caller, &request, lease_keys))
    }

    /// Checks that `caller` may read all keys attached to a lease or, with `is_write`, write them.
    ///
    /// # Errors
    /// The error that etcd returns.
    pub fn lease(
        &self,
        caller: Caller<'_>,
        is_write: bool,
        id: i64,
        lease_keys: &dyn Fn(i64) -> Vec<Vec<u8>>,
    ) -> AuthResult {
        if self.check_admin(caller).is_ok() {
            return Ok(());
        }
        lease_keys(id).iter().try_for_each(|key| self.keys(caller, is_write, key, b""))
    }

    fn check_operation(
        &self,
        caller: Caller<'_>,
        request: &Request,
        lease_keys: &dyn Fn(i64) -> Vec<Vec<u8>>,
    ) -> AuthResult {
        let mut checks = Vec::new();
        match request {
            Request::RequestRange(range) => {
                checks.push(self.keys(caller, false, &range.key, &range.range_end));
            }
            Request::RequestPut(put) => {
                checks.push(self.keys(caller, true, &put.key, b""));
                if put.lease != 0 {
                    checks.push(self.lease(caller, true, put.lease, lease_keys));
                }
                if put.prev_kv {
                    checks.push(self.keys(caller, false, &put.key, b""));
                }
            }
            Request::RequestDeleteRange(delete) => {
                checks.push(self.keys(caller, true, &delete.key, &delete.range_end));
                if delete.prev_kv {
                    checks.push(self.keys(caller, false, &delete.key, &delete.range_end));
                }
            }
            Request::RequestTxn(txn) => {
                for compare in &txn.compare {
                    checks.push(self.keys(caller, false, &compare.key, &compare.range_end));
                }
                for op in txn.success.iter().chain(&txn.failure) {
                    let request = op.request.as_ref();
                    checks.extend(
                        request.map(|inner| self.check_operation(caller, inner, lease_keys)),
                    );
                }
            }
        }
        checks.into_iter().collect()
    }

    /// Applies a request about users and roles; other requests do nothing.
    ///
    /// # Errors
    /// The error that etcd returns; then nothing has changed.
    pub fn change(&mut self, caller: Caller<'_>, op: OpRef<'_>) -> AuthResult {
        if !AUTH_FIELD_NUMBERS.contains(&op.number()) {
            return Ok(());
        }
        if let OpRef::Authenticate(message) = op {
            let request = pb::InternalAuthenticateRequest::decode(message).unwrap_or_default();
            return match self.users.get(&request.name) {
                _ if !self.is_enabled => Err(Error::AuthNotEnabled),
                None => Err(Error::AuthFailed),
                Some(_) => Ok(()),
            };
        }
        self.check_admin(caller)?;
        let before = self.clone();
        self.apply(op)?;
        self.revision += match op {
            OpRef::AuthEnable(_) => 0,
            OpRef::AuthUserChangePassword(_) | OpRef::AuthRoleGrantPermission(_) => 1,
            _ => u64::from(*self != before),
        };
        Ok(())
    }

    fn apply(&mut self, op: OpRef<'_>) -> AuthResult {
        let is_auth_disabled = !self.is_enabled;
        match op {
            OpRef::AuthEnable(_) => {
                let roles = self.users.get(ROOT).ok_or(Error::RootUserNotExist)?;
                if !roles.iter().any(|role| role == ROOT) {
                    return Err(Error::RootRoleNotExist);
                }
                self.is_enabled = true;
            }
            OpRef::AuthDisable(_) => self.is_enabled = false,
            OpRef::AuthUserAdd(message) => {
                let name = pb::AuthUserAddRequest::decode(message).unwrap_or_default().name;
                if self.users.contains_key(&name) {
                    return Err(Error::UserAlreadyExist);
                }
                self.users.insert(name, Vec::new());
            }
            OpRef::AuthUserDelete(message) => {
                let name = pb::AuthUserDeleteRequest::decode(message).unwrap_or_default().name;
                if name == ROOT && !is_auth_disabled {
                    return Err(Error::InvalidAuthMgmt);
                }
                self.users.remove(&name).ok_or(Error::UserNotFound)?;
            }
            OpRef::AuthUserChangePassword(message) => {
                let change = pb::AuthUserChangePasswordRequest::decode(message).unwrap_or_default();
                self.users.get(&change.name).ok_or(Error::UserNotFound)?;
            }
            OpRef::AuthUserGrantRole(message) => {
                let grant = pb::AuthUserGrantRoleRequest::decode(message).unwrap_or_default();
                let roles = self.users.get_mut(&grant.user).ok_or(Error::UserNotFound)?;
                if grant.role != ROOT && !self.roles.contains_key(&grant.role) {
                    return Err(Error::RoleNotFound);
                }
                if !roles.contains(&grant.role) {
                    roles.push(grant.role);
                }
            }
            OpRef::AuthUserRevokeRole(message) => {
                let revoke = pb::AuthUserRevokeRoleRequest::decode(message).unwrap_or_default();
                if (revoke.name.as_str(), revoke.role.as_str()) == (ROOT, ROOT) && !is_auth_disabled
                {
                    return Err(Error::InvalidAuthMgmt);
                }
                let roles = self.users.get_mut(&revoke.name).ok_or(Error::UserNotFound)?;
                let at = roles.iter().position(|role| *role == revoke.role);
                roles.remove(at.ok_or(Error::RoleNotGranted)?);
            }
            OpRef::AuthRoleAdd(message) => {
                let name = pb::AuthRoleAddRequest::decode(message).unwrap_or_default().name;
                if self.roles.contains_key(&name) {
                    return Err(Error::RoleAlreadyExist);
                }
                self.roles.insert(name, Vec::new());
            }
            OpRef::AuthRoleDelete(message) => {
                let name = pb::AuthRoleDeleteRequest::decode(message).unwrap_or_default().role;
                if name == ROOT && !is_auth_disabled {
                    return Err(Error::InvalidAuthMgmt);
                }
                self.roles.remove(&name).ok_or(Error::RoleNotFound)?;
                self.users.values_mut().for_each(|roles| roles.retain(|role| *role != name));
            }
            OpRef::AuthRoleGrantPermission(message) => {
                let grant = pb::AuthRoleGrantPermissionRequest::decode(message).unwrap_or_default();
                let permissions = self.roles.get_mut(&grant.name).ok_or(Error::RoleNotFound)?;
                let new = grant.perm.unwrap_or_default();
                let same_key = permissions.iter_mut().find(|perm| perm.key == new.key);
                match same_key.filter(|perm| perm.range_end == new.range_end) {
                    Some(old) => *old = new,
                    None => permissions.push(new),
                }
            }
            OpRef::AuthRoleRevokePermission(message) => {
                let revoke = pb::AuthRoleRevokePermissionRequest::decode(message);
                let revoke = revoke.unwrap_or_default();
                let permissions = self.roles.get_mut(&revoke.role).ok_or(Error::RoleNotFound)?;
                let count = permissions.len();
                permissions
                    .retain(|perm| perm.key != revoke.key || perm.range_end != revoke.range_end);
                if permissions.len() == count {
                    return Err(Error::PermissionNotGranted);
                }
            }
            _ => {}
        }
        Ok(())
    }
}

/// Whether a key is in a range.
fn range_contains(start: &[u8], range_end: &[u8], key: &[u8]) -> bool {
    match range_end {
        [] => key == start,
        [0] => key >= start,
        end => key >= start && key < end,
    }
}

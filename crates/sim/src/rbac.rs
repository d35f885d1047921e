//! Draws the users who make the requests, and the changes of users, roles and permissions.

use std::sync::Arc;

use api::authpb::{Permission, UserAddOptions};
use api::etcdserverpb as pb;
use api::internal::OpRef;
use auth::{Access, Identity};
use prost::Message;

use crate::check::rbac::RbacModel;
use crate::process::Process;
use crate::rng::Rng;
use crate::world::World;

/// The users of requests. Many requests need root; the empty name is an unauthenticated caller.
const CALLERS: [&str; 10] =
    ["root", "root", "root", "ann", "ann", "ben", "ben", "cleo", "cleo", ""];
const USERS: [&str; 3] = ["ann", "ben", "cleo"];
const ROLES: [&str; 3] = ["some", "more", "all"];

/// The start and end keys of permissions, and of the ranges that are checked: the clients' keys,
/// and keys between and after them.
const KEYS: [&str; 7] = ["k", "k000", "k001", "k002", "k010", "l", "l0"];
const ENDS: [&str; 8] = ["", "", "\0", "l", "m", "k001", "k002", "k010"];

/// The maximum number of permissions of a role, apart from grants that are still in flight. With
/// more than 12, Go's sort may reorder permissions for the same key, and a grant changes the first
/// of them. The tests of `auth` compare that with etcd.
const PERMISSIONS_MAX: usize = 8;

// The field numbers of the auth requests in etcd's `InternalRaftRequest`.
const AUTH_ENABLE: u32 = 1000;
const AUTH_DISABLE: u32 = 1011;
const AUTHENTICATE: u32 = 1012;
const USER_ADD: u32 = 1100;
const USER_DELETE: u32 = 1101;
const USER_CHANGE_PASSWORD: u32 = 1103;
const USER_GRANT_ROLE: u32 = 1104;
const USER_REVOKE_ROLE: u32 = 1105;
const ROLE_ADD: u32 = 1200;
const ROLE_DELETE: u32 = 1201;
const ROLE_GRANT_PERMISSION: u32 = 1203;
const ROLE_REVOKE_PERMISSION: u32 = 1204;

/// An auth request: its field number and its encoded message.
pub type Change = (u32, Vec<u8>);

/// Draws the user who makes a request.
pub fn caller(rng: &mut Rng) -> &'static str {
    CALLERS[rng.below(CALLERS.len() as u64) as usize]
}

/// The identity that a member's RPC layer gives a caller: none while authentication is off there.
#[must_use]
pub fn identity(process: &Process, caller: &str) -> Identity {
    if caller.is_empty() || !process.auth.is_enabled() {
        return Identity::default();
    }
    Identity::new(caller, process.auth.revision())
}

fn range(rng: &mut Rng) -> (&'static str, &'static str) {
    loop {
        let key = *rng.pick(&KEYS);
        let end = *rng.pick(&ENDS);
        // The tests of `auth` cover ranges that end before they begin.
        if matches!(end, "" | "\0") || key < end {
            return (key, end);
        }
    }
}

/// Draws the next change. What authentication requires comes first.
pub fn change(users: &RbacModel, rng: &mut Rng) -> Change {
    let root = "root".to_owned();
    match users.users.get("root") {
        None => return add_user("root"),
        Some(roles) if !roles.contains(&root) => {
            let grant = pb::AuthUserGrantRoleRequest { user: root.clone(), role: root };
            return (USER_GRANT_ROLE, grant.encode_to_vec());
        }
        _ if !users.is_enabled && rng.chance(300_000) => return (AUTH_ENABLE, Vec::new()),
        _ => {}
    }
    let user = *rng.pick(&USERS);
    let role = *rng.pick(&ROLES);
    let name = user.to_owned();
    let role_name = role.to_owned();
    if !users.roles.contains_key(role) {
        return (ROLE_ADD, pb::AuthRoleAddRequest { name: role_name }.encode_to_vec());
    }
    if !users.users.contains_key(user) {
        return add_user(user);
    }
    let is_full = users.roles.get(role).is_some_and(|perms| perms.len() >= PERMISSIONS_MAX);
    match rng.below(20) {
        0 => (AUTH_DISABLE, Vec::new()),
        1 => (USER_DELETE, pb::AuthUserDeleteRequest { name }.encode_to_vec()),
        2 => (ROLE_DELETE, pb::AuthRoleDeleteRequest { role: role_name }.encode_to_vec()),
        3 => {
            let hashed_password = "bmV3".to_owned();
            let password = String::new();
            let change = pb::AuthUserChangePasswordRequest { name, password, hashed_password };
            (USER_CHANGE_PASSWORD, change.encode_to_vec())
        }
        4 | 5 => (
            USER_REVOKE_ROLE,
            pb::AuthUserRevokeRoleRequest { name, role: role_name }.encode_to_vec(),
        ),
        6..=9 => (
            USER_GRANT_ROLE,
            pb::AuthUserGrantRoleRequest { user: name, role: role_name }.encode_to_vec(),
        ),
        kind if kind == 10 || kind == 11 || is_full && kind > 12 => {
            let permissions = users.roles.get(role).into_iter().flatten();
            let permissions: Vec<&Permission> = permissions.collect();
            if permissions.is_empty() {
                return (AUTHENTICATE, authenticate_request(user));
            }
            let old = *rng.pick(&permissions);
            let key = old.key.clone();
            let range_end = old.range_end.clone();
            let revoke = pb::AuthRoleRevokePermissionRequest { role: role_name, key, range_end };
            (ROLE_REVOKE_PERMISSION, revoke.encode_to_vec())
        }
        12 => (AUTHENTICATE, authenticate_request(user)),
        _ => {
            let (key, end) = range(rng);
            let perm_type = rng.below(3) as i32;
            let perm = Some(Permission { perm_type, key: key.into(), range_end: end.into() });
            let grant = pb::AuthRoleGrantPermissionRequest { name: role_name, perm };
            (ROLE_GRANT_PERMISSION, grant.encode_to_vec())
        }
    }
}

fn add_user(name: &str) -> Change {
    let add = pb::AuthUserAddRequest {
        name: name.to_owned(),
        hashed_password: "aGFzaA==".to_owned(),
        options: Some(UserAddOptions { no_password: false }),
        ..pb::AuthUserAddRequest::default()
    };
    (USER_ADD, add.encode_to_vec())
}

fn authenticate_request(user: &str) -> Vec<u8> {
    let simple_token = "token".to_owned();
    let name = user.to_owned();
    let password = String::new();
    pb::InternalAuthenticateRequest { name, password, simple_token }.encode_to_vec()
}

/// The request that makes a change.
///
/// # Panics
/// If there is no request with this number.
#[must_use]
pub fn request((field_number, message): &Change) -> OpRef<'_> {
    OpRef::new(*field_number, message).expect("a number of a request")
}

impl World {
    /// Whether a caller may read a range at a member. The member's response must agree with the
    /// Raft log up to the entry that it has applied last.
    pub fn may_read(&mut self, node: usize, caller: &str, key: &[u8], range_end: &[u8]) -> bool {
        let Some(process) = &self.nodes[node].process else { return false };
        let Some(users) = self.observer.users_at(process.applier.applied_index()) else {
            return true;
        };
        let users = Arc::clone(users);
        let identity = identity(process, caller);
        let actual = process.auth.check_range(&identity, key, range_end);
        self.check_against_model(node, &users, &identity, (Access::Read, key, range_end), actual);
        self.check_random_permission(node, &users);
        actual.is_ok()
    }

    /// Checks a random permission at a member, beyond those that clients' requests need.
    fn check_random_permission(&mut self, node: usize, users: &RbacModel) {
        let caller = caller(&mut self.clients.rng);
        let (key, end) = range(&mut self.clients.rng);
        let writes = self.clients.rng.chance(500_000);
        let Some(process) = &self.nodes[node].process else { return };
        let identity = identity(process, caller);
        let key = key.as_bytes();
        let end = end.as_bytes();
        let access = if writes { Access::Write } else { Access::Read };
        let actual = process.auth.checks(&identity.name, identity.revision).keys(access, key, end);
        self.check_against_model(node, users, &identity, (access, key, end), actual);
    }

    fn check_against_model(
        &mut self,
        node: usize,
        users: &RbacModel,
        identity: &Identity,
        (access, key, end): (Access, &[u8], &[u8]),
        actual: Result<(), api::Error>,
    ) {
        let caller = (&*identity.name, identity.revision);
        let expected = users.keys(caller, access == Access::Write, key, end);
        if expected != actual {
            let key = String::from_utf8_lossy(key);
            let end = String::from_utf8_lossy(end);
            self.observer.violation(format!(
                "m{node} answers {actual:?} when {identity:?} asks to {access:?} {key:?}..{end:?}, where users and roles say {expected:?}: {users:?}"
            ));
        }
    }
}

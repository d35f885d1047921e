//! Users and roles in memory, at one revision.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use api::authpb::permission::Type;
use api::authpb::{Permission, Role, User};
use bytes::Bytes;

use crate::Access;
use crate::intervals::Intervals;

/// The name of the role that may do everything, and of the user who must have this role.
pub const ROOT: &str = "root";

/// All users and roles. A clone shares them with the original.
#[derive(Clone, Default)]
pub(crate) struct AuthState {
    pub(crate) is_enabled: bool,
    pub(crate) revision: u64,
    pub(crate) users: BTreeMap<Bytes, Arc<Account>>,
    pub(crate) roles: BTreeMap<Bytes, Arc<Role>>,
}

/// A user, with the merged permissions of the user's roles.
pub(crate) struct Account {
    pub(crate) user: User,
    pub(crate) is_root: bool,
    pub(crate) permissions: Arc<Permissions>,
}

/// The merged permissions of a set of roles.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Permissions {
    pub(crate) read: Intervals,
    pub(crate) write: Intervals,
}

impl Permissions {
    pub(crate) fn of(&self, access: Access) -> &Intervals {
        match access {
            Access::Read => &self.read,
            Access::Write => &self.write,
        }
    }
}

impl AuthState {
    pub(crate) fn account(&self, name: &[u8]) -> Option<&Account> {
        self.users.get(name).map(Arc::as_ref)
    }

    /// Adds or replaces a user.
    pub(crate) fn put_user(&mut self, user: User) {
        let permissions = Arc::new(self.merge(&user.roles));
        self.put_account(user, permissions);
    }

    pub(crate) fn put_account(&mut self, user: User, permissions: Arc<Permissions>) {
        let is_root = user.roles.binary_search_by(|role| role[..].cmp(ROOT.as_bytes())).is_ok();
        let account = Account { user, is_root, permissions };
        self.users.insert(account.user.name.clone(), Arc::new(account));
    }

    /// Merges the permissions of all users with this role again. Users with the same roles share the result.
    pub(crate) fn refresh(&mut self, role: &[u8]) {
        let mut merged: BTreeMap<&[Bytes], Arc<Permissions>> = BTreeMap::new();
        let has_role = |account: &&Arc<Account>| account.user.roles.iter().any(|it| it == role);
        let users = self.users.values().filter(has_role);
        let users: Vec<Arc<Account>> = users.cloned().collect();
        for account in &users {
            let roles = account.user.roles.as_slice();
            let permissions =
                merged.entry(roles).or_insert_with(|| Arc::new(self.merge(roles))).clone();
            self.put_account(account.user.clone(), permissions);
        }
    }

    fn merge(&self, roles: &[Bytes]) -> Permissions {
        let of = |access| Intervals::new(self.permissions(roles, access));
        Permissions { read: of(Access::Read), write: of(Access::Write) }
    }

    /// The permissions of these roles for this kind of access, in the order in which they are stored. Roles that do not exist
    /// have none.
    pub(crate) fn permissions(
        &self,
        roles: &[Bytes],
        access: Access,
    ) -> impl Iterator<Item = &Permission> {
        let roles = roles.iter().filter_map(|role| self.roles.get(role));
        roles.flat_map(|role| &role.key_permission).filter(move |it| allows(it, access))
    }
}

/// Whether a permission is for this kind of access. One of an unknown type allows nothing.
pub(crate) fn allows(permission: &Permission, access: Access) -> bool {
    let wanted = match access {
        Access::Read => Type::Read as i32,
        Access::Write => Type::Write as i32,
    };
    permission.perm_type == wanted || permission.perm_type == Type::Readwrite as i32
}

/// Leaves out passwords and their hashes.
impl fmt::Debug for AuthState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AuthState")
            .field("is_enabled", &self.is_enabled)
            .field("revision", &self.revision)
            .field("users", &self.users.keys())
            .field("roles", &self.roles.keys())
            .finish()
    }
}

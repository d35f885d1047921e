//! Users and roles in memory, at one revision.

use std::fmt;
use std::sync::Arc;

use api::authpb::permission::Type;
use api::authpb::{Permission, User};
use bytes::Bytes;

use crate::Access;
use crate::intervals::Intervals;
use crate::role::Role;
use crate::shared_map::SharedMap;

/// The name of the role that may do everything, and of the user who must have this role.
pub const ROOT: &str = "root";

pub(crate) const ACCESSES: [Access; 2] = [Access::Read, Access::Write];

/// All users and roles. A clone shares them with the original.
#[derive(Clone, Default)]
pub(crate) struct AuthState {
    pub(crate) is_enabled: bool,
    pub(crate) revision: u64,
    pub(crate) users: SharedMap<Bytes, Arc<Account>>,
    pub(crate) roles: SharedMap<Bytes, Arc<Role>>,
    /// The keys of the roles, for each [`Access`].
    pub(crate) intervals: [Intervals; 2],
}

pub(crate) struct Account {
    pub(crate) user: User,
    pub(crate) is_root: bool,
    /// The auth revision since which the user has had this password. It is not stored, so for a
    /// user who was read from a database it is that database's revision.
    pub(crate) password_revision: u64,
}

impl AuthState {
    pub(crate) fn account(&self, name: &[u8]) -> Option<&Account> {
        self.users.get(name).map(Arc::as_ref)
    }

    pub(crate) fn intervals(&self, access: Access) -> &Intervals {
        &self.intervals[access as usize]
    }

    /// Adds or replaces a user.
    pub(crate) fn put_user(&mut self, user: User) {
        let is_root = user.roles.binary_search_by(|role| role[..].cmp(ROOT.as_bytes())).is_ok();
        let old = self.account(&user.name);
        let password_revision = old
            .filter(|old| old.user.password == user.password)
            .map_or(self.revision, |old| old.password_revision);
        let account = Account { user, is_root, password_revision };
        self.users.insert(account.user.name.clone(), Arc::new(account));
    }

    /// Continues the account from an earlier state. Returns false if the user is gone or has
    /// another password, and so may have been deleted and added again.
    pub(crate) fn continue_account(&mut self, old: &Account) -> bool {
        let new = self.account(&old.user.name);
        let Some(new) = new.filter(|new| new.user.password == old.user.password) else {
            return false;
        };
        let account = Account { user: new.user.clone(), is_root: new.is_root, ..*old };
        self.users.insert(old.user.name.clone(), Arc::new(account));
        true
    }

    /// Adds or replaces a role, which has the permissions `added` instead of `revoked`. If any are
    /// revoked, all permissions in both lists are for the same range.
    pub(crate) fn put_role(&mut self, role: Role, revoked: &[Permission], added: &[Permission]) {
        for access in ACCESSES {
            let intervals = &mut self.intervals[access as usize];
            let is_relevant = |permission: &Permission| allows(permission, access);
            if added.iter().any(is_relevant) {
                intervals.add(
                    &role.name,
                    added.iter().filter(|permission| is_relevant(permission)).cloned(),
                );
            } else if let Some(revoked) = revoked.iter().find(|permission| is_relevant(permission))
                && let Some((start, end)) = intervals.take(&role.name, &revoked.key)
            {
                // Other permissions may have been merged into the same interval.
                let later_permissions =
                    role.permissions(role.positions_of(&start).start..role.len());
                let merged_permissions =
                    later_permissions.take_while(|permission| end.is_after(&permission.key));
                intervals.add(&role.name, merged_permissions.filter(is_relevant));
            }
        }
        self.roles.insert(role.name.clone(), Arc::new(role));
    }

    pub(crate) fn remove_role(&mut self, name: &Bytes) {
        self.intervals.iter_mut().for_each(|intervals| intervals.remove_role(name));
        self.roles.remove(name.clone());
    }

    /// The permissions of these roles for this kind of access, in the order in which they are
    /// stored. Roles that do not exist have none.
    pub(crate) fn permissions(
        &self,
        roles: &[Bytes],
        access: Access,
    ) -> impl Iterator<Item = Permission> {
        let roles = roles.iter().filter_map(|role| self.roles.get(role));
        roles
            .flat_map(|role| role.all_permissions())
            .filter(move |permission| allows(permission, access))
    }
}

/// Whether a permission is for this kind of access. One of an unknown type allows nothing.
pub(crate) fn allows(permission: &Permission, access: Access) -> bool {
    let required = match access {
        Access::Read => Type::Read as i32,
        Access::Write => Type::Write as i32,
    };
    permission.perm_type == required || permission.perm_type == Type::Readwrite as i32
}

/// Leaves out passwords and their hashes.
impl fmt::Debug for AuthState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AuthState")
            .field("is_enabled", &self.is_enabled)
            .field("revision", &self.revision)
            .field("users", &self.users.keys().collect::<Vec<_>>())
            .field("roles", &self.roles.keys().collect::<Vec<_>>())
            .finish()
    }
}

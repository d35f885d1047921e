//! The entries that give a role exactly the granted permission for a range.
//!
//! An entry that grants a permission compares it only with the role's first one for the same key.
//! If that has a different range end, the new permission is stored beside the old one for its
//! range, which stays in force. Every member must apply the entry in this way, so the proposer has
//! to revoke the old permission with an entry of its own.

use api::authpb::Permission;
use prost::Message as _;

use crate::Reader;
use crate::auth_state::{ACCESSES, allows};
use crate::change::{is_replaced_by, is_same_range, is_valid_range};

/// What to propose for a grant. Whichever of the entries are committed, the role never has both the
/// old and the new rights.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GrantPlan {
    /// The grant is enough.
    Alone,
    /// A revocation of the range and then the grant, at once, so that the rights that remain are
    /// not interrupted. The grant adds no right, so it does no harm without the revocation.
    WithRevocation,
    /// A revocation of the range, and the grant when that has succeeded. No right remains from
    /// before.
    AfterRevocation,
}

impl Reader {
    /// How to give `role` this permission in place of those that it has for the same range.
    #[must_use]
    pub fn plan_grant(&self, role: &str, granted: &Permission) -> GrantPlan {
        let existing = self.stored_permissions(role, &granted.key);
        let is_for_range =
            |permission: &&Permission| is_same_range(permission, &granted.key, &granted.range_end);
        let is_replaced = existing.first().is_some_and(|first| is_replaced_by(first, granted));
        let mut remaining = existing.iter().skip(usize::from(is_replaced)).filter(is_for_range);
        let is_wider = |permission: &Permission| {
            ACCESSES
                .into_iter()
                .any(|access| allows(permission, access) && !allows(granted, access))
        };
        if !is_valid_range(granted) || !remaining.any(is_wider) {
            return GrantPlan::Alone;
        }
        let had_access = |access| {
            existing.iter().filter(is_for_range).any(|permission| allows(permission, access))
        };
        if ACCESSES.into_iter().all(|access| had_access(access) || !allows(granted, access)) {
            GrantPlan::WithRevocation
        } else {
            GrantPlan::AfterRevocation
        }
    }

    /// The size of a role's record in the database; 0 if the role does not exist.
    #[must_use]
    pub fn role_bytes(&self, role: &str) -> usize {
        self.state.roles.get(role.as_bytes()).map_or(0, |role| role.record.len())
    }

    /// The size of a user's record in the database; 0 if the user does not exist.
    #[must_use]
    pub fn user_bytes(&self, user: &str) -> usize {
        self.state.account(user.as_bytes()).map_or(0, |account| account.user.encoded_len())
    }

    /// Whether exactly this permission is stored for `role`.
    #[must_use]
    pub fn has_permission(&self, role: &str, permission: &Permission) -> bool {
        self.stored_permissions(role, &permission.key).contains(permission)
    }

    /// The permissions of `role` that begin with `key`.
    fn stored_permissions(&self, role: &str, key: &[u8]) -> Vec<Permission> {
        let role = self.state.roles.get(role.as_bytes());
        role.map_or_else(Vec::new, |role| role.permissions(role.positions_of(key)).collect())
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use api::etcdserverpb as pb;
    use api::internal::OpRef;
    use backend::Backend;
    use bytes::Bytes;
    use platform::MemDisk;
    use prost::Message;

    use super::*;
    use crate::Store;

    const ROLE: &str = "r";

    /// A store with one role.
    struct SingleRoleStore {
        backend: Backend,
        store: Store,
    }

    impl SingleRoleStore {
        fn with(permissions: &[&Permission]) -> Self {
            let options = backend::Options::default();
            let (mut backend, _) =
                Backend::open(MemDisk::new(), Path::new("db"), options).expect("db");
            let store = Store::restore(&mut backend).expect("a new store");
            let mut role = Self { backend, store };
            let add = pb::AuthRoleAddRequest { name: ROLE.to_owned() };
            role.apply(OpRef::AuthRoleAdd(&add.encode_to_vec()));
            permissions.iter().for_each(|permission| role.grant(permission));
            role
        }

        fn apply(&mut self, op: OpRef<'_>) {
            let response =
                self.store.apply(op, (1, 1), &mut self.backend, &mut Vec::new(), &mut Vec::new());
            response.expect("a valid entry").expect("no refusal");
        }

        fn grant(&mut self, permission: &Permission) {
            let perm = Some(permission.clone());
            let grant = pb::AuthRoleGrantPermissionRequest { name: ROLE.to_owned(), perm };
            self.apply(OpRef::AuthRoleGrantPermission(&grant.encode_to_vec()));
        }

        fn revoke(&mut self, permission: &Permission) {
            let Permission { key, range_end, .. } = permission.clone();
            let revoke =
                pb::AuthRoleRevokePermissionRequest { role: ROLE.to_owned(), key, range_end };
            self.apply(OpRef::AuthRoleRevokePermission(&revoke.encode_to_vec()));
        }

        /// The kinds of access that the role has for exactly the range of `range`.
        fn rights(&self, range: &Permission) -> [bool; 2] {
            let stored = self.store.reader().stored_permissions(ROLE, &range.key);
            let same = || {
                stored
                    .iter()
                    .filter(|permission| is_same_range(permission, &range.key, &range.range_end))
            };
            ACCESSES.map(|access| same().any(|permission| allows(permission, access)))
        }
    }

    #[test]
    fn a_planned_grant_leaves_exactly_the_granted_rights() {
        let permissions: Vec<Permission> = ["", "b"]
            .into_iter()
            .flat_map(|end| {
                (0..3).map(move |perm_type| Permission {
                    perm_type,
                    key: "a".into(),
                    range_end: Bytes::from(end),
                })
            })
            .collect();
        let count = permissions.len();
        for number in 0..count.pow(4) {
            let [history @ .., granted] =
                [0, 1, 2, 3].map(|digit| &permissions[number / count.pow(digit) % count]);
            let required = ACCESSES.map(|access| allows(granted, access));
            let mut role = SingleRoleStore::with(&history);
            let before = role.rights(granted);
            let plan = role.store.reader().plan_grant(ROLE, granted);
            let scenario = format!("{history:?}, then {granted:?}");

            role.grant(granted);
            assert_eq!(role.rights(granted) == required, plan == GrantPlan::Alone, "{scenario}");
            if plan == GrantPlan::WithRevocation {
                assert_eq!(role.rights(granted), before, "without the revocation: {scenario}");
            }
            if plan != GrantPlan::Alone {
                let mut role = SingleRoleStore::with(&history);
                role.revoke(granted);
                assert!(!role.store.reader().has_permission(ROLE, granted), "{scenario}");
                role.grant(granted);
                assert_eq!(role.rights(granted), required, "{scenario}");
                assert!(role.store.reader().has_permission(ROLE, granted), "{scenario}");
            }
        }
    }
}

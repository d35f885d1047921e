//! Compares permission checks with a plain model, and counts the memory that users and roles take.

use std::path::Path;

use api::authpb::{Permission, Role, User};
use api::etcdserverpb as pb;
use api::internal::OpRef;
use auth::{Access, Answer, Identity, ROOT, Reader, Store, TokenChange};
use backend::{Backend, Bucket};
use bytes::Bytes;
use platform::MemDisk;
use prost::Message;
use testkit::CountingAllocator;

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

/// The bytes that `work` allocates, and the bytes that are in use afterwards beyond those before.
fn bytes_of(work: impl FnOnce()) -> (usize, usize) {
    let allocated = ALLOCATOR.measure(work);
    (allocated.bytes, allocated.held_bytes.max(0).unsigned_abs())
}

/// A store with authentication enabled.
struct Member {
    backend: Backend,
    store: Store,
}

impl Member {
    fn new() -> Self {
        let options = backend::Options::default();
        let (mut backend, _) = Backend::open(MemDisk::new(), Path::new("db"), options).expect("db");
        let store = Store::restore(&mut backend).expect("a new store");
        let mut member = Self { backend, store };
        member.add_user(ROOT);
        member.grant_role(ROOT, ROOT);
        member.apply(OpRef::AuthEnable(&[])).expect("root exists");
        member
    }

    /// Applies a request while a reader holds the state before it, as the RPC layer does.
    fn apply(&mut self, op: OpRef<'_>) -> Result<Answer, api::Error> {
        let _reader = self.store.reader().clone();
        let tokens = &mut Vec::new();
        let log_messages = &mut Vec::new();
        self.store.apply(op, (1, 1), &mut self.backend, tokens, log_messages).expect("a message")
    }

    fn restart(&mut self) {
        self.store = Store::restore(&mut self.backend).expect("what was stored");
    }

    fn add_user(&mut self, name: &str) {
        let add = pb::AuthUserAddRequest { name: name.to_owned(), ..Default::default() };
        self.apply(OpRef::AuthUserAdd(&add.encode_to_vec())).expect("a new user");
    }

    fn add_role(&mut self, name: &str) {
        let add = pb::AuthRoleAddRequest { name: name.to_owned() };
        self.apply(OpRef::AuthRoleAdd(&add.encode_to_vec())).expect("a new role");
    }

    fn delete_role(&mut self, name: &str) {
        let delete = pb::AuthRoleDeleteRequest { role: name.to_owned() };
        self.apply(OpRef::AuthRoleDelete(&delete.encode_to_vec())).expect("a role");
    }

    fn grant_role(&mut self, user: &str, role: &str) {
        let grant = pb::AuthUserGrantRoleRequest { user: user.to_owned(), role: role.to_owned() };
        self.apply(OpRef::AuthUserGrantRole(&grant.encode_to_vec())).expect("a user and a role");
    }

    fn grant(&mut self, role: &str, permission: Permission) -> Result<Answer, api::Error> {
        let perm = Some(permission);
        let grant = pb::AuthRoleGrantPermissionRequest { name: role.to_owned(), perm };
        self.apply(OpRef::AuthRoleGrantPermission(&grant.encode_to_vec()))
    }

    fn revoke(&mut self, role: &str, Permission { key, range_end, .. }: Permission) {
        let revoke = pb::AuthRoleRevokePermissionRequest { role: role.to_owned(), key, range_end };
        self.apply(OpRef::AuthRoleRevokePermission(&revoke.encode_to_vec())).expect("granted");
    }

    /// Stores a role as if it were restored from a snapshot.
    fn restore_role(&mut self, name: &str, key_permission: Vec<Permission>) {
        let role = Role { name: name.to_owned().into(), key_permission };
        self.backend.put(Bucket::AuthRoles, name.as_bytes(), role.encode_to_vec().into());
        self.restart();
    }

    fn record(&self, bucket: Bucket, name: &[u8]) -> Bytes {
        self.backend.get(bucket, name).expect("a disk in memory").expect("a row")
    }

    fn stored_permissions(&self, role: &[u8]) -> Vec<Permission> {
        let record = self.record(Bucket::AuthRoles, role);
        let role = Role::decode(record.clone()).expect("a role");
        assert_eq!(role.encode_to_vec(), record);
        role.key_permission
    }

    fn permissions_of_user(&self, name: &str) -> Vec<Permission> {
        let user = User::decode(self.record(Bucket::AuthUsers, name.as_bytes())).expect("a user");
        user.roles.iter().flat_map(|role| self.stored_permissions(role)).collect()
    }

    /// Adds a user with the role "large" and a small role of the user's own.
    fn add_tenant(&mut self, number: usize) {
        let name = format!("tenant {number}");
        self.add_role(&name);
        self.grant(&name, prefix(&name)).expect("a valid range");
        self.add_user(&name);
        self.grant_role(&name, &name);
        self.grant_role(&name, "large");
    }
}

fn prefix(name: &str) -> Permission {
    let key = format!("{name}/").into();
    let range_end = format!("{name}0").into();
    Permission { perm_type: 2, key, range_end }
}

fn numbered(number: usize) -> Permission {
    prefix(&format!("{number:08}"))
}

fn with_tenants(permissions: usize, tenants: usize) -> Member {
    let mut member = Member::new();
    member.restore_role("large", (0..permissions).map(numbered).collect());
    (0..tenants).for_each(|number| member.add_tenant(number));
    member
}

#[test]
fn a_user_takes_no_memory_for_the_permissions_of_a_shared_role() {
    const TENANTS: usize = 20;
    let measure = |permissions| {
        let mut member = with_tenants(permissions, 0);
        let mut stores = Vec::new();
        let mut restored = |member: &mut Member| {
            bytes_of(|| stores.push(Store::restore(&mut member.backend).expect("rows"))).1
        };
        let bytes_without_tenants = restored(&mut member);
        let (_, added) = bytes_of(|| (0..TENANTS).for_each(|number| member.add_tenant(number)));
        [added, restored(&mut member) - bytes_without_tenants]
    };
    let small = measure(200);
    let large = measure(2000);
    assert!(large[0] < 2 * small[0] && large[1] < 2 * small[1], "{small:?} {large:?}");
}

#[test]
fn a_role_keeps_none_of_its_earlier_records() {
    let measure = |permissions: usize| {
        let mut member = with_tenants(0, 0);
        let (_, retained_bytes) = bytes_of(|| {
            // Each revocation leaves an interval that is made from the record.
            for number in 0..permissions {
                let key = Permission { range_end: Bytes::new(), ..numbered(number) };
                member.grant("large", numbered(number)).expect("a valid range");
                member.grant("large", key.clone()).expect("a valid range");
                member.revoke("large", key);
            }
        });
        retained_bytes
    };
    let small = measure(50);
    let large = measure(500);
    assert!(large < 12 * small, "{small} {large}");
}

#[test]
fn a_change_of_a_role_allocates_little_beside_its_record() {
    let measure = |permissions, tenants| {
        let mut member = with_tenants(permissions, tenants);
        let record = member.record(Bucket::AuthRoles, b"large").len();
        let changed = numbered(permissions / 2);
        let narrowed = Permission { perm_type: 0, ..changed.clone() };
        [
            bytes_of(|| member.revoke("large", changed.clone())),
            bytes_of(|| drop(member.grant("large", changed).expect("a valid range"))),
            bytes_of(|| drop(member.grant("large", narrowed).expect("a valid range"))),
        ]
        .map(|(allocated, _)| allocated.saturating_sub(record * 3 / 2))
    };
    let small = measure(200, 20);
    for large in [measure(2000, 20), measure(200, 200)] {
        assert!(
            small.iter().zip(large).all(|(small, large)| large < 2 * small),
            "{small:?} {large:?}"
        );
    }
}

#[test]
fn a_new_user_allocates_no_copy_of_the_others() {
    let measure = |tenants| {
        let mut member = with_tenants(0, tenants);
        bytes_of(|| (tenants..tenants + 10).for_each(|number| member.add_tenant(number))).0
    };
    let small = measure(100);
    let large = measure(1000);
    assert!(large < 2 * small, "{small} {large}");
}

/// All keys at which the result for the permissions of [`random_permission`] can change, in their
/// order.
fn all_keys() -> Vec<Bytes> {
    let after = |letter| [vec![letter], vec![letter, 0], vec![letter, 0, 0]];
    [vec![]]
        .into_iter()
        .chain([0].into_iter().chain(b'a'..=b'p').flat_map(after))
        .map(Bytes::from)
        .collect()
}

/// Its range may be empty, and its type unknown.
fn random_permission(random: &mut fastrand::Rng, keys: &[Bytes]) -> Permission {
    let is_bound = |key: &&Bytes| key.len() < 3;
    let bounds: Vec<&Bytes> = keys.iter().filter(is_bound).collect();
    let first = random.usize(..bounds.len());
    let range_end = match random.u8(..40) {
        0 => &keys[1],
        1..8 => &keys[0],
        _ => bounds[(first + random.usize(..6)) % bounds.len()],
    };
    Permission {
        perm_type: random.i32(0..4),
        key: bounds[first].clone(),
        range_end: range_end.clone(),
    }
}

fn permits(permission: &Permission, access: Access, key: &Bytes) -> bool {
    let has_key = match &permission.range_end[..] {
        [] => permission.key == key,
        [0] => permission.key <= key,
        end => permission.key <= key && key.as_ref() < end,
    };
    let kind = if access == Access::Read { 0 } else { 1 };
    has_key && !permission.key.is_empty() && [kind, 2].contains(&permission.perm_type)
}

/// Checks each key, the longest permitted range from it, and a range with one more key.
fn compare(reader: &Reader, user: &str, permissions: &[Permission], keys: &[Bytes], seed: u64) {
    let checks = reader.checks(user, reader.revision());
    for access in [Access::Read, Access::Write] {
        let is_permitted =
            |key| permissions.iter().any(|permission| permits(permission, access, key));
        let permitted: Vec<bool> = keys.iter().map(is_permitted).collect();
        for (first, key) in keys.iter().enumerate() {
            let expect = |range_end: &[u8], expected: bool| {
                let response = checks.keys(access, key, range_end).is_ok();
                assert_eq!(
                    response, expected,
                    "seed {seed}: {user} {access:?} {key:?} {range_end:?}"
                );
            };
            let rejected = (first..keys.len()).find(|at| !permitted[*at]);
            expect(&[], permitted[first]);
            expect(&[0], rejected.is_none());
            let rejected = rejected.unwrap_or(keys.len() - 1);
            for end in (rejected.max(2)..keys.len()).take(2) {
                expect(&keys[end], permitted[first] && end == rejected);
            }
            let sampled_indexes = || (first..keys.len()).step_by(2).take(3);
            let next =
                |from: &[u8]| sampled_indexes().map(|at| &keys[at][..]).find(|key| *key >= from);
            let response = checks.each_key(access, next).is_ok();
            assert_eq!(
                response,
                sampled_indexes().all(|at| permitted[at]),
                "seed {seed}: {user} from {key:?}"
            );
        }
    }
}

#[test]
fn a_range_is_permitted_if_each_of_its_keys_is_in_a_role_of_the_user() {
    let keys = all_keys();
    let roles: Vec<String> = (0..24).map(|number| format!("role {number}")).collect();
    let users = [("one", 1), ("three", 3), ("five", 5), ("twelve", 12)];
    for seed in 0..6 {
        let mut random = fastrand::Rng::with_seed(seed);
        let mut member = Member::new();
        for role in &roles {
            // Old releases of etcd have stored permissions that a grant rejects.
            let mut stored: Vec<_> = (0..random.u64(..=4 * seed))
                .map(|_| random_permission(&mut random, &keys))
                .collect();
            stored.sort_by(|one, other| one.key.cmp(&other.key));
            member.restore_role(role, stored);
        }
        // The users have the last roles, so that many others come first in a search by key.
        let mut roles = roles.clone();
        roles.sort_by(|one, other| other.cmp(one));
        for (user, count) in users {
            member.add_user(user);
            roles[..count].iter().for_each(|role| member.grant_role(user, role));
        }
        for _ in 0..60 {
            let earlier = (member.store.reader().clone(), member.permissions_of_user("five"));
            let number = random.usize(..roles.len()).min(random.usize(..6));
            let role = &roles[number];
            let stored = random.choice(member.stored_permissions(role.as_bytes()));
            match (random.u8(..20), stored) {
                (0, _) => member.restart(),
                (1, _) => {
                    member.delete_role(role);
                    member.add_role(role);
                    let users = users.iter().filter(|(_, count)| number < *count);
                    users.for_each(|(user, _)| member.grant_role(user, role));
                }
                (2..8, Some(stored)) => member.revoke(role, stored),
                (8..12, Some(stored)) => {
                    let _ =
                        member.grant(role, Permission { perm_type: random.i32(0..4), ..stored });
                }
                _ => drop(member.grant(role, random_permission(&mut random, &keys))),
            }
            compare(&earlier.0, "five", &earlier.1, &keys, seed);
            for (user, _) in users {
                let permissions = member.permissions_of_user(user);
                compare(member.store.reader(), user, &permissions, &keys, seed);
            }
        }
    }
}

#[test]
fn a_change_outdates_readers_unless_authentication_stays_off() {
    fn outdates(member: &mut Member, change: impl FnOnce(&mut Member)) -> bool {
        let before = member.store.reader().clone();
        change(member);
        assert!(member.store.reader().is_latest());
        !before.is_latest()
    }
    let install_snapshot = |member: &mut Member| {
        member.store.replace(&mut member.backend, &mut Vec::new()).expect("a valid database");
    };
    let switch = |op| move |member: &mut Member| drop(member.apply(op).expect("root exists"));
    let member = &mut Member::new();
    assert!(outdates(member, |member| member.add_user("alice")));
    assert!(outdates(member, install_snapshot));
    assert!(outdates(member, switch(OpRef::AuthDisable(&[]))));
    assert!(!outdates(member, |member| member.add_user("bob")));
    assert!(!outdates(member, install_snapshot));
    assert!(outdates(member, switch(OpRef::AuthEnable(&[]))));
}

#[test]
fn the_sizes_of_roles_and_users_are_those_of_their_records() {
    let mut member = Member::new();
    member.add_role("role");
    let permission = Permission { perm_type: 0, key: "a".into(), range_end: "b".into() };
    member.grant("role", permission).expect("a valid range");
    member.grant_role(ROOT, "role");
    let stored_bytes = |bucket, name: &str| {
        member.backend.get(bucket, name.as_bytes()).expect("memory").map_or(0, |row| row.len())
    };
    let reader = member.store.reader();
    for name in ["role", ROOT, "missing"] {
        assert_eq!(reader.role_bytes(name), stored_bytes(Bucket::AuthRoles, name), "{name}");
        assert_eq!(reader.user_bytes(name), stored_bytes(Bucket::AuthUsers, name), "{name}");
    }
}

#[test]
fn a_snapshot_revokes_the_tokens_of_deleted_users_and_old_passwords() {
    let [mut lagging, mut leader] = [Member::new(), Member::new()];
    for member in [&mut lagging, &mut leader] {
        for name in ["ann", "bob", "eve"].map(str::to_owned) {
            let user = pb::AuthUserAddRequest { name, ..Default::default() };
            member.apply(OpRef::AuthUserAdd(&user.encode_to_vec())).expect("a new user");
        }
    }
    let revision = lagging.store.reader().revision();
    let change = pb::AuthUserChangePasswordRequest {
        name: "ann".to_owned(),
        hashed_password: "bmV3".to_owned(),
        ..Default::default()
    };
    leader.apply(OpRef::AuthUserChangePassword(&change.encode_to_vec())).expect("a user");
    let delete = pb::AuthUserDeleteRequest { name: "eve".to_owned() };
    leader.apply(OpRef::AuthUserDelete(&delete.encode_to_vec())).expect("a user");

    let mut tokens = Vec::new();
    lagging.store.replace(&mut leader.backend, &mut tokens).expect("a sound database");
    let dropped = |name: &str| TokenChange::UserDropped(name.into());
    assert_eq!(tokens, [dropped("ann"), dropped("eve"), TokenChange::Enabled]);
    for member in [&lagging, &leader] {
        let is_revoked = |name| member.store.reader().is_revoked(&Identity::new(name, revision));
        assert_eq!(["ann", "bob", "eve"].map(is_revoked), [true, false, true]);
    }

    leader.apply(OpRef::AuthDisable(&[])).expect("disabled");
    tokens.clear();
    lagging.store.replace(&mut leader.backend, &mut tokens).expect("a sound database");
    assert_eq!(tokens, [TokenChange::AllDropped]);
}

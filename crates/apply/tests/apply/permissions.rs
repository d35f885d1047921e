//! With authentication enabled, a committed entry may only do what its user is permitted to do.

use std::ops::{Deref, DerefMut};
use std::time::Duration;

use api::Error;
use api::authpb::Permission;
use api::etcdserverpb as pb;
use api::internal::{InternalRequestRef, OpRef};
use apply::{Answer, Applier, Command, Input, Outcome, Output};
use auth::{Access, Identity, TokenChange};
use pb::alarm_request::AlarmAction;
use pb::request_op::Request;
use prost::Message;
use sim::check::rbac::RbacModel;
use testkit::kv;

use crate::member::{Member, install, open_backend};

const KEYS: [&str; 6] = ["a", "b", "ba", "c", "d", "e"];
const ENDS: [&str; 7] = ["", "", "\0", "b", "c", "d", "f"];
/// Leases that start with no keys, two keys and one key.
const LEASES: [i64; 3] = [1, 2, 3];

/// A member, and a model of its users.
struct Modelled {
    member: Member,
    /// The users and roles that the entries should have produced.
    users: RbacModel,
    tokens: Vec<TokenChange>,
}

impl Deref for Modelled {
    type Target = Member;

    fn deref(&self) -> &Member {
        &self.member
    }
}

impl DerefMut for Modelled {
    fn deref_mut(&mut self) -> &mut Member {
        &mut self.member
    }
}

impl Modelled {
    fn new() -> Self {
        Self { member: Member::new(), users: RbacModel::default(), tokens: Vec::new() }
    }

    /// A member with authentication enabled and a user root, who has a password and the role root.
    fn enabled() -> Self {
        let mut member = Self::new();
        member.add_user("root");
        member.grant_role("root", "root");
        assert_eq!(member.root(1000, &pb::AuthEnableRequest {}), Ok(()));
        member
    }

    /// Applies an entry, and leaves [`Modelled::users`] as it is.
    fn apply(&mut self, user: (&[u8], u64), op: OpRef<'_>) -> Result<Outcome, Error> {
        let mut out = self.member.apply_as(user, op);
        self.tokens.append(&mut out.tokens);
        out.replies.pop().expect("an answer").result
    }

    /// Like [`Modelled::apply`], for a user who has just logged in and a request whose fields, from
    /// the first on, have these bytes.
    fn fields(&mut self, name: &[u8], number: u32, fields: &[&[u8]]) -> Result<(), Error> {
        let mut message = Vec::new();
        for (tag, field) in (1..).zip(fields) {
            prost::encoding::bytes::encode(tag, &field.to_vec(), &mut message);
        }
        let op = OpRef::new(number, &message).expect("a request");
        self.apply((name, self.applier.auth().revision()), op).map(drop)
    }

    fn run(&mut self, (name, revision): (&str, u64), op: OpRef<'_>) -> Result<Outcome, Error> {
        let result = self.apply((name.as_bytes(), revision), op);
        let changed = self.users.change((name, revision), op);
        assert_eq!(
            self.applier.auth().revision(),
            self.users.revision,
            "after {op:?}: {changed:?}"
        );
        result
    }

    /// Like [`Modelled::run`], for a user who has just logged in.
    fn request(
        &mut self,
        name: &str,
        number: u32,
        message: &impl Message,
    ) -> Result<Outcome, Error> {
        let message = message.encode_to_vec();
        let op = OpRef::new(number, &message).expect("a request");
        let revision = if name.is_empty() { 0 } else { self.applier.auth().revision() };
        self.run((name, revision), op)
    }

    fn root(&mut self, number: u32, message: &impl Message) -> Result<(), Error> {
        self.request("root", number, message).map(drop)
    }

    fn add_user(&mut self, name: &str) {
        let hashed_password = "aGFzaA==".to_owned();
        let name = name.to_owned();
        let add = pb::AuthUserAddRequest { name, hashed_password, ..Default::default() };
        assert_eq!(self.root(1100, &add), Ok(()));
    }

    fn grant_role(&mut self, user: &str, role: &str) {
        let user = user.to_owned();
        let role = role.to_owned();
        assert_eq!(self.root(1104, &pb::AuthUserGrantRoleRequest { user, role }), Ok(()));
    }

    /// Adds a user with a role of the same name.
    fn add_user_with_role(&mut self, name: &str) {
        self.add_user(name);
        assert_eq!(self.root(1200, &pb::AuthRoleAddRequest { name: name.to_owned() }), Ok(()));
        self.grant_role(name, name);
    }

    fn permit(&mut self, role: &str, perm_type: i32, key: &str, end: &str) -> Result<(), Error> {
        let key = key.to_owned().into();
        let range_end = end.to_owned().into();
        let perm = Some(Permission { perm_type, key, range_end });
        self.root(1203, &pb::AuthRoleGrantPermissionRequest { name: role.to_owned(), perm })
    }

    fn put(&mut self, name: &str, key: &str) -> Result<(), Error> {
        self.request(name, 4, &kv::put(key, "")).map(drop)
    }

    fn command(&mut self, command: Command) -> Answer {
        self.handle(Input::Command { token: 1, command }).answers.pop().expect("an answer").1
    }

    /// Writes everything to the database file and restores the member from it. No entry may be
    /// applied twice.
    fn restart(self) -> Self {
        let applied = self.index;
        let member = self.member.restart();
        assert_eq!(member.index, applied);
        Self { member, users: self.users, tokens: Vec::new() }
    }
}

fn random_range(rng: &mut fastrand::Rng) -> (Vec<u8>, Vec<u8>) {
    loop {
        let key = KEYS[rng.usize(..KEYS.len())];
        let end = ENDS[rng.usize(..ENDS.len())];
        if end.len() != 1 || end == "\0" || key < end {
            return (key.into(), end.into());
        }
    }
}

/// A random request about keys; transactions may be nested.
fn random_request(rng: &mut fastrand::Rng, depth: usize) -> Request {
    let (key, range_end) = random_range(rng);
    let key = key.into();
    let range_end = range_end.into();
    match rng.u8(..if depth > 0 { 10 } else { 6 }) {
        0 | 1 => Request::RequestRange(pb::RangeRequest { key, range_end, ..Default::default() }),
        2 | 3 => {
            let lease = if rng.bool() { 0 } else { LEASES[rng.usize(..LEASES.len())] };
            let prev_kv = rng.u8(..3) == 0;
            let value = "v".into();
            Request::RequestPut(pb::PutRequest { key, value, lease, prev_kv, ..Default::default() })
        }
        4 | 5 => {
            let prev_kv = rng.u8(..3) == 0;
            Request::RequestDeleteRange(pb::DeleteRangeRequest { key, range_end, prev_kv })
        }
        _ => Request::RequestTxn(random_txn(rng, depth - 1)),
    }
}

fn random_txn(rng: &mut fastrand::Rng, depth: usize) -> pb::TxnRequest {
    let compare = |rng: &mut fastrand::Rng| {
        let (key, range_end) = random_range(rng);
        pb::Compare { key: key.into(), range_end: range_end.into(), ..Default::default() }
    };
    let op = |rng: &mut fastrand::Rng| pb::RequestOp { request: Some(random_request(rng, depth)) };
    pb::TxnRequest {
        compare: (0..rng.usize(..2)).map(|_| compare(rng)).collect(),
        success: (0..rng.usize(..3)).map(|_| op(rng)).collect(),
        failure: (0..rng.usize(..2)).map(|_| op(rng)).collect(),
    }
}

/// A transaction is permitted only if everything in it is: each compare and each operation of both
/// branches, at any depth, with the records that they return and the leases that they use.
#[test]
fn a_request_is_permitted_if_all_of_it_is() {
    let mut permitted = 0;
    let mut rejected = 0;
    for seed in 0..60 {
        let mut rng = fastrand::Rng::with_seed(seed);
        let mut member = Modelled::enabled();
        member.add_user_with_role("ann");
        for _ in 0..rng.usize(1..6) {
            let (key, end) = random_range(&mut rng);
            let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
            let key = text(&key);
            let end = text(&end);
            assert_eq!(member.permit("ann", rng.i32(..3).max(0), &key, &end), Ok(()));
        }
        for id in LEASES {
            assert_eq!(member.root(8, &pb::LeaseGrantRequest { id, ttl: 100 }), Ok(()));
        }
        for (key, lease) in [("a", 2), ("e", 2), ("c", 3)] {
            let put = pb::PutRequest { key: key.into(), lease, ..Default::default() };
            assert_eq!(member.root(4, &put), Ok(()));
        }
        for _ in 0..60 {
            let txn = random_txn(&mut rng, 3);
            let message = Message::encode_to_vec(&txn);
            let revision = member.users.revision - u64::from(rng.u8(..20) == 0);
            let caller = if rng.u8(..20) == 0 { ("", 0) } else { ("ann", revision) };
            let keys = LEASES.map(|id| keys_of(&member.applier, id));
            let keys_of = |id: i64| keys[id as usize - 1].clone();
            let expected = member.users.request(caller, OpRef::Txn(&message), &keys_of);
            let found = member.run(caller, OpRef::Txn(&message)).map(drop);
            assert_eq!(found, expected, "seed {seed}, {caller:?}: {txn:?}");
            *(if found.is_ok() { &mut permitted } else { &mut rejected }) += 1;
        }
    }
    assert!(permitted > 400 && rejected > 400, "{permitted} permitted, {rejected} refused");
}

/// The keys of a lease, found by reading all records.
fn keys_of(applier: &Applier, lease: i64) -> Vec<Vec<u8>> {
    let mut keys = Vec::new();
    let args = mvcc::RangeArgs { key: b"a", range_end: b"\0", ..Default::default() };
    let read = applier.reader().range(&args, |record| {
        let record = api::key_value::KeyValueRef::decode(&record).expect("a row");
        keys.extend((record.lease == lease).then(|| record.key.to_vec()));
    });
    read.expect("a disk in memory");
    keys
}

/// In some releases of etcd, raising and clearing an alarm switched off the permission checks.
#[test]
fn alarms_leave_permissions_alone() {
    let mut member = Modelled::enabled();
    member.add_user_with_role("ann");
    assert_eq!(member.permit("ann", 2, "a", ""), Ok(()));
    for alarm in [1, 2] {
        for (action, expected) in [
            (AlarmAction::Activate, if alarm == 1 { Error::NoSpace } else { Error::Corrupt }),
            (AlarmAction::Deactivate, Error::PermissionDenied),
        ] {
            let action = action as i32;
            assert_eq!(member.root(10, &pb::AlarmRequest { action, member_id: 1, alarm }), Ok(()));
            assert_eq!(member.put("ann", "b"), Err(expected));
            let revoke = pb::LeaseRevokeRequest { id: 7 };
            let delete = pb::DeleteRangeRequest { key: "b".into(), ..Default::default() };
            let rejected =
                if expected == Error::Corrupt { expected } else { Error::PermissionDenied };
            assert_eq!(member.request("ann", 5, &delete), Err(rejected));
            let unknown = if expected == Error::Corrupt { expected } else { Error::LeaseNotFound };
            assert_eq!(member.request("ann", 9, &revoke), Err(unknown));
        }
        assert_eq!(member.put("ann", "a"), Ok(()));
    }
}

#[test]
fn users_and_roles_survive_a_restart_and_come_with_a_snapshot() {
    let mut member = Modelled::enabled();
    member.add_user_with_role("ann");
    assert_eq!(member.permit("ann", 2, "a", "c"), Ok(()));
    let check = |member: &mut Modelled| {
        assert!(member.applier.auth().is_enabled());
        assert_eq!(member.put("ann", "b"), Ok(()));
        assert_eq!(member.put("ann", "c"), Err(Error::PermissionDenied));
        assert_eq!(member.put("", "b"), Err(Error::UserEmpty));
    };
    let mut member = member.restart();
    check(&mut member);
    let member = member.restart();

    // Install the database on another member, which has no users yet.
    let mut late = Modelled::new();
    let before = late.applier.auth().clone();
    let mut out = Output::default();
    late.applier.handle(install(&[1], member.index, 1), Duration::ZERO, &mut out);
    let Modelled { member: Member { disk, index, .. }, users, .. } = member;
    let (backend, _committer) = open_backend(disk.crashed());
    late.applier.handle(Input::Installed(backend), Duration::ZERO, &mut out);
    assert!(out.auth.is_some_and(|auth| auth.is_latest()) && !before.is_latest());
    assert_eq!(out.tokens, [TokenChange::Enabled]);
    late.index = index;
    late.users = users;
    check(&mut late);
}

#[test]
fn lease_access_requires_write_permission_on_its_keys() {
    let mut member = Modelled::enabled();
    member.add_user_with_role("ann");
    assert_eq!(member.permit("ann", 1, "a", "c"), Ok(()));
    assert_eq!(member.root(8, &pb::LeaseGrantRequest { id: 5, ttl: 100 }), Ok(()));
    let put = |key: &str, lease| pb::PutRequest { lease, ..kv::put(key, "") };
    let ann = |member: &Modelled| Identity::new("ann", member.applier.auth().revision());
    let check = |member: &Modelled, access| {
        let leases = member.applier.leases();
        apply::check_lease(member.applier.auth(), &ann(member), &leases.table(), 5, access)
    };
    assert_eq!(member.request("ann", 4, &put("a", 5)).map(drop), Ok(()));
    assert_eq!(check(&member, Access::Write), Ok(()));
    assert_eq!(check(&member, Access::Read), Err(Error::PermissionDenied));
    assert_eq!(member.root(4, &put("x", 5)), Ok(()));
    // Now the lease has a key that ann may not write.
    assert_eq!(check(&member, Access::Write), Err(Error::PermissionDenied));
    assert_eq!(member.request("ann", 4, &put("b", 5)), Err(Error::PermissionDenied));
    let revoke = pb::LeaseRevokeRequest { id: 5 };
    assert_eq!(member.request("ann", 9, &revoke), Err(Error::PermissionDenied));
    for (identity, expected) in [
        (ann(&member), Some(Error::PermissionDenied)),
        (Identity::default(), Some(Error::UserEmpty)),
        (Identity::new("root", 1), None),
    ] {
        match member.command(Command::LeaseLeases(identity)) {
            Answer::Leases(ids) => assert_eq!(ids, expected.map_or(Ok(vec![5]), Err)),
            response => panic!("{response:?}"),
        }
    }
    assert_eq!(member.root(9, &revoke), Ok(()));
}

/// Requests that a member makes itself are made as root where permissions are checked.
#[test]
fn a_lease_expires_with_authentication_on() {
    let mut member = Modelled::enabled();
    assert_eq!(member.root(8, &pb::LeaseGrantRequest { id: 5, ttl: 2 }), Ok(()));
    let put = pb::PutRequest { key: "k".into(), lease: 5, ..Default::default() };
    assert_eq!(member.root(4, &put), Ok(()));
    let due = apply::LeasesDue { expired: vec![5], ..Default::default() };
    let out = member.handle(Input::LeasesDue(due));
    let [(5, revoke)] = &out.lease_requests[0].revocations[..] else { panic!("{out:?}") };
    let revoke = InternalRequestRef::decode(revoke).expect("a request");
    // The request is applied even if users have changed since it was proposed.
    member.add_user("ann");
    let caller = (str::from_utf8(revoke.username).expect("a name"), revoke.auth_revision);
    let revoked = member.run(caller, revoke.op.expect("a lease"));
    assert!(matches!(revoked, Ok(Outcome::LeaseRevoke { .. })), "{revoked:?}");
}

#[test]
fn only_root_sees_and_changes_users() {
    let mut member = Modelled::enabled();
    member.add_user_with_role("ann");
    let name = |name: &str| name.to_owned();
    let requests: [(u32, Vec<u8>); 13] = [
        (1000, Vec::new()),
        (1011, Vec::new()),
        (1100, pb::AuthUserAddRequest { name: name("x"), ..Default::default() }.encode_to_vec()),
        (1101, pb::AuthUserDeleteRequest { name: name("ann") }.encode_to_vec()),
        (1103, pb::AuthUserChangePasswordRequest::default().encode_to_vec()),
        (1104, pb::AuthUserGrantRoleRequest::default().encode_to_vec()),
        (1105, pb::AuthUserRevokeRoleRequest::default().encode_to_vec()),
        (1106, Vec::new()),
        (1107, Vec::new()),
        (1200, pb::AuthRoleAddRequest { name: name("x") }.encode_to_vec()),
        (1201, pb::AuthRoleDeleteRequest { role: name("ann") }.encode_to_vec()),
        (1203, pb::AuthRoleGrantPermissionRequest::default().encode_to_vec()),
        (1204, pb::AuthRoleRevokePermissionRequest::default().encode_to_vec()),
    ];
    let revision = member.users.revision;
    for (number, message) in &requests {
        let op = OpRef::new(*number, message).expect("a request");
        let callers = [
            (("", 0), Error::UserEmpty),
            (("ann", revision), Error::PermissionDenied),
            (("ghost", revision), Error::UserNotFound),
        ];
        for (caller, expected) in callers {
            assert_eq!(member.run(caller, op), Err(expected), "{number} by {caller:?}");
        }
    }
    // Users may read their own entry and their own roles.
    for (own, result) in [("ann", Ok(())), ("root", Err(Error::PermissionDenied))] {
        let user = pb::AuthUserGetRequest { name: name(own) };
        assert_eq!(member.request("ann", 1102, &user).map(drop), result);
        let role = pb::AuthRoleGetRequest { role: name(own) };
        assert_eq!(member.request("ann", 1202, &role).map(drop), result);
    }
}

#[test]
fn tokens_are_invalidated_with_their_credentials() {
    let mut member = Modelled::enabled();
    member.add_user("ann");
    let login = |name: &str| pb::InternalAuthenticateRequest {
        name: name.to_owned(),
        simple_token: "prefix".to_owned(),
        ..Default::default()
    };
    member.tokens.clear();
    let revision = member.users.revision;
    let index = member.index;
    let response = member.request("", 1012, &login("ann"));
    let Ok(Outcome::Auth {
        auth_revision,
        answer: auth::Answer::Authenticated { user, token },
        ..
    }) = response
    else {
        panic!("{response:?}")
    };
    assert_eq!((&*user, auth_revision), ("ann", revision));
    assert_eq!(token.as_str(), format!("prefix.{index}"));
    assert_eq!(member.request("", 1012, &login("ghost")), Err(Error::AuthFailed));
    let name = "ann".to_owned();
    let hashed_password = "bmV3".to_owned();
    let change = pb::AuthUserChangePasswordRequest { name, hashed_password, ..Default::default() };
    assert_eq!(member.root(1103, &change), Ok(()));
    assert_eq!(member.root(1101, &pb::AuthUserDeleteRequest { name: "ann".to_owned() }), Ok(()));
    assert_eq!(member.root(1011, &pb::AuthDisableRequest {}), Ok(()));
    let dropped = TokenChange::UserDropped("ann".into());
    let assigned = TokenChange::Assigned { token, user };
    assert_eq!(member.tokens, [assigned, dropped.clone(), dropped, TokenChange::AllDropped]);
}

#[test]
fn a_user_whose_name_is_not_utf8_writes_with_its_own_permissions() {
    let mut member = Modelled::enabled();
    let user: &[u8] = b"u\xff";
    let role: &[u8] = b"r\xff";
    let perm = Permission { perm_type: 1, key: "a".into(), ..Default::default() };
    member.add_user("u\u{fffd}");
    assert_eq!(member.fields(b"root", 1100, &[user]), Ok(()));
    assert_eq!(member.fields(b"root", 1200, &[role]), Ok(()));
    assert_eq!(member.fields(b"root", 1203, &[role, &Message::encode_to_vec(&perm)]), Ok(()));
    assert_eq!(member.fields(b"root", 1104, &[user, role]), Ok(()));
    let mut member = member.restart();
    assert_eq!(member.fields(user, 4, &[b"a"]), Ok(()));
    assert_eq!(member.fields(user, 4, &[b"b"]), Err(Error::PermissionDenied));
    assert_eq!(member.fields("u\u{fffd}".as_bytes(), 4, &[b"a"]), Err(Error::PermissionDenied));
    // The user with the similar name neither gets nor loses a token.
    assert_eq!(member.fields(b"", 1012, &[user, b"", b"token"]), Err(Error::AuthFailed));
    assert_eq!(member.fields(b"root", 1101, &[user]), Ok(()));
    assert_eq!(member.tokens, []);
}

#[test]
fn a_name_that_is_too_long_for_the_database_is_rejected() {
    let mut member = Modelled::enabled();
    let name = vec![b'n'; auth::NAME_BYTES_MAX + 1];
    let revision = member.applier.auth().revision();
    for number in [1100, 1200] {
        assert_eq!(member.fields(b"root", number, &[&name]), Err(Error::InvalidAuthMgmt));
        assert_eq!(member.fields(b"root", number, &[&name[1..]]), Ok(()));
    }
    assert_eq!(member.restart().applier.auth().revision(), revision + 2);
}

/// The expected results are those of the package `adt` of each release.
#[test]
fn a_reversed_range_is_checked_as_in_the_version_of_the_cluster() {
    for (ends, is_permitted_before_3_7) in [(["b", "c", "b"], true), (["c", "b", "c"], false)] {
        for (version, is_old) in [("3.5.0", true), ("3.6.0", true), ("3.7.0", false)] {
            let mut member = Modelled::enabled();
            assert_eq!(member.fields(b"", 1300, &[version.as_bytes()]), Ok(()));
            member.add_user("ann");
            for (role, end) in ["r1", "r2", "r3"].into_iter().zip(ends) {
                assert_eq!(
                    member.root(1200, &pb::AuthRoleAddRequest { name: role.into() }),
                    Ok(())
                );
                assert_eq!(member.permit(role, 2, "a", end), Ok(()));
                member.grant_role("ann", role);
            }
            let is_permitted = is_old == is_permitted_before_3_7;
            let expected = if is_permitted { Ok(()) } else { Err(Error::PermissionDenied) };
            assert_eq!(member.fields(b"ann", 5, &[b"b", b"a"]), expected, "{ends:?} {version}");
            let compare =
                pb::Compare { key: "b".into(), range_end: "a".into(), ..Default::default() };
            let compare = Message::encode_to_vec(&compare);
            assert_eq!(member.fields(b"ann", 6, &[&compare]), expected, "{ends:?} {version}");
        }
    }
}

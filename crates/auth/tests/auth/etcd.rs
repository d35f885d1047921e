//! Runs the same steps on etcd's store of users and roles and on this one: every response and every
//! stored byte must be the same.
//!
//! `testdata/story.txt` is the output of `conformance/go/cmd/authstory`.

use std::fmt::Write as _;
use std::ops::ControlFlow;
use std::path::Path;

use api::authpb::{Permission, User, UserAddOptions};
use api::etcdserverpb as pb;
use api::internal::OpRef;
use auth::{Access, Answer, Store};
use backend::{Backend, Bucket};
use platform::MemDisk;
use prost::Message;
use sha2::{Digest, Sha256};

const SCENARIO: &str = include_str!("../testdata/story.txt");

struct ScenarioRunner {
    backend: Backend,
    store: Store,
    index: u64,
    /// Names in the scenario, each with the bytes that the store gets in its place.
    substitutions: &'static [[&'static [u8]; 2]],
}

impl ScenarioRunner {
    fn new() -> Self {
        let options = backend::Options::default();
        let (mut backend, _) = Backend::open(MemDisk::new(), Path::new("db"), options).expect("db");
        let store = Store::restore(&mut backend).expect("a new store");
        Self { backend, store, index: 1, substitutions: &[] }
    }

    fn step(&mut self, step: &str) -> String {
        let tokens: Vec<&str> = step.split(' ').map(|token| token.trim_matches('"')).collect();
        let result = match tokens[..] {
            ["rows"] => return self.hash_records(),
            ["admin" | "put" | "delete" | "range", ..] => self.check(&tokens),
            _ => self.change(&tokens),
        };
        result.map_or_else(|err| err.internal_message().to_owned(), |()| "ok".to_owned())
    }

    fn check(&self, tokens: &[&str]) -> Result<(), api::Error> {
        let name = self.substitute(tokens[1].as_bytes(), [0, 1]);
        let checks =
            self.store.reader().checks_of_entry(&name, tokens[2].parse().expect("a revision"));
        match *tokens {
            ["admin", ..] => checks.admin(),
            ["put", _, _, key] => checks.keys(Access::Write, &bytes(key), &[]),
            ["delete", _, _, key, end] => checks.keys(Access::Write, &bytes(key), &bytes(end)),
            ["range", _, _, key, end] => checks.keys(Access::Read, &bytes(key), &bytes(end)),
            _ => panic!("{tokens:?}"),
        }
    }

    fn change(&mut self, tokens: &[&str]) -> Result<(), api::Error> {
        let text = |at: usize| tokens[at].to_owned();
        let (number, message) = match *tokens {
            ["enable"] => (1000, Vec::new()),
            ["disable"] => (1011, Vec::new()),
            ["user-add", .., option] => {
                let options = ["0", "1", "2"].iter().position(|name| *name == option);
                let options = options
                    .filter(|index| *index > 0)
                    .map(|index| UserAddOptions { no_password: index == 2 });
                let name = text(1);
                let hashed_password = text(2);
                let password = String::new();
                let add = pb::AuthUserAddRequest { name, password, options, hashed_password };
                (1100, add.encode_to_vec())
            }
            ["user-delete", _] => {
                (1101, pb::AuthUserDeleteRequest { name: text(1) }.encode_to_vec())
            }
            ["user-password", ..] => {
                let name = text(1);
                let hashed_password = text(2);
                let password = String::new();
                let change = pb::AuthUserChangePasswordRequest { name, password, hashed_password };
                (1103, change.encode_to_vec())
            }
            ["user-grant", ..] => {
                let grant = pb::AuthUserGrantRoleRequest { user: text(1), role: text(2) };
                (1104, grant.encode_to_vec())
            }
            ["user-revoke", ..] => {
                let revoke = pb::AuthUserRevokeRoleRequest { name: text(1), role: text(2) };
                (1105, revoke.encode_to_vec())
            }
            ["role-add", _] => (1200, pb::AuthRoleAddRequest { name: text(1) }.encode_to_vec()),
            ["role-delete", _] => {
                (1201, pb::AuthRoleDeleteRequest { role: text(1) }.encode_to_vec())
            }
            ["role-grant", _, kind, key, end] => {
                let perm_type = kind.parse().expect("a kind");
                let key = bytes(key).into();
                let range_end = bytes(end).into();
                let perm = Some(Permission { perm_type, key, range_end });
                let grant = pb::AuthRoleGrantPermissionRequest { name: text(1), perm };
                (1203, grant.encode_to_vec())
            }
            ["role-revoke", _, key, end] => {
                let key = bytes(key).into();
                let range_end = bytes(end).into();
                let revoke = pb::AuthRoleRevokePermissionRequest { role: text(1), key, range_end };
                (1204, revoke.encode_to_vec())
            }
            _ => panic!("{tokens:?}"),
        };
        let message = self.substitute(&message, [0, 1]);
        self.apply(number, &message).map(|response| assert_eq!(response, Answer::Done))
    }

    /// Replaces one side of each substitution by the other.
    fn substitute(&self, bytes: &[u8], [from, to]: [usize; 2]) -> Vec<u8> {
        let mut bytes = bytes.to_vec();
        for pair in self.substitutions {
            while let Some(at) =
                bytes.windows(pair[from].len()).position(|window| window == pair[from])
            {
                bytes[at..][..pair[to].len()].copy_from_slice(pair[to]);
            }
        }
        bytes
    }

    /// Applies a request whose fields, from the first on, have these bytes.
    fn apply_fields(&mut self, number: u32, fields: &[&[u8]]) -> Result<Answer, api::Error> {
        let mut message = Vec::new();
        for (tag, field) in (1..).zip(fields) {
            prost::encoding::bytes::encode(tag, &field.to_vec(), &mut message);
        }
        self.apply(number, &message)
    }

    fn apply(&mut self, number: u32, message: &[u8]) -> Result<Answer, api::Error> {
        self.index += 1;
        let op = OpRef::new(number, message).expect("a request");
        let at = (self.index, self.index);
        let tokens = &mut Vec::new();
        let log_messages = &mut Vec::new();
        let applied = self.store.apply(op, at, &mut self.backend, tokens, log_messages);
        applied.expect("a message")
    }

    fn user(&self, name: &[u8]) -> User {
        let record = self.backend.get(Bucket::AuthUsers, name).expect("a disk in memory");
        User::decode(&*record.expect("a user")).expect("a message")
    }

    fn run_scenario(mut self) {
        for (number, line) in (1..).zip(SCENARIO.lines()) {
            let (step, expected) = line.split_once(" = ").expect("a step and what came of it");
            assert_eq!(self.step(step), expected, "line {number}: {step}");
        }
    }

    /// A hash of all records. Also restores the store from these records.
    fn hash_records(&mut self) -> String {
        let mut hash = Sha256::new();
        for bucket in [Bucket::Auth, Bucket::AuthUsers, Bucket::AuthRoles] {
            let scanned = self.backend.reader().scan(bucket, &[], &[], 0, |key, record| {
                for part in [bucket.name(), b" "] {
                    hash.update(part);
                }
                for (part, end) in [(key, " "), (record, "\n")] {
                    hash.update(format!("{} ", part.len()));
                    hash.update(self.substitute(part, [1, 0]));
                    hash.update(end);
                }
                ControlFlow::Continue(())
            });
            scanned.expect("a disk in memory");
        }
        self.store = Store::restore(&mut self.backend).expect("what was stored");
        hash.finalize()[..8].iter().fold(String::new(), |mut text, byte| {
            let _ = write!(text, "{byte:02x}");
            text
        })
    }
}

/// Decodes a hexadecimal word that ends with a dot.
fn bytes(token: &str) -> Vec<u8> {
    let digits = token.trim_end_matches('.');
    let byte = |at| u8::from_str_radix(&digits[at..at + 2], 16).expect("hexadecimal");
    (0..digits.len()).step_by(2).map(byte).collect()
}

#[test]
fn every_response_and_every_record_is_that_of_etcd() {
    ScenarioRunner::new().run_scenario();
}

/// The substitutions keep the lengths and the order of the names.
#[test]
fn names_that_are_not_utf8_change_no_response_and_no_record() {
    let substitutions: &[[&[u8]; 2]] = &[
        [b"alice", b"a\xffice"],
        [b"carol", b"caro\xc3"],
        [b"reader", b"re\x80der"],
        [b"writer", b"\xffriter"],
    ];
    ScenarioRunner { substitutions, ..ScenarioRunner::new() }.run_scenario();
}

#[test]
fn names_that_look_alike_in_responses_stay_apart_and_in_the_order_of_their_bytes() {
    let mut runner = ScenarioRunner::new();
    let names: [&[u8]; 4] = [b"\x80", "\u{fffd}".as_bytes(), b"\xfe", b"\xff"];
    for name in names.into_iter().rev() {
        // The password of a user who has none is not used.
        assert_eq!(
            runner.apply_fields(1100, &[name, b"\xff", b"\x08\x01", b"\xff"]),
            Ok(Answer::Done)
        );
        assert_eq!(runner.apply_fields(1200, &[name]), Ok(Answer::Done));
        assert_eq!(runner.apply_fields(1104, &[b"\xff", name]), Ok(Answer::Done));
    }
    assert_eq!(runner.user(b"\xff").roles, names);
    let displayed_names = vec!["\u{fffd}".to_owned(); names.len()];
    assert_eq!(runner.apply_fields(1102, &[b"\xff"]), Ok(Answer::UserGet(displayed_names.clone())));
    assert_eq!(runner.apply_fields(1106, &[]), Ok(Answer::UserList(displayed_names.clone())));
    assert_eq!(runner.apply_fields(1107, &[]), Ok(Answer::RoleList(displayed_names)));
}

#[test]
fn a_hash_is_decoded_as_by_go() {
    let cases: [(&[u8], Option<&[u8]>); 13] = [
        (b"YQ==", Some(b"a")),
        (b"YR==", Some(b"a")),
        (b"YQ==\n", Some(b"a")),
        (b"\r\nY\nQ=\r=", Some(b"a")),
        (b"+/+/", Some(b"\xfb\xff\xbf")),
        (b"\n", Some(b"")),
        (b"YQ", None),
        (b"YQ=", None),
        (b"YQ===", None),
        (b"YQ==YQ==", None),
        (b"YQ== ", None),
        (b"-_-_", None),
        (b"YQ\xff=", None),
    ];
    for (text, hash) in cases {
        let mut runner = ScenarioRunner::new();
        assert_eq!(runner.apply_fields(1100, &[b"old"]), Ok(Answer::Done));
        let added = runner.apply_fields(1100, &[b"new", b"", b"", text]);
        let changed = runner.apply_fields(1103, &[b"old", b"", text]);
        for (name, response) in [(b"new", added), (b"old", changed)] {
            let stored = response.map(|_| runner.user(name).password);
            assert_eq!(stored.as_deref(), hash.ok_or(&api::Error::NoPasswordUser), "{text:?}");
        }
        assert_eq!(runner.store.reader().revision(), if hash.is_some() { 4 } else { 2 });
    }
}

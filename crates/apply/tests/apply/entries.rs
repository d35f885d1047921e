//! Committed entries from members of any release are applied or skipped, with the same result on
//! all members.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use api::authpb::{Permission, Role, User, UserAddOptions};
use api::etcdserverpb as pb;
use api::etcdserverpb::request_op::Request::RequestPut;
use api::internal::OpRef;
use api::membershippb;
use apply::{Applier, Input, Output};
use backend::{Bucket, Committer, ConsistentIndex};
use bolt::raw::{PageKind, RawFile};
use bytes::Bytes;
use platform::{Disk, File, MemDisk, Open};
use prost::Message;
use raft::{ConfChangeType, EntryType};
use testkit::kv;

use crate::member::{LOCAL, Member, OTHER, encode, install, open_backend};

/// The result of an entry.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Outcome {
    Applied,
    Rejected(api::Error),
    /// The entry changes nothing on this member and gets no response.
    Ignored,
    /// The entry cannot be decoded.
    Skipped,
}

impl Member {
    fn apply(&mut self, op: OpRef<'_>) -> Outcome {
        let out = self.propose(op);
        if !out.skipped.is_empty() {
            return Outcome::Skipped;
        }
        match out.replies.into_iter().next() {
            Some(apply::Reply { result: Ok(_), .. }) => Outcome::Applied,
            Some(apply::Reply { result: Err(err), .. }) => Outcome::Rejected(err),
            None => Outcome::Ignored,
        }
    }

    fn record(&self, bucket: Bucket, key: &str) -> Option<Bytes> {
        self.applier.backend().get(bucket, key.as_bytes()).expect("a disk in memory")
    }

    /// The hash that members compare to detect corruption.
    fn hash(&self) -> u32 {
        let file = self.applier.backend().reader().snapshot();
        backend::hash(&file, backend::skip_local).expect("a disk in memory")
    }
}

fn op<'a>(number: u32, message: &'a [u8]) -> OpRef<'a> {
    OpRef::new(number, message).expect("a request")
}

/// One message of each kind, with the result it must have after the preceding ones.
fn table() -> Vec<(u32, Vec<u8>, Outcome)> {
    use Outcome::{Applied, Ignored, Rejected};
    let name = |name: &str| name.to_owned();
    let put = pb::PutRequest { key: "k".into(), value: "v".into(), ..Default::default() };
    let perm = Permission { perm_type: 2, key: "a".into(), range_end: "b".into() };
    let no_password = Some(UserAddOptions { no_password: true });
    let user =
        pb::AuthUserAddRequest { name: name("u"), options: no_password, ..Default::default() };
    let password = pb::AuthUserChangePasswordRequest { name: name("u"), ..Default::default() };
    let grant = pb::AuthUserGrantRoleRequest { user: name("u"), role: name("r") };
    let revoke = pb::AuthUserRevokeRoleRequest { name: name("u"), role: name("r") };
    let permit = pb::AuthRoleGrantPermissionRequest { name: name("r"), perm: Some(perm) };
    let forbid = pb::AuthRoleRevokePermissionRequest {
        role: name("r"),
        key: "a".into(),
        range_end: "b".into(),
    };
    let attributes =
        membershippb::ClusterMemberAttrSetRequest { member_id: 9, ..Default::default() };
    let version = |ver| membershippb::ClusterVersionSetRequest { ver: name(ver) };
    let downgrade = membershippb::DowngradeInfoSetRequest { enabled: true, ver: name("3.6.0") };
    vec![
        (3, pb::RangeRequest::default().encode_to_vec(), Ignored),
        (4, put.encode_to_vec(), Applied),
        (5, kv::delete("k", "").encode_to_vec(), Applied),
        (6, pb::TxnRequest::default().encode_to_vec(), Applied),
        (7, pb::CompactionRequest { revision: 2, physical: false }.encode_to_vec(), Applied),
        (8, pb::LeaseGrantRequest { id: 5, ttl: 10 }.encode_to_vec(), Applied),
        (11, pb::LeaseCheckpointRequest::default().encode_to_vec(), Applied),
        (9, pb::LeaseRevokeRequest { id: 5 }.encode_to_vec(), Applied),
        (10, pb::AlarmRequest { action: 77, ..Default::default() }.encode_to_vec(), Applied),
        (1000, Vec::new(), Rejected(api::Error::RootUserNotExist)),
        (1011, Vec::new(), Applied),
        (1012, Vec::new(), Rejected(api::Error::AuthNotEnabled)),
        (1013, Vec::new(), Applied),
        (1100, user.encode_to_vec(), Applied),
        (1102, pb::AuthUserGetRequest { name: name("u") }.encode_to_vec(), Applied),
        (1103, password.encode_to_vec(), Applied),
        (1104, grant.encode_to_vec(), Rejected(api::Error::RoleNotFound)),
        (1200, pb::AuthRoleAddRequest { name: name("r") }.encode_to_vec(), Applied),
        (1104, grant.encode_to_vec(), Applied),
        (1105, revoke.encode_to_vec(), Applied),
        (1106, Vec::new(), Applied),
        (1107, Vec::new(), Applied),
        (1202, pb::AuthRoleGetRequest { role: name("r") }.encode_to_vec(), Applied),
        (1203, permit.encode_to_vec(), Applied),
        (1204, forbid.encode_to_vec(), Applied),
        (1201, pb::AuthRoleDeleteRequest { role: name("r") }.encode_to_vec(), Applied),
        (1101, pb::AuthUserDeleteRequest { name: name("u") }.encode_to_vec(), Applied),
        (1300, version("3.7.0").encode_to_vec(), Applied),
        (1300, version("new").encode_to_vec(), Outcome::Skipped),
        (1301, attributes.encode_to_vec(), Applied),
        (1302, downgrade.encode_to_vec(), Applied),
        (9900, pb::DowngradeVersionTestRequest { ver: name("3.6") }.encode_to_vec(), Applied),
    ]
}

#[test]
fn every_kind_of_request_has_the_expected_outcome() {
    use Outcome::{Ignored, Skipped};
    let mut member = Member::new();
    let table = table();
    for (number, message, outcome) in &table {
        assert_eq!(&member.apply(op(*number, message)), outcome, "request {number}");
        // A truncated number. Requests whose result does not depend on the message do not even
        // decode it.
        let bad = member.apply(op(*number, &[0x08, 0xff]));
        let is_read = *outcome != Ignored && ![1011, 1013, 1106, 1107, 9900].contains(number);
        assert_eq!(bad, if is_read { Skipped } else { *outcome }, "request {number}");
    }
    let all: BTreeSet<u32> = (0..10_000).filter(|at| OpRef::new(*at, &[]).is_some()).collect();
    let tested: BTreeSet<u32> = table.iter().map(|(number, ..)| *number).collect();
    assert_eq!(tested, all);
    assert_eq!(member.applier.cluster().downgrade().target_version, "3.6.0");
    assert_eq!(member.restart().index, 2 * table.len() as u64);
}

#[test]
fn a_learner_beyond_the_members_own_limit_is_reported() {
    let mut member = Member::new();
    for (id, rejected) in [(2, vec![]), (2, vec![]), (3, vec![3])] {
        let out = member.change(ConfChangeType::AddLearnerNode, id, "");
        assert_eq!(out.refused_learners, rejected);
    }
}

#[test]
fn old_and_unreadable_entries_have_no_effect() {
    // PUT /1/key with all fields, as releases with the v2 API write it.
    let v2 = b"\x08\x07\x12\x03PUT\x1a\x06/1/key\x22\x05value\x28\x00\x32\x00\x38\x00\x48\x00";
    let newer = b"\xa2\x06\x02\x08\x05\x8a\x7d\x02hi";
    let mut member = Member::new();
    for data in [&v2[..], newer, b"junk", b"\x08", &[0xff; 40]] {
        let out = member.entry(EntryType::Normal, data.to_vec());
        let [skipped] = &out.skipped[..] else { panic!("{data:?}: {out:?}") };
        assert_eq!(skipped.index, member.index);
        assert!(!skipped.reason.is_empty() && out.events.is_empty());
    }
    for entry_type in [EntryType::ConfChange, EntryType::ConfChangeV2] {
        let out = member.entry(entry_type, b"\x08".to_vec());
        assert_eq!(out.skipped.len(), 1, "{entry_type:?}");
        // Raft must see every configuration change.
        let [(index, change)] = &out.conf_changes[..] else { panic!("{out:?}") };
        assert_eq!((*index, change.changes.len()), (member.index, 1));
        assert_eq!(change.changes[0].node_id, 0);
    }
}

/// Two members, of which only one responds to the client, must have the same state after random
/// requests.
#[test]
fn random_requests_cause_no_crash_or_divergence() {
    let table = table();
    for seed in 0..8 {
        let mut rng = fastrand::Rng::with_seed(seed);
        let mut members = [Member::new(), Member::new()];
        for _ in 0..500 {
            let (number, message, _) = &table[rng.usize(..table.len())];
            let mut message = message.clone();
            match rng.u8(..4) {
                0 => {
                    message = vec![0; rng.usize(..40)];
                    rng.fill(&mut message);
                }
                1 if !message.is_empty() => {
                    let at = rng.usize(..message.len());
                    message[at] = rng.u8(..);
                }
                2 => message.truncate(rng.usize(..=message.len())),
                _ => {}
            }
            let id = LOCAL | rng.u64(..1 << 40);
            for (member, id) in members.iter_mut().zip([id, id ^ LOCAL ^ OTHER]) {
                member.entry(EntryType::Normal, encode(id, op(*number, &message)));
            }
        }
        let [one, other] = members.map(Member::restart);
        assert_eq!(one.hash(), other.hash(), "seed {seed}");
        assert_eq!(
            one.applier.reader().current_revision(),
            other.applier.reader().current_revision()
        );
    }
}

/// `count` nested transactions, the innermost with a put.
fn nested(count: usize) -> Vec<u8> {
    let innermost = kv::txn([RequestPut(kv::put("deep", ""))]);
    testkit::txn::nest_txn(innermost.encode_to_vec(), count)
}

/// Go decodes transactions that are nested 5,000 deep. Entries with a local ID may be in the Raft
/// log from the time when this member ran etcd.
#[test]
fn a_transaction_may_have_any_depth() {
    for id in [LOCAL, OTHER] {
        for count in [1, 200, 300, 5_000, 10_000] {
            let mut member = Member::new();
            let out = member.entry(EntryType::Normal, encode(id, OpRef::Txn(&nested(count))));
            assert_eq!(out.events.len(), 1, "{count}");
            assert_eq!(out.replies.len(), usize::from(id == LOCAL));
        }
    }
}

/// Adds the user root with the role root, which etcd requires before authentication can be enabled.
fn add_root(member: &mut Member) {
    let root = pb::AuthUserAddRequest {
        name: "root".to_owned(),
        // The form in which members from 3.5 on propose a password: base64 of a bcrypt hash.
        hashed_password: "JDJhJDEwJGFiYw==".to_owned(),
        ..Default::default()
    };
    assert_eq!(member.apply(OpRef::AuthUserAdd(&root.encode_to_vec())), Outcome::Applied);
    let enable = member.apply(OpRef::AuthEnable(&[]));
    assert_eq!(enable, Outcome::Rejected(api::Error::RootRoleNotExist));
    let grant = pb::AuthUserGrantRoleRequest { user: "root".to_owned(), role: "root".to_owned() };
    assert_eq!(member.apply(OpRef::AuthUserGrantRole(&grant.encode_to_vec())), Outcome::Applied);
}

#[test]
fn users_and_roles_are_stored_as_in_etcd() {
    let mut member = Member::new();
    add_root(&mut member);
    let record = member.record(Bucket::AuthUsers, "root").expect("a user");
    assert_eq!(record, &b"\x0a\x04root\x12\x0a$2a$10$abc\x1a\x04root\x22\x00"[..]);
    // Members before 3.5 propose the password itself.
    let old = pb::AuthUserAddRequest {
        name: "old".to_owned(),
        password: "pw".to_owned(),
        ..Default::default()
    };
    assert_eq!(member.apply(OpRef::AuthUserAdd(&old.encode_to_vec())), Outcome::Applied);
    let user = User::decode(member.record(Bucket::AuthUsers, "old").expect("a user")).expect("one");
    let hash = std::str::from_utf8(&user.password).expect("text");
    assert!(hash.starts_with("$2a$10$") && bcrypt::verify("pw", hash).expect("a hash"), "{hash}");

    let role = pb::AuthRoleAddRequest { name: "r".to_owned() };
    assert_eq!(member.apply(OpRef::AuthRoleAdd(&role.encode_to_vec())), Outcome::Applied);
    for (key, end, perm_type) in [("b", "", 0), ("a", "c", 1), ("a", "b", 1), ("a", "c", 2)] {
        let perm = Permission { perm_type, key: key.into(), range_end: end.into() };
        let grant = pb::AuthRoleGrantPermissionRequest { name: "r".to_owned(), perm: Some(perm) };
        let grant = grant.encode_to_vec();
        assert_eq!(member.apply(OpRef::AuthRoleGrantPermission(&grant)), Outcome::Applied);
    }
    let role = Role::decode(member.record(Bucket::AuthRoles, "r").expect("a role")).expect("one");
    let ranges: Vec<_> = role
        .key_permission
        .iter()
        .map(|permission| (&permission.key[..], &permission.range_end[..], permission.perm_type))
        .collect();
    let expected: [(&[u8], &[u8], i32); 3] = [(b"a", b"c", 2), (b"a", b"b", 1), (b"b", b"", 0)];
    assert_eq!(ranges, expected);
    // The revision starts at 1 and counts each change: two for root, the old user, the role, and
    // four permissions.
    let revision = member.record(Bucket::Auth, "authRevision").expect("a revision");
    assert_eq!(revision, &9_u64.to_be_bytes()[..]);
}

/// From cluster version 3.6 on, etcd stores checkpoints regardless of the flags.
#[test]
fn the_remaining_ttl_of_a_lease_survives_a_restart() {
    for (version, expected) in [("3.5.0", 0), ("3.6.0", 100), ("3.7.0", 100)] {
        let mut member = Member::new();
        let set = membershippb::ClusterVersionSetRequest { ver: version.to_owned() };
        assert_eq!(member.apply(OpRef::ClusterVersionSet(&set.encode_to_vec())), Outcome::Applied);
        let grant = pb::LeaseGrantRequest { id: 5, ttl: 3600 };
        assert_eq!(member.apply(OpRef::LeaseGrant(&grant.encode_to_vec())), Outcome::Applied);
        let checkpoint = pb::LeaseCheckpoint { id: 5, remaining_ttl: 100 };
        let checkpoint = pb::LeaseCheckpointRequest { checkpoints: vec![checkpoint] };
        assert_eq!(
            member.apply(OpRef::LeaseCheckpoint(&checkpoint.encode_to_vec())),
            Outcome::Applied
        );
        let lease = member.restart().applier.leases().table().get(5).expect("the lease");
        assert_eq!((lease.remaining_ttl, lease.ttl), (expected, 3600), "{version}");
    }
}

/// During an upgrade from 3.4, the leader may send a database that does not contain a term.
#[test]
fn a_snapshot_of_an_old_leader_is_installed() {
    let disk = MemDisk::new();

    let (mut backend, mut committer) = open_backend(disk.clone());
    let index = Bytes::copy_from_slice(&9_u64.to_be_bytes());
    backend.put(Bucket::Meta, backend::CONSISTENT_INDEX_KEY, index);
    committer.commit(backend.freeze().expect("a batch")).expect("a disk in memory");
    drop((backend, committer));
    let mut member = Member::new();
    member.handle(install(&[1], 9, 3));
    let (backend, _committer) = open_backend(disk.clone());
    member.handle(Input::Installed(backend));
    member.index = 9;
    assert_eq!(member.applier.applied_index(), 9);
    assert_eq!(member.applier.backend().consistent_index(), ConsistentIndex { index: 9, term: 3 });
    let put = pb::PutRequest { key: "k".into(), ..Default::default() };
    assert_eq!(member.apply(OpRef::Put(&put.encode_to_vec())), Outcome::Applied);
}

/// A disk whose database is at index 9, and has a branch with a single child.
fn database_with_single_child_branch() -> MemDisk {
    let mut member = Member::new();
    let put = pb::PutRequest { key: "k".into(), value: vec![1; 2000].into(), ..Default::default() };
    (0..9)
        .for_each(|_| assert_eq!(member.apply(OpRef::Put(&put.encode_to_vec())), Outcome::Applied));
    let Member { disk, .. } = member.restart();
    let file = RawFile::open(&disk, Path::new("db")).expect("a database");
    for id in 2..file.page_count() {
        if let Some(page) = file.page(id).ok().filter(|page| page.header.kind() == PageKind::Branch)
        {
            let cut = bolt::surgery::clear_elements(&file, id, 1..page.header.count.into());
            let writer = disk.open(Path::new("db"), Open::ReadWrite).expect("a file");
            let offset = id * u64::from(file.page_size());
            writer.write_all_at(&cut.expect("a branch").patch.bytes, offset).expect("a write");
        }
    }
    disk
}

#[test]
fn a_view_waits_until_the_pages_are_reshaped() {
    let view = || Input::Command { token: 1, command: apply::Command::View };
    let check = |mut applier: Applier, mut committer: Committer<MemDisk>, inputs: Vec<Input>| {
        assert_eq!(bolt::malformed_pages(&committer.view()).expect("no damage").len(), 1);
        let mut out = Output::default();
        inputs.into_iter().for_each(|input| applier.handle(input, Duration::ZERO, &mut out));
        assert!(out.answers.is_empty());
        let done = committer.commit(out.commit.take().expect("a batch")).expect("a disk in memory");
        assert_eq!(done.reshaped_pages(), 1);
        applier.handle(Input::Committed(done), Duration::ZERO, &mut out);
        let [(1, apply::Answer::View(view))] = &out.answers[..] else {
            panic!("{:?}", out.answers)
        };
        assert_eq!(bolt::malformed_pages(&view.tx).expect("no damage"), []);
    };
    let Member { applier, committer, .. } =
        Member::open(database_with_single_child_branch(), None, Duration::ZERO);
    check(applier, committer, vec![view()]);

    // This view is requested before the snapshot arrives, and its batch is written to the old file.
    let Member { mut applier, committer: mut old, .. } = Member::new();
    let mut out = Output::default();
    applier.handle(view(), Duration::ZERO, &mut out);
    let done = old.commit(out.commit.take().expect("a batch")).expect("a disk in memory");
    let install = install(&[1], 9, 1);
    let (backend, committer) = open_backend(database_with_single_child_branch());
    check(applier, committer, vec![install, Input::Committed(done), Input::Installed(backend)]);
}

#[test]
fn a_few_long_entries_make_a_snapshot_due() {
    let mut member = Member::new();
    // Deleting a key that does not exist stores nothing.
    let data = encode(0, OpRef::DeleteRange(&kv::delete(vec![1; 1 << 20], "").encode_to_vec()));
    let mut snapshots = Vec::new();
    for _ in 0..300 {
        let out = member.entry(EntryType::Normal, data.clone());
        snapshots.extend(out.snapshot.map(|snapshot| snapshot.metadata.index));
    }
    assert_eq!(snapshots, [128, 256]);
}

#[test]
fn a_write_over_the_quota_gets_its_result_and_raises_the_alarm() {
    let mut member = Member::open(MemDisk::new(), Some(1), Duration::ZERO);
    let out = member.propose(OpRef::Put(b"\n\x01k"));
    let put = apply::Outcome::Put(apply::PutOutcome { revision: 2, prev_kv: None });
    assert_eq!((&out.replies[0].result, out.proposals.len()), (&Ok(put), 1));
}

#[test]
fn a_name_is_proposed_again_to_each_new_leader_until_the_cluster_has_it() {
    let mut member = Member::new();
    member.change(ConfChangeType::AddNode, 1, "before");
    let follow = |member: &mut Member, term| {
        let mut out = member.handle(Input::LeaderChanged { term, leader: 2 });
        member.applier.tick(Duration::ZERO, &mut out);
        member.applier.tick(Duration::ZERO, &mut out);
        out.proposals
    };
    assert_eq!(follow(&mut member, 2).len(), 1);
    let mut repeated = follow(&mut member, 3);
    assert_eq!(repeated.len(), 1);
    member.entry(EntryType::Normal, repeated.remove(0));
    assert_eq!(follow(&mut member, 4).len(), 0);
}

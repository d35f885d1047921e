//! Plants a violation of each of etcd's assumptions in an intact data directory, and sees it
//! reported.

use std::path::{Path, PathBuf};

use api::etcdserverpb::{InternalRaftRequest, RequestHeader};
use api::membershippb::{ClusterMemberAttrSetRequest, ClusterVersionSetRequest};
use api::mvccpb::KeyValue;
use backend::Bucket;
use bytes::Bytes;
use cluster::{Cluster, Member, Version};
use datadir::StateFile;
use datadir::boot::Start;
use datadir::invariants::{RECORD_FINDINGS_MAX, check_record, check_records};
use datadir::survey::{NewerVersion, Survey};
use mvcc::Rev;
use platform::{Disk, File, MemDisk, Open, Survival};
use prost::Message as _;
use raft::{
    ConfChange, ConfChangeType, ConfState, Entry, EntryType, HardState, Snapshot, SnapshotMetadata,
};
use testkit::data_dir::startup::{self, contents, restart, restore_applier, verify};
use wal::snap::{Snapshotter, db_name};
use wal::{SnapshotRecord, Wal};

const SNAP_DIR: &str = "/data/member/snap";
const WAL_DIR: &str = "/wal";
const SNAPSHOT_INDEX: u64 = 5;
const SNAP_FILE: &str = "0000000000000001-0000000000000005.snap";

type Records = Vec<(Bucket, Vec<u8>, Vec<u8>)>;
type InjectFault = fn(&mut Files);

/// The content of a data directory. A later record replaces an earlier one with its key.
struct Files {
    records: Records,
    /// The records of a database that was received with the snapshot.
    received: Option<Records>,
    member_id: u64,
    snapshot: Snapshot,
    has_snap_file: bool,
    /// Whether the WAL has the entries before the snapshot.
    has_full_wal: bool,
    /// The entries after the snapshot.
    entries: Vec<Entry>,
    hard_state: HardState,
}

fn member(id: u64) -> Member {
    Member { id, peer_urls: vec![format!("http://10.0.0.{id}:2380")], ..Member::default() }
}

fn revision(main: i64) -> Vec<u8> {
    Rev::first_of(main).to_key().to_vec()
}

fn put_at(main: i64) -> Vec<u8> {
    let key = Bytes::from_static(b"key");
    KeyValue { key, create_revision: 2, mod_revision: main, version: 1, ..KeyValue::default() }
        .encode_to_vec()
}

fn publish(member_id: u64) -> Vec<u8> {
    let header = Some(RequestHeader { id: 1, ..RequestHeader::default() });
    let request = ClusterMemberAttrSetRequest { member_id, member_attributes: None };
    InternalRaftRequest { header, cluster_member_attr_set: Some(request), ..Default::default() }
        .encode_to_vec()
}

/// A request of the v2 API that deletes `/1/a`.
const V2_REQUEST: &[u8] = b"\x08\x01\x12\x06DELETE\x1a\x04/1/a\x22\x00";
const USER_WITH_BINARY_ROLE: &[u8] = b"\x1a\x01\xff";

impl Files {
    /// A member of a cluster of version 3.5, with a snapshot and one entry after it.
    fn valid() -> Self {
        let conf_state = ConfState { voters: vec![1], ..ConfState::default() };
        let mut files = Self {
            records: Vec::new(),
            received: None,
            member_id: 1,
            snapshot: Snapshot {
                data: Cluster::from_members(9, [member(1)]).v2_snapshot(),
                metadata: SnapshotMetadata { conf_state, index: SNAPSHOT_INDEX, term: 1 },
            },
            has_snap_file: true,
            has_full_wal: false,
            entries: Vec::new(),
            hard_state: HardState { term: 1, vote: 1, commit: SNAPSHOT_INDEX + 1 },
        };
        files.put(Bucket::Key, revision(2), put_at(2));
        files.put(Bucket::Members, "1", member(1).to_json());
        files.put(Bucket::Cluster, "clusterVersion", "3.5.0");
        files.put(Bucket::Meta, "term", 1_u64.to_be_bytes());
        files.apply(SNAPSHOT_INDEX + 1);
        files.append(EntryType::Normal, publish(1));
        files
    }

    fn put(&mut self, bucket: Bucket, key: impl Into<Vec<u8>>, value: impl Into<Vec<u8>>) {
        self.records.push((bucket, key.into(), value.into()));
    }

    fn apply(&mut self, index: u64) {
        self.put(Bucket::Meta, "consistent_index", index.to_be_bytes());
    }

    fn upgrade(&mut self) {
        self.put(Bucket::Cluster, "clusterVersion", "3.7.0");
        self.put(Bucket::Meta, "storageVersion", "3.7.0");
    }

    fn store_as_learner(&mut self) {
        self.put(Bucket::Members, "1", Member { is_learner: true, ..member(1) }.to_json());
    }

    /// Makes the present database one that waits to be installed.
    fn receive(&mut self) {
        self.received = Some(std::mem::take(&mut self.records));
    }

    fn append(&mut self, entry_type: EntryType, data: impl Into<Bytes>) {
        let index = SNAPSHOT_INDEX + 1 + self.entries.len() as u64;
        self.entries.push(Entry { term: 1, index, entry_type, data: data.into() });
    }

    fn change(&mut self, change_type: ConfChangeType, node_id: u64, context: impl Into<Bytes>) {
        let change = ConfChange { change_type, node_id, context: context.into(), id: 0 };
        self.append(EntryType::ConfChange, change.encode_to_vec());
    }

    fn write(&self) -> MemDisk {
        let disk = MemDisk::new();
        disk.create_dir_all(Path::new(SNAP_DIR), 0o700).expect("a folder");
        write_records(&disk, "db", &self.records);
        if let Some(records) = &self.received {
            write_records(&disk, &db_name(SNAPSHOT_INDEX), records);
        }
        if self.has_snap_file {
            Snapshotter::new(disk.clone(), Path::new(SNAP_DIR))
                .save(&self.snapshot)
                .expect("saved");
        }
        let metadata = wal::Metadata { node_id: self.member_id, cluster_id: 9 };
        let options = wal::Options { segment_bytes: 64 << 10, ..wal::Options::default() };
        let mut log =
            Wal::create(disk.clone(), Path::new(WAL_DIR), &metadata, options).expect("a log");
        if self.has_full_wal {
            let empty = |index| Entry { term: 1, index, ..Entry::default() };
            let entries: Vec<_> = (1..=SNAPSHOT_INDEX).map(empty).collect();
            log.save(&HardState::default(), &entries, true).expect("saved");
        }
        let conf_state = Some(self.snapshot.metadata.conf_state.clone());
        log.save_snapshot(&SnapshotRecord { index: SNAPSHOT_INDEX, term: 1, conf_state })
            .expect("saved");
        log.save(&self.hard_state, &self.entries, true).expect("saved");
        disk
    }
}

fn in_snap_dir(name: &str) -> PathBuf {
    Path::new(SNAP_DIR).join(name)
}

fn open(disk: &MemDisk, name: &str) -> bolt::Db<MemDisk> {
    let options =
        bolt::Options { map_bytes: 16 << 20, alloc_bytes: 64 << 10, ..Default::default() };
    bolt::Db::open(disk.clone(), &in_snap_dir(name), options).expect("a database")
}

fn write_records(disk: &MemDisk, name: &str, records: &Records) {
    let mut db = open(disk, name);
    let mut tx = db.begin_write().expect("a transaction");
    for (bucket, key, value) in records {
        tx.create_bucket_if_missing(bucket.name()).expect("a bucket").put(key, value).expect("put");
    }
    tx.commit().expect("committed");
}

/// What a tool reports: the findings, or else the refusal. Startup must agree.
fn findings(disk: &MemDisk) -> Vec<String> {
    let records = check_records(&bolt::open_read_only(disk, &in_snap_dir("db")).expect("a file"));
    let mut findings = Vec::from_iter(records.iter().map(ToString::to_string));
    let verdict = verify(disk).map_err(|refusal| refusal.to_string());
    match &verdict {
        Ok(others) => findings.extend(others.iter().map(ToString::to_string)),
        Err(refusal) if findings.is_empty() => findings.push(refusal.clone()),
        Err(_) => {}
    }
    match (refusal_at_start(disk), verdict) {
        (refusal, Err(expected)) => assert_eq!(refusal, Some(expected)),
        (Some(refusal), Ok(_)) => assert!(!findings.is_empty(), "a tool misses that {refusal}"),
        (None, Ok(_)) => {}
    }
    findings
}

/// Starts a member on a copy that also has files which a start removes. A refusal must leave all.
fn refusal_at_start(disk: &MemDisk) -> Option<String> {
    let disk = &disk.crashed_with(Survival::All, |_| 0);
    let expendable =
        [in_snap_dir("db.tmp.1"), startup::files(disk).state_path(StateFile::IndexCache)];
    for path in &expendable {
        disk.open(path, Open::Create(0o600)).expect("a file");
    }
    let before = contents(disk);
    let loaded = restart(disk, &Start::Ordinary);
    match loaded.and_then(|loaded| Ok(restore_applier(&loaded).map(|_| loaded.storage)?)) {
        Ok(mut storage) => {
            storage.remove_orphans().and_then(|()| storage.into_writers()).expect("no fault");
            assert!(expendable.iter().all(|path| !disk.exists(path).expect("no fault")));
            None
        }
        Err(refusal) => {
            assert!(contents(disk) == before, "a file has changed, although {refusal}");
            Some(refusal.to_string())
        }
    }
}

fn findings_after(inject_fault: impl FnOnce(&mut Files)) -> Vec<String> {
    let mut files = Files::valid();
    inject_fault(&mut files);
    findings(&files.write())
}

#[track_caller]
fn assert_only(found: &[String], expected: &str) {
    assert!(matches!(found, [only] if only.contains(expected)), "{expected}: {found:?}");
}

#[test]
fn each_record_that_etcd_cannot_load_is_named() {
    let without_urls = Member { id: 2, ..Member::default() }.to_json();
    let valid = member(2).to_json();
    let value_as_number = [put_at(3), vec![0x28, 1]].concat();
    let records: &[(Bucket, &[u8], &[u8], &str)] = &[
        (Bucket::Key, b"short", &put_at(3), "its key is not a revision"),
        (Bucket::Key, &revision(-3), &put_at(-3), "its key is not a revision"),
        (Bucket::Key, &revision(3), b"\x0a\x05a", "not a key with its value"),
        (Bucket::Key, &revision(3), &value_as_number, "not a key with its value"),
        (Bucket::Key, &revision(3), &put_at(7), "belongs to revision 7"),
        (Bucket::Meta, b"term", b"\x01", "not a number of 8 bytes"),
        (Bucket::Meta, b"scheduledCompactRev", b"2", "not a revision"),
        (Bucket::Meta, b"finishedCompactRev", b"", "not a revision"),
        (Bucket::Meta, b"storageVersion", b"3.8.0", "not a version that etcd 3.7 knows"),
        (Bucket::Meta, b"storageVersion", b"3.4.0", "not a version that etcd 3.7 knows"),
        (Bucket::Lease, b"12345678", b"\x08", "not a lease"),
        (Bucket::Alarm, b"\x08", b"", "not an alarm"),
        (Bucket::Cluster, b"clusterVersion", b"3.5", "not a version"),
        (Bucket::Cluster, b"clusterVersion", b"3.8.0", "not a version"),
        (Bucket::Cluster, b"downgrade", br#"{"enabled":true}"#, "not a version"),
        (Bucket::Members, b"2", b"{", "not a member"),
        (Bucket::Members, b"2", without_urls.as_bytes(), "not a member"),
        (Bucket::Members, b"two", valid.as_bytes(), "not a member"),
        (Bucket::Members, b"0", valid.as_bytes(), "not a member"),
        (Bucket::MembersRemoved, b"two", b"removed", "not the id of a member"),
        (Bucket::Auth, b"authRevision", b"\x01", "not a number of 8 bytes"),
        (Bucket::AuthUsers, b"ann", b"\x1a\x01", "not a user"),
        (Bucket::AuthRoles, b"admin", b"\x12\x01\x08", "not a role"),
    ];
    for &(bucket, key, value, expected) in records {
        let fault = check_record(bucket, key, value).expect_err(expected);
        assert!(fault.to_string().contains(expected), "{expected}: {fault}");
        let name = format!(
            "\"{}\" of bucket {}: {fault}",
            key.escape_ascii(),
            bucket.name().escape_ascii()
        );
        assert_only(&findings_after(|files| files.put(bucket, key, value)), &name);
    }
}

#[test]
fn each_contradiction_in_a_directory_is_reported() {
    let faults: &[(InjectFault, &str)] = &[
        (
            |files| files.put(Bucket::Key, Rev::first_of(2).to_tombstone_key(), *b"\x0a\x03key"),
            "at the revision of its put",
        ),
        (
            |files| {
                files.upgrade();
                files.store_as_learner();
            },
            "only learners",
        ),
        (
            |files| {
                files.upgrade();
                files.put(Bucket::AuthUsers, "ann", USER_WITH_BINARY_ROLE);
            },
            "a role whose name is not UTF-8",
        ),
        (|files| files.member_id = 0, "belongs to the member 0"),
        (|files| files.entries[0].index += 1, "the log cannot be read"),
        (|files| files.hard_state.commit = 7, "ends at entry 6, but has committed entry 7"),
        (|files| files.apply(7), "has applied entry 7, but the log ends at entry 6"),
        (
            |files| files.put(Bucket::Meta, "term", 2_u64.to_be_bytes()),
            "is at term 2, but the log only at term 1",
        ),
        (
            |files| files.apply(4),
            "only applied entry 4, and there is no newer one in 0000000000000005.snap.db",
        ),
        (
            |files| {
                files.apply(4);
                files.receive();
            },
            "no newer one in 0000000000000005.snap.db",
        ),
        (
            |files| {
                files.put(Bucket::Alarm, "\x08", "");
                files.receive();
            },
            "0000000000000005.snap.db: the row",
        ),
        (|files| files.has_snap_file = false, "0000000000000001-0000000000000005.snap is missing"),
        (|files| files.snapshot.data = Bytes::new(), "no valid v2 store"),
        (
            |files| {
                files.snapshot.data = Cluster::from_members(9, [Member::default()]).v2_snapshot()
            },
            "no valid v2 store",
        ),
        (|files| files.snapshot.metadata.conf_state.learners = vec![1], "no valid configuration"),
        (
            |files| files.append(EntryType::ConfChangeV2, ""),
            "entry 7 of the log: it has the type EntryConfChangeV2",
        ),
        (|files| files.append(EntryType::Normal, "\x0a"), "it is not a request"),
        (|files| files.append(EntryType::Normal, "\x22\x00"), "it is not a request"),
        (
            |files| {
                files.upgrade();
                files.append(EntryType::Normal, V2_REQUEST);
            },
            "a request of the API v2",
        ),
        (
            |files| files.append(EntryType::Normal, publish(2)),
            "the name of 2, which was never a member",
        ),
        (|files| files.append(EntryType::ConfChange, "\x10"), "not a change of the members"),
        (|files| files.change(ConfChangeType::AddNode, 2, "{"), "does not describe the member 2"),
        (
            |files| files.change(ConfChangeType::AddNode, 2, r#"{"id":2}"#),
            "does not describe the member 2",
        ),
        (
            |files| files.change(ConfChangeType::UpdateNode, 1, member(2).to_json()),
            "does not describe the member 1",
        ),
    ];
    for (inject_fault, expected) in faults {
        assert_only(&findings_after(inject_fault), expected);
    }
}

#[test]
fn what_crashes_and_old_releases_leave_is_no_finding() {
    let states: &[InjectFault] = &[
        |_| {},
        |files| files.hard_state.commit = SNAPSHOT_INDEX,
        Files::receive,
        Files::store_as_learner,
        |files| files.put(Bucket::Key, revision(1000), ""),
        |files| files.put(Bucket::AuthUsers, "ann", USER_WITH_BINARY_ROLE),
        |files| {
            files.has_full_wal = true;
            files.has_snap_file = false;
        },
        |files| {
            files.upgrade();
            files.has_snap_file = false;
        },
        |files| files.put(Bucket::Meta, "storageVersion", ""),
        |files| files.append(EntryType::Normal, V2_REQUEST),
        |files| files.change(ConfChangeType::AddNode, 2, cluster::promote_context(2)),
        |files| {
            files.change(ConfChangeType::AddNode, 2, member(2).to_json());
            files.append(EntryType::Normal, publish(2));
        },
    ];
    for (number, state) in states.iter().enumerate() {
        assert_eq!(findings_after(state), [""; 0], "state {number}");
    }
}

#[test]
fn a_corrupted_snapshot_file_is_reported_and_left_alone() {
    let disk = Files::valid().write();
    let file = disk.open(&in_snap_dir(SNAP_FILE), Open::ReadWrite).expect("the file");
    file.write_all_at(b"damage", 100).expect("written");
    let before = disk.fingerprint();
    assert_only(&findings(&disk), "is missing or damaged");
    assert_eq!(disk.fingerprint(), before);
}

#[test]
fn a_bucket_in_place_of_a_record_is_reported() {
    let disk = Files::valid().write();
    let mut db = open(&disk, "db");
    let mut tx = db.begin_write().expect("a transaction");
    let mut users = tx.create_bucket_if_missing(Bucket::AuthUsers.name()).expect("a bucket");
    users.create_bucket_if_missing(b"ann").expect("a bucket");
    tx.commit().expect("committed");
    drop(db);
    assert_only(&findings(&disk), "\"ann\" of bucket authUsers: it is a bucket");
}

#[test]
fn a_record_in_place_of_a_bucket_is_reported() {
    let disk = Files::valid().write();
    let file = open(&disk, "db").begin_read();
    assert_eq!(file.buckets().expect("buckets")[0], b"cluster");
    drop(file);
    let file = disk.open(&in_snap_dir("db"), Open::ReadWrite).expect("the file");
    let mut bytes = vec![0; file.len().expect("a length") as usize];
    file.read_exact_at(&mut bytes, 0).expect("read");
    // All buckets are small enough to lie in the page of their list. The flags of its first record
    // follow the page's header.
    let is_list = |page: &[u8]| page.windows(b"cluster".len()).any(|window| window == b"cluster");
    let page = bytes.chunks(4096).position(is_list).expect("the list of buckets");
    file.write_all_at(&[0], page as u64 * 4096 + 16).expect("written");
    let file = bolt::open_read_only(&disk, &in_snap_dir("db")).expect("a database");
    let found: Vec<_> = check_records(&file).iter().map(ToString::to_string).collect();
    assert_only(&found, "\"cluster\" in the list of buckets is not a bucket");
}

#[test]
fn many_wrong_records_are_counted() {
    let found = findings_after(|files| {
        (0..RECORD_FINDINGS_MAX + 7)
            .for_each(|number| files.put(Bucket::Lease, number.to_be_bytes(), "\x08"));
    });
    assert_eq!(found.len(), RECORD_FINDINGS_MAX + 1);
    assert_eq!(found[RECORD_FINDINGS_MAX], "7 more rows cannot be loaded");
}

impl Files {
    fn log_version(&mut self, version: &str) {
        let request = InternalRaftRequest {
            header: Some(RequestHeader::default()),
            cluster_version_set: Some(ClusterVersionSetRequest { ver: version.to_owned() }),
            ..Default::default()
        };
        self.append(EntryType::Normal, request.encode_to_vec());
    }
}

#[test]
fn a_newer_version_is_found_wherever_it_shows_until_a_downgrade_ends_it() {
    let storage = Some(NewerVersion::Storage(Version::new(3, 8, 0)));
    let cluster = Some(NewerVersion::Cluster(Version::new(3, 8, 0)));
    // The results with the database, and without it.
    let cases: [(InjectFault, _); 8] = [
        (|files| files.log_version("3.7.0"), [None, None]),
        (|files| files.put(Bucket::Meta, "storageVersion", "3.8.0"), [storage, None]),
        (|files| files.put(Bucket::Cluster, "clusterVersion", "3.8.0"), [cluster, None]),
        (|files| files.log_version("3.8.0"), [cluster, cluster]),
        (
            |files| {
                files.put(Bucket::Meta, "storageVersion", "3.8.0");
                files.receive();
            },
            [storage, storage],
        ),
        (
            |files| {
                files.log_version("3.8.0");
                files.log_version("3.7.0");
            },
            [None, None],
        ),
        // The downgrade has come in a snapshot.
        (
            |files| {
                files.log_version("3.8.0");
                files.apply(SNAPSHOT_INDEX + 9);
            },
            [None, cluster],
        ),
        // Another leader has overwritten the entry.
        (
            |files| {
                files.log_version("3.8.0");
                files.entries.push(Entry {
                    term: 2,
                    index: SNAPSHOT_INDEX + 2,
                    ..Entry::default()
                });
            },
            [None, None],
        ),
    ];
    for (number, (change, expected)) in cases.into_iter().enumerate() {
        let mut files = Files::valid();
        files.upgrade();
        change(&mut files);
        let disk = &files.write();
        let file = bolt::open_read_only(disk, &in_snap_dir("db")).expect("a database");
        let dir = startup::files(disk);
        let found = [Some(&file), None].map(|file| NewerVersion::of_directory(&dir, file, None));
        let survey = Survey::with_database(&dir, Ok(Some(file)));
        assert_eq!(survey.newer_version(), expected[0], "case {number}");
        assert_eq!(found, expected, "case {number}");
    }
}

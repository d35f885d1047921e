//! Tests migration from etcd data directories and clusters.
//!
//! This server creates the directories, and their records are then changed to match etcd's.

use std::fs;
use std::path::Path;

use api::etcdserverpb as pb;
use api::membershippb::ClusterVersionSetRequest;
use bytes::Bytes;
use platform::OsDisk;
use prost::Message as _;
use testkit::etcd::{Launch, Server};
use testkit::{End, Scratch, eventually};

use crate::auth::no_user;
use crate::support::members;

/// A change to a record: bucket, key and new value; `None` deletes the record.
type RecordChange<'a> = (&'a str, &'a str, Option<&'a str>);

const META: &str = "meta";
const CLUSTER: &str = "cluster";

/// The directory of a member that has run and was stopped. It contains one key.
fn directory(name: &str, flags: &[&str]) -> Scratch {
    let scratch = Scratch::new(name);
    let server = Launch::new(&scratch.data()).flags(flags).start();
    server.client().put(b"a", b"b").expect("put");
    server.terminate();
    scratch
}

/// Changes records in the database of a stopped member.
pub(crate) fn change(data: &Path, changes: &[RecordChange<'_>]) {
    let path = data.join("member/snap/db");
    let options = bolt::Options { alloc_bytes: 0, ..bolt::Options::default() };
    let mut db = bolt::Db::open(OsDisk, &path, options).expect("a database");
    let mut tx = db.begin_write().expect("a transaction");
    for (bucket, key, value) in changes {
        let mut bucket = tx.create_bucket_if_missing(bucket.as_bytes()).expect("a bucket");
        match value {
            Some(value) => bucket.put(key.as_bytes(), value.as_bytes()).expect("put"),
            None => drop(bucket.delete(key.as_bytes()).expect("deleted")),
        }
    }
    tx.commit().expect("committed");
}

/// Checks that the server elects itself and has its data.
fn serves(launch: &Launch) -> Server {
    let server = launch.start();
    let client = server.client();
    assert_eq!(client.get(b"a").expect("get"), Some(Bytes::from_static(b"b")));
    client.put(b"c", b"d").expect("put");
    server
}

/// Checks that startup fails and leaves the directory unchanged.
fn rejected(launch: &Launch, data: &Path) -> End {
    let files = ["snap/db", "wal/0000000000000000-0000000000000000.wal"];
    let read = || files.map(|name| fs::read(data.join("member").join(name)).expect("a file"));
    let before = read();
    let end = launch.end();
    assert!(read() == before, "the directory has changed");
    end
}

/// After the restore of a backup, etcd leaves the configuration of the old cluster in the database.
#[test]
fn a_restored_backup_elects_a_leader() {
    let scratch = directory("restored", &[]);
    let stale = "{\"voters\":[77,78,79],\"auto_leave\":false}";
    change(&scratch.data(), &[(META, "confState", Some(stale))]);
    let launch = Launch::new(&scratch.data());
    serves(&launch).kill();
    let server = serves(&launch.flags(&["--force-new-cluster"]));
    assert_eq!(members(&server.client(), false).expect("a list").len(), 1);
}

#[test]
fn databases_of_newer_releases_are_rejected() {
    let invalid = "invalid downgrade; server version is lower than determined cluster version";
    let cases: [(RecordChange<'_>, i32, &str); 4] = [
        ((META, "storageVersion", Some("3.8.0")), 1, "version \"3.8.0\" is not supported"),
        (
            (META, "storageVersion", Some("4.0.0")),
            1,
            "changing major storage version is not supported",
        ),
        ((CLUSTER, "clusterVersion", Some("3.8.0")), 2, invalid),
        ((CLUSTER, "clusterVersion", Some("4.0.0")), 2, invalid),
    ];
    for (record_change, code, text) in cases {
        let scratch = directory("newer", &[]);
        change(&scratch.data(), &[record_change]);
        let launch = Launch::new(&scratch.data()).flags(&["--force-new-cluster"]);
        let end = rejected(&launch, &scratch.data());
        assert_eq!(end.code(), code, "{record_change:?}");
        assert_eq!(end.errors().last().map(String::as_str), Some(text), "{record_change:?}");
    }
}

/// Appends an entry that raises the cluster version, and that the database lacks.
fn log_newer_version(data: &Path) {
    let wal_dir = data.join("member/wal");
    let snapshot = wal::valid_snapshots(&OsDisk, &wal_dir).expect("a WAL").pop().expect("a record");
    let (mut log, replay) =
        wal::Wal::open(OsDisk, &wal_dir, &snapshot, wal::Options::default()).expect("a WAL");
    let request = pb::InternalRaftRequest {
        header: Some(pb::RequestHeader::default()),
        cluster_version_set: Some(ClusterVersionSetRequest { ver: "3.8.0".to_owned() }),
        ..Default::default()
    };
    let mut entry = replay.entries.last().expect("an entry").clone();
    entry.index += 1;
    entry.data = request.encode_to_vec().into();
    log.save(&replay.hard_state, &[entry], true).expect("saved");
    log.close().expect("closed");
}

#[test]
fn the_data_of_a_newer_release_is_not_healed_or_called_corrupted() {
    type Change = fn(&Path);
    let raise_storage = |data: &Path| change(data, &[(META, "storageVersion", Some("3.8.0"))]);
    let raise_cluster = |data: &Path| change(data, &[(CLUSTER, "clusterVersion", Some("3.8.0"))]);
    let segment = "wal/0000000000000000-0000000000000000.wal";
    let cases: [(Change, &str); 3] =
        [(raise_storage, segment), (raise_cluster, segment), (log_newer_version, "snap/db")];
    for (raise_version, unreadable) in cases {
        let scratch = directory("newer-unreadable", &["--self-heal"]);
        let data = scratch.data();
        raise_version(&data);
        fs::write(data.join("member").join(unreadable), vec![0x7f; 1 << 20]).expect("written");
        let journal = || fs::read(data.join("member/self-heal")).ok();
        let journal_before = journal();
        for flags in [&[][..], &["--self-heal"], &["--self-heal", "--force-new-cluster"]] {
            let log = rejected(&Launch::new(&data).flags(flags), &data).log();
            assert!(log.contains("etcdctl downgrade enable"), "{log}");
            assert!(!log.contains("empty data directory"), "{log}");
            assert_eq!(journal(), journal_before);
        }
    }
}

#[test]
fn authentication_is_not_ignored() {
    let scratch = directory("auth", &[]);
    change(&scratch.data(), &[("auth", "authEnabled", Some("\u{1}"))]);
    let launch = Launch::new(&scratch.data());
    let server = launch.start();
    assert_eq!(server.client().get(b"a"), Err(no_user()));
    server.terminate();
    change(&scratch.data(), &[("auth", "authEnabled", Some("\0"))]);
    serves(&launch);
}

/// The WAL is written only after all checks that may fail startup. Here the keys are invalid.
#[test]
fn a_forced_start_that_fails_leaves_the_wal_unchanged() {
    let scratch = directory("forced", &[]);
    let other = "{\"id\":5,\"peerURLs\":[\"http://10.0.0.5:2380\"],\"name\":\"other\"}";
    change(&scratch.data(), &[("members", "5", Some(other)), ("key", "no revision", Some("x"))]);
    let launch = Launch::new(&scratch.data()).flags(&["--force-new-cluster"]);
    rejected(&launch, &scratch.data());
    change(&scratch.data(), &[("key", "no revision", None)]);
    let server = serves(&launch);
    assert_eq!(members(&server.client(), false).expect("a list").len(), 1);
}

#[test]
fn the_version_of_a_single_member_follows_its_server() {
    let wait_for_versions = |server: &Server, versions: &str| {
        eventually("another version", || server.page("/version") == versions);
    };
    let scratch = directory("versions", &[]);
    // etcd 3.5 does not record a storage version.
    let old = [(META, "storageVersion", None), (CLUSTER, "clusterVersion", Some("3.5.0"))];
    change(&scratch.data(), &old);
    let launch = Launch::new(&scratch.data());
    let server = serves(&launch);
    wait_for_versions(&server, r#"{"etcdserver":"3.7.5","etcdcluster":"3.7.0","storage":"3.7.0"}"#);
    server.terminate();
    let downgrade = "{\"target-version\":\"3.6.0\",\"enabled\":true}";
    change(&scratch.data(), &[(CLUSTER, "downgrade", Some(downgrade))]);
    for _ in 0..2 {
        let server = serves(&launch);
        wait_for_versions(
            &server,
            r#"{"etcdserver":"3.7.5","etcdcluster":"3.6.0","storage":"3.6.0"}"#,
        );
        server.terminate();
    }
}

#[test]
fn a_member_warns_if_rollback_is_or_becomes_impossible() {
    let scratch = directory("way-back", &[]);
    let old = [(META, "storageVersion", None), (CLUSTER, "clusterVersion", Some("3.5.0"))];
    change(&scratch.data(), &old);
    let launch = || Launch::new(&scratch.data());
    let warnings_until = |launch: Launch, version: &str| {
        let server = serves(&launch);
        let expected_field = format!("\"etcdcluster\":\"{version}\"");
        eventually("the version", || server.page("/version").contains(&expected_field));
        server.terminate().log().matches("does not hold the cluster's version").count()
    };
    assert_eq!(warnings_until(launch().flags(&["--max-cluster-version=3.6"]), "3.6.0"), 0);
    assert_eq!(warnings_until(launch(), "3.7.0"), 1);
    let mut late = launch().flags(&["--max-cluster-version=3.5"]).start_waiting();
    late.wait_for_text("the cluster's version is above --max-cluster-version");
}

/// Releases 3.5.1 to 3.5.19 did not store that a learner was promoted, and old releases kept
/// removed members.
#[test]
fn members_of_old_releases_are_corrected() {
    let scratch = directory("members", &[]);
    let server = serves(&Launch::new(&scratch.data()));
    let member = members(&server.client(), false).expect("a list").remove(0);
    server.terminate();
    let id = member.id;
    let key = format!("{:x}", member.id);
    let learner =
        format!("{{\"id\":{id},\"peerURLs\":[\"http://localhost:2380\"],\"isLearner\":true}}");
    let removed_member = "{\"id\":5,\"peerURLs\":[\"http://10.0.0.5:2380\"],\"name\":\"gone\"}";
    let old: [RecordChange<'_>; 4] = [
        (META, "storageVersion", None),
        (CLUSTER, "clusterVersion", Some("3.5.0")),
        ("members", &key, Some(&learner)),
        ("members", "5", Some(removed_member)),
    ];
    change(&scratch.data(), &old);
    let launch = Launch::new(&scratch.data());
    for _ in 0..2 {
        let server = serves(&launch);
        let list = members(&server.client(), false).expect("a list");
        let actual: Vec<_> = list.iter().map(|member| (member.id, member.is_learner)).collect();
        assert_eq!(actual, [(id, false)]);
        server.terminate();
    }
}

/// A mount point can't be replaced by a rename, and other files in it must be kept.
#[test]
fn the_wal_may_be_in_a_directory_with_other_files() {
    let scratch = Scratch::new("wal-dir");
    let dir = scratch.join("log");
    fs::create_dir_all(dir.join("lost+found")).expect("a folder");
    fs::write(dir.join("notes.txt"), "x").expect("a file");
    let launch = Launch::new(&scratch.data()).flags(&["--wal-dir", dir.to_str().expect("UTF-8")]);
    let server = launch.start();
    server.client().put(b"a", b"b").expect("put");
    server.kill();
    serves(&launch);
    assert!(dir.join("lost+found").exists() && dir.join("notes.txt").exists());
    assert!(!scratch.data().join("member/wal").exists());
}

//! Restore points as snapshot files, and backups of a newer release.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use client::Put;
use sha2::{Digest, Sha256};
use testkit::process::output_of;

use super::support::Setup;

fn etcdutl(setup: &Setup, line: &str) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_etcdutl"));
    let output = output_of(command.args(line.split(' ')).current_dir(&setup.dir).env_clear());
    assert_eq!(output.code, 0, "{line}: {}", String::from_utf8_lossy(&output.stderr));
}

fn read_snapshot(setup: &Setup, name: &str) -> Vec<u8> {
    let mut database = fs::read(setup.dir.join(name)).expect("a snapshot");
    let trailer = database.split_off(database.len() - 32);
    assert!(database.len().is_multiple_of(512) && *Sha256::digest(&database) == *trailer);
    database
}

#[test]
fn every_restore_point_becomes_a_snapshot_with_the_hash_of_the_cluster() {
    let mut setup = Setup::new();
    let backup_process = setup.record_two_bases();
    let lease = setup.call(async |client| {
        let lease = client.lease_grant(7777).await?.id;
        client.txn().then(Put::new("leased", "").lease(lease)).await.map(|_| lease)
    });
    setup.wait_stored(6);
    backup_process.stop();

    for (revision, expected) in [1, 2, 3, 4, 6].map(|revision| (revision, setup.hash(revision))) {
        let name = format!("{revision}.db");
        setup.succeeds(&format!("export {name} --at {revision}"));
        assert!(read_snapshot(&setup, &name).len() < 1 << 20);
        etcdutl(&setup, &format!("verify {name}"));
        etcdutl(
            &setup,
            &format!("snapshot restore {name} --data-dir new{revision} --bump-revision=0"),
        );
        setup.serve(&format!("new{revision}"));
        assert_eq!(setup.hash(0), expected, "revision {revision}");
    }
    let lease = setup.call(async |client| client.lease_time_to_live(lease, true).await);
    assert_eq!((lease.granted_ttl, lease.keys), (7777, vec!["leased".into()]));
    let mode = setup.dir.join("6.db").metadata().expect("a file").permissions().mode();
    assert_eq!(mode & 0o077, 0);
}

#[test]
fn a_failed_export_leaves_no_file_and_replaces_none() {
    let setup = Setup::new();
    setup.record_two_bases().stop();
    let out = setup.dir.join("out");
    fs::create_dir(&out).expect("a directory");
    fs::write(out.join("old.db"), "old").expect("write");
    setup.fails_with("export out/old.db", "already exists");
    setup.fails_with("export none/new.db", "Its directory must exist");
    setup.fails_with("export out/new.db --at 9", "not in the backup");
    let segment = setup.object("segment", 4);
    fs::write(&segment, &fs::read(&segment).expect("read")[1..]).expect("write");
    setup.fails_with("export out/new.db", "is damaged");
    assert_eq!(out.read_dir().expect("a directory").count(), 1);
    assert_eq!(fs::read(out.join("old.db")).expect("read"), b"old");
}

/// The parts of a base hold a message with these bytes.
#[derive(prost::Message)]
struct Part {
    #[prost(bytes = "vec", tag = "1")]
    bytes: Vec<u8>,
}

#[test]
fn a_base_of_a_newer_release_is_named_and_can_be_exported() {
    let setup = Setup::new();
    setup.back_up("", 2..=2);
    // Replace the base by the same data with another storage version.
    setup.succeeds("restore --at 1 --data-dir newer");
    etcdutl(&setup, "migrate --data-dir newer --target-version 3.8 --force");
    let bytes = fs::read(setup.dir.join("newer/member/snap/db")).expect("read");
    let path = setup.object("part", 1);
    let name = path.strip_prefix(setup.dir.join("store")).expect("a name").to_string_lossy();
    let mut object = [&b"etcdbak1"[..], &prost::Message::encode_to_vec(&Part { bytes })].concat();
    object.extend(Sha256::digest([name.as_bytes(), &object].concat()));
    fs::write(&path, object).expect("write");

    for command in ["verify", "verify --restore", "restore"] {
        setup.fails_with(command, "3.8.0");
        setup.fails_with(command, "`etcdutl backup export store FILE`");
    }
    assert!(setup.succeeds("export newer.db").contains("Storage version 3.8.0"));
    read_snapshot(&setup, "newer.db");

    // After a downgrade, only the earlier points need the newer tool.
    setup.follow("--base-interval 1ms", "stored a base").stop();
    let (code, _, log) = setup.run("verify");
    assert!(code == 0 && log.contains("cannot restore the base at revision 1"), "{log}");
}

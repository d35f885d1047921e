//! Tests restarts with the index cache that a clean shutdown saves, and with bad ones.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use api::etcdserverpb as pb;
use testkit::Scratch;
use testkit::etcd::{Launch, refused};

use crate::checksums::{assert_corruption_is_not_spread, fill, flip_value, unavailable, value};
use crate::support::{assert_contains, grant};

const LOADED: &str = "loaded the index cache";
const SCANNING: &str = "scanning the database";

fn cache_path(data: &Path) -> PathBuf {
    data.join("member/index-cache")
}

/// Leaves the data directory of a member that was filled, and then stopped cleanly.
fn fill_and_stop(launch: &Launch) {
    let server = launch.start();
    fill(&server.client());
    assert_contains(&server.terminate().log(), "saved the index cache");
}

#[test]
fn a_clean_shutdown_spares_the_next_startup_its_scan() {
    let scratch = Scratch::new("index-cache");
    let launch = Launch::new(&scratch.data());
    let path = cache_path(&scratch.data());
    let server = launch.start();
    let client = server.client();
    fill(&client);
    grant(&client, 7, 10_000).expect("a lease");
    let put = pb::PutRequest { key: "leased".into(), lease: 7, ..Default::default() };
    let _: pb::PutResponse = client.call("KV/Put", &put).expect("put");
    client.delete(b"05").expect("deleted");
    let before = client.all();
    drop(client);
    server.terminate();
    assert_eq!(fs::metadata(&path).expect("a cache").permissions().mode() & 0o777, 0o600);

    let server = launch.start();
    let client = server.client();
    assert!(!path.exists());
    assert_eq!(client.all(), before);
    let revoke = pb::LeaseRevokeRequest { id: 7 };
    let _: pb::LeaseRevokeResponse = client.call("Lease/LeaseRevoke", &revoke).expect("revoked");
    assert_eq!(client.get(b"leased"), Ok(None));
    let before = client.all();
    let log = server.kill().log();
    assert!(log.contains(LOADED) && !log.contains(SCANNING), "{log}");

    let server = launch.start();
    assert_eq!(server.client().all(), before);
    assert!(server.kill().log().contains("no clean shutdown"));
}

#[test]
fn a_member_with_a_bad_cache_scans_says_why_and_serves_the_right_data() {
    let scratch = Scratch::new("bad-index-cache");
    let other = scratch.join("other");
    fill_and_stop(&Launch::new(&other).flags(&["--initial-cluster-token=other"]));
    let foreign = fs::read(cache_path(&other)).expect("a cache");
    let launch = Launch::new(&scratch.data());
    let path = cache_path(&scratch.data());
    fill_and_stop(&launch);
    let earlier = fs::read(&path).expect("a cache");

    let mut server = launch.start();
    for reason in ["is truncated", "checksum is wrong", "another member", "has changed"] {
        server.client().put(reason.as_bytes(), b"v").expect("put");
        let before = server.client().all();
        server.terminate();
        let mut bytes = fs::read(&path).expect("a cache");
        let len = bytes.len();
        match reason {
            "is truncated" => bytes.truncate(len - 50),
            "checksum is wrong" => bytes[len - 50] ^= 1,
            "another member" => bytes.clone_from(&foreign),
            _ => bytes.clone_from(&earlier),
        }
        fs::write(&path, bytes).expect("written");
        server = launch.start();
        assert_eq!(server.client().all(), before);
        let end = server.kill();
        let says_why = |line: &String| line.contains(SCANNING) && line.contains(reason);
        assert!(end.lines.iter().any(says_why), "{}", end.log());
        server = launch.start();
    }
}

#[test]
fn a_database_that_a_tool_has_changed_without_a_commit_is_scanned() {
    let scratch = Scratch::new("index-cache-surgery");
    let launch = Launch::new(&scratch.data());
    fill_and_stop(&launch);
    flip_value(&scratch.data(), 20);
    let file = fs::File::options().write(true).open(scratch.data().join("member/snap/db"));
    // The file system's clock may be too coarse to have advanced.
    file.expect("a database").set_modified(std::time::UNIX_EPOCH).expect("touched");
    assert!(refused(&launch.end()).contains("checksum"));
}

#[test]
fn corruption_that_startup_has_not_read_is_neither_served_nor_spread() {
    let scratch = Scratch::new("index-cache-corruption");
    let launch = Launch::new(&scratch.data());
    fill_and_stop(&launch);
    let file = fs::File::options().write(true).open(scratch.data().join("member/snap/db"));
    let file = file.expect("a database");
    let modified = file.metadata().and_then(|metadata| metadata.modified()).expect("a time");
    flip_value(&scratch.data(), 20);
    file.set_modified(modified).expect("touched");

    let server = launch.start();
    let client = server.client();
    assert_eq!(client.get(b"00"), Ok(Some(value(0).into())));
    assert_corruption_is_not_spread(&client);
    assert_eq!(client.get(b"20"), Err(unavailable()));
    drop(client);
    server.terminate();
    assert!(!cache_path(&scratch.data()).exists());
}

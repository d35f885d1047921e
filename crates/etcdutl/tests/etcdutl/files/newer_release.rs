//! No command takes the data of a newer release for corrupted, whatever else is wrong with it.

use std::fs;

use api::etcdserverpb::{InternalRaftRequest, RequestHeader};
use api::membershippb::ClusterVersionSetRequest;
use backend::Bucket;

use super::{DB, PAGE_BYTES, TestDir};

const SEGMENT: &str = "data/member/wal/0000000000000000-0000000000000000.wal";
const REPAIR: &str = "backup repair store --data-dir data";

#[track_caller]
fn assert_kept(test_dir: &TestDir, line: &str) {
    let before = fs::read(test_dir.0.join(DB)).ok();
    let (code, text) = test_dir.run(line);
    assert!(code == 1 && text.contains("a newer release"), "{line}: {text}");
    for advice in ["replace", "empty data directory", "restore a backup", "another", "salvage"] {
        assert!(!text.contains(advice), "{line}: {text}");
    }
    assert!(fs::read(test_dir.0.join(DB)).ok() == before, "{line}");
}

#[test]
fn a_version_in_the_database_is_named() {
    for (bucket, key) in [(Bucket::Meta, "storageVersion"), (Bucket::Cluster, "clusterVersion")] {
        let test_dir = TestDir::new("newer-database");
        test_dir.change(DB, |backend| backend.put(bucket, key.as_bytes(), "3.8.0".into()));
        test_dir.write("copy.db", &test_dir.read(DB));
        let restore = "snapshot restore copy.db --skip-hash-check --data-dir new";
        for line in ["verify data", "verify copy.db", restore, REPAIR] {
            assert_kept(&test_dir, line);
        }

        let mut file = test_dir.read(DB);
        for page in file.chunks_mut(PAGE_BYTES) {
            if page.windows(6).any(|bytes| bytes == b"key 50") {
                page.fill(0xff);
            }
        }
        test_dir.write(DB, &file);
        test_dir.write("copy.db", &file);
        fs::remove_file(test_dir.0.join(SEGMENT)).expect("removed");
        let status = "snapshot status copy.db";
        for line in ["verify data", status, "bbolt check copy.db", restore, REPAIR] {
            assert_kept(&test_dir, line);
        }
    }
}

#[test]
fn a_version_in_the_wal_is_named() {
    let test_dir = TestDir::new("newer-wal");
    test_dir.append_to_wal(&InternalRaftRequest {
        header: Some(RequestHeader::default()),
        cluster_version_set: Some(ClusterVersionSetRequest { ver: "3.8.0".to_owned() }),
        ..InternalRaftRequest::default()
    });
    let check = || ["verify data", REPAIR].map(|line| assert_kept(&test_dir, line));
    check();
    test_dir.write(DB, &[0xff; 8 * PAGE_BYTES]);
    check();
    fs::remove_file(test_dir.0.join(DB)).expect("removed");
    check();
}

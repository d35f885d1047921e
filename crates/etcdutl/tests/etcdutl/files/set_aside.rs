//! A restore with `--set-aside` replaces a member's data only when it is complete, and deletes
//! none.

use std::fs;

use api::etcdserverpb::{InternalRaftRequest, PutRequest};
use platform::{Disk as _, OsDisk};

use super::{DB, PAIR, TestDir};

pub(super) const RESTORE: &str = "snapshot restore backup.db --set-aside --data-dir data";

pub(super) fn names(test_dir: &TestDir, path: &str) -> Vec<String> {
    OsDisk.list(&test_dir.0.join(path)).expect("a folder")
}

#[test]
fn each_restore_keeps_the_data_before_it() {
    let test_dir = TestDir::new("set-aside");
    let first = test_dir.read(DB);
    // The database that is set aside may be the source.
    test_dir.succeeds(&format!(
        "snapshot restore {DB} --skip-hash-check --set-aside --data-dir data --bump-revision 1000000000000000 --mark-compacted"
    ));
    assert!(
        test_dir
            .succeeds(&format!("snapshot status {DB} -w json"))
            .contains("\"revision\":1000000000000101")
    );
    let corruptions = [&b""[..], b"damaged", &[0; 1 << 16]];
    for (number, corrupt) in (2..).zip(corruptions) {
        test_dir.write(DB, corrupt);
        test_dir.succeeds(RESTORE);
        assert!(test_dir.read(&format!("data/set-aside-{number}/member/snap/db")) == corrupt);
    }
    assert!(test_dir.read("data/set-aside-1/member/snap/db") == first);
    assert_eq!(names(&test_dir, "data").len(), 5);
    assert_eq!(names(&test_dir, "data/set-aside-1"), ["member"]);
    for member in ["data/member", "data/set-aside-1/member"] {
        assert_eq!(names(&test_dir, member), ["snap", "wal"]);
    }
}

#[test]
fn nothing_is_set_aside_without_old_data() {
    let test_dir = TestDir::new("set-aside-nothing");
    fs::create_dir(test_dir.0.join("empty")).expect("a folder");
    for data_dir in ["empty", "missing"] {
        test_dir.succeeds(&format!("snapshot restore backup.db --set-aside --data-dir {data_dir}"));
        assert_eq!(names(&test_dir, data_dir), ["member"]);
    }
    // This is what a crash between the two renames leaves.
    fs::create_dir(test_dir.0.join("data/set-aside-1")).expect("a folder");
    fs::rename(test_dir.0.join("data/member"), test_dir.0.join("data/set-aside-1/member"))
        .expect("moved");
    test_dir.succeeds(RESTORE);
    assert_eq!(names(&test_dir, "data"), ["member", "set-aside-1"]);
}

#[test]
fn a_failure_leaves_the_old_data_in_its_place() {
    let test_dir = TestDir::new("set-aside-failure");
    let fails_with = |line: &str, reason| {
        test_dir.fails_with(line, reason);
        assert_eq!(names(&test_dir, "data"), ["member"], "{line}");
    };
    fails_with(&RESTORE.replace("backup.db", "missing.db"), "no such file");
    fails_with(&format!("{RESTORE} --mark-compacted --bump-revision {}", u64::MAX), "too large");
    fails_with(&format!("{RESTORE} --wal-dir log"), "cannot be used with --wal-dir");
    for wrong_dir in ["data/member", "data/.."] {
        fails_with(
            &format!("snapshot restore backup.db --set-aside --data-dir {wrong_dir}"),
            "not empty",
        );
    }
    let _member = test_dir.open(DB);
    fails_with(&format!("{RESTORE} --timeout 1ms"), "the database is in use");
}

#[test]
fn a_member_whose_wal_may_be_elsewhere_is_not_set_aside() {
    let test_dir = TestDir::new("set-aside-log");
    let log = test_dir.0.join("data/member/wal");
    fs::rename(&log, test_dir.0.join("log")).expect("moved");
    test_dir.fails_with(RESTORE, "may replay an old log");
    assert_eq!(names(&test_dir, "data"), ["member"]);
    fs::create_dir(log).expect("a folder");
    test_dir.succeeds(RESTORE);
}

#[test]
fn the_provisional_revision_of_several_members_exceeds_the_old_data() {
    let test_dir = TestDir::new("set-aside-revisions");
    let restores_to = |flags: &str, revision: i64| {
        test_dir.succeeds(&format!("{RESTORE} {PAIR}{flags}"));
        let status = test_dir.succeeds(&format!("snapshot status {DB}"));
        assert!(status.contains(&format!(", {revision}, ")), "{flags}: {status}");
    };
    // A restore that was never used can be repeated.
    restores_to("", 1_000_000_101);
    restores_to("", 1_000_000_101);
    for (flags, revision) in [
        ("", 2_000_000_101),
        (" --bump-revision=2000000001", 3_000_000_101),
        (" --bump-revision=3000000002", 3_000_000_103),
        (" --bump-revision=0", 101),
    ] {
        // Only the WAL has this write.
        let put = PutRequest { key: "late".into(), ..Default::default() };
        test_dir.append_to_wal(&InternalRaftRequest { put: Some(put), ..Default::default() });
        restores_to(flags, revision);
    }
}

#[test]
fn a_single_member_exceeds_old_data_that_is_ahead_of_the_clock() {
    let test_dir = TestDir::new("set-aside-ahead");
    test_dir.succeeds(&format!("{RESTORE} --bump-revision=8000000000000000"));
    test_dir.succeeds(RESTORE);
    assert!(test_dir.succeeds(&format!("snapshot status {DB}")).contains(", 8000001000000101, "));
}

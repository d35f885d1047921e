//! Tests of `verify` on files whose pages are intact, but on which etcd would stop.

use std::fs;

use backend::Bucket;

use super::{DB, TestDir};

#[test]
fn a_record_that_etcd_cannot_load_is_reported() {
    let test_dir = TestDir::new("wrong-row");
    test_dir.change(DB, |backend| backend.put(Bucket::AuthUsers, b"ann", vec![0x0a].into()));
    for argument in ["data", DB] {
        let record =
            "the row \"ann\" of bucket authUsers: it is not a user, so etcd does not start.\n";
        let text = test_dir.fails_with(&format!("verify {argument}"), record);
        assert!(
            text.contains("restore a backup")
                && !text.contains("OK")
                && !text.contains("can serve"),
            "{text}"
        );
    }
}

#[test]
fn a_database_ahead_of_its_wal_is_reported_and_the_advice_helps() {
    let test_dir = TestDir::new("ahead");
    test_dir.change(DB, |backend| backend.set_consistent_index(7, 1));
    let text =
        test_dir.fails_with("verify data", "has applied entry 7, but the log ends at entry 1");
    assert!(text.contains("it can serve as that backup, with --skip-hash-check"), "{text}");
    assert_eq!(test_dir.run("verify data").0, 1);
    test_dir.succeeds(&format!("snapshot restore {DB} --skip-hash-check --data-dir new"));
    test_dir.succeeds("verify new");
}

#[test]
fn a_directory_without_a_wal_fails_even_if_a_member_would_start_afresh() {
    let test_dir = TestDir::new("no-log");
    test_dir.change(DB, |backend| backend.set_consistent_index(0, 0));
    for part in ["wal", "snap"] {
        fs::rename(test_dir.0.join("data/member").join(part), test_dir.0.join(part)).expect("move");
    }
    fs::create_dir(test_dir.0.join("data/member/snap")).expect("a directory");
    fs::rename(test_dir.0.join("snap/db"), test_dir.0.join(DB)).expect("move");
    test_dir.fails_with("verify data", "data has no log");
    test_dir.succeeds(&format!("verify {DB}"));
}

#[test]
fn a_wal_elsewhere_is_checked_only_if_it_is_named() {
    let test_dir = TestDir::new("log-elsewhere");
    assert!(!test_dir.succeeds("verify backup.db").contains("The log"));
    assert!(test_dir.succeeds(&format!("verify {DB}")).contains("The log was not checked"));
    fs::rename(test_dir.0.join("data/member/wal"), test_dir.0.join("log")).expect("rename");
    let text = test_dir.fails_with("verify data", "No member starts on this directory: no log in");
    assert!(text.contains("--wal-dir"), "{text}");
    assert!(!test_dir.succeeds("verify data --wal-dir log").contains("The log"));
    test_dir.fails_with("verify data --wal-dir nowhere", "nowhere has no log");

    let segment = "log/0000000000000000-0000000000000000.wal";
    let file = fs::File::options().write(true).open(test_dir.0.join(segment)).expect("the segment");
    std::os::unix::fs::FileExt::write_all_at(&file, b"damage", 40).expect("write");
    for argument in ["data", DB] {
        test_dir.fails_with(&format!("verify {argument} --wal-dir log"), "the log cannot be read");
    }
}

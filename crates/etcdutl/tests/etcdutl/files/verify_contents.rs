//! Tests of `verify` on files whose pages are intact, but on which etcd would stop.

use std::fs;

use backend::Bucket;

use super::{DB, TestDir};

#[test]
fn a_row_that_etcd_cannot_load_is_named() {
    let folder = TestDir::new("wrong-row");
    folder.change(DB, |backend| backend.put(Bucket::AuthUsers, b"ann", vec![0x0a].into()));
    for argument in ["data", DB] {
        let row =
            "the row \"ann\" of bucket authUsers: it is not a user, so etcd does not start.\n";
        let text = folder.refuses(&format!("verify {argument}"), row);
        assert!(
            text.contains("restore a backup")
                && !text.contains("OK")
                && !text.contains("can serve"),
            "{text}"
        );
    }
}

#[test]
fn a_database_ahead_of_its_log_is_reported_and_the_advice_helps() {
    let folder = TestDir::new("ahead");
    folder.change(DB, |backend| backend.set_consistent_index(7, 1));
    let text = folder.refuses("verify data", "has applied entry 7, but the log ends at entry 1");
    assert!(text.contains("it can serve as that backup, with --skip-hash-check"), "{text}");
    assert_eq!(folder.run("verify data").0, Some(1));
    folder.succeeds(&format!("snapshot restore {DB} --skip-hash-check --data-dir new"));
    folder.succeeds("verify new");
}

#[test]
fn a_log_elsewhere_is_checked_only_if_it_is_named() {
    let folder = TestDir::new("log-elsewhere");
    assert!(!folder.succeeds("verify backup.db").contains("The log"));
    assert!(folder.succeeds(&format!("verify {DB}")).contains("The log was not checked"));
    fs::rename(folder.0.join("data/member/wal"), folder.0.join("log")).expect("rename");
    let text = folder.succeeds("verify data");
    assert!(text.contains("The log was not checked") && text.contains("--wal-dir"), "{text}");
    assert!(!folder.succeeds("verify data --wal-dir log").contains("The log"));
    folder.refuses("verify data --wal-dir nowhere", "nowhere has no log");

    let segment = "log/0000000000000000-0000000000000000.wal";
    let file = fs::File::options().write(true).open(folder.0.join(segment)).expect("the segment");
    std::os::unix::fs::FileExt::write_all_at(&file, b"damage", 40).expect("write");
    for argument in ["data", DB] {
        folder.refuses(&format!("verify {argument} --wal-dir log"), "the log cannot be read");
    }
}

//! A restore with `--set-aside` replaces a member's data only when it is complete, and deletes
//! none.

use std::fs;

use super::{DB, TestDir};

const RESTORE: &str = "snapshot restore backup.db --set-aside --data-dir data";

fn names(folder: &TestDir, path: &str) -> Vec<String> {
    let entries = folder.0.join(path).read_dir().expect("a folder").flatten();
    let mut names = Vec::from_iter(entries.map(|it| it.file_name().to_string_lossy().into_owned()));
    names.sort();
    names
}

#[test]
fn each_restore_keeps_the_data_before_it() {
    let folder = TestDir::new("set-aside");
    let first = folder.read(DB);
    // The database that is set aside may be the source.
    folder.succeeds(&format!(
        "snapshot restore {DB} --skip-hash-check --set-aside --data-dir data --bump-revision 1000 --mark-compacted"
    ));
    assert!(
        folder.succeeds(&format!("snapshot status {DB} -w json")).contains("\"revision\":1101")
    );
    let damages = [&b""[..], b"damaged", &[0; 1 << 16]];
    for (number, damage) in (2..).zip(damages) {
        folder.write(DB, damage);
        folder.succeeds(RESTORE);
        assert!(folder.read(&format!("data/set-aside-{number}/member/snap/db")) == damage);
    }
    assert!(folder.read("data/set-aside-1/member/snap/db") == first);
    assert_eq!(names(&folder, "data").len(), 5);
    assert_eq!(names(&folder, "data/set-aside-1"), ["member"]);
    for member in ["data/member", "data/set-aside-1/member"] {
        assert_eq!(names(&folder, member), ["snap", "wal"]);
    }
}

#[test]
fn nothing_is_set_aside_without_old_data() {
    let folder = TestDir::new("set-aside-nothing");
    fs::create_dir(folder.0.join("empty")).expect("a folder");
    for data_dir in ["empty", "missing"] {
        folder.succeeds(&format!("snapshot restore backup.db --set-aside --data-dir {data_dir}"));
        assert_eq!(names(&folder, data_dir), ["member"]);
    }
    // This is what a crash between the two renames leaves.
    fs::create_dir(folder.0.join("data/set-aside-1")).expect("a folder");
    fs::rename(folder.0.join("data/member"), folder.0.join("data/set-aside-1/member"))
        .expect("moved");
    folder.succeeds(RESTORE);
    assert_eq!(names(&folder, "data"), ["member", "set-aside-1"]);
}

#[test]
fn a_failure_leaves_the_old_data_in_its_place() {
    let folder = TestDir::new("set-aside-failure");
    let refuses = |line: &str, reason| {
        folder.refuses(line, reason);
        assert_eq!(names(&folder, "data"), ["member"], "{line}");
    };
    refuses(&RESTORE.replace("backup.db", "missing.db"), "no such file");
    refuses(&format!("{RESTORE} --mark-compacted --bump-revision {}", u64::MAX), "too large");
    refuses(&format!("{RESTORE} --wal-dir log"), "cannot be used with --wal-dir");
    for mistaken in ["data/member", "data/.."] {
        refuses(
            &format!("snapshot restore backup.db --set-aside --data-dir {mistaken}"),
            "not empty",
        );
    }
    let _member = folder.open(DB);
    refuses(&format!("{RESTORE} --timeout 1ms"), "the database is in use");
}

#[test]
fn a_member_whose_log_may_be_elsewhere_is_not_set_aside() {
    let folder = TestDir::new("set-aside-log");
    let log = folder.0.join("data/member/wal");
    fs::rename(&log, folder.0.join("log")).expect("moved");
    folder.refuses(RESTORE, "may replay an old log");
    assert_eq!(names(&folder, "data"), ["member"]);
    fs::create_dir(log).expect("a folder");
    folder.succeeds(RESTORE);
}

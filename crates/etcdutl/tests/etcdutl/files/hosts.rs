//! Commands on file systems whose calls fail in harmless ways. strace injects the errors.

use std::process::Command;

use testkit::process::output_of;

use super::set_aside::{RESTORE, names};
use super::{DB, TestDir};

fn has_strace() -> bool {
    let output = Command::new("strace").args(["-e", "trace=none", "true"]).output();
    let works = output.is_ok_and(|output| output.status.success());
    if !works {
        testkit::skip("no strace, so that no system call can be made to fail");
    }
    works
}

/// Runs a command under strace, and returns whether it has succeeded, and its log.
fn run_under(test_dir: &TestDir, strace_flags: &str, line: &str) -> (bool, String) {
    let mut strace = Command::new("strace");
    strace
        .current_dir(test_dir.0.path())
        .args(["-f", "-qq", "-o", "trace"])
        .args(strace_flags.split(' '));
    let output = output_of(strace.arg(env!("CARGO_BIN_EXE_etcdutl")).args(line.split(' ')));
    (output.code == 0, format!("{line}: {}", String::from_utf8_lossy(&output.stderr)))
}

#[test]
fn interrupted_calls_are_retried() {
    if !has_strace() {
        return;
    }
    let test_dir = TestDir::new("interrupted");
    let flags = "--inject=/^(statx|getdents64|(mkdir|rename|unlink)(at2?)?|rmdir|f(data)?sync|ftruncate|flock)$:error=EINTR:when=1+2";
    for line in [
        RESTORE,
        "snapshot restore backup.db --data-dir a/b/c --wal-dir d/e",
        "defrag --data-dir data",
        "verify data",
    ] {
        let (is_ok, log) = run_under(&test_dir, flags, line);
        assert!(is_ok, "{log}");
    }
    assert_eq!(names(&test_dir, "data"), ["member", "set-aside-1"]);
}

#[test]
fn an_owner_that_is_right_is_not_set_again() {
    if !has_strace() {
        return;
    }
    let test_dir = TestDir::new("no-chown");
    let (is_ok, log) =
        run_under(&test_dir, "--inject=/chown:signal=KILL", "defrag --data-dir data");
    assert!(is_ok, "{log}");
}

#[test]
fn a_restore_accepts_a_parent_without_fsync_but_no_failed_one() {
    if !has_strace() {
        return;
    }
    let test_dir = TestDir::new("parent");
    for (error, expected) in [("EINVAL", true), ("EIO", false)] {
        let flags = format!("-P . --inject=fsync:error={error}");
        let line = format!("snapshot restore backup.db --data-dir {error}");
        let (is_ok, log) = run_under(&test_dir, &flags, &line);
        assert_eq!(is_ok, expected, "{log}");
    }
}

#[test]
fn data_that_cannot_be_renamed_is_set_aside_whole_or_not_at_all() {
    if !has_strace() {
        return;
    }
    // As in overlayfs, only the rename of the old directory fails.
    let overlay = "-P data/member -P data/member/snap/db --inject=/^rename:error=EXDEV:when=1";
    let test_dir = TestDir::new("set-aside-overlay");
    let segments = names(&test_dir, "data/member/wal");
    test_dir.write(DB, b"old");

    let flags = format!("{overlay} --inject=linkat:error=ENOSPC");
    let (is_ok, log) = run_under(&test_dir, &flags, RESTORE);
    assert!(!is_ok && log.contains("no space"), "{log}");
    assert_eq!(names(&test_dir, "data"), ["member"]);
    assert_eq!(test_dir.read(DB), b"old");

    let (is_ok, log) = run_under(&test_dir, overlay, RESTORE);
    assert!(is_ok, "{log}");
    assert_eq!(names(&test_dir, "data/set-aside-1"), ["member"]);
    assert_eq!(names(&test_dir, "data/set-aside-1/member/wal"), segments);
    assert_eq!(test_dir.read("data/set-aside-1/member/snap/db"), b"old");
    test_dir.succeeds("verify data");

    // This restore is killed while it removes the old names.
    test_dir.write(DB, b"older");
    let flags = format!("{overlay} --inject=/^unlink:signal=KILL");
    assert!(!run_under(&test_dir, &flags, RESTORE).0);
    assert_eq!(test_dir.read("data/set-aside-2/member/snap/db"), b"older");
    assert_eq!(names(&test_dir, "data/set-aside-2/member/wal"), segments);
    test_dir.succeeds(RESTORE);
}

//! One process owns a data directory, and no other changes a file in it.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::thread;
use std::time::SystemTime;

use rustix::fs::FlockOperation::NonBlockingLockExclusive;
use testkit::Scratch;
use testkit::etcd::Launch;

const SEGMENT: &str = "data/member/wal/0000000000000000-0000000000000000.wal";

/// When each file and directory was modified. No file is opened, which would release a lock.
fn modified(path: &Path) -> Vec<(PathBuf, SystemTime)> {
    let time = fs::metadata(path).and_then(|file| file.modified()).expect("a time");
    let entries = fs::read_dir(path).into_iter().flatten().flatten();
    let mut times = Vec::from_iter(entries.flat_map(|entry| modified(&entry.path())));
    times.push((path.to_owned(), time));
    times.sort();
    times
}

fn open_segment(scratch: &Scratch) -> File {
    File::options().write(true).open(scratch.join(SEGMENT)).expect("a segment")
}

/// That is the state of an etcd that replaces its database.
fn check_start_beside_a_locked_wal(flag: &str) {
    let scratch = Scratch::new(&format!("locks{flag}"));
    let member = Launch::new(&scratch.data()).start();
    let segment = open_segment(&scratch);
    rustix::fs::fcntl_lock(&segment, NonBlockingLockExclusive).expect_err("etcd is kept out");
    segment.try_lock().expect_err("an etcd that falls back to flock is kept out");
    member.terminate();

    rustix::fs::fcntl_lock(&segment, NonBlockingLockExclusive).expect("etcd's lock");
    fs::write(scratch.join("data/member/snap/db.tmp.1"), "its new database").expect("a file");
    let before = modified(&scratch.data());
    let end = Launch::new(&scratch.data()).flags(&[flag]).end();
    assert!(!end.status.success() && end.log().contains("file already locked"), "{}", end.log());
    assert_eq!(modified(&scratch.data()), before, "{flag}");
}

#[test]
fn no_kind_of_start_changes_a_directory_whose_wal_is_in_use() {
    thread::scope(|scope| {
        for flag in ["--self-heal=false", "--self-heal", "--force-new-cluster"] {
            scope.spawn(move || check_start_beside_a_locked_wal(flag));
        }
    });
}

#[test]
fn a_waiting_member_changes_nothing_and_then_has_all_writes() {
    let scratch = Scratch::new("locks-waiting");
    let first = Launch::new(&scratch.data()).start();
    let mut second = Launch::new(&scratch.data()).flags(&["--self-heal"]).start_waiting();
    second.wait_for("another process uses the data directory; waiting until it ends");
    first.client().put(b"key", b"value").expect("a put");
    assert!(!scratch.join("data/member/self-heal").exists());
    first.kill();
    second.wait_for("ready to serve client requests");
    second.terminate();
    let third = Launch::new(&scratch.data()).start();
    assert_eq!(third.client().get(b"key").expect("a range").as_deref(), Some(&b"value"[..]));
}

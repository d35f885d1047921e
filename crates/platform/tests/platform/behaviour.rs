//! Both disks behave alike, and a crash of the one in memory loses what was not fsynced.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use platform::{
    Call, Disk, Fault, File, Layer, Layered, Map, MemDisk, Moment, Open, Operation, OsDisk,
    Survival, Unsynced,
};

fn scratch(name: &str) -> PathBuf {
    let dir =
        Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("{name}-{}", platform::is_unix()));
    OsDisk.remove_dir_all(&dir).expect("clean scratch folder");
    dir
}

#[expect(unsafe_code, reason = "a map has no safe way to be read")]
fn read_map(map: &impl Map, offset: u64, len: usize) -> Vec<u8> {
    // SAFETY: the tests read inside their files, and write only between their reads.
    unsafe { map.slice_unchecked(offset, len) }.to_vec()
}

fn check_behaviour<D: Disk>(disk: &D, root: &Path, passes_locks: bool) {
    let dir = root.join("a/b");
    disk.create_dir_all(&dir, 0o700).expect("create folders");
    let path = dir.join("file");
    assert!(!disk.exists(&path).expect("exists"));
    assert_eq!(disk.open(&path, Open::Read).expect_err("missing").kind(), ErrorKind::NotFound);

    let file = disk.open(&path, Open::Create(0o600)).expect("create");
    file.write_all_at(b"hello", 3).expect("write");
    let mut buf = [1; 16];
    assert_eq!(file.read_at(&mut buf, 0).expect("read"), 8);
    assert_eq!(&buf[..8], b"\0\0\0hello");
    assert_eq!(file.read_at(&mut buf, 8).expect("read at end"), 0);

    let mut map = file.map(4096).expect("map past the end");
    assert_eq!(read_map(&map, 3, 5), b"hello");
    assert_eq!(map.len(), if platform::is_unix() { 4096 } else { 8 });
    file.preallocate(4096).expect("preallocate");
    if !platform::is_unix() {
        map = file.map(4096).expect("map the longer file");
    }
    file.write_all_at(b"world", 100).expect("write under the map");
    assert_eq!(read_map(&map, 100, 5), b"world");
    assert_eq!(read_map(&map, 105, 4), [0; 4]);
    // Windows cannot shorten a file that is mapped.
    if platform::is_unix() {
        file.set_len(8).expect("truncate");
        assert_eq!(file.len().expect("len"), 8);
    }

    assert!(file.try_lock().expect("lock"));
    let other = disk.open(&path, Open::ReadWrite).expect("open again");
    assert!(!other.try_lock().expect("second lock"));
    assert!(!other.try_lock_shared().expect("a reader's lock"));
    if passes_locks {
        file.unlock().expect("unlock");
        assert!(other.try_lock().expect("lock after the first has given it back"));
        assert!(other.is_read_elsewhere().expect("readers"), "the first file and its map");
        assert!(!file.try_lock().expect("lock"), "it has another owner");
        drop(file);
    } else {
        assert_eq!(file.unlock().expect_err("it is kept").kind(), ErrorKind::Unsupported);
        drop(file);
        assert!(!other.try_lock().expect("lock"), "the map keeps it");
    }
    drop(map);
    assert!(!other.is_read_elsewhere().expect("readers"));
    drop(other);
    let other = disk.open(&path, Open::ReadWrite).expect("open again");
    assert!(other.try_lock().expect("lock after all are closed"));

    let moved = dir.join("moved");
    disk.rename(&path, &moved).expect("rename");
    assert_eq!(disk.list(&dir).expect("list"), ["moved"]);
    disk.sync_dir(&dir).expect("sync folder");
    disk.remove(&moved).expect("remove");
    assert!(disk.list(&dir).expect("list").is_empty());
    assert_eq!(disk.remove(&dir).expect_err("a folder").kind(), ErrorKind::IsADirectory);
    disk.remove_dir_all(&root.join("a")).expect("remove folder");
    assert!(!disk.exists(&dir).expect("exists"));
}

/// Held by the tests that lock a file or start a process. Until its `exec`, a child keeps all open
/// files, and so their locks.
pub(crate) static FILE_LOCKS: std::sync::Mutex<()> = std::sync::Mutex::new(());

#[test]
fn os_disk_behaves() {
    let _guard = FILE_LOCKS.lock();
    check_behaviour(&OsDisk, &scratch("os_disk"), platform::is_linux());
}

/// etcd locks a database with `flock`, and a WAL segment with `fcntl`.
#[test]
#[cfg(target_os = "linux")]
fn a_lock_excludes_both_kinds_of_lock_in_both_directions() {
    use rustix::fs::FlockOperation::{NonBlockingLockExclusive, Unlock};
    if !platform::is_linux() {
        return;
    }
    let _guard = FILE_LOCKS.lock();
    let dir = scratch("both_locks");
    OsDisk.create_dir_all(&dir, 0o700).expect("create folder");
    let path = dir.join("file");
    let kinds: [fn(&std::fs::File, _) -> _; 2] =
        [|file, how| rustix::fs::flock(file, how), |file, how| rustix::fs::fcntl_lock(file, how)];
    for lock in kinds {
        let theirs = std::fs::File::create(&path).expect("create");
        let ours = OsDisk.open(&path, Open::ReadWrite).expect("open");
        lock(&theirs, NonBlockingLockExclusive).expect("their lock");
        assert!(!ours.try_lock().expect("no fault"));
        lock(&theirs, Unlock).expect("unlock");
        for other in kinds {
            other(&theirs, NonBlockingLockExclusive).expect("a failed attempt keeps no lock");
            other(&theirs, Unlock).expect("unlock");
        }
        assert!(ours.try_lock().expect("no fault"));
        lock(&theirs, NonBlockingLockExclusive).expect_err("it is ours");
    }
}

#[test]
fn os_disk_extends_a_file_and_never_shortens_it_when_it_reserves_space() {
    let dir = scratch("os_reserve");
    OsDisk.create_dir_all(&dir, 0o700).expect("create folder");
    let file = OsDisk.open(&dir.join("file"), Open::Truncate(0o600)).expect("create");
    assert!(file.map(0).expect("map of an empty file").is_empty());
    for (len, expected) in [(0, 0), (10, 10), (9000, 9000), (5, 9000)] {
        file.preallocate(len).expect("preallocate");
        assert_eq!(file.len().expect("len"), expected);
    }
    assert!(OsDisk.free_bytes(&dir).is_some());
}

#[test]
fn os_disk_keeps_the_bytes_of_a_map_whatever_hints_it_gets() {
    let dir = scratch("os_hints");
    OsDisk.create_dir_all(&dir, 0o700).expect("create folder");
    let file = OsDisk.open(&dir.join("file"), Open::Create(0o600)).expect("create");
    file.write_all_at(&[7; 10_000], 0).expect("write");
    let map = file.map(1 << 20).expect("map");
    for range in [0..0, 5..5000, 9000..u64::MAX, 1 << 30..1 << 31] {
        map.prefetch(range);
        map.release();
    }
    map.lock(100..200).expect("lock in memory");
    assert_eq!(read_map(&map, 0, 10_000), [7; 10_000]);
}

/// Runs the tests of `OsDisk` again, on the code for other systems.
#[test]
#[cfg(debug_assertions)]
fn the_portable_disk_behaves() {
    let _guard = FILE_LOCKS.lock();
    let mut tests = std::process::Command::new(std::env::current_exe().expect("this program"));
    tests.env("QUORATE_PORTABLE", "1").arg("os_disk_");
    let (sender, ended) = std::sync::mpsc::channel();
    std::thread::spawn(move || sender.send(tests.output().expect("it starts")));
    let output =
        ended.recv_timeout(std::time::Duration::from_secs(120)).expect("the end of the tests");
    let report = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && report.contains(" 3 passed"), "{report}");
}

#[test]
fn the_directory_of_a_bare_name_is_the_working_directory() {
    let dir = Path::new("wal").parent().expect("an empty path");
    assert_eq!(dir, Path::new(""));
    OsDisk.sync_dir(dir).expect("sync folder");
    let names = OsDisk.list(dir).expect("list");
    assert_eq!(names, OsDisk.list(Path::new(".")).expect("list"));
}

/// Counts the calls, and lets all of them through.
#[derive(Clone, Debug, Default)]
struct Counter(Arc<AtomicUsize>);

impl Layer for Counter {
    fn before(&self, path: &Path, _: Call<'_>) -> io::Result<()> {
        assert!(path.starts_with("/layered"), "{}", path.display());
        self.0.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }
}

#[test]
fn a_disk_in_a_layer_behaves() {
    let disk = Layered::new(MemDisk::new(), Counter::default());
    check_behaviour(&disk, Path::new("/layered"), true);
    // Each call passes the layer once.
    assert_eq!(disk.layer().0.load(Ordering::Relaxed), 31);
    assert!(disk.disk().exists(Path::new("/layered")).expect("exists"));
}

/// Lifts the disk's limit at the third failure of a call.
#[derive(Clone, Debug)]
struct RetryingLayer(MemDisk);

impl Layer for RetryingLayer {
    fn repeats(&self, _: &Path, _: Call<'_>, error: &io::Error, failures: u32) -> bool {
        assert!(platform::is_disk_full(error), "{error}");
        self.0.set_capacity((failures < 2).then_some(0));
        true
    }
}

#[test]
fn a_layer_can_retry_a_write_but_no_sync() {
    let disk = MemDisk::new();
    let layered = Layered::new(disk.clone(), RetryingLayer(disk.clone()));
    let file = layered.open(Path::new("f"), Open::Create(0o600)).expect("a file");
    let calls: [&dyn Fn() -> io::Result<()>; 4] = [
        &|| file.write_all_at(b"a", 0),
        &|| file.append_for_sync(b"b", 1),
        &|| file.set_len(3),
        &|| file.preallocate(4),
    ];
    for (count, call) in (1..).zip(calls) {
        disk.set_capacity(Some(0));
        call().expect("room at last");
        assert_eq!((disk.used(), disk.failures()), (count, 3 * count));
    }
    disk.set_fault(Some(Fault { after: 0, error: ErrorKind::StorageFull }));
    file.sync_data().expect_err("the only attempt");
}

#[test]
fn mem_disk_behaves() {
    check_behaviour(&MemDisk::new(), Path::new("/mem"), true);
}

#[test]
fn a_crash_keeps_what_was_synced() {
    let disk = MemDisk::new();
    let dir = Path::new("/d");
    disk.create_dir_all(dir, 0o700).expect("create folder");
    let kept = disk.open(&dir.join("kept"), Open::Create(0o600)).expect("create");
    kept.write_all_at(b"one", 0).expect("write");
    kept.sync_data().expect("sync");
    disk.sync_dir(dir).expect("sync folder");
    kept.write_all_at(b"two", 3).expect("write");
    disk.open(&dir.join("lost"), Open::Create(0o600)).expect("create").sync_data().expect("sync");

    let after = disk.crashed();
    assert_eq!(after.list(dir).expect("list"), ["kept"]);
    let mut buf = [0; 8];
    let file = after.open(&dir.join("kept"), Open::Read).expect("open");
    assert_eq!(file.read_at(&mut buf, 0).expect("read"), 3);
    assert_eq!(&buf[..3], b"one");
}

#[test]
fn a_fault_triggers_at_its_operation_and_persists() {
    let disk = MemDisk::new();
    let file = disk.open(Path::new("f"), Open::Create(0o600)).expect("create");
    disk.set_fault(Some(Fault { after: 1, error: ErrorKind::StorageFull }));
    file.write_all_at(b"x", 0).expect("before the fault");
    for _ in 0..2 {
        let err = file.write_all_at(b"x", 1).expect_err("fault");
        assert_eq!(err.kind(), ErrorKind::StorageFull);
    }
    disk.set_fault(None);
    file.sync_data().expect("healed");
    assert_eq!(disk.failures(), 2);
}

#[test]
fn a_crash_may_keep_some_of_what_was_not_synced() {
    let disk = MemDisk::new();
    let dir = Path::new("/d");
    disk.create_dir_all(dir, 0o700).expect("create folder");
    let file = disk.open(&dir.join("old"), Open::Create(0o600)).expect("create");
    file.write_all_at(&[1; 1024], 0).expect("write");
    file.sync_data().expect("sync");
    disk.sync_dir(dir).expect("sync folder");
    file.write_all_at(&[2; 1024], 0).expect("write");
    disk.rename(&dir.join("old"), &dir.join("new")).expect("rename");

    let read = |disk: &MemDisk, name: &str| {
        let mut buf = [0; 1024];
        let file = disk.open(&dir.join(name), Open::Read).expect("open");
        file.read_exact_at(&mut buf, 0).expect("read");
        [buf[0], buf[511], buf[512], buf[1023]]
    };
    assert_eq!(read(&disk.crashed(), "old"), [1; 4]);
    let all = disk.crashed_with(Survival::All, |_| unreachable!("nothing to choose"));
    assert_eq!(all.list(dir).expect("list"), ["new"]);
    assert_eq!(read(&all, "new"), [2; 4]);
    // The choices are: how many changes of names survive, that the write is torn, and which of its
    // sectors survive.
    let mut choices = [2, 1, 1, 0].into_iter();
    let torn = disk.crashed_with(Survival::Some, |_| choices.next().expect("a choice"));
    assert_eq!(read(&torn, "new"), [1, 1, 2, 2]);
    // Half a rename does not survive.
    let mut choices = [1, 0].into_iter();
    let half = disk.crashed_with(Survival::Some, |_| choices.next().expect("a choice"));
    assert_eq!(half.list(dir).expect("list"), ["old"]);
}

#[test]
fn a_disk_fails_by_kind_and_fills_up() {
    let disk = MemDisk::new();
    let file = disk.open(Path::new("f"), Open::Create(0o600)).expect("create");
    disk.set_failing(Some((Operation::Sync, ErrorKind::Other)));
    file.write_all_at(b"12345678", 0).expect("writes work");
    assert_eq!(file.sync_data().expect_err("syncs do not").kind(), ErrorKind::Other);
    disk.set_failing(Some((Operation::Read, ErrorKind::Other)));
    file.sync_data().expect("syncs work");
    assert!(file.read_at(&mut [0], 0).is_err(), "reads do not");
    disk.set_failing(None);
    disk.set_capacity(Some(10));
    assert_eq!(disk.used(), 8);
    file.write_all_at(b"x", 3).expect("no more room is taken");
    file.write_all_at(b"ab", 8).expect("there is just room");
    assert_eq!(file.write_all_at(b"c", 10).expect_err("full").kind(), ErrorKind::StorageFull);
    assert_eq!(file.set_len(11).expect_err("full").kind(), ErrorKind::StorageFull);
    assert_eq!(disk.failures(), 4, "a sync, a read, a write and a length");
}

#[test]
fn a_failing_write_may_be_done_in_part() {
    let disk = MemDisk::new();
    let path = Path::new("file");
    let file = disk.open(path, Open::Create(0o600)).expect("create");
    disk.set_short(50);
    file.write_all_at(&[1; 1000], 0).expect("a good disk writes all");
    disk.set_failing(Some((Operation::Write, ErrorKind::Other)));
    file.write_all_at(&[2; 1000], 1000).expect_err("it fails, and nothing of it is done");
    assert_eq!(file.len().expect("len"), 1000);
    file.write_all_at(&[2; 10_000], 1000).expect_err("it fails");
    assert_eq!(file.len().expect("len"), 4096, "one page");
    disk.set_failing(None);
    disk.set_capacity(Some(8_000));
    let full = file.write_all_at(&[3; 8192], 4096).expect_err("full");
    assert_eq!(full.kind(), ErrorKind::StorageFull);
    let mut bytes = [0; 8192];
    assert_eq!(file.read_at(&mut bytes, 0).expect("read"), 8192);
    assert_eq!([bytes[999], bytes[1000], bytes[4095], bytes[4096]], [1, 2, 2, 3]);
}

#[test]
fn a_recorded_disk_reproduces_any_crash_state() {
    let disk = MemDisk::new();
    let dir = Path::new("/d");
    disk.create_dir_all(dir, 0o700).expect("create folder");
    disk.record();
    let file = disk.open(&dir.join("file"), Open::Create(0o600)).expect("create");
    disk.sync_dir(dir).expect("sync folder");
    file.write_all_at(&[1; 1024], 256).expect("write");
    file.sync_data().expect("sync");
    disk.rename(&dir.join("file"), &dir.join("moved")).expect("rename");

    let crash_points = disk.recorded();
    let operations: Vec<u64> = crash_points.iter().map(Moment::operations).collect();
    assert_eq!(operations, [1, 2, 3, 4, 5, 6]);
    assert!(crash_points[2].unsynced().is_empty());
    let written = &crash_points[3];
    let unsynced = [Unsynced { operation: 4, is_name: false, sectors: 3 }];
    assert_eq!(written.unsynced(), unsynced);

    let bytes = |disk: &MemDisk, name: &str| {
        let file = disk.open(&dir.join(name), Open::Read).expect("open");
        let mut bytes = vec![0; file.len().expect("length") as usize];
        file.read_exact_at(&mut bytes, 0).expect("read");
        bytes
    };
    assert_eq!(bytes(&written.crashed(|_, _| false), "file"), b"");
    let torn = bytes(&written.crashed(|_, sector| sector == 1), "file");
    assert_eq!((torn.len(), torn[511], torn[512], torn[1023]), (1024, 0, 1, 1));
    let complete = written.crashed(|operation, _| operation == 4);
    assert_eq!(bytes(&complete, "file")[256..], [1; 1024]);
    assert_eq!(crash_points[4].unsynced(), []);
    assert_eq!(crash_points[5].crashed(|_, _| false).list(dir).expect("list"), ["file"]);
    let moved = crash_points[5].crashed(|_, _| true);
    assert_eq!(moved.list(dir).expect("list"), ["moved"]);
    assert_ne!(moved.fingerprint(), complete.fingerprint());
    assert_eq!(bytes(&moved, "moved"), bytes(&disk, "moved"));
}

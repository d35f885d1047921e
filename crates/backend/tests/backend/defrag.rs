//! Defragmentation: the space that it frees, the state that a failure leaves, and reads
//! at the same time.

use std::io::{self, ErrorKind};
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};

use backend::{
    Backend, Bucket, CommitStep, Committer, ConsistentIndex, DefragProgress, Options, Record,
};
use bytes::Bytes;
use platform::{Call, Disk, Layer, Layered, MemDisk, Open, OsDisk};

const PATH: &str = "/d/db";

/// Makes a single operation fail.
#[derive(Clone, Debug)]
struct SingleFault {
    /// How many operations come before the one that fails; negative once it is over.
    remaining_operations: Arc<AtomicI64>,
}

impl SingleFault {
    fn new() -> Self {
        Self { remaining_operations: Arc::new(AtomicI64::new(-1)) }
    }

    fn fail_after(&self, operations: i64) {
        self.remaining_operations.store(operations, Ordering::Relaxed);
    }

    fn has_fired(&self) -> bool {
        self.remaining_operations.load(Ordering::Relaxed) < 0
    }
}

impl Layer for SingleFault {
    fn before(&self, _: &Path, call: Call<'_>) -> io::Result<()> {
        let is_safe = matches!(
            call,
            Call::RemoveDirAll
                | Call::CreateDirAll
                | Call::List
                | Call::Exists
                | Call::ReadAt
                | Call::Len
                | Call::TryLock
                | Call::Unlock
                | Call::IsReadElsewhere
        );
        if !is_safe && self.remaining_operations.fetch_sub(1, Ordering::Relaxed) == 0 {
            return Err(ErrorKind::StorageFull.into());
        }
        Ok(())
    }
}

fn open<D: Disk>(disk: D) -> (Backend, Committer<D>) {
    disk.create_dir_all(Path::new("/d"), 0o700).expect("make the folder");
    let options = Options { map_bytes: 0, alloc_bytes: 8192, ..Options::default() };
    Backend::open(disk, Path::new(PATH), options).expect("open")
}

pub(crate) fn commit<D: Disk>(backend: &mut Backend, committer: &mut Committer<D>) {
    let batch = backend.freeze().expect("something to write");
    let committed = committer.commit(batch).expect("commit");
    backend.handle_committed(committed);
}

fn fill<D: Disk>(backend: &mut Backend, committer: &mut Committer<D>, records: u32) {
    for record in 0..records {
        backend.put(Bucket::Key, &record.to_be_bytes(), Bytes::from(vec![record as u8; 200]));
    }
    commit(backend, committer);
    (0..records).filter(|record| record % 8 != 0).for_each(|record| {
        backend.delete(Bucket::Key, &record.to_be_bytes());
    });
    commit(backend, committer);
}

fn keys(backend: &Backend) -> Vec<u32> {
    let mut keys = Vec::new();
    let visit = |key: &[u8], value: &[u8]| {
        let record = u32::from_be_bytes(key.try_into().expect("four bytes"));
        assert_eq!(value, [record as u8; 200]);
        keys.push(record);
        ControlFlow::Continue(())
    };
    backend.reader().scan(Bucket::Key, b"", b"", 0, visit).expect("scan");
    keys
}

#[test]
fn free_pages_are_reclaimed_while_reads_continue() {
    let disk = MemDisk::new();
    let (mut backend, mut committer) = open(disk.clone());
    fill(&mut backend, &mut committer, 2000);
    let expected: Vec<u32> = (0..2000).step_by(8).collect();
    let size = backend.size();
    let hash = backend::hash(&backend.reader().snapshot(), |_, _| false);
    let old = backend.reader().snapshot();

    // A batch is frozen while the file is rewritten: the new file does not contain the batch, but
    // its records stay visible.
    backend.put(Bucket::Lease, b"open", Bytes::from_static(b"1"));
    let batch = backend.freeze().expect("a row");
    let committed = committer.defrag().expect("defrag");
    assert_eq!(keys(&backend), expected);
    assert_eq!(backend.size(), size);
    backend.handle_committed(committed);
    assert!(backend.size() < size / 3, "{} of {size}", backend.size());
    assert_eq!(keys(&backend), expected);
    assert_eq!(backend::hash(&old, |_, _| false).expect("hash"), hash.expect("hash"));
    assert_eq!(backend.get(Bucket::Lease, b"open").expect("get").as_deref(), Some(&b"1"[..]));
    let committed = committer.commit(batch).expect("commit");
    backend.handle_committed(committed);
    assert_eq!(backend.get(Bucket::Lease, b"open").expect("get").as_deref(), Some(&b"1"[..]));
    assert_eq!(disk.list(Path::new("/d")).expect("list"), ["db"]);
    drop((backend, committer, old));
    let (backend, _committer) = open(disk.crashed());
    assert_eq!(keys(&backend), expected);
    assert!(bolt::check(&backend.reader().snapshot()).is_empty());
}

/// Whichever operation fails, either the old file stays in use and no other file is left, or the
/// new file has replaced the old one and rejects further writes until the process has restarted.
#[test]
fn a_failed_defragmentation_leaves_the_old_file() {
    let expected: Vec<u32> = (0..400).step_by(8).collect();
    let mut failures = 0;
    for after in 0.. {
        let disk = Layered::new(MemDisk::new(), SingleFault::new());
        let (mut backend, mut committer) = open(disk.clone());
        fill(&mut backend, &mut committer, 400);
        disk.layer().fail_after(after);
        let result = committer.defrag();
        let fault_fired = disk.layer().has_fired();
        disk.layer().fail_after(-1);
        assert_eq!(disk.list(Path::new("/d")).expect("list"), ["db"], "operation {after}");
        match result {
            Ok(committed) => {
                backend.handle_committed(committed);
                assert_eq!(keys(&backend), expected);
                if !fault_fired {
                    assert!(failures > 8, "{failures} operations can fail");
                    return;
                }
            }
            Err(err) => {
                failures += 1;
                let text = err.to_string();
                assert!(text.contains("/d"), "{text}");
                assert_eq!(keys(&backend), expected);
                backend.put(Bucket::Lease, b"later", Bytes::from_static(b"1"));
                let batch = backend.freeze().expect("a row");
                match committer.commit(batch) {
                    Ok(committed) => backend.handle_committed(committed),
                    Err(failed) => assert!(text.starts_with("sync folder"), "{text}: {failed}"),
                }
            }
        }
        drop((backend, committer));
        let (backend, _committer) = open(disk.disk().crashed());
        assert_eq!(keys(&backend), expected);
    }
}

/// The new file keeps the options of the old one: what is written after a defragmentation is
/// fsynced.
#[test]
fn commits_after_a_defragmentation_are_durable() {
    let disk = MemDisk::new();
    let (mut backend, mut committer) = open(disk.clone());
    fill(&mut backend, &mut committer, 100);
    let committed = committer.defrag().expect("defrag");
    backend.handle_committed(committed);
    backend.set_consistent_index(9, 1);
    commit(&mut backend, &mut committer);
    let (backend, _committer) = open(disk.crashed());
    assert_eq!(backend.consistent_index(), ConsistentIndex { index: 9, term: 1 });
}

/// Two records are always written together. Readers on other threads always see the same value in
/// both, whichever layers the records are in.
#[test]
fn reads_stay_consistent_while_records_move_between_layers() {
    const ROUNDS: u64 = 2000;
    let (mut backend, mut committer) = open(MemDisk::new());
    let reader = backend.reader();
    let pair = [(Bucket::Key, &b"left"[..]), (Bucket::Lease, &b"right"[..])];
    std::thread::scope(|scope| {
        // The readers end when this is dropped, even by a panic.
        let writing = Arc::new(());
        for _ in 0..2 {
            let reader = &reader;
            let writing = Arc::downgrade(&writing);
            scope.spawn(move || {
                let mut newest = 0;
                while writing.strong_count() > 0 {
                    let mut values = Vec::new();
                    let visit = |_, record: Option<Record<'_>>| {
                        let number = record.and_then(|record| (*record).try_into().ok());
                        values.push(number.map_or(0, u64::from_be_bytes));
                        ControlFlow::Continue(())
                    };
                    reader.get_many(&pair, visit).expect("get many");
                    assert_eq!(values[0], values[1], "one of two");
                    assert!(values[0] >= newest, "back in time");
                    newest = values[0];
                    let visit = |_: &[u8], value: &[u8]| {
                        let number = u64::from_be_bytes(value.try_into().expect("eight bytes"));
                        assert!(number >= newest, "back in time");
                        ControlFlow::Continue(())
                    };
                    reader.scan(Bucket::Key, b"", b"", 0, visit).expect("scan");
                }
            });
        }
        for round in 1..=ROUNDS {
            let mut writer = backend.write();
            for (bucket, key) in pair {
                writer.put(bucket, key, Bytes::copy_from_slice(&round.to_be_bytes()));
            }
            drop(writer);
            match round % 8 {
                3 => commit(&mut backend, &mut committer),
                7 if round % 64 == 63 => {
                    let committed = committer.defrag().expect("defrag");
                    backend.handle_committed(committed);
                }
                _ => {}
            }
        }
    });
}

/// The changes lie before, at and after the position of the copy, in every bucket.
#[test]
fn commits_between_the_steps_reach_the_new_file() {
    let hash = |tx: &bolt::ReadTx| backend::hash(tx, |_, _| false).expect("hash");
    for seed in 0..20_u32 {
        let disk = MemDisk::new();
        let (mut backend, mut committer) = open(disk.clone());
        let value = |round: u32| Bytes::from(round.to_string());
        for (bucket, record) in
            Bucket::ALL.into_iter().flat_map(|b| (0..8).map(move |record| (b, record)))
        {
            backend.put(bucket, &[record], value(0));
        }
        for round in 1.. {
            for (number, bucket) in (0..).zip(Bucket::ALL) {
                let random = (seed << 20 | round << 8 | number).wrapping_mul(0x9e37_79b9) >> 24;
                match random / 8 {
                    0 | 1 => backend.put(bucket, &[random as u8 % 8], value(round)),
                    2..8 => backend.delete(bucket, &[random as u8 % 8]),
                    _ => {}
                }
            }
            backend.delete(Bucket::Key, b"missing");
            commit(&mut backend, &mut committer);
            let expected = hash(&committer.view());
            let progress = committer.defrag_step(1).expect("a step");
            assert_eq!(
                hash(&open(disk.crashed()).1.view()),
                expected,
                "seed {seed}, round {round}"
            );
            if matches!(progress, DefragProgress::Finished(_)) {
                assert!(round > 5 && bolt::check(&committer.view()).is_empty());
                break;
            }
        }
    }
}

#[test]
fn a_defragmentation_overtakes_commits_that_are_larger_than_its_steps() {
    let (mut backend, mut committer) = open(MemDisk::new());
    fill(&mut backend, &mut committer, 800);
    let mut expected = keys(&backend);
    let mut records = 800..1000_u32;
    let committed = loop {
        if let DefragProgress::Finished(committed) = committer.defrag_step(1).expect("a step") {
            break committed;
        }
        assert!(!records.is_empty(), "the copy falls behind");
        for record in records.by_ref().take(10) {
            backend.put(Bucket::Key, &record.to_be_bytes(), Bytes::from(vec![record as u8; 200]));
            expected.push(record);
        }
        commit(&mut backend, &mut committer);
    };
    backend.handle_committed(committed);
    assert_eq!(keys(&backend), expected);
}

/// Rejects writes to the new file of a defragmentation while it is set.
#[derive(Clone, Debug, Default)]
struct CopyDiskFull(Arc<AtomicBool>);

impl Layer for CopyDiskFull {
    fn before(&self, path: &Path, call: Call<'_>) -> io::Result<()> {
        let is_copy = path != Path::new(PATH) && matches!(call, Call::WriteAllAt { .. });
        if is_copy && self.0.load(Ordering::Relaxed) {
            Err(ErrorKind::StorageFull.into())
        } else {
            Ok(())
        }
    }
}

#[test]
fn a_commit_succeeds_although_the_new_file_rejects_it() {
    let disk = Layered::new(MemDisk::new(), CopyDiskFull::default());
    let (mut backend, mut committer) = open(disk.clone());
    fill(&mut backend, &mut committer, 80);
    committer.defrag_step(500).expect("a step");
    disk.layer().0.store(true, Ordering::Relaxed);
    backend.delete(Bucket::Key, &0_u32.to_be_bytes());
    commit(&mut backend, &mut committer);
    assert_eq!(disk.list(Path::new("/d")).expect("list"), ["db"]);
    disk.layer().0.store(false, Ordering::Relaxed);
    committer.defrag_step(500).expect_err("the copy lacks the commit");
    backend.handle_committed(committer.defrag().expect("a new attempt"));
    assert_eq!(keys(&backend), (8..80).step_by(8).collect::<Vec<_>>());
}

#[test]
fn a_stop_removes_the_unfinished_file() {
    let disk = MemDisk::new();
    let (mut backend, mut committer) = open(disk.clone());
    fill(&mut backend, &mut committer, 80);
    committer.defrag_step(1).expect("a step");
    assert_eq!(disk.list(Path::new("/d")).expect("list").len(), 2);
    drop(committer);
    assert_eq!(disk.list(Path::new("/d")).expect("list"), ["db"]);
}

#[test]
fn a_commit_can_pause_among_many_removals_but_not_among_puts() {
    let (mut backend, mut committer) = open(MemDisk::new());
    let mut pauses = |change: fn(&mut Backend, &[u8])| {
        (0..1000_u32).for_each(|record| change(&mut backend, &record.to_be_bytes()));
        let batch = backend.freeze().expect("rows");
        let mut pauses = 0;
        let count = |step| pauses += usize::from(step == CommitStep::RecordsRemoved);
        backend.handle_committed(committer.commit_in_steps(batch, count).expect("commit"));
        pauses
    };
    assert_eq!(pauses(|backend, key| backend.put(Bucket::Key, key, Bytes::from_static(b"v"))), 0);
    assert_eq!(pauses(|backend, key| backend.delete(Bucket::Key, key)), 15);
}

#[test]
fn only_the_error_of_a_full_disk_advises_freeing_space() {
    for (kind, is_full) in [
        (ErrorKind::StorageFull, true),
        (ErrorKind::QuotaExceeded, true),
        (ErrorKind::Other, false),
    ] {
        let cause =
            bolt::Error::Disk { operation: "write", path: PATH.into(), source: kind.into() };
        let text = backend::Error::from(cause).to_string();
        assert_eq!(text.contains("Make room"), is_full, "{text}");
    }
}

#[test]
fn a_defragmentation_keeps_the_page_size() {
    for page_size in [1 << 10, 16 << 10, 64 << 10] {
        let disk = MemDisk::new();
        disk.create_dir_all(Path::new("/d"), 0o700).expect("a folder");
        let options = bolt::Options { page_size, map_bytes: 0, alloc_bytes: 0, no_sync: false };
        bolt::Db::open(disk.clone(), Path::new(PATH), options).expect("a file");
        let (mut backend, mut committer) = open(disk);
        fill(&mut backend, &mut committer, 40);
        committer.defrag().expect("a copy");
        assert_eq!(committer.view().page_size(), page_size);
    }
}

/// Returns the path of a database with some records on the real disk.
fn real_database(test: &str, name: &str) -> PathBuf {
    let dir = Path::new(env!("CARGO_TARGET_TMPDIR")).join(test);
    let path = dir.join(name);
    OsDisk.create_dir_all(&dir, 0o700).expect("make scratch folder");
    let _ = OsDisk.remove(&path);
    let (mut backend, mut committer) =
        Backend::open(OsDisk, &path, Options::default()).expect("open");
    fill(&mut backend, &mut committer, 50);
    path
}

/// bbolt opens a file, and then waits for the lock of that file.
#[test]
#[cfg(unix)]
fn a_process_that_has_waited_cannot_use_the_replaced_file() {
    for (is_install, is_kept) in [(false, false), (true, false), (false, true)] {
        let path = real_database("replaced", "db");
        let (backend, mut committer) =
            Backend::open(OsDisk, &path, Options::default()).expect("open");
        let waiting = OsDisk.open(&path, Open::Read).expect("open");
        if is_kept {
            OsDisk.rename(&path, &path.with_file_name("kept")).expect("rename");
        }
        if is_install {
            let received = real_database("replaced", "received");
            committer.install(&received, Options::default()).expect("install");
        } else {
            committer.defrag().expect("defragment");
        }
        assert_eq!(bolt::read_file(waiting, &path).is_ok(), is_kept);
        assert!(bolt::check(&backend.reader().snapshot()).is_empty(), "its readers continue");
    }
}

/// Renames a file over the database just before that is locked.
#[derive(Clone, Debug)]
struct Replacement(PathBuf);

impl Layer for Replacement {
    fn before(&self, path: &Path, call: Call<'_>) -> io::Result<()> {
        if call == Call::TryLock { OsDisk.rename(&self.0, path) } else { Ok(()) }
    }
}

#[test]
#[cfg(unix)]
fn the_lock_of_a_replaced_file_does_not_count() {
    let is_locked = |error| matches!(error, backend::Error::Bolt(bolt::Error::Locked(_)));
    let path = real_database("stale-lock", "db");
    let disk = Layered::new(OsDisk, Replacement(real_database("stale-lock", "new")));
    assert!(Backend::open(disk, &path, Options::default()).is_err_and(is_locked));

    let (_, committer) = Backend::open(OsDisk, &path, Options::default()).expect("open");
    committer.check_in_place().expect("it has its name");
    OsDisk.rename(&real_database("stale-lock", "new"), &path).expect("rename");
    assert!(committer.check_in_place().is_err_and(is_locked));
}

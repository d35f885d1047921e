//! How the engine uses its file: order of writes, growth, reuse, locks, limits.

#![expect(clippy::disallowed_types, reason = "a disk's log is shared by its files")]

use std::io;
use std::path::Path;
use std::sync::{Arc, Mutex};

use bolt::{Db, Error, KEY_BYTES_MAX, Options};
use platform::{Call, Layer, Layered, MemDisk};

const PATH: &str = "/d/db";
const PAGE: u64 = 4096;

fn options() -> Options {
    Options { map_bytes: 0, alloc_bytes: 0, ..Options::default() }
}

fn open(disk: &MemDisk) -> Result<Db<MemDisk>, Error> {
    Db::open(disk.clone(), Path::new(PATH), options())
}

/// Records the operations on a disk's files.
#[derive(Clone, Debug, Default)]
struct CallRecorder {
    lines: Arc<Mutex<Vec<String>>>,
}

impl CallRecorder {
    fn take(&self) -> String {
        std::mem::take(&mut *self.lines.lock().expect("log")).join("\n")
    }
}

impl Layer for CallRecorder {
    fn before(&self, path: &Path, call: Call<'_>) -> io::Result<()> {
        let line = match call {
            Call::SyncDir => Some(format!("sync folder {}", path.display())),
            Call::WriteAllAt { offset, len } => {
                let first = offset / PAGE;
                let count = len as u64 / PAGE;
                Some(format!("write pages {first}..{}", first + count))
            }
            Call::SetLen(len) => Some(format!("grow to {} pages", len / PAGE)),
            Call::SyncData | Call::SyncAll => Some("sync".to_owned()),
            _ => None,
        };
        self.lines.lock().expect("log").extend(line);
        Ok(())
    }
}

#[test]
fn the_meta_page_is_written_after_its_pages_are_durable() {
    let disk = Layered::new(MemDisk::new(), CallRecorder::default());
    let options = Options { alloc_bytes: 16 << 20, map_bytes: 0, ..Options::default() };
    let mut db = Db::open(disk.clone(), Path::new(PATH), options).expect("open");
    let creation_calls = "write pages 2..4\nsync\nwrite pages 0..2\nsync\nsync folder /d";
    assert_eq!(disk.layer().take(), creation_calls);

    let mut commit = |elements: u32| {
        let mut tx = db.begin_write().expect("begin");
        let mut bucket = tx.create_bucket_if_missing(b"key").expect("bucket");
        (0..elements)
            .for_each(|element| bucket.put(&element.to_be_bytes(), &[7; 100]).expect("put"));
        tx.commit().expect("commit");
        disk.layer().take()
    };
    // A new file of etcd also has 16 MiB and 6 pages.
    assert_eq!(commit(0), "grow to 4102 pages\nwrite pages 4..5\nsync\nwrite pages 0..1\nsync");
    // Pages 2 and 3, which held the freelist and the first root, are free now; page 4 is free for
    // the commit after this one.
    assert_eq!(commit(20), "write pages 2..4\nsync\nwrite pages 1..2\nsync");
    assert_eq!(commit(200), "write pages 4..18\nsync\nwrite pages 0..1\nsync");
    // A commit without changes writes nothing.
    let tx = db.begin_write().expect("begin");
    tx.commit().expect("commit");
    assert_eq!(disk.layer().take(), "");
    assert_eq!(db.begin_read().txid(), 4);
}

#[test]
fn without_sync_nothing_is_synced_until_requested() {
    let disk = Layered::new(MemDisk::new(), CallRecorder::default());
    let options = Options { no_sync: true, ..options() };
    let mut db = Db::open(disk.clone(), Path::new(PATH), options).expect("open");
    let mut tx = db.begin_write().expect("begin");
    tx.create_bucket_if_missing(b"b").expect("bucket");
    tx.commit().expect("commit");
    assert!(!disk.layer().take().lines().any(|line| line == "sync"));
    db.sync().expect("sync");
    assert_eq!(disk.layer().take(), "sync");
    let mut tx = db.begin_write().expect("begin");
    tx.create_bucket_if_missing(b"c").expect("bucket");
    tx.commit().expect("commit");
    assert_eq!(disk.layer().take().matches("sync").count(), 2);
}

/// Sets the first elements of a bucket to 100 copies of `byte`, and returns the size of the
/// database.
fn write_elements(db: &mut Db<MemDisk>, bucket: &[u8], elements: u32, byte: u8) -> u64 {
    let mut tx = db.begin_write().expect("begin");
    let mut bucket = tx.create_bucket_if_missing(bucket).expect("bucket");
    (0..elements)
        .for_each(|element| bucket.put(&element.to_be_bytes(), &[byte; 100]).expect("put"));
    tx.commit().expect("commit");
    db.begin_read().size()
}

#[test]
fn replaced_pages_are_reused_once_no_reader_sees_them() {
    let disk = MemDisk::new();
    let mut db = open(&disk).expect("open");
    let rewrite = |db: &mut Db<MemDisk>, round: u8| write_elements(db, b"key", 500, round);
    (0..3).for_each(|round| assert!(rewrite(&mut db, round) > 0));
    let size = rewrite(&mut db, 3);
    (4..20).for_each(|round| assert_eq!(rewrite(&mut db, round), size, "in place of the old"));

    // A reader keeps the pages that it sees from being reused, but not those that
    // were written later.
    let reader = db.begin_read();
    (20..23).for_each(|round| assert!(rewrite(&mut db, round) > 0));
    let size = rewrite(&mut db, 23);
    (24..40).for_each(|round| assert_eq!(rewrite(&mut db, round), size, "beside the reader"));
    for element in 0..500_u32 {
        let value = reader.get(b"key", &element.to_be_bytes()).expect("get");
        assert_eq!(value, Some(&[19; 100][..]));
    }
    // A zero-copy value keeps the same pages from being reused as its reader.
    let value = reader.get(b"key", &7_u32.to_be_bytes()).expect("get").expect("there");
    let zero_copy = reader.lend(value);
    assert_eq!(zero_copy.as_ptr(), value.as_ptr(), "without a copy");
    drop(reader);
    (40..44).for_each(|round| assert_eq!(rewrite(&mut db, round), size, "beside what is lent"));
    assert_eq!(zero_copy, &[19; 100][..]);
    drop(zero_copy);
    let in_use = db.begin_read().size_in_use();
    rewrite(&mut db, 44);
    rewrite(&mut db, 45);
    assert!(db.begin_read().size_in_use() < in_use, "the reader's pages are free");
    assert_eq!(db.begin_read().size(), size);
}

#[test]
fn the_live_size_has_only_the_pages_of_the_last_commit_whatever_readers_keep() {
    let disk = MemDisk::new();
    let mut db = open(&disk).expect("open");
    let mut readers = Vec::new();
    for round in 0..12 {
        write_elements(&mut db, b"key", 500, round);
        let tx = db.begin_read();
        let unreached = bolt::free_pages(&tx).expect("a sound tree").len() as u64;
        assert_eq!(tx.live_size(), tx.size() - unreached * u64::from(tx.page_size()), "{round}");
        assert!(tx.live_size() < tx.size_in_use(), "{round}");
        match round {
            2 | 4 => readers.push(tx),
            8 => readers.clear(),
            _ => {}
        }
    }
}

#[test]
fn a_transaction_that_is_dropped_leaves_no_trace() {
    let disk = MemDisk::new();
    let mut db = open(&disk).expect("open");
    let mut tx = db.begin_write().expect("begin");
    let mut bucket = tx.create_bucket_if_missing(b"b").expect("bucket");
    (0..500_u32).for_each(|element| bucket.put(&element.to_be_bytes(), &[1; 100]).expect("put"));
    tx.commit().expect("commit");
    let operations = disk.operations();
    for _ in 0..10 {
        let mut tx = db.begin_write().expect("begin");
        tx.delete_bucket(b"b").expect("delete");
        let mut bucket = tx.create_bucket_if_missing(b"c").expect("bucket");
        (0..900_u32)
            .for_each(|element| bucket.put(&element.to_be_bytes(), &[2; 100]).expect("put"));
    }
    assert_eq!(disk.operations(), operations);
    assert_eq!(db.begin_read().buckets().expect("buckets"), [b"b"]);
    drop(db);
    let tx = bolt::open_read_only(&disk, Path::new(PATH)).expect("open");
    assert!(bolt::check(&tx).is_empty());
}

/// The lock is released with the database. As long as the reader exists, the next database writes
/// to other pages.
#[test]
fn a_reader_may_outlive_the_database() {
    let disk = MemDisk::new();
    let mut db = open(&disk).expect("open");
    let write = |db: &mut Db<MemDisk>, byte: u8| _ = write_elements(db, b"b", 100, byte);
    write(&mut db, 1);
    let reader = db.begin_read();
    drop(db);
    let mut db = open(&disk).expect("open again");
    (2..9).for_each(|byte| write(&mut db, byte));
    assert!(bolt::check(&reader).is_empty());
    for element in 0..100_u32 {
        let value = reader.get(b"b", &element.to_be_bytes()).expect("get");
        assert_eq!(value, Some(&[1; 100][..]));
    }
    drop(reader);
    let size = db.begin_read().size();
    (9..20).for_each(|byte| write(&mut db, byte));
    assert_eq!(db.begin_read().size(), size, "free pages are used again");
    assert!(bolt::check(&db.begin_read()).is_empty());
}

#[test]
fn a_file_in_use_is_not_opened_twice() {
    let disk = MemDisk::new();
    let db = open(&disk).expect("open");
    assert_eq!(open(&disk).expect_err("locked").to_string(), "/d/db: the database is in use");
    drop(db);
    open(&disk).expect("open again");
}

#[test]
fn keys_and_values_have_limits() {
    let disk = MemDisk::new();
    let mut db = open(&disk).expect("open");
    let mut tx = db.begin_write().expect("begin");
    let mut bucket = tx.create_bucket_if_missing(b"b").expect("bucket");
    let text = |result: Result<(), Error>| result.expect_err("refused").to_string();
    assert_eq!(text(bucket.put(b"", b"value")), "key required");
    assert_eq!(text(bucket.put(&vec![b'k'; KEY_BYTES_MAX + 1], b"")), "key too large");
    bucket.create_bucket_if_missing(b"inner").expect("bucket");
    assert_eq!(text(bucket.put(b"inner", b"value")), "incompatible value");
    assert_eq!(text(bucket.delete(b"inner").map(drop)), "incompatible value");
    bucket.put(b"value", b"").expect("put");
    let inner = bucket.create_bucket_if_missing(b"value").map(drop);
    assert_eq!(text(inner), "incompatible value");
    assert_eq!(text(bucket.delete_bucket(b"value").map(drop)), "incompatible value");
    assert!(bucket.bucket(b"value").expect("bucket").is_none());
    assert_eq!(text(tx.create_bucket_if_missing(b"").map(drop)), "key required");

    let mut bucket = tx.bucket(b"b").expect("bucket").expect("made above");
    let longest = vec![b'k'; KEY_BYTES_MAX];
    let large: Vec<u8> = (0..3_000_000_u32).map(|at| at as u8).collect();
    bucket.put(&longest, &large).expect("put");
    bucket.put(b"after", &large[..1]).expect("put");
    tx.commit().expect("commit");
    drop(db);
    let tx = bolt::open_read_only(&disk, Path::new(PATH)).expect("open");
    assert!(bolt::check(&tx).is_empty());
    assert!(tx.get(b"b", &longest).expect("get") == Some(&large[..]));
    assert_eq!(tx.get(b"b", b"after").expect("get"), Some(&large[..1]));
    // An empty value is not a missing one.
    assert_eq!(tx.get(b"b", b"value").expect("get"), Some(&b""[..]));
    assert_eq!(tx.get(b"b", b"inner").expect("get"), None);
    assert_eq!(tx.get(b"missing", b"inner").expect("get"), None);
}

#[test]
fn a_map_that_is_outgrown_stays_with_its_readers() {
    let disk = MemDisk::new();
    let mut db = open(&disk).expect("open");
    let mut readers = Vec::new();
    for round in 0..20_u32 {
        let mut tx = db.begin_write().expect("begin");
        let mut bucket = tx.create_bucket_if_missing(b"b").expect("bucket");
        bucket.put(&round.to_be_bytes(), &vec![round as u8; 100_000]).expect("put");
        tx.commit().expect("commit");
        readers.push(db.begin_read());
    }
    for (round, reader) in readers.iter().enumerate() {
        for element in 0..20_u32 {
            let value = reader.get(b"b", &element.to_be_bytes()).expect("get");
            let expected = (element as usize <= round).then(|| vec![element as u8; 100_000]);
            assert!(value == expected.as_deref());
        }
    }
}

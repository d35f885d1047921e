//! Files whose meta pages are torn or missing.

use std::path::Path;

use bolt::{Db, Error, Options};
use platform::MemDisk;

use crate::corruption::{disk_with, read_file};

const PATH: &str = "/d/db";
const PAGE: usize = 4096;

fn open(disk: &MemDisk, page_size: usize) -> Result<Db<MemDisk>, Error> {
    let page_size = page_size as u32;
    let options = Options { page_size, map_bytes: 0, alloc_bytes: 0, no_sync: false };
    Db::open(disk.clone(), Path::new(PATH), options)
}

fn put(db: &mut Db<MemDisk>, value: u8) {
    let mut tx = db.begin_write().expect("begin");
    tx.create_bucket_if_missing(b"b").expect("bucket").put(b"k", &[value]).expect("put");
    tx.commit().expect("commit");
}

fn get(db: &Db<MemDisk>) -> Option<u8> {
    assert!(bolt::check(&db.begin_read()).is_empty());
    db.begin_read().get(b"b", b"k").expect("get").map(|value| value[0])
}

/// A snapshot of a database after this many commits. Its value is their number.
fn snapshot(commits: u8) -> Vec<u8> {
    let mut db = open(&MemDisk::new(), PAGE).expect("open");
    (1..=commits).for_each(|value| put(&mut db, value));
    let mut image = db.begin_read().image();
    let mut bytes = vec![0; image.size() as usize];
    assert_eq!(image.read_at(0, &mut bytes).expect("read"), bytes.len());
    bytes
}

/// Returns the file after a commit whose meta page has become unreadable.
fn after_torn_commit(before: &[u8], commit: fn(&mut Db<MemDisk>)) -> Vec<u8> {
    let disk = disk_with(before);
    commit(&mut open(&disk, PAGE).expect("open"));
    let mut after = read_file(&disk);
    for (new, old) in after.chunks_mut(PAGE).zip(before.chunks(PAGE)).take(2) {
        if new != old {
            new.fill(0xa5);
        }
    }
    after
}

#[test]
fn torn_commits_never_destroy_the_last_meta_page_of_a_snapshot() {
    let kinds: [fn(&mut Db<MemDisk>); 2] =
        [|db| put(db, 99), |db| db.repeat_commit().expect("commit")];
    for commits in 1..=4 {
        for commit in kinds {
            let mut bytes = snapshot(commits);
            for _ in 0..3 {
                bytes = after_torn_commit(&bytes, commit);
                assert_eq!(get(&open(&disk_with(&bytes), PAGE).expect("open")), Some(commits));
            }
        }
    }
}

#[test]
fn commits_to_a_snapshot_put_each_id_on_the_page_where_bbolt_expects_it() {
    for commits in 1..=2 {
        let disk = disk_with(&snapshot(commits));
        let mut db = open(&disk, PAGE).expect("open");
        for value in 10..14 {
            let before = read_file(&disk);
            put(&mut db, value);
            let after = read_file(&disk);
            let other_page = (db.begin_read().txid() as usize + 1) % 2 * PAGE;
            assert!(before[other_page..][..PAGE] == after[other_page..][..PAGE]);
            assert_eq!(get(&open(&disk_with(&after), PAGE).expect("open")), Some(value));
        }
    }
}

/// bbolt writes all four pages at once, so a power failure can keep any of them.
#[test]
fn any_part_of_a_new_database_is_created_again() {
    for page_size in [PAGE, 4 * PAGE] {
        let disk = MemDisk::new();
        drop(open(&disk, page_size).expect("open"));
        let whole = read_file(&disk);
        for kept_pages in 0..16 {
            for len in [40, page_size, 3 * page_size, 4 * page_size] {
                let mut bytes = whole[..len].to_vec();
                let pages = bytes.chunks_mut(page_size).enumerate();
                pages
                    .filter(|(id, _)| kept_pages >> id & 1 == 0)
                    .for_each(|(_, page)| page.fill(0));
                let mut db = open(&disk_with(&bytes), PAGE).expect("open");
                assert_eq!(get(&db), None, "pages {kept_pages:04b} in {len} bytes");
                put(&mut db, 1);
                assert_eq!(get(&db), Some(1));
            }
        }
    }
}

#[test]
fn data_behind_lost_meta_pages_is_not_taken_for_an_interrupted_creation() {
    for commits in 1..=3 {
        for lost_pages in 2..=4 {
            let mut bytes = snapshot(commits);
            bytes[..lost_pages * PAGE].fill(0);
            let disk = disk_with(&bytes);
            assert!(matches!(open(&disk, PAGE), Err(Error::Corrupted(_))), "{lost_pages} pages");
            assert!(read_file(&disk) == bytes);
        }
    }
}

#[test]
fn a_value_is_not_taken_for_the_second_meta_page() {
    const LARGE_PAGE: usize = 8 * PAGE;
    let other_disk = MemDisk::new();
    drop(open(&other_disk, LARGE_PAGE).expect("open"));
    let mut other = read_file(&other_disk);
    let disk = MemDisk::new();
    let mut db = open(&disk, PAGE).expect("open");
    let mut tx = db.begin_write().expect("begin");
    let value = vec![7; 5 * LARGE_PAGE];
    tx.create_bucket_if_missing(b"b").expect("bucket").put(b"k", &value).expect("put");
    tx.commit().expect("commit");

    let mut bytes = read_file(&disk);
    let in_value = &mut bytes[LARGE_PAGE..4 * LARGE_PAGE];
    assert!(in_value.iter().all(|byte| *byte == 7));
    in_value.copy_from_slice(&other[LARGE_PAGE..]);
    bytes[..2 * PAGE].fill(0xa5);
    assert!(matches!(open(&disk_with(&bytes), PAGE), Err(Error::Corrupted(_))));

    // The real second meta page of such a page size is found.
    other[..LARGE_PAGE].fill(0xa5);
    let db = open(&disk_with(&other), PAGE).expect("open");
    assert_eq!(db.begin_read().page_size() as usize, LARGE_PAGE);
}

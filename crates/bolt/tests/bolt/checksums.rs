//! A checksummed file gives the right result or an error, whatever happens to its pages.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::Path;

use bolt::{CorruptedPage, Db, Error, Medium, Options, ReadTx, Scrub};
use platform::{Disk, Fault, File, MemDisk, Open};

use crate::corruption::read_file;

const PATH: &str = "/d/db";
const PAGE: usize = 1024;
const KEYS: u32 = 700;

/// The elements, by bucket and key.
type Elements = BTreeMap<(&'static [u8], Vec<u8>), Vec<u8>>;

fn open(disk: &MemDisk) -> Result<Db<MemDisk>, Error> {
    let options = Options { page_size: PAGE as u32, map_bytes: 0, alloc_bytes: 0, no_sync: false };
    Db::open(disk.clone(), Path::new(PATH), options)
}

fn write(disk: &MemDisk, bytes: &[u8], offset: usize) {
    let file = disk.open(Path::new(PATH), Open::Create(0o600)).expect("open");
    file.write_all_at(bytes, offset as u64).expect("write");
    file.sync_all().expect("sync");
    disk.sync_dir(Path::new("/d")).expect("sync");
}

fn disk_with(bytes: &[u8]) -> MemDisk {
    let disk = MemDisk::new();
    write(&disk, bytes, 0);
    disk
}

fn key(number: u32) -> Vec<u8> {
    format!("key-{number:06}-{}", "k".repeat(30)).into_bytes()
}

/// Writes every `step`-th key: a tree of three levels with some long elements, a bucket of one
/// page, and an inline one.
fn fill(
    db: &mut Db<MemDisk>,
    elements: &mut Elements,
    round: u8,
    step: usize,
) -> Result<(), Error> {
    let mut tx = db.begin_write()?;
    let mut changed = elements.clone();
    for (name, count) in [(&b"deep"[..], KEYS), (b"flat", 8), (b"inline", 1)] {
        let mut bucket = tx.create_bucket_if_missing(name)?;
        for number in (0..count).step_by(step) {
            let value = vec![round; if number % 300 == 42 { 3 * PAGE } else { 20 }];
            bucket.put(&key(number), &value)?;
            changed.insert((name, key(number)), value);
        }
    }
    tx.commit()?;
    *elements = changed;
    Ok(())
}

/// A file that was checksummed between its commits, as it was before the last one and after it.
fn test_file() -> (Vec<u8>, Vec<u8>, Elements) {
    let disk = MemDisk::new();
    let mut elements = Elements::new();
    let mut db = open(&disk).expect("open");
    fill(&mut db, &mut elements, 1, 1).expect("commit");
    db.add_checksums(|_| ()).expect("seal");
    for round in 2..5 {
        fill(&mut db, &mut elements, round, 21).expect("commit");
    }
    let before = read_file(&disk);
    fill(&mut db, &mut elements, 5, 21).expect("commit");
    (before, read_file(&disk), elements)
}

fn corrupted_pages(tx: &ReadTx, medium: Medium, step_bytes: u64) -> Vec<CorruptedPage> {
    let mut scrub = Scrub::new(medium);
    let mut corrupted_pages = Vec::new();
    let mut steps = 0..1_000_000;
    while !scrub.is_done() {
        steps.next().expect("the end of the scrub");
        corrupted_pages.extend(scrub.step(tx, step_bytes));
    }
    corrupted_pages
}

fn is_in(corrupted_page: &CorruptedPage, bucket: &[u8], key: &[u8]) -> bool {
    let has_key =
        *corrupted_page.from <= *key && corrupted_page.to.as_deref().is_none_or(|to| key < to);
    corrupted_page.bucket.is_empty() || (corrupted_page.bucket == [bucket] && has_key)
}

/// Checks that exactly the elements on corrupted pages fail, in each way to read them, and that the
/// others are right. Returns whether a page is corrupted.
fn check_reads(tx: &ReadTx, elements: &Elements) -> bool {
    let corrupted_pages = corrupted_pages(tx, Medium::Map, 20 * PAGE as u64);
    for ((bucket, key), value) in elements.iter().step_by(3).chain(elements.iter().rev().take(9)) {
        let is_lost =
            corrupted_pages.iter().any(|corrupted_page| is_in(corrupted_page, bucket, key));
        match tx.get(bucket, key) {
            Ok(found) => assert!(found == Some(&value[..]) && !is_lost),
            Err(error) => assert!(matches!(error, Error::Corrupted(_)) && is_lost, "{error}"),
        }
    }
    let deep = || elements.iter().filter(|((bucket, _), _)| *bucket == b"deep");
    if let Ok(bucket) = tx.bucket(b"deep") {
        let bucket = bucket.expect("a bucket");
        if let Ok(values) = bucket.get_many(deep().map(|((_, key), _)| &key[..])) {
            assert!(values.into_iter().eq(deep().map(|(_, value)| Some(&value[..]))));
        }
        let mut cursor = bucket.cursor();
        let mut expected = deep();
        while let Ok(item) = cursor.next() {
            let expected = expected.next().map(|((_, key), value)| (&key[..], &value[..]));
            assert_eq!(item.map(|item| (item.key, item.value)), expected);
            if item.is_none() {
                break;
            }
        }
    }
    let is_corrupted = !corrupted_pages.is_empty();
    let mut copy = vec![0; tx.size() as usize];
    assert_eq!(tx.image().read_at(0, &mut copy).is_err(), is_corrupted);
    assert_eq!(tx.has_met_corruption(), is_corrupted);
    assert_eq!(bolt::check(tx).is_empty(), !is_corrupted);
    is_corrupted
}

fn check_file(bytes: &[u8], elements: &Elements) -> bool {
    check_reads(&open(&disk_with(bytes)).expect("open").begin_read(), elements)
}

/// The pages after the meta pages, and whether each is in use.
fn pages(bytes: &[u8]) -> Vec<(usize, bool)> {
    let tx = open(&disk_with(bytes)).expect("open").begin_read();
    let free = bolt::free_pages(&tx).expect("a sound file");
    (2..tx.size() as usize / PAGE).map(|id| (id, !free.contains(&(id as u64)))).collect()
}

#[test]
fn a_flipped_bit_in_any_page_is_never_served() {
    let (_, mut bytes, elements) = test_file();
    assert!(!check_file(&bytes, &elements));
    for (id, is_used) in pages(&bytes) {
        // The offsets go through the header, the elements' headers and the data.
        let at = id * PAGE + id * 37 % [16, 200, PAGE][id % 3];
        bytes[at] ^= 1 << (id % 8);
        assert_eq!(check_file(&bytes, &elements), is_used, "byte {at}");
        bytes[at] ^= 1 << (id % 8);
    }
}

#[test]
fn a_lost_or_misplaced_write_is_never_served() {
    let (before, after, elements) = test_file();
    let page = |bytes: &[u8], id: usize| bytes.get(id * PAGE..(id + 1) * PAGE).map(<[u8]>::to_vec);
    let mut written = pages(&after);
    written.retain(|(id, is_used)| *is_used && page(&before, *id) != page(&after, *id));
    assert!(written.len() > 30, "{written:?}");
    for pair in written.windows(2) {
        let id = pair[0].0;
        let other = pair[1].0;
        let lost = page(&before, id).unwrap_or(vec![0; PAGE]);
        let mut misplaced = page(&after, other).expect("a page");
        // The page has the ID of its new position, so only the checksum detects the corruption.
        misplaced[..8].copy_from_slice(&after[id * PAGE..][..8]);
        for wrong in [lost, misplaced] {
            let mut bytes = after.clone();
            bytes[id * PAGE..][..PAGE].copy_from_slice(&wrong);
            assert_eq!(check_file(&bytes, &elements), bytes != after, "page {id}");
        }
    }
}

#[test]
fn corruption_after_the_first_read_is_detected_and_never_gets_a_new_checksum() {
    let (_, bytes, mut elements) = test_file();
    let disk = disk_with(&bytes);
    let mut db = open(&disk).expect("open");
    fill(&mut db, &mut elements, 6, 100).expect("commit");
    let tx = db.begin_read();
    assert!(!check_reads(&tx, &elements));
    let now = read_file(&disk);
    let value = [key(400), vec![6; 20]].concat();
    let at = now.windows(value.len()).position(|bytes| bytes == value).expect("the row");
    write(&disk, &[7], at + value.len() - 1);
    assert!(check_reads(&tx, &elements));
    let on_disk = corrupted_pages(&tx, Medium::Disk, 0);
    assert!(
        matches!(&on_disk[..], [corrupted_page] if is_in(corrupted_page, b"deep", &key(400))),
        "{on_disk:?}"
    );

    let mut copy = open(&MemDisk::new()).expect("open");
    bolt::compact(&tx, &mut copy, 10_000).expect_err("a copy of the damaged page");
    let mut change = db.begin_write().expect("begin");
    let mut bucket = change.bucket(b"deep").expect("a root").expect("a bucket");
    bucket.put(&key(400), b"new").expect_err("a change of the damaged page");
    bucket.put(&key(1), b"new").expect("a change of another page");
    change.commit().expect("commit");
    elements.insert((b"deep", key(1)), b"new".to_vec());
    assert!(check_reads(&db.begin_read(), &elements));
}

#[test]
fn the_last_chunk_of_a_snapshot_is_withheld_wherever_the_corruption_is() {
    let (_, mut bytes, _) = test_file();
    let (first, _) = *pages(&bytes).iter().find(|(_, is_used)| *is_used).expect("a page");
    bytes[first * PAGE + PAGE - 1] ^= 1;
    let tx = open(&disk_with(&bytes)).expect("open").begin_read();
    let mut image = tx.image();
    for _ in 0..3 {
        image.read_at(tx.size() - 1, &mut [0]).expect_err("damage");
    }
}

#[test]
fn a_scrub_passes_every_element_while_commits_move_the_pages() {
    let (_, bytes, mut elements) = test_file();
    let mut db = open(&disk_with(&bytes)).expect("open");
    let mut scrub = Scrub::new(Medium::Disk);
    let mut steps = 0;
    while !scrub.is_done() {
        assert!(scrub.step(&db.begin_read(), 10 * PAGE as u64).is_empty());
        fill(&mut db, &mut elements, steps, 50).expect("commit");
        steps += 1;
    }
    let used = db.begin_read().size_in_use();
    assert!((used * 3 / 4..2 * used).contains(&scrub.bytes()), "{} of {used}", scrub.bytes());
}

#[test]
fn an_interrupted_checksum_migration_is_atomic() {
    let disk = MemDisk::new();
    let mut elements = Elements::new();
    fill(&mut open(&disk).expect("open"), &mut elements, 1, 1).expect("commit");
    let bytes = read_file(&disk);
    for after in 0.. {
        let disk = disk_with(&bytes);
        let mut db = open(&disk).expect("open");
        disk.set_fault(Some(Fault { after, error: ErrorKind::StorageFull }));
        let result = db.add_checksums(|_| ());
        disk.set_fault(None);
        drop(db);
        for disk in [disk.crashed(), disk] {
            let mut db = open(&disk).expect("open");
            assert!(db.begin_read().has_checksums() || result.is_err());
            assert!(!check_reads(&db.begin_read(), &elements));
            db.add_checksums(|_| ()).expect("seal");
            assert!(db.begin_read().has_checksums() && !check_reads(&db.begin_read(), &elements));
        }
        if result.is_ok() {
            assert!(after > 2, "sealing takes several operations");
            return;
        }
    }
}

#[test]
fn keys_that_are_out_of_order_get_no_checksums() {
    for number in [0, 5, 333] {
        let disk = MemDisk::new();
        fill(&mut open(&disk).expect("open"), &mut Elements::new(), 1, 1).expect("commit");
        let mut bytes = read_file(&disk);
        let element = [key(number), vec![1; 20]].concat();
        let at = bytes.windows(element.len()).position(|bytes| bytes == element).expect("the row");
        bytes[at] = b'z';
        let disk = disk_with(&bytes);
        let error = open(&disk).expect("open").add_checksums(|_| ()).expect_err("out of order");
        assert!(matches!(error, Error::Corrupted(_)), "{error}");
        assert!(read_file(&disk) == bytes, "the file is unchanged");
    }
}

#[test]
fn checksums_are_added_again_after_a_commit_without_them() {
    let (_, bytes, mut elements) = test_file();
    let disk = disk_with(&bytes);
    let raw = bolt::raw::RawFile::open(&disk, Path::new(PATH)).expect("open");
    let patches = bolt::surgery::remove_checksums(&raw).expect("meta pages");
    drop(raw);
    patches.iter().for_each(|patch| write(&disk, &patch.bytes, patch.page as usize * PAGE));
    let mut db = open(&disk).expect("open");
    // As after a commit by etcd, the pages that this commit does not touch keep their checksums.
    fill(&mut db, &mut elements, 9, 300).expect("commit");
    assert!(!db.begin_read().has_checksums());
    db.add_checksums(|_| ()).expect("seal");
    drop(db);
    let tx = open(&disk).expect("open").begin_read();
    assert!(tx.has_checksums() && !check_reads(&tx, &elements));
}

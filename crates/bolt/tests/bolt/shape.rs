//! Checks that commits leave trees that bbolt can modify safely, even if they start from a
//! misshapen tree.

use std::io::ErrorKind;
use std::path::Path;

use bolt::raw::{PageKind, RawFile};
use bolt::{Db, Error, Options, ReadTx, surgery};
use platform::{Disk, Fault, File, MemDisk, Open};
use proptest::prelude::*;
use proptest::sample::Index;

const PATH: &str = "/d/db";
const PAGE_BYTES: u32 = 1024;

/// Long keys on small pages give a tree of six levels from a thousand elements.
fn key(number: u16) -> Vec<u8> {
    let mut key = number.to_be_bytes().to_vec();
    key.resize(120, b'k');
    key
}

fn open(disk: &MemDisk) -> Db<MemDisk> {
    let options = Options { page_size: PAGE_BYTES, map_bytes: 0, alloc_bytes: 0, no_sync: false };
    Db::open(disk.clone(), Path::new(PATH), options).expect("a database")
}

fn deep_tree() -> MemDisk {
    let disk = MemDisk::new();
    let mut db = open(&disk);
    let mut tx = db.begin_write().expect("a transaction");
    let mut bucket = tx.create_bucket_if_missing(b"key").expect("a bucket");
    (0..1000).for_each(|number| bucket.put(&key(number), b"value").expect("a row"));
    tx.commit().expect("a commit");
    disk
}

fn keys(tx: &ReadTx) -> Vec<Vec<u8>> {
    assert!(bolt::check(tx).is_empty());
    let mut cursor = tx.cursor(b"key").expect("a page").expect("a bucket");
    std::iter::from_fn(|| Some(cursor.next().expect("a row")?.key.to_vec())).collect()
}

fn is_well_shaped(tx: &ReadTx) -> bool {
    bolt::malformed_pages(tx).expect("a sound tree").is_empty()
}

fn raw(disk: &MemDisk) -> RawFile {
    RawFile::open(disk, Path::new(PATH)).expect("a file")
}

fn overwrite(disk: &MemDisk, page: u64, bytes: &[u8]) {
    let file = disk.open(Path::new(PATH), Open::ReadWrite).expect("a file");
    file.write_all_at(bytes, page * u64::from(PAGE_BYTES)).expect("a write");
    file.sync_data().expect("a sync");
}

/// The pages of one kind in the bucket of a [`deep_tree`], with their numbers of elements.
fn pages(disk: &MemDisk, kind: PageKind) -> Vec<(u64, usize)> {
    let file = raw(disk);
    let headers = (4..file.page_count() - 1).map(|id| file.header(id).expect("a page"));
    headers
        .filter(|header| header.kind() == kind)
        .map(|header| (header.id, header.count.into()))
        .collect()
}

/// Leaves one element of a page, or none.
fn clear_elements(disk: &MemDisk, (page, count): (u64, usize), variant: u8) {
    let elements = [1..count, 0..count.saturating_sub(1), 0..count][usize::from(variant)].clone();
    let patch = surgery::clear_elements(&raw(disk), page, elements).expect("a surgery").patch;
    overwrite(disk, page, &patch.bytes);
}

/// A tree in which every fifth branch has a single child.
fn malformed_tree() -> MemDisk {
    let disk = deep_tree();
    for page in pages(&disk, PageKind::Branch).into_iter().rev().skip(1).step_by(5) {
        clear_elements(&disk, page, 0);
    }
    disk
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, ..ProptestConfig::default() })]

    #[test]
    fn mass_deletions_leave_no_branch_with_a_single_child(
        deletions in prop::collection::vec((0..1000_u16, 1..600_u16, 20..400_u16), 1..6),
    ) {
        let mut db = open(&deep_tree());
        for (from, count, survivor) in deletions {
            let mut tx = db.begin_write().expect("a transaction");
            let mut bucket = tx.create_bucket_if_missing(b"key").expect("a bucket");
            for number in (from..from + count).filter(|number| number % survivor != 0) {
                bucket.delete(&key(number)).expect("a deletion");
            }
            tx.commit().expect("a commit");
            prop_assert!(is_well_shaped(&db.begin_read()));
        }
    }

    #[test]
    fn the_first_commit_rewrites_any_tree_and_keeps_its_elements(
        cuts in prop::collection::vec((any::<Index>(), any::<bool>(), 0..3_u8), 1..60),
        adds_checksums in any::<bool>(),
        has_verified_leaves in any::<bool>(),
    ) {
        let disk = deep_tree();
        for (index, is_leaf, variant) in cuts {
            let pages = pages(&disk, if is_leaf { PageKind::Leaf } else { PageKind::Branch });
            clear_elements(&disk, *index.get(&pages), variant);
        }
        let mut db = open(&disk);
        let before = keys(&db.begin_read());
        if adds_checksums {
            db.add_checksums(|_| ()).expect("a seal");
        }
        if has_verified_leaves {
            drop(db);
            db = open(&disk);
            let tx = db.begin_read();
            let mut cursor = tx.cursor(b"key").expect("a page").expect("a bucket").with_leaves();
            while cursor.next().expect("a row").is_some() {}
            db.find_free_pages(&cursor.into_leaves().expect("leaves")).expect("a sound tree");
        }
        drop(db.begin_write().expect("a transaction that is given up"));
        db.begin_write().expect("a transaction").commit().expect("a commit");
        let after = db.begin_read();
        prop_assert!(is_well_shaped(&after));
        prop_assert_eq!(keys(&after), before);
        prop_assert_eq!(after.has_checksums(), adds_checksums);
        db.begin_write().expect("a transaction").commit().expect("a commit");
        prop_assert_eq!(db.begin_read().txid(), after.txid(), "a sound tree is left alone");
    }
}

#[test]
fn a_crash_or_a_full_disk_during_the_rewrite_loses_nothing() {
    let malformed = malformed_tree();
    for after in 0.. {
        let disk = malformed.crashed();
        let mut db = open(&disk);
        let before = keys(&db.begin_read());
        assert!(!is_well_shaped(&db.begin_read()));
        disk.set_fault(Some(Fault { after, error: ErrorKind::StorageFull }));
        let result = db.begin_write().and_then(|tx| tx.commit());
        disk.set_fault(None);
        drop(db);
        for disk in [disk.crashed(), disk] {
            let mut db = open(&disk);
            assert_eq!(keys(&db.begin_read()), before);
            db.begin_write().expect("a transaction").commit().expect("a commit");
            assert!(is_well_shaped(&db.begin_read()));
            assert_eq!(keys(&db.begin_read()), before);
        }
        if result.is_ok() {
            return assert!(after > 3, "a commit takes several operations");
        }
    }
}

#[test]
fn a_file_that_is_also_corrupted_is_left_as_it_is() {
    let disk = malformed_tree();
    let free = bolt::free_pages(&open(&disk).begin_read()).expect("a sound tree");
    let mut leaves = pages(&disk, PageKind::Leaf).into_iter().map(|(id, _)| id);
    let leaf = leaves.rfind(|id| !free.contains(id)).expect("a leaf in use");
    overwrite(&disk, leaf, &[0; 16]);
    let before = raw(&disk).bytes().to_vec();
    let rejected = open(&disk).begin_write().map(drop);
    assert!(matches!(rejected, Err(Error::Corrupted(damage)) if damage.page == leaf));
    assert!(raw(&disk).bytes() == before);
}

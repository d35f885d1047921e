//! Checks that commits leave trees on which bbolt can go on writing.

use std::collections::BTreeSet;
use std::path::Path;

use bolt::raw::{PageKind, RawFile};
use bolt::{Db, Options};
use platform::MemDisk;
use proptest::prelude::*;

const PATH: &str = "/d/db";

/// Long keys on small pages give trees of five levels from a thousand rows.
fn key(number: u16) -> Vec<u8> {
    let mut key = number.to_be_bytes().to_vec();
    key.resize(120, b'k');
    key
}

fn open(disk: &MemDisk) -> Db<MemDisk> {
    let options = Options { page_size: 1024, map_bytes: 0, alloc_bytes: 0, no_sync: false };
    Db::open(disk.clone(), Path::new(PATH), options).expect("a database")
}

fn single_children(disk: &MemDisk, db: &Db<MemDisk>) -> Vec<u64> {
    let free = BTreeSet::from_iter(bolt::free_pages(&db.begin_read()).expect("a sound tree"));
    let file = RawFile::open(&disk.crashed(), Path::new(PATH)).expect("a file");
    let is_single = |id: &u64| {
        file.page(*id).is_ok_and(|it| it.header.kind() == PageKind::Branch && it.header.count < 2)
    };
    (2..file.page_count()).filter(|id| !free.contains(id)).filter(is_single).collect()
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, ..ProptestConfig::default() })]

    #[test]
    fn mass_deletions_leave_no_branch_with_a_single_child(
        deletions in prop::collection::vec((0..1000_u16, 1..600_u16, 20..400_u16), 1..6),
    ) {
        let disk = MemDisk::new();
        let mut db = open(&disk);
        let mut tx = db.begin_write().expect("a transaction");
        let mut bucket = tx.create_bucket_if_missing(b"key").expect("a bucket");
        (0..1000).for_each(|number| bucket.put(&key(number), b"value").expect("a row"));
        tx.commit().expect("a commit");
        for (from, count, survivor) in deletions {
            let mut tx = db.begin_write().expect("a transaction");
            let mut bucket = tx.create_bucket_if_missing(b"key").expect("a bucket");
            for number in (from..from + count).filter(|number| number % survivor != 0) {
                bucket.delete(&key(number)).expect("a deletion");
            }
            tx.commit().expect("a commit");
            prop_assert_eq!(single_children(&disk, &db), [0_u64; 0]);
        }
    }
}

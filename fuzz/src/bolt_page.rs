//! Opens and checks a database file. The input serves as the whole file, and as mutations of a
//! valid one.

use std::path::Path;
use std::sync::LazyLock;

use crate::files::{contents, damaged, disk_with};

const PATH: &str = "/d/db";

/// Has a branch, leaves, an overflow page and an inline bucket, and no checksums that would stop
/// the reader early.
static VALID: LazyLock<Vec<u8>> = LazyLock::new(|| {
    let path = Path::new(PATH);
    let disk = disk_with(path, &[]);
    let options = bolt::Options { page_size: 1024, alloc_bytes: 1024, ..Default::default() };
    let mut db = bolt::Db::open(disk.clone(), path, options).expect("in memory");
    let mut tx = db.begin_write().expect("in memory");
    let mut bucket = tx.create_bucket_if_missing(b"key").expect("in memory");
    for key in 0..60 {
        bucket.put(&[key], b"value").expect("in memory");
    }
    bucket.put(b"large", &[1; 1100]).expect("in memory");
    let mut inline = bucket.create_bucket_if_missing(b"inline").expect("in memory");
    inline.put(b"key", b"value").expect("in memory");
    tx.commit().expect("in memory");
    let file = contents(&disk, path);
    assert!(is_valid(&file));
    file
});

pub fn run(data: &[u8]) {
    is_valid(data);
    is_valid(&damaged(&VALID, data));
}

fn is_valid(file: &[u8]) -> bool {
    let path = Path::new(PATH);
    bolt::open_read_only(&disk_with(path, file), path).is_ok_and(|tx| bolt::check(&tx).is_empty())
}

//! Restoring the store rejects records that no writer produces.

use std::path::Path;

use backend::Bucket;
use bytes::Bytes;
use mvcc::{Error, Rev, Store};
use platform::{Disk as _, File as _, MemDisk, Open};

use crate::harness::Member;

#[test]
fn corrupted_records_are_rejected() {
    let good = Rev { main: 5, sub: 0 }.to_key();
    let far = Rev { main: i64::MAX, sub: 0 }.to_key();
    let kv: &[u8] = b"\x0a\x01k\x10\x05\x18\x05\x20\x01";
    let cases: [(Bucket, &[u8], &[u8]); 6] = [
        (Bucket::Key, b"\xff", kv),
        (Bucket::Key, &far, kv),
        (Bucket::Key, &good, b"\x0a\xff"),
        (Bucket::Key, &[&good[..], b"x"].concat(), kv),
        (Bucket::Meta, b"scheduledCompactRev", b"short"),
        (Bucket::Meta, b"finishedCompactRev", &far),
    ];
    for (bucket, key, value) in cases {
        let mut member = Member::open(MemDisk::new());
        member.backend.put(Bucket::Key, &good, Bytes::copy_from_slice(kv));
        member.backend.put(bucket, key, Bytes::copy_from_slice(value));
        let restored = Store::restore(&mut member.backend);
        assert!(matches!(restored, Err(Error::Corrupted { .. })), "{bucket:?} {key:?}");
    }
}

/// All writes would wait for a second pass over a large file. Such a pass would hit the pages that
/// the test wipes after startup.
#[test]
fn the_first_commit_does_not_read_again_what_startup_has_read() {
    const PAGE_BYTES: usize = 4096;
    let put = |member: &mut Member, value: &[u8]| {
        let mut txn = member.store.begin(&mut member.backend, false);
        txn.put(b"k", value, 0, false).expect("well");
        let _ = txn.finish();
    };
    let mut member = Member::open(MemDisk::new());
    for byte in *b"ab" {
        for len in [100, 10_000].repeat(100) {
            put(&mut member, &vec![byte; len]);
        }
    }
    member.commit();

    let mut member = member.restart();
    let file = member.disk.open(Path::new("db"), Open::ReadWrite).expect("the file");
    let mut page = [0; PAGE_BYTES];
    let mut wiped = 0;
    for offset in (0..member.backend.size()).step_by(PAGE_BYTES) {
        file.read_exact_at(&mut page, offset).expect("a page");
        if page.windows(100).any(|window| window == [b'a'; 100]) {
            file.write_all_at(&[0; PAGE_BYTES], offset).expect("a page");
            wiped += 1;
        }
    }
    assert!(wiped >= 300, "{wiped}");
    put(&mut member, b"new");
    member.commit();
}

/// Extreme numbers in a record are accepted, and the store does not overflow when it continues from
/// them.
#[test]
fn extreme_numbers_in_records_are_accepted() {
    let mut member = Member::open(MemDisk::new());
    let max_varint: &[u8] = b"\xff\xff\xff\xff\xff\xff\xff\xff\x7f";
    let kv = [
        b"\x0a\x01k\x10",
        max_varint,
        b"\x18",
        max_varint,
        b"\x20",
        max_varint,
        b"\x30",
        max_varint,
    ]
    .concat();
    for main in [2, 3] {
        let key = Rev { main, sub: 0 }.to_key();
        member.backend.put(Bucket::Key, &key, Bytes::copy_from_slice(&kv));
    }
    let restored = Store::restore(&mut member.backend);
    let (mut store, leases) = restored.expect("rows are messages");
    assert_eq!(leases, [(Bytes::from_static(b"k"), i64::MAX)]);
    let mut txn = store.begin(&mut member.backend, true);
    let put = txn.put(b"k", b"", 0, true).expect("well");
    assert_eq!(put.prev_lease, i64::MAX);
    assert_eq!(txn.meta(b"k").map(|meta| meta.version), Some(i64::MAX));
    assert_eq!(txn.finish().map(|batch| batch.revision), Some(4));
    store.compact(&mut member.backend, 4).expect("it exists");
}

//! Restoring and replacing stores with long values or a large index.

use backend::{Backend, Bucket};
use bytes::Bytes;
use mvcc::{CompactionProgress, Error, RangeArgs, SortOrder, SortTarget, Store};
use platform::{Disk, MemDisk, OsDisk};
use rustix::mm::{MprotectFlags, mprotect};

use crate::harness::Member;

/// Makes the pages of a mapped record unreadable, except for those at its ends. Reading one then
/// kills the test.
#[expect(unsafe_code, reason = "only the processor can tell which pages of a map are read")]
fn protect_interior_pages(record: &[u8]) {
    let page = rustix::param::page_size();
    let inside = &record[64..record.len() - 16];
    let inside = &inside[inside.as_ptr().align_offset(page)..];
    let start = inside.as_ptr().cast_mut().cast();
    let len = inside.len() / page * page;
    assert!(len > 0);
    // SAFETY: the pages belong to the map of this test's own file.
    unsafe { mprotect(start, len, MprotectFlags::empty()) }.expect("whole pages");
}

/// Only checksums need those pages: the file's, and the digests of a store that can be compacted.
#[test]
fn the_index_and_the_first_commit_read_no_page_inside_a_long_value() {
    let name = format!("long-values-{}", std::process::id());
    let path = std::path::Path::new(env!("CARGO_TARGET_TMPDIR")).join(name);
    let options = backend::Options { no_sync: true, ..Default::default() };
    let open = || Backend::open(OsDisk, &path, options.clone()).expect("a file");
    let keys: Vec<(Bytes, i64)> = (10..30).map(|at| (format!("key{at}").into(), at)).collect();
    {
        let (mut backend, mut committer) = open();
        let (mut store, _) = Store::restore(&mut backend).expect("an empty store");
        let mut txn = store.begin(&mut backend, false);
        for (key, lease) in &keys {
            txn.put(key, &vec![7; 200_000], *lease, false).expect("a put");
        }
        assert!(txn.finish().is_some());
        committer.commit(backend.freeze().expect("rows")).expect("a commit");
    }
    let (mut backend, mut committer) = open();
    OsDisk.remove(&path).expect("the file exists");
    let (_, leases) = Store::restore(&mut backend).expect("a store");
    assert_eq!(leases, keys);
    let file = committer.view();
    let mut records = file.cursor(Bucket::Key.name()).expect("a page").expect("a bucket");
    while let Some(record) = records.next().expect("a row") {
        protect_interior_pages(record.value);
    }

    assert_eq!(Store::read_only(backend.reader()).expect("a store").keys(), keys.len());
    // The first commit walks the tree to find the free pages.
    backend.set_consistent_index(1, 1);
    committer.commit(backend.freeze().expect("rows")).expect("a commit");
}

/// A member whose keys are so long that two of them fill a leaf of the index. Each key is written
/// twice.
fn member_with(keys: usize) -> Member {
    let mut member = Member::open(MemDisk::new());
    for lease in [0, 5] {
        let mut txn = member.store.begin(&mut member.backend, false);
        for key in 0..keys {
            txn.put(format!("{key:<2100}").as_bytes(), b"", lease, false).expect("a put");
        }
        assert!(txn.finish().is_some());
    }
    member
}

#[test]
fn a_large_index_is_freed_before_its_successor_is_built_and_gives_no_wrong_results() {
    let all = RangeArgs { key: b"\0", range_end: b"\0", keys_only: true, ..RangeArgs::default() };
    let mut small = member_with(10);
    small.store.retire();
    assert_eq!(small.range(&all).expect("a small store goes on").0.count, 10);

    let mut large = member_with(2100);
    let reader = large.store.reader();
    let (_, before) = large.range(&all).expect("rows");
    let interrupted = reader.range(&all, |_| large.store.retire());
    assert!(matches!(interrupted, Err(Error::Retired)));
    assert!(matches!(reader.get(b"1"), Err(Error::Retired)));
    assert!(matches!(reader.hash_kv(0), Err(Error::Retired)));
    assert_eq!(reader.keys(), 0);

    (large.store, large.leases) = Store::restore(&mut large.backend).expect("a store");
    assert!(large.range(&all).expect("rows").1 == before);
    assert_eq!(large.leases.len(), 2100);
}

/// A commit holds the pages from which it removes records in memory, with the records that stay on
/// them.
#[test]
fn a_compaction_commits_few_large_records_at_a_time() {
    const VALUE_BYTES: usize = 256 << 10;
    const RETAINED_KEYS: usize = 48;
    let mut member = Member::open(MemDisk::new());
    for number in 0..RETAINED_KEYS {
        for key in [format!("kept{number}"), "replaced".to_owned()] {
            let mut txn = member.store.begin(&mut member.backend, false);
            txn.put(key.as_bytes(), &vec![7; VALUE_BYTES], 0, false).expect("a put");
            assert!(txn.finish().is_some());
        }
    }
    let revision = member.store.revision();
    member.store.compact(&mut member.backend, revision).expect("a compaction");
    let mut committing = member.backend.freeze();
    let mut removed = 0;
    while let Some(batch) = committing {
        // The compaction runs as far as it may while the commit takes its time.
        while !member.backend.is_behind_compaction() {
            let step = member.store.compaction_step(&mut member.backend, 1000).expect("a step");
            if step == CompactionProgress::Idle {
                break;
            }
        }
        let records = member.backend.pending();
        assert!(
            records <= knobs::REWRITTEN_BYTES_MAX.get() / VALUE_BYTES + 1,
            "{records} rows in one commit"
        );
        removed += records;
        let committed = member.committer.commit(batch).expect("a commit");
        member.backend.handle_committed(committed);
        committing = member.backend.freeze();
    }
    // The last value of `replaced` stays, and one record marks the compaction as finished.
    assert_eq!(removed, RETAINED_KEYS);
}

#[test]
fn a_sort_by_value_copies_no_values() {
    let mut member = Member::open(MemDisk::new());
    let mut txn = member.store.begin(&mut member.backend, false);
    for key in 0..10 {
        txn.put(&[b'a' + key], &vec![9 - key; 10_000], 0, false).expect("a put");
    }
    assert!(txn.finish().is_some());
    member.commit();
    let addresses = |sort_target| {
        let args = RangeArgs {
            key: b"a",
            range_end: b"z",
            sort_order: SortOrder::Ascend,
            sort_target,
            ..RangeArgs::default()
        };
        let mut addresses = Vec::new();
        member
            .store
            .reader()
            .range(&args, |record| addresses.push(record.as_ptr()))
            .expect("a range");
        addresses
    };
    let mut in_the_file = addresses(SortTarget::Key);
    in_the_file.reverse();
    assert_eq!(in_the_file.len(), 10);
    assert_eq!(addresses(SortTarget::Value), in_the_file);
}

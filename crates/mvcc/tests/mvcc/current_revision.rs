//! Tests of reads that ask for the current revision, whatever is compacted meanwhile.

use mvcc::{Error, RangeArgs};
use platform::MemDisk;

use crate::harness::Member;

fn put(member: &mut Member, key: &str) {
    let mut txn = member.store.begin(&mut member.backend, false);
    txn.put(key.as_bytes(), b"v", 0, false).expect("memory");
    txn.finish().expect("a change");
}

#[test]
fn a_hash_without_a_positive_revision_covers_all_keys() {
    let mut member = Member::open(MemDisk::new());
    put(&mut member, "a");
    member.store.compact(&mut member.backend, 0).expect("the store was never compacted");
    member.compact_all(10);
    put(&mut member, "b");
    let reader = member.store.reader();
    let current = reader.hash_kv(3).expect("the current revision");
    for revision in [0, -1, i64::MIN] {
        assert_eq!(reader.hash_kv(revision).expect("a hash"), current, "{revision}");
    }
    let (for_peer, _) = reader.hash_kv_for_peer(0).expect("a hash");
    assert_eq!((for_peer.revision, for_peer.compact_revision), (0, -1), "as etcd answers");
}

#[test]
fn a_compaction_cannot_come_between_a_chunk_and_the_count_of_the_rest() {
    let mut member = Member::open(MemDisk::new());
    ["a", "b", "c"].into_iter().for_each(|key| put(&mut member, key));
    let reader = member.store.reader();
    let pinned = reader.pin();
    let first = RangeArgs { key: b"a", range_end: b"z", limit: 1, ..RangeArgs::default() };
    let chunk = pinned.range_chunk_while(&first, None, |_| true, |_| ()).expect("a chunk");
    ["b", "d"].into_iter().for_each(|key| put(&mut member, key));
    let revision = member.store.revision();
    member.store.compact(&mut member.backend, revision).expect("the current revision");
    member.store.compaction_step(&mut member.backend, 10).expect("memory");
    let next = chunk.next.expect("more keys");
    let rest = RangeArgs { key: &next, revision: chunk.revision, count_only: true, ..first };
    assert!(matches!(reader.range(&rest, |_| ()), Err(Error::Compacted)));
    assert_eq!(pinned.range(&rest, |_| ()).expect("the revision is pinned").count, 2);
}

//! Readers on their own threads, concurrent with transactions, compactions and commits.

use std::sync::{Arc, Weak, mpsc};
use std::thread;

use api::key_value::KeyValueRef;
use mvcc::{Error, RangeArgs, Reader};
use platform::MemDisk;
use testkit::PATIENCE;

use crate::harness::Member;

const KEYS: u8 = 40;
const TRANSACTIONS: u32 = 3_000;
const READERS: u64 = 3;

/// Every transaction writes the same value to all keys, except for some keys that it deletes. So a
/// reader must always see a single value, and always the key that is never deleted.
#[test]
fn readers_see_whole_transactions() {
    let mut member = Member::open(MemDisk::new());
    write(&mut member, 0);
    let reads = thread::scope(|scope| {
        // The readers end when this is dropped, even by a panic.
        let writing = Arc::new(());
        let readers: Vec<_> = (0..READERS)
            .map(|number| {
                let reader = member.store.reader();
                let writing = Arc::downgrade(&writing);
                scope.spawn(move || read(&reader, &writing, number))
            })
            .collect();
        for number in 1..TRANSACTIONS {
            write(&mut member, number);
            if number % 50 == 0 {
                let revision = member.store.revision() - i64::from(number % 3);
                member.store.compact(&mut member.backend, revision).expect("it is a new one");
            }
            member.store.compaction_step(&mut member.backend, 100).expect("well");
            if number % 64 == 0 {
                member.commit();
            }
        }
        drop(writing);
        readers.into_iter().map(|reader| reader.join().expect("readers don't fail")).sum::<u64>()
    });
    member.compact_all(100);
    assert!(reads >= READERS, "each reader has read");
}

/// A reader that is slow to take a record does not hold up transactions.
#[test]
fn transactions_do_not_wait_for_readers() {
    let mut member = Member::open(MemDisk::new());
    write(&mut member, 0);
    let all = RangeArgs { key: b"\0", range_end: b"\0", ..RangeArgs::default() };
    for args in [RangeArgs { range_end: b"", key: b"k\0", ..all }, all] {
        let reader = member.store.reader();
        let (has_started, started) = mpsc::channel();
        let (has_written, written) = mpsc::channel();
        thread::scope(|scope| {
            scope.spawn(move || {
                let mut is_first = true;
                let read = reader.range(&args, |_| {
                    if std::mem::take(&mut is_first) {
                        has_started.send(()).expect("the writer waits");
                        written.recv_timeout(PATIENCE).expect("it has written");
                    }
                });
                read.expect("the newest revision");
            });
            started.recv_timeout(PATIENCE).expect("a row");
            write(&mut member, 1);
            has_written.send(()).expect("the reader waits");
        });
    }
}

fn write(member: &mut Member, number: u32) {
    let mut txn = member.store.begin(&mut member.backend, false);
    let value = number.to_be_bytes();
    for key in 0..KEYS {
        if key > 0 && number % 7 == u32::from(key % 7) {
            txn.delete_range(&[b'k', key], b"", false).expect("well");
        } else {
            txn.put(&[b'k', key], &value, 0, false).expect("well");
        }
    }
    assert!(txn.finish().is_some());
}

/// Reads until `writing` is dropped; returns the number of reads.
fn read(reader: &Reader, writing: &Weak<()>, number: u64) -> u64 {
    let mut reads = 0;
    let mut last = 0;
    while reads == 0 || writing.strong_count() > 0 {
        reads += 1;
        let current = reader.current_revision();
        assert!(current >= last, "the revision never falls");
        last = current;
        let revision = if reads % 4 == 0 { current - 3 } else { 0 };
        let args = RangeArgs { key: b"k", range_end: b"l", revision, ..RangeArgs::default() };
        let mut records: Vec<(Vec<u8>, Vec<u8>)> = Vec::new();
        let result = reader.range(&args, |record| {
            let kv = KeyValueRef::decode(&record).expect("a row");
            records.push((kv.key.to_vec(), kv.value.to_vec()));
        });
        match result {
            Ok(result) => {
                assert_eq!(result.count, i64::try_from(records.len()).expect("few"));
                match records.first() {
                    Some((key, first)) => {
                        assert_eq!(key, b"k\0");
                        assert!(records.iter().all(|(_, value)| value == first), "one transaction");
                    }
                    None => assert_eq!(revision, 1, "before the first transaction is nothing"),
                }
                let keys: Vec<_> = records.iter().map(|(key, _)| key).collect();
                assert!(keys.is_sorted());
            }
            Err(Error::Compacted) => assert!(revision > 0, "the current revision can be read"),
            Err(Error::Future) => assert!(revision < 0),
            Err(error) => panic!("{error}"),
        }
        if reads % 16 == number {
            let (hash, current) = reader.hash_kv(0).expect("the current revision can be read");
            assert!(hash.revision <= current && hash.compact_revision <= hash.revision);
        }
    }
    reads
}

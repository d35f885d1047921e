//! Ranges in all orders over enough keys for several chunks of a walk, with many ties and long runs
//! of deleted keys.

use api::key_value::KeyValueRef;
use mvcc::{EventKind, RangeArgs, Rev, SortOrder, SortTarget, WriteTxn};
use platform::MemDisk;

use crate::harness::Member;
use crate::model::{Model, Record};

const KEYS: usize = 1200;
const TARGETS: [SortTarget; 5] =
    [SortTarget::Key, SortTarget::Version, SortTarget::Create, SortTarget::Mod, SortTarget::Value];

fn key(number: usize) -> Vec<u8> {
    format!("k{number:04}").into_bytes()
}

/// Values that are empty, that differ only in their length, in their first bit, or only after many
/// bytes.
fn value(seed: usize) -> Vec<u8> {
    let start: [&[u8]; 5] = [b"", b"\0", b"\xff", b"a", b"a long start"];
    [start[seed % 5], &vec![(seed % 7) as u8; seed % 3]].concat()
}

/// Runs a transaction, and gives its records to the model.
fn write(member: &mut Member, model: &mut Model, change: impl FnOnce(&mut WriteTxn<'_>)) {
    let mut txn = member.store.begin(&mut member.backend, false);
    change(&mut txn);
    let batch = txn.finish().expect("changes");
    model.current_rev = batch.revision;
    for (sub, event) in (0..).zip(batch.events.iter()) {
        let kv = KeyValueRef::decode(&event.kv).expect("a message");
        model.records.push(Record {
            rev: Rev { main: batch.revision, sub },
            tombstone: event.kind == EventKind::Delete,
            key: kv.key.to_vec(),
            value: kv.value.to_vec(),
            created: kv.create_revision,
            version: kv.version,
            lease: kv.lease,
        });
    }
}

#[test]
fn long_ranges_match_the_model_in_all_orders() {
    let mut member = Member::open(MemDisk::new());
    let mut model = Model::new();
    for round in 0..16 {
        write(&mut member, &mut model, |txn| {
            for seed in round * 100..(round + 1) * 100 {
                txn.put(&key(seed * 523 % KEYS), &value(seed), seed as i64 % 3, false)
                    .expect("a put");
            }
        });
        if round == 10 {
            member.commit();
        }
    }
    let before_deletions = model.current_rev;
    for (from, to) in [(0, 150), (500, 800), (1050, KEYS)] {
        write(&mut member, &mut model, |txn| {
            txn.delete_range(&key(from), &key(to), false).expect("a deletion");
        });
    }

    let all = RangeArgs { key: b"k", range_end: b"\0", ..RangeArgs::default() };
    let ranges = [
        all,
        RangeArgs { revision: before_deletions + 1, keys_only: true, ..all },
        RangeArgs { key: b"k0100", range_end: b"k1100", min_mod_revision: 8, ..all },
        RangeArgs { revision: before_deletions, max_create_revision: 9, ..all },
    ];
    for range in ranges {
        for sort_target in TARGETS {
            for sort_order in [SortOrder::None, SortOrder::Ascend, SortOrder::Descend] {
                // 600 keys exist at the end.
                for limit in [0, 1, 100, 256, 600] {
                    let args = RangeArgs { sort_target, sort_order, limit, ..range };
                    let (result, records) = member.range(&args).expect("a range");
                    let response = Some((result.count, result.more, records));
                    assert!(response == model.range(&args), "{args:?}");
                }
            }
        }
    }
}

#[test]
fn the_chunks_of_a_stream_are_the_sorted_range() {
    let mut member = Member::open(MemDisk::new());
    let mut model = Model::new();
    for round in 0..6 {
        write(&mut member, &mut model, |txn| {
            for seed in round * 100..(round + 1) * 100 {
                txn.put(&key(seed * 523 % 400), &value(seed), seed as i64 % 3, false)
                    .expect("a put");
            }
        });
    }
    let all = RangeArgs { key: b"k", range_end: b"l", revision: 6, ..RangeArgs::default() };
    let reader = member.store.reader().pin();
    for sort_target in TARGETS {
        for (keys_only, limit, bytes_max) in [(false, 90, usize::MAX), (true, 0, 2000)] {
            let args = RangeArgs { sort_target, keys_only, ..all };
            let mut records = Vec::new();
            let mut next = None;
            for _ in 0..400 {
                let mut bytes = 0;
                let fits = |len| {
                    bytes += len;
                    bytes <= bytes_max
                };
                let sink = |record: mvcc::Record<'_>| records.push(record.to_vec());
                let part = RangeArgs { limit, ..args };
                let chunk = reader.range_chunk_while(&part, next.as_deref(), fits, sink);
                let chunk = chunk.expect("a chunk");
                assert!(chunk.records < 400);
                next = chunk.next;
                if next.is_none() {
                    break;
                }
            }
            assert!(model.range(&args) == Some((400, false, records)), "{args:?}");
        }
    }
}

use std::sync::atomic::{AtomicBool, Ordering};

use mvcc::{RangeArgs, SortOrder, SortTarget};
use platform::MemDisk;

use crate::harness::Member;

const KEYS: usize = 10_000;
/// The number of records that are read between two checks of the flag.
const RECORDS_PER_CHECK: usize = 256;

fn member() -> Member {
    let mut member = Member::open(MemDisk::new());
    let mut txn = member.store.begin(&mut member.backend, false);
    for key in 0..KEYS {
        txn.put(format!("k{key:05}").as_bytes(), b"value", 0, false).expect("well");
    }
    assert!(txn.finish().is_some());
    member
}

/// Ranges over all keys, which take different paths through the code.
fn range_variants() -> impl Iterator<Item = RangeArgs<'static>> {
    let targets = [SortTarget::Key, SortTarget::Version, SortTarget::Value];
    let orders = [SortOrder::None, SortOrder::Descend];
    targets.into_iter().flat_map(move |sort_target| {
        orders.into_iter().flat_map(move |sort_order| {
            [false, true].map(|keys_only| RangeArgs {
                key: b"k",
                range_end: b"l",
                sort_target,
                sort_order,
                keys_only,
                ..RangeArgs::default()
            })
        })
    })
}

#[test]
fn an_uncancelled_range_matches_a_plain_range() {
    let member = member();
    for args in range_variants() {
        let mut records = Vec::new();
        let cancel_flag = AtomicBool::new(false);
        let sink = |record: backend::Record<'_>| records.push(record.to_vec());
        let result = member
            .store
            .reader()
            .range_until(&args, || cancel_flag.load(Ordering::Relaxed), sink)
            .expect("well");
        assert_eq!(
            (result.expect("wanted"), records),
            member.range(&args).expect("well"),
            "{args:?}"
        );
    }
}

#[test]
fn a_cancelled_range_stops_reading() {
    let member = member();
    for args in range_variants() {
        for after in [0, 1, RECORDS_PER_CHECK, RECORDS_PER_CHECK + 1] {
            let cancel_flag = AtomicBool::new(after == 0);
            let mut records = 0;
            let result = member.store.reader().range_until(
                &args,
                || cancel_flag.load(Ordering::Relaxed),
                |_| {
                    records += 1;
                    cancel_flag.store(records >= after, Ordering::Relaxed);
                },
            );
            assert_eq!(result.expect("well"), None, "{args:?}");
            let max_records = after.next_multiple_of(RECORDS_PER_CHECK);
            assert!(records <= max_records, "{records} of {args:?} after {after}");
        }
    }
}

#[test]
fn a_cancelled_range_stops_counting_keys() {
    let member = member();
    let args = RangeArgs { key: b"k", range_end: b"l", count_only: true, ..RangeArgs::default() };
    for (is_cancelled, expected) in [(true, None), (false, i64::try_from(KEYS).ok())] {
        let cancel_flag = AtomicBool::new(is_cancelled);
        let result = member
            .store
            .reader()
            .range_until(&args, || cancel_flag.load(Ordering::Relaxed), |_| ())
            .expect("well");
        assert_eq!(result.map(|result| result.count), expected);
    }
}

#[test]
fn a_range_is_short_if_it_counts_few_keys_and_reads_few_records() {
    let reader = member().store.reader();
    let to = |range_end| RangeArgs { key: b"k00000", range_end, ..RangeArgs::default() };
    for (args, is_short) in [
        (to(b""), true),
        (to(b"k00100"), true),
        (to(b"k00500"), false),
        (RangeArgs { limit: 1, ..to(b"k00500") }, true),
        (RangeArgs { count_only: true, ..to(b"k00500") }, true),
        (RangeArgs { limit: 1, sort_target: SortTarget::Value, ..to(b"k00500") }, false),
        (RangeArgs { limit: 1, ..to(b"l") }, false),
        (RangeArgs { count_only: true, ..to(b"l") }, false),
    ] {
        assert_eq!(reader.is_short(&args), is_short, "{args:?}");
    }
}

//! Which snapshot a restart begins at, after the orders of records that crashes and etcd can leave.

use std::ops::RangeInclusive;

use platform::{Disk, MemDisk};
use raft::Entry;
use wal::{Reading, Wal};

use crate::support::*;

/// With the first size, each save begins a segment.
const SEGMENT_SIZES: [u64; 3] = [1, 300, 1 << 16];

fn append(wal: &mut Wal<MemDisk>, term: u64, indexes: RangeInclusive<u64>, commit: u64) {
    let entries: Vec<Entry> = indexes.map(|index| entry(term, index, "")).collect();
    wal.save(&state(term, 1, commit), &entries, true).expect("saved");
}

fn record(wal: &mut Wal<MemDisk>, term: u64, index: u64) {
    wal.save_snapshot(&snapshot(term, index)).expect("saved");
}

fn commit(wal: &mut Wal<MemDisk>, term: u64, index: u64) {
    wal.save(&state(term, 1, index), &[], true).expect("saved");
}

/// Opens the WAL as a member does, and purges all that it does not hold. Returns the index of the
/// snapshot and the contents after it, which a second restart must find again.
fn restart(disk: &MemDisk) -> String {
    let [first, second] = [(); 2].map(|()| {
        let start = wal::valid_snapshots(disk, dir()).expect("read").pop().expect("a snapshot");
        let reading = Reading::at(disk, dir(), &start).expect("read");
        let (_wal, replay) =
            Wal::open_after(disk.clone(), dir(), reading, options(4096)).expect("opened");
        wal::purge(disk, dir(), 1).expect("purged");
        format!("from {}: {}", start.index, text(&replay))
    });
    assert_eq!(first, second);
    first
}

fn assert_restart(expected: &str, write: impl Fn(&mut Wal<MemDisk>)) {
    for segment_bytes in SEGMENT_SIZES {
        let disk = disk();
        write(&mut create(&disk, segment_bytes));
        assert_eq!(restart(&disk), expected, "segments of {segment_bytes} bytes");
    }
}

/// etcd records its own snapshots and those of a leader on different threads.
#[test]
fn an_older_snapshot_that_is_recorded_later_does_not_hide_the_leaders() {
    for position in 0..3 {
        assert_restart("from 50: 2 1 50; 2/51:0", |wal| {
            append(wal, 1, 1..=8, 6);
            record(wal, 2, 50);
            for step in 0..3 {
                if step == position {
                    record(wal, 1, 6);
                }
                match step {
                    0 => commit(wal, 2, 50),
                    1 => append(wal, 2, 51..=51, 50),
                    _ => {}
                }
            }
        });
    }
}

#[test]
fn an_interrupted_snapshot_stays_unused_after_an_older_one_of_another_leader() {
    assert_restart("from 10: 3 1 12; 3/11:0 3/12:0 3/13:0", |wal| {
        append(wal, 1, 1..=3, 3);
        record(wal, 2, 12);
        record(wal, 2, 10);
        commit(wal, 3, 10);
        append(wal, 3, 11..=13, 12);
    });
}

/// The crash has also lost the new term, so the former leader can still append.
#[test]
fn a_snapshot_that_is_sent_again_replaces_the_entries_since_its_first_record() {
    assert_restart("from 5: 2 1 5; ", |wal| {
        append(wal, 1, 1..=3, 2);
        record(wal, 2, 5);
        append(wal, 1, 4..=7, 2);
        record(wal, 2, 5);
        commit(wal, 2, 5);
    });
}

#[test]
fn a_second_record_of_a_snapshot_keeps_the_entries_that_continue_it() {
    assert_restart("from 5: 2 1 5; 2/6:0", |wal| {
        append(wal, 1, 1..=7, 2);
        record(wal, 2, 5);
        commit(wal, 2, 5);
        append(wal, 2, 6..=6, 5);
        record(wal, 2, 5);
    });
}

/// Writes a leader's snapshot at index 50, restarts, and begins a segment without any entry.
fn rolled_after_restart() -> MemDisk {
    let disk = disk();
    let mut wal = create(&disk, 4096);
    append(&mut wal, 1, 1..=3, 3);
    record(&mut wal, 2, 50);
    commit(&mut wal, 2, 50);
    drop(wal);
    let (mut wal, _) = Wal::open(disk.clone(), dir(), &snapshot(2, 50), options(1)).expect("open");
    commit(&mut wal, 3, 50);
    append(&mut wal, 3, 51..=52, 51);
    disk
}

#[test]
fn a_segment_after_a_restart_is_named_above_the_snapshot() {
    let second = segments(&rolled_after_restart()).swap_remove(1);
    assert_eq!(second, dir().join(format!("{:016x}-{:016x}.wal", 1, 51)));
}

/// etcd names that segment after the last entry that it has read.
#[test]
fn a_record_is_found_before_a_segment_that_is_named_below_it() {
    let disk = rolled_after_restart();
    let low_name = dir().join(format!("{:016x}-{:016x}.wal", 1, 4));
    disk.rename(&segments(&disk)[1], &low_name).expect("renamed");
    assert_eq!(restart(&disk), "from 50: 3 1 51; 3/51:0 3/52:0");
}

#[test]
fn a_purge_after_closing_keeps_a_record_before_a_segment_that_is_named_below_it() {
    for newer_snapshot in [None, Some(52)] {
        let disk = rolled_after_restart();
        let low_name = dir().join(format!("{:016x}-{:016x}.wal", 1, 4));
        disk.rename(&segments(&disk)[1], &low_name).expect("renamed");
        let reading = Reading::at(&disk, dir(), &snapshot(2, 50)).expect("read");
        let (mut wal, _) =
            Wal::open_after(disk.clone(), dir(), reading, options(4096)).expect("opened");
        commit(&mut wal, 3, 52);
        if let Some(index) = newer_snapshot {
            record(&mut wal, 3, index);
        }
        let limit = wal.purge_limit();
        wal.close().expect("closed");
        let is_purged = wal::purge_oldest(&disk, dir(), limit).expect("no fault");
        assert_eq!(is_purged, newer_snapshot.is_some());
        let contents = restart(&disk);
        let start = newer_snapshot.unwrap_or(50);
        assert!(contents.starts_with(&format!("from {start}: 3 1 52")), "{contents}");
    }
}

/// etcd starts from an interrupted snapshot once it is committed, and purges what lies before it.
#[test]
fn an_interrupted_snapshot_is_used_if_the_entries_of_the_older_one_are_purged() {
    let disk = disk();
    let mut wal = create(&disk, 1);
    append(&mut wal, 1, 1..=4, 3);
    record(&mut wal, 1, 3);
    record(&mut wal, 2, 8);
    append(&mut wal, 2, 5..=6, 6);
    append(&mut wal, 2, 7..=9, 9);
    drop(wal);
    disk.remove(&segments(&disk)[0]).expect("removed");
    assert_eq!(restart(&disk), "from 8: 2 1 9; 2/9:0");
}

/// A file system may keep any subset of the removals since the last fsync of their directory.
#[test]
fn a_power_failure_during_a_purge_leaves_no_gap() {
    let disk = disk();
    let mut wal = create(&disk, 1);
    fill(&mut wal, 1, 1..=8, 10);
    wal.release(8);
    disk.record();
    assert_eq!(wal::purge(&disk, dir(), 6).expect("purged").len(), 3);
    assert!(wal::purge_oldest(&disk, dir(), 8).expect("purged"));
    for moment in disk.recorded() {
        let removals = moment.unsynced().into_iter().filter(|operation| operation.is_name);
        assert!(removals.count() <= 1, "after {} operations", moment.operations());
    }
}

//! A WAL that is read first and opened later.

use platform::MemDisk;
use raft::EntryId;
use wal::{Reading, SnapshotRecord, Wal};

use crate::support::*;

const SEGMENT_BYTES: u64 = 1000;

#[test]
fn opening_finds_all_that_was_written_after_the_reading() {
    let start = SnapshotRecord::default();
    for last in 3..20 {
        let disk = disk();
        let mut wal = create(&disk, SEGMENT_BYTES);
        fill(&mut wal, 1, 1..=3, 100);
        let reading = Reading::at(&disk, dir(), &start).expect("read");
        fill(&mut wal, 1, 4..=last, 100);
        drop(wal);
        let (mut wal, replay) =
            Wal::open_after(disk.clone(), dir(), reading, options(SEGMENT_BYTES)).expect("opened");
        assert_eq!((replay.entries.len() as u64, replay.hard_state.commit), (last, last));
        fill(&mut wal, 1, last + 1..=20, 100);
        assert_eq!(wal::open_for_read(&disk, dir(), &start).expect("read").entries.len(), 20);
    }
}

/// A WAL with a committed snapshot at index 20, and entries up to 30.
fn with_snapshot(disk: &MemDisk) -> Wal<MemDisk> {
    let mut wal = create(disk, SEGMENT_BYTES);
    fill(&mut wal, 2, 1..=20, 100);
    wal.save_snapshot(&snapshot(2, 20)).expect("saved");
    wal.release(20);
    fill(&mut wal, 2, 21..=30, 100);
    wal
}

#[test]
fn only_the_newest_valid_snapshot_is_read_without_the_older_segments() {
    let is_newest = |disk: &MemDisk, term, index| {
        Reading::at_newest(disk, dir(), EntryId { term, index }).is_some()
    };
    let disk = disk();
    let mut wal = with_snapshot(&disk);
    assert!(!is_newest(&disk, 2, 20), "the first segment tells how the cluster began");
    wal::purge(&disk, dir(), 1).expect("purged");
    assert!(is_newest(&disk, 2, 20));
    assert!(!is_newest(&disk, 3, 20) && !is_newest(&disk, 2, 25));

    // This record is not committed, and then the log goes on without it.
    wal.save_snapshot(&snapshot(2, 35)).expect("saved");
    assert!(is_newest(&disk, 2, 20) && !is_newest(&disk, 2, 35));
    fill(&mut wal, 2, 31..=50, 100);
    assert!(is_newest(&disk, 2, 20) && !is_newest(&disk, 2, 35));

    wal.save_snapshot(&snapshot(2, 45)).expect("saved");
    assert!(!is_newest(&disk, 2, 20) && is_newest(&disk, 2, 45));
}

//! What a restart finds after a torn save, for each kind of content that relies on its hard state.

use platform::{MemDisk, Moment};
use raft::{Entry, EntryType, HardState};
use wal::{Replay, Wal};

use crate::support::{create, dir, disk, entry, fill, options, snapshot, state, text};

const SEGMENT_BYTES: u64 = 64 << 10;
const UNCHANGED: HardState = HardState { term: 0, vote: 0, commit: 0 };

/// The contents of a save, and the index of the leader's snapshot before it.
struct Save {
    snapshot: Option<u64>,
    entries: Vec<Entry>,
    state: HardState,
}

fn entries(term: u64, first: u64) -> Vec<Entry> {
    (first..first + 3).map(|index| entry(term, index, vec![7; 600])).collect()
}

fn changes(term: u64, first: u64) -> Vec<Entry> {
    let change = |entry| Entry { entry_type: EntryType::ConfChange, ..entry };
    entries(term, first).into_iter().map(change).collect()
}

/// A WAL with the entries 1 to 6 of term 2, of which two are committed.
fn used_wal(disk: &MemDisk, segment_bytes: u64) -> Wal<MemDisk> {
    let mut wal = create(disk, segment_bytes);
    fill(&mut wal, 2, 1..=2, 10);
    let uncommitted: Vec<_> = (3..=6).map(|index| entry(2, index, "old")).collect();
    wal.save(&UNCHANGED, &uncommitted, true).expect("saved");
    wal
}

/// Opens the WAL at its newest snapshot, and returns the index of that too.
fn restart(disk: &MemDisk) -> (u64, Wal<MemDisk>, Replay) {
    let newest = wal::valid_snapshots(disk, dir()).expect("readable").pop().expect("a snapshot");
    let opened = Wal::open(disk.clone(), dir(), &newest, options(SEGMENT_BYTES));
    let (wal, replay) = opened.expect("a tear is no corruption");
    (newest.index, wal, replay)
}

fn contents(disk: &MemDisk) -> String {
    let (snapshot, _, replay) = restart(&disk.crashed());
    format!("{snapshot}: {}", text(&replay))
}

/// The disks that a power failure can leave: one for each subset of the unsynced sectors.
fn images(moment: &Moment) -> impl Iterator<Item = MemDisk> {
    let unsynced = moment.unsynced().into_iter();
    let sectors = unsynced.flat_map(|op| (0..op.sectors).map(move |sector| (op.operation, sector)));
    let sectors: Vec<_> = sectors.collect();
    (0..1_u32 << sectors.len()).map(move |subset| {
        moment.crashed(|operation, sector| {
            let position = sectors.iter().position(|known| *known == (operation, sector));
            position.is_some_and(|position| subset >> position & 1 == 1)
        })
    })
}

fn check_atomic(disk: &MemDisk, mut wal: Wal<MemDisk>, save: &Save) {
    let before = contents(disk);
    disk.record();
    if let Some(index) = save.snapshot {
        wal.save_snapshot(&snapshot(save.state.term, index)).expect("saved");
    }
    wal.save(&save.state, &save.entries, true).expect("saved");
    let after = contents(disk);
    assert_ne!(before, after);
    for image in disk.recorded().iter().flat_map(images) {
        let found = contents(&image);
        assert!(found == before || found == after, "{found} is neither {before} nor {after}");
    }
}

#[test]
fn entries_that_rely_on_their_hard_state_are_saved_atomically() {
    let saves = [
        Save { snapshot: None, entries: changes(2, 7), state: state(2, 1, 8) },
        Save { snapshot: None, entries: entries(3, 7), state: state(3, 0, 2) },
        Save { snapshot: None, entries: entries(3, 4), state: state(3, 0, 6) },
        Save { snapshot: Some(20), entries: entries(2, 21), state: state(2, 1, 20) },
        Save { snapshot: Some(5), entries: entries(3, 6), state: state(3, 0, 7) },
    ];
    // The save fills the smaller segment.
    for segment_bytes in [2 << 10, SEGMENT_BYTES] {
        for save in &saves {
            let disk = disk();
            check_atomic(&disk, used_wal(&disk, segment_bytes), save);
        }
        let bootstrap = Save { snapshot: None, entries: changes(1, 1), state: state(1, 0, 3) };
        let disk = disk();
        check_atomic(&disk, create(&disk, segment_bytes), &bootstrap);
    }
}

#[test]
fn an_ordinary_save_takes_one_write_and_one_fsync() {
    let disk = disk();
    let mut wal = used_wal(&disk, SEGMENT_BYTES);
    let before = disk.operations();
    wal.save(&state(2, 1, 9), &entries(2, 7), true).expect("saved");
    assert_eq!(disk.operations() - before, 2);
}

/// etcd writes the same records without that care, so its WAL can end after any of the entries.
#[test]
fn a_lost_hard_state_is_completed_from_the_entries() {
    let cases = [
        (None, entry(3, 4, ""), "0: 3 0 2; 2/1:10 2/2:10 2/3:3 3/4:0"),
        (Some(snapshot(2, 20)), entry(2, 21, ""), "20: 2 1 20; 2/21:0"),
        (Some(snapshot(3, 20)), entry(4, 21, ""), "20: 4 0 20; 4/21:0"),
        // The snapshot has replaced a conflicting log, so there is no gap.
        (Some(snapshot(3, 5)), entry(3, 6, ""), "5: 3 0 5; 3/6:0"),
        // The member has restarted without the snapshot, and has continued its own log.
        (Some(snapshot(3, 3)), entry(2, 4, ""), "0: 2 1 2; 2/1:10 2/2:10 2/3:3 2/4:0"),
    ];
    for (record, first, expected) in cases {
        let disk = disk();
        let mut wal = used_wal(&disk, SEGMENT_BYTES);
        record.iter().for_each(|record| wal.save_snapshot(record).expect("saved"));
        wal.save(&UNCHANGED, &[first], true).expect("saved");
        drop(wal);
        assert_eq!(contents(&disk), expected);

        // A tool that only lists the records, like etcd, now finds that hard state.
        let (index, _, replay) = restart(&disk);
        let (stored, _) = wal::read_until_damage(&disk.crashed(), dir(), index).expect("readable");
        assert_eq!(stored.hard_state, replay.hard_state);
    }
}

#[test]
fn a_first_snapshot_is_completed_but_a_bootstrap_is_not() {
    let joiner = disk();
    let mut wal = create(&joiner, SEGMENT_BYTES);
    wal.save_snapshot(&snapshot(2, 20)).expect("saved");
    wal.save(&UNCHANGED, &[entry(2, 21, "")], true).expect("saved");
    assert_eq!(contents(&joiner), "20: 2 0 20; 2/21:0");

    let founder = disk();
    create(&founder, SEGMENT_BYTES).save(&UNCHANGED, &changes(1, 1)[..2], true).expect("saved");
    assert_eq!(contents(&founder), "0: 0 0 0; 1/1:600 1/2:600");
}

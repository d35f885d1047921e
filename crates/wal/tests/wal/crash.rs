//! Power failures at every operation, torn writes at every byte and sector, and changed bits.

use std::io::ErrorKind;
use std::path::PathBuf;

use platform::{Fault, MemDisk};
use proptest::prelude::{Strategy, any, prop, prop_assert, prop_assert_eq, proptest};
use raft::{Entry, HardState};
use wal::{Error, Options, Wal};

use crate::support::{
    METADATA, create, dir, disk, disk_with, entry, files, fill, open, options, read_file, segments,
    snapshot, state,
};

const SECTOR: usize = 512;

/// The arguments of one call of `save`.
#[derive(Clone, Debug)]
struct Save {
    state: HardState,
    entries: Vec<Entry>,
}

/// Generates saves with consecutive entries, whose sizes make records end anywhere in a sector.
/// Data is never zero, so a zeroed sector is always a change.
fn saves(count: usize) -> impl Strategy<Value = Vec<Save>> {
    let sizes = prop::collection::vec(prop::collection::vec(0_usize..1500, 0..5), 1..=count);
    (sizes, prop::collection::vec(any::<bool>(), count)).prop_map(|(sizes, has_state)| {
        let mut index = 0;
        let mut saves = Vec::new();
        for (save, sizes) in sizes.into_iter().enumerate() {
            let commit = index;
            let entries: Vec<Entry> = sizes
                .into_iter()
                .map(|size| {
                    index += 1;
                    entry(3, index, vec![0x55 ^ index as u8 | 1; size])
                })
                .collect();
            let state = if entries.is_empty() || has_state[save] {
                state(3, 1 + save as u64, commit)
            } else {
                HardState::default()
            };
            saves.push(Save { state, entries });
        }
        saves
    })
}

/// Saves of one entry each.
fn single_saves(count: u64) -> Vec<Save> {
    let save = |index| Save {
        state: state(1, 1, index - 1),
        entries: vec![entry(1, index, vec![index as u8; 700])],
    };
    (1..=count).map(save).collect()
}

fn save(wal: &mut Wal<MemDisk>, save: &Save) -> Result<(), Error> {
    wal.save(&save.state, &save.entries, true)
}

fn entries(saves: &[Save]) -> Vec<Entry> {
    saves.iter().flat_map(|save| save.entries.iter().cloned()).collect()
}

/// Checks that the WAL holds all entries of `synced`, followed by none, some or all of those of
/// `rest`, in order.
fn check(replayed: &[Entry], synced: &[Save], rest: &[Save]) -> Result<(), String> {
    let required_entries = entries(synced);
    let possible_entries = entries(&[synced, rest].concat());
    if replayed.len() < required_entries.len() {
        return Err(format!(
            "lost: {} of {} synced entries",
            required_entries.len() - replayed.len(),
            required_entries.len()
        ));
    }
    if possible_entries.get(..replayed.len()) != Some(replayed) {
        return Err("entries that were never saved".to_owned());
    }
    Ok(())
}

/// Checks that an opened WAL can be appended to and read again.
fn check_appendable(disk: &MemDisk, options: Options) -> Result<(), String> {
    let from = wal::SnapshotRecord::default();
    let open = || Wal::open(disk.clone(), dir(), &from, options).map_err(|err| err.to_string());
    let (mut wal, replay) = open()?;
    let next = replay.entries.last().map_or(1, |entry| entry.index + 1);
    wal.save(&state(9, 9, next), &[entry(9, next, "after")], true)
        .map_err(|err| err.to_string())?;
    drop(wal);
    let (_, again) = open()?;
    if again.is_repaired || again.entries.len() != replay.entries.len() + 1 {
        return Err("the log is not whole after a repair".to_owned());
    }
    Ok(())
}

/// Runs saves until the disk fails; returns how many were acknowledged.
fn run(disk: &MemDisk, saves: &[Save], options: Options, prepares: bool) -> usize {
    let Ok(mut wal) = Wal::create(disk.clone(), dir(), &METADATA, options) else { return 0 };
    for (done, one) in saves.iter().enumerate() {
        let prepared = if prepares { wal.prepare_next() } else { Ok(()) };
        if prepared.and_then(|()| save(&mut wal, one)).is_err() {
            return done;
        }
    }
    saves.len()
}

/// The power fails before each disk operation in turn, from the creation of the WAL until it has
/// several segments. Acknowledged entries survive.
#[test]
fn power_fails_at_every_operation() {
    let saves = single_saves(24);
    for prepares in [false, true] {
        let intact = disk();
        assert_eq!(run(&intact, &saves, options(4096), prepares), saves.len());
        let first = disk().operations();
        for after in 0..intact.operations() - first {
            let disk = disk();
            disk.set_fault(Some(Fault { after, error: ErrorKind::Other }));
            let acked = run(&disk, &saves, options(4096), prepares);
            let disk = disk.crashed();
            if acked == 0 && !wal::exists(&disk, dir()).expect("no fault") {
                drop(create(&disk, 4096));
                continue;
            }
            let (_, replay) = open(&disk, 4096)
                .unwrap_or_else(|err| panic!("operation {after}, {acked} saved: {err}"));
            check(&replay.entries, &saves[..acked], &saves[acked..])
                .unwrap_or_else(|err| panic!("operation {after}, {acked} saved: {err}"));
            check_appendable(&disk, options(4096)).unwrap_or_else(|err| panic!("{after}: {err}"));
        }
    }
}

/// A process is killed at any disk operation, so that its last writes are only in the page cache;
/// the next process reads them, and then the power fails. Everything that the second process has
/// read must survive.
#[test]
fn what_a_restart_has_read_survives_a_power_failure() {
    let saves = single_saves(12);
    let intact = disk();
    run(&intact, &saves, options(4096), true);
    let mut restarts = 0;
    for after in 0..intact.operations() {
        let disk = disk();
        disk.set_fault(Some(Fault { after, error: ErrorKind::Other }));
        run(&disk, &saves, options(4096), true);
        disk.set_fault(None);
        if !wal::exists(&disk, dir()).expect("no fault") {
            continue;
        }
        let (wal, read) = open(&disk, 4096).expect("a kill leaves a log");
        drop(wal);
        let (_, remaining) = open(&disk.crashed(), 4096).expect("so does a power failure");
        assert_eq!(read.entries, remaining.entries, "operation {after}");
        assert_eq!(read.hard_state, remaining.hard_state, "operation {after}");
        restarts += 1;
    }
    assert!(restarts > 20, "{restarts}");
}

/// Saves `synced`, then `last`. Returns all segments before the last save, and the last segment
/// after it.
fn before_and_after(synced: &[Save], last: &Save) -> (Vec<(PathBuf, Vec<u8>)>, Vec<u8>) {
    let disk = disk();
    let mut wal = create(&disk, 64 << 10);
    for one in synced {
        save(&mut wal, one).expect("saved");
    }
    let before = files(&disk);
    save(&mut wal, last).expect("saved");
    let after = read_file(&disk, segments(&disk).last().expect("a segment"));
    (before, after)
}

fn end_of(bytes: &[u8]) -> usize {
    bytes.iter().rposition(|&byte| byte != 0).map_or(0, |last| last + 1)
}

fn reopen(files: &[(PathBuf, Vec<u8>)], tail: Vec<u8>) -> (MemDisk, Result<wal::Replay, Error>) {
    let mut files = files.to_vec();
    files.last_mut().expect("a segment").1 = tail;
    let disk = disk_with(&files);
    let result = open(&disk, 64 << 10).map(|(_, replay)| replay);
    (disk, result)
}

/// The file is truncated at each byte of the last save (etcd issue 15068).
#[test]
fn the_file_is_truncated_at_every_byte() {
    let synced = [Save { state: state(1, 1, 0), entries: vec![entry(1, 1, vec![7; 300])] }];
    let last = Save {
        state: state(1, 1, 1),
        entries: vec![entry(1, 2, vec![8; 40]), entry(1, 3, ""), entry(1, 4, vec![9; 600])],
    };
    let (before, after) = before_and_after(&synced, &last);
    let synced_end = end_of(&before[0].1).next_multiple_of(8);
    let mut repaired = 0;
    for truncated_len in synced_end..=end_of(&after) {
        let (disk, result) = reopen(&before, after[..truncated_len].to_vec());
        let replay = result.unwrap_or_else(|err| panic!("cut at {truncated_len}: {err}"));
        check(&replay.entries, &synced, std::slice::from_ref(&last))
            .unwrap_or_else(|err| panic!("cut at {truncated_len}: {err}"));
        if replay.is_repaired {
            repaired += 1;
            let broken = before[0].0.with_extension("wal.broken");
            assert_eq!(
                read_file(&disk, &broken),
                after[..truncated_len],
                "the file is kept as it was"
            );
        }
        check_appendable(&disk, options(64 << 10))
            .unwrap_or_else(|err| panic!("cut at {truncated_len}: {err}"));
    }
    assert!(repaired > 500, "{repaired}");
}

#[test]
fn a_torn_write_is_repaired_on_a_disk_without_space_for_a_copy() {
    let save = |index| Save { state: state(1, 1, 0), entries: vec![entry(1, index, vec![7; 300])] };
    let (mut files, after) = before_and_after(&[save(1)], &save(2));
    files[0].1 = after[..end_of(&after) - 100].to_vec();
    let disk = disk_with(&files);
    disk.set_capacity(Some(disk.used() + 100));
    let (_, replay) = open(&disk, 64 << 10).expect("opened");
    assert_eq!((replay.is_repaired, replay.entries.len()), (true, 1));
    assert!(disk.used() < files[0].1.len() as u64, "a part of the copy has stayed");
}

/// The header of a segment is fsynced before the segment is renamed into place, so truncation there
/// is corruption.
#[test]
fn a_truncated_header_is_rejected() {
    let disk = disk();
    drop(create(&disk, 64 << 10));
    let before = files(&disk);
    let head = end_of(&before[0].1).next_multiple_of(8);
    for truncated_len in 0..head {
        let (_, result) = reopen(&before, before[0].1[..truncated_len].to_vec());
        assert!(result.is_err(), "cut at {truncated_len}");
    }
}

/// Truncation of a segment other than the last one is corruption, not a torn tail.
#[test]
fn corruption_of_an_older_segment() {
    let disk = disk();
    let mut wal = create(&disk, 4096);
    fill(&mut wal, 1, 1..=10, 700);
    drop(wal);
    let files = files(&disk);
    assert_eq!(files.len(), 2);
    for truncated_len in (0..files[0].1.len()).step_by(7) {
        let mut corrupted = files.clone();
        corrupted[0].1.truncate(truncated_len);
        let err = open(&disk_with(&corrupted), 4096).expect_err("refused").to_string();
        assert!(
            err.contains(".wal' at position: ") || err.starts_with("wal: "),
            "{truncated_len}: {err}"
        );
    }
}

proptest! {
    /// Random sectors of the last save are missing (etcd issues 5230, 11488).
    #[test]
    fn sectors_of_the_last_save_are_missing(saves in saves(6), missing in any::<u64>()) {
        let (last, synced) = saves.split_last().expect("one at least");
        let (before, after) = before_and_after(synced, last);
        let first = end_of(&before[0].1) / SECTOR;
        let mut torn = after.clone();
        for sector in first..=end_of(&after) / SECTOR {
            if missing >> (sector % 64) & 1 == 1 {
                let range = sector * SECTOR..(sector + 1) * SECTOR;
                torn[range.clone()].copy_from_slice(&before[0].1[range]);
            }
        }
        let (disk, result) = reopen(&before, torn);
        let replay = result.map_err(|err| proptest::test_runner::TestCaseError::fail(err.to_string()))?;
        prop_assert_eq!(check(&replay.entries, synced, std::slice::from_ref(last)), Ok(()));
        prop_assert_eq!(check_appendable(&disk, options(64 << 10)), Ok(()));
    }

    /// A flipped bit anywhere in the WAL is either detected or has no effect.
    #[test]
    fn a_changed_bit(saves in saves(8), at in any::<prop::sample::Index>(), bit in 0_u32..8) {
        let disk = disk();
        let mut wal = create(&disk, 64 << 10);
        for one in &saves {
            save(&mut wal, one).expect("saved");
        }
        drop(wal);
        let before = files(&disk);
        let mut corrupted = before[0].1.clone();
        let at = at.index(end_of(&corrupted));
        corrupted[at] ^= 1_u8 << bit;
        let (_, result) = reopen(&before, corrupted);
        if let Ok(replay) = result {
            let is_complete = replay.entries == entries(&saves);
            prop_assert!(is_complete && !replay.is_repaired, "lost in silence: bit {} of {}", bit, at);
        }
    }

    /// A sector in the middle becomes zero. The later saves prove that it had been fsynced, so the
    /// WAL is rejected.
    #[test]
    fn a_lost_sector(saves in saves(8), at in any::<prop::sample::Index>()) {
        let disk = disk();
        let mut wal = create(&disk, 64 << 10);
        for one in &saves {
            save(&mut wal, one).expect("saved");
        }
        wal.save_snapshot(&snapshot(3, 1)).expect("saved");
        wal.save(&state(3, 99, 1), &[], true).expect("saved");
        wal.save(&state(3, 100, 1), &[], true).expect("saved");
        drop(wal);
        let before = files(&disk);
        let mut corrupted = before[0].1.clone();
        // The three records after the saves take less than two sectors and stay intact.
        let sectors = end_of(&corrupted).saturating_sub(2 * SECTOR) / SECTOR;
        if sectors == 0 {
            return Ok(());
        }
        let sector = at.index(sectors);
        corrupted[sector * SECTOR..(sector + 1) * SECTOR].fill(0);
        let (_, result) = reopen(&before, corrupted);
        prop_assert!(result.is_err(), "sector {} of {} was not missed", sector, sectors);
    }

    /// Random bytes never cause a panic, whatever length they declare (CVE-2020-15106).
    #[test]
    fn random_bytes(
        tail in prop::collection::vec(any::<u8>(), 0..300),
        length in any::<u64>(),
        has_length in any::<bool>(),
    ) {
        let disk = disk();
        drop(create(&disk, 4096));
        let before = files(&disk);
        let end = end_of(&before[0].1).next_multiple_of(8);
        let mut bytes = before[0].1[..end].to_vec();
        if has_length {
            bytes.extend_from_slice(&length.to_le_bytes());
        }
        bytes.extend_from_slice(&tail);
        let (disk, result) = reopen(&before, bytes);
        if let Ok(replay) = result {
            prop_assert!(replay.entries.is_empty());
        }
        let _ = wal::valid_snapshots(&disk, dir());
    }
}

/// Extreme lengths in the frames of records that are missing.
#[test]
fn declared_lengths() {
    let disk = disk();
    drop(create(&disk, 4096));
    let before = files(&disk);
    let end = end_of(&before[0].1).next_multiple_of(8);
    let open_with = |length: u64| {
        let mut bytes = before[0].1.clone();
        bytes[end..end + 8].copy_from_slice(&length.to_le_bytes());
        reopen(&before, bytes).1
    };
    for length in [1, 7, 8, 4000, 4096, 1 << 31, (1 << 56) - 1, u64::MAX, i64::MAX as u64] {
        // The record's own bytes are zeros, which a crash explains.
        let replay = open_with(length).unwrap_or_else(|err| panic!("{length:x}: {err}"));
        assert!(replay.is_repaired && replay.entries.is_empty(), "{length:x}");
    }
    // No member writes a frame with padding but without a record.
    for length in [1 << 63, 0x87 << 56] {
        assert!(open_with(length).is_err(), "{length:x}");
    }
}

/// A torn record whose value contains a valid WAL is not mistaken for corruption.
#[test]
fn a_wal_within_a_value() {
    let inner = disk();
    let mut wal = create(&inner, 64 << 10);
    for index in 1..=3 {
        wal.save(&state(1, 1, index), &[entry(1, index, "inner")], true).expect("saved");
    }
    drop(wal);
    let bytes = files(&inner).remove(0).1;
    let value = bytes[..end_of(&bytes)].to_vec();

    let last = Save { state: state(1, 1, 0), entries: vec![entry(1, 1, value.repeat(5))] };
    let (before, after) = before_and_after(&[], &last);
    let start = end_of(&before[0].1).next_multiple_of(8);
    for truncated_len in start + 64..end_of(&after) {
        let (_, result) = reopen(&before, after[..truncated_len].to_vec());
        let replay = result.unwrap_or_else(|err| panic!("cut at {truncated_len}: {err}"));
        assert!(replay.is_repaired || replay.entries.len() == 1);
    }
}

#[test]
fn truncated_records_do_not_reappear_after_new_writes() {
    let disk = disk();
    let mut wal = create(&disk, 8192);
    wal.save(&state(1, 1, 1), &[entry(1, 1, "first")], true).expect("saved");
    disk.record();
    wal.save(&state(1, 1, 1), &[entry(1, 2, vec![7; 900])], true).expect("saved");
    drop(wal);
    // That write was never fsynced, and only its last sector has reached the disk.
    let crash_points = disk.recorded();
    let written = crash_points
        .iter()
        .find(|crash_point| crash_point.unsynced().iter().any(|one| one.sectors > 1));
    let written = written.expect("a write of some sectors");
    let last = written.unsynced().last().copied().expect("the write");
    let disk = written.crashed(|at, sector| at == last.operation && sector + 1 == last.sectors);

    let (mut wal, replay) = open(&disk, 8192).expect("there is no second entry");
    assert_eq!(replay.entries.len(), 1);
    let opened = disk.operations();
    disk.record();
    wal.save(&state(2, 1, 1), &[entry(2, 2, vec![8; 850])], true).expect("saved");
    drop(wal);
    for crash_point in disk.recorded() {
        let disk = crash_point.crashed(|at, _| at > opened);
        open(&disk, 8192).expect("only what was written since is on disk");
    }
}

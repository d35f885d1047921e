//! Flips each bit in the frames and headers of records. The checksum covers only the data of a
//! record, so a changed type or length must be detected in other ways.

use std::ops::Range;
use std::path::PathBuf;

use platform::MemDisk;
use raft::{Entry, EntryType, HardState};
use wal::{Replay, SnapshotRecord, Wal};

use crate::support::{
    create, dir, disk, disk_with, entry, files, open, options, snapshot, state, text,
};

const SEGMENT_BYTES: u64 = 640;
/// Member IDs are hashes; a small number could be mistaken for a term.
const ID: u64 = 0x8e9e_05c5_2164_694d;

enum Step {
    Save(HardState, Vec<Entry>),
    Snapshot(SnapshotRecord),
}

/// The writes of a member: the initial members, an election, entries with and without data, a
/// snapshot, and a term in which it has not voted. Each kind of record is the last one of some
/// prefix of these steps.
fn history() -> Vec<Step> {
    let bootstrap_entry =
        |index| Entry { entry_type: EntryType::ConfChange, ..entry(1, index, "founder") };
    vec![
        Step::Save(state(1, ID, 3), (1..=3).map(bootstrap_entry).collect()),
        Step::Save(state(2, ID, 3), vec![entry(2, 4, "")]),
        Step::Save(HardState::default(), vec![entry(2, 5, vec![5; 100])]),
        Step::Save(state(2, ID, 5), Vec::new()),
        Step::Snapshot(snapshot(2, 5)),
        Step::Save(state(3, 0, 5), vec![entry(3, 6, "")]),
        Step::Save(state(3, 0, 6), vec![entry(3, 7, vec![7; 30]), entry(3, 8, vec![8; 300])]),
        Step::Save(state(3, 0, 8), Vec::new()),
        Step::Save(state(4, ID, 8), vec![entry(4, 9, vec![9; 200])]),
        Step::Save(HardState::default(), vec![entry(4, 10, "")]),
    ]
}

fn written(steps: &[Step]) -> Vec<(PathBuf, Vec<u8>)> {
    let disk = disk();
    let mut wal = create(&disk, SEGMENT_BYTES);
    for step in steps {
        match step {
            Step::Save(state, entries) => wal.save(state, entries, true),
            Step::Snapshot(snapshot) => wal.save_snapshot(snapshot),
        }
        .expect("written");
    }
    drop(wal);
    files(&disk)
}

/// Returns the positions of the records' frames and headers, without the data.
fn header_ranges(segment: &[u8]) -> Vec<Range<usize>> {
    let mut header_ranges = Vec::new();
    let mut at = 0;
    while let Some(length) = segment.get(at..).and_then(|rest| rest.first_chunk::<8>()) {
        let field = u64::from_le_bytes(*length);
        let record = field as usize & ((1 << 32) - 1);
        if record == 0 {
            break;
        }
        // Type, checksum, tag and length of the data.
        header_ranges.push(at..at + 8 + record.min(11));
        at = (at + 8 + record).next_multiple_of(8);
    }
    header_ranges
}

/// Returns everything that startup reads from a WAL, and checks that the WAL can then be continued.
fn read(disk: &MemDisk, from: &SnapshotRecord) -> Result<(Replay, Vec<SnapshotRecord>), String> {
    let snapshots = wal::valid_snapshots(disk, dir()).map_err(|err| err.to_string())?;
    let read_only_replay = wal::open_for_read(disk, dir(), from).map_err(|err| err.to_string())?;
    let opened = Wal::open(disk.clone(), dir(), from, options(SEGMENT_BYTES));
    let (mut wal, replay) = opened.map_err(|err| err.to_string())?;
    assert_eq!(text(&read_only_replay), text(&replay));
    let index = replay.entries.last().map_or(from.index, |last| last.index) + 1;
    // The second entry begins a new segment.
    for index in [index, index + 1] {
        let entries = [entry(5, index, vec![1; 700])];
        wal.save(&state(5, ID, index - 1), &entries, true).map_err(|err| err.to_string())?;
    }
    drop(wal);
    let again = wal::open_for_read(disk, dir(), from).map_err(|err| err.to_string())?;
    assert_eq!(again.entries.last().map(|last| last.index), Some(index + 1));
    assert_eq!(again.entries.len(), replay.entries.len() + 2);
    Ok((replay, snapshots))
}

#[test]
fn a_changed_bit_in_a_header_is_detected_or_has_no_effect() {
    let steps = history();
    let mut undetected = Vec::new();
    let mut checked_count = 0;
    for len in 1..=steps.len() {
        let files = written(&steps[..len]);
        let mut starts = vec![SnapshotRecord::default()];
        starts.extend(steps[..len].iter().filter_map(|step| match step {
            Step::Snapshot(snapshot) => Some(snapshot.clone()),
            Step::Save(..) => None,
        }));
        for from in starts {
            let intact = read(&disk_with(&files), &from).expect("nothing is wrong");
            for segment in 0..files.len() {
                for at in header_ranges(&files[segment].1).into_iter().flatten() {
                    for bit in 0..8 {
                        let mut corrupted = files.clone();
                        corrupted[segment].1[at] ^= 1 << bit;
                        checked_count += 1;
                        if let Ok(replayed) = read(&disk_with(&corrupted), &from)
                            && replayed != intact
                        {
                            let expected = text(&intact.0);
                            let actual = text(&replayed.0);
                            let location =
                                format!("{len} steps, from {}, {segment}:{at}.{bit}", from.index);
                            undetected.push(format!("{location}: {expected}\n  as {actual}"));
                        }
                    }
                }
            }
        }
    }
    assert!(checked_count > 10_000, "{checked_count}");
    assert!(
        undetected.is_empty(),
        "{} of {checked_count}:\n{}",
        undetected.len(),
        undetected.join("\n")
    );
}

/// The types of the first two records are changed, which leaves a segment without its header.
#[test]
fn a_segment_begins_with_its_header() {
    let files = written(&history()[..1]);
    for (number, byte) in [(0, 5), (1, 3), (1, 5)] {
        let mut corrupted = files.clone();
        let head = header_ranges(&corrupted[0].1)[number].clone();
        // The type follows the frame's length and the tag of the field.
        corrupted[0].1[head.start + 9] = byte;
        let err = open(&disk_with(&corrupted), SEGMENT_BYTES).expect_err("refused").to_string();
        assert!(err.starts_with("wal: a segment must begin with"), "{err}");
    }
}

/// A WAL whose last write is `step`, and the positions of that write's bytes.
fn with_last_write(step: Step) -> (Vec<(PathBuf, Vec<u8>)>, Range<usize>) {
    let mut steps = vec![Step::Save(state(2, ID, 0), vec![entry(2, 1, "acknowledged")])];
    let end = |files: &[(PathBuf, Vec<u8>)]| {
        let last = header_ranges(&files[0].1).pop().expect("a record").start;
        last + 8 + usize::from(files[0].1[last])
    };
    let start = end(&written(&steps)).next_multiple_of(8);
    steps.push(step);
    let files = written(&steps);
    let bytes = start..end(&files);
    (files, bytes)
}

fn last_writes() -> [Step; 4] {
    [
        Step::Save(HardState::default(), vec![entry(2, 2, vec![7; 200])]),
        Step::Save(HardState::default(), vec![entry(2, 2, [&b"value"[..], &[0; 30]].concat())]),
        Step::Save(state(3, ID, 0), Vec::new()),
        Step::Save(state(3, ID, 3), vec![entry(3, 2, "a"), entry(3, 3, "ends in 7")]),
    ]
}

#[test]
fn a_write_that_ends_within_a_sector_is_truncated() {
    for step in last_writes() {
        let (files, bytes) = with_last_write(step);
        for cut in bytes.clone() {
            let mut torn = files.clone();
            torn[0].1[cut..].fill(0);
            let record_end = header_ranges(&files[0].1)
                .iter()
                .map(|header| header.start + 8 + usize::from(files[0].1[header.start]))
                .find(|end| *end > cut);
            let lost = &files[0].1[cut..record_end.expect("a record")];
            // The loss of one bit is indistinguishable from corruption.
            if lost.iter().map(|byte| byte.count_ones()).sum::<u32>() != 1 {
                let (_, replay) = open(&disk_with(&torn), SEGMENT_BYTES)
                    .unwrap_or_else(|err| panic!("{cut} of {bytes:?}: {err}"));
                assert_eq!(replay.entries[0].data, "acknowledged");
            }
        }
    }
}

#[test]
fn a_changed_byte_in_the_last_record_is_refused_even_if_that_ends_in_zeros() {
    for step in last_writes() {
        let (files, bytes) = with_last_write(step);
        let data = header_ranges(&files[0].1).pop().expect("a record").end..bytes.end;
        for at in data {
            for mask in [1, 2, 0x10, 0x80, 0x5a, 0xff] {
                let mut corrupted = files.clone();
                corrupted[0].1[at] ^= mask;
                let result = open(&disk_with(&corrupted), SEGMENT_BYTES);
                assert!(result.is_err(), "{at} of {bytes:?} with {mask:x}");
            }
        }
    }
}
